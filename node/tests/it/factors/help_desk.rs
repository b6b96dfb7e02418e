//! Tests the help desk role. It may reset MFA, issue bypass codes and clear throttles, but not for
//! more privileged users.

use castor_api::refusals::RefusalList;

use super::bypass_codes::request_bypass_code;
use super::{
    CASUSER, PROFESSOR, enroll_totp, fail_login, mfa_record, open_account_page, start_cluster,
};
use crate::util::ClusterOptions;
use crate::util::TestCluster;
use crate::util::operators::AdminCaller;
use crate::util::sites::{browser, follow, hidden_field, open_as};

#[tokio::test]
async fn help_desk_sees_only_its_own_pages() {
    let cluster = start_cluster(&[
        ("console.help_desk", "professor"),
        ("console.admins", "casuser"),
    ])
    .await;
    let node = &cluster.nodes[0];
    enroll_totp(node, "jane", "Phone").await;
    let (mut agent, routers) = (browser(), [&node.router]);
    let page = open_as(&mut agent, &routers, "/cas/console", PROFESSOR).await;
    assert!(
        page.body.contains("/console/factors") && page.body.contains("/cas/console/throttled"),
        "{page:?}"
    );
    for hidden in [
        "/cas/console/sessions",
        "/cas/console/settings",
        "view only",
    ] {
        assert!(!page.body.contains(hidden), "{hidden}");
    }
    for path in ["applications", "sessions", "events", "settings"] {
        let page = agent
            .get(&node.router, &format!("/cas/console/{path}"))
            .await;
        assert!(
            page.status == 403 && page.body.contains("not for the help desk"),
            "{path}"
        );
    }
    let page = agent
        .get(&node.router, "/cas/console/factors?user=jane")
        .await;
    assert!(!page.body.contains("/factors/token"), "{}", page.body);
    let path = "/cas/console/factors/pass";
    let token = hidden_field(&page, path, "token").to_owned();
    let fields = [("token", &*token), ("user", "jane")];
    let result = agent.post(&node.router, path, &fields).await;
    assert!(result.body.contains("class=\"secret\""), "{}", result.body);
    assert_eq!(
        mfa_record(node, "jane").totp.len(),
        1,
        "a bypass code removes no factor"
    );
}

#[tokio::test]
async fn help_desk_finds_refusals_except_of_administrators() {
    for admins in ["casuser", "memberOf=staff"] {
        let help_desk = ("console.help_desk", "professor");
        let cluster = start_cluster(&[help_desk, ("console.admins", admins)]).await;
        let node = &cluster.nodes[0];
        for name in [CASUSER.0, "CasUser", PROFESSOR.0, "porfessor"] {
            fail_login(node, name).await;
        }
        cluster.audit_events(0);
        let operators = &node.operators;
        let search = async |caller, query: &str| {
            let path = format!("/admin/v1/refusals?{query}");
            operators.request(caller, "GET", &path, "").await
        };
        for broad_query in ["", "user=&reference=%20", "application=portal"] {
            let (status, text) = search(AdminCaller::HelpDesk, broad_query).await;
            assert!(status == 400 && text.contains("--reference"), "{text}");
        }
        for (name, expected) in [("professor", 1), ("porfessor", 1), ("CASUSER", 0)] {
            let (status, text) = search(AdminCaller::HelpDesk, &format!("user={name}")).await;
            let result: RefusalList = serde_json::from_str(&text).unwrap();
            assert_eq!((status, result.refusals.len()), (200, expected), "{text}");
            assert!(
                result
                    .refusals
                    .iter()
                    .all(|refusal| refusal.address.is_none())
            );
            let (_, text) = search(AdminCaller::Socket, &format!("user={name}")).await;
            let result: RefusalList = serde_json::from_str(&text).unwrap();
            assert!(
                result
                    .refusals
                    .iter()
                    .any(|refusal| refusal.address.is_some())
            );
        }
        let (mut agent, routers) = (browser(), [&node.router]);
        let page = open_as(&mut agent, &routers, "/cas/console/refusals", PROFESSOR).await;
        assert!(
            page.body.contains("Type a user name") && !page.body.contains("porfessor"),
            "{}",
            page.body
        );
        for (name, expected) in [("professor", true), ("casuser", false)] {
            let path = format!("/cas/console/refusals?user={name}");
            let page = agent.get(&node.router, &path).await;
            let is_shown = page.body.contains("The password was wrong");
            assert_eq!(is_shown, expected, "{}", page.body);
        }
    }
}

#[tokio::test]
async fn help_desk_cannot_reset_administrator() {
    for (admins, language, message) in [
        ("casuser", "en", "an administrator has to do this"),
        ("memberOf=staff", "de", "Das muss ein Administrator tun"),
    ] {
        let cluster = start_cluster(&[
            ("console.help_desk", "professor"),
            ("console.admins", admins),
        ])
        .await;
        let node = &cluster.nodes[0];
        enroll_totp(node, "casuser", "Phone").await;
        let mut agent = browser().with_header("accept-language", language);
        let routers = [&node.router];
        // Only the page of an ordinary user has the form.
        enroll_totp(node, "jdoe7", "Phone").await;
        let path = "/cas/console/factors?user=jdoe7&reset=true";
        let page = open_as(&mut agent, &routers, path, PROFESSOR).await;
        let action = "/cas/console/factors/reset";
        let token = hidden_field(&page, action, "token").to_owned();
        let fields = [("token", &*token), ("user", "CASUSER")];
        let response = agent.post(&node.router, action, &fields).await;
        let response = follow(&mut agent, &routers, response).await;
        assert!(
            response.body.contains(message) && response.body.contains("done finding"),
            "{}",
            response.body
        );
        assert_eq!(mfa_record(node, "casuser").totp.len(), 1, "{admins}");
    }
}

#[tokio::test]
async fn help_desk_socket_serves_only_help_desk_routes() {
    let cluster = start_cluster(&[("console.admins", CASUSER.0)]).await;
    let node = &cluster.nodes[0];
    for user in ["casuser", "jane"] {
        enroll_totp(node, user, "Phone").await;
    }
    let operators = &node.operators;
    for path in [
        "/admin/v1/sessions",
        "/admin/v1/config",
        "/admin/v1/factors/tokens",
        "/cas/actuator/ssoSessions",
    ] {
        let (status, _) = operators
            .request(AdminCaller::HelpDesk, "GET", path, "")
            .await;
        assert_eq!(status, 404, "{path}");
    }
    for path in [
        "/admin/v1/status",
        "/admin/v1/factors?user=jane",
        "/admin/v1/throttles",
        "/admin/v1/refusals?user=jane",
    ] {
        let (status, text) = operators
            .request(AdminCaller::HelpDesk, "GET", path, "")
            .await;
        assert_eq!(status, 200, "{path}: {text}");
    }
    assert_eq!(
        request_bypass_code(node, AdminCaller::HelpDesk, "user=jane")
            .await
            .0,
        200
    );
    let (status, response) = request_bypass_code(node, AdminCaller::HelpDesk, "user=CASUSER").await;
    assert!(
        status == 400
            && response["error"]
                .as_str()
                .unwrap()
                .contains("administrator"),
        "{response}"
    );
    let reset = "/admin/v1/factors/reset";
    let (status, _) = operators
        .request(AdminCaller::HelpDesk, "POST", reset, "user=casuser")
        .await;
    assert_eq!((status, mfa_record(node, "casuser").totp.len()), (400, 1));
    assert_eq!(
        request_bypass_code(node, AdminCaller::Socket, "user=casuser")
            .await
            .0,
        200
    );
    let (status, _) =
        request_bypass_code(node, AdminCaller::HelpDesk, "user=casuser&end=true").await;
    assert_eq!(status, 400, "an administrator's bypass code");
}

#[tokio::test]
async fn user_with_missing_attributes_is_treated_as_administrator() {
    // This listener accepts connections but never responds.
    let unresponsive = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let source = format!(
        "name = \"hr\"\nurl = \"postgresql://castor@{}/hr\"\ntls = false\noptional = true\n\
         answer_time = \"100ms\"\nquery = \"SELECT 1 WHERE 'x' = {{user}}\"",
        unresponsive.local_addr().unwrap()
    );
    let cluster = TestCluster::start(
        1,
        ClusterOptions {
            settings: vec![("console.admins", "unit=it")],
            attribute_sources: vec![source],
            ..ClusterOptions::default()
        },
    )
    .await;
    let node = &cluster.nodes[0];
    open_account_page(node, PROFESSOR, None).await;
    enroll_totp(node, PROFESSOR.0, "Phone").await;
    let (status, response) =
        request_bypass_code(node, AdminCaller::HelpDesk, "user=professor").await;
    assert!(
        status == 400
            && response["error"]
                .as_str()
                .unwrap()
                .contains("cannot find out"),
        "{response}"
    );
}
