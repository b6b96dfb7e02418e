//! The browser side of the login hook: displays its denials and interrupts, and resumes when the
//! user returns.
//!
//! An interrupted login has no session yet. Its state is stored, and any node can consume it once,
//! for the same browser only. The hook is then called again, because only the hook knows whether
//! the user has met its conditions.

use axum::response::{IntoResponse as _, Response};
use castor_proto::ids::WallMs;
use castor_proto::ticket::Principal;
use http::{HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};

use super::attempt::digest;
use super::complete::{AuthenticatedLogin, IdpRequests, Interstitial, LoginOptions};
use super::{LoginRequest, relative_form_action};
use crate::sign_in::gate::{
    HookCall, HookStop, LoginStart, ServiceTicketRequest, check_revocation, factors_digest,
    next_hook_event, recheck_account, run_hook,
};
use crate::sign_in::pending::PendingKind;
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::target::{LoginTarget, NoTicketReason};
use castor_audit::AuditAction;
use castor_cluster::tickets::{Session, TicketError};
use castor_upstream::hook::{Interrupt, InterruptKind, ResumedInterrupt};
use castor_user::{FactorProof, HookScope, User};
use castor_util::boxed;
use castor_web::flow::FlowState;
use castor_web::headers::CspOptions;
use castor_web::pages::{ErrorPageKind, HookPage, InterruptForm, LoginFailure, Page};
use castor_web::{cookies, form};

/// The parameter of the login page with which a user returns from a redirect.
pub(super) const PARAMETER: &str = "interrupt";
/// How long a user has for all interrupts of one call.
const INTERRUPT_LIFETIME_MS: u64 = 15 * 60_000;
const COOKIE: &str = "__Host-CASINTERRUPT";
const COOKIE_DIGITS: usize = 32;

/// A login that the hook has interrupted.
#[derive(Serialize, Deserialize)]
struct PendingInterrupt {
    /// The sealed login request.
    execution: String,
    /// Digest of the cookie.
    browser: String,
    progress: InterruptProgress,
    waiting: InterruptedStep,
}

/// The state that is carried from an interrupt to the next hook call.
#[derive(Serialize, Deserialize)]
pub(super) struct InterruptProgress {
    pub(super) resumed: ResumedInterrupt,
    /// In ticket time. No further interrupt extends it.
    deadline: WallMs,
}

/// What is created once the hook allows it.
#[derive(Serialize, Deserialize)]
enum InterruptedStep {
    Session(SuspendedLogin),
    /// A service ticket for the session with this key.
    Ticket {
        session: String,
        from_new_login: bool,
        /// The user whose limit on pending logins applies.
        #[serde(skip)]
        user: String,
    },
}

#[derive(Serialize, Deserialize)]
struct SuspendedLogin {
    name: String,
    attributes: Vec<(String, Vec<String>)>,
    handler: String,
    remember_me: bool,
    warn: bool,
    #[serde(rename = "steps_up")]
    is_step_up: bool,
    #[serde(rename = "told")]
    interstitial: Option<Interstitial>,
    #[serde(rename = "asked_of_idp")]
    idp_requests: IdpRequests,
    authenticated_at: WallMs,
    /// The digest of the user's factors, or `None` if they were unreadable.
    factors: Option<String>,
    /// Earlier releases do not set it.
    #[serde(default)]
    start: Option<LoginStart>,
}

impl RequestContext<'_> {
    /// Makes the remaining hook calls before a session is created, and prompts for a second factor
    /// if a verdict requires one.
    #[boxed]
    pub(super) async fn run_login_hooks(
        &self,
        request: &LoginRequest,
        auth: AuthenticatedLogin,
        progress: Option<InterruptProgress>,
    ) -> Response {
        let (mut auth, mut progress) = (auth, progress);
        let target = request.target.as_ref();
        let service = target.map(|target| &*target.service);
        while let Some(event) = next_hook_event(self, &auth.principal, service) {
            let previous = progress.take();
            let call = HookCall {
                is_browser: true,
                resumed: previous.as_ref().map(|previous| &previous.resumed),
                ..HookCall::new(event, auth.handler, target.map(LoginTarget::destination))
            };
            let result = run_hook(self, &mut auth.principal, call).await;
            if let Err(denial) = check_revocation(self, &auth.principal.name, auth.start) {
                return self.render_denial(request, &denial);
            }
            if let Err(stop) = result {
                let waiting = InterruptedStep::Session(self.suspend_login(auth));
                return self
                    .handle_hook_stop(request, &stop, waiting, previous.as_ref())
                    .await;
            }
            if !self.missing_factors(service, &auth.principal).is_empty() {
                auth = match self.require_factor_after_hook(request, auth).await {
                    Ok(auth) => auth,
                    Err(page) => return *page,
                };
            }
        }
        self.establish_session(request, auth).await
    }

    /// Prompts for a second factor if needed. An old login at an external IdP must first be renewed
    /// before it can enroll one.
    async fn require_factor_after_hook(
        &self,
        request: &LoginRequest,
        auth: AuthenticatedLogin,
    ) -> Result<AuthenticatedLogin, Box<Response>> {
        if let Some(response) = Box::pin(self.recheck_upstream_login(request, &auth)).await {
            return Err(Box::new(response));
        }
        Box::pin(self.require_second_factor(request, auth)).await
    }

    /// Responds when the hook withholds a ticket from an existing session.
    #[boxed]
    pub(super) async fn handle_ticket_hook_stop<'a>(
        &'a self,
        request: &'a LoginRequest,
        stop: &'a HookStop,
        ticket_request: ServiceTicketRequest<'a>,
        progress: Option<&'a InterruptProgress>,
    ) -> Response {
        if *stop == HookStop::FactorRequired && !request.gateway {
            let Some(mut auth) = self.login_from_session(ticket_request.session) else {
                return self.render_login_form(request, None, "");
            };
            auth.principal
                .login
                .set_hook_passed(HookScope::Service(ticket_request.to.service.id), true);
            return self.continue_after_first_factor(request, auth).await;
        }
        let waiting = InterruptedStep::Ticket {
            session: session_key_hex(ticket_request.session),
            from_new_login: ticket_request.from_new_login,
            user: ticket_request.session.tgt.principal.name.to_string(),
        };
        self.handle_hook_stop(request, stop, waiting, progress)
            .await
    }

    async fn handle_hook_stop(
        &self,
        request: &LoginRequest,
        stop: &HookStop,
        waiting: InterruptedStep,
        previous: Option<&InterruptProgress>,
    ) -> Response {
        if self.is_deferred() {
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        }
        match (stop, request.target.as_ref().filter(|_| request.gateway)) {
            (HookStop::Denied(_), Some(target)) => target
                .responder
                .send_without_ticket(self, NoTicketReason::AccessDenied),
            (_, Some(target)) => target
                .responder
                .send_without_ticket(self, NoTicketReason::InteractionRequired),
            (HookStop::Interrupt(page), None) => {
                let deadline = previous
                    .map_or(self.sso.tickets.now() + INTERRUPT_LIFETIME_MS, |previous| {
                        previous.deadline
                    });
                self.render_interrupt(request, page, waiting, deadline)
                    .await
            }
            (_, None) => self.render_hook_error(stop),
        }
    }

    /// Renders the page for a denial or a failure of the hook.
    pub(super) fn render_hook_error(&self, stop: &HookStop) -> Response {
        let reference = castor_audit::reference(&self.client.request_id);
        let (status, page) = match stop {
            // With 503, a proxy would try the next node and mark this one as failed.
            HookStop::Failed(_) => (
                StatusCode::FAILED_DEPENDENCY,
                HookPage::Failed { reference },
            ),
            HookStop::Denied(text) => (
                StatusCode::FORBIDDEN,
                HookPage::Denied {
                    text: text.clone(),
                    reference,
                },
            ),
            HookStop::Interrupt(_) | HookStop::FactorRequired => {
                return self.error(ErrorPageKind::AccessDenied);
            }
        };
        self.page(status, &Page::Hook(Box::new(page)), &CspOptions::default())
    }

    /// Stores the login and renders the interrupt page.
    async fn render_interrupt(
        &self,
        request: &LoginRequest,
        page: &Interrupt,
        waiting: InterruptedStep,
        deadline: WallMs,
    ) -> Response {
        let Some(execution) = self.seal_flow(&request.flow) else {
            return self.error(ErrorPageKind::BadRequest);
        };
        // Reuse the cookie value, so that logins in other tabs stay valid.
        let is_valid = |value: &&str| {
            value.len() == COOKIE_DIGITS && value.bytes().all(|digit| digit.is_ascii_hexdigit())
        };
        let browser = cookies::values(self.headers, COOKIE)
            .find(is_valid)
            .map_or_else(|| hex::encode(self.sso.rng.bytes::<16>()), str::to_owned);
        let resumed = ResumedInterrupt {
            kind: page.kind,
            state: page.state.clone(),
        };
        let pending = PendingInterrupt {
            execution,
            browser: digest(&browser),
            progress: InterruptProgress { resumed, deadline },
            waiting,
        };
        let id = match self.store_interrupt(&pending).await {
            Ok(id) => id,
            Err(error) => return self.render_ticket_error(error),
        };
        let proof = self.origin_proof_cookie(&pending.execution, None);
        let page = match page.kind {
            InterruptKind::Redirect => HookPage::Forward(with_parameter(
                &page.url,
                "return_to",
                &self.interrupt_return_url(&id),
            )),
            InterruptKind::Message | InterruptKind::Terms => HookPage::Form(InterruptForm {
                execution: pending.execution,
                action: self.form_action(&request.flow),
                attempt: id,
                is_terms: page.kind == InterruptKind::Terms,
                title: page.title.clone(),
                text: page.text.clone(),
                links: page
                    .links
                    .iter()
                    .map(|link| (link.text.clone(), link.url.clone()))
                    .collect(),
            }),
        };
        let needs = CspOptions {
            any_form_action: request.target.is_some(),
            ..CspOptions::default()
        };
        let mut response = self.page(StatusCode::OK, &Page::Hook(Box::new(page)), &needs);
        set_cookie(&mut response, proof);
        set_cookie(
            &mut response,
            cookie(&browser, INTERRUPT_LIFETIME_MS / 1000),
        );
        response
    }

    fn interrupt_return_url(&self, id: &str) -> String {
        let config = self.sso.config.load();
        let base = config
            .http
            .public_url
            .as_ref()
            .map_or("", |url| url.0.trim_end_matches('/'));
        let login = format!(
            "{base}/{}",
            relative_form_action(&FlowState::default(), self.client)
        );
        with_parameter(&login, PARAMETER, id)
    }

    async fn store_interrupt(&self, pending: &PendingInterrupt) -> Result<String, TicketError> {
        let json = serde_json::to_string(pending).map_err(|_| TicketError::TooLarge)?;
        let user = match &pending.waiting {
            InterruptedStep::Session(user) => &user.name,
            InterruptedStep::Ticket { user, .. } => user,
        };
        self.store_pending(
            PendingKind::Interrupt,
            user,
            json,
            pending.progress.deadline,
        )
        .await
    }

    /// Returns `None` if the state was already consumed, has expired, or belongs to another
    /// browser.
    async fn take_interrupt(
        &self,
        state_id: &str,
    ) -> Result<Option<PendingInterrupt>, TicketError> {
        let browsers: Vec<String> = cookies::values(self.headers, COOKIE).map(digest).collect();
        // A link checker has no cookie, and must not consume the state.
        if browsers.is_empty() {
            return Ok(None);
        }
        let tickets = &self.sso.tickets;
        let json = self.take_pending(PendingKind::Interrupt, state_id).await?;
        let pending = json.and_then(|json| serde_json::from_str::<PendingInterrupt>(&json).ok());
        Ok(pending.filter(|pending| {
            browsers.contains(&pending.browser) && tickets.now() < pending.progress.deadline
        }))
    }

    /// Resumes after an interrupt. `request` is used only if the stored state is gone.
    #[boxed]
    pub(super) async fn resume_interrupt(
        &self,
        request: &LoginRequest,
        state_id: &str,
        is_posted: bool,
    ) -> Response {
        // Defer before the state is consumed.
        if self.defer_for_hook().await {
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        }
        let pending = match self.take_interrupt(state_id).await {
            // Only Castor's own form accepts terms.
            Ok(Some(pending))
                if is_posted || pending.progress.resumed.kind == InterruptKind::Redirect =>
            {
                pending
            }
            Ok(_) => return self.handle_missing_attempt(request).await,
            Err(error) => return self.render_ticket_error(error),
        };
        let request = match self.restore_login_request(&pending.execution) {
            Ok(request) => request,
            Err(refusal) => return *refusal,
        };
        let (session, progress) = (self.live_session().await, pending.progress);
        match pending.waiting {
            InterruptedStep::Session(user) => {
                if let Some(auth) = self.restore_login(user, session.as_ref()) {
                    return self.resume_login(&request, auth, progress).await;
                }
            }
            InterruptedStep::Ticket {
                session: key,
                from_new_login,
                ..
            } => {
                if let Some(session) = session.filter(|session| session_key_hex(session) == key)
                    && let Some(target) = &request.target
                {
                    self.audit_interrupt_completed(&session.tgt.principal, &progress);
                    return self
                        .grant_ticket(&request, target, &session, from_new_login, Some(&progress))
                        .await;
                }
                return self.handle_missing_attempt(&request).await;
            }
        }
        self.render_login_form(&request, Some(LoginFailure::Expired), "")
    }

    /// Returns `None` if the authentication handler or the step-up session is gone, or if the
    /// login's passkey may have been removed.
    fn restore_login(
        &self,
        suspended: SuspendedLogin,
        session: Option<&Session>,
    ) -> Option<AuthenticatedLogin> {
        let mut principal = User::decode(Principal {
            id: suspended.name,
            attributes: suspended.attributes,
        });
        let is_unchanged = suspended.factors.is_some()
            && suspended.factors == factors_digest(self, &principal.name);
        // The passkey was the only credential of this login.
        if !is_unchanged && principal.login.is_passkey() {
            return None;
        }
        if !is_unchanged || !self.is_factor_still_valid(&principal) {
            principal.login.clear_factor();
        }
        let own_session =
            session.filter(|session| session.tgt.principal.is_same_account(&principal));
        let earlier = if suspended.is_step_up {
            Some(own_session?.to_previous())
        } else {
            None
        };
        let options = LoginOptions {
            remember_me: suspended.remember_me,
            warn: suspended.warn,
        };
        let start = suspended
            .start
            .unwrap_or(LoginStart::from_time(suspended.authenticated_at));
        Some(AuthenticatedLogin {
            is_account_checked: false,
            earlier,
            interstitial: suspended.interstitial,
            idp_requests: suspended.idp_requests,
            authenticated_at: Some(suspended.authenticated_at),
            ..AuthenticatedLogin::new(
                principal,
                self.sso.authn.find_handler_name(&suspended.handler)?,
                options,
                start,
            )
        })
    }

    /// Converts a login to its stored form. Records the current time, so that the credentials do
    /// not appear newer on resumption.
    fn suspend_login(&self, mut auth: AuthenticatedLogin) -> SuspendedLogin {
        let now = self.sso.tickets.now();
        if auth.principal.login.factor_time().is_none() {
            auth.principal.login.set_factor_time(now);
        }
        let factors = factors_digest(self, &auth.principal.name);
        let stored = auth.principal.encode();
        SuspendedLogin {
            name: stored.id,
            attributes: stored.attributes,
            handler: auth.handler.to_owned(),
            remember_me: auth.options.remember_me,
            warn: auth.options.warn,
            is_step_up: auth.earlier.is_some(),
            interstitial: auth.interstitial,
            idp_requests: auth.idp_requests,
            authenticated_at: auth.authenticated_at.unwrap_or(now),
            factors,
            start: Some(auth.start),
        }
    }

    /// Returns whether the factor of a suspended login has neither expired nor been revoked.
    fn is_factor_still_valid(&self, user: &User) -> bool {
        let (login, now) = (&user.login, self.sso.tickets.now());
        let age = now.saturating_sub(login.factor_time().unwrap_or(now));
        if self.sso.config.load().factors.is_verification_expired(age) {
            return false;
        }
        match login.factor_proof() {
            Some(FactorProof::BypassCode { expires_at }) => self
                .load_mfa_record(&user.name)
                .is_ok_and(|(factors, record)| {
                    factors
                        .active_bypass_code(&record)
                        .is_some_and(|code| code.until == expires_at)
                }),
            // The browser's cookie will be checked again.
            Some(FactorProof::TrustedBrowser) => false,
            Some(FactorProof::Presented) | None => true,
        }
    }

    /// Resumes a login whose account or factor may have been revoked in the meantime.
    async fn resume_login(
        &self,
        request: &LoginRequest,
        mut auth: AuthenticatedLogin,
        progress: InterruptProgress,
    ) -> Response {
        let is_step_up = auth.earlier.is_some();
        if let Err(denial) =
            recheck_account(self, &auth.principal, auth.handler, auth.start, is_step_up).await
        {
            return self.render_denial(request, &denial);
        }
        self.audit_interrupt_completed(&auth.principal, &progress);
        auth.is_account_checked = true;
        match self.require_factor_after_hook(request, auth).await {
            Ok(auth) => self.run_login_hooks(request, auth, Some(progress)).await,
            Err(page) => *page,
        }
    }

    fn audit_interrupt_completed(&self, user: &User, progress: &InterruptProgress) {
        let message = match progress.resumed.kind {
            InterruptKind::Message => "confirmed a message of the login hook",
            InterruptKind::Terms => "accepted the terms of the login hook",
            InterruptKind::Redirect => "returned from a redirect of the login hook",
        };
        self.audit(
            AuditAction::HookInterruptCompleted,
            Some(user.name.as_str()),
            message,
        );
    }

    /// Removes the interrupt cookie at logout, so that interrupted logins cannot be resumed.
    pub fn clear_interrupt_cookie(&self) -> Option<HeaderValue> {
        let mut values = cookies::values(self.headers, COOKIE);
        values.next().and_then(|_| cookie("", 0))
    }
}

fn session_key_hex(session: &Session) -> String {
    hex::encode(session.key().0)
}

fn with_parameter(url: &str, name: &str, value: &str) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{name}={}", form::encode(value))
}

fn cookie(value: &str, seconds: u64) -> Option<HeaderValue> {
    let cookie =
        format!("{COOKIE}={value}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={seconds}");
    HeaderValue::try_from(cookie).ok()
}
