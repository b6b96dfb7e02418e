//! Drives password resets and changes against OpenLDAP and a mock SMTP server.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_config::MailSecurity;

use super::fixture::GateFixture;
use super::logins::TestUser;
use super::table::{Login, MfaVerifier};
use crate::factors::enroll_totp;
use crate::factors::keys::webauthn_options;
use crate::util::cluster::eventually;
use crate::util::ldap_relay::LdapRelay;
use crate::util::mail_server::MockSmtpServer;
use crate::util::sites::{browser, hidden_field};
use crate::util::slapd::{PASSWORD, Slapd};
use crate::util::{Browser, ClusterOptions, TestCluster, TestNode, TestResponse};

pub(super) const FORGOT: &str = "/cas/password/forgot";
pub(super) const RESET: &str = "/cas/password/reset";
pub(super) const NEW_PASSWORD: &str = "Difference Engine 2";

/// Sends each request of a reset to the next node.
pub(super) struct ResetClient {
    pub(super) smtp: MockSmtpServer,
    pub(super) relay: Arc<LdapRelay>,
    pub(super) routers: Vec<Router>,
    requests: Cell<usize>,
    links_read: Cell<usize>,
}

impl ResetClient {
    /// Starts a cluster. The directory has the user `ada`.
    pub(super) async fn start(
        size: usize,
        settings: &[(&'static str, &'static str)],
    ) -> (TestCluster, Slapd, Self) {
        let (slapd, mut client) = Self::start_servers().await;
        let mut options = client.cluster_options(&slapd);
        options.settings.extend(settings);
        (client.start_cluster(size, options).await, slapd, client)
    }

    /// Starts new nodes, and sends all further requests to them. All test clusters have the same keys.
    pub(super) async fn start_cluster(
        &mut self,
        size: usize,
        mut options: ClusterOptions,
    ) -> TestCluster {
        options
            .settings
            .push(("http.public_url", "https://sso.example.edu/cas"));
        let cluster = TestCluster::start(size, options).await;
        self.use_nodes(&cluster.nodes);
        cluster
    }

    pub(super) async fn start_with_gate() -> (GateFixture, Self) {
        let (slapd, mut client) = Self::start_servers().await;
        let mut options = client.cluster_options(&slapd);
        options
            .settings
            .push(("authn.reset.include_console_users", "true"));
        let fixture = GateFixture::start_with_directory(slapd, options).await;
        client.use_nodes(fixture.nodes());
        (fixture, client)
    }

    pub(super) async fn start_servers() -> (Slapd, Self) {
        let slapd = Slapd::start_with_policy().await;
        slapd.add_with("ada", "mail: ada@example.org\n");
        let relay = LdapRelay::start(&slapd.url).await;
        let smtp = MockSmtpServer::start(MailSecurity::Plain, &[]).await;
        let client = Self {
            smtp,
            relay,
            routers: Vec::new(),
            requests: Cell::new(0),
            links_read: Cell::new(0),
        };
        (slapd, client)
    }

    pub(super) fn cluster_options(&self, slapd: &Slapd) -> ClusterOptions {
        ClusterOptions {
            settings: vec![
                ("mail.from", "noreply@example.edu"),
                (
                    "mail.server",
                    format!("smtp://127.0.0.1:{}", self.smtp.port).leak(),
                ),
                ("authn.ldap", slapd.reset_setting(&self.relay.url).leak()),
            ],
            ..ClusterOptions::default()
        }
    }

    fn use_nodes(&mut self, nodes: &[TestNode]) {
        self.routers = nodes.iter().map(|node| node.router.clone()).collect();
    }

    pub(super) fn router(&self) -> &Router {
        &self.routers[self.requests.replace(self.requests.get() + 1) % self.routers.len()]
    }

    pub(super) fn count_writes(&self) -> usize {
        self.relay.writes.load(Ordering::SeqCst)
    }

    pub(super) async fn request(&self, user: &str) -> TestResponse {
        browser()
            .post(self.router(), FORGOT, &[("username", user)])
            .await
    }

    pub(super) async fn request_link(&self, user: &str) -> String {
        assert_eq!(self.request(user).await.status, 200);
        self.wait_for_link().await
    }

    pub(super) async fn wait_for_link(&self) -> String {
        let index = self.links_read.replace(self.links_read.get() + 1);
        let find = async || {
            self.smtp
                .wait_for_mails(0)
                .await
                .iter()
                .filter_map(|mail| find_link(mail))
                .nth(index)
        };
        eventually("the link arrives", find).await
    }

    pub(super) async fn open(&self, browser: &mut Browser, link: &str) -> TestResponse {
        browser.post(self.router(), RESET, &[("link", link)]).await
    }

    /// Requests a link, and opens it in a new browser.
    pub(super) async fn begin(&self, user: &str) -> (Browser, TestResponse) {
        let mut browser = browser();
        let page = self
            .open(&mut browser, &self.request_link(user).await)
            .await;
        assert_eq!(page.status, 200, "{page:?}");
        (browser, page)
    }

    pub(super) async fn submit(
        &self,
        browser: &mut Browser,
        page: &TestResponse,
        fields: &[(&str, &str)],
    ) -> TestResponse {
        let state = [("attempt", hidden_field(page, "<form", "attempt"))];
        browser
            .post(self.router(), RESET, &[&state, fields].concat())
            .await
    }

    pub(super) async fn set_password(
        &self,
        browser: &mut Browser,
        page: &TestResponse,
    ) -> TestResponse {
        self.submit(browser, page, &password_fields(NEW_PASSWORD))
            .await
    }

    pub(super) async fn present_factor(
        &self,
        fixture: &GateFixture,
        user: &mut TestUser,
        prompt: &TestResponse,
    ) -> TestResponse {
        let (field, value) = match (&mut user.phone, &user.key) {
            _ if user.login == Login::BypassCode => ("code", user.bypass_code.clone()),
            (Some(phone), _) => ("code", phone.next_code()),
            (_, Some(key)) => ("answer", key.get(&webauthn_options(prompt))),
            _ => {
                let page = self
                    .submit(&mut user.browser, prompt, &[("duo", "true")])
                    .await;
                return user
                    .browser
                    .get(self.router(), &fixture.duo.allow(&page))
                    .await;
            }
        };
        self.submit(&mut user.browser, prompt, &[(field, &value)])
            .await
    }
}

impl GateFixture {
    /// Changes the password on the account page in another browser, and ends the other sessions.
    pub(super) async fn change_password_elsewhere(&self, user: &mut TestUser) {
        let (login, first_browser) = (user.login, std::mem::replace(&mut user.browser, browser()));
        user.login = if login.mfa() == MfaVerifier::Castor {
            user.phone = Some(enroll_totp(self.node(), &user.name, "Spare").await);
            Login::Totp
        } else {
            Login::Duo
        };
        self.begin_login(user).await;
        self.finish_login(user).await;
        let (path, form) = self.browse(user, "/.well-known/change-password").await;
        let mut fields = vec![("password", PASSWORD), ("endSessions", "true")];
        fields.extend(["token", "form"].map(|name| (name, hidden_field(&form, "<form", name))));
        fields.extend(password_fields(NEW_PASSWORD));
        let response = user.browser.post(&self.node().router, &path, &fields).await;
        assert!(response.status.is_redirection(), "{login:?}: {response:?}");
        (user.login, user.browser) = (login, first_browser);
    }
}

pub(super) fn password_fields(password: &str) -> [(&str, &str); 3] {
    [
        ("_eventId", "change"),
        ("newPassword", password),
        ("confirmedPassword", password),
    ]
}

/// Asserts that the password is changed, and that this has not logged the user in.
#[track_caller]
pub(super) fn assert_done(page: &TestResponse) {
    assert!(
        page.body.contains("Your password is changed") && page.tgc().is_none(),
        "{page:?}"
    );
}

fn find_link(mail: &str) -> Option<String> {
    let (head, body) = mail.split_once("\r\n\r\n")?;
    let text = if head.contains("base64") {
        String::from_utf8(
            STANDARD
                .decode(body.replace(['\r', '\n', '.'], ""))
                .unwrap(),
        )
        .unwrap()
    } else {
        body.replace("=\r\n", "").replace("=3D", "=")
    };
    text.split_whitespace()
        .find(|word| word.contains(RESET))
        .map(str::to_owned)
}
