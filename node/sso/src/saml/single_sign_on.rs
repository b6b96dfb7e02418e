//! `/idp/profile/SAML2/…/SSO`: takes a request for a sign-in, and goes on with the session or at the login page.
//!
//! Until a request is [checked](super::checks), every refusal is a page of Castor: a stranger must not be able to send people
//! anywhere.

use axum::Extension;
use axum::response::Response;
use castor_saml::binding::{self, Kind, redirect::Received};
use castor_saml::message::AuthnRequest;
use castor_saml::metadata::Wish;
use castor_saml::xml::{Limits, read};
use http::StatusCode;

use super::Saml;
use super::checks::{Checked, ReceivedRequest, sender};
use super::request::Request;
use crate::sign_in::login::warn::Consent;
use crate::sign_in::request::{HttpRequest, RequestContext};
use crate::sign_in::target::LoginRefusal;
use castor_web::cookies::Presented;
use castor_web::form::{self, Form};
use castor_web::paths::LOGIN;

/// Answers `GET …/Redirect/SSO`.
pub(crate) async fn redirect(Extension(saml): Extension<Saml>, received: HttpRequest) -> Response {
    let context = received.context();
    let query = received.head.uri.query().unwrap_or_default();
    let received = match binding::redirect::decode(query) {
        Ok(received) => received,
        Err(error) => {
            let message = binding::redirect::message(query).unwrap_or_default();
            return context.malformed(&error.to_string(), &message);
        }
    };
    saml.answer_request(&context, &received).await
}

/// Answers `POST …/POST/SSO` and `POST …/POST-SimpleSign/SSO`. The signature may be inside the message or beside it.
pub(crate) async fn post(Extension(saml): Extension<Saml>, mut received: HttpRequest) -> Response {
    let body = received.take_body();
    let context = received.context();
    match context.posted(body).await {
        Ok(received) => saml.answer_request(&context, &received).await,
        Err(refusal) => *refusal,
    }
}

/// Answers `GET …/Unsolicited/SSO`: Castor's side begins, for applications that cannot.
pub(crate) async fn unsolicited(
    Extension(saml): Extension<Saml>,
    received: HttpRequest,
) -> Response {
    let context = received.context();
    let query = match received.query() {
        Ok(query) => query,
        Err(error) => return context.malformed(&error.to_string(), b""),
    };
    if let Ok(Some(entity_id)) = query.one("providerId")
        && saml.inner.providers.can_ask()
    {
        let wish = Wish {
            url: query.one("shire").ok().flatten(),
            ..Wish::default()
        };
        let fits = |known: &castor_metadata::Application| known.provider.consumer(wish).is_ok();
        let (services, now) = (&context.sso.services, context.now());
        saml.inner
            .providers
            .ask_for(services, entity_id, now, fits)
            .await;
    }
    let sender = query.one("providerId").ok().flatten();
    saml.go_on(&context, saml.begin(&context, &query), sender)
        .await
}

/// A message that cannot be read, or not be accepted, whoever wrote it.
pub(super) fn malformed(says: &dyn std::fmt::Display) -> LoginRefusal {
    LoginRefusal::Malformed(format!("SAML: {says}"))
}

impl RequestContext<'_> {
    /// Refuses a message that cannot be read.
    pub(super) fn malformed(&self, says: &str, message: &[u8]) -> Response {
        self.refuse_message(&malformed(&says), sender(message).as_deref())
    }

    /// The message in a posted form.
    pub(super) async fn posted(&self, body: axum::body::Body) -> Result<Received, Box<Response>> {
        let limit = self.sso.config.load().http.max_body.0;
        let Some(body) = form::read_body(body, limit).await else {
            let mut refusal = self.malformed("the form is longer than http.max_body", b"");
            *refusal.status_mut() = StatusCode::PAYLOAD_TOO_LARGE;
            return Err(Box::new(refusal));
        };
        let read = || {
            let form = Form::parse(&body).map_err(|error| error.to_string())?;
            let field = |name| form.one(name).map_err(|error| error.to_string());
            let (kind, text) = match (field("SAMLRequest")?, field("SAMLResponse")?) {
                (Some(text), None) => (Kind::Request, text),
                (None, Some(text)) => (Kind::Response, text),
                _ => return Err("one of SAMLRequest and SAMLResponse must be there".to_owned()),
            };
            let relay_state = field("RelayState")?;
            let beside = (field("SigAlg")?, field("Signature")?);
            let message = binding::post::decode(kind, text, relay_state);
            let message = message.map_err(|error| error.to_string())?;
            let signature = binding::post::signature(kind, &message, relay_state, beside);
            Ok(Received {
                kind,
                relay_state: relay_state.map(str::to_owned),
                signature: signature.map_err(|error| error.to_string())?,
                message,
            })
        };
        let message = || {
            let form = Form::parse(&body).ok()?;
            let text = form.one(Kind::Request.parameter()).ok()??;
            binding::post::decode(Kind::Request, text, None).ok()
        };
        read().map_err(|says| Box::new(self.malformed(&says, &message().unwrap_or_default())))
    }
}

impl Saml {
    async fn answer_request(&self, context: &RequestContext<'_>, received: &Received) -> Response {
        if received.kind != Kind::Request {
            let says = "a response came where a request belongs";
            return context.malformed(says, &received.message);
        }
        let root = match read(&received.message, &Limits::MESSAGE) {
            Ok(root) => root,
            Err(error) => return context.malformed(&error.to_string(), &received.message),
        };
        let asked = ReceivedRequest {
            message: &root,
            signature: received.signature.as_ref(),
            relay_state: received.relay_state.as_deref(),
            by_client: false,
        };
        self.meet_sender(context, &asked).await;
        let sender = sender(&received.message);
        self.go_on(context, self.check(context, &asked), sender.as_deref())
            .await
    }

    /// Looks for the metadata of the application that wrote a request, if the cluster has not met it yet.
    pub(super) async fn meet_sender(
        &self,
        context: &RequestContext<'_>,
        asked: &ReceivedRequest<'_>,
    ) {
        let providers = &self.inner.providers;
        if providers.can_ask()
            && let Ok(request) = AuthnRequest::read(asked.message)
        {
            let (services, now) = (&context.sso.services, context.now());
            let fits = |known: &castor_metadata::Application| asked.fits(&request, known);
            providers
                .ask_for(services, &request.header.issuer, now, fits)
                .await;
        }
    }

    /// Answers with the session of the browser, or at the login page.
    async fn go_on(
        &self,
        context: &RequestContext<'_>,
        checked: Result<Checked, LoginRefusal>,
        sender: Option<&str>,
    ) -> Response {
        let request = match checked {
            Ok(Checked {
                answer,
                refused: None,
            }) => answer.request,
            Ok(Checked {
                answer,
                refused: Some(status),
            }) => return answer.refuse(context, status),
            Err(refused) => return context.refuse_message(&refused, sender),
        };
        let passive = request.passive;
        let Some(flow) = request.into_flow(context) else {
            let refused = malformed(&"the request is too long");
            return context.refuse_message(&refused, sender);
        };
        if matches!(context.presented(), Presented::Session { .. }) && !flow.renew {
            return match context.asked(flow, passive) {
                Ok(asked) => context.by_cookie(&asked, Consent::NotAsked).await,
                Err(refused) => context.refuse(&refused),
            };
        }
        // Browsers may keep the cookie back when another site posts a form, or for a path outside the prefix. They send it
        // to the login page.
        let service = form::encode(flow.service.as_deref().unwrap_or_default());
        let gateway = if passive { "&gateway=true" } else { "" };
        context.redirect(&format!(
            "{}{LOGIN}?service={service}{gateway}",
            context.sso.prefix()
        ))
    }

    /// A sign-in that a link to Castor begins.
    fn begin(&self, context: &RequestContext<'_>, query: &Form) -> Result<Checked, LoginRefusal> {
        let Some(entity_id) = query.one("providerId")? else {
            return Err(LoginRefusal::Malformed(
                "SAML: providerId is missing".to_owned(),
            ));
        };
        let application = self.application(context, entity_id)?;
        let wish = Wish {
            url: query.one("shire")?,
            ..Wish::default()
        };
        let consumer = application.provider.consumer(wish);
        let consumer = consumer.map_err(|error| context.forged(&application, &error))?;
        let relay_state = query.one("target")?.map(str::to_owned);
        if relay_state
            .as_ref()
            .is_some_and(|state| state.len() > binding::RELAY_STATE_MAX)
        {
            return Err(LoginRefusal::Malformed(
                "SAML: target is too long".to_owned(),
            ));
        }
        let request = Request {
            application: entity_id.to_owned(),
            consumer: consumer.location.clone(),
            id: None,
            relay_state,
            name_format: application.name_format(None).unwrap_or_default(),
            contexts: Vec::new(),
            requesters: Vec::new(),
            passive: false,
            force: false,
            was_forced: false,
            received: context.sso.tickets.now(),
        };
        Ok(Checked {
            answer: self.answer_to(application, request),
            refused: None,
        })
    }
}
