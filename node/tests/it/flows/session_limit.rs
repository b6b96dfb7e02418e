//! Tests the cluster-wide limit on sessions per user.

use castor_cluster::tickets::SessionLimitTrigger;
use castor_web::form;

use crate::util::logout_receiver::LogoutReceiver;
use crate::util::{Browser, ClusterOptions, TestCluster};

/// Matches all services on loopback, which receive logout requests.
const LOOPBACK: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 22,
    "name": "Loopback", "serviceId": "^http://127\\.0\\.0\\.1:\\d+/.*", "evaluationOrder": 22}"#;

const PORTAL: &str = "/cas/login?service=https://portal.example.edu/";

async fn start_with_limit(
    size: usize,
    max_sessions: &'static str,
    policy: &'static str,
) -> TestCluster {
    let options = ClusterOptions {
        services: vec![LOOPBACK],
        settings: vec![
            ("tickets.max_sessions_per_user", max_sessions),
            ("tickets.at_user_limit", policy),
            ("http.rest", "true"),
        ],
        ..ClusterOptions::default()
    };
    TestCluster::start(size, options).await
}

impl TestCluster {
    async fn log_in(&self, node: usize) -> Browser {
        let mut browser = Browser::new();
        let response = browser.log_in(&self.nodes[node].router, PORTAL).await;
        assert!(response.ticket().is_some(), "{response:?}");
        browser
    }

    async fn is_logged_in(&self, node: usize, browser: &mut Browser) -> bool {
        let response = browser.get(&self.nodes[node].router, PORTAL).await;
        assert!(response.status == 302 || response.body.contains("name=\"password\""));
        response.ticket().is_some()
    }

    fn session_count(&self, node: usize) -> usize {
        let store = self.nodes[node].handle.store();
        store.sessions_of("casuser").len()
    }

    fn session_limit_count(&self, node: usize, outcome: &str) -> f64 {
        let families = self.nodes[node].metrics.gather();
        let family = families
            .iter()
            .find(|family| family.name() == "castor_tickets_user_limit_total");
        let mut metrics = family.unwrap().get_metric().iter();
        let metric = metrics.find(|metric| metric.get_label()[0].value() == outcome);
        metric.unwrap().get_counter().get_value()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oldest_session_is_ended_with_single_logout() {
    let cluster = start_with_limit(3, "2", "end_oldest").await;
    let service = LogoutReceiver::start().await;
    let mut first = cluster.log_in(0).await;
    let path = format!("/cas/login?service={}", form::encode(&service.url("/x")));
    let visit = first.get(&cluster.nodes[0].router, &path).await;
    assert!(visit.ticket().is_some(), "{visit:?}");
    let started_at = cluster.nodes[0].handle.now();
    let clock_advanced = || cluster.nodes[1].handle.now() > started_at + 1;
    cluster
        .wait_until("some milliseconds have passed", clock_advanced)
        .await;
    let mut second = cluster.log_in(1).await;
    assert!(
        cluster.is_logged_in(2, &mut first).await,
        "two sessions are allowed"
    );
    let mut third = cluster.log_in(2).await;
    assert!(!cluster.is_logged_in(1, &mut first).await);
    for browser in [&mut second, &mut third] {
        assert!(cluster.is_logged_in(0, browser).await);
    }
    let is_notified = || service.requests().len() == 1;
    cluster
        .wait_until("the service is notified", is_notified)
        .await;
    let events = cluster.audit_events(2);
    let end = events
        .iter()
        .find(|event| event["action"] == "TICKET_GRANTING_TICKET_DESTROYED")
        .unwrap();
    assert_eq!(end["who"], "casuser");
    let detail = end["what"].as_str().unwrap();
    assert!(detail.ends_with("was one session too many"), "{detail}");
    assert_eq!(cluster.session_limit_count(2, "ended"), 1.0);
    assert_eq!(cluster.session_limit_count(2, "refused"), 0.0);
    for node in 0..3 {
        assert_eq!(cluster.session_count(node), 2);
    }
}

#[tokio::test]
async fn reauthentication_replaces_only_own_session() {
    let cluster = start_with_limit(2, "2", "end_oldest").await;
    let service = LogoutReceiver::start().await;
    let mut other = cluster.log_in(1).await;
    let mut browser = cluster.log_in(0).await;
    let path = format!("/cas/login?service={}", form::encode(&service.url("/")));
    browser.get(&cluster.nodes[1].router, &path).await;
    let renew = format!("{PORTAL}&renew=true");
    let renewed = browser.log_in(&cluster.nodes[0].router, &renew).await;
    assert!(renewed.ticket().is_some(), "{renewed:?}");
    assert!(cluster.is_logged_in(0, &mut other).await);
    assert!(cluster.is_logged_in(1, &mut browser).await);
    let logout = browser.get(&cluster.nodes[0].router, "/cas/logout").await;
    assert_eq!(logout.status, 200);
    let is_notified = || service.requests().len() == 1;
    cluster
        .wait_until(
            "the service visited in the replaced session is notified",
            is_notified,
        )
        .await;
}

#[tokio::test]
async fn excess_login_is_refused_until_a_session_ends() {
    let cluster = start_with_limit(2, "1", "refuse").await;
    let mut first = cluster.log_in(0).await;
    let mut second = Browser::new();
    let refused = second.log_in(&cluster.nodes[1].router, PORTAL).await;
    assert_eq!(refused.status, 403, "{refused:?}");
    assert!(
        refused.body.contains("too many sessions"),
        "{}",
        refused.body
    );
    assert!(refused.tgc().is_none(), "a refused login sets no cookie");
    let mut client = Browser::new().with_header("Accept", "text/plain");
    let fields = [("username", "casuser"), ("password", "Mellon")];
    let response = client
        .post(&cluster.nodes[1].router, "/cas/v1/tickets", &fields)
        .await;
    assert_eq!(response.status, 403, "{response:?}");
    let actions = cluster.audit_actions(1);
    assert!(actions.contains(&"TICKET_GRANTING_TICKET_NOT_CREATED".to_owned()));
    assert_eq!(cluster.session_limit_count(1, "refused"), 2.0);
    // A new login in the same browser is allowed, because its session replaces the old one.
    let renew = format!("{PORTAL}&renew=true");
    let renewed = first.log_in(&cluster.nodes[1].router, &renew).await;
    assert!(renewed.ticket().is_some(), "{renewed:?}");
    assert!(cluster.is_logged_in(0, &mut first).await);
    first.get(&cluster.nodes[1].router, "/cas/logout").await;
    let granted = second.log_in(&cluster.nodes[0].router, PORTAL).await;
    assert!(granted.ticket().is_some(), "{granted:?}");
}

#[tokio::test]
async fn login_from_new_address_replaces_pinned_session() {
    let options = ClusterOptions {
        settings: vec![
            ("tickets.max_sessions_per_user", "1"),
            ("tickets.at_user_limit", "refuse"),
            ("web.cookie.pin_to_address", "true"),
        ],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(2, options).await;
    let browser_at = |address| Browser::new().with_header("x-forwarded-for", address);
    let mut home = browser_at("203.0.113.9");
    home.log_in(&cluster.nodes[0].router, PORTAL).await;
    let old_cookies = home.cookies.clone();
    let mut roaming = browser_at("203.0.113.8");
    roaming.cookies = old_cookies.clone();
    let granted = roaming.log_in(&cluster.nodes[1].router, PORTAL).await;
    assert!(granted.ticket().is_some(), "{granted:?}");
    assert_ne!(
        roaming.cookies, old_cookies,
        "a session pinned to another client is not reused"
    );
    assert!(cluster.is_logged_in(0, &mut roaming).await);
    assert!(
        !cluster.is_logged_in(0, &mut home).await,
        "the old session was replaced"
    );
    // Without the cookie, the login exceeds the limit. The cookie of another user replaces no
    // session.
    let refused = browser_at("203.0.113.8")
        .log_in(&cluster.nodes[1].router, PORTAL)
        .await;
    assert_eq!(refused.status, 403);
    let mut other = browser_at("203.0.113.7");
    other.cookies = roaming.cookies.clone();
    let router = &cluster.nodes[1].router;
    let execution = other.get(router, PORTAL).await.execution();
    let fields = [
        ("username", "professor"),
        ("password", "Chair"),
        ("execution", execution.as_str()),
        ("_eventId", "submit"),
    ];
    let granted = other.post(router, PORTAL, &fields).await;
    assert!(granted.ticket().is_some(), "{granted:?}");
    assert!(
        cluster.is_logged_in(0, &mut roaming).await,
        "another user's login must not replace the session"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_logins_leave_at_most_one_session() {
    for policy in ["end_oldest", "refuse"] {
        let cluster = start_with_limit(2, "1", policy).await;
        for round in 0..20 {
            let form = |node: usize| {
                let router = cluster.nodes[node].router.clone();
                async move {
                    let mut browser = Browser::new();
                    let form = browser.get(&router, PORTAL).await;
                    let fields = [
                        ("username", "casuser".to_owned()),
                        ("password", "Mellon".to_owned()),
                        ("execution", form.execution()),
                    ];
                    let fields = fields
                        .each_ref()
                        .map(|(name, value)| (*name, value.as_str()));
                    browser.post(&router, PORTAL, &fields).await;
                    browser
                }
            };
            let (mut a, mut b) = tokio::join!(tokio::spawn(form(0)), tokio::spawn(form(1)));
            let is_within_limit = || (0..2).all(|node| cluster.session_count(node) <= 1);
            cluster
                .wait_until("at most one session is left", is_within_limit)
                .await;
            let mut logged_in = 0;
            for browser in [a.as_mut().unwrap(), b.as_mut().unwrap()] {
                logged_in += usize::from(cluster.is_logged_in(0, browser).await);
            }
            assert!(logged_in <= 1, "{policy}, round {round}");
            for browser in [a.as_mut().unwrap(), b.as_mut().unwrap()] {
                browser.get(&cluster.nodes[1].router, "/cas/logout").await;
            }
        }
        let ended =
            cluster.session_limit_count(0, "ended") + cluster.session_limit_count(1, "ended");
        let refused =
            cluster.session_limit_count(0, "refused") + cluster.session_limit_count(1, "refused");
        assert!(ended + refused >= 20.0, "{policy}: {ended} {refused}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limit_is_enforced_on_first_use_after_partition_heals() {
    let cluster = start_with_limit(2, "1", "end_oldest").await;
    let [a, b] = cluster.nodes.as_slice() else {
        panic!("two nodes")
    };
    cluster.net.cut(&a.member, &b.member);
    let mut first = cluster.log_in(0).await;
    let started_at = a.handle.now();
    cluster
        .wait_until("some milliseconds have passed", || {
            b.handle.now() > started_at + 1
        })
        .await;
    let mut second = cluster.log_in(1).await;
    assert!(cluster.is_logged_in(0, &mut first).await);
    assert!(cluster.is_logged_in(1, &mut second).await);
    cluster.net.heal(&a.member, &b.member);
    let is_replicated = || cluster.session_count(0) == 2 && cluster.session_count(1) == 2;
    cluster
        .wait_until("both nodes have both sessions", is_replicated)
        .await;
    let settled = || {
        let trigger = SessionLimitTrigger::BeforeUse;
        !a.tickets.excess_sessions("casuser", trigger).is_empty()
            && !b.tickets.excess_sessions("casuser", trigger).is_empty()
    };
    cluster
        .wait_until("both nodes detect the excess session", settled)
        .await;
    assert!(
        cluster.is_logged_in(0, &mut second).await,
        "the newer session is kept"
    );
    assert!(!cluster.is_logged_in(1, &mut first).await);
    assert_eq!((cluster.session_count(0), cluster.session_count(1)), (1, 1));
    assert_eq!(cluster.session_limit_count(0, "ended"), 1.0);
}

#[tokio::test]
async fn sessions_are_unlimited_by_default() {
    let cluster = TestCluster::single_node().await;
    for _ in 0..3 {
        cluster.log_in(0).await;
    }
    assert_eq!(cluster.session_count(0), 3);
}
