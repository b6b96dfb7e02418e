//! Tests that no claims of an external IdP give access to another user's account.

use std::sync::Arc;

use castor_authn::{Authenticator, BoxFuture, HandlerOutcome, PasswordCredential};
use serde_json::json;

use super::fixture::*;
use crate::util::sites::follow;
use crate::util::{Browser, ClusterOptions};

const VIA_IDP_A: (&str, &str) = ("a", LOGIN);

#[tokio::test]
async fn idp_can_assert_only_names_matching_its_pattern() {
    let rules = format!(r#"{LOCAL_ACCOUNTS}, require = {{ "realm.roles" = ["staff"] }}"#);
    let fixture = UpstreamFixture::with_idps(&[oidc_idp("a", &rules)]).await;
    for (upn, message) in [
        (json!(null), "<bdi>upn</bdi>"),
        (
            json!(["casuser@example.edu", "jdoe7@example.edu"]),
            "Something is missing",
        ),
        (json!("casuser"), "cannot be used here"),
        (json!("casuser@example.edu.evil.org"), "cannot be used here"),
        (json!("evil_casuser@example.edu"), "cannot be used here"),
        (json!("casuser@example.edu\n"), "cannot be used here"),
        (json!("nobody@example.edu"), "no account here"),
        (json!("former@example.edu"), "disabled or has expired"),
    ] {
        let claims = json!({ "upn": upn, "sub": "4711", "realm": { "roles": ["staff"] } });
        assert_refused(
            &fixture.log_in(&mut Browser::new(), VIA_IDP_A, claims).await,
            message,
        );
    }
    let guest = json!({ "upn": "casuser@example.edu", "realm": { "roles": ["guest"] } });
    assert_refused(
        &fixture.log_in(&mut Browser::new(), VIA_IDP_A, guest).await,
        "cannot be used here",
    );
    assert!(fixture.last_refusal().contains("require: realm.roles"));
}

#[tokio::test]
async fn email_must_be_verified_and_in_idp_domain() {
    let rules = r#"user = "email", domains = ["example.edu"], user_pattern = '(.+)@.+', account = "required""#;
    let fixture = UpstreamFixture::with_idps(&[oidc_idp("a", rules)]).await;
    // Userinfo verifies a different address than the one in the ID token.
    let other = json!({ "sub": "4711", "email": "eve@example.edu", "email_verified": true });
    fixture.set_response("/a/userinfo", 200, other);
    for (email, verified) in [
        ("casuser@example.edu", json!(false)),
        ("casuser@example.edu", json!(null)),
        ("casuser@example.org", json!(true)),
        ("casuser@evil.org@example.edu", json!(true)),
    ] {
        let claims = json!({ "email": email, "email_verified": verified });
        assert_refused(
            &fixture.log_in(&mut Browser::new(), VIA_IDP_A, claims).await,
            "cannot be used here",
        );
    }
    let claims = json!({ "email": "casuser@example.edu", "email_verified": true });
    let response = fixture.log_in(&mut Browser::new(), VIA_IDP_A, claims).await;
    assert_eq!(fixture.validated_user(&response).await, "casuser");
}

#[tokio::test]
async fn external_user_cannot_take_existing_name() {
    let plain = oidc_idp("a", r#"user = "name", prefix = "", account = "none""#);
    let options = ClusterOptions {
        settings: vec![("saml.scopes", "example.edu")],
        ..ClusterOptions::default()
    };
    let fixture = UpstreamFixture::start(1, &[plain, oidc_idp("b", EXTERNAL_USERS)], options).await;
    for (name, message) in [
        ("casuser", "is already in use"),
        ("CasUser", "is already in use"),
        ("former", "is already in use"),
        ("casuser@example.edu", "is already in use"),
        (" casuser", "cannot be used here"),
        ("b:4711", "cannot be used here"),
    ] {
        assert_refused(
            &fixture
                .log_in(&mut Browser::new(), VIA_IDP_A, json!({ "name": name }))
                .await,
            message,
        );
    }
    let response = fixture
        .log_in(&mut Browser::new(), VIA_IDP_A, json!({ "name": "ada" }))
        .await;
    assert_eq!(fixture.validated_user(&response).await, "ada");
}

#[tokio::test]
async fn unverified_email_is_not_released() {
    let fixture = UpstreamFixture::with_idps(&[oidc_idp(
        "a",
        &format!(r#"{EXTERNAL_USERS}, attributes.email = "mail""#),
    )])
    .await;
    for verified in [true, false] {
        let claims = json!({ "email": "rector@example.edu", "email_verified": verified });
        let response = fixture.log_in(&mut Browser::new(), VIA_IDP_A, claims).await;
        assert_eq!(
            fixture.validate_ticket(&response).await.contains("rector"),
            verified
        );
    }
}

struct UnavailableDirectory;

impl Authenticator for UnavailableDirectory {
    fn name(&self) -> &'static str {
        "silent"
    }

    fn authenticate<'a>(&'a self, _: &'a PasswordCredential) -> BoxFuture<'a, HandlerOutcome> {
        self.check_account("")
    }

    fn check_account<'a>(&'a self, _: &'a str) -> BoxFuture<'a, HandlerOutcome> {
        Box::pin(async { HandlerOutcome::Unavailable("down".to_owned()) })
    }

    fn has_user<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async { None })
    }
}

#[tokio::test]
async fn directory_outage_is_not_treated_as_unknown_user() {
    let options = ClusterOptions {
        authenticators: vec![Arc::new(UnavailableDirectory)],
        ..ClusterOptions::default()
    };
    let fixture = UpstreamFixture::start(
        1,
        &[oidc_idp("a", LOCAL_ACCOUNTS), oidc_idp("b", EXTERNAL_USERS)],
        options,
    )
    .await;
    for name in ["a", "b"] {
        let claims = json!({ "upn": "ada@example.edu" });
        let page = fixture
            .log_in(&mut Browser::new(), (name, LOGIN), claims)
            .await;
        assert_refused(&page, "try again in a moment");
    }
}

#[tokio::test]
async fn idp_grants_roles_only_with_grants_rights() {
    let groups = r#"attributes = { groups = "role" }"#;
    for (rules, is_operator) in [
        (format!("{LOCAL_ACCOUNTS}, {groups}"), false),
        (format!("{EXTERNAL_USERS}, {groups}"), false),
        (
            format!("{LOCAL_ACCOUNTS}, {groups}, grants_rights = true"),
            true,
        ),
        (format!("{EXTERNAL_USERS}, grants_rights = true"), true),
    ] {
        let options = ClusterOptions {
            settings: vec![("console.admins", "role=admins,a:4711")],
            ..ClusterOptions::default()
        };
        let fixture = UpstreamFixture::start(1, &[oidc_idp("a", &rules)], options).await;
        let mut browser = Browser::new();
        let first = browser.get(fixture.router(0), "/cas/console").await;
        let form = follow(&mut browser, &[fixture.router(0)], first).await;
        let redirect = browser
            .get(fixture.router(0), &find_link(&form, "Continue with a"))
            .await;
        let now = castor_util::clock::Clock::system().wall_ms().as_secs();
        let claims = json!({ "upn": "jdoe7@example.edu", "groups": ["admins"], "auth_time": now });
        let response = browser
            .get(
                fixture.router(0),
                &fixture.approve_login("a", &redirect, &claims),
            )
            .await;
        assert!(response.tgc().is_some(), "{response:?}");
        let page = follow(&mut browser, &[fixture.router(0)], response).await;
        assert_eq!(page.status.is_success(), is_operator, "{rules}: {page:?}");
    }
}
