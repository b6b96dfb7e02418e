//! `/idp/profile/SAML2/SOAP/ECP`: logs in a program without a browser (Enhanced Client or Proxy).
//!
//! The program has the request from the service and takes the response there. It sends the user name and the password
//! with HTTP Basic. They are checked only for a service whose metadata has an address for such programs, and like those
//! of the login page. Nobody can be asked for a second factor, so a service that demands one gets a refusal.

use axum::Extension;
use axum::body::Body;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_saml::binding::soap;
use castor_saml::message::{Code, Detail, Status};
use castor_saml::xml::{self, Draft, Limits, read};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use zeroize::Zeroizing;

use crate::Saml;
use crate::answer::SamlResponder;
use crate::checks::refuse_message;
use crate::checks::{CheckedRequest, ReceivedRequest, sender};
use crate::single_sign_on::malformed;
use castor_cluster::tickets::TicketError;
use castor_sso::gate::{self, Denial, HookStop, ProgramCredentials, ProgramLoginError};
use castor_sso::sign_in::request::{HttpRequest, RequestContext, set_retry_after};
use castor_sso::sign_in::target::LoginRefusal;
use castor_web::form::read_body;
use castor_web::headers;

const CHALLENGE: HeaderValue = HeaderValue::from_static("Basic realm=\"CAS\", charset=\"UTF-8\"");
/// When a program may try again that could not be served, in seconds.
const PAUSE: u64 = 2;

/// Why there is no SAML response.
enum EcpError {
    /// The request is wrong, or cannot be served.
    Fault(StatusCode, String),
    /// User name and password are missing or wrong.
    Credentials(&'static str),
    /// After so many seconds the answer may be another one.
    Later(StatusCode, u64),
}

/// Answers `POST …/SOAP/ECP`.
pub(crate) async fn post(Extension(saml): Extension<Saml>, mut received: HttpRequest) -> Response {
    let body = received.take_body();
    let context = received.context();
    match saml.serve_client(&context, body).await {
        Ok(envelope) => soap_response(&context, StatusCode::OK, envelope),
        Err(refusal) => refuse_with_fault(&context, refusal),
    }
}

impl Saml {
    async fn serve_client(
        &self,
        context: &RequestContext<'_>,
        body: Body,
    ) -> Result<String, EcpError> {
        let limit = context.sso.config.load().http.max_body.0;
        let Some(body) = read_body(body, limit).await else {
            let says = format!("the body is larger than {limit} bytes");
            return Err(EcpError::Fault(StatusCode::PAYLOAD_TOO_LARGE, says));
        };
        let sender = sender(&body);
        let sender = sender.as_deref();
        let malformed = |error: xml::Error| to_fault(context, &malformed(&error), sender);
        let envelope = read(&body, &Limits::MESSAGE).map_err(malformed)?;
        let message = soap::message(&envelope).map_err(malformed)?;
        let asked = ReceivedRequest {
            message,
            signature: None,
            relay_state: None,
            by_client: true,
        };
        self.fetch_sender_metadata(context, &asked).await;
        let checked = self.check(context, &asked);
        let CheckedRequest { answer, refused } =
            checked.map_err(|refused| to_fault(context, &refused, sender))?;
        let consumer = answer.request.consumer.clone();
        let message = match refused {
            Some(status) => answer.refused(context, status)?,
            None => answer.sign_in(context).await?,
        };
        Ok(soap::client_answer(&message, &consumer))
    }
}

impl SamlResponder {
    fn refused(&self, context: &RequestContext<'_>, status: Status) -> Result<Draft, EcpError> {
        self.refusal(context, status).ok_or_else(failed)
    }

    /// The response for the user whose user name and password came with the request.
    async fn sign_in(self, context: &RequestContext<'_>) -> Result<Draft, EcpError> {
        let target = self.clone().into_target();
        let (username, password) = credentials(context.headers).ok_or(EcpError::Credentials(
            "send user name and password with HTTP Basic",
        ))?;
        let credentials = ProgramCredentials {
            username: &username,
            password: &password,
            code: None,
            service: Some(&target.address),
        };
        let login =
            gate::log_in_program(context, credentials)
                .await
                .map_err(|error| match error {
                    ProgramLoginError::Missing | ProgramLoginError::Rejected => {
                        EcpError::Credentials("the credentials are not accepted")
                    }
                    ProgramLoginError::PasswordThrottled(seconds)
                    | ProgramLoginError::CodeThrottled(seconds) => {
                        EcpError::Later(StatusCode::LOCKED, seconds)
                    }
                    ProgramLoginError::Unavailable => busy(),
                })?;
        let authorized = async {
            let authorized = login
                .create_session_for(context, target.destination())
                .await?;
            gate::check_identifier(context, &target, authorized.user().name()).await?;
            Ok(authorized)
        };
        let detail = match authorized.await {
            Ok(authorized) => return self.response(context, &authorized).map_err(|_| failed()),
            Err(Denial::Cluster(error)) => return Err(no_ticket(error)),
            Err(Denial::Hook(HookStop::Failed(_)) | Denial::SourceDown) => return Err(busy()),
            Err(Denial::FactorMissing(_)) => Detail::NoAuthnContext,
            Err(_) => Detail::RequestDenied,
        };
        self.refused(context, Status::failure(Code::Responder, detail))
    }
}

/// User name and password, as HTTP Basic sends them.
fn credentials(headers: &HeaderMap) -> Option<(String, Zeroizing<String>)> {
    let sent = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = sent.split_once(' ')?;
    let decoded = Zeroizing::new(STANDARD.decode(encoded.trim()).ok()?);
    let (username, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    let is_basic = scheme.eq_ignore_ascii_case("Basic");
    is_basic.then(|| (username.to_owned(), Zeroizing::new(password.to_owned())))
}

fn busy() -> EcpError {
    EcpError::Later(StatusCode::SERVICE_UNAVAILABLE, PAUSE)
}

fn failed() -> EcpError {
    let says = "cannot create a response; the reason is in the identity provider's audit log";
    EcpError::Fault(StatusCode::INTERNAL_SERVER_ERROR, says.to_owned())
}

fn no_ticket(error: TicketError) -> EcpError {
    tracing::warn!(%error, "cannot create a session for an ECP client");
    match error {
        TicketError::Full => EcpError::Later(StatusCode::INSUFFICIENT_STORAGE, PAUSE),
        TicketError::TooMany => {
            let says = "the user has reached the session limit; log out of another session";
            EcpError::Fault(StatusCode::FORBIDDEN, says.to_owned())
        }
        _ => busy(),
    }
}

/// Records a refusal as for a browser, and says it to a program.
fn to_fault(
    context: &RequestContext<'_>,
    refused: &LoginRefusal,
    sender: Option<&str>,
) -> EcpError {
    let status = refuse_message(context, refused, sender).status();
    match refused {
        LoginRefusal::Malformed(says) => EcpError::Fault(status, says.clone()),
        LoginRefusal::Untrusted => {
            let says = "the request is not signed with SHA-256 and a key of the SP, or has a URL \
                        that is not in the SP's metadata; give the identity provider the current \
                        metadata";
            EcpError::Fault(status, says.to_owned())
        }
        LoginRefusal::Service | LoginRefusal::Elsewhere(_) => {
            let says = "this SP is not registered; ask the operator of the identity provider to register it";
            EcpError::Fault(StatusCode::FORBIDDEN, says.to_owned())
        }
        LoginRefusal::Unavailable => EcpError::Later(status, PAUSE),
        LoginRefusal::NotSetUp => {
            let says = "the identity provider has no signing key";
            EcpError::Fault(status, says.to_owned())
        }
    }
}

fn refuse_with_fault(context: &RequestContext<'_>, refusal: EcpError) -> Response {
    match refusal {
        EcpError::Fault(status, says) => soap_response(context, status, soap::fault(&says)),
        EcpError::Credentials(says) => {
            let mut response = soap_response(context, StatusCode::UNAUTHORIZED, soap::fault(says));
            let out = response.headers_mut();
            out.insert(header::WWW_AUTHENTICATE, CHALLENGE);
            response
        }
        EcpError::Later(status, seconds) => {
            let says = format!("login is temporarily unavailable; try again in {seconds} s");
            let mut response = soap_response(context, status, soap::fault(&says));
            set_retry_after(&mut response, seconds);
            response
        }
    }
}

fn soap_response(context: &RequestContext<'_>, status: StatusCode, envelope: String) -> Response {
    let mut response = Response::new(Body::from(envelope));
    *response.status_mut() = status;
    let out = response.headers_mut();
    let kind = HeaderValue::from_static(soap::MEDIA_TYPE);
    out.insert(header::CONTENT_TYPE, kind);
    headers::of_any(out, context.client.https);
    response
}
