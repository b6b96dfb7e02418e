//! The single sign-on endpoints, `/idp/profile/SAML2/…/SSO`.
//!
//! Until a request is [validated](crate::checks), errors are shown on an error page, so that the
//! endpoints are not open redirectors.

use axum::Extension;
use axum::response::Response;
use castor_saml::binding::{self, SamlMessageKind, redirect::DecodedMessage};
use castor_saml::message::AuthnRequest;
use castor_saml::metadata::RequestedAcs;
use castor_saml::xml::{XmlLimits, parse};
use http::StatusCode;

use crate::SamlIdp;
use crate::checks::audit_untrusted;
use crate::checks::reject_message;
use crate::checks::{CheckedRequest, ReceivedRequest, sniff_issuer};
use crate::request::PendingAuthnRequest;
use castor_sso::sign_in::login::{
    ConsentResponse, login_with_cookie, refuse_login, resolve_login_request,
};
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_sso::sign_in::target::LoginRefusal;
use castor_web::cookies::SessionCookie;
use castor_web::form::{self, Form, FormError};
use castor_web::paths::LOGIN;

/// Handles `GET …/Redirect/SSO`.
pub(crate) async fn redirect(
    Extension(idp): Extension<SamlIdp>,
    received: HttpRequest,
) -> Response {
    let context = received.context();
    let query = received.head.uri.query().unwrap_or_default();
    let received = match binding::redirect::decode(query) {
        Ok(received) => received,
        Err(error) => {
            let message = binding::redirect::extract_message(query).unwrap_or_default();
            return reject_malformed(&context, &error.to_string(), &message);
        }
    };
    idp.handle_authn_request(&context, &received).await
}

/// Handles `POST …/POST/SSO` and `POST …/POST-SimpleSign/SSO`. The signature may be enveloped or
/// detached.
pub(crate) async fn post(
    Extension(idp): Extension<SamlIdp>,
    mut received: HttpRequest,
) -> Response {
    let body = received.take_body();
    let context = received.context();
    match read_post(&context, body).await {
        Ok(received) => idp.handle_authn_request(&context, &received).await,
        Err(response) => *response,
    }
}

/// Handles `GET …/Unsolicited/SSO`: an IdP-initiated login, for SPs that cannot send a request.
pub(crate) async fn unsolicited(
    Extension(idp): Extension<SamlIdp>,
    request: HttpRequest,
) -> Response {
    let context = request.context();
    let query = match request.query() {
        Ok(query) => query,
        Err(error) => return reject_malformed(&context, &error.to_string(), b""),
    };
    if let Ok(Some(entity_id)) = trimmed_param(&query, "providerId")
        && idp.inner.resolver.has_mdq_source()
    {
        let acs = RequestedAcs {
            url: trimmed_param(&query, "shire").ok().flatten(),
            ..RequestedAcs::default()
        };
        let matches = |sp: &castor_metadata::ResolvedSp| sp.metadata.select_acs(acs).is_ok();
        let (services, now) = (&context.sso.services, context.wall_now());
        idp.inner
            .resolver
            .query_mdq(services, entity_id, now, matches)
            .await;
    }
    let sender = query.single("providerId").ok().flatten();
    idp.continue_login(&context, idp.check_unsolicited(&context, &query), sender)
        .await
}

/// An empty parameter is treated as absent.
fn trimmed_param<'a>(query: &'a Form, name: &'static str) -> Result<Option<&'a str>, FormError> {
    Ok(query
        .single(name)?
        .map(str::trim)
        .filter(|value| !value.is_empty()))
}

/// Builds the error for a message that is invalid, regardless of its sender.
pub(crate) fn malformed(reason: &dyn std::fmt::Display) -> LoginRefusal {
    LoginRefusal::Malformed(format!("SAML: {reason}"))
}

pub(crate) fn reject_malformed(
    context: &RequestContext<'_>,
    reason: &str,
    message: &[u8],
) -> Response {
    reject_message(
        context,
        &malformed(&reason),
        sniff_issuer(message).as_deref(),
    )
}

/// Decodes the message in a posted form.
pub(crate) async fn read_post(
    context: &RequestContext<'_>,
    body: axum::body::Body,
) -> Result<DecodedMessage, Box<Response>> {
    let limit = context.sso.config.load().http.max_body.0;
    let Some(body) = form::read_body(body, limit).await else {
        let mut response = reject_malformed(context, "the form is longer than http.max_body", b"");
        *response.status_mut() = StatusCode::PAYLOAD_TOO_LARGE;
        return Err(Box::new(response));
    };
    let decode = || {
        let form = Form::parse(&body).map_err(|error| error.to_string())?;
        let field = |name| form.single(name).map_err(|error| error.to_string());
        let (kind, text) = match (field("SAMLRequest")?, field("SAMLResponse")?) {
            (Some(text), None) => (SamlMessageKind::Request, text),
            (None, Some(text)) => (SamlMessageKind::Response, text),
            _ => return Err("either SAMLRequest or SAMLResponse is required".to_owned()),
        };
        let relay_state = field("RelayState")?;
        let (algorithm, value) = (field("SigAlg")?, field("Signature")?);
        let message = binding::post::decode(kind, text, relay_state);
        let message = message.map_err(|error| error.to_string())?;
        let signature =
            binding::post::parse_signature(kind, &message, relay_state, algorithm, value);
        Ok(DecodedMessage {
            kind,
            relay_state: relay_state.map(str::to_owned),
            signature: signature.map_err(|error| error.to_string())?,
            message,
        })
    };
    let message = || {
        let form = Form::parse(&body).ok()?;
        let text = form.single(SamlMessageKind::Request.parameter()).ok()??;
        binding::post::decode(SamlMessageKind::Request, text, None).ok()
    };
    decode().map_err(|reason| {
        Box::new(reject_malformed(
            context,
            &reason,
            &message().unwrap_or_default(),
        ))
    })
}

impl SamlIdp {
    async fn handle_authn_request(
        &self,
        context: &RequestContext<'_>,
        received: &DecodedMessage,
    ) -> Response {
        if received.kind != SamlMessageKind::Request {
            let reason = "expected SAMLRequest, not SAMLResponse";
            return reject_malformed(context, reason, &received.message);
        }
        let root = match parse(&received.message, &XmlLimits::MESSAGE) {
            Ok(root) => root,
            Err(error) => return reject_malformed(context, &error.to_string(), &received.message),
        };
        let request = ReceivedRequest {
            message: &root,
            signature: received.signature.as_ref(),
            relay_state: received.relay_state.as_deref(),
            is_ecp: false,
        };
        self.fetch_sender_metadata(context, &request).await;
        let sender = sniff_issuer(&received.message);
        self.continue_login(
            context,
            self.check_request(context, &request),
            sender.as_deref(),
        )
        .await
    }

    /// Looks up the request's issuer by MDQ, if the cluster has no matching metadata yet.
    pub(crate) async fn fetch_sender_metadata(
        &self,
        context: &RequestContext<'_>,
        received: &ReceivedRequest<'_>,
    ) {
        let resolver = &self.inner.resolver;
        if resolver.has_mdq_source()
            && let Ok(request) = AuthnRequest::parse(received.message)
        {
            let (services, now) = (&context.sso.services, context.wall_now());
            let matches =
                |sp: &castor_metadata::ResolvedSp| received.matches_metadata(&request, sp);
            resolver
                .query_mdq(services, &request.header.issuer, now, matches)
                .await;
        }
    }

    /// Uses the browser's SSO session if possible, and otherwise redirects to the login page.
    async fn continue_login(
        &self,
        context: &RequestContext<'_>,
        checked: Result<CheckedRequest, LoginRefusal>,
        sender: Option<&str>,
    ) -> Response {
        let request = match checked {
            Ok(CheckedRequest {
                responder,
                error_status: None,
            }) => responder.request,
            Ok(CheckedRequest {
                responder,
                error_status: Some(status),
            }) => return responder.send_error(context, status),
            Err(refusal) => return reject_message(context, &refusal, sender),
        };
        let passive = request.passive;
        let Some(flow) = request.into_flow(context) else {
            let refusal = malformed(&"the request is too long");
            return reject_message(context, &refusal, sender);
        };
        if matches!(context.read_session_cookie(), SessionCookie::Session { .. }) && !flow.renew {
            return match resolve_login_request(context, flow, passive) {
                Ok(login) => login_with_cookie(context, &login, ConsentResponse::NotPrompted).await,
                Err(refusal) => refuse_login(context, &refusal),
            };
        }
        // Browsers may withhold the cookie from a cross-site POST, or from a path outside the
        // prefix, but they send it to the login page.
        let service = form::encode(flow.service.as_deref().unwrap_or_default());
        let gateway = if passive { "&gateway=true" } else { "" };
        context.redirect(&format!(
            "{}{LOGIN}?service={service}{gateway}",
            context.sso.prefix()
        ))
    }

    /// Validates the parameters of an IdP-initiated login.
    fn check_unsolicited(
        &self,
        context: &RequestContext<'_>,
        query: &Form,
    ) -> Result<CheckedRequest, LoginRefusal> {
        let Some(entity_id) = trimmed_param(query, "providerId")? else {
            return Err(LoginRefusal::Malformed(
                "SAML: providerId is missing".to_owned(),
            ));
        };
        let sp = self.find_sp(context, entity_id)?;
        let acs = RequestedAcs {
            url: trimmed_param(query, "shire")?,
            ..RequestedAcs::default()
        };
        let consumer = sp.metadata.select_acs(acs);
        let consumer = consumer.map_err(|error| audit_untrusted(context, &sp, &error))?;
        let relay_state = query.single("target")?.map(str::to_owned);
        if relay_state
            .as_ref()
            .is_some_and(|state| state.len() > binding::MAX_RELAY_STATE_BYTES)
        {
            return Err(LoginRefusal::Malformed(
                "SAML: target is too long".to_owned(),
            ));
        }
        let request = PendingAuthnRequest {
            entity_id: entity_id.to_owned(),
            acs_url: consumer.location.clone(),
            id: None,
            relay_state,
            name_id_format: sp.select_name_id_format(None).unwrap_or_default(),
            contexts: Vec::new(),
            requesters: Vec::new(),
            attribute_set: None,
            passive: false,
            force_authn: false,
            was_forced: false,
            received_at: context.sso.replica.now(),
        };
        Ok(CheckedRequest {
            responder: self.responder(sp, request),
            error_status: None,
        })
    }
}
