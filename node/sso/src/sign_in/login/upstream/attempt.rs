//! Sends somebody to a provider. A ticket keeps the attempt meanwhile, which any node can take, once. Its id is the state that
//! comes back with the answer, and a cookie binds it to the browser.

use std::time::Duration;

use axum::response::Response;
use castor_proto::ticket::{TicketId, Tst};
use castor_upstream::{Cause, Failure, Hop, Provider, Request};
use serde::{Deserialize, Serialize};

use super::super::attempt::{ATTEMPT_COOKIE, attempt_cookie, digest};
use super::super::warn::Consent;
use super::super::{LoginRequest, asked_by_query};
use super::ways;
use super::{KNOWN_AS, OTHER_ACCOUNT};
use crate::sign_in::gate;
use crate::sign_in::request::{ClientInfo, RequestContext, set_cookie};
use castor_cluster::tickets::{Found, Session, TicketError};
use castor_user::User;
use castor_util::words::hexadecimal;
use castor_web::flow::FlowState;
use castor_web::language::Tag;
use castor_web::{cookies, form};

/// How long somebody can stay at the provider.
const LIFE: Duration = Duration::from_secs(20 * 60);
/// How long the second request of a double click waits for the session of the first, and how old that may be.
const CLICK_WAIT: Duration = Duration::from_secs(4);
const CLICK_AGE_MAX_MS: u64 = 5_000;
/// Ends the state of an attempt that Castor has begun by itself. It is not in the ticket, which may be what gets lost.
const AGAIN: &str = "_again";
/// The cookie with a copy of what the latest attempt was for, and its longest value in bytes. It leads to the application if the
/// ticket is gone: that ends with the processes that keep it, as in an upgrade.
const SPARE: &str = "__Host-CASAWAY";
const SPARE_MAX: usize = 2048;
const SPARE_LIFE_S: u32 = 3600;
/// The parameter of a link for `castor accounts test --upstream`, and the most characters of its value.
const TRIAL: &str = "trial";
const TRIAL_MAX: usize = 64;

/// A sign-in whose person is at a provider.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Attempt {
    pub(super) provider: String,
    pub(super) request: Request,
    /// The provider was asked for a second factor, in this attempt or the one before.
    pub(super) has_demanded: bool,
    /// Nobody is signed in; the command that knows this id shows the result.
    pub(super) trial: Option<String>,
    /// The sealed parameters of the login request, and those that are not in them.
    flow: String,
    locale: Option<String>,
    authn_method: Option<String>,
    /// Digest of the cookie.
    browser: String,
    /// It follows one that was lost.
    #[serde(skip)]
    pub(super) is_again: bool,
}

impl Attempt {
    /// The attempt after one with this state, of which nothing is left.
    pub(super) fn lost(state: Option<&str>) -> Self {
        Self {
            is_again: state.is_some_and(|state| state.ends_with(AGAIN)),
            ..Self::default()
        }
    }

    /// The attempt of a login that goes back to its provider.
    pub(super) fn with_request(request: Request, has_demanded: bool) -> Self {
        Self {
            request,
            has_demanded,
            ..Self::default()
        }
    }

    /// The client with the parameters that it had at the begin.
    pub(super) fn client(&self, now: &ClientInfo) -> ClientInfo {
        ClientInfo {
            locale: self.locale.as_deref().and_then(Tag::parse),
            authn_method: self.authn_method.clone(),
            ..now.clone()
        }
    }
}

impl RequestContext<'_> {
    /// Answers a link to a provider. Whoever has a session from there needs no other one.
    pub(super) async fn begin_at(&self, provider: &Provider, query: Option<&str>) -> Response {
        let asked = match asked_by_query(self, query) {
            Ok(asked) => asked,
            Err(refused) => return self.refuse(&refused),
        };
        if !self.is_offered(&asked, provider) {
            return self.form(&asked, None, "");
        }
        let trial = form::only(query.unwrap_or_default().as_bytes(), TRIAL);
        let trial = trial.filter(|id| id.len() <= TRIAL_MAX);
        let session = self.live_session().await;
        let is_from_there =
            |session: Session| session.tgt.principal.login.provider() == Some(provider.name());
        let is_enough = session.is_some_and(is_from_there) && !self.must_force(&asked, provider);
        let other_account =
            form::only(query.unwrap_or_default().as_bytes(), OTHER_ACCOUNT).is_some();
        if asked.gateway || is_enough && trial.is_none() && !other_account {
            return self.by_cookie(&asked, Consent::NotAsked).await;
        }
        let attempt = Attempt {
            trial,
            request: Request {
                other_account,
                ..Request::default()
            },
            ..Attempt::default()
        };
        self.send_to(provider, &asked, attempt).await
    }

    /// Sends somebody whose session lacks a second factor to their provider, if that can be asked for one.
    pub(in crate::sign_in::login) async fn step_up_there(
        &self,
        asked: &LoginRequest,
        session: &Session,
    ) -> Option<Response> {
        let person = self.principal_for_request(&session.tgt.principal);
        let provider = self.sso.upstreams.find(person.login.provider()?)?;
        let request = Request {
            contexts: self.demand(&provider, asked, &person)?,
            entity: self
                .remote_session(&person.login.upstream()?.logout)
                .and_then(|it| it.entity),
            ..Request::default()
        };
        let attempt = Attempt {
            request,
            has_demanded: true,
            ..Attempt::default()
        };
        Some(self.send_to(&provider, asked, attempt).await)
    }

    /// What the provider can be asked for, so that this person need not show Castor a factor. Whoever has one here uses that.
    pub(super) fn demand(
        &self,
        provider: &Provider,
        asked: &LoginRequest,
        person: &User,
    ) -> Option<Vec<String>> {
        let registered = asked.target.as_ref().map(|target| &*target.registered);
        let contexts = provider.contexts_for(&self.missing_factors(registered, person));
        (!contexts.is_empty() && !self.is_guarded(&person.name)).then_some(contexts)
    }

    /// Sends the browser to a provider. `attempt` has what stays of an earlier one.
    pub(super) async fn send_to(
        &self,
        provider: &Provider,
        asked: &LoginRequest,
        mut attempt: Attempt,
    ) -> Response {
        let cookie = self.attempt_value();
        if !attempt.has_demanded {
            let mut anybody = User::default();
            self.mark_exemption(&mut anybody);
            attempt.request.contexts = self.demand(provider, asked, &anybody).unwrap_or_default();
            attempt.has_demanded = !attempt.request.contexts.is_empty();
        }
        attempt.request.force |= self.must_force(asked, provider);
        attempt.request.secret = hexadecimal(&self.sso.rng.bytes::<32>());
        attempt.request.began = self.sso.tickets.date_now();
        attempt.provider = provider.name().to_owned();
        attempt.flow = self.sealed(&asked.flow).unwrap_or_default();
        attempt.locale = self
            .client
            .locale
            .as_ref()
            .map(|tag| tag.as_str().to_owned());
        attempt.authn_method.clone_from(&self.client.authn_method);
        attempt.browser = digest(&cookie);
        match self.keep_and_ask(provider, &mut attempt).await {
            Ok(hop) => {
                self.sso.upstreams.count_begun(provider);
                let mut response = self.hop(hop, &self.title_of(provider));
                set_cookie(&mut response, attempt_cookie(&cookie));
                set_cookie(&mut response, self.forget_signed_out());
                let spare = format!("{}.{}", digest(&attempt.request.state), attempt.flow);
                let spare = (spare.len() <= SPARE_MAX).then_some(spare);
                set_cookie(
                    &mut response,
                    spare.and_then(|it| ways::cookie(SPARE, &it, Some(SPARE_LIFE_S))),
                );
                response
            }
            Err(failure) => self.failed_at(provider, (asked, &attempt), failure, None),
        }
    }

    async fn keep_and_ask(
        &self,
        provider: &Provider,
        attempt: &mut Attempt,
    ) -> Result<Hop, Failure> {
        let tickets = &self.sso.tickets;
        if !tickets.is_read_by_all(KNOWN_AS) {
            return Err(Cause::NotNow.because("a node runs an older release; finish the upgrade"));
        }
        let text = serde_json::json!(attempt).to_string();
        if !self
            .sso
            .upstreams
            .starts()
            .begin(self.own_address(), text.len())
        {
            return Err(Cause::NotNow.because(
                "too many unfinished logins; if many users share the IP address, add it to \
                 authn.throttle.shared_addresses",
            ));
        }
        let state = Tst {
            subject: KNOWN_AS.to_owned(),
            properties: vec![(KNOWN_AS.to_owned(), text)],
        };
        let id = tickets.keep(state, LIFE).await;
        let id = id.map_err(|error| Cause::NotNow.because(error))?;
        let end = if attempt.is_again { AGAIN } else { "" };
        attempt.request.state = format!("{}{end}", id.as_str());
        let config = self.sso.config.load_full();
        provider.ask(&self.calls(&config), &attempt.request).await
    }

    /// The address of the client, unless many people share it.
    pub(super) fn own_address(&self) -> Option<std::net::IpAddr> {
        let shared = &self.sso.config.load().authn.throttle.shared_addresses;
        let address = self.client.client.address;
        address.filter(|address| !shared.iter().any(|one| one.contains(*address)))
    }

    /// Uses up the attempt with this state, and says whether it is that of this browser. Only the same request gets it again,
    /// if the reverse proxy sends it to a second node.
    pub(super) async fn take_attempt(
        &self,
        state: &str,
    ) -> Result<Option<(Attempt, bool)>, TicketError> {
        let Ok(id) = TicketId::parse(state.strip_suffix(AGAIN).unwrap_or(state)) else {
            return Ok(None);
        };
        let browser = cookies::values(self.headers, ATTEMPT_COOKIE)
            .next()
            .map(digest);
        let kept = self.take_state(&id, &self.client.request_id).await?;
        let kept = kept.filter(|kept| kept.subject == KNOWN_AS);
        let text = kept.and_then(|kept| kept.properties.into_iter().next());
        let attempt = text.and_then(|(_, text)| serde_json::from_str::<Attempt>(&text).ok());
        Ok(attempt.map(|mut attempt| {
            attempt.request.state = state.to_owned();
            attempt.is_again = state.ends_with(AGAIN);
            let is_own = browser.as_ref() == Some(&attempt.browser);
            (attempt, is_own)
        }))
    }

    /// The alias of the session that this browser's answer with this state creates.
    pub(super) fn alias_of_attempt(&self, provider: &Provider, state: &str) -> Option<String> {
        let browser = cookies::values(self.headers, ATTEMPT_COOKIE).next()?;
        Some(provider.alias(&["attempt", state, browser]))
    }

    /// The session that the first request of a double click creates. The browser has dropped that response, and its cookie.
    pub(super) async fn await_first_click(
        &self,
        provider: &Provider,
        state: &str,
    ) -> Option<Session> {
        let (tickets, aliases) = (&self.sso.tickets, [self.alias_of_attempt(provider, state)?]);
        let appears = async {
            loop {
                if let Some(id) = tickets.sessions_with_aliases(&aliases).pop() {
                    return id;
                }
                // The session may come from any node, and the store announces no arrivals.
                tokio::time::sleep(CLICK_WAIT / 100).await;
            }
        };
        let id = tokio::time::timeout(CLICK_WAIT, appears).await.ok()?;
        match gate::look_up(self, &id).await {
            Found::Live(session) if tickets.now() <= session.created + CLICK_AGE_MAX_MS => {
                Some(*session)
            }
            _ => None,
        }
    }

    /// The parameters of the login request with which an attempt began.
    pub(super) fn flow_of_attempt(&self, attempt: &Attempt) -> FlowState {
        self.opened_flow(&attempt.flow).unwrap_or_default()
    }

    /// The same for an attempt that is lost, if it was the latest of this browser.
    pub(super) fn spare_flow(&self, state: &str) -> Option<FlowState> {
        let spare = cookies::values(self.headers, SPARE).next()?;
        let (_, flow) = spare
            .split_once('.')
            .filter(|(of, _)| *of == digest(state))?;
        self.opened_flow(flow)
    }

    pub(super) fn forget_spare_flow(&self) -> Option<http::HeaderValue> {
        self.forget(SPARE)
    }

    fn opened_flow(&self, sealed: &str) -> Option<FlowState> {
        let (tickets, life) = (&self.sso.tickets, u64::from(SPARE_LIFE_S) * 1000);
        FlowState::open(sealed, &tickets.keyring(), tickets.now(), life).ok()
    }
}
