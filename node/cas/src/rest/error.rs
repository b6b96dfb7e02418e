//! The errors of the REST protocol and their responses.

use axum::response::Response;
use http::StatusCode;
use serde_json::json;

use super::{FORM, JSON, TEXT, respond};
use castor_cluster::tickets::TicketError;
use castor_services::factors::Factor;
use castor_services::service_url::ServiceUrlError;
use castor_sso::gate::{ApiLoginError, Denial, HookStop};
use castor_sso::sign_in::request::{RequestContext, set_retry_after};
use castor_web::form::FormError;
use castor_web::overload;
use castor_web::pages::ErrorPageKind;

/// How soon a client may repeat a request that this node could not serve.
const RETRY_AFTER_SECS: u64 = 2;
const NEEDS_PASSWORD: &str = "this ticket needs 'username' and 'password'";
const NOT_AUTHORIZED: &str = "the service is not authorized to use CAS";

/// Why a REST request is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum RestError {
    #[error("the REST API is disabled")]
    Disabled,
    #[error("the body must be {FORM}")]
    MediaType,
    #[error("the body is larger than {0} bytes")]
    TooLarge(usize),
    #[error(transparent)]
    Form(#[from] FormError),
    #[error("'token' is not supported: tickets are not issued as JWTs")]
    Jwt,
    #[error("'service' is required")]
    NoService,
    #[error(transparent)]
    ServiceUrl(#[from] ServiceUrlError),
    #[error("{NEEDS_PASSWORD}")]
    Renew,
    #[error("{NOT_AUTHORIZED}")]
    NotRegistered,
    #[error("the login failed")]
    Login(ApiLoginError),
    #[error(transparent)]
    Denied(#[from] Denial),
}

impl RestError {
    pub(super) fn into_response(self, context: &RequestContext<'_>) -> Response {
        let status = match &self {
            Self::Disabled => return context.error(ErrorPageKind::NotFound),
            Self::Login(error) => return refuse_login(context, *error),
            Self::Denied(denial) => return deny(context, denial),
            Self::MediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NotRegistered => StatusCode::FORBIDDEN,
            Self::Form(_) | Self::Jwt | Self::NoService | Self::ServiceUrl(_) | Self::Renew => {
                StatusCode::BAD_REQUEST
            }
        };
        respond(context, status, TEXT, self.to_string())
    }
}

fn refuse_login(context: &RequestContext<'_>, error: ApiLoginError) -> Response {
    let respond_locked = |cause: &str, seconds| {
        retry_later(
            context,
            StatusCode::LOCKED,
            format!("{cause}; try again in {seconds} s"),
            seconds,
        )
    };
    match error {
        ApiLoginError::Missing => respond(
            context,
            StatusCode::BAD_REQUEST,
            TEXT,
            "'username' and 'password' are both required".to_owned(),
        ),
        // Clients of Apereo CAS expect this text.
        ApiLoginError::Rejected => {
            let body = json!({ "authentication_exceptions": ["FailedLoginException: the credentials are not accepted"] });
            respond(context, StatusCode::UNAUTHORIZED, JSON, body.to_string())
        }
        ApiLoginError::PasswordThrottled(seconds) => {
            respond_locked("too many failed logins", seconds)
        }
        ApiLoginError::CodeThrottled(seconds) => respond_locked("too many wrong codes", seconds),
        ApiLoginError::Unavailable => unavailable(context),
        ApiLoginError::Overloaded => overload::shed_text(),
        ApiLoginError::MayBeResent => respond(
            context,
            StatusCode::PRECONDITION_REQUIRED,
            TEXT,
            "a request with a password must not have the header Castor-May-Resend".to_owned(),
        ),
    }
}

fn deny(context: &RequestContext<'_>, denial: &Denial) -> Response {
    let (status, text) = match denial {
        // The text does not repeat the id, because it may be a credential.
        Denial::Cluster(TicketError::SessionEnded) => (
            StatusCode::NOT_FOUND,
            "the ticket-granting ticket could not be found",
        ),
        Denial::Cluster(TicketError::Full) => (
            StatusCode::INSUFFICIENT_STORAGE,
            "the cluster has reached its ticket limit",
        ),
        Denial::Cluster(TicketError::SessionLimit) => (
            StatusCode::FORBIDDEN,
            "the user has reached the session limit",
        ),
        Denial::Cluster(_) | Denial::SourceDown | Denial::Hook(HookStop::Failed(_)) => {
            return unavailable(context);
        }
        Denial::Hook(HookStop::FactorRequired) => {
            (StatusCode::FORBIDDEN, describe_missing(&Factor::ALL))
        }
        Denial::LoginRequired => (StatusCode::BAD_REQUEST, NEEDS_PASSWORD),
        Denial::OtherUser => (StatusCode::FORBIDDEN, "the session belongs to another user"),
        Denial::ServiceClosed => (StatusCode::FORBIDDEN, NOT_AUTHORIZED),
        Denial::FactorMissing(factors) => (StatusCode::FORBIDDEN, describe_missing(factors)),
        Denial::UnknownAttribute { .. } => {
            return respond(context, StatusCode::FORBIDDEN, TEXT, denial.to_string());
        }
        _ => (
            StatusCode::FORBIDDEN,
            "the user is not authorized to access the service",
        ),
    };
    respond(context, status, TEXT, text.to_owned())
}

fn describe_missing(factors: &[Factor]) -> &'static str {
    if factors.contains(&Factor::Totp) {
        "the service needs a second factor: start a session with 'username', 'password' and a code as 'gauthotp'"
    } else if factors == [Factor::Duo] {
        "the service needs Duo as second factor, which only a browser can use"
    } else {
        "the service needs a security key as second factor, which only a browser can use"
    }
}

fn unavailable(context: &RequestContext<'_>) -> Response {
    retry_later(
        context,
        StatusCode::SERVICE_UNAVAILABLE,
        "this node is temporarily unavailable; try again".to_owned(),
        RETRY_AFTER_SECS,
    )
}

fn retry_later(
    context: &RequestContext<'_>,
    status: StatusCode,
    text: String,
    seconds: u64,
) -> Response {
    let mut response = respond(context, status, TEXT, text);
    set_retry_after(&mut response, seconds);
    response
}
