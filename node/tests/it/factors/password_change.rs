//! Tests the password change on the account page, against OpenLDAP.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use castor_config::MailSecurity;
use castor_proto::ticket::{Principal, Tgt};
use tokio::net::TcpListener;

use super::changes::browser_with_session;
use super::{
    ACCOUNT, CASUSER, PUBLIC_URL, enroll_totp, open_account_page, submit_code, submit_login_form,
    submit_password, wait_until_bound,
};
use crate::util::cluster::{TestNode, wait_until};
use crate::util::duo::MockDuo;
use crate::util::ldap_relay::LdapRelay;
use crate::util::mail_server::MockSmtpServer;
use crate::util::sites::{browser, follow, hidden_field, open_as};
use crate::util::slapd::{PASSWORD, Slapd};
use crate::util::{Browser, ClusterOptions, THREE_VOTERS, TestCluster, TestResponse};

const FORM: &str = "/cas/account/password";
const ADA: (&str, &str) = ("ada", PASSWORD);
const NEW: &str = "Difference Engine 2";
const HELP: &str = "https://id.example.edu/password";

struct Fixture {
    cluster: TestCluster,
    slapd: Slapd,
    relay: Arc<LdapRelay>,
    smtp: MockSmtpServer,
    handler: &'static str,
}

impl Fixture {
    async fn start() -> Self {
        Self::start_with(Vec::new()).await
    }

    async fn start_with(settings: Vec<(&'static str, &'static str)>) -> Self {
        let mut slapd = Slapd::start().await;
        slapd.add_with("ada", "mail: ada@example.edu\n");
        slapd.add(CASUSER.0);
        let relay = LdapRelay::start(&slapd.url).await;
        let url = std::mem::replace(&mut slapd.url, relay.url.clone());
        let source = slapd.authenticator();
        slapd.url = url;
        let smtp = MockSmtpServer::start(MailSecurity::Plain, &[]).await;
        let handler = source.name();
        let cluster = TestCluster::start(
            1,
            ClusterOptions {
                settings: [
                    PUBLIC_URL,
                    ("mail.from", "noreply@example.edu"),
                    (
                        "mail.server",
                        format!("smtp://127.0.0.1:{}", smtp.port).leak(),
                    ),
                    ("web.help.password", HELP),
                    ("authn.throttle.user_failures", "2"),
                    ("console.help_desk", "jdoe7"),
                    ("console.admins", "professor"),
                ]
                .into_iter()
                .chain(settings)
                .collect(),
                authenticators: vec![source],
                ..ClusterOptions::default()
            },
        )
        .await;
        Self {
            cluster,
            slapd,
            relay,
            smtp,
            handler,
        }
    }

    fn node(&self) -> &TestNode {
        &self.cluster.nodes[0]
    }

    fn write_count(&self) -> usize {
        self.relay.writes.load(Ordering::SeqCst)
    }

    fn event_count(&self, action: &str) -> usize {
        self.cluster
            .audit_actions(0)
            .iter()
            .filter(|name| *name == action)
            .count()
    }

    async fn open_form(&self) -> (Browser, TestResponse) {
        let (mut ada, page) = open_account_page(self.node(), ADA, None).await;
        assert!(page.body.contains(FORM), "{page:?}");
        let form = ada.get(&self.node().router, FORM).await;
        (ada, form)
    }

    async fn submit(
        &self,
        browser: &mut Browser,
        form: &TestResponse,
        old: &str,
        ends_sessions: bool,
    ) -> TestResponse {
        let fields = [
            ("token", hidden_field(form, "<form", "token")),
            ("form", hidden_field(form, "<form", "form")),
            ("username", CASUSER.0),
            ("password", old),
            ("newPassword", NEW),
            ("confirmedPassword", NEW),
            ("endSessions", if ends_sessions { "true" } else { "" }),
        ];
        let router = &self.node().router;
        let response = browser.post(router, FORM, &fields).await;
        follow(browser, &[router], response).await
    }

    async fn change_at_login(&self, user: &str) -> TestResponse {
        let (node, mut ada) = (self.node(), browser());
        let form = ada.get(&node.router, "/cas/login").await;
        let fields = [
            ("username", user),
            ("password", PASSWORD),
            ("newPassword", NEW),
            ("confirmedPassword", NEW),
            ("_eventId", "change"),
        ];
        submit_login_form(&mut ada, node, ("/cas/login", &form), &fields).await
    }

    async fn accepts(&self, password: &str) -> bool {
        let (response, _) =
            submit_password(&mut browser(), self.node(), ACCOUNT, ("ada", password)).await;
        response.ticket().is_some()
    }

    async fn is_logged_in(&self, browser: &mut Browser) -> bool {
        browser.get(&self.node().router, ACCOUNT).await.status == 200
    }

    /// Opens the account page with a session of `ada` that is `minutes` old.
    async fn resume_session(
        &self,
        minutes: u64,
        attributes: Vec<(String, Vec<String>)>,
    ) -> (Browser, TestResponse) {
        let node = self.node();
        let tgt = Tgt {
            principal: Principal {
                id: "ada".to_owned(),
                attributes,
            },
            authenticated_at: node.handle.now() - minutes * 60_000,
            handler: self.handler.to_owned(),
            remember_me: false,
            client_address: "192.0.2.1".to_owned(),
        };
        let mut ada = browser_with_session(node, tgt).await;
        let response = ada.get(&node.router, ACCOUNT).await;
        let page = follow(&mut ada, &[&node.router], response).await;
        assert!(page.body.contains("Authenticator apps"), "{page:?}");
        (ada, page)
    }
}

#[tokio::test]
async fn change_notifies_user_and_ends_other_sessions_on_request() {
    for ends_sessions in [false, true] {
        let fixture = Fixture::start().await;
        let (mut other, _) = fixture.open_form().await;
        let (mut ada, form) = fixture.open_form().await;

        let page = fixture
            .submit(&mut ada, &form, PASSWORD, ends_sessions)
            .await;

        assert!(page.body.contains("Your password is changed"), "{page:?}");
        assert!(fixture.is_logged_in(&mut ada).await);
        assert_eq!(fixture.is_logged_in(&mut other).await, !ends_sessions);
        assert!(fixture.accepts(NEW).await && !fixture.accepts(PASSWORD).await);
        let mail = fixture.smtp.wait_for_mails(1).await.remove(0);
        assert!(
            mail.contains("To: ada@example.edu")
                && mail.contains("Subject: Your password was changed"),
            "{mail}"
        );
        let text = mail + &fixture.cluster.audit_text(0);
        assert!(!text.contains(NEW) && !text.contains(PASSWORD), "{text}");
    }
}

#[tokio::test]
async fn resent_form_changes_once_and_gets_same_answer() {
    let fixture = Fixture::start().await;
    let (mut ada, form) = fixture.open_form().await;
    let mut twin = browser();
    twin.cookies = ada.cookies.clone();

    let (first, second) = tokio::join!(
        fixture.submit(&mut ada, &form, PASSWORD, false),
        fixture.submit(&mut twin, &form, PASSWORD, false)
    );
    let third = fixture.submit(&mut ada, &form, PASSWORD, false).await;

    for page in [first, second, third] {
        assert!(page.body.contains("Your password is changed."), "{page:?}");
    }
    assert_eq!(fixture.write_count(), 1);
    assert_eq!(fixture.event_count("CHANGE_PASSWORD_SUCCESS"), 1);
    assert_eq!(fixture.event_count("CHANGE_PASSWORD_FAILED"), 0);
}

#[tokio::test]
async fn resent_form_keeps_what_its_session_has_opened_since() {
    let fixture = Fixture::start().await;
    let tickets = &fixture.node().tickets;
    let (mut ada, form) = fixture.open_form().await;
    fixture.submit(&mut ada, &form, PASSWORD, true).await;
    let cutoff = tickets.now() + 1_000;
    wait_until("the allowance for clock skew has passed", || {
        tickets.now() > cutoff
    })
    .await;
    let session = tickets.sessions_by_name("ada").next().unwrap();
    let user = session.tgt.principal.clone();
    tickets
        .start_offline_session(&session.id, &session, user, "app", 60_000)
        .await
        .unwrap();

    let page = fixture.submit(&mut ada, &form, PASSWORD, true).await;

    assert!(page.body.contains("Your password is changed"), "{page:?}");
    assert_eq!(tickets.sessions_by_name("ada").count(), 2);
}

#[tokio::test]
async fn wrong_old_password_counts_as_failed_login() {
    let fixture = Fixture::start().await;
    let (mut ada, form) = fixture.open_form().await;
    for _ in 0..2 {
        let page = fixture.submit(&mut ada, &form, "wrong", true).await;
        assert!(
            page.body.contains("current password is incorrect") && !page.body.contains(NEW),
            "{page:?}"
        );
    }
    let page = fixture.submit(&mut ada, &form, PASSWORD, true).await;
    assert!(
        page.status == 423 && page.body.contains("too many wrong passwords"),
        "{page:?}"
    );
    assert!(!fixture.accepts(PASSWORD).await);
    assert_eq!(fixture.write_count(), 0);
}

#[tokio::test]
async fn unknown_outcome_is_reported_and_ends_other_sessions() {
    let fixture = Fixture::start().await;
    let (mut other, _) = fixture.open_form().await;
    let (mut ada, form) = fixture.open_form().await;
    fixture.relay.loses_responses.store(true, Ordering::SeqCst);
    for _ in 0..2 {
        let page = fixture.submit(&mut ada, &form, PASSWORD, false).await;
        assert!(
            page.body.contains("could not confirm the change"),
            "{page:?}"
        );
    }
    assert_eq!(fixture.write_count(), 1);
    assert_eq!(fixture.event_count("CHANGE_PASSWORD_UNCONFIRMED"), 1);
    assert!(!fixture.is_logged_in(&mut other).await);
    assert!(fixture.smtp.wait_for_mails(1).await[0].contains("may have been changed"));
}

#[tokio::test]
async fn directory_outage_changes_and_ends_nothing() {
    let mut fixture = Fixture::start().await;
    let (mut other, _) = fixture.open_form().await;
    let (mut ada, form) = fixture.open_form().await;
    fixture.slapd.stop();
    let page = fixture.submit(&mut ada, &form, PASSWORD, true).await;
    assert!(
        page.status == 503 && page.body.contains("was not saved"),
        "{page:?}"
    );
    assert!(fixture.is_logged_in(&mut other).await);
}

#[tokio::test]
async fn change_needs_neither_quorum_nor_mail_server() {
    let fixture = Fixture::start_with(vec![THREE_VOTERS]).await;
    let (mut ada, form) = fixture.open_form().await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    fixture.node().reconfigure(|config| {
        config.mail.server.as_mut().unwrap().address.port = silent.local_addr().unwrap().port();
        config.mail.timeout.0 = std::time::Duration::from_secs(3_600);
    });
    fixture.cluster.lose_quorum().await;
    let page = fixture.submit(&mut ada, &form, PASSWORD, false).await;
    assert!(page.body.contains("Your password is changed."), "{page:?}");
}

#[tokio::test]
async fn form_needs_recent_login_and_is_not_stored() {
    let fixture = Fixture::start().await;
    let router = &fixture.node().router;
    let (mut stale, _) = fixture.resume_session(6, Vec::new()).await;
    assert!(
        stale
            .get(router, FORM)
            .await
            .header("location")
            .ends_with("&renew=true")
    );
    let form = open_as(&mut stale, &[router], FORM, ADA).await;
    let site_cookies = stale.cookies.clone();
    stale.get(router, "/cas/logout").await;
    stale.cookies = site_cookies;

    let login = fixture.submit(&mut stale, &form, PASSWORD, false).await;

    assert!(
        login.body.contains("name=\"execution\"") && !login.body.contains("%2Fcontinue"),
        "{login:?}"
    );
    assert_eq!(fixture.write_count(), 0);
}

#[tokio::test]
async fn other_owner_of_name_cannot_change_password() {
    let fixture = Fixture::start().await;
    let (mut file_user, page) = open_account_page(fixture.node(), CASUSER, None).await;
    assert!(
        page.body.contains(HELP) && !page.body.contains(FORM),
        "{page:?}"
    );
    let provider = vec![("castorUpstream".to_owned(), vec!["entra".to_owned()])];
    let (mut idp_user, page) = fixture.resume_session(0, provider).await;
    assert!(!page.body.contains("Change password"), "{page:?}");
    for browser in [&mut file_user, &mut idp_user] {
        assert_eq!(
            browser
                .get(&fixture.node().router, FORM)
                .await
                .header("location"),
            ACCOUNT
        );
    }

    let (mut former, form) = fixture.open_form().await;
    fixture.slapd.remove("ada");
    fixture.slapd.add("ada");
    assert_eq!(
        fixture
            .submit(&mut former, &form, PASSWORD, false)
            .await
            .status,
        400
    );
    assert_eq!(fixture.write_count(), 0);
}

#[tokio::test]
async fn change_at_login_is_mailed_and_shown_to_help_desk() {
    let fixture = Fixture::start().await;
    let node = fixture.node();
    fixture.change_at_login("ada").await;
    wait_until("the mail is sent", || {
        fixture.event_count("PASSWORD_MAIL_SENT") == 1
    })
    .await;

    let page = open_as(
        &mut browser(),
        &[&node.router],
        "/cas/console/user?user=ada",
        ("jdoe7", "Mellon"),
    )
    .await;

    let (_, events) = page.body.split_once("Password changes and resets").unwrap();
    assert!(
        events.contains("Password changed") && events.contains("Password email sent"),
        "{events}"
    );
    assert_eq!(events.matches("rowheader").count(), 2, "{events}");
    assert!(events.contains("password_changed"), "{events}");
    assert!(!events.contains("ada@example.edu"), "{events}");
}

#[tokio::test]
async fn login_page_does_not_bypass_second_factor() {
    let fixture = Fixture::start().await;
    let node = fixture.node();
    let mut phone = enroll_totp(node, "ada", "Phone").await;
    let page = fixture.change_at_login("ada").await;
    assert!(page.body.contains("cannot be changed here"), "{page:?}");

    // A login with the factor binds it to the account, so that it follows a rename.
    let mut ada = browser();
    let (page, login) = submit_password(&mut ada, node, ACCOUNT, ADA).await;
    submit_code(&mut ada, node, (&page, &login), &phone.next_code()).await;
    wait_until_bound(node, "ada").await;
    fixture.slapd.rename("ada", "lovelace");
    let page = fixture.change_at_login("lovelace").await;
    assert!(page.body.contains("cannot be changed here"), "{page:?}");
    assert_eq!(fixture.write_count(), 0);
}

#[tokio::test]
async fn account_page_does_not_bypass_duo() {
    let duo = MockDuo::start().await;
    let fixture = Fixture::start_with(duo.settings()).await;
    let node = fixture.node();
    let duo_config = node.sso.config.load().factors.duo.clone();
    node.reconfigure(|config| config.factors.duo.host = None);
    let (mut ada, form) = fixture.open_form().await;
    node.reconfigure(|config| config.factors.duo = duo_config);

    let response = ada.get(&node.router, FORM).await;
    assert!(
        response
            .header("location")
            .ends_with("&authn_method=mfa-duo")
    );
    fixture.submit(&mut ada, &form, PASSWORD, false).await;
    assert_eq!(fixture.write_count(), 0);
}

#[tokio::test]
async fn unknown_outcome_at_login_ends_sessions() {
    let fixture = Fixture::start().await;
    let (mut other, _) = fixture.open_form().await;
    fixture.relay.loses_responses.store(true, Ordering::SeqCst);
    let page = fixture.change_at_login("ada").await;
    assert!(
        page.body.contains("cannot tell whether") && !page.body.contains("is not changed"),
        "{page:?}"
    );
    assert!(!fixture.is_logged_in(&mut other).await);
    assert!(fixture.smtp.wait_for_mails(1).await[0].contains("may have been changed"));
}
