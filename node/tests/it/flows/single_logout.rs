//! Tests single logout across nodes.

use std::time::Duration;

use castor_proto::ticket::{Payload, Principal, St, Tgt, TicketKind};
use castor_replication::engine::{NewReusableTicket, NewSingleUseTicket};
use castor_web::form;

use crate::util::logout_receiver::{LogoutReceiver, element_text, request_id};
use crate::util::{Browser, ClusterOptions, TestCluster};

/// Services on loopback use back-channel logout, except those under `/front` (front-channel) and
/// `/quiet` (none).
const LOOPBACK: [&str; 3] = [
    r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 20, "name": "Front",
    "serviceId": "^http://127\\.0\\.0\\.1:\\d+/front.*", "evaluationOrder": 20,
    "logoutType": "FRONT_CHANNEL"}"#,
    r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 21, "name": "Quiet",
    "serviceId": "^http://127\\.0\\.0\\.1:\\d+/quiet.*", "evaluationOrder": 21,
    "logoutType": "NONE"}"#,
    r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 22, "name": "Loopback",
    "serviceId": "^http://127\\.0\\.0\\.1:\\d+/.*", "evaluationOrder": 22,
    "usernameAttributeProvider": {
      "@class": "org.apereo.cas.services.DefaultRegisteredServiceUsernameProvider",
      "canonicalizationMode": "UPPER"}}"#,
];

async fn start_cluster(size: usize, settings: Vec<(&'static str, &'static str)>) -> TestCluster {
    let options = ClusterOptions {
        services: LOOPBACK.to_vec(),
        settings,
        ..ClusterOptions::default()
    };
    TestCluster::start(size, options).await
}

fn login_path(service: &str) -> String {
    format!("/cas/login?service={}", form::encode(service))
}

impl TestCluster {
    /// Sums the series of a node's counter that have a label with this value.
    fn counter(&self, node: usize, name: &str, label: &str) -> f64 {
        let families = self.nodes[node].metrics.gather();
        let family = families.iter().filter(|family| family.name() == name);
        let metrics = family.flat_map(|family| family.get_metric());
        metrics
            .filter(|metric| metric.get_label().iter().any(|l| l.value() == label))
            .map(|metric| metric.get_counter().get_value())
            .sum()
    }

    fn gauge(&self, node: usize, name: &str) -> f64 {
        let families = self.nodes[node].metrics.gather();
        let family = families.iter().find(|family| family.name() == name);
        family.unwrap().get_metric()[0].get_gauge().get_value()
    }

    /// Returns the number of visited services in all sessions on a node.
    fn visit_count(&self, node: usize) -> usize {
        let mut visits = 0;
        let store = self.nodes[node].handle.store();
        store.visit(TicketKind::Tgt, &mut |entry| {
            visits += entry.services.len();
            true
        });
        visits
    }

    fn last_action(&self, node: usize) -> (String, String) {
        let events = self.audit_events(node);
        let event = events.last().unwrap();
        let text = |key: &str| event[key].as_str().unwrap().to_owned();
        (text("action"), text("what"))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_owner_notifies_each_service_once_with_newest_ticket() {
    let cluster = start_cluster(3, vec![]).await;
    let [a, b, c] = cluster.nodes.as_slice() else {
        panic!("three nodes")
    };
    let (wiki, shop, quiet) = (
        LogoutReceiver::start().await,
        LogoutReceiver::start().await,
        LogoutReceiver::start().await,
    );
    let mut browser = Browser::new();
    browser.log_in(&a.router, "/cas/login").await;
    let ticket = |response: crate::util::TestResponse| response.ticket().unwrap();
    ticket(
        browser
            .get(&a.router, &login_path(&wiki.url("/x?first")))
            .await,
    );
    // Wait, so that the other node gives the second visit a later timestamp.
    cluster
        .wait_until("the other node has the first visit", || {
            cluster.visit_count(1) == 1
        })
        .await;
    let newest = ticket(
        browser
            .get(&b.router, &login_path(&wiki.url("/x?second")))
            .await,
    );
    let other = ticket(browser.get(&c.router, &login_path(&shop.url("/"))).await);
    ticket(
        browser
            .get(&b.router, &login_path(&quiet.url("/quiet")))
            .await,
    );

    let page = browser.get(&c.router, "/cas/logout").await;
    assert!(page.status == 200 && page.body.contains("You are signed out"));
    cluster
        .wait_until("both services are notified", || {
            wiki.requests().len() + shop.requests().len() == 2
        })
        .await;
    for (app, ticket) in [(&wiki, &newest), (&shop, &other)] {
        let request = &app.requests()[0];
        assert_eq!(element_text(request, "samlp:SessionIndex"), ticket);
        assert_eq!(element_text(request, "saml:NameID"), "CASUSER");
    }
    cluster
        .wait_until("the logout is audited", || {
            cluster.counter(2, "castor_audit_events_total", "LOGOUT_SUCCESS") == 1.0
        })
        .await;
    assert_eq!(cluster.last_action(2).0, "LOGOUT_SUCCESS");
    assert!(cluster.last_action(2).1.ends_with(": 2 told"));
    assert_eq!(cluster.counter(2, "castor_slo_requests_total", "told"), 2.0);
    // A second logout sends no further requests from any node.
    browser.get(&a.router, "/cas/logout").await;
    for node in 0..3 {
        let waiting = || cluster.gauge(node, "castor_slo_sessions_waiting");
        cluster
            .wait_until("no logout request is pending", || waiting() == 0.0)
            .await;
    }
    let started = |node| cluster.counter(node, "castor_slo_sessions_total", "logout");
    assert_eq!([started(0), started(1), started(2)], [0.0, 0.0, 1.0]);
    assert_eq!((wiki.requests().len(), quiet.requests().len()), (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_completes_after_client_disconnects() {
    let cluster = start_cluster(3, vec![]).await;
    let [owner, unreachable, _] = cluster.nodes.as_slice() else {
        panic!("three nodes")
    };
    let app = LogoutReceiver::start().await;
    let mut browser = Browser::new();
    browser.log_in(&owner.router, "/cas/login").await;
    browser.get(&owner.router, &login_path(&app.url("/"))).await;
    // The logout response waits for the unreachable node.
    cluster.net.cut(&owner.member, &unreachable.member);
    let response = browser.get(&owner.router, "/cas/logout");
    let response = tokio::time::timeout(Duration::from_millis(100), response).await;
    assert!(
        response.is_err(),
        "the client must disconnect before the response: {response:?}"
    );
    cluster
        .wait_until("the service is notified", || app.requests().len() == 1)
        .await;
    cluster
        .wait_until("the logout is audited", || {
            cluster.counter(0, "castor_audit_events_total", "LOGOUT_SUCCESS") == 1.0
        })
        .await;
    let destroyed = "TICKET_GRANTING_TICKET_DESTROYED".to_owned();
    assert!(cluster.audit_actions(0).contains(&destroyed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unavailable_service_is_retried_without_delaying_logout() {
    let cluster = start_cluster(1, vec![("outbound.timeout", "2s")]).await;
    let router = &cluster.nodes[0].router;
    let (slow, healthy) = (LogoutReceiver::start().await, LogoutReceiver::start().await);
    slow.queue_statuses(&[0, 503]);
    let mut browser = Browser::new();
    browser.log_in(router, "/cas/login").await;
    for app in [&slow, &healthy] {
        browser.get(router, &login_path(&app.url("/"))).await;
    }
    browser.get(router, "/cas/logout").await;
    assert!(slow.requests().len() < 3, "the page waited for the retries");
    cluster
        .wait_until("the slow service is notified", || {
            slow.requests().len() == 3
        })
        .await;
    let requests = slow.requests();
    assert!(
        requests
            .iter()
            .all(|request| request_id(request) == request_id(&requests[0]))
    );
    cluster
        .wait_until("both deliveries are counted", || {
            cluster.counter(0, "castor_slo_requests_total", "told") == 2.0
        })
        .await;
    assert_eq!(
        cluster.counter(0, "castor_slo_requests_total", "retried"),
        2.0
    );
    assert_eq!(healthy.requests().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_logout_request_is_audited() {
    let cluster = start_cluster(1, vec![("logout.retries", "0")]).await;
    let router = &cluster.nodes[0].router;
    let refusing = LogoutReceiver::start().await;
    refusing.queue_statuses(&[404]);
    let mut browser = Browser::new();
    browser.log_in(router, "/cas/login").await;
    let service = refusing.url("/x;jsessionid=AB?token=1#z");
    browser.get(router, &login_path(&service)).await;
    browser.get(router, "/cas/logout").await;
    cluster
        .wait_until("the failure is audited", || {
            cluster.counter(0, "castor_audit_events_total", "LOGOUT_FAILED") == 1.0
        })
        .await;
    let (action, detail) = cluster.last_action(0);
    assert_eq!(action, "LOGOUT_FAILED");
    let description = format!("Loopback at {} (status 404)", refusing.url("/x"));
    assert!(
        detail.ends_with(&format!(": 0 told, not told: {description}")),
        "{detail}"
    );
    assert_eq!(
        cluster.counter(0, "castor_slo_requests_total", "refused"),
        1.0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_takes_over_when_logout_owner_dies() {
    let cluster = start_cluster(3, vec![("outbound.timeout", "2m")]).await;
    let app = LogoutReceiver::start().await;
    // The service does not respond, so the first node cannot know whether the request was accepted.
    app.queue_statuses(&[0]);
    let mut browser = Browser::new();
    browser.log_in(&cluster.nodes[0].router, "/cas/login").await;
    let path = login_path(&app.url("/"));
    let ticket = browser
        .get(&cluster.nodes[1].router, &path)
        .await
        .ticket()
        .unwrap();
    browser.get(&cluster.nodes[0].router, "/cas/logout").await;
    cluster
        .wait_until("the first attempt", || app.requests().len() == 1)
        .await;
    cluster.net.leave(&cluster.nodes[0].member);
    cluster
        .wait_until("a surviving node notifies the service", || {
            app.requests().len() == 2
        })
        .await;
    let requests = app.requests();
    assert_eq!(
        request_id(&requests[0]),
        request_id(&requests[1]),
        "a retry keeps the request id"
    );
    assert_eq!(element_text(&requests[1], "samlp:SessionIndex"), ticket);
    assert_eq!(element_text(&requests[1], "saml:NameID"), "CASUSER");
    let takeovers: f64 = (1..3)
        .map(|node| cluster.counter(node, "castor_slo_sessions_total", "taken_over"))
        .sum();
    assert_eq!(takeovers, 1.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn front_channel_logout_goes_through_browser() {
    let settings = vec![
        ("logout.redirect_url", "https://www.example.edu/"),
        ("logout.follow_service_redirects", "true"),
    ];
    let cluster = start_cluster(1, settings).await;
    let router = &cluster.nodes[0].router;
    let front = LogoutReceiver::start().await;
    let mut browser = Browser::new();
    browser.log_in(router, "/cas/login").await;
    let service = front.url("/front/app?x=1");
    let ticket = browser
        .get(router, &login_path(&service))
        .await
        .ticket()
        .unwrap();
    let page = browser.get(router, "/cas/logout").await;
    assert_eq!(page.status, 200, "the logout page notifies the service");
    let (_, rest) = page.body.split_once("<img class=\"tell\" src=\"").unwrap();
    let url = rest.split('"').next().unwrap();
    let url = url.replace("&amp;", "&").replace("&#x2f;", "/");
    assert!(
        url.starts_with(&format!("{service}&callback=castor&logoutRequest=")),
        "{url}"
    );
    let (_, query) = url.split_once('?').unwrap();
    let query = form::Form::parse(query.as_bytes()).unwrap();
    let encoded = query.single("logoutRequest").unwrap().unwrap();
    let bytes =
        base64::Engine::decode(&base64::engine::general_purpose::STANDARD, encoded).unwrap();
    let request = miniz_oxide::inflate::decompress_to_vec_zlib(&bytes).unwrap();
    let request = String::from_utf8(request).unwrap();
    assert_eq!(element_text(&request, "samlp:SessionIndex"), ticket);
    let policy = page.header("content-security-policy");
    let origin = format!("http://{}", front.address);
    assert!(
        policy.contains(&format!("img-src 'self' {origin};")),
        "{policy}"
    );
    assert!(policy.contains("script-src 'self';"), "{policy}");
    assert!(
        page.body.contains("id=\"continue\" href=\"https:"),
        "{}",
        page.body
    );
    assert!(page.tgc().unwrap().contains("Max-Age=0"));
    assert_eq!(front.requests().len(), 0, "nothing is sent by the node");
    assert_eq!(
        cluster.counter(0, "castor_slo_requests_total", "offered"),
        1.0
    );

    // Without a front-channel service, the browser is redirected immediately.
    let next = browser.get(router, "/cas/logout").await;
    assert_eq!(
        (next.status.as_u16(), next.header("location")),
        (302, "https://www.example.edu/")
    );
    let service = browser
        .get(router, "/cas/logout?service=https://portal.example.edu/")
        .await;
    assert_eq!(service.header("location"), "https://portal.example.edu/");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_of_another_user_triggers_single_logout() {
    let cluster = start_cluster(1, vec![]).await;
    let router = &cluster.nodes[0].router;
    let app = LogoutReceiver::start().await;
    let mut browser = Browser::new();
    browser.log_in(router, "/cas/login").await;
    let first = browser
        .get(router, &login_path(&app.url("/")))
        .await
        .ticket()
        .unwrap();
    // The same user logs in again, and the new session inherits the visited services.
    browser
        .log_in(
            router,
            "/cas/login?renew=true&service=https://portal.example.edu/",
        )
        .await;
    assert_eq!(
        cluster.counter(0, "castor_slo_sessions_total", "replaced"),
        0.0
    );
    // Another user logs in.
    let page = browser.get(router, "/cas/login?renew=true").await;
    let execution = page.execution();
    let fields = [
        ("username", "professor"),
        ("password", "Chair"),
        ("execution", execution.as_str()),
        ("_eventId", "submit"),
    ];
    browser.post(router, "/cas/login", &fields).await;
    cluster
        .wait_until("the service is notified", || app.requests().len() == 1)
        .await;
    let request = &app.requests()[0];
    assert_eq!(element_text(request, "samlp:SessionIndex"), first);
    assert_eq!(element_text(request, "saml:NameID"), "CASUSER");
    assert_eq!(
        cluster.counter(0, "castor_slo_sessions_total", "replaced"),
        1.0
    );
}

#[tokio::test]
async fn logout_requires_confirmation_if_configured() {
    let cluster = start_cluster(1, vec![("logout.confirm", "true")]).await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    let page = browser.get(router, "/cas/logout").await;
    assert!(
        page.body.contains("You were not signed in"),
        "no confirmation without a session"
    );
    browser.log_in(router, "/cas/login").await;
    let prompt = browser
        .get(router, "/cas/logout?service=https://portal.example.edu/")
        .await;
    assert!(prompt.body.contains("Sign out?"), "{}", prompt.body);
    let action = "action=\"/cas/logout?service=https://portal.example.edu/\"";
    let body = prompt.body.replace("&#x2f;", "/");
    assert!(body.contains(action), "{body}");
    let mut foreign = Browser::new().with_header("sec-fetch-site", "cross-site");
    foreign.cookies = browser.cookies.clone();
    let refused = foreign.post(router, "/cas/logout", &[]).await;
    assert!(
        refused.body.contains("Sign out?"),
        "a cross-site POST cannot confirm the logout"
    );
    let result = browser.post(router, "/cas/logout", &[]).await;
    assert!(
        result.body.contains("You are signed out"),
        "{}",
        result.body
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_sent_if_disabled_or_wildcard_matches_private_address() {
    let wildcard = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 30, "name": "Any",
        "serviceId": "^http://.*", "evaluationOrder": 30}"#;
    for (settings, services, started) in [
        (
            vec![("logout.tell_applications", "false")],
            LOOPBACK.to_vec(),
            0.0,
        ),
        (vec![], vec![wildcard], 1.0),
    ] {
        let options = ClusterOptions {
            services,
            settings,
            ..ClusterOptions::default()
        };
        let cluster = TestCluster::start(1, options).await;
        let router = &cluster.nodes[0].router;
        let app = LogoutReceiver::start().await;
        let mut browser = Browser::new();
        browser.log_in(router, "/cas/login").await;
        browser.get(router, &login_path(&app.url("/"))).await;
        browser.get(router, "/cas/logout").await;
        let ended = "TICKET_GRANTING_TICKET_DESTROYED".to_owned();
        assert!(cluster.audit_actions(0).contains(&ended));
        // Single logout starts before the page is returned, so the counter is final here.
        let sessions = cluster.counter(0, "castor_slo_sessions_total", "logout");
        assert_eq!(sessions, started);
        cluster
            .wait_until("single logout has finished", || {
                cluster.gauge(0, "castor_slo_sessions_waiting") == 0.0
                    && cluster.counter(0, "castor_outbound_requests_total", "private") == started
            })
            .await;
        assert_eq!(app.requests().len(), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_waits_only_for_pending_logout_requests() {
    let cluster = start_cluster(1, vec![("outbound.timeout", "60s")]).await;
    let node = &cluster.nodes[0];
    let drain_timeout = Duration::from_secs(60);
    let idle = tokio::time::timeout(Duration::from_secs(10), node.sso.slo.drain(drain_timeout));
    assert!(idle.await.is_ok(), "no logout request is pending");
    let slow = LogoutReceiver::start().await;
    slow.queue_statuses(&[0]);
    let mut browser = Browser::new();
    browser.log_in(&node.router, "/cas/login").await;
    browser.get(&node.router, &login_path(&slow.url("/"))).await;
    browser.get(&node.router, "/cas/logout").await;
    cluster
        .wait_until("the logout request has arrived", || {
            slow.requests().len() == 1
        })
        .await;
    let busy = tokio::time::timeout(
        Duration::from_millis(300),
        node.sso.slo.drain(drain_timeout),
    );
    assert!(busy.await.is_err(), "a logout request is in progress");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_expiry_is_notified_by_one_node() {
    let options = ClusterOptions {
        services: LOOPBACK.to_vec(),
        tune: Some(|config| {
            config.logout_on_expiry = true;
            config.tolerance_ms = 300;
        }),
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(3, options).await;
    let app = LogoutReceiver::start().await;
    let url = app.url("/");
    let payload = Payload::Tgt(Tgt {
        principal: Principal {
            id: "casuser".to_owned(),
            attributes: Vec::new(),
        },
        authenticated_at: cluster.nodes[0].handle.now(),
        handler: "file".to_owned(),
        remember_me: false,
        client_address: String::new(),
    });
    let session = NewReusableTicket {
        id: None,
        lifetime_ms: 1_000,
        idle_ms: 0,
        ancestors: Vec::new(),
        payload,
        key_id: None,
        fields: Default::default(),
    };
    let session = cluster.nodes[0].handle.create(session).await.unwrap();
    let service = St {
        service: url,
        registered_service: 22,
        from_new_login: true,
    };
    let ticket = NewSingleUseTicket {
        ancestors: vec![session.body.key()],
        lifetime_ms: 500,
        payload: Payload::St(service),
    };
    let ticket = cluster.nodes[1].handle.issue(ticket).await.unwrap();
    cluster
        .wait_until("the service is notified", || app.requests().len() == 1)
        .await;
    let request = &app.requests()[0];
    assert_eq!(
        element_text(request, "samlp:SessionIndex"),
        ticket.body.id.as_str()
    );
    let expired: f64 = (0..3)
        .map(|node| cluster.counter(node, "castor_slo_sessions_total", "expired"))
        .sum();
    assert_eq!(expired, 1.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn service_visited_during_partition_is_notified_after_heal() {
    let cluster = start_cluster(3, vec![]).await;
    let [a, b, _] = cluster.nodes.as_slice() else {
        panic!("three nodes")
    };
    let app = LogoutReceiver::start().await;
    let mut browser = Browser::new();
    browser.log_in(&a.router, "/cas/login").await;
    for other in &cluster.nodes[1..] {
        cluster.net.cut(&a.member, &other.member);
    }
    let path = login_path(&app.url("/"));
    let ticket = browser.get(&b.router, &path).await.ticket().unwrap();
    let page = browser.get(&a.router, "/cas/logout").await;
    assert!(
        page.body.contains("could not be reached yet"),
        "{}",
        page.body
    );
    for other in &cluster.nodes[1..] {
        cluster.net.heal(&a.member, &other.member);
    }
    cluster
        .wait_until("the service is notified", || app.requests().len() == 1)
        .await;
    let request = &app.requests()[0];
    assert_eq!(element_text(request, "samlp:SessionIndex"), ticket);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redirect_is_treated_as_failure() {
    let cluster = start_cluster(1, vec![]).await;
    let router = &cluster.nodes[0].router;
    let app = LogoutReceiver::start().await;
    app.queue_statuses(&[302]);
    let mut browser = Browser::new();
    browser.log_in(router, "/cas/login").await;
    browser.get(router, &login_path(&app.url("/x"))).await;
    browser.get(router, "/cas/logout").await;
    let failed = || cluster.counter(0, "castor_audit_events_total", "LOGOUT_FAILED") == 1.0;
    cluster.wait_until("the failure is audited", failed).await;
    let (_, detail) = cluster.last_action(0);
    assert!(
        detail.contains(": 0 told, not told: ") && detail.ends_with("(status 302)"),
        "{detail}"
    );
    assert_eq!(
        app.requests().len(),
        1,
        "a permanent failure is not retried"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn evicted_visits_are_audited_as_not_notified() {
    let cluster = start_cluster(1, vec![]).await;
    let router = &cluster.nodes[0].router;
    let app = LogoutReceiver::start().await;
    let mut browser = Browser::new();
    browser.log_in(router, "/cas/login").await;
    for number in 0..=castor_proto::limits::MAX_VISITED_SERVICES {
        let path = login_path(&app.url(&format!("/{number}")));
        assert!(browser.get(router, &path).await.ticket().is_some());
    }
    browser.get(router, "/cas/logout").await;
    let mentions_eviction = |event: &serde_json::Value| {
        let detail = event["what"].to_string();
        detail.contains("not told: those visited before the last 200")
    };
    // The event is written a moment after the request is counted.
    let recorded = || cluster.audit_events(0).iter().any(mentions_eviction);
    cluster.wait_until("the failure is audited", recorded).await;
}

#[tokio::test]
async fn logout_page_warns_only_about_unconfirmed_services() {
    let cluster = start_cluster(1, Vec::new()).await;
    let router = &cluster.nodes[0].router;
    let is_confirmed = async |path: Option<&str>, status: u16| {
        let app = LogoutReceiver::start().await;
        app.queue_statuses(&[status]);
        let mut browser = Browser::new().with_header("accept", "text/html,*/*;q=0.8");
        browser
            .log_in(router, &login_path("castor://account"))
            .await;
        if let Some(path) = path {
            browser.get(router, &login_path(&app.url(path))).await;
        }
        let page = browser.get(router, "/cas/logout").await.body;
        let is_confirmed = page.contains("All applications that you used");
        assert_ne!(is_confirmed, page.contains("may not know yet"), "{page}");
        is_confirmed
    };
    assert!(is_confirmed(None, 200).await);
    // On a busy machine, the service's response can arrive after the page is rendered.
    let mut was_confirmed = false;
    for _ in 0..5 {
        was_confirmed = was_confirmed || is_confirmed(Some("/"), 200).await;
    }
    assert!(was_confirmed);
    for (path, status) in [
        ("/", 302),
        ("/", 503),
        ("/", 0),
        ("/quiet", 200),
        ("/front", 200),
    ] {
        assert!(!is_confirmed(Some(path), status).await, "{path} {status}");
    }
}
