//! Tests `warn`, with which the user confirms each further service.

use crate::util::{Browser, ClusterOptions, TestCluster, TestResponse};

const PORTAL: &str = "/cas/login?service=https://portal.example.edu/home";

/// Logs in at `path` with additional form fields.
async fn log_in_with(
    browser: &mut Browser,
    router: &axum::Router,
    path: &str,
    extra: &[(&str, &str)],
) -> TestResponse {
    let execution = browser.get(router, path).await.execution();
    let mut fields = vec![
        ("username", "casuser"),
        ("password", "Mellon"),
        ("execution", execution.as_str()),
        ("_eventId", "submit"),
    ];
    fields.extend_from_slice(extra);
    browser.post(router, path, &fields).await
}

/// Returns the `Set-Cookie` header for `CASPRIVACY`.
fn warn_cookie(response: &TestResponse) -> Option<&str> {
    let mut cookies = response.headers.get_all("set-cookie").iter();
    cookies.find_map(|v| v.to_str().ok().filter(|v| v.starts_with("CASPRIVACY=")))
}

fn is_warn_page(response: &TestResponse) -> bool {
    response
        .body
        .contains("name=\"_eventId\" value=\"proceed\"")
        && response.ticket().is_none()
}

#[tokio::test]
async fn warn_page_is_shown_for_sso_but_not_after_password() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    let form = browser.get(router, PORTAL).await;
    assert!(form.body.contains("name=\"warn\"") && !form.body.contains("checked"));
    let first = log_in_with(&mut browser, router, PORTAL, &[("warn", "true")]).await;
    assert!(first.status == 302 && first.ticket().is_some(), "{first:?}");
    assert_eq!(
        warn_cookie(&first),
        Some("CASPRIVACY=true; Path=/cas; Secure; HttpOnly; SameSite=None")
    );
    let page = browser.get(router, PORTAL).await;
    assert!(page.status == 200 && is_warn_page(&page), "{page:?}");
    for part in ["Portal", "https://portal.example.edu<", "casuser"] {
        assert!(page.body.contains(part), "{part}\n{}", page.body);
    }
    let policy = page.header("content-security-policy");
    assert!(!policy.contains("form-action"), "{policy}");
    let tickets_created = |actions: Vec<String>| {
        let created = actions.iter().filter(|a| *a == "SERVICE_TICKET_CREATED");
        created.count()
    };
    assert_eq!(
        tickets_created(cluster.audit_actions(0)),
        1,
        "the warn page issues no ticket"
    );

    let execution = page.execution();
    let fields = [("execution", execution.as_str()), ("_eventId", "proceed")];
    let confirmed = browser.post(router, PORTAL, &fields).await;
    assert_eq!(confirmed.status, 302);
    let location = confirmed.header("location");
    assert!(
        location.starts_with("https://portal.example.edu/home?ticket=ST-"),
        "{location}"
    );
    assert!(
        is_warn_page(&browser.get(router, PORTAL).await),
        "the warn page is shown every time"
    );
    let renew = browser.get(router, &format!("{PORTAL}&renew=true")).await;
    assert!(renew.body.contains("name=\"password\"") && renew.body.contains(" checked>"));
}

#[tokio::test]
async fn gateway_shows_no_page_and_gives_no_ticket() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    log_in_with(&mut browser, router, "/cas/login", &[("warn", "on")]).await;
    let response = browser.get(router, &format!("{PORTAL}&gateway=true")).await;
    assert_eq!(response.status, 302);
    assert_eq!(
        response.header("location"),
        "https://portal.example.edu/home"
    );
}

#[tokio::test]
async fn confirmation_is_bound_to_origin_and_service() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    log_in_with(&mut browser, router, "/cas/login", &[("warn", "true")]).await;
    let execution = browser.get(router, PORTAL).await.execution();
    let plain = Browser::new().get(router, "/cas/login").await.execution();
    let other = "/cas/login?service=https://payroll.example.edu/";
    let forged = execution.replace(&execution[10..20], "AAAAAAAAAA");
    for (sealed, header, status) in [
        (&execution, Some(("sec-fetch-site", "cross-site")), 403),
        (&execution, Some(("origin", "https://evil.example")), 403),
        (&forged, None, 400),
        (&String::new(), None, 400),
        (&plain, None, 400),
    ] {
        let mut sender = Browser::new();
        sender.cookies.clone_from(&browser.cookies);
        sender
            .headers
            .extend(header.map(|(n, v)| (n.into(), v.into())));
        let fields = [("execution", sealed.as_str()), ("_eventId", "proceed")];
        let response = sender.post(router, PORTAL, &fields).await;
        assert_eq!(response.status.as_u16(), status, "{header:?} {response:?}");
        assert!(is_warn_page(&response), "{response:?}");
    }
    // Payroll requires fresh credentials each time, and the confirmation for the portal does not change that.
    let fields = [("execution", execution.as_str()), ("_eventId", "proceed")];
    let other_service = browser.post(router, other, &fields).await;
    assert!(other_service.ticket().is_none() && other_service.body.contains("name=\"password\""));
    let mut anonymous = Browser::new();
    let response = anonymous.post(router, PORTAL, &fields).await;
    assert!(response.status == 200 && response.body.contains("name=\"password\""));
    // A GET request does not confirm anything.
    let path = format!("{PORTAL}&execution={execution}&_eventId=proceed");
    assert!(is_warn_page(&browser.get(router, &path).await));
    let faculty = browser
        .get(router, "/cas/login?service=https://faculty.example.edu/")
        .await;
    assert_eq!(
        faculty.status, 403,
        "access is checked before the warn page"
    );
}

#[tokio::test]
async fn warn_is_cleared_by_checkbox_next_login_or_logout() {
    let cluster = TestCluster::single_node().await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    log_in_with(&mut browser, router, "/cas/login", &[("warn", "true")]).await;
    let execution = browser.get(router, PORTAL).await.execution();
    let fields = [
        ("execution", execution.as_str()),
        ("_eventId", "proceed"),
        ("ignorewarn", "true"),
    ];
    let response = browser.post(router, PORTAL, &fields).await;
    assert!(response.ticket().is_some());
    assert!(warn_cookie(&response).unwrap().contains("Max-Age=0"));
    assert!(browser.get(router, PORTAL).await.ticket().is_some());

    let renew_path = "/cas/login?renew=true";
    log_in_with(&mut browser, router, renew_path, &[("warn", "true")]).await;
    assert!(is_warn_page(&browser.get(router, PORTAL).await));
    let unchecked = log_in_with(&mut browser, router, renew_path, &[("warn", "false")]).await;
    assert!(warn_cookie(&unchecked).unwrap().contains("Max-Age=0"));

    log_in_with(&mut browser, router, renew_path, &[("warn", "true")]).await;
    let logout = browser.get(router, "/cas/logout").await;
    assert!(
        warn_cookie(&logout).unwrap().contains("Max-Age=0"),
        "{logout:?}"
    );
    assert!(browser.cookies.is_empty());
}

#[tokio::test]
async fn warn_is_ignored_if_not_offered() {
    let options = ClusterOptions {
        settings: vec![("web.offer_warn", "false")],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    let form = browser.get(router, "/cas/login").await;
    assert!(!form.body.contains("name=\"warn\""));
    let response = log_in_with(&mut browser, router, "/cas/login", &[("warn", "true")]).await;
    assert!(warn_cookie(&response).is_none());
    browser.cookies.insert("CASPRIVACY".into(), "true".into());
    assert!(browser.get(router, PORTAL).await.ticket().is_some());
}
