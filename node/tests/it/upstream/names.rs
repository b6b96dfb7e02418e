//! Nobody gets another person's account, whatever a provider says.

use std::sync::Arc;

use castor_authn::{Authenticator, BoxFuture, Credential, Verdict};
use serde_json::json;

use super::stage::*;
use crate::util::sites::follow;
use crate::util::{Browser, Options};

const A: (&str, &str) = ("a", LOGIN);

#[tokio::test]
async fn a_provider_names_only_the_accounts_of_its_pattern() {
    let rules = format!(r#"{ACCOUNTS}, require = {{ "realm.roles" = ["staff"] }}"#);
    let stage = Stage::with(&[oidc("a", &rules)]).await;
    for (upn, says) in [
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
        assert_refused(&stage.sign_in(&mut Browser::new(), A, claims).await, says);
    }
    let guest = json!({ "upn": "casuser@example.edu", "realm": { "roles": ["guest"] } });
    assert_refused(
        &stage.sign_in(&mut Browser::new(), A, guest).await,
        "cannot be used here",
    );
    assert!(stage.why().contains("require: realm.roles"));
}

#[tokio::test]
async fn a_mail_address_counts_only_if_it_is_verified_and_the_providers_own() {
    let rules = r#"user = "email", domains = ["example.edu"], user_pattern = '(.+)@.+', account = "required""#;
    let stage = Stage::with(&[oidc("a", rules)]).await;
    // What userinfo has verified is another address than that of the token.
    let other = json!({ "sub": "4711", "email": "eve@example.edu", "email_verified": true });
    stage.will_answer("/a/userinfo", 200, other);
    for (email, verified) in [
        ("casuser@example.edu", json!(false)),
        ("casuser@example.edu", json!(null)),
        ("casuser@example.org", json!(true)),
        ("casuser@evil.org@example.edu", json!(true)),
    ] {
        let claims = json!({ "email": email, "email_verified": verified });
        assert_refused(
            &stage.sign_in(&mut Browser::new(), A, claims).await,
            "cannot be used here",
        );
    }
    let claims = json!({ "email": "casuser@example.edu", "email_verified": true });
    let back = stage.sign_in(&mut Browser::new(), A, claims).await;
    assert_eq!(stage.user(&back).await, "casuser");
}

#[tokio::test]
async fn somebody_without_an_account_gets_no_name_of_another() {
    let plain = oidc("a", r#"user = "name", prefix = "", account = "none""#);
    let options = Options {
        set: vec![("saml.scopes", "example.edu")],
        ..Options::default()
    };
    let stage = Stage::start(1, &[plain, oidc("b", STRANGERS)], options).await;
    for (name, says) in [
        ("casuser", "is already in use"),
        ("CasUser", "is already in use"),
        ("former", "is already in use"),
        ("casuser@example.edu", "is already in use"),
        (" casuser", "cannot be used here"),
        ("b:4711", "cannot be used here"),
    ] {
        assert_refused(
            &stage
                .sign_in(&mut Browser::new(), A, json!({ "name": name }))
                .await,
            says,
        );
    }
    let back = stage
        .sign_in(&mut Browser::new(), A, json!({ "name": "ada" }))
        .await;
    assert_eq!(stage.user(&back).await, "ada");
}

#[tokio::test]
async fn a_mail_address_that_is_said_to_be_unverified_does_not_come_in() {
    let stage = Stage::with(&[oidc(
        "a",
        &format!(r#"{STRANGERS}, attributes.email = "mail""#),
    )])
    .await;
    for verified in [true, false] {
        let claims = json!({ "email": "rector@example.edu", "email_verified": verified });
        let back = stage.sign_in(&mut Browser::new(), A, claims).await;
        assert_eq!(stage.validated(&back).await.contains("rector"), verified);
    }
}

/// A directory that does not answer.
struct Silent;

impl Authenticator for Silent {
    fn name(&self) -> &'static str {
        "silent"
    }

    fn authenticate<'a>(&'a self, _: &'a Credential) -> BoxFuture<'a, Verdict> {
        self.admit("")
    }

    fn admit<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Verdict> {
        Box::pin(async { Verdict::Unavailable("down".to_owned()) })
    }

    fn knows<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async { None })
    }
}

#[tokio::test]
async fn a_silent_directory_is_not_one_without_the_name() {
    let options = Options {
        people: vec![Arc::new(Silent)],
        ..Options::default()
    };
    let stage = Stage::start(1, &[oidc("a", ACCOUNTS), oidc("b", STRANGERS)], options).await;
    for name in ["a", "b"] {
        let claims = json!({ "upn": "ada@example.edu" });
        let page = stage
            .sign_in(&mut Browser::new(), (name, LOGIN), claims)
            .await;
        assert_refused(&page, "try again in a moment");
    }
}

#[tokio::test]
async fn a_provider_makes_nobody_an_operator_unless_it_may() {
    let groups = r#"attributes = { groups = "role" }"#;
    for (rules, is_operator) in [
        (format!("{ACCOUNTS}, {groups}"), false),
        (format!("{STRANGERS}, {groups}"), false),
        (format!("{ACCOUNTS}, {groups}, grants_rights = true"), true),
        (format!("{STRANGERS}, grants_rights = true"), true),
    ] {
        let options = Options {
            set: vec![("console.admins", "role=admins,a:4711")],
            documents: true,
            ..Options::default()
        };
        let stage = Stage::start(1, &[oidc("a", &rules)], options).await;
        let mut browser = Browser::new();
        let first = browser.get(stage.node(0), "/cas/console").await;
        let form = follow(&mut browser, &[stage.node(0)], first).await;
        let away = browser
            .get(stage.node(0), &link(&form, "Continue with a"))
            .await;
        let now = castor_util::clock::Clock::system().wall_ms() / 1000;
        let claims = json!({ "upn": "jdoe7@example.edu", "groups": ["admins"], "auth_time": now });
        let back = browser
            .get(stage.node(0), &stage.confirm("a", &away, &claims))
            .await;
        assert!(back.tgc().is_some(), "{back:?}");
        let page = follow(&mut browser, &[stage.node(0)], back).await;
        assert_eq!(page.status.is_success(), is_operator, "{rules}: {page:?}");
    }
}
