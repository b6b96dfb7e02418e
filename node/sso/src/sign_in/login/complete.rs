//! Completes a login after all factors are verified: creates the session, displays any notice, and
//! redirects to the service.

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
use castor_audit::AuditAction;
use castor_authn::ExpiryWarning;
use castor_cluster::tickets::{PreviousSession, Session, SessionLookup, record_original_session};
use castor_user::User;
use castor_web::cookies::SessionCookie;
use castor_web::headers::CspOptions;
use castor_web::pages::{
    AccountProblem, ErrorPageKind, FactorNotice, FactorNoticePage, LoginFailure, Page,
    PasswordExpiry, PasswordExpiryPage,
};

/// The checkboxes of the login form: `rememberMe` and `warn`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LoginOptions {
    pub(super) remember_me: bool,
    pub(super) warn: bool,
}

/// A login whose first factor has been verified.
pub(super) struct AuthenticatedLogin {
    pub(super) principal: User,
    /// The handler that accepted the password.
    pub(super) handler: &'static str,
    pub(super) options: LoginOptions,
    pub(super) start: LoginStart,
    /// Whether the account was checked during this request.
    pub(super) is_account_checked: bool,
    /// In a step-up, the authentication of the existing session.
    pub(super) earlier: Option<PreviousSession>,
    /// A page to display before the redirect to the service.
    pub(super) interstitial: Option<Interstitial>,
    pub(super) idp_requests: IdpRequests,
    /// When the user authenticated, if the login hook has interrupted since. Unlike `earlier`, it needs no session.
    pub(super) authenticated_at: Option<WallMs>,
}

/// What this login has already requested from the external IdP. Requesting it again would cause a
/// loop.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct IdpRequests {
    pub(super) factor: bool,
    pub(super) fresh_login: bool,
}

impl AuthenticatedLogin {
    /// Creates a login for a user who was authenticated during this request.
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

/// A page between the login and the service.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Interstitial {
    /// The password expires soon.
    Password(#[serde(with = "StoredExpiryWarning")] ExpiryWarning),
    /// The second factor needs attention.
    Factor(FactorNotice),
}

/// A remote definition, because the LDAP crate does not depend on serde.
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

    /// Completes a login that meets Castor's own requirements, calling the login hook if necessary.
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

    /// Creates the session for a login that the hook has also allowed, and builds the response.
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
        // To the service, an interrupted login is still a new one, but it keeps its original
        // authentication time.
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
        // A user who enrolled a factor right after the login also entered the password for this
        // service.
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

    /// Returns the authentication at the external IdP that the session continues, unless the user
    /// has just authenticated there.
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

    /// Reuses the browser's session if the same user logged in again and it is not close to expiry,
    /// so that logout still reaches every service. Otherwise creates a session that replaces it.
    ///
    /// A new session is always created if fresh credentials were required, because a session
    /// records its authentication time, or if the cookie is pinned to another address or browser.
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

    /// Returns the session that a new one would replace, and whether it could be reused instead. If
    /// its cookie is pinned to another address or browser, only the same user replaces it, so that
    /// it stops counting against their limit.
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

    /// Returns the session family through which the tokens of `old` stay valid in the user's next
    /// session.
    fn family_to_join(&self, old: &Session, user: &User) -> Option<String> {
        let old_login = &old.tgt.principal.login;
        // *Security*: otherwise a password login would let the tokens survive the revocation of the
        // bypass code.
        let may_inherit =
            old_login.bypass_code_expiry().is_none() || user.login.has_verified_factor();
        (may_inherit && self.sso.tickets.all_support_format(gate::GATE_FEATURE))
            .then(|| old_login.family_alias(old.key()))
    }

    /// Ends the browser's old session. For the same user, the new session inherits the visited
    /// services. Otherwise they get their logout requests now.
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

    /// Warns after the login that the password expires soon. Not used if the service requires fresh
    /// credentials, because the user would have to enter them again.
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

    pub(super) fn mfa_help_link(&self) -> Option<String> {
        let config = self.sso.config.load();
        let link = config.web.help.factor.as_ref();
        link.map(|link| link.0.clone())
    }
}

/// Describes an earlier authentication that has no session to limit its lifetime.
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
