//! The ways to sign in that the login page offers, and who is sent on without seeing it.

use std::sync::Arc;

use axum::response::Response;
use castor_upstream::{NAME_PARAMETER, Provider};
use http::HeaderValue;

use super::super::LoginRequest;
use super::KNOWN_AS;
use super::attempt::Attempt;
use crate::sign_in::request::RequestContext;
use castor_services::participation::SessionFacts;
use castor_user::{LoginMethod, User};
use castor_web::cookies;
use castor_web::form::{Form, encode};
use castor_web::pages::WayIn;
use castor_web::paths::{CLIENT_REDIRECT, LOGIN};

/// The parameter that asks for the page with all ways.
const CHOOSE: &str = "choose";
/// The cookie with the provider that this browser has used last, and for how many seconds.
const LAST_WAY: &str = "__Host-CASWAY";
const LAST_WAY_LIFE: u32 = 365 * 86_400;
/// The cookie of a browser that has signed out. Its provider would sign it in again without a word.
const SIGNED_OUT: &str = "__Host-CASSIGNEDOUT";

/// What a request says about the choice of ways.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::sign_in::login) enum Choose {
    /// Nothing.
    #[default]
    IfNeeded,
    /// The person wants to choose.
    Always,
    /// The same, and the password form is to be there.
    WithPassword,
}

impl Choose {
    pub(in crate::sign_in::login) fn of(query: &Form) -> Self {
        match query.one(CHOOSE) {
            Ok(Some("password")) => Self::WithPassword,
            _ if query.has(CHOOSE) => Self::Always,
            _ => Self::IfNeeded,
        }
    }
}

/// `seconds` is `None` for a cookie that lasts until the browser closes.
pub(super) fn cookie(name: &str, value: &str, seconds: Option<u32>) -> Option<HeaderValue> {
    let life = seconds.map(|seconds| format!("; Max-Age={seconds}"));
    let life = life.unwrap_or_default();
    HeaderValue::try_from(format!(
        "{name}={value}; Path=/; Secure; HttpOnly; SameSite=Lax{life}"
    ))
    .ok()
}

impl LoginRequest {
    /// Whether the application takes people from this provider, or with `None` by their password.
    pub(in crate::sign_in::login) fn takes_way(&self, provider: Option<&str>) -> bool {
        let target = self.target.as_ref();
        target.is_none_or(|target| target.registered.takes_way(provider))
    }
}

impl RequestContext<'_> {
    /// Whether the application cares how long ago somebody has proved who they are.
    pub(super) fn must_force(&self, asked: &LoginRequest, provider: &Provider) -> bool {
        let mut anybody = User::default();
        anybody.login.method = LoginMethod::at_idp(provider.name());
        let long_ago = SessionFacts {
            principal: &anybody,
            authenticated_at: 0,
            last_used: 0,
            now: self.sso.tickets.now(),
        };
        let target = asked.target.as_ref();
        asked.flow.renew || target.is_some_and(|it| !it.registered.takes_session(&long_ago))
    }

    /// Whether a sign-in at this provider would be of use.
    pub(super) fn is_offered(&self, asked: &LoginRequest, provider: &Provider) -> bool {
        asked.takes_way(Some(provider.name()))
            && (provider.can_force() || !self.must_force(asked, provider))
    }

    /// The providers that the application takes.
    pub(super) fn offered(&self, asked: &LoginRequest) -> Vec<Arc<Provider>> {
        let all = self.sso.upstreams.all();
        // An older node would give applications the marks of such a session.
        if all.is_empty() || !self.sso.tickets.is_read_by_all(KNOWN_AS) {
            return Vec::new();
        }
        let offered = all.iter().filter(|one| self.is_offered(asked, one));
        offered.cloned().collect()
    }

    /// Whether the login page has the password form beside so many other ways.
    pub(in crate::sign_in::login) fn offers_password(
        &self,
        asked: &LoginRequest,
        others: usize,
    ) -> bool {
        let is_wanted =
            self.sso.config.load().authn.show_password || asked.choose == Choose::WithPassword;
        asked.takes_way(None) && (is_wanted || others == 0)
    }

    /// The links of the login page, the one that this browser has used last first.
    pub(in crate::sign_in::login) fn ways(&self, asked: &LoginRequest) -> Vec<WayIn> {
        let last = cookies::values(self.headers, LAST_WAY).next();
        let way = |provider: &Arc<Provider>| WayIn {
            title: self.title_of(provider),
            url: self.way_to(asked, provider),
            logo: provider.settings.logo.clone(),
            is_last: last == Some(&encode(provider.name())),
        };
        let mut ways: Vec<WayIn> = self.offered(asked).iter().map(way).collect();
        ways.sort_by_key(|way| !way.is_last);
        ways
    }

    /// The address that begins this sign-in at a provider.
    pub(super) fn way_to(&self, asked: &LoginRequest, provider: &Provider) -> String {
        let first = format!("{NAME_PARAMETER}={}", encode(provider.name()));
        self.with_flow(asked, CLIENT_REDIRECT, &first)
    }

    /// The address of the page with all ways.
    pub(super) fn way_to_choice(&self, asked: &LoginRequest) -> String {
        self.with_flow(asked, LOGIN, &format!("{CHOOSE}=true"))
    }

    fn with_flow(&self, asked: &LoginRequest, path: &str, first: &str) -> String {
        let action = super::super::action(&asked.flow, self.client);
        let rest = action.split_once('?').map(|(_, query)| format!("&{query}"));
        format!(
            "{}{path}?{first}{}",
            self.sso.prefix(),
            rest.unwrap_or_default()
        )
    }

    /// Asks somebody to sign in: at a provider if there is nothing to choose, and otherwise on the login page.
    pub(in crate::sign_in::login) async fn ask_to_sign_in(&self, asked: &LoginRequest) -> Response {
        let offered = self.offered(asked);
        let at_once = match offered.as_slice() {
            [only] if !self.offers_password(asked, 1) => Some(only),
            all => all.iter().find(|one| one.settings.automatic),
        };
        let has_signed_out = cookies::values(self.headers, SIGNED_OUT).next().is_some();
        match at_once.filter(|_| asked.choose == Choose::IfNeeded && !has_signed_out) {
            Some(provider) => self.send_to(provider, asked, Attempt::default()).await,
            None => self.form(asked, None, ""),
        }
    }

    /// Remembers in which way somebody has signed in.
    pub(in crate::sign_in::login) fn remember_way(&self, person: &User) -> Option<HeaderValue> {
        match person.login.provider() {
            Some(name) => cookie(LAST_WAY, &encode(name), Some(LAST_WAY_LIFE)),
            None => self.forget(LAST_WAY),
        }
    }

    /// Keeps the next visit of the login page from going on at once.
    pub(in crate::sign_in) fn note_signed_out(&self) -> Option<HeaderValue> {
        cookie(SIGNED_OUT, "true", None).filter(|_| !self.sso.upstreams.all().is_empty())
    }

    pub(super) fn forget_signed_out(&self) -> Option<HeaderValue> {
        self.forget(SIGNED_OUT)
    }

    pub(super) fn forget(&self, name: &str) -> Option<HeaderValue> {
        let mut sent = cookies::values(self.headers, name);
        sent.next().and_then(|_| cookie(name, "", Some(0)))
    }
}
