//! Handles `/password/forgot`. The account is looked up in the background, so neither the response
//! nor its timing depends on it.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use http::StatusCode;
use prometheus::{PullingGauge, Registry};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::Instrument as _;

use super::pages::{read_form, render_step};
use crate::sign_in::gate::{offers_reset, send_reset_link};
use crate::sign_in::login::pages::origin_proof_cookie;
use crate::sign_in::login::request::{login_url, parse_login_query, refuse_login};
use crate::sign_in::request::{HttpRequest, RequestContext, set_cookie, set_retry_after};
use castor_audit::AuditAction;
use castor_user::TypedName;
use castor_util::boxed;
use castor_web::flow::FlowState;
use castor_web::form::Form;
use castor_web::origin::FormOrigin;
use castor_web::pages::{ErrorPageKind, LoginFailure, ResetStep};

/// Further requests get status 429.
const MAX_QUEUED_REQUESTS: usize = 256;
/// Leaves the other connections of a source to logins.
const MAX_CONCURRENT_LOOKUPS: usize = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits what an anonymous request stores. A longer URL loses its parameters.
const MAX_LOGIN_URL_BYTES: usize = 8 << 10;

/// Limits the requests that are processed after their response.
#[derive(Debug)]
pub(in crate::sign_in) struct ResetQueue {
    places: Arc<Semaphore>,
    lookups: Semaphore,
}

impl ResetQueue {
    /// Creates the queue, and registers its metric.
    ///
    /// # Errors
    /// Fails if the metric is already registered.
    pub(in crate::sign_in) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let places = Arc::new(Semaphore::new(MAX_QUEUED_REQUESTS));
        let free = Arc::clone(&places);
        let queued = PullingGauge::new(
            "castor_authn_reset_requests_queued",
            "Requests for a password reset link that wait for the user source. At 256, further ones get status 429.",
            Box::new(move || (MAX_QUEUED_REQUESTS - free.available_permits()) as f64),
        )?;
        registry.register(Box::new(queued))?;
        Ok(Self {
            places,
            lookups: Semaphore::new(MAX_CONCURRENT_LOOKUPS),
        })
    }
}

pub(super) async fn handle_get(http: HttpRequest) -> Response {
    match resolve_login_url(&http) {
        Ok(login_url) => render_request_form(&http.context(), login_url, None),
        Err(refusal) => *refusal,
    }
}

#[boxed]
pub(super) async fn handle_post(mut http: HttpRequest) -> Response {
    let form = read_form(&mut http).await.unwrap_or_default();
    let login_url = match resolve_login_url(&http) {
        Ok(login_url) => login_url,
        Err(refusal) => return *refusal,
    };
    let context = http.context();
    let name = match admit_request(&context, &form).await {
        Ok(name) => name,
        Err(failure) => return render_request_form(&context, login_url, Some(failure)),
    };
    let place = Arc::clone(&context.sso.reset_queue.places).try_acquire_owned();
    let Some(permits) = place.ok().zip(context.sso.in_flight.try_acquire()) else {
        audit_overflow(&context);
        return context.error(ErrorPageKind::Overloaded);
    };
    let seconds = context
        .sso
        .config
        .load()
        .authn
        .reset
        .link_lifetime
        .as_millis()
        / 1000;
    let response = render_step(
        &context,
        StatusCode::OK,
        ResetStep::Sent { seconds },
        Some(login_url.clone()),
    );
    let task = async move {
        let (_permits, context) = (permits, http.context());
        match timeout(QUEUE_TIMEOUT, context.sso.reset_queue.lookups.acquire()).await {
            Ok(_lookup) => send_reset_link(&context, &name, login_url).await,
            Err(_) => audit_overflow(&context),
        };
    };
    tokio::spawn(task.in_current_span());
    response
}

fn audit_overflow(context: &RequestContext<'_>) {
    context.audit(
        AuditAction::PasswordResetRefused,
        None,
        "reset: too many requests are waiting",
    );
}

/// Checks the query as the login page does, and returns the URL of that page.
fn resolve_login_url(http: &HttpRequest) -> Result<String, Box<Response>> {
    let context = http.context();
    if !offers_reset(context.sso) {
        return Err(Box::new(context.error(ErrorPageKind::NotFound)));
    }
    match parse_login_query(&context, http.head.uri.query()) {
        Ok(request) => Ok(Some(login_url(&context, &request.flow))
            .filter(|url| url.len() <= MAX_LOGIN_URL_BYTES)
            .unwrap_or_else(|| login_url(&context, &FlowState::default()))),
        Err(refusal) => Err(Box::new(refuse_login(&context, &refusal))),
    }
}

async fn admit_request(
    context: &RequestContext<'_>,
    form: &Form,
) -> Result<TypedName, LoginFailure> {
    let field = |name| form.single(name).ok().flatten();
    if context.check_origin(field("execution")) == FormOrigin::Foreign {
        return Err(LoginFailure::Origin);
    }
    let config = context.sso.config.load_full();
    let name = config
        .authn
        .parse_typed_name(field("username").unwrap_or_default());
    name.validate().map_err(|_| LoginFailure::Missing)?;
    if !context
        .sso
        .throttle
        .admit_reset_request(context.client.remote.address)
        .await
    {
        context.audit(
            AuditAction::PasswordResetRefused,
            None,
            "reset: too many requests from this address",
        );
        let seconds = config.authn.throttle.window.as_millis() / 1000;
        return Err(LoginFailure::Throttled { seconds });
    }
    Ok(name)
}

fn render_request_form(
    context: &RequestContext<'_>,
    login_url: String,
    failure: Option<LoginFailure>,
) -> Response {
    // The form has no state. This value only matches it to the cookie.
    let execution = hex::encode(context.sso.rng.bytes::<16>());
    let cookie = origin_proof_cookie(context.headers, &execution, failure);
    let status = failure.map_or(StatusCode::OK, LoginFailure::status);
    let mut response = render_step(
        context,
        status,
        ResetStep::Request { execution, failure },
        Some(login_url),
    );
    set_cookie(&mut response, cookie);
    if let Some(LoginFailure::Throttled { seconds }) = failure {
        set_retry_after(&mut response, seconds);
    }
    response
}
