//! A request for a login, after it was checked: sealed into a token that the browser carries through the login page.
//!
//! Any node opens it. It contains no credential: whoever has it gets a response for the user who logs in, and only at
//! the address that the metadata of the service names. It ends when the login page would.

use std::sync::Arc;

use axum::response::Response;
use castor_proto::ids::WallMs;
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::SealedValue;
use castor_saml::metadata::Wish;
use castor_user::UserName;
use serde::{Deserialize, Serialize};

use crate::Saml;
use crate::answer::SamlResponder;
use crate::application::Application;
use crate::checks::record_malformed;
use crate::keys::NoKey;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::contexts::PASSWORD_PROTECTED;
use castor_services::user_view::UserView;
use castor_sso::consents::Disclosure;
use castor_sso::gate::IssuedTicket;
use castor_sso::sign_in::front_logout::LogoutHop;
use castor_sso::sign_in::request::RequestContext;
use castor_sso::sign_in::target::{LoginRefusal, NoTicket, Onward, Protocol, Target};
use castor_web::flow::FlowState;
use castor_web::pages::{ErrorKind, ServiceInfo};

/// What stands before the token in `service`.
const SERVICE: &str = "castor://saml?";
const CONTEXT: &[u8] = b"saml request";
const TOO_OLD: &str = "the login request has expired; open the application again";
/// How far the clock of the node that sealed the request may be ahead, in milliseconds.
const AHEAD_MS: u64 = 60_000;

/// A request that was checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The entity id of the service.
    #[serde(rename = "a")]
    pub(crate) application: String,
    /// Where the response goes.
    #[serde(rename = "c")]
    pub(crate) consumer: String,
    /// The id of the request; `None` if Castor's own page began.
    #[serde(rename = "i", default, skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    /// What the service gets back unchanged.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub(crate) relay_state: Option<String>,
    /// The format of the name that it wants.
    #[serde(rename = "f")]
    pub(crate) name_format: String,
    /// The classes of ways to log in that the service accepts, the preferred one first; empty if it names none.
    #[serde(rename = "l", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) contexts: Vec<String>,
    /// On whose behalf it asks, as far as the request was signed and a policy cares.
    #[serde(rename = "q", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) requesters: Vec<String>,
    /// Its `AttributeConsumingServiceIndex`.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub(crate) attribute_set: Option<u16>,
    /// Whether nobody may be asked anything.
    #[serde(rename = "p", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) passive: bool,
    /// Whether a session is not enough.
    #[serde(rename = "n", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) force: bool,
    /// Whether a session is enough only if it began after the request: a user has typed the password for it, and reads a page.
    #[serde(rename = "s", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_forced: bool,
    /// When it was checked.
    #[serde(rename = "t")]
    pub(crate) received: u64,
}

impl Request {
    /// The request as the parameters of the login page; `None` if it is too long.
    pub(crate) fn into_flow(self, context: &RequestContext<'_>) -> Option<FlowState> {
        let tickets = &context.sso.replica;
        let mut value = serde_json::to_value(&self).ok()?;
        // A node of the release before may go on with the request, and would claim this in its response.
        value["k"] = PASSWORD_PROTECTED.into();
        let text = serde_json::to_vec(&value).ok()?;
        let (ring, nonce) = (tickets.keyring(), context.sso.nonce());
        let sealed = SealedValue::seal(&ring, Purpose::LoginFlow, CONTEXT, nonce, &text).ok()?;
        Some(FlowState {
            service: Some(format!("{SERVICE}{}", sealed.to_text())),
            renew: self.force,
            ..FlowState::default()
        })
    }

    fn open(token: &str, context: &RequestContext<'_>) -> Option<Self> {
        let tickets = &context.sso.replica;
        let sealed = SealedValue::from_text(token).ok()?;
        let opened = sealed.open(&tickets.keyring(), Purpose::LoginFlow, CONTEXT);
        serde_json::from_slice(&opened.ok()?.plaintext).ok()
    }

    /// Whether it is enough that a user typed the password at this time.
    fn takes(&self, typed: WallMs) -> bool {
        !self.was_forced || typed >= self.received
    }

    /// The same request before the password is typed for it, or afterwards.
    fn forced(&self, context: &RequestContext<'_>, force: bool) -> Option<FlowState> {
        let request = Self {
            force,
            was_forced: !force,
            ..self.clone()
        };
        request.into_flow(context)
    }

    fn is_fresh(&self, context: &RequestContext<'_>) -> bool {
        let life = context.sso.config.load().web.login_flow_lifetime;
        let (now, from) = (context.sso.replica.now(), self.received);
        from <= now.saturating_add(AHEAD_MS) && now <= from.saturating_add(life.as_millis())
    }
}

impl Protocol for Saml {
    fn target(
        &self,
        context: &RequestContext<'_>,
        flow: &FlowState,
    ) -> Option<Result<Target, LoginRefusal>> {
        let token = flow.service.as_deref()?.strip_prefix(SERVICE)?;
        let Some(request) = Request::open(token, context) else {
            return Some(Err(LoginRefusal::Malformed(TOO_OLD.to_owned())));
        };
        if !request.is_fresh(context) {
            record_malformed(context, TOO_OLD, Some(&request.application));
            return Some(Err(LoginRefusal::Untrusted));
        }
        Some(self.target_of(context, request))
    }

    fn name_of(&self, context: &RequestContext<'_>, entity_id: &str) -> Option<String> {
        let providers = &self.inner.providers;
        let found = providers.known(&context.sso.services, entity_id, context.date());
        Some(
            Application::from(found.ok()?)
                .shown(&context.languages(), "")
                .name,
        )
    }

    fn stop(
        &self,
        context: &RequestContext<'_>,
        step: &str,
        is_partial: bool,
    ) -> Option<LogoutHop> {
        self.write_step(context, step, is_partial)
    }
}

impl Saml {
    /// The service of a request, with its definition and metadata as they are now.
    fn target_of(
        &self,
        context: &RequestContext<'_>,
        request: Request,
    ) -> Result<Target, LoginRefusal> {
        let application = self.application(context, &request.application)?;
        let wish = Wish {
            url: Some(&request.consumer),
            ..Wish::default()
        };
        if application.provider.consumer(wish).is_err() {
            return Err(context.not_registered(&request.consumer));
        }
        let keys = self.inner.keys.load();
        if keys.signing(&application.terms.signing).is_none() {
            // Nobody shall type a password for nothing.
            let why = Why::new(Reason::NoSamlResponse, Some(&request.application));
            context.audit_refusal(Action::SamlResponseFailed, None, NoKey.to_string(), why);
            return Err(LoginRefusal::NotSetUp);
        }
        Ok(self.answer_to(application, request).into_target())
    }
}

impl SamlResponder {
    /// The service, as the login page and the tickets know it.
    pub(crate) fn into_target(self) -> Target {
        Target {
            address: self.application.address(&self.request.name_format),
            registered: self.request.apply_demands(&self.application.registered),
            renew: self.request.force,
            onward: Arc::new(self),
        }
    }
}

impl Onward for SamlResponder {
    fn send(&self, context: &RequestContext<'_>, ticket: &IssuedTicket<'_>) -> Response {
        if self
            .request
            .takes(ticket.authorized.authenticated_at().unwrap_or(0))
        {
            return self.assert(context, &ticket.authorized);
        }
        // The address of the page has come to a browser with an older session.
        match self.request.forced(context, true) {
            Some(flow) => context.redirect(&context.login_page(&flow)),
            None => context.error(ErrorKind::Request),
        }
    }

    fn find_namesake(&self, context: &RequestContext<'_>, user: &UserName) -> Option<String> {
        let entity_id = &self.application.provider.entity_id;
        self.saml
            .find_namesake(&context.sso.config.load(), entity_id, user)
    }

    fn discloses(
        &self,
        context: &RequestContext<'_>,
        user: UserView<'_>,
        typed: WallMs,
    ) -> Option<Disclosure> {
        self.request
            .takes(typed)
            .then(|| self.notice(context, user))?
    }

    fn recipient(&self, context: &RequestContext<'_>) -> Option<(ServiceInfo, &str)> {
        let consumer = self.request.consumer.as_str();
        Some((
            self.application.shown(&context.languages(), consumer),
            consumer,
        ))
    }

    fn after_password(&self, context: &RequestContext<'_>) -> Option<FlowState> {
        self.request
            .force
            .then(|| self.request.forced(context, false))?
    }

    fn send_back(&self, context: &RequestContext<'_>, _: NoTicket) -> Response {
        self.not_passive(context)
    }
}
