//! Ends sessions, for every protocol, and shows which applications were told.
//!
//! A session has ended when all connected nodes know, or after one second. No ticket of the session is valid on them
//! after that. Applications get their logout requests at the same time, and the page carries the front-channel requests.
//! It says that all applications know only if they have said so, and waits a moment for that.

use axum::response::Response;
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::SealedValue;
use castor_proto::ticket::TicketId;
use http::{HeaderValue, StatusCode};

use super::front_logout::Last;
use super::gate::end_other_session;
use super::request::{RequestContext, set_cookie};
use crate::slo::{By, ForBrowser, FrontNotice, Reason, Receipt, SessionEnd};
use castor_cluster::tickets::{Found, Retry, TicketError};
use castor_ops::audit::Action;
use castor_util::boxed;
use castor_web::cookies::{self, Presented};
use castor_web::headers::Needs;
use castor_web::pages::{ErrorKind, Page, ProviderSession, SignedOutPage, ToldByBrowser};
use castor_web::paths::LOGOUT;
use castor_web::proof;

/// Parameter whose value the cookie of an older browser confirms ([`proof`]).
pub const PROOF: &str = "execution";
/// Parameter with the application that wants the logout, sealed.
const ASKED_BY: &str = "asked_by";
const CONTEXT: &[u8] = b"logout question";

/// The result of signing out.
#[derive(Default)]
pub struct Outcome {
    had_session: bool,
    /// Some nodes do not know yet that the session has ended.
    pub(crate) partial: bool,
    /// There are applications that nobody can tell.
    pub untold: bool,
    pub(crate) receipt: Receipt,
    /// Every application has confirmed the logout.
    pub(crate) confirmed: bool,
    pub front: Vec<FrontNotice>,
    /// Names of applications where the browser has been to sign out.
    pub visited: Vec<String>,
    /// The session of the person at their provider.
    pub upstream: Option<ProviderSession>,
}

impl Outcome {
    /// A session has ended, and the browser has been to these applications.
    pub fn ended(partial: bool, visited: Vec<String>) -> Self {
        Self {
            had_session: true,
            partial,
            visited,
            ..Self::default()
        }
    }

    /// Whether there was a session.
    pub fn had_session(&self) -> bool {
        self.had_session
    }
}

/// The client that signs out. Only a browser can carry front-channel logout requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    Browser,
    /// A browser that comes from the person's provider, where it has signed out.
    FromProvider,
    /// The server of that provider.
    ByProvider,
    Program,
}

impl RequestContext<'_> {
    /// Signs the browser out, tells the applications, and goes on to the last stop.
    #[boxed]
    pub async fn sign_out(&self, asked_by: Option<String>, last: Option<Last>) -> Response {
        let presented = self.presented();
        // Only a node that has the session knows its user and its services.
        if self.retry() == Retry::ByProxy
            && let Some(id) = presented.held()
            && matches!(self.sso.tickets.session(id).await, Found::Unplaced)
        {
            return self.error(ErrorKind::Unready);
        }
        let outcome = match self.end(&presented, Way::Browser, asked_by).await {
            Ok(outcome) => outcome,
            // The cookie stays, so that the person can try again.
            Err(error) => {
                tracing::warn!(%error, "a session could not be ended");
                return self.error(ErrorKind::Unready);
            }
        };
        let mut response = self.leave(outcome, last).await;
        let cookies = self.sso.cookies();
        if presented != Presented::None {
            set_cookie(&mut response, cookies.remove());
        }
        if cookies::warns(self.headers) {
            set_cookie(&mut response, cookies.remove_warn());
        }
        set_cookie(&mut response, self.forget_attempts());
        set_cookie(&mut response, self.forget_interrupts());
        response
    }

    /// Ends the session and sends its logout requests, except to the application that asked for it.
    #[boxed]
    pub async fn end(
        &self,
        presented: &Presented,
        way: Way,
        asked_by: Option<String>,
    ) -> Result<Outcome, TicketError> {
        let Some(id) = presented.held() else {
            return Ok(Outcome::default());
        };
        let found = self.sso.tickets.session(id).await;
        let is_unplaced = matches!(found, Found::Unplaced | Found::Undecided);
        let principal = match found {
            Found::Live(session) | Found::Idle(session) => Some(session.tgt.principal),
            Found::Gone | Found::Unplaced | Found::Undecided => None,
        };
        let ended = self.sso.tickets.end_session(id).await?;
        if ended.existed {
            let who = principal.as_ref().map(|principal| principal.name.as_str());
            let what = match way {
                Way::Browser | Way::Program => id.masked(),
                Way::FromProvider | Way::ByProvider => {
                    format!("{} signed out at its provider", id.masked())
                }
            };
            self.audit(Action::TicketGrantingTicketDestroyed, who, what);
        }
        if let Some(login) = principal
            .as_ref()
            .map(|user| &user.login)
            .filter(|login| login.family.is_some())
        {
            self.end_siblings(login.family_alias(id.key())).await;
        }
        let partial = (ended.existed || is_unplaced) && ended.missing > 0;
        let end = SessionEnd {
            principal: principal.clone(),
            visited: ended.visited,
            partial: ended.missing > 0,
            asked_by,
            ..self.session_end(id, Reason::Logout)
        };
        let left = match way {
            Way::Browser | Way::FromProvider => self.sso.slo.tell_with_browser(end).await,
            Way::Program | Way::ByProvider => {
                self.sso.slo.tell(end);
                ForBrowser::default()
            }
        };
        let mut outcome = Outcome {
            had_session: ended.existed,
            partial,
            untold: left.untold,
            receipt: left.receipt,
            front: left.front,
            ..Outcome::default()
        };
        if let Some(person) = principal.filter(|_| way == Way::Browser) {
            Box::pin(self.leave_provider(&person, &mut outcome)).await;
        }
        Ok(outcome)
    }

    /// Two tabs may have replaced one session at once. The browser has lost the cookie of one successor, which would keep
    /// tokens alive after the logout.
    async fn end_siblings(&self, family: String) {
        for id in self.sso.tickets.sessions_with_aliases(&[family]) {
            if let Found::Live(sibling) | Found::Idle(sibling) = self.sso.tickets.session(&id).await
            {
                end_other_session(
                    self,
                    *sibling,
                    Reason::Logout,
                    "ended with another session of its browser",
                )
                .await;
            }
        }
    }

    /// The end of a session by this request, without its applications.
    pub(super) fn session_end(&self, id: &TicketId, reason: Reason) -> SessionEnd {
        SessionEnd {
            key: id.key(),
            masked: id.masked(),
            principal: None,
            visited: Vec::new(),
            partial: false,
            reason,
            by: By {
                actor: None,
                client: self.client.client.address,
                request: Some(self.client.request_id.clone()),
            },
            asked_by: None,
        }
    }

    /// The page that asks whether somebody wants to sign out. Its form goes to `/logout` with the parameters of `query`.
    pub fn ask_whether_to_sign_out(&self, query: Option<&str>) -> Response {
        let (proof, cookie) = self.new_proof().unzip();
        let asked = query.unwrap_or_default().split('&');
        let asked = asked.filter(|pair| !pair.is_empty() && pair.split('=').next() != Some(PROOF));
        let pairs: Vec<&str> = asked.chain(proof.as_deref()).collect();
        let action = match pairs.as_slice() {
            [] => format!("{}{LOGOUT}", self.sso.prefix()),
            pairs => format!("{}{LOGOUT}?{}", self.sso.prefix(), pairs.join("&")),
        };
        let needs = Needs {
            leads_anywhere: true,
            ..Needs::default()
        };
        let mut response = self.page(StatusCode::OK, &Page::SignOut { action }, &needs);
        set_cookie(&mut response, cookie);
        response
    }

    /// A parameter and the cookie that confirms it, for an older browser.
    fn new_proof(&self) -> Option<(String, HeaderValue)> {
        if !proof::may_need(self.headers, false) {
            return None;
        }
        let number: [u8; 16] = self.sso.rng.bytes();
        let written = format!("{:032x}", u128::from_be_bytes(number));
        let cookie = proof::cookie(&written)?;
        Some((format!("{PROOF}={written}"), cookie))
    }

    /// The same page for a logout that an application wants, but has not proven to want. After a "yes", the browser ends at
    /// `last`, and all applications are told but `application`.
    pub fn ask_for_application(
        &self,
        application: Option<&str>,
        last: Option<Last>,
    ) -> Option<Response> {
        let (ring, nonce) = (self.sso.tickets.keyring(), self.sso.nonce());
        // A text in any case, as older nodes read it. No address is empty.
        let text = serde_json::to_vec(&(application.unwrap_or_default(), last)).ok()?;
        let sealed = SealedValue::seal(&ring, Purpose::LoginFlow, CONTEXT, nonce, &text).ok()?;
        let query = format!("{ASKED_BY}={}", sealed.to_text());
        Some(self.ask_whether_to_sign_out(Some(&query)))
    }

    /// The application that [asked](Self::ask_for_application), and where the browser ends.
    pub fn asked_by(&self, query: Option<&str>) -> Option<(String, Option<Last>)> {
        let mut pairs = query?.split('&');
        let sealed = pairs.find_map(|pair| pair.strip_prefix(ASKED_BY)?.strip_prefix('='))?;
        let sealed = SealedValue::from_text(sealed).ok()?;
        let opened = sealed.open(&self.sso.tickets.keyring(), Purpose::LoginFlow, CONTEXT);
        serde_json::from_slice(&opened.ok()?.plaintext).ok()
    }

    /// The page after signing out. It has a link to `continue_url`.
    pub(crate) fn signed_out(&self, outcome: Outcome, continue_url: Option<String>) -> Response {
        let urls = outcome.front.iter().map(|notice| notice.url.clone());
        let framed = outcome.front.iter().filter(|notice| notice.framed);
        let needs = Needs {
            // Templates that know no frames load all of them as pictures.
            fetched: urls.collect(),
            framed: framed.map(|notice| notice.url.clone()).collect(),
            script: continue_url.is_some(),
            ..Needs::default()
        };
        let told = outcome.front.into_iter().map(|notice| ToldByBrowser {
            name: notice.name,
            url: notice.url,
            framed: notice.framed,
        });
        let page = Page::SignedOut(Box::new(SignedOutPage {
            had_session: outcome.had_session,
            partial: outcome.partial,
            confirmed: outcome.confirmed,
            applications: told.collect(),
            visited: outcome.visited,
            continue_url,
            upstream: outcome.upstream,
        }));
        self.page(StatusCode::OK, &page, &needs)
    }
}
