//! The Enhanced Client or Proxy (ECP) endpoint, `/idp/profile/SAML2/SOAP/ECP`, for login without a
//! browser.
//!
//! The client relays the request from the SP and the response back to it, and sends the user name
//! and password with HTTP Basic. They are verified as on the login page, but only if the SP's
//! metadata has a PAOS endpoint. ECP cannot prompt for a second factor, so an SP that requires one
//! gets an error status.

use axum::Extension;
use axum::body::Body;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_saml::binding::soap;
use castor_saml::message::{SamlStatus, SamlStatusCode, SamlStatusDetail};
use castor_saml::xml::{self, CanonicalXml, XmlLimits, parse};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use zeroize::Zeroizing;

use crate::SamlIdp;
use crate::checks::reject_message;
use crate::checks::{CheckedRequest, ReceivedRequest, sniff_issuer};
use crate::response::SamlResponder;
use crate::single_sign_on::malformed;
use castor_cluster::tickets::TicketError;
use castor_sso::gate::{self, ApiCredentials, ApiLoginError, Denial, HookStop};
use castor_sso::sign_in::request::{HttpRequest, RequestContext, set_retry_after};
use castor_sso::sign_in::target::LoginRefusal;
use castor_web::form::read_body;
use castor_web::headers;

const BASIC_CHALLENGE: HeaderValue =
    HeaderValue::from_static("Basic realm=\"CAS\", charset=\"UTF-8\"");
const RETRY_AFTER_SECS: u64 = 2;

/// A failure that is reported as a SOAP fault instead of a SAML response.
enum EcpError {
    /// The request is invalid, or cannot be processed.
    Fault(StatusCode, String),
    /// The user name or password is missing or wrong.
    Unauthorized(&'static str),
    /// The client may retry after this many seconds.
    RetryLater(StatusCode, u64),
    /// The password check was shed.
    Overloaded,
}

/// Handles `POST …/SOAP/ECP`.
pub(crate) async fn post(Extension(idp): Extension<SamlIdp>, mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    match idp.handle_ecp(&context, body).await {
        Ok(envelope) => soap_response(&context, StatusCode::OK, envelope),
        Err(error) => fault_response(&context, error),
    }
}

impl SamlIdp {
    async fn handle_ecp(
        &self,
        context: &RequestContext<'_>,
        body: Body,
    ) -> Result<String, EcpError> {
        let limit = context.sso.config.load().http.max_body.0;
        let Some(body) = read_body(body, limit).await else {
            let message = format!("the body is larger than {limit} bytes");
            return Err(EcpError::Fault(StatusCode::PAYLOAD_TOO_LARGE, message));
        };
        let sender = sniff_issuer(&body);
        let sender = sender.as_deref();
        let malformed =
            |error: xml::XmlError| audit_and_build_fault(context, &malformed(&error), sender);
        let envelope = parse(&body, &XmlLimits::MESSAGE).map_err(malformed)?;
        let message = soap::extract_message(&envelope).map_err(malformed)?;
        let received = ReceivedRequest {
            message,
            signature: None,
            relay_state: None,
            is_ecp: true,
        };
        self.fetch_sender_metadata(context, &received).await;
        let checked = self.check_request(context, &received);
        let CheckedRequest {
            responder,
            error_status,
        } = checked.map_err(|refusal| audit_and_build_fault(context, &refusal, sender))?;
        let destination_url = responder.request.acs_url.clone();
        let message = match error_status {
            Some(status) => responder.ecp_error_response(context, status)?,
            None => responder.ecp_login(context).await?,
        };
        Ok(soap::ecp_response(&message, &destination_url))
    }
}

impl SamlResponder {
    fn ecp_error_response(
        &self,
        context: &RequestContext<'_>,
        status: SamlStatus,
    ) -> Result<CanonicalXml, EcpError> {
        self.build_error_response(context, status)
            .ok_or_else(internal_error)
    }

    /// Authenticates the user with the Basic credentials, and builds the response.
    async fn ecp_login(self, context: &RequestContext<'_>) -> Result<CanonicalXml, EcpError> {
        let target = self.clone().into_target();
        let (username, password) = parse_basic_auth(context.headers).ok_or(
            EcpError::Unauthorized("send user name and password with HTTP Basic"),
        )?;
        let credentials = ApiCredentials {
            username: &username,
            password: &password,
            code: None,
            service: Some(&target.address),
        };
        let login = gate::authenticate_api_client(context, credentials)
            .await
            .map_err(|error| match error {
                ApiLoginError::Missing | ApiLoginError::Rejected => {
                    EcpError::Unauthorized("the credentials are not accepted")
                }
                ApiLoginError::PasswordThrottled(seconds)
                | ApiLoginError::CodeThrottled(seconds) => {
                    EcpError::RetryLater(StatusCode::LOCKED, seconds)
                }
                ApiLoginError::Unavailable => unavailable(),
                ApiLoginError::Overloaded => EcpError::Overloaded,
                ApiLoginError::MayBeResent => EcpError::Fault(
                    StatusCode::PRECONDITION_REQUIRED,
                    "a request with a password must not have the header Castor-May-Resend"
                        .to_owned(),
                ),
            })?;
        let authorized = async {
            let authorized = login
                .create_session_for(context, target.destination())
                .await?;
            gate::check_identifier(context, &target, authorized.user().name()).await?;
            Ok(authorized)
        };
        let detail = match authorized.await {
            Ok(authorized) => {
                return self
                    .build_response(context, &authorized)
                    .map_err(|_| internal_error());
            }
            Err(Denial::Cluster(error)) => return Err(map_ticket_error(error)),
            Err(Denial::Hook(HookStop::Failed(_)) | Denial::SourceDown) => {
                return Err(unavailable());
            }
            Err(Denial::FactorMissing(_)) => SamlStatusDetail::NoAuthnContext,
            Err(_) => SamlStatusDetail::RequestDenied,
        };
        self.ecp_error_response(
            context,
            SamlStatus::failure(SamlStatusCode::Responder, detail),
        )
    }
}

/// Returns the user name and the password.
fn parse_basic_auth(headers: &HeaderMap) -> Option<(String, Zeroizing<String>)> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = value.split_once(' ')?;
    let decoded = Zeroizing::new(STANDARD.decode(encoded.trim()).ok()?);
    let (username, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    let is_basic = scheme.eq_ignore_ascii_case("Basic");
    is_basic.then(|| (username.to_owned(), Zeroizing::new(password.to_owned())))
}

fn unavailable() -> EcpError {
    EcpError::RetryLater(StatusCode::SERVICE_UNAVAILABLE, RETRY_AFTER_SECS)
}

fn internal_error() -> EcpError {
    let message = "cannot create a response; the reason is in the identity provider's audit log";
    EcpError::Fault(StatusCode::INTERNAL_SERVER_ERROR, message.to_owned())
}

fn map_ticket_error(error: TicketError) -> EcpError {
    tracing::warn!(%error, "cannot create a session for an ECP client");
    match error {
        TicketError::Full => {
            EcpError::RetryLater(StatusCode::INSUFFICIENT_STORAGE, RETRY_AFTER_SECS)
        }
        TicketError::SessionLimit => {
            let message = "the user has reached the session limit; log out of another session";
            EcpError::Fault(StatusCode::FORBIDDEN, message.to_owned())
        }
        _ => unavailable(),
    }
}

/// Audits a rejected request as for a browser, and converts it to a fault.
fn audit_and_build_fault(
    context: &RequestContext<'_>,
    refusal: &LoginRefusal,
    sender: Option<&str>,
) -> EcpError {
    let status = reject_message(context, refusal, sender).status();
    match refusal {
        LoginRefusal::Malformed(message) => EcpError::Fault(status, message.clone()),
        LoginRefusal::Untrusted
        | LoginRefusal::UnknownAcs(_)
        | LoginRefusal::UnknownRedirectUri(_) => {
            let message = "the request is not signed with SHA-256 and a key of the SP, or has a URL \
                        that is not in the SP's metadata; give the identity provider the current \
                        metadata";
            EcpError::Fault(status, message.to_owned())
        }
        LoginRefusal::ServiceNotAllowed
        | LoginRefusal::ServiceClosed(_)
        | LoginRefusal::Redirect(_) => {
            let message = "this SP is not registered; ask the operator of the identity provider to register it";
            EcpError::Fault(StatusCode::FORBIDDEN, message.to_owned())
        }
        LoginRefusal::Unavailable => EcpError::RetryLater(status, RETRY_AFTER_SECS),
        LoginRefusal::NotConfigured => {
            let message = "the identity provider has no signing key";
            EcpError::Fault(status, message.to_owned())
        }
    }
}

fn fault_response(context: &RequestContext<'_>, error: EcpError) -> Response {
    match error {
        EcpError::Fault(status, message) => soap_response(context, status, soap::fault(&message)),
        EcpError::Unauthorized(message) => {
            let mut response =
                soap_response(context, StatusCode::UNAUTHORIZED, soap::fault(message));
            let headers = response.headers_mut();
            headers.insert(header::WWW_AUTHENTICATE, BASIC_CHALLENGE);
            response
        }
        EcpError::Overloaded => castor_web::overload::shed_text(),
        EcpError::RetryLater(status, seconds) => {
            let message = format!("login is temporarily unavailable; try again in {seconds} s");
            let mut response = soap_response(context, status, soap::fault(&message));
            set_retry_after(&mut response, seconds);
            response
        }
    }
}

fn soap_response(context: &RequestContext<'_>, status: StatusCode, envelope: String) -> Response {
    let mut response = Response::new(Body::from(envelope));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    let content_type = HeaderValue::from_static(soap::MEDIA_TYPE);
    headers.insert(header::CONTENT_TYPE, content_type);
    headers::add_private_headers(headers, context.client.https);
    response
}
