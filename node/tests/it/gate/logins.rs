//! Logs a user in by each method.

use std::fmt::Write as _;

use castor_web::form::encode;
use serde_json::{Value, json};

use super::table::{Login, Mfa};
use super::world::{Service, World, merge};
use crate::factors::keys::key::Key;
use crate::factors::keys::options;
use crate::factors::{Phone, answer_login, give_app, passkeys, with_password};
use crate::upstream::saml;
use crate::upstream::stage::{SECRET, parameter};
use crate::util::operators::Who;
use crate::util::sites::{browser, hidden};
use crate::util::slapd::PASSWORD;
use crate::util::{Answer, Browser};

/// What a user has in the directory.
pub(super) struct Entry {
    pub(super) mail: Option<&'static str>,
    pub(super) groups: Vec<String>,
}

impl Entry {
    pub(super) fn in_groups(groups: &[&str]) -> Self {
        Self {
            mail: Some("own@example.edu"),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
        }
    }

    pub(super) fn operator() -> Self {
        Self::in_groups(&["staff", "operators"])
    }

    /// Adds more groups than a session can hold.
    pub(super) fn with_520_groups(mut self) -> Self {
        let group =
            |n| format!("cn=project-{n:04},ou=projects,ou=research,ou=groups,dc=example,dc=edu");
        self.groups.splice(0..0, (0..520).map(group));
        self
    }

    pub(super) fn to_ldif(&self) -> String {
        let mut ldif = self
            .mail
            .map(|mail| format!("mail: {mail}\n"))
            .unwrap_or_default();
        for group in &self.groups {
            writeln!(ldif, "businessCategory: {group}").unwrap();
        }
        ldif
    }
}

pub(super) struct User {
    pub(super) name: String,
    pub(super) login: Login,
    pub(super) browser: Browser,
    /// The path of the REST session.
    pub(super) rest_session: String,
    /// Further claims of the OIDC IdP.
    pub(super) claims: Value,
    pub(super) phone: Option<Phone>,
    key: Option<Key>,
    bypass_code: String,
    /// The latest page of the login.
    pub(super) page: Option<Answer>,
}

impl User {
    /// The login page of a service that asks for this user's second factor.
    pub(super) fn login_page(&self) -> String {
        let service = match self.login.mfa() {
            Mfa::None => Service::Open,
            Mfa::Castor | Mfa::Elsewhere => Service::Mfa,
        };
        format!("/cas/login?service={}", encode(&service.url()))
    }
}

impl World {
    /// Creates an account, with the second factor that the method needs.
    pub(super) async fn enrol(&self, prefix: &str, login: Login, entry: &Entry) -> User {
        let name = format!("{prefix}{}", login as u8);
        self.slapd.add_with(&name, &entry.to_ldif());
        let mut user = User {
            name: name.clone(),
            login,
            browser: browser(),
            rest_session: String::new(),
            claims: json!({}),
            phone: None,
            key: None,
            bypass_code: String::new(),
            page: None,
        };
        let node = self.node();
        if matches!(
            login,
            Login::Totp | Login::BypassCode | Login::TrustedBrowser
        ) {
            user.phone = Some(give_app(node, &name, "Phone").await);
        }
        if matches!(login, Login::Key | Login::Passkey) {
            let is_passkey = if login == Login::Passkey { "true" } else { "" };
            // With Duo, the account page would ask for Duo first.
            let duo = node.sso.config.load().factors.duo.host.clone();
            self.configure(|config| config.factors.duo.host = None);
            let key_id = login as u8 + 16 * u8::try_from(prefix.len()).unwrap();
            let (key, mut browser) =
                passkeys::register(node, (&name, PASSWORD), key_id, is_passkey).await;
            browser.get(&node.router, "/cas/logout").await;
            self.configure(|config| config.factors.duo.host.clone_from(&duo));
            user.key = Some(key);
        }
        if login == Login::BypassCode {
            let (_, answer) = self.issue_bypass_code(Who::Socket, &name).await;
            let answer: Value = serde_json::from_str(&answer).unwrap();
            answer["pass"]
                .as_str()
                .unwrap()
                .clone_into(&mut user.bypass_code);
        }
        if login == Login::TrustedBrowser {
            self.send_password(&mut user).await;
            let code = user.phone.as_mut().unwrap().code();
            self.send_factor(&mut user, &[("code", &code), ("rememberBrowser", "true")])
                .await;
            user.browser.get(&node.router, "/cas/logout").await;
        }
        user
    }

    pub(super) async fn issue_bypass_code(&self, who: Who, user: &str) -> (u16, String) {
        let form = format!("user={user}");
        self.node()
            .operators
            .ask_at(who, "POST", "/admin/v1/factors/pass", &form)
            .await
    }

    /// A new account that has logged in.
    pub(super) async fn log_in(&self, prefix: &str, login: Login, entry: &Entry) -> User {
        let mut user = self.enrol(prefix, login, entry).await;
        self.begin_login(&mut user).await;
        self.finish_login(&mut user).await;
        user
    }

    /// Goes as far as the page after the password, if the method has one.
    pub(super) async fn begin_login(&self, user: &mut User) {
        if matches!(
            user.login,
            Login::Totp | Login::Key | Login::Duo | Login::BypassCode
        ) {
            self.send_password(user).await;
        }
    }

    pub(super) async fn finish_login(&self, user: &mut User) {
        let (node, path) = (self.node(), user.login_page());
        match user.login {
            Login::Password | Login::TrustedBrowser => self.send_password(user).await,
            Login::Rest => {
                let fields = [("username", &*user.name), ("password", PASSWORD)];
                let answer = user
                    .browser
                    .post(&node.router, "/cas/v1/tickets", &fields)
                    .await;
                user.rest_session = answer
                    .header("location")
                    .replace("https://sso.example.edu", "");
            }
            // The output sends the password.
            Login::Ecp => {}
            Login::RememberMe => {
                let form = user.browser.get(&node.router, &path).await;
                let fields = [
                    ("username", &*user.name),
                    ("password", PASSWORD),
                    ("rememberMe", "true"),
                ];
                user.page =
                    Some(answer_login(&mut user.browser, node, (&path, &form), &fields).await);
            }
            Login::Totp => {
                let code = user.phone.as_mut().unwrap().code();
                self.send_factor(user, &[("code", &code)]).await;
            }
            Login::BypassCode => {
                let code = user.bypass_code.clone();
                self.send_factor(user, &[("code", &code)]).await;
            }
            Login::Key => {
                let answer = user
                    .key
                    .as_ref()
                    .unwrap()
                    .get(&options(user.page.as_ref().unwrap()));
                self.send_factor(user, &[("answer", &answer)]).await;
            }
            Login::Duo => {
                let back = self.duo.allow(user.page.as_ref().unwrap());
                user.page = Some(user.browser.get(&node.router, &back).await);
            }
            Login::Passkey => {
                user.page = Some(
                    passkeys::sign_in(&mut user.browser, node, &path, user.key.as_ref().unwrap())
                        .await,
                );
            }
            Login::Oidc => {
                let claims = json!({ "upn": format!("{}@example.edu", user.name), "acr": "gold" });
                let claims = merge(claims, user.claims.clone());
                user.page = Some(
                    self.stage
                        .sign_in(&mut user.browser, ("a", &path), claims)
                        .await,
                );
            }
            Login::Saml => {
                let away = self.stage.leave(&mut user.browser, "saml", &path).await;
                let response =
                    saml::response("a.edu", Some(&away), &format!("{}@a.edu", user.name));
                user.page = Some(saml::post(&self.stage, 1, &mut user.browser, &response).await);
            }
            Login::Cas => self.log_in_at_cas(user).await,
            Login::GitHub => self.log_in_at_github(user).await,
            Login::Header => self.log_in_by_header(user).await,
        }
    }

    /// Logs in again, as a service with `renew` asks for it.
    pub(super) async fn log_in_again(&self, user: &mut User) {
        let before = user.browser.cookies["TGC"].clone();
        let (node, path) = (self.node(), format!("{}&renew=true", user.login_page()));
        if let Some(key) = user.key.as_ref().filter(|_| user.login == Login::Passkey) {
            passkeys::sign_in(&mut user.browser, node, &path, key).await;
        } else {
            let (page, _) =
                with_password(&mut user.browser, node, &path, (&user.name, PASSWORD)).await;
            user.page = Some(page);
            match user.login {
                Login::Totp | Login::Key | Login::BypassCode | Login::Duo => {
                    self.finish_login(user).await
                }
                // These users have no factor of their own, so Castor asks Duo.
                Login::Oidc | Login::Saml => {
                    let back = self.duo.allow(user.page.as_ref().unwrap());
                    user.browser.get(&node.router, &back).await;
                }
                _ => {}
            }
        }
        assert_ne!(user.browser.cookies["TGC"], before, "{:?}", user.login);
    }

    pub(super) async fn send_password(&self, user: &mut User) {
        let path = user.login_page();
        let (page, _) = with_password(
            &mut user.browser,
            self.node(),
            &path,
            (&user.name, PASSWORD),
        )
        .await;
        user.page = Some(page);
    }

    pub(super) async fn send_factor(&self, user: &mut User, fields: &[(&str, &str)]) {
        self.send_form(user, "factor", fields).await;
    }

    /// Answers the page at which the login waits.
    pub(super) async fn send_form(&self, user: &mut User, event: &str, fields: &[(&str, &str)]) {
        let (path, page) = (user.login_page(), user.page.take().unwrap());
        let usual = [
            ("attempt", hidden(&page, "<form", "attempt")),
            ("_eventId", event),
        ];
        let fields = [&usual, fields].concat();
        user.page =
            Some(answer_login(&mut user.browser, self.node(), (&path, &page), &fields).await);
    }

    async fn log_in_at_cas(&self, user: &mut User) {
        let success = format!(
            "<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'><cas:authenticationSuccess>\
             <cas:user>{}</cas:user></cas:authenticationSuccess></cas:serviceResponse>",
            user.name
        );
        self.stage
            .will_answer("/cas/p3/serviceValidate", 200, success);
        let path = user.login_page();
        let away = self.stage.leave(&mut user.browser, "old", &path).await;
        let back = parameter(&away, "service")
            .unwrap()
            .replace("https://sso.example.edu", "");
        let back = format!("{back}&ticket=ST-1-{}", user.name);
        user.page = Some(user.browser.get(&self.node().router, &back).await);
    }

    async fn log_in_at_github(&self, user: &mut User) {
        let addresses =
            json!([{ "email": "unverified@example.org", "primary": true, "verified": false }]);
        for (path, answer) in [
            ("/login/oauth/access_token", json!({ "access_token": "t" })),
            (
                "/api/v3/user",
                json!({ "id": 7, "login": user.name, "email": "unverified@example.org" }),
            ),
            ("/api/v3/user/emails", addresses),
        ] {
            self.stage.will_answer(path, 200, answer);
        }
        let path = user.login_page();
        let away = self.stage.leave(&mut user.browser, "github", &path).await;
        let back = format!(
            "/cas/login?client_name=github&code=c&state={}",
            parameter(&away, "state").unwrap()
        );
        user.page = Some(user.browser.get(&self.node().router, &back).await);
    }

    async fn log_in_by_header(&self, user: &mut User) {
        user.browser = browser()
            .with("remote-user", &user.name)
            .with("castor-proxy-secret", SECRET);
        let path = user.login_page();
        let away = self.stage.leave(&mut user.browser, "krb", &path).await;
        let back = format!(
            "/cas/login/krb?state={}",
            parameter(&away, "state").unwrap()
        );
        user.page = Some(user.browser.get(&self.node().router, &back).await);
    }
}
