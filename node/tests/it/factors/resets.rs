//! Tests MFA resets, which restore access for a user who has lost a second factor.

use castor_sso::factors::MfaRecord;
use castor_sso::factors::record::ENROLLMENT_CODE_LIFETIME_MS;
use castor_user::UserName;
use serde_json::Value;

use super::{
    ACCOUNT, CASUSER, PROFESSOR, enroll_totp, mfa_record, open_account_page, start_cluster,
    submit_code, submit_password,
};
use crate::util::cas_fixture::between;
use crate::util::cluster::TestNode;
use crate::util::operators::AdminCaller;
use crate::util::sites::{browser, follow, hidden_field, open_as};

const RESET: &str = "/admin/v1/factors/reset";

pub(super) async fn reset_mfa(node: &TestNode, caller: AdminCaller, name: &str) -> Value {
    let operators = &node.operators;
    let form = format!("user={name}&force=true");
    let (code, text) = operators.request(caller, "POST", RESET, &form).await;
    assert_eq!(code, 200, "{text}");
    serde_json::from_str(&text).unwrap()
}

#[tokio::test]
async fn reset_ends_sessions_and_bypass_code_allows_enrollment() {
    let cluster = start_cluster(&[
        ("factors.demanded_of", "*"),
        ("factors.setup_networks", "192.0.2.1"),
    ])
    .await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "casuser", "Lost").await;
    let (mut attacker, _) = open_account_page(node, CASUSER, Some(&mut phone)).await;
    // The user name is case-insensitive.
    let response = reset_mfa(node, AdminCaller::Socket, "CASUSER").await;
    assert!(
        response["reset"] == true && response["ended"] == 1,
        "{response}"
    );
    let page = attacker.get(&node.router, "/cas/login").await;
    assert!(
        page.body.contains("id=\"password\""),
        "the session has ended"
    );

    let bypass_code = response["pass"].as_str().unwrap();
    for wrong in [&*phone.next_code(), "ABCD-EFGH-JKLM-NPQR", ""] {
        let (prompt, login) = submit_password(&mut attacker, node, "/cas/login", CASUSER).await;
        assert!(
            prompt.body.contains("Bypass code from the help desk"),
            "{}",
            prompt.body
        );
        let retry = submit_code(&mut attacker, node, (&prompt, &login), wrong).await;
        assert!(retry.status == 401 && retry.body.contains("This bypass code is incorrect"));
    }
    let mut jane = browser();
    let (prompt, login) = submit_password(&mut jane, node, "/cas/login", CASUSER).await;
    let setup = submit_code(
        &mut jane,
        node,
        (&prompt, &login),
        &bypass_code.to_lowercase(),
    )
    .await;
    let key = between(&setup.body, "<code class=\"secret\">", "<").unwrap();
    let code = super::TotpDevice::new(key).next_code();
    let page = submit_code(&mut jane, node, (&setup, &login), &code).await;
    let page = super::save_codes(&mut jane, node, &page, &login).await;
    assert!(
        page.status == 200 && page.body.contains("casuser"),
        "{page:?}"
    );
    let after = mfa_record(node, "casuser");
    assert!(after.totp.len() == 1 && after.enrollment_code.is_none());
    let (prompt, login) = submit_password(&mut attacker, node, "/cas/login", CASUSER).await;
    let retry = submit_code(&mut attacker, node, (&prompt, &login), bypass_code).await;
    assert_eq!(retry.status, 401, "the bypass code is used up");
    let events = cluster.audit_events(0);
    let reset = events.iter().find(|event| event["action"] == "MFA_RESET");
    assert_eq!(reset.unwrap()["what"], "casuser");
}

#[tokio::test]
async fn password_alone_cannot_enroll_after_reset() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    enroll_totp(node, "casuser", "Lost").await;
    reset_mfa(node, AdminCaller::Socket, "casuser").await;
    // Let the bypass code expire unused.
    let factors = &node.sso.factors;
    let expire = |record: &mut MfaRecord| {
        let bypass_code = record.enrollment_code.as_mut().unwrap();
        bypass_code.until = bypass_code.until - (ENROLLMENT_CODE_LIFETIME_MS + 1);
        true
    };
    factors
        .update(&UserName::from_stored("casuser"), "casuser", expire)
        .await
        .unwrap();
    let mut attacker = browser();
    let (prompt, _) = submit_password(&mut attacker, node, ACCOUNT, CASUSER).await;
    assert!(
        prompt.body.contains("Bypass code from the help desk"),
        "{}",
        prompt.body
    );
    assert!(!prompt.body.contains("class=\"secret\""));
}

#[tokio::test]
async fn reset_needs_two_operators_if_configured() {
    let cluster = start_cluster(&[
        ("factors.reset_needs_two", "true"),
        ("console.admins", "professor,casuser"),
    ])
    .await;
    let node = &cluster.nodes[0];
    enroll_totp(node, "jane", "Phone").await;
    for _ in 0..2 {
        let response = reset_mfa(node, AdminCaller::Socket, "jane").await;
        assert!(
            response["reset"] == false && response["pass"].is_null(),
            "{response}"
        );
    }
    assert_eq!(
        mfa_record(node, "jane").totp.len(),
        1,
        "nothing has happened yet"
    );
    let (mut admin, routers) = (browser(), [&node.router]);
    let path = "/cas/console/factors?user=jane&reset=true";
    let page = open_as(&mut admin, &routers, path, PROFESSOR).await;
    assert!(
        page.body.contains("has asked to remove all factors"),
        "{}",
        page.body
    );
    let field = |name| hidden_field(&page, "/cas/console/factors/reset", name).to_owned();
    let (token, version) = (field("token"), field("seen"));
    let fields = [("token", &*token), ("user", "jane"), ("seen", &*version)];
    let action = "/cas/console/factors/reset";
    let result = admin.post(&node.router, action, &fields).await;
    assert!(result.body.contains("class=\"secret\""), "{}", result.body);
    assert!(
        result.body.contains("/cas/account</bdi>"),
        "{}",
        result.body
    );
    let after = mfa_record(node, "jane");
    assert!(after.totp.is_empty() && after.enrollment_code.is_some());
    // Resubmitting the form keeps the bypass code valid.
    let retry = admin.post(&node.router, action, &fields).await;
    let retry = follow(&mut admin, &routers, retry).await;
    assert!(retry.body.contains("Nothing has changed now"), "{retry:?}");
    assert_eq!(
        mfa_record(node, "jane").enrollment_code,
        after.enrollment_code
    );
    let events = cluster.audit_events(0);
    let reset = events
        .iter()
        .find(|event| event["action"] == "MFA_RESET")
        .unwrap();
    let detail = reset["what"].as_str().unwrap();
    assert!(
        reset["who"] == "professor" && detail.starts_with("jane, wanted by "),
        "{reset}"
    );
}

#[tokio::test]
async fn console_lists_factors_and_refuses_self_reset() {
    let cluster = start_cluster(&[
        ("console.admins", "casuser"),
        ("console.viewers", "professor"),
    ])
    .await;
    let node = &cluster.nodes[0];
    enroll_totp(node, "jane", "<b>Phone</b>").await;
    let (mut admin, routers) = (browser(), [&node.router]);
    let page = open_as(&mut admin, &routers, "/cas/console/factors", CASUSER).await;
    assert!(
        page.body.contains("1 user has a second factor"),
        "{}",
        page.body
    );
    assert!(page.body.contains("&lt;b&gt;Phone") && !page.body.contains("class=\"secret\""));
    let confirm_path = "/cas/console/factors?user=jane&reset=true";
    assert!(
        page.body.contains(&confirm_path.replace('&', "&amp;")),
        "{page:?}"
    );
    let page = admin.get(&node.router, confirm_path).await;
    assert!(page.body.contains("Reset MFA for jane?") && !page.body.contains("No user has"));
    let token = hidden_field(&page, "/cas/console/factors/reset", "token").to_owned();
    let fields = [("token", &*token), ("user", "CasUser")];
    let response = admin
        .post(&node.router, "/cas/console/factors/reset", &fields)
        .await;
    let page = follow(&mut admin, &routers, response).await;
    assert!(
        page.body.contains("Another administrator has to do this"),
        "{}",
        page.body
    );
    assert!(mfa_record(node, "casuser").enrollment_code.is_none());
    let own_path = "/cas/console/factors?user=casuser&reset=true";
    let page = admin.get(&node.router, own_path).await;
    assert!(page.body.contains("You cannot do this for yourself"));
    // A user who was reset is listed, but not counted as enrolled.
    reset_mfa(node, AdminCaller::Socket, "former").await;
    let page = admin.get(&node.router, "/cas/console/factors").await;
    assert!(
        page.body.contains("1 user has a second factor")
            && page.body.contains("1 other user in this list"),
        "{}",
        page.body
    );
    let mut viewer = browser();
    let page = open_as(&mut viewer, &routers, "/cas/console/factors", PROFESSOR).await;
    assert!(page.status == 200 && !page.body.contains("reset=true"));
}

#[tokio::test]
async fn unknown_user_gets_no_bypass_code() {
    let cluster = start_cluster(&[("console.admins", "casuser")]).await;
    let node = &cluster.nodes[0];
    let operators = &node.operators;
    for (form, message) in [
        ("user=profesor", "no such user"),
        ("user=professor", "has no second factor to remove"),
        ("user=profesor&force=true", "\"pass\""),
    ] {
        let response = operators
            .request(AdminCaller::Socket, "POST", RESET, form)
            .await;
        assert_eq!(
            response.0 == 200,
            message.contains("pass"),
            "{form}: {response:?}"
        );
        assert!(response.1.contains(message), "{form}: {response:?}");
    }
    for (name, exists) in [("profesor", "false"), ("professor", "true")] {
        let path = format!("/admin/v1/factors?user={name}");
        let (_, text) = operators
            .request(AdminCaller::Socket, "GET", &path, "")
            .await;
        assert!(text.contains(&format!("\"known\":{exists}")), "{text}");
    }
    let (mut admin, routers) = (browser(), [&node.router]);
    let path = "/cas/console/factors?user=casusser";
    let page = open_as(&mut admin, &routers, path, CASUSER).await;
    let retry = admin.get(&node.router, &format!("{path}&reset=true")).await;
    for page in [&page, &retry] {
        assert!(page.body.contains("No user has this name"), "{page:?}");
        assert!(!page.body.contains("/factors/reset"), "{page:?}");
    }
    // Take the CSRF token from the form of an existing user.
    let path = "/cas/console/factors?user=professor&reset=true";
    let page = admin.get(&node.router, path).await;
    let action = "/cas/console/factors/reset";
    let token = hidden_field(&page, action, "token").to_owned();
    let fields = [("token", &*token), ("user", "casusser")];
    let response = admin.post(&node.router, action, &fields).await;
    let page = follow(&mut admin, &routers, response).await;
    assert!(
        page.body.contains("No user has this name") && page.body.contains("done finding"),
        "{page:?}"
    );
    assert!(mfa_record(node, "casusser").enrollment_code.is_none());
}

#[tokio::test]
async fn factor_list_omits_secrets() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let phone = enroll_totp(node, "jane", "Phone").await;
    let operators = &node.operators;
    for path in ["/admin/v1/factors", "/admin/v1/factors?user=JANE"] {
        let (code, text) = operators
            .request(AdminCaller::Socket, "GET", path, "")
            .await;
        assert!(code == 200 && text.contains("\"Phone\""), "{text}");
        assert!(!text.contains(&*phone.secret.base32()));
    }
    let (code, _) = operators
        .request(AdminCaller::NoToken, "GET", "/admin/v1/factors", "")
        .await;
    assert_eq!(code, 401);
}
