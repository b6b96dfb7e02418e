//! Takes a browser through the login hook: shows its denials and interrupts, and goes on when the user returns.
//!
//! A login that waits has no session. Its state is stored, and any node can take it once, and only for the browser
//! that began it. The hook is then called again, because only it knows whether the user has done what it wanted.

use axum::response::{IntoResponse as _, Response};
use castor_proto::ids::WallMs;
use castor_proto::ticket::Principal;
use http::{HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};

use super::attempt::digest;
use super::let_in::{AskedOfIdp, Authenticated, PageBefore, Wishes};
use super::{LoginRequest, action};
use crate::sign_in::gate::{
    HookCall, HookStop, LoginStart, ServiceTicketRequest, check_revocation, factors_digest,
    next_hook_event, pass_hook, recheck_account,
};
use crate::sign_in::pending::PendingKind;
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::target::{NoTicket, Target};
use castor_cluster::tickets::{Session, TicketError};
use castor_ops::audit::{self, Action};
use castor_upstream::hook::{Interrupt, Kind, Resumed};
use castor_user::{FactorProof, HookScope, User};
use castor_util::boxed;
use castor_util::words::hexadecimal;
use castor_web::flow::FlowState;
use castor_web::headers::Needs;
use castor_web::pages::{ErrorKind, Failure, HookPage, InterruptForm, Page};
use castor_web::{cookies, form};

/// The parameter of the login page with which a user returns from a redirect.
pub(super) const PARAMETER: &str = "interrupt";
/// How long a user has for all interrupts of one call.
const LIFE_MS: u64 = 15 * 60_000;
const COOKIE: &str = "__Host-CASINTERRUPT";
const COOKIE_DIGITS: usize = 32;

/// A login that the hook has interrupted.
#[derive(Serialize, Deserialize)]
struct Pending {
    /// The request for the login page, sealed.
    execution: String,
    /// Digest of the cookie.
    browser: String,
    progress: Progress,
    waiting: Waiting,
}

/// What an interrupt hands on to the next call.
#[derive(Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) resumed: Resumed,
    /// In ticket time. No further interrupt extends it.
    deadline: WallMs,
}

/// What the user gets if the hook allows it.
#[derive(Serialize, Deserialize)]
enum Waiting {
    Session(WaitingUser),
    /// For the session with this key.
    Ticket {
        session: String,
        from_new_login: bool,
        /// Whose limit applies when it is stored.
        #[serde(skip)]
        user: String,
    },
}

#[derive(Serialize, Deserialize)]
struct WaitingUser {
    name: String,
    attributes: Vec<(String, Vec<String>)>,
    handler: String,
    remember_me: bool,
    warn: bool,
    steps_up: bool,
    told: Option<PageBefore>,
    asked_of_idp: AskedOfIdp,
    authenticated_at: WallMs,
    /// Stands for the factors that the user had; `None` if they could not be read.
    factors: Option<String>,
    /// Earlier releases do not set it.
    #[serde(default)]
    start: Option<LoginStart>,
}

impl RequestContext<'_> {
    /// Makes the calls that are missing before a session, and asks for the second factor that they lead to.
    #[boxed]
    pub(super) async fn through_hook(
        &self,
        asked: &LoginRequest,
        known: Authenticated,
        progress: Option<Progress>,
    ) -> Response {
        let (mut known, mut progress) = (known, progress);
        let target = asked.target.as_ref();
        let service = target.map(|target| &*target.registered);
        while let Some(event) = next_hook_event(self, &known.principal, service) {
            let before = progress.take();
            let call = HookCall {
                is_browser: true,
                resumed: before.as_ref().map(|before| &before.resumed),
                ..HookCall::new(event, known.handler, target.map(Target::destination))
            };
            let passed = pass_hook(self, &mut known.principal, call).await;
            if let Err(denial) = check_revocation(self, &known.principal.name, known.start) {
                return self.deny(asked, &denial);
            }
            if let Err(stop) = passed {
                let waiting = Waiting::Session(self.waiting_user(known));
                return self
                    .stop_by_hook(asked, &stop, waiting, before.as_ref())
                    .await;
            }
            if !self.missing_factors(service, &known.principal).is_empty() {
                known = match self.factor_after_hook(asked, known).await {
                    Ok(known) => known,
                    Err(page) => return *page,
                };
            }
        }
        self.enter(asked, known).await
    }

    /// Asks for a second factor if one is needed. An old login at an IdP must not enrol the first one.
    async fn factor_after_hook(
        &self,
        asked: &LoginRequest,
        known: Authenticated,
    ) -> Result<Authenticated, Box<Response>> {
        if let Some(response) = Box::pin(self.back_to_idp(asked, &known)).await {
            return Err(Box::new(response));
        }
        Box::pin(self.second_factor(asked, known)).await
    }

    /// Answers a browser whose session gets no ticket because of the hook.
    #[boxed]
    pub(super) async fn stop_ticket<'a>(
        &'a self,
        asked: &'a LoginRequest,
        stop: &'a HookStop,
        request: ServiceTicketRequest<'a>,
        progress: Option<&'a Progress>,
    ) -> Response {
        if *stop == HookStop::Factor && !asked.gateway {
            let Some(mut known) = self.known_by(request.session) else {
                return self.form(asked, None, "");
            };
            known
                .principal
                .login
                .set_hook_passed(HookScope::Service(request.to.service.id), true);
            return self.signed_in(asked, known).await;
        }
        let waiting = Waiting::Ticket {
            session: key_of(request.session),
            from_new_login: request.from_new_login,
            user: request.session.tgt.principal.name.to_string(),
        };
        self.stop_by_hook(asked, stop, waiting, progress).await
    }

    async fn stop_by_hook(
        &self,
        asked: &LoginRequest,
        stop: &HookStop,
        waiting: Waiting,
        before: Option<&Progress>,
    ) -> Response {
        if self.is_deferred() {
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        }
        match (stop, asked.target.as_ref().filter(|_| asked.gateway)) {
            (HookStop::Denied(_), Some(target)) => target.onward.send_back(self, NoTicket::Access),
            (_, Some(target)) => target.onward.send_back(self, NoTicket::Page),
            (HookStop::Interrupt(page), None) => {
                let deadline =
                    before.map_or(self.sso.tickets.now() + LIFE_MS, |before| before.deadline);
                self.interrupt(asked, page, waiting, deadline).await
            }
            (_, None) => self.refuse_by_hook(stop),
        }
    }

    /// The page for a denial or a failure of the hook.
    pub(super) fn refuse_by_hook(&self, stop: &HookStop) -> Response {
        let reference = audit::reference(&self.client.request_id);
        let (status, page) = match stop {
            // With 503 a proxy would ask the next node, and count this one as failed.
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
            HookStop::Interrupt(_) | HookStop::Factor => return self.error(ErrorKind::Access),
        };
        self.page(status, &Page::Hook(Box::new(page)), &Needs::default())
    }

    /// Keeps the login, and shows the page.
    async fn interrupt(
        &self,
        asked: &LoginRequest,
        page: &Interrupt,
        waiting: Waiting,
        deadline: WallMs,
    ) -> Response {
        let Some(execution) = self.sealed(&asked.flow) else {
            return self.error(ErrorKind::Request);
        };
        // The same for all tabs, so that each can go on.
        let is_own = |value: &&str| {
            value.len() == COOKIE_DIGITS && value.bytes().all(|digit| digit.is_ascii_hexdigit())
        };
        let browser = cookies::values(self.headers, COOKIE)
            .find(is_own)
            .map_or_else(|| hexadecimal(&self.sso.rng.bytes::<16>()), str::to_owned);
        let resumed = Resumed {
            kind: page.kind,
            state: page.state.clone(),
        };
        let pending = Pending {
            execution,
            browser: digest(&browser),
            progress: Progress { resumed, deadline },
            waiting,
        };
        let id = match self.store_interrupt(&pending).await {
            Ok(id) => id,
            Err(error) => return self.ticket_error(error),
        };
        let proof = self.proof(&pending.execution, None);
        let page = match page.kind {
            Kind::Redirect => HookPage::Onward(with_parameter(
                &page.url,
                "return_to",
                &self.return_url(&id),
            )),
            Kind::Message | Kind::Terms => HookPage::Form(InterruptForm {
                execution: pending.execution,
                action: self.action(&asked.flow),
                attempt: id,
                is_terms: page.kind == Kind::Terms,
                title: page.title.clone(),
                text: page.text.clone(),
                links: page
                    .links
                    .iter()
                    .map(|link| (link.text.clone(), link.url.clone()))
                    .collect(),
            }),
        };
        let needs = Needs {
            leads_anywhere: asked.target.is_some(),
            ..Needs::default()
        };
        let mut response = self.page(StatusCode::OK, &Page::Hook(Box::new(page)), &needs);
        set_cookie(&mut response, proof);
        set_cookie(&mut response, cookie(&browser, LIFE_MS / 1000));
        response
    }

    fn return_url(&self, id: &str) -> String {
        let config = self.sso.config.load();
        let base = config
            .http
            .public_url
            .as_ref()
            .map_or("", |url| url.0.trim_end_matches('/'));
        let login = format!("{base}/{}", action(&FlowState::default(), self.client));
        with_parameter(&login, PARAMETER, id)
    }

    async fn store_interrupt(&self, pending: &Pending) -> Result<String, TicketError> {
        let text = serde_json::to_string(pending).map_err(|_| TicketError::TooLarge)?;
        let user = match &pending.waiting {
            Waiting::Session(user) => &user.name,
            Waiting::Ticket { user, .. } => user,
        };
        self.store_pending(
            PendingKind::Interrupt,
            user,
            text,
            pending.progress.deadline,
        )
        .await
    }

    /// `None` if it was taken before, is too old, or is not of this browser.
    async fn take_interrupt(&self, sent: &str) -> Result<Option<Pending>, TicketError> {
        let browsers: Vec<String> = cookies::values(self.headers, COOKIE).map(digest).collect();
        // A link checker has no cookie, and must not use it up.
        if browsers.is_empty() {
            return Ok(None);
        }
        let tickets = &self.sso.tickets;
        let text = self.take_pending(PendingKind::Interrupt, sent).await?;
        let pending = text.and_then(|text| serde_json::from_str::<Pending>(&text).ok());
        Ok(pending
            .filter(|one| browsers.contains(&one.browser) && tickets.now() < one.progress.deadline))
    }

    /// Goes on after an interrupt. `asked` counts only if that is over.
    #[boxed]
    pub(super) async fn resume(
        &self,
        asked: &LoginRequest,
        sent: &str,
        is_posted: bool,
    ) -> Response {
        // Before the state is consumed.
        if self.defer_for_hook().await {
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        }
        let pending = match self.take_interrupt(sent).await {
            // Only Castor's own form accepts terms.
            Ok(Some(pending)) if is_posted || pending.progress.resumed.kind == Kind::Redirect => {
                pending
            }
            Ok(_) => return self.without_attempt(asked).await,
            Err(error) => return self.ticket_error(error),
        };
        let asked = match self.asked_before(&pending.execution) {
            Ok(asked) => asked,
            Err(refusal) => return *refusal,
        };
        let (session, progress) = (self.live_session().await, pending.progress);
        match pending.waiting {
            Waiting::Session(user) => {
                if let Some(known) = self.known_again(user, session.as_ref()) {
                    return self.resume_login(&asked, known, progress).await;
                }
            }
            Waiting::Ticket {
                session: key,
                from_new_login,
                ..
            } => {
                if let Some(session) = session.filter(|session| key_of(session) == key)
                    && let Some(target) = &asked.target
                {
                    self.audit_return(&session.tgt.principal, &progress);
                    return self
                        .grant(&asked, target, &session, from_new_login, Some(&progress))
                        .await;
                }
                return self.without_attempt(&asked).await;
            }
        }
        self.form(&asked, Some(Failure::Expired), "")
    }

    /// `None` if the source of the account is gone, or the session to which a factor was added, or perhaps the passkey.
    fn known_again(&self, user: WaitingUser, session: Option<&Session>) -> Option<Authenticated> {
        let mut principal = User::decode(Principal {
            id: user.name,
            attributes: user.attributes,
        });
        let is_unchanged =
            user.factors.is_some() && user.factors == factors_digest(self, &principal.name);
        // Without the passkey nothing is left of such a login.
        if !is_unchanged && principal.login.is_passkey() {
            return None;
        }
        if !is_unchanged || !self.still_counts(&principal) {
            principal.login.forget_factor();
        }
        let own = session.filter(|session| session.tgt.principal.is_same_account(&principal));
        let earlier = match user.steps_up {
            true => Some(own?.handed_on()),
            false => None,
        };
        let wishes = Wishes {
            remember_me: user.remember_me,
            warn: user.warn,
        };
        let start = user
            .start
            .unwrap_or(LoginStart::from_time(user.authenticated_at));
        Some(Authenticated {
            is_account_checked: false,
            earlier,
            told: user.told,
            asked_of_idp: user.asked_of_idp,
            authenticated_at: Some(user.authenticated_at),
            ..Authenticated::new(
                principal,
                self.sso.authn.handler(&user.handler)?,
                wishes,
                start,
            )
        })
    }

    /// What is kept of a login while it waits. Waiting must not make its credentials newer.
    fn waiting_user(&self, mut known: Authenticated) -> WaitingUser {
        let now = self.sso.tickets.now();
        if known.principal.login.factor_time().is_none() {
            known.principal.login.set_factor_time(now);
        }
        let factors = factors_digest(self, &known.principal.name);
        let stored = known.principal.encode();
        WaitingUser {
            name: stored.id,
            attributes: stored.attributes,
            handler: known.handler.to_owned(),
            remember_me: known.wishes.remember_me,
            warn: known.wishes.warn,
            steps_up: known.earlier.is_some(),
            told: known.told,
            asked_of_idp: known.asked_of_idp,
            authenticated_at: known.authenticated_at.unwrap_or(now),
            factors,
            start: Some(known.start),
        }
    }

    /// Whether the factor of a login that has waited has neither expired nor been revoked.
    fn still_counts(&self, user: &User) -> bool {
        let (login, now) = (&user.login, self.sso.tickets.now());
        let age = now.saturating_sub(login.factor_time().unwrap_or(now));
        if self.sso.config.load().factors.are_old(age) {
            return false;
        }
        match login.factor_proof() {
            Some(FactorProof::BypassCode { until }) => {
                self.record(&user.name).is_ok_and(|(factors, record)| {
                    factors
                        .day_pass(&record)
                        .is_some_and(|pass| pass.until == until)
                })
            }
            // Its cookie is checked again.
            Some(FactorProof::TrustedBrowser) => false,
            Some(FactorProof::Presented) | None => true,
        }
    }

    /// Goes on with a login whose account or factor may have been revoked while it waited.
    async fn resume_login(
        &self,
        asked: &LoginRequest,
        mut known: Authenticated,
        progress: Progress,
    ) -> Response {
        let is_step_up = known.earlier.is_some();
        if let Err(denial) = recheck_account(
            self,
            &known.principal,
            known.handler,
            known.start,
            is_step_up,
        )
        .await
        {
            return self.deny(asked, &denial);
        }
        self.audit_return(&known.principal, &progress);
        known.is_account_checked = true;
        match self.factor_after_hook(asked, known).await {
            Ok(known) => self.through_hook(asked, known, Some(progress)).await,
            Err(page) => *page,
        }
    }

    fn audit_return(&self, user: &User, progress: &Progress) {
        let what = match progress.resumed.kind {
            Kind::Message => "confirmed a message of the login hook",
            Kind::Terms => "accepted the terms of the login hook",
            Kind::Redirect => "returned from a redirect of the login hook",
        };
        self.audit(
            Action::HookInterruptCompleted,
            Some(user.name.as_str()),
            what,
        );
    }

    /// Removes what binds interrupted logins to this browser, since the user leaves it.
    pub fn forget_interrupts(&self) -> Option<HeaderValue> {
        let mut sent = cookies::values(self.headers, COOKIE);
        sent.next().and_then(|_| cookie("", 0))
    }
}

fn key_of(session: &Session) -> String {
    hexadecimal(&session.key().0)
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
