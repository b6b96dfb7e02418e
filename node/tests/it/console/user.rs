//! Tests the console's user page, including what it hides from the help desk and how it marks
//! incomplete data.

use super::{ADMIN, VIEWER, browser, follow, hidden_field, open_as, start_cluster};
use crate::factors::enroll_totp;
use crate::util::operators::AdminCaller;
use crate::util::{Browser, ClusterOptions, TestCluster};

const HELP_DESK: (&str, &str) = ("jdoe7", "Mellon");
const USER_PAGE: &str = "/cas/console/user?user=casuser";
const GROUP: &str = "<bdi>staff</bdi>";
const RULE: &str = "memberOf does not match ^faculty$";

/// Starts one node with a help desk user and these administrators.
async fn start_with_help_desk(admins: &'static str, options: ClusterOptions) -> TestCluster {
    let options = ClusterOptions {
        settings: vec![
            ("console.help_desk", HELP_DESK.0),
            ("console.admins", admins),
        ],
        ..options
    };
    TestCluster::start(1, options).await
}

/// Gives `casuser` a session, a refusal by an access rule, a second factor and a wrong password.
async fn populate_user(cluster: &TestCluster) {
    let (node, mut user) = (&cluster.nodes[0], Browser::new());
    let portal = "/cas/login?service=https://portal.example.edu/private";
    user.log_in(&node.router, portal).await;
    let faculty = "/cas/login?service=https://faculty.example.edu/";
    let refused = user.get(&node.router, faculty).await;
    assert!(!refused.body.contains("memberOf"), "{}", refused.body);
    enroll_totp(node, "casuser", "Old phone").await;
    let throttle = &node.sso.throttle;
    let attempt = throttle.begin_login_attempt("casuser", Some([192, 0, 2, 9].into()));
    attempt.unwrap().record_failure().await;
    // Wait until the audit events are written, so that the page can find them.
    cluster.audit_events(0);
}

#[tokio::test]
async fn help_desk_starts_at_search_and_sees_denying_rule() {
    let cluster = start_with_help_desk("professor", ClusterOptions::default()).await;
    populate_user(&cluster).await;
    let node = &cluster.nodes[0];
    for (language, expected) in [
        ("en", ["Active account", "1 wrong password"]),
        ("de", ["Aktives Konto", "1 falsches Passwort"]),
    ] {
        let mut agent = browser().with_header("accept-language", language);
        let page = open_as(&mut agent, &[&node.router], "/cas/console", HELP_DESK).await;
        assert!(
            page.body.contains("action=\"/cas/console/user\""),
            "{page:?}"
        );
        let page = agent.get(&node.router, USER_PAGE).await;
        for part in [RULE, "Old phone", "Portal", expected[0], expected[1]] {
            assert!(page.body.contains(part), "{part}: {}", page.body);
        }
        for part in [
            "castor accounts",
            "/private",
            "/console/sessions",
            "/console/events",
            GROUP,
        ] {
            assert!(!page.body.contains(part), "{part}: {}", page.body);
        }
    }
    let path = "/admin/v1/refusals?user=casuser";
    let (_, text) = node
        .operators
        .request(AdminCaller::HelpDesk, "GET", path, "")
        .await;
    assert!(
        text.contains(RULE) && !text.contains("castor accounts"),
        "{text}"
    );
    let page = open_as(&mut browser(), &[&node.router], USER_PAGE, VIEWER).await;
    for part in [
        RULE,
        "/private",
        "/console/sessions/end",
        GROUP,
        "Ticket issued",
    ] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
}

#[tokio::test]
async fn clearing_failed_attempts_returns_to_user_page() {
    let cluster = start_with_help_desk("professor", ClusterOptions::default()).await;
    populate_user(&cluster).await;
    let (mut agent, routers) = (browser(), [&cluster.nodes[0].router]);
    let page = open_as(&mut agent, &routers, USER_PAGE, HELP_DESK).await;
    let action = "/cas/console/throttled/free";
    let fields = ["token", "handle", "back"].map(|name| (name, hidden_field(&page, action, name)));
    let response = agent.post(routers[0], action, &fields).await;
    assert_eq!(response.header("location"), USER_PAGE);
    let page = follow(&mut agent, &routers, response).await;
    assert!(page.body.contains("No failed attempts"), "{}", page.body);
}

#[tokio::test]
async fn help_desk_cannot_view_administrator() {
    for admins in [ADMIN.0, "memberOf=staff"] {
        let cluster = start_with_help_desk(admins, ClusterOptions::default()).await;
        populate_user(&cluster).await;
        let (mut agent, router) = (browser(), &cluster.nodes[0].router);
        open_as(&mut agent, &[router], "/cas/console", HELP_DESK).await;
        for path in [USER_PAGE, "/cas/console/user?user=CasUser"] {
            let page = agent.get(router, path).await;
            assert!(page.body.contains("has more privileges"), "{}", page.body);
            for part in [RULE, "Old phone", "Portal", "wrong password"] {
                assert!(!page.body.contains(part), "{part}: {}", page.body);
            }
        }
    }
}

#[tokio::test]
async fn unresponsive_source_is_not_shown_as_empty() {
    // This listener accepts connections but never responds.
    let unresponsive = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let source = format!(
        "name = \"hr\"\nurl = \"postgresql://castor@{}/hr\"\ntls = false\noptional = true\n\
         answer_time = \"100ms\"\nquery = \"SELECT 1 WHERE 'x' = {{user}}\"",
        unresponsive.local_addr().unwrap()
    );
    for (admins, message, is_shown) in [
        ("professor", "did not answer in full", true),
        ("unit=it", "cannot determine whether casuser", false),
    ] {
        let options = ClusterOptions {
            attribute_sources: vec![source.clone()],
            ..ClusterOptions::default()
        };
        let cluster = start_with_help_desk(admins, options).await;
        populate_user(&cluster).await;
        let (mut agent, router) = (browser(), &cluster.nodes[0].router);
        let page = open_as(&mut agent, &[router], USER_PAGE, HELP_DESK).await;
        assert!(page.body.contains(message), "{}", page.body);
        assert_eq!(page.body.contains("Old phone"), is_shown, "{}", page.body);
        let path = "/cas/console/refusals?user=casuser";
        let page = agent.get(router, path).await;
        let is_withheld = page.body.contains("Some refusals are not shown");
        assert_eq!(is_withheld, !is_shown, "{}", page.body);
        assert!(!page.body.contains("No matching refusals"), "{}", page.body);
    }
}

#[tokio::test]
async fn unresponsive_nodes_are_not_shown_as_empty() {
    let cluster = start_cluster(3, &[]).await;
    cluster.isolate(0);
    let router = &cluster.nodes[0].router;
    let page = open_as(&mut browser(), &[router], USER_PAGE, VIEWER).await;
    for part in ["n2, n3", "It is not known", "This node knows of none"] {
        assert!(page.body.contains(part), "{part}: {}", page.body);
    }
    for part in ["No recent refusals", "No sessions", "No failed attempts"] {
        assert!(!page.body.contains(part), "{part}: {}", page.body);
    }
}
