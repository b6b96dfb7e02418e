//! Tests the import, assignment, use and removal of hardware TOTP tokens.

use std::collections::BTreeSet;

use castor_factors::token::HardwareToken;
use castor_sso::factors::{CodePurpose, CodeVerification, MfaRecord};
use castor_util::clock;
use serde_json::{Value, json};

use super::{
    CASUSER, PROFESSOR, enroll_totp, mfa_record, open_account_page, start_cluster, submit_code,
    submit_password,
};
use crate::util::THREE_VOTERS;
use crate::util::cluster::TestNode;
use crate::util::operators::AdminCaller;
use crate::util::sites::{browser, follow, hidden_field, open_as};

const SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

fn token_spec(digits: u8, seconds: u32, algorithm: &str) -> Value {
    json!({ "secret": SECRET, "algorithm": algorithm, "digits": digits, "step_seconds": seconds })
}

async fn tokens_request(node: &TestNode, path: &str, form: &str) -> (u16, Value) {
    let method = if form.is_empty() { "GET" } else { "POST" };
    let path = format!("/admin/v1/factors/tokens{path}");
    let operators = &node.operators;
    let (status, text) = operators
        .request(AdminCaller::Socket, method, &path, form)
        .await;
    (status, serde_json::from_str(&text).unwrap())
}

async fn import(node: &TestNode, tokens: Value) -> Value {
    let body = json!({ "tokens": tokens, "trial": false }).to_string();
    let (status, response) = tokens_request(node, "/import", &body).await;
    assert_eq!(status, 200, "{response}");
    response
}

/// Imports a token and assigns it to `user`.
pub(super) async fn assign_token(node: &TestNode, serial: &str, user: &str) {
    let token = token_spec(6, 30, "SHA-1");
    import(node, json!([{ "serial": serial, "token": token }])).await;
    let form = format!("serial={serial}&user={user}");
    assert_eq!(tokens_request(node, "/give", &form).await.0, 200);
}

/// Returns the code that the token displays `offset_secs` from now.
fn token_code(node: &TestNode, spec: &Value, offset_secs: i64) -> String {
    let token: HardwareToken = serde_json::from_value(spec.clone()).unwrap();
    let now = node
        .tickets
        .wall_now()
        .saturating_add_signed(offset_secs * 1000);
    token.code_at(clock::timestamp(now)).to_string()
}

async fn verify_code(node: &TestNode, user: &str, code: &str, attempt: &str) -> CodeVerification {
    let factors = &node.sso.factors;
    factors
        .verify_code(&mfa_record(node, user), code, attempt, CodePurpose::Login)
        .await
        .verification
}

#[tokio::test]
async fn import_brings_back_removed_token_only_on_request() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let tokens = json!([{ "serial": "T1", "token": token_spec(6, 30, "SHA-1") }]);
    import(node, tokens.clone()).await;
    assert_eq!(tokens_request(node, "/remove", "serial=T1").await.0, 200);

    let response = import(node, tokens.clone()).await;
    let reason = response["refused"][0].as_str().unwrap();
    assert!(reason.starts_with("T1: root has removed it"), "{reason}");
    assert_eq!(tokens_request(node, "", "").await.1["tokens"], json!([]));

    let body = json!({ "tokens": tokens, "trial": false, "restore_removed": true });
    let (_, response) = tokens_request(node, "/import", &body.to_string()).await;
    assert_eq!(response["taken"], 1, "{response}");
}

#[tokio::test]
async fn token_moves_with_mfa_record() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let token = token_spec(6, 30, "SHA-1");
    import(node, json!([{ "serial": "T0001", "token": token }])).await;
    assert_eq!(
        tokens_request(node, "/give", "serial=T0001&user=casuser")
            .await
            .0,
        200
    );
    let relocate = async |form: &str| {
        let operators = &node.operators;
        let path = "/admin/v1/factors/move";
        operators
            .request(AdminCaller::Socket, "POST", path, form)
            .await
    };
    let (code, message) = relocate("from=nobody&to=professor").await;
    assert!(
        code == 409 && message.contains("nobody: no user"),
        "{message}"
    );
    let (code, message) = relocate("from=casuser&to=professor").await;
    assert!(code == 409 && message.contains("--force"), "{message}");
    let (code, message) = relocate("from=casuser&to=professor&force=true").await;
    assert_eq!(code, 200, "{message}");
    let (_, listed) = tokens_request(node, "", "").await;
    assert_eq!(listed["tokens"][0]["user"], "professor");
    let code = token_code(node, &token, 0);
    assert_eq!(
        verify_code(node, "professor", &code, "one").await,
        CodeVerification::Valid
    );
}

#[tokio::test]
async fn token_is_assigned_by_serial_alongside_other_factors() {
    let cluster = start_cluster(&[("console.admins", "professor")]).await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "casuser", "Phone").await;
    let token = token_spec(8, 60, "SHA-256");
    let list =
        json!([{ "serial": "T0001", "token": token }, { "serial": "T0002", "token": token }]);
    assert_eq!(import(node, list.clone()).await["taken"], 2);
    assert_eq!(import(node, list).await["known"], json!(["T0001", "T0002"]));

    let (mut admin, routers) = (browser(), [&node.router]);
    let path = "/cas/console/factors?user=casuser";
    let page = open_as(&mut admin, &routers, path, PROFESSOR).await;
    let action = "/cas/console/factors/token";
    let csrf_token = hidden_field(&page, action, "token").to_owned();
    let fields = [
        ("token", &*csrf_token),
        ("user", "casuser"),
        ("serial", " t0001 "),
    ];
    let result = admin.post(&node.router, action, &fields).await;
    let result = follow(&mut admin, &routers, result).await;
    assert!(
        result.body.contains("casuser has the token"),
        "{}",
        result.body
    );
    assert!(result.body.contains(">hardware token<"), "{}", result.body);

    let code = token_code(node, &token, 0);
    let mut jane = browser();
    let (prompt, login) = submit_password(&mut jane, node, "/cas/account", CASUSER).await;
    let input = format!("\u{200e}{} {}", &code[..4], &code[4..]);
    let page = submit_code(&mut jane, node, (&prompt, &login), &input).await;
    let page = follow(&mut jane, &routers, page).await;
    assert!(
        page.body.contains("Token T0001") && page.body.contains("Phone"),
        "{page:?}"
    );
    assert_eq!(
        verify_code(node, "casuser", &code, "again").await,
        CodeVerification::Invalid
    );
    // The authenticator app still works.
    open_account_page(node, CASUSER, Some(&mut phone)).await;

    let (code, response) = tokens_request(node, "/give", "serial=T0001&user=professor").await;
    assert!(
        code == 409 && response["error"] == "casuser has this token",
        "{response}"
    );
    let (_, listed) = tokens_request(node, "", "").await;
    assert_eq!(listed["tokens"][0]["user"], "casuser");
    assert_eq!(listed["tokens"][1]["user"], Value::Null);
    assert!(!listed.to_string().contains(SECRET));
    let (code, response) = tokens_request(node, "/remove", "serial=T0001").await;
    let message = response["error"].as_str().unwrap();
    assert!(
        code == 409 && message.contains("castor factors tokens unassign T0001"),
        "{response}"
    );
    for path in ["/take", "/remove"] {
        assert_eq!(
            tokens_request(node, path, "serial=T0001").await.0,
            200,
            "{path}"
        );
    }
    assert_eq!(
        tokens_request(node, "/give", "serial=T0001&user=casuser")
            .await
            .0,
        404
    );
    let names = mfa_record(node, "casuser")
        .totp
        .iter()
        .map(|app| app.name.clone())
        .collect::<Vec<_>>();
    assert_eq!(names, ["Phone"]);
    let events = cluster.audit_events(0);
    let assignment = events
        .iter()
        .find(|event| event["action"] == "MFA_TOKEN_GIVEN")
        .unwrap();
    assert!(
        assignment["who"] == "professor" && assignment["what"] == "t0001: casuser",
        "{assignment}"
    );
}

#[tokio::test]
async fn code_is_single_use_across_token_owners() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let token = token_spec(6, 60, "SHA-1");
    import(node, json!([{ "serial": "T0001", "token": token }])).await;
    tokens_request(node, "/give", "serial=T0001&user=casuser").await;
    let (prompt, _) = submit_password(&mut browser(), node, "/cas/account", CASUSER).await;
    assert!(prompt.body.contains("Code from your token"), "{prompt:?}");
    let code = token_code(node, &token, 0);
    assert_eq!(
        verify_code(node, "casuser", &code, "first").await,
        CodeVerification::Valid
    );
    // A reverse proxy retries the request.
    assert_eq!(
        verify_code(node, "casuser", &code, "first").await,
        CodeVerification::Valid
    );
    assert_eq!(
        verify_code(node, "casuser", &code, "second").await,
        CodeVerification::Invalid
    );
    // A reset unassigns the token. The next owner cannot reuse the previous owner's code.
    super::resets::reset_mfa(node, AdminCaller::Socket, "casuser").await;
    let (status, response) = tokens_request(node, "/give", "serial=T0001&user=professor").await;
    assert_eq!(status, 200, "{response}");
    assert_eq!(
        verify_code(node, "professor", &code, "third").await,
        CodeVerification::Invalid
    );
    let next = token_code(node, &token, 60);
    assert_eq!(
        verify_code(node, "professor", &next, "fourth").await,
        CodeVerification::Valid
    );
    // A user who is left without a factor needs a bypass code to enroll again.
    let (_, result) = tokens_request(node, "/take", "serial=T0001").await;
    assert_eq!(result["needs_pass"], true, "{result}");
    let remaining = mfa_record(node, "professor");
    assert!(remaining.factors().is_empty() && remaining.is_protected());
    let operators = &node.operators;
    let path = "/admin/v1/factors?user=professor";
    let (_, listing) = operators
        .request(AdminCaller::Socket, "GET", path, "")
        .await;
    assert!(
        listing.contains("\"needs_pass\":true") && !listing.contains("1970"),
        "{listing}"
    );
    let (prompt, _) = submit_password(&mut browser(), node, "/cas/account", PROFESSOR).await;
    assert!(
        prompt.body.contains("Ask the help desk for a bypass code"),
        "{prompt:?}"
    );
}

#[tokio::test]
async fn without_quorum_code_invalidates_itself_and_earlier_codes() {
    let cluster = start_cluster(&[THREE_VOTERS]).await;
    let node = &cluster.nodes[0];
    assign_token(node, "T0001", "casuser").await;
    node.apply_settings(&[("factors.accept_without_quorum", "true")])
        .await;
    cluster.lose_quorum().await;
    let token = token_spec(6, 30, "SHA-1");
    let (earlier, later) = (token_code(node, &token, 0), token_code(node, &token, 30));
    assert_eq!(
        verify_code(node, "casuser", &later, "one").await,
        CodeVerification::Valid
    );
    assert_eq!(
        verify_code(node, "casuser", &later, "two").await,
        CodeVerification::Invalid
    );
    assert_eq!(
        verify_code(node, "casuser", &earlier, "3").await,
        CodeVerification::Invalid
    );
}

#[tokio::test]
async fn two_consecutive_codes_resynchronize_token() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let token = token_spec(6, 30, "SHA-1");
    import(node, json!([{ "serial": "T0001", "token": token }])).await;
    tokens_request(node, "/give", "serial=T0001&user=casuser").await;
    let codes = [600, 630].map(|offset| token_code(node, &token, offset));
    assert_eq!(
        verify_code(node, "casuser", &codes[0], "a").await,
        CodeVerification::Invalid
    );
    assert_eq!(
        verify_code(node, "casuser", &codes[1], "b").await,
        CodeVerification::Valid
    );
    let (_, listed) = tokens_request(node, "", "").await;
    assert!(
        listed["tokens"][0]["ahead_seconds"].as_i64().unwrap() >= 600,
        "{listed}"
    );
}

#[tokio::test]
async fn previous_release_preserves_token_but_cannot_use_it() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let token = token_spec(6, 30, "SHA-1");
    import(
        node,
        json!([{ "serial": "GEZDGNBVGY3TQOJQGEZD", "token": token }]),
    )
    .await;
    tokens_request(node, "/give", "serial=GEZDGNBVGY3TQOJQGEZD&user=casuser").await;
    let record_json = serde_json::to_value(mfa_record(node, "casuser")).unwrap();
    // The previous release knows only these fields of an authenticator, and accepts only Base32
    // secrets.
    let app = record_json["apps"][0].as_object().unwrap();
    let fields: BTreeSet<_> = app.keys().map(String::as_str).collect();
    assert_eq!(fields, BTreeSet::from(["id", "name", "secret", "since"]));
    let secret = app["secret"].as_str().unwrap();
    assert!(
        castor_factors::totp::TotpSecret::from_base32(secret).is_err(),
        "{secret}"
    );
    let parsed: MfaRecord = serde_json::from_value(record_json).unwrap();
    assert!(parsed.is_protected());
    // The token's own document is listed neither as a user nor as an unreadable record.
    let factors = &node.sso.factors;
    let (users, unreadable) = factors.list_records().unwrap();
    assert_eq!((users.len(), unreadable), (1, 0));
}
