//! `/idp/profile/SAML2/…/SSO`: takes a request for a login, and goes on with the session or at the login page.
//!
//! Until a request is [checked](crate::checks), every refusal is a page of Castor: a stranger must not be able to send users
//! anywhere.

use axum::Extension;
use axum::response::Response;
use castor_saml::binding::{self, Kind, redirect::Received};
use castor_saml::message::AuthnRequest;
use castor_saml::metadata::Wish;
use castor_saml::xml::{Limits, read};
use http::StatusCode;

use crate::Saml;
use crate::checks::record_forgery;
use crate::checks::refuse_message;
use crate::checks::{CheckedRequest, ReceivedRequest, sender};
use crate::request::Request;
use castor_sso::sign_in::login::warn::Consent;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_sso::sign_in::target::LoginRefusal;
use castor_web::cookies::Presented;
use castor_web::form::{self, Form, FormError};
use castor_web::paths::LOGIN;

/// Answers `GET …/Redirect/SSO`.
pub(crate) async fn redirect(Extension(saml): Extension<Saml>, received: HttpRequest) -> Response {
    let context = received.context();
    let query = received.head.uri.query().unwrap_or_default();
    let received = match binding::redirect::decode(query) {
        Ok(received) => received,
        Err(error) => {
            let message = binding::redirect::message(query).unwrap_or_default();
            return refuse_malformed(&context, &error.to_string(), &message);
        }
    };
    saml.answer_request(&context, &received).await
}

/// Answers `POST …/POST/SSO` and `POST …/POST-SimpleSign/SSO`. The signature may be inside the message or beside it.
pub(crate) async fn post(Extension(saml): Extension<Saml>, mut received: HttpRequest) -> Response {
    let body = received.take_body();
    let context = received.context();
    match read_post(&context, body).await {
        Ok(received) => saml.answer_request(&context, &received).await,
        Err(refusal) => *refusal,
    }
}

/// Answers `GET …/Unsolicited/SSO`: Castor's side begins, for services that cannot.
pub(crate) async fn unsolicited(
    Extension(saml): Extension<Saml>,
    received: HttpRequest,
) -> Response {
    let context = received.context();
    let query = match received.query() {
        Ok(query) => query,
        Err(error) => return refuse_malformed(&context, &error.to_string(), b""),
    };
    if let Ok(Some(entity_id)) = parameter(&query, "providerId")
        && saml.inner.providers.can_ask()
    {
        let wish = Wish {
            url: parameter(&query, "shire").ok().flatten(),
            ..Wish::default()
        };
        let fits = |known: &castor_metadata::Application| known.provider.consumer(wish).is_ok();
        let (services, now) = (&context.sso.services, context.date());
        saml.inner
            .providers
            .ask_for(services, entity_id, now, fits)
            .await;
    }
    let sender = query.one("providerId").ok().flatten();
    saml.continue_login(&context, saml.begin(&context, &query), sender)
        .await
}

/// A parameter of a link without the blanks around it.
fn parameter<'a>(query: &'a Form, name: &'static str) -> Result<Option<&'a str>, FormError> {
    Ok(query
        .one(name)?
        .map(str::trim)
        .filter(|value| !value.is_empty()))
}

/// A message that cannot be read, or not be accepted, whoever wrote it.
pub(crate) fn malformed(says: &dyn std::fmt::Display) -> LoginRefusal {
    LoginRefusal::Malformed(format!("SAML: {says}"))
}

/// Refuses a message that cannot be read.
pub(crate) fn refuse_malformed(
    context: &RequestContext<'_>,
    says: &str,
    message: &[u8],
) -> Response {
    refuse_message(context, &malformed(&says), sender(message).as_deref())
}

/// The message in a posted form.
pub(crate) async fn read_post(
    context: &RequestContext<'_>,
    body: axum::body::Body,
) -> Result<Received, Box<Response>> {
    let limit = context.sso.config.load().http.max_body.0;
    let Some(body) = form::read_body(body, limit).await else {
        let mut refusal = refuse_malformed(context, "the form is longer than http.max_body", b"");
        *refusal.status_mut() = StatusCode::PAYLOAD_TOO_LARGE;
        return Err(Box::new(refusal));
    };
    let read = || {
        let form = Form::parse(&body).map_err(|error| error.to_string())?;
        let field = |name| form.one(name).map_err(|error| error.to_string());
        let (kind, text) = match (field("SAMLRequest")?, field("SAMLResponse")?) {
            (Some(text), None) => (Kind::Request, text),
            (None, Some(text)) => (Kind::Response, text),
            _ => return Err("either SAMLRequest or SAMLResponse is required".to_owned()),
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
    read().map_err(|says| {
        Box::new(refuse_malformed(
            context,
            &says,
            &message().unwrap_or_default(),
        ))
    })
}

impl Saml {
    async fn answer_request(&self, context: &RequestContext<'_>, received: &Received) -> Response {
        if received.kind != Kind::Request {
            let says = "expected SAMLRequest, not SAMLResponse";
            return refuse_malformed(context, says, &received.message);
        }
        let root = match read(&received.message, &Limits::MESSAGE) {
            Ok(root) => root,
            Err(error) => return refuse_malformed(context, &error.to_string(), &received.message),
        };
        let asked = ReceivedRequest {
            message: &root,
            signature: received.signature.as_ref(),
            relay_state: received.relay_state.as_deref(),
            by_client: false,
        };
        self.fetch_sender_metadata(context, &asked).await;
        let sender = sender(&received.message);
        self.continue_login(context, self.check(context, &asked), sender.as_deref())
            .await
    }

    /// Looks for the metadata of the service that wrote a request, if the cluster has not met it yet.
    pub(crate) async fn fetch_sender_metadata(
        &self,
        context: &RequestContext<'_>,
        asked: &ReceivedRequest<'_>,
    ) {
        let providers = &self.inner.providers;
        if providers.can_ask()
            && let Ok(request) = AuthnRequest::read(asked.message)
        {
            let (services, now) = (&context.sso.services, context.date());
            let fits = |known: &castor_metadata::Application| asked.fits(&request, known);
            providers
                .ask_for(services, &request.header.issuer, now, fits)
                .await;
        }
    }

    /// Answers with the session of the browser, or at the login page.
    async fn continue_login(
        &self,
        context: &RequestContext<'_>,
        checked: Result<CheckedRequest, LoginRefusal>,
        sender: Option<&str>,
    ) -> Response {
        let request = match checked {
            Ok(CheckedRequest {
                answer,
                refused: None,
            }) => answer.request,
            Ok(CheckedRequest {
                answer,
                refused: Some(status),
            }) => return answer.refuse(context, status),
            Err(refused) => return refuse_message(context, &refused, sender),
        };
        let passive = request.passive;
        let Some(flow) = request.into_flow(context) else {
            let refused = malformed(&"the request is too long");
            return refuse_message(context, &refused, sender);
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

    /// A login that a link to Castor begins.
    fn begin(
        &self,
        context: &RequestContext<'_>,
        query: &Form,
    ) -> Result<CheckedRequest, LoginRefusal> {
        let Some(entity_id) = parameter(query, "providerId")? else {
            return Err(LoginRefusal::Malformed(
                "SAML: providerId is missing".to_owned(),
            ));
        };
        let application = self.application(context, entity_id)?;
        let wish = Wish {
            url: parameter(query, "shire")?,
            ..Wish::default()
        };
        let consumer = application.provider.consumer(wish);
        let consumer = consumer.map_err(|error| record_forgery(context, &application, &error))?;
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
            attribute_set: None,
            passive: false,
            force: false,
            was_forced: false,
            received: context.sso.replica.now(),
        };
        Ok(CheckedRequest {
            answer: self.answer_to(application, request),
            refused: None,
        })
    }
}
