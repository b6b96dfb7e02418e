//! `/idp/profile/SAML2/SOAP/ECP`: signs in a program without a browser (Enhanced Client or Proxy).
//!
//! The program has the request from the application and takes the response there. It sends the user name and the password
//! with HTTP Basic. They are checked only for an application whose metadata has an address for such programs, and like those
//! of the login page. Nobody can be asked for a second factor, so an application that demands one gets a refusal.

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

use super::Saml;
use super::answer::Answer;
use super::checks::{Checked, ReceivedRequest, sender};
use super::single_sign_on::malformed;
use crate::sign_in::credentials::Judged;
use crate::sign_in::request::{HttpRequest, RequestContext, set_retry_after};
use crate::sign_in::service_ticket::NotGranted;
use crate::sign_in::target::LoginRefusal;
use castor_authn::Throttled;
use castor_cluster::tickets::{SessionStart, TicketError};
use castor_services::access::Access;
use castor_web::form::read_body;
use castor_web::headers;

const CHALLENGE: HeaderValue = HeaderValue::from_static("Basic realm=\"CAS\", charset=\"UTF-8\"");
/// When a program may try again that could not be served, in seconds.
const PAUSE: u64 = 2;

/// Why there is no SAML response.
enum Refusal {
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
        Ok(envelope) => context.soap(StatusCode::OK, envelope),
        Err(refusal) => context.soap_refusal(refusal),
    }
}

impl Saml {
    async fn serve_client(
        &self,
        context: &RequestContext<'_>,
        body: Body,
    ) -> Result<String, Refusal> {
        let limit = context.sso.config.load().http.max_body.0;
        let Some(body) = read_body(body, limit).await else {
            let says = format!("the body is larger than {limit} bytes");
            return Err(Refusal::Fault(StatusCode::PAYLOAD_TOO_LARGE, says));
        };
        let sender = sender(&body);
        let sender = sender.as_deref();
        let malformed = |error: xml::Error| context.fault(&malformed(&error), sender);
        let envelope = read(&body, &Limits::MESSAGE).map_err(malformed)?;
        let message = soap::message(&envelope).map_err(malformed)?;
        let asked = ReceivedRequest {
            message,
            signature: None,
            relay_state: None,
            by_client: true,
        };
        self.meet_sender(context, &asked).await;
        let checked = self.check(context, &asked);
        let Checked { answer, refused } =
            checked.map_err(|refused| context.fault(&refused, sender))?;
        let consumer = answer.request.consumer.clone();
        let message = match refused {
            Some(status) => answer.refused(context, status)?,
            None => answer.sign_in(context).await?,
        };
        Ok(soap::client_answer(&message, &consumer))
    }
}

impl Answer {
    fn refused(&self, context: &RequestContext<'_>, status: Status) -> Result<Draft, Refusal> {
        self.refusal(context, status).ok_or_else(failed)
    }

    /// The response for the person whose user name and password came with the request.
    async fn sign_in(self, context: &RequestContext<'_>) -> Result<Draft, Refusal> {
        let target = self.clone().into_target();
        let (principal, handler) = match credentials(context.headers) {
            None => {
                return Err(Refusal::Credentials(
                    "send user name and password with HTTP Basic",
                ));
            }
            Some((username, password)) => {
                let at = Some(target.address.as_str());
                match context.judge_credentials(&username, &password, at).await {
                    Judged::Accepted {
                        mut principal,
                        handler,
                        is_incomplete,
                        ..
                    } => {
                        // *Security*: a rule may look at an attribute that is missing just now.
                        if is_incomplete
                            && (context.is_guarded(&principal.id)
                                || context.is_duo_demanded_by_attribute())
                        {
                            return Err(busy());
                        }
                        context.let_off(&mut principal);
                        (principal, handler)
                    }
                    Judged::Rejected | Judged::Account { .. } | Judged::Missing => {
                        return Err(Refusal::Credentials("the credentials are not accepted"));
                    }
                    Judged::Throttled(Throttled { seconds, .. }) => {
                        return Err(Refusal::Later(StatusCode::LOCKED, seconds));
                    }
                    Judged::NotNow => return Err(busy()),
                }
            }
        };
        let to = target.destination();
        if let Err(access) = context.admit(to, &principal, handler) {
            let detail = match access {
                Access::Factor => Detail::NoAuthnContext,
                Access::Granted | Access::Closed | Access::Refused => Detail::RequestDenied,
            };
            return self.refused(context, Status::failure(Code::Responder, detail));
        }
        let lifetimes = target.registered.lifetimes;
        let start = SessionStart {
            principal,
            handler,
            remember_me: false,
            max_life: lifetimes.session,
            max_idle: lifetimes.session_idle,
            client_address: context.client.client.address_text(),
            earlier: None,
        };
        let begun = context
            .begin(start, None, Some(to))
            .await
            .map_err(no_ticket)?;
        match begun.ticket {
            Some(Ok(_)) => {}
            Some(Err(NotGranted::Ticket(error))) => return Err(no_ticket(error)),
            Some(Err(NotGranted::Access)) | None => return Err(busy()),
        }
        let response = self.response(context, &begun.session);
        response.map_err(|_| failed())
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

fn busy() -> Refusal {
    Refusal::Later(StatusCode::SERVICE_UNAVAILABLE, PAUSE)
}

fn failed() -> Refusal {
    let says = "no response could be written; the operator of the identity provider finds the reason in its audit log";
    Refusal::Fault(StatusCode::INTERNAL_SERVER_ERROR, says.to_owned())
}

fn no_ticket(error: TicketError) -> Refusal {
    tracing::warn!(%error, "no session for a program");
    match error {
        TicketError::Full => Refusal::Later(StatusCode::INSUFFICIENT_STORAGE, PAUSE),
        TicketError::TooMany => {
            let says = "the person has as many sessions as they may; sign out somewhere";
            Refusal::Fault(StatusCode::FORBIDDEN, says.to_owned())
        }
        _ => busy(),
    }
}

impl RequestContext<'_> {
    /// Records a refusal as for a browser, and says it to a program.
    fn fault(&self, refused: &LoginRefusal, sender: Option<&str>) -> Refusal {
        let status = self.refuse_message(refused, sender).status();
        match refused {
            LoginRefusal::Malformed(says) => Refusal::Fault(status, says.clone()),
            LoginRefusal::Untrusted => {
                let says = "the request is not signed with SHA-256 and a key of the application, or names an address that is \
                            not in its metadata; give the identity provider the current metadata";
                Refusal::Fault(status, says.to_owned())
            }
            LoginRefusal::Service | LoginRefusal::Elsewhere(_) => {
                let says = "the identity provider does not serve this application; its operator must register it";
                Refusal::Fault(StatusCode::FORBIDDEN, says.to_owned())
            }
            LoginRefusal::NotSetUp => {
                let says = "the identity provider has no key to sign with";
                Refusal::Fault(status, says.to_owned())
            }
        }
    }

    fn soap_refusal(&self, refusal: Refusal) -> Response {
        match refusal {
            Refusal::Fault(status, says) => self.soap(status, soap::fault(&says)),
            Refusal::Credentials(says) => {
                let mut response = self.soap(StatusCode::UNAUTHORIZED, soap::fault(says));
                let out = response.headers_mut();
                out.insert(header::WWW_AUTHENTICATE, CHALLENGE);
                response
            }
            Refusal::Later(status, seconds) => {
                let says = format!("nobody can sign in now; try again in {seconds} s");
                let mut response = self.soap(status, soap::fault(&says));
                set_retry_after(&mut response, seconds);
                response
            }
        }
    }

    fn soap(&self, status: StatusCode, envelope: String) -> Response {
        let mut response = Response::new(Body::from(envelope));
        *response.status_mut() = status;
        let out = response.headers_mut();
        let kind = HeaderValue::from_static(soap::MEDIA_TYPE);
        out.insert(header::CONTENT_TYPE, kind);
        headers::of_any(out, self.client.https);
        response
    }
}
