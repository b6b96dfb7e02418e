//! Tests that any of three nodes can serve any request.

use std::sync::Arc;

use crate::util::{Browser, ClusterOptions, TestCluster};

const SERVICE: &str = "https://portal.example.edu/home";

fn validation_path(ticket: &str) -> String {
    format!("/cas/serviceValidate?service={SERVICE}&ticket={ticket}")
}

#[tokio::test]
async fn any_node_serves_any_step() {
    let options = ClusterOptions {
        quic: true,
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(3, options).await;
    let [a, b, c] = cluster.nodes.as_slice() else {
        panic!("three nodes")
    };
    for (form_node, login_node, validating_node) in [(a, b, c), (b, c, a), (c, a, b)] {
        let mut browser = Browser::new();
        let path = format!("/cas/login?service={SERVICE}");
        let execution = browser.get(&form_node.router, &path).await.execution();
        let fields = [
            ("username", "casuser"),
            ("password", "Mellon"),
            ("execution", execution.as_str()),
            ("_eventId", "submit"),
        ];
        let response = browser
            .post(&login_node.router, "/cas/login", &fields)
            .await;
        let ticket = response.ticket().unwrap_or_else(|| panic!("{response:?}"));
        let valid = Browser::new()
            .get(&validating_node.router, &validation_path(&ticket))
            .await;
        assert!(
            valid.body.contains("<cas:user>casuser</cas:user>"),
            "{}",
            valid.body
        );
        for node in &cluster.nodes {
            let second = Browser::new()
                .get(&node.router, &validation_path(&ticket))
                .await;
            assert!(second.body.contains("INVALID_TICKET"));
            let sso = browser.get(&node.router, &path).await;
            assert!(
                sso.ticket().is_some(),
                "single sign-on on every node: {sso:?}"
            );
        }
        browser.get(&validating_node.router, "/cas/logout").await;
        let after_logout = browser.get(&form_node.router, &path).await;
        assert!(after_logout.body.contains("name=\"password\""));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_validations_have_exactly_one_success() {
    let cluster = Arc::new(TestCluster::three_nodes().await);
    let mut browser = Browser::new();
    browser.log_in(&cluster.nodes[0].router, "/cas/login").await;
    for round in 0..300 {
        let issuer = &cluster.nodes[round % 3].router;
        let path = format!("/cas/login?service={SERVICE}");
        let ticket = browser.get(issuer, &path).await.ticket().unwrap();
        let claims: Vec<_> = (0..3)
            .map(|index| {
                let cluster = Arc::clone(&cluster);
                let path = validation_path(&ticket);
                tokio::spawn(async move {
                    Browser::new()
                        .get(&cluster.nodes[index].router, &path)
                        .await
                })
            })
            .collect();
        let mut successes = 0;
        for claim in claims {
            let response = claim.await.unwrap();
            assert_eq!(response.status, 200, "{}", response.body);
            if response.body.contains("<cas:authenticationSuccess>") {
                successes += 1;
            } else {
                assert!(
                    response.body.contains("INVALID_TICKET"),
                    "{}",
                    response.body
                );
            }
        }
        assert_eq!(successes, 1, "round {round}");
    }
}

#[tokio::test]
async fn proxy_retry_gets_the_same_response() {
    let cluster = TestCluster::three_nodes().await;
    let mut browser = Browser::new();
    browser.log_in(&cluster.nodes[0].router, "/cas/login").await;
    let login = format!("/cas/login?service={SERVICE}");
    let id = ("castor-request-id", "0123456789abcdef");

    let ticket = browser
        .get(&cluster.nodes[0].router, &login)
        .await
        .ticket()
        .unwrap();
    let mut bodies = Vec::new();
    for node in &cluster.nodes {
        let mut proxy = Browser::new().with_header(id.0, id.1);
        bodies.push(
            proxy
                .get(&node.router, &validation_path(&ticket))
                .await
                .body,
        );
    }
    assert!(bodies[0].contains("<cas:authenticationSuccess>"));
    assert!(bodies.iter().all(|body| *body == bodies[0]), "{bodies:?}");
    let mut other = Browser::new().with_header(id.0, id.1);
    let changed = format!("{}&renew=true", validation_path(&ticket));
    let response = other.get(&cluster.nodes[0].router, &changed).await;
    assert!(
        response.body.contains("INVALID_TICKET"),
        "a different request is a different claim"
    );

    // An untrusted client sends the same header, which is ignored, so only one request succeeds.
    let ticket = browser
        .get(&cluster.nodes[0].router, &login)
        .await
        .ticket()
        .unwrap();
    let mut successes = 0;
    for node in &cluster.nodes {
        let mut untrusted = Browser::from_address("192.0.2.66:1").with_header(id.0, id.1);
        let response = untrusted.get(&node.router, &validation_path(&ticket)).await;
        successes += usize::from(response.body.contains("<cas:authenticationSuccess>"));
    }
    assert_eq!(successes, 1);
}
