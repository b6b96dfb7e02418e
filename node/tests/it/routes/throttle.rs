//! Tests that after too many failures, form and REST logins get 423 on every node.

use castor_proto::time::TicketTime;

use crate::util::{Browser, ClusterOptions, TestCluster, TestResponse};

const CLIENT_ADDRESS: &str = "192.0.2.7:50000";
const OTHER_ADDRESS: &str = "192.0.2.8:50000";

async fn start_cluster(settings: &[(&'static str, &'static str)]) -> TestCluster {
    let mut options = ClusterOptions {
        settings: vec![("http.rest", "true")],
        ..ClusterOptions::default()
    };
    options.settings.extend(settings);
    TestCluster::start(3, options).await
}

async fn form_login(
    cluster: &TestCluster,
    node: usize,
    address: &str,
    name: &str,
    password: &str,
) -> TestResponse {
    let router = &cluster.nodes[node].router;
    let mut browser = Browser::from_address(address);
    let execution = browser.get(router, "/cas/login").await.execution();
    let fields = [
        ("username", name),
        ("password", password),
        ("execution", execution.as_str()),
        ("_eventId", "submit"),
    ];
    browser.post(router, "/cas/login", &fields).await
}

async fn rest_login(
    cluster: &TestCluster,
    node: usize,
    path: &str,
    address: &str,
    password: &str,
) -> TestResponse {
    let fields = [("username", "casuser"), ("password", password)];
    Browser::from_address(address)
        .post(&cluster.nodes[node].router, path, &fields)
        .await
}

/// Waits until a node's user and address counters add up to `failures`.
async fn wait_for_failures(cluster: &TestCluster, node: usize, failures: u64) {
    let total = || {
        let all = cluster.nodes[node]
            .handle
            .store()
            .failures()
            .tally_all(TicketTime::ZERO);
        all.values().map(|tally| tally.failures).sum::<u64>()
    };
    cluster
        .wait_until("the failures are replicated", || total() == failures)
        .await;
}

fn alert(response: &TestResponse) -> &str {
    let (_, rest) = response.body.split_once("role=\"alert\"").unwrap();
    rest.split("</div>").next().unwrap()
}

#[tokio::test]
async fn failures_add_up_across_nodes() {
    let cluster = start_cluster(&[("authn.throttle.user_failures", "3")]).await;
    for node in 0..3 {
        let response = form_login(&cluster, node, CLIENT_ADDRESS, "casuser", "wrong").await;
        assert_eq!(response.status, 401, "node {node}");
        assert_eq!(response.header("retry-after"), "");
    }
    let mut texts = Vec::new();
    for node in 0..3 {
        wait_for_failures(&cluster, node, 6).await;
        for password in ["wrong", "Mellon"] {
            let response = form_login(&cluster, node, CLIENT_ADDRESS, "casuser", password).await;
            assert_eq!(
                response.status, 423,
                "node {node}: even the correct password is throttled"
            );
            assert!(response.tgc().is_none());
            let wait: u64 = response.header("retry-after").parse().unwrap();
            assert!((1..=5).contains(&wait), "{wait}");
            assert!(alert(&response).contains("wait"), "{response:?}");
            texts.push(alert(&response).replace(&format!("{wait} s"), "some time"));
        }
        let rest = rest_login(&cluster, node, "/cas/v1/tickets", CLIENT_ADDRESS, "Mellon").await;
        assert_eq!(rest.status, 423);
        let rest = rest_login(&cluster, node, "/cas/v1/users", CLIENT_ADDRESS, "Mellon").await;
        assert_eq!(rest.status, 423);
        assert!(!rest.header("retry-after").is_empty());
    }
    assert!(texts.windows(2).all(|pair| pair[0] == pair[1]), "{texts:?}");
    let (other_address, other_user) = (
        form_login(&cluster, 1, OTHER_ADDRESS, "casuser", "Mellon").await,
        form_login(&cluster, 1, CLIENT_ADDRESS, "professor", "Chair").await,
    );
    assert_eq!(
        (other_address.status, other_user.status),
        (200.try_into().unwrap(), 200.try_into().unwrap())
    );
    let audit = cluster.audit_events(0);
    let throttled: Vec<_> = audit
        .iter()
        .filter(|event| event["action"] == "THROTTLED_LOGIN_ATTEMPT")
        .collect();
    assert_eq!(throttled.len(), 4);
    assert_eq!(throttled[0]["who"], "casuser");
    assert_eq!(throttled[0]["clientIpAddress"], "192.0.2.7");
    assert!(
        throttled[0]["what"]
            .as_str()
            .unwrap()
            .starts_with("by user")
    );
}

#[tokio::test]
async fn unknown_user_gets_same_message() {
    let cluster = start_cluster(&[("authn.throttle.user_failures", "2")]).await;
    let mut texts = Vec::new();
    for name in ["casuser", "nobody"] {
        for _ in 0..2 {
            let response = form_login(&cluster, 0, CLIENT_ADDRESS, name, "wrong").await;
            assert_eq!(response.status, 401);
        }
        let response = form_login(&cluster, 0, CLIENT_ADDRESS, name, "wrong").await;
        assert_eq!(response.status, 423);
        texts.push(alert(&response).to_owned());
    }
    assert_eq!(texts[0], texts[1]);
}

#[tokio::test]
async fn address_is_throttled_across_user_names() {
    let cluster = start_cluster(&[("authn.throttle.address_failures", "4")]).await;
    for (node, name) in ["a", "b", "c", "d"].iter().enumerate() {
        let response = fail_by_form_or_rest(&cluster, node % 3, name).await;
        assert_eq!(response.status, 401, "{name}");
    }
    for node in 0..3 {
        wait_for_failures(&cluster, node, 8).await;
        let response = form_login(&cluster, node, CLIENT_ADDRESS, "casuser", "Mellon").await;
        assert_eq!(response.status, 423, "node {node}");
    }
    let response = form_login(&cluster, 0, OTHER_ADDRESS, "casuser", "Mellon").await;
    assert_eq!(response.status, 200);
}

async fn fail_by_form_or_rest(cluster: &TestCluster, node: usize, name: &str) -> TestResponse {
    if node == 1 {
        let fields = [("username", name), ("password", "wrong")];
        let router = &cluster.nodes[node].router;
        return Browser::from_address(CLIENT_ADDRESS)
            .post(router, "/cas/v1/tickets", &fields)
            .await;
    }
    form_login(cluster, node, CLIENT_ADDRESS, name, "wrong").await
}

#[tokio::test]
async fn success_resets_user_failures_on_all_nodes() {
    let cluster = start_cluster(&[("authn.throttle.user_failures", "3")]).await;
    for node in 0..2 {
        form_login(&cluster, node, CLIENT_ADDRESS, "casuser", "wrong").await;
    }
    wait_for_failures(&cluster, 2, 4).await;
    assert_eq!(
        form_login(&cluster, 2, CLIENT_ADDRESS, "casuser", "Mellon")
            .await
            .status,
        200
    );
    // The address counter is not reset.
    wait_for_failures(&cluster, 0, 2).await;
    for _ in 0..2 {
        let response = form_login(&cluster, 0, CLIENT_ADDRESS, "casuser", "wrong").await;
        assert_eq!(response.status, 401);
    }
    assert_eq!(
        form_login(&cluster, 0, CLIENT_ADDRESS, "casuser", "Mellon")
            .await
            .status,
        200
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_attempts_cannot_exceed_user_limit() {
    let cluster = start_cluster(&[("authn.throttle.user_failures", "3")]).await;
    let checked = send_concurrent_guesses(&cluster, |_| "casuser".to_owned()).await;
    assert!(
        (1..=3).contains(&checked),
        "{checked} passwords were checked"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_attempts_cannot_exceed_address_limit() {
    let cluster = start_cluster(&[("authn.throttle.address_failures", "3")]).await;
    let checked = send_concurrent_guesses(&cluster, |number| format!("name{number}")).await;
    assert!(
        (1..=3).contains(&checked),
        "{checked} passwords were checked"
    );
}

/// Tries thirty wrong passwords from one address at the same time. Returns how many of them were checked.
async fn send_concurrent_guesses(cluster: &TestCluster, name: impl Fn(u32) -> String) -> usize {
    let mut attempts = tokio::task::JoinSet::new();
    for number in 0..30 {
        let router = cluster.nodes[0].router.clone();
        let name = name(number);
        attempts.spawn(async move {
            let fields = [("username", name.as_str()), ("password", "wrong")];
            let mut client = Browser::from_address(CLIENT_ADDRESS);
            client.post(&router, "/cas/v1/users", &fields).await
        });
    }
    let responses = attempts.join_all().await;
    let count_status = |status: u16| responses.iter().filter(|a| a.status == status).count();
    assert_eq!(count_status(401) + count_status(423), 30);
    count_status(401)
}

#[tokio::test]
async fn throttle_message_is_localized() {
    let cluster = start_cluster(&[("authn.throttle.user_failures", "1")]).await;
    form_login(&cluster, 0, CLIENT_ADDRESS, "casuser", "wrong").await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::from_address(CLIENT_ADDRESS).with_header("Accept-Language", "de");
    let execution = browser.get(router, "/cas/login").await.execution();
    let fields = [
        ("username", "casuser"),
        ("password", "Mellon"),
        ("execution", execution.as_str()),
    ];
    let response = browser.post(router, "/cas/login", &fields).await;
    assert_eq!(response.status, 423);
    let text = alert(&response);
    assert!(
        text.contains("Bitte warten Sie") && !text.contains("{wait}"),
        "{text}"
    );
    assert!(
        !response.execution().is_empty(),
        "the login form is shown again"
    );
}

#[tokio::test]
async fn disabled_throttle_refuses_no_login() {
    let cluster = start_cluster(&[
        ("authn.throttle.enabled", "false"),
        ("authn.throttle.user_failures", "1"),
    ])
    .await;
    for _ in 0..4 {
        assert_eq!(
            form_login(&cluster, 0, CLIENT_ADDRESS, "casuser", "wrong")
                .await
                .status,
            401
        );
    }
    assert_eq!(
        form_login(&cluster, 0, CLIENT_ADDRESS, "casuser", "Mellon")
            .await
            .status,
        200
    );
}
