//! `offline_access`: tokens that go on when the person signs out.

use std::sync::{Arc, Mutex};

use castor_authn::{AccountDetails, Authenticator, BoxFuture, Credential, Rejection, Verdict};
use castor_cluster::tickets::Look;
use castor_proto::delta::DestroyReason;
use castor_proto::ticket::TicketKind;
use castor_user::{AccountId, UserName};

use super::application::{NOTES, Stage, carried, definitions, granted, refused, request, text};
use crate::factors::{CASUSER, passkeys};
use crate::util::{Browser, Options};

const OFFLINE: [(&str, &str); 1] = [("scope", "openid email offline_access")];

#[tokio::test]
async fn an_application_with_offline_access_goes_on_after_the_logout() {
    let stage = Stage::start(2).await;
    let mut browser = Browser::new();
    let back = stage.sign_in(&mut browser, NOTES, &OFFLINE).await;
    let tokens = granted(&stage.redeem(0, NOTES, &back["code"], &[]).await);
    assert_eq!(tokens["scope"], "openid email offline_access");
    let before = stage.verified(0, &tokens).await;
    // The same browser, and an application that does not ask for it.
    let answer = stage.ask(&mut browser, &request(NOTES, &[])).await;
    let back = carried(&answer, NOTES);
    let usual = granted(&stage.redeem(0, NOTES, &back["code"], &[]).await);
    let page = browser.get(stage.router(0), "/cas/logout").await;
    assert!(page.status.is_success(), "{page:?}");
    stage.are_dead(&usual).await;

    let next = stage
        .renew(1, NOTES, text(&tokens, "refresh_token"), &[])
        .await;
    let next = granted(&next);
    let after = stage.verified(1, &next).await;
    for same in ["sub", "auth_time", "sid"] {
        assert_eq!(before[same], after[same], "{same}");
    }
    let answer = stage.userinfo(0, text(&next, "access_token")).await;
    assert_eq!(granted(&answer)["email"], after["email"]);
}

#[tokio::test]
async fn its_session_is_none_of_a_browser_and_operators_can_end_it() {
    let limit = [("tickets.max_sessions_per_user", "1")];
    let stage = Stage::set(2, |_| {}, &limit).await;
    let code = stage.code(NOTES, &OFFLINE).await;
    let tokens = granted(&stage.redeem(0, NOTES, &code, &[]).await);
    let node = &stage.cluster.nodes[0];
    let tickets = &node.tickets;
    let sessions = node.handle.store().sessions_of("casuser");
    assert_eq!(sessions.len(), 2);
    let look = Look::AfterSignIn { replaces: None };
    assert_eq!(tickets.too_many("casuser", look), []);
    for key in sessions {
        let kind = TicketKind::Tgt;
        let reason = DestroyReason::Operator;
        node.handle.destroy_key(key, kind, reason).await.unwrap();
    }
    stage.are_dead(&tokens).await;
}

#[tokio::test]
async fn a_revoked_token_and_a_code_used_twice_end_it_too() {
    let stage = Stage::start(2).await;
    for is_revoked in [true, false] {
        let code = stage.code(NOTES, &OFFLINE).await;
        let tokens = granted(&stage.redeem(0, NOTES, &code, &[]).await);
        if is_revoked {
            let client = (NOTES.client_id, NOTES.secret);
            let token = text(&tokens, "refresh_token");
            let answer = stage.show("/cas/oidc/revoke", client, token).await;
            assert_eq!(answer.status, 200, "{answer:?}");
        } else {
            refused(
                &stage.redeem(1, NOTES, &code, &[]).await,
                400,
                "invalid_grant",
            );
        }
        stage.are_dead(&tokens).await;
        let store = stage.cluster.nodes[0].handle.store();
        let live = store.sessions_of("casuser").into_iter();
        let live = live.filter(|key| !store.is_destroyed(key));
        // That of the browser.
        assert_eq!(live.count(), if is_revoked { 1 } else { 2 });
    }
}

/// A directory with one person, who has this address or is gone.
struct Directory(Mutex<Option<&'static str>>);

impl Directory {
    fn verdict(&self, name: &str) -> Verdict {
        let mail = *self.0.lock().unwrap();
        let Some(mail) = mail.filter(|_| name == "dora") else {
            return Verdict::Rejected(Rejection::UnknownUser);
        };
        let person = castor_user::Account {
            name: UserName::from_stored("dora"),
            attributes: vec![("mail".to_owned(), vec![mail.to_owned()])].into(),
        };
        Verdict::Accepted(
            person,
            AccountDetails {
                identity: AccountId::NotSupported,
                ..AccountDetails::default()
            },
        )
    }
}

impl Authenticator for Directory {
    fn name(&self) -> &'static str {
        "campus"
    }

    fn authenticate<'a>(&'a self, credential: &'a Credential) -> BoxFuture<'a, Verdict> {
        Box::pin(async { self.verdict(credential.username()) })
    }

    fn admit<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Verdict> {
        Box::pin(async { self.verdict(name) })
    }
}

#[tokio::test]
async fn it_tells_of_the_person_as_the_directory_does_now_and_ends_with_the_account() {
    let directory = Arc::new(Directory(Mutex::new(Some("old@example.edu"))));
    let options = Options {
        people: vec![Arc::clone(&directory) as _],
        services: definitions(),
        ..Options::default()
    };
    let stage = Stage::with(1, options).await;
    let (router, mut browser) = (stage.router(0), Browser::new());
    let answer = browser.get(router, &request(NOTES, &OFFLINE)).await;
    let login = answer.header("location").to_owned();
    let execution = browser.get(router, &login).await.execution();
    let fields = [
        ("username", "dora"),
        ("password", "any"),
        ("execution", &*execution),
        ("_eventId", "submit"),
    ];
    let answer = browser.post(router, &login, &fields).await;
    let code = &carried(&answer, NOTES)["code"];
    let mut tokens = granted(&stage.redeem(0, NOTES, code, &[]).await);
    *directory.0.lock().unwrap() = Some("new@example.edu");
    tokens = granted(
        &stage
            .renew(0, NOTES, text(&tokens, "refresh_token"), &[])
            .await,
    );
    assert_eq!(stage.verified(0, &tokens).await["email"], "new@example.edu");
    let answer = stage.userinfo(0, text(&tokens, "access_token")).await;
    assert_eq!(granted(&answer)["email"], "new@example.edu");
    *directory.0.lock().unwrap() = None;
    stage.are_dead(&tokens).await;
}

#[tokio::test]
async fn only_the_newest_ones_of_a_person_stay() {
    let stage = Stage::start(1).await;
    let mut browser = Browser::new();
    let back = stage.sign_in(&mut browser, NOTES, &OFFLINE).await;
    let first = granted(&stage.redeem(0, NOTES, &back["code"], &[]).await);
    for _ in 0..20 {
        let answer = stage.ask(&mut browser, &request(NOTES, &OFFLINE)).await;
        let code = &carried(&answer, NOTES)["code"];
        granted(&stage.redeem(0, NOTES, code, &[]).await);
    }
    stage.are_dead(&first).await;
    let store = stage.cluster.nodes[0].handle.store();
    let live = store.sessions_of("casuser").into_iter();
    let live = live.filter(|key| !store.is_destroyed(key));
    // With that of the browser.
    assert_eq!(live.count(), 21);
}

#[tokio::test]
async fn a_passkey_stays_a_passkey_in_renewed_tokens() {
    let options = Options {
        set: vec![
            ("factors.key_host", "example.edu"),
            ("passkeys.allowed", "*"),
        ],
        services: definitions(),
        documents: true,
        ..Options::default()
    };
    let stage = Stage::with(1, options).await;
    let node = &stage.cluster.nodes[0];
    let (key, mut browser) = (passkeys::make(node, CASUSER, 1).await, Browser::new());
    let path = request(NOTES, &[OFFLINE[0], ("acr_values", "phr")]);
    let answer = browser.get(&node.router, &path).await;
    let answer = passkeys::sign_in(&mut browser, node, answer.header("location"), &key).await;
    let first = granted(
        &stage
            .redeem(0, NOTES, &carried(&answer, NOTES)["code"], &[])
            .await,
    );
    assert_eq!(stage.verified(0, &first).await["acr"], "phr");
    let next = granted(
        &stage
            .renew(0, NOTES, text(&first, "refresh_token"), &[])
            .await,
    );
    for tokens in [first, next] {
        assert_eq!(
            stage.verified(0, &tokens).await["amr"],
            serde_json::json!(["pop", "mfa"])
        );
    }
}
