//! Lets in somebody who has shown everything that is needed: begins the session, says what there is to say, and leads on to the
//! application.

use axum::response::Response;
use castor_proto::ids::WallMs;
use http::StatusCode;
use serde::{Deserialize, Serialize};

use super::LoginRequest;
use crate::factors::record::MAX_LOGIN_AGE_MS;
use crate::sign_in::gate::{
    self, CreatedSession, Denial, LoginStart, NewSession, ServiceTicketRequest, TicketDestination,
    accepts_session, create_session, next_hook_event,
};
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::target::LoginTarget;
use crate::slo::{SessionEnd, SessionEndReason};
use castor_authn::ExpiryWarning;
use castor_cluster::tickets::{PreviousSession, Session, SessionLookup, record_original_session};
use castor_ops::audit::AuditAction;
use castor_user::User;
use castor_web::cookies::SessionCookie;
use castor_web::headers::CspOptions;
use castor_web::pages::{
    AccountProblem, ErrorPageKind, FactorNotice, FactorNoticePage, LoginFailure, Page,
    PasswordExpiry, PasswordExpiryPage,
};

/// The boxes of the login form: `rememberMe` and `warn`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LoginOptions {
    pub(super) remember_me: bool,
    pub(super) warn: bool,
}

/// Somebody whose password is right.
pub(super) struct AuthenticatedLogin {
    pub(super) principal: User,
    /// The handler that accepted the password.
    pub(super) handler: &'static str,
    pub(super) options: LoginOptions,
    pub(super) start: LoginStart,
    /// Whether this very request has asked the source of the account.
    pub(super) is_account_checked: bool,
    /// The session for which the password was typed, if a second factor is added to it.
    pub(super) earlier: Option<PreviousSession>,
    /// What to say before the browser goes on.
    pub(super) interstitial: Option<Interstitial>,
    pub(super) idp_requests: IdpRequests,
    /// When the user authenticated, if the login hook has interrupted since. Unlike `earlier`, it needs no session.
    pub(super) authenticated_at: Option<WallMs>,
}

/// What the IdP was asked for in this login. Asking for it again would be a loop.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct IdpRequests {
    pub(super) factor: bool,
    pub(super) fresh_login: bool,
}

impl AuthenticatedLogin {
    /// A user whose source has accepted them in this request.
    pub(super) fn new(
        principal: User,
        handler: &'static str,
        options: LoginOptions,
        start: LoginStart,
    ) -> Self {
        Self {
            principal,
            handler,
            options,
            start,
            is_account_checked: true,
            earlier: None,
            interstitial: None,
            idp_requests: IdpRequests::default(),
            authenticated_at: None,
        }
    }
}

/// A page between the sign-in and the application.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Interstitial {
    /// The password ends soon.
    Password(#[serde(with = "StoredExpiryWarning")] ExpiryWarning),
    /// The second factor needs attention.
    Factor(FactorNotice),
}

/// The LDAP client has no serde.
#[derive(Serialize, Deserialize)]
#[serde(remote = "ExpiryWarning")]
enum StoredExpiryWarning {
    ExpiresIn(u64),
    #[serde(rename = "LastTimes")]
    GraceLogins(u64),
}

const PASSKEY_OFFER: Interstitial = Interstitial::Factor(FactorNotice::Passkey);

impl RequestContext<'_> {
    /// Starts a login with a first factor other than a password.
    pub(super) fn start_login(
        &self,
        principal: User,
        handler: &'static str,
        options: LoginOptions,
    ) -> AuthenticatedLogin {
        let start = LoginStart::new(
            &self.sso.replica,
            &principal.name,
            self.client.arrived_at,
            None,
        );
        AuthenticatedLogin::new(principal, handler, options, start)
    }

    /// Goes on with a user who has shown everything that Castor's own rules need.
    pub(super) async fn complete_login(
        &self,
        request: &LoginRequest,
        auth: AuthenticatedLogin,
    ) -> Response {
        let service = request.target.as_ref().map(|target| &*target.service);
        match next_hook_event(self, &auth.principal, service) {
            Some(_) => self.run_login_hooks(request, auth, None).await,
            None => self.establish_session(request, auth).await,
        }
    }

    /// Starts the session of a user whom the login hook has allowed too, and goes on.
    pub(super) async fn establish_session(
        &self,
        request: &LoginRequest,
        auth: AuthenticatedLogin,
    ) -> Response {
        let (handler, options, earlier) = (auth.handler, auth.options, auth.earlier);
        let (principal, page) = (auth.principal, auth.interstitial);
        let is_offered = || earlier.is_none() && self.offers_passkey(request, &principal);
        let page = page.or_else(|| is_offered().then_some(PASSKEY_OFFER));
        let earlier = earlier.or_else(|| self.earlier_upstream_login(&principal));
        // An interrupted login is a new one for the service, but its credentials are as old as they are.
        let is_own_login = earlier.is_none();
        let earlier = earlier.or(auth.authenticated_at.map(earlier_without_session));
        self.bind_verified_factor(&principal);
        let target = request.target.as_ref();
        let lifetimes = target.map(|target| target.service.lifetimes);
        let new = NewSession {
            principal,
            handler,
            start: auth.start,
            is_account_checked: auth.is_account_checked,
            remember_me: options.remember_me,
            lifetimes: lifetimes.unwrap_or_default(),
            earlier,
        };
        // Whoever has set up a factor on the way typed the password for this application, too.
        let is_new = is_own_login || self.has_new_login(target).await;
        let needs_consent = match target {
            Some(target) => {
                let (user, now) = (&new.principal, self.sso.tickets.now());
                self.missing_consent(target, user, now).await.is_some()
            }
            None => false,
        };
        let to = target.filter(|_| page.is_none() && !needs_consent && is_new == earlier.is_none());
        let to = to.map(LoginTarget::destination);
        let CreatedSession { session, ticket } =
            match self.reuse_or_create_session(request, new, to).await {
                Ok(created) => created,
                Err(denial) => return self.render_denial(request, &denial),
            };
        let allows_page = |target: &LoginTarget| {
            !request.flow.renew && accepts_session(self, &session, &target.service)
        };
        let page = page.filter(|_| target.is_none_or(allows_page));
        let mut response = match (target, page) {
            (Some(_), Some(Interstitial::Password(notice))) => {
                let can_change = self.sso.authn.supports_password_change(handler);
                self.render_expiry_warning(request, notice, can_change)
            }
            (_, Some(Interstitial::Factor(notice))) => self.render_factor_notice(request, notice),
            (Some(target), _) if needs_consent => self.redirect_to_prompt(request, target),
            (Some(target), _) => {
                let ticket_request = ServiceTicketRequest {
                    to: target.destination(),
                    session: &session,
                    from_new_login: is_new,
                    resumed: None,
                };
                self.grant_after_login(request, target, ticket_request, ticket)
                    .await
            }
            (None, _) => self.render_logged_in(&session),
        };
        let new_login = match target.filter(|_| (page.is_some() || needs_consent) && is_new) {
            Some(target) => self.new_login_cookie(&session, target),
            None => self.clear_new_login_cookie(),
        };
        set_cookie(&mut response, new_login);
        set_cookie(&mut response, self.session_cookie(&session, None));
        set_cookie(&mut response, self.warn_cookie(options.warn, &session));
        set_cookie(&mut response, self.last_idp_cookie(&session.tgt.principal));
        response
    }

    fn bind_verified_factor(&self, user: &User) {
        if let Some(factors) = &self.sso.factors
            && user.login.has_local_factor()
        {
            self.bind_mfa_owner(factors, user);
        }
    }

    fn render_logged_in(&self, session: &Session) -> Response {
        let username = session.tgt.principal.name.to_string();
        self.page(
            StatusCode::OK,
            &Page::LoggedIn { username },
            &CspOptions::default(),
        )
    }

    /// The sign-in at another provider with which a session goes on, unless the person has proved there just now who they are.
    fn earlier_upstream_login(&self, user: &User) -> Option<PreviousSession> {
        let upstream = user
            .login
            .upstream()
            .filter(|upstream| !upstream.is_fresh)?;
        let tickets = &self.sso.tickets;
        let age_ms = upstream
            .authenticated_at
            .map_or(0, |date| tickets.date_now().saturating_sub(date));
        Some(PreviousSession {
            authenticated_at: tickets.now().saturating_sub(age_ms),
            hard_expiry: u64::MAX,
        })
    }

    /// Goes on with the browser's session if the same user signed in again and the session is not near its end, so that
    /// signing out still reaches every application. Otherwise starts a new session, which replaces the old one. It
    /// always starts a new one if fresh credentials were required, because the session holds the time at which they
    /// were given, and if the cookie is bound to another address or browser.
    async fn reuse_or_create_session(
        &self,
        request: &LoginRequest,
        mut new: NewSession,
        to: Option<TicketDestination<'_>>,
    ) -> Result<CreatedSession, Denial> {
        let tickets = &self.sso.tickets;
        let cookie = self.read_session_cookie();
        let (current, can_reuse) = self
            .find_replaceable_session(&cookie, &new.principal)
            .await
            .unzip();
        let same_user = current
            .as_ref()
            .filter(|old| old.tgt.principal.is_same_account(&new.principal));
        let family = same_user.and_then(|old| self.family_to_join(old, &new.principal));
        let is_successor = same_user.is_some_and(|old| old.tgt.principal.login.family.is_some());
        new.principal.login.family = family.clone().filter(|_| is_successor);
        let remember_me = tickets.policy().session_lifetime(new.remember_me).1;
        let target = request.target.as_ref();
        let is_accepted =
            |session| target.is_none_or(|target| accepts_session(self, session, &target.service));
        if let Some(session) = &current
            && can_reuse == Some(true)
            && !request.flow.renew
            && is_accepted(session)
            && session.tgt.principal == new.principal
            && session.tgt.remember_me == remember_me
            && session.has_half_lifetime_left(tickets.now())
            && !(new.principal.login.has_verified_factor()
                && tickets.now() > session.created + MAX_LOGIN_AGE_MS)
        {
            return Ok(CreatedSession {
                session: session.clone(),
                ticket: None,
            });
        }
        new.principal.login.family = family;
        let created = create_session(self, new, current.as_ref(), to).await?;
        if let Some(old) = current {
            self.replace_session(old, &created.session).await;
        }
        Ok(created)
    }

    /// The session that a new one replaces, and whether the login could go on with it. If its cookie is bound to another
    /// address or browser, only the same user can replace it. Otherwise their old session would count against their limit.
    async fn find_replaceable_session(
        &self,
        cookie: &SessionCookie,
        user: &User,
    ) -> Option<(Session, bool)> {
        let is_bound_here = matches!(cookie, SessionCookie::Session { .. });
        let (old, is_live) = match gate::look_up(self, cookie.id_for_logout()?).await {
            SessionLookup::Live(old) => (*old, true),
            SessionLookup::Idle(old) => (*old, false),
            SessionLookup::Ended | SessionLookup::NotFound | SessionLookup::Undecided => {
                return None;
            }
        };
        (is_bound_here || old.tgt.principal.is_same_account(user))
            .then_some((old, is_live && is_bound_here))
    }

    /// The family by which the tokens of `old` live on in the next session of its user.
    fn family_to_join(&self, old: &Session, user: &User) -> Option<String> {
        let old_login = &old.tgt.principal.login;
        // *Security*: with the password alone, they would escape the help desk's revocation of the bypass code.
        let may_inherit =
            old_login.bypass_code_expiry().is_none() || user.login.has_verified_factor();
        (may_inherit && self.sso.tickets.all_support_format(gate::GATE_FEATURE))
            .then(|| old_login.family_alias(old.key()))
    }

    /// Ends the browser's old session. If it belongs to the same user, the new session takes over its applications, and
    /// they get a logout request when that one ends. Otherwise they get it now.
    async fn replace_session(&self, old: Session, new: &Session) {
        let tickets = &self.sso.tickets;
        let is_same_user = old.tgt.principal.is_same_account(&new.tgt.principal);
        let (mut visited, missing) = match tickets.replace_session(&old.id).await {
            Ok(replaced) => replaced,
            Err(error) => {
                // Log reference: tickets/session-limit | The node is temporarily unable to serve | None, or run
                // `castor sessions end --user NAME`
                tracing::warn!(%error, "a replaced session could not be ended; it will expire");
                return;
            }
        };
        let owner = &old.tgt.principal.name;
        let message = format!("{} replaced by a newer session", old.id.masked());
        self.audit(
            AuditAction::TicketGrantingTicketDestroyed,
            Some(owner.as_str()),
            message,
        );
        if is_same_user {
            for (key, visit) in &mut visited {
                let service = self.sso.services.find_visited(*key, visit);
                if service.is_some_and(|service| service.saml.is_some() || service.oidc.is_some()) {
                    record_original_session(visit, &old.key());
                }
            }
            if let Err(error) = tickets.transfer_visits(&old, new, visited).await {
                // Log reference: tickets/slo-peer
                tracing::warn!(%error, "signing out will not reach all applications");
            }
            return;
        }
        self.sso.slo.notify(SessionEnd {
            visited,
            partial: missing > 0,
            principal: Some(old.tgt.principal.clone()),
            ..self.session_end(&old.id, SessionEndReason::Replaced)
        });
    }

    /// Shows a notice after the sign-in that the password expires soon. Not for an application that requires fresh
    /// credentials, because the user would have to type them again.
    fn render_expiry_warning(
        &self,
        request: &LoginRequest,
        warning: ExpiryWarning,
        can_change: bool,
    ) -> Response {
        let Some(execution) = self.seal_flow(&request.flow) else {
            return self.error(ErrorPageKind::BadRequest);
        };
        let page = PasswordExpiryPage {
            execution,
            action: self.form_action(&request.flow),
            expiry: password_expiry(warning),
            can_change,
            help: self.help_link(Some(LoginFailure::Account(AccountProblem::PasswordExpired))),
        };
        let needs = CspOptions {
            any_form_action: request.target.is_some(),
            ..CspOptions::default()
        };
        let cookie = self.origin_proof_cookie(&page.execution, None);
        let mut response = self.page(
            StatusCode::OK,
            &Page::PasswordExpiring(Box::new(page)),
            &needs,
        );
        set_cookie(&mut response, cookie);
        response
    }

    /// Says something about the second factor of a user.
    pub(super) fn render_factor_notice(
        &self,
        request: &LoginRequest,
        notice: FactorNotice,
    ) -> Response {
        let Some(execution) = self.seal_flow(&request.flow) else {
            return self.error(ErrorPageKind::BadRequest);
        };
        let page = FactorNoticePage {
            execution,
            action: self.form_action(&request.flow),
            notice,
            help: self.mfa_help_link(),
        };
        let needs = CspOptions {
            any_form_action: request.target.is_some(),
            ..CspOptions::default()
        };
        let cookie = self.origin_proof_cookie(&page.execution, None);
        let mut response = self.page(notice.status(), &Page::FactorNotice(Box::new(page)), &needs);
        set_cookie(&mut response, cookie);
        set_cookie(
            &mut response,
            Self::passkey_offer_cookie().filter(|_| matches!(notice, FactorNotice::Passkey)),
        );
        response
    }

    /// The page of the institution about second factors.
    pub(super) fn mfa_help_link(&self) -> Option<String> {
        let config = self.sso.config.load();
        let link = config.web.help.factor.as_ref();
        link.map(|link| link.0.clone())
    }
}

/// An earlier authentication that no session limits.
fn earlier_without_session(authenticated_at: WallMs) -> PreviousSession {
    PreviousSession {
        authenticated_at,
        hard_expiry: u64::MAX,
    }
}

fn password_expiry(warning: ExpiryWarning) -> PasswordExpiry {
    match warning {
        ExpiryWarning::ExpiresIn(0) => PasswordExpiry::Expired,
        ExpiryWarning::ExpiresIn(seconds) => {
            PasswordExpiry::Days(seconds.div_ceil(24 * 60 * 60).max(1))
        }
        ExpiryWarning::GraceLogins(logins) => PasswordExpiry::GraceLogins(logins),
    }
}
