//! Selects the login methods that the login page offers, and decides when to redirect to an IdP
//! automatically.

use std::sync::Arc;

use axum::response::Response;
use castor_upstream::{NAME_PARAMETER, UpstreamProvider};
use http::HeaderValue;

use super::super::LoginRequest;
use super::UPSTREAM_FEATURE;
use super::attempt::UpstreamAttempt;
use crate::sign_in::request::RequestContext;
use castor_services::participation::SessionFacts;
use castor_user::{LoginMethod, User};
use castor_web::cookies;
use castor_web::form::{Form, encode};
use castor_web::pages::ProviderLink;
use castor_web::paths::{CLIENT_REDIRECT, LOGIN};

/// Requests the page with all login methods.
const CHOOSE_PARAMETER: &str = "choose";
/// Holds the name of the IdP that this browser used last.
const LAST_IDP_COOKIE: &str = "__Host-CASWAY";
const LAST_IDP_LIFETIME_SECS: u32 = 365 * 86_400;
/// Suppresses the automatic redirect after a logout, because the IdP would silently log the user in
/// again.
const LOGGED_OUT_COOKIE: &str = "__Host-CASSIGNEDOUT";

/// When to display the choice of login methods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::sign_in::login) enum MethodSelection {
    /// Unless an IdP is selected automatically.
    #[default]
    IfNeeded,
    /// The user has asked for the choice.
    Always,
    /// Like `Always`, and includes the password form.
    WithPassword,
}

impl MethodSelection {
    pub(in crate::sign_in::login) fn from_query(query: &Form) -> Self {
        match query.single(CHOOSE_PARAMETER) {
            Ok(Some("password")) => Self::WithPassword,
            _ if query.has(CHOOSE_PARAMETER) => Self::Always,
            _ => Self::IfNeeded,
        }
    }
}

/// `seconds` is `None` for a cookie that lasts until the browser closes.
pub(super) fn cookie(name: &str, value: &str, seconds: Option<u32>) -> Option<HeaderValue> {
    let max_age = seconds.map(|seconds| format!("; Max-Age={seconds}"));
    let max_age = max_age.unwrap_or_default();
    HeaderValue::try_from(format!(
        "{name}={value}; Path=/; Secure; HttpOnly; SameSite=Lax{max_age}"
    ))
    .ok()
}

impl LoginRequest {
    /// Returns whether the service accepts logins from this IdP. `None` means password logins.
    pub(in crate::sign_in::login) fn accepts_login_method(&self, provider: Option<&str>) -> bool {
        let target = self.target.as_ref();
        target.is_none_or(|target| target.service.allows_login_method(provider))
    }
}

impl RequestContext<'_> {
    /// Returns whether the request or the service limits the age of the authentication.
    pub(super) fn requires_fresh_login(
        &self,
        request: &LoginRequest,
        provider: &UpstreamProvider,
    ) -> bool {
        let mut anonymous = User::default();
        anonymous.login.method = LoginMethod::from_idp_name(provider.name());
        let old_session = SessionFacts {
            principal: &anonymous,
            authenticated_at: 0,
            last_used: 0,
            now: self.sso.tickets.now(),
        };
        let target = request.target.as_ref();
        request.flow.renew
            || target.is_some_and(|target| !target.service.accepts_session(&old_session))
    }

    /// Returns whether a login at this IdP can satisfy the request.
    pub(super) fn is_offered(&self, request: &LoginRequest, provider: &UpstreamProvider) -> bool {
        request.accepts_login_method(Some(provider.name()))
            && (provider.can_force_authn() || !self.requires_fresh_login(request, provider))
    }

    pub(super) fn offered_providers(&self, request: &LoginRequest) -> Vec<Arc<UpstreamProvider>> {
        let providers = self.sso.upstreams.all();
        // An older node would release the internal attributes of such a session to services.
        if providers.is_empty() || !self.sso.tickets.all_support_format(UPSTREAM_FEATURE) {
            return Vec::new();
        }
        let offered = providers
            .iter()
            .filter(|provider| self.is_offered(request, provider));
        offered.cloned().collect()
    }

    /// Returns whether the login page includes the password form.
    pub(in crate::sign_in::login) fn offers_password(
        &self,
        request: &LoginRequest,
        provider_count: usize,
    ) -> bool {
        let is_enabled = self.sso.config.load().authn.show_password
            || request.selection == MethodSelection::WithPassword;
        request.accepts_login_method(None) && (is_enabled || provider_count == 0)
    }

    /// Returns the IdP links for the login page, starting with the one that this browser used last.
    pub(in crate::sign_in::login) fn provider_links(
        &self,
        request: &LoginRequest,
    ) -> Vec<ProviderLink> {
        let last = cookies::values(self.headers, LAST_IDP_COOKIE).next();
        let link = |provider: &Arc<UpstreamProvider>| ProviderLink {
            title: self.provider_title(provider),
            url: self.provider_login_url(request, provider),
            logo: provider.settings.logo.clone(),
            was_used_last: last == Some(&encode(provider.name())),
        };
        let mut links: Vec<ProviderLink> =
            self.offered_providers(request).iter().map(link).collect();
        links.sort_by_key(|link| !link.was_used_last);
        links
    }

    /// Returns the URL that starts this login at an IdP.
    pub(super) fn provider_login_url(
        &self,
        request: &LoginRequest,
        provider: &UpstreamProvider,
    ) -> String {
        let parameter = format!("{NAME_PARAMETER}={}", encode(provider.name()));
        self.url_with_flow(request, CLIENT_REDIRECT, &parameter)
    }

    /// Returns the URL of the page with all login methods.
    pub(super) fn selection_url(&self, request: &LoginRequest) -> String {
        self.url_with_flow(request, LOGIN, &format!("{CHOOSE_PARAMETER}=true"))
    }

    fn url_with_flow(&self, request: &LoginRequest, path: &str, parameter: &str) -> String {
        let action = super::super::relative_form_action(&request.flow, self.client);
        let rest = action.split_once('?').map(|(_, query)| format!("&{query}"));
        format!(
            "{}{path}?{parameter}{}",
            self.sso.prefix(),
            rest.unwrap_or_default()
        )
    }

    /// Redirects to an IdP if there is nothing to choose, and otherwise renders the login page.
    pub(in crate::sign_in::login) async fn prompt_for_login(
        &self,
        request: &LoginRequest,
    ) -> Response {
        let offered = self.offered_providers(request);
        let automatic = match offered.as_slice() {
            [only] if !self.offers_password(request, 1) => Some(only),
            providers => providers
                .iter()
                .find(|provider| provider.settings.automatic),
        };
        let has_logged_out = cookies::values(self.headers, LOGGED_OUT_COOKIE)
            .next()
            .is_some();
        match automatic
            .filter(|_| request.selection == MethodSelection::IfNeeded && !has_logged_out)
        {
            Some(provider) => {
                self.redirect_to_idp(provider, request, UpstreamAttempt::default())
                    .await
            }
            None => self.render_login_form(request, None, ""),
        }
    }

    /// Returns the cookie that remembers the user's IdP, or removes it after a local login.
    pub(in crate::sign_in::login) fn last_idp_cookie(&self, user: &User) -> Option<HeaderValue> {
        match user.login.provider() {
            Some(name) => cookie(LAST_IDP_COOKIE, &encode(name), Some(LAST_IDP_LIFETIME_SECS)),
            None => self.clear_cookie(LAST_IDP_COOKIE),
        }
    }

    /// Returns the cookie that suppresses the next automatic redirect.
    pub(in crate::sign_in) fn logged_out_cookie(&self) -> Option<HeaderValue> {
        cookie(LOGGED_OUT_COOKIE, "true", None).filter(|_| !self.sso.upstreams.all().is_empty())
    }

    pub(super) fn clear_logged_out_cookie(&self) -> Option<HeaderValue> {
        self.clear_cookie(LOGGED_OUT_COOKIE)
    }

    pub(super) fn clear_cookie(&self, name: &str) -> Option<HeaderValue> {
        let mut values = cookies::values(self.headers, name);
        values.next().and_then(|_| cookie(name, "", Some(0)))
    }
}
