//! The device authorization endpoint, `/oidc/deviceAuthorization`, and the device's polling for
//! tokens (RFC 8628).
//!
//! The user enters the user code at [`crate::device`]. An approval yields an authorization code,
//! which is redeemed as if a browser had delivered it. See `castor_cluster::tickets` for the state
//! that the cluster keeps in between. A node that is not ready rejects new requests.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::Extension;
use axum::response::Response;
use castor_oidc::device::{DeviceAuthorizationResponse, UserCode};
use castor_oidc::token::OAuthTokenError;
use castor_proto::ticket::TicketId;
use castor_proto::time::TicketTime;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::OidcServer;
use crate::client::audit_refusal;
use crate::client::authenticate_client;
use crate::client::json_response;
use crate::issuer::OidcIssuer;
use crate::parameters::read_parameters;
use crate::sealed::SealedToken;
use crate::sealed::seal;
use crate::sealed::unseal;
use crate::token::IssuedTokens;
use crate::token::error_response;
use castor_audit::RefusalReason;
use castor_cluster::tickets::{DeviceDecision, TicketError};
use castor_services::oidc::OFFLINE_ACCESS;
use castor_services::oidc::OPENID;
use castor_services::oidc::{AllowedGrant as GrantType, ClientAuthMethod};
use castor_sso::gate::ActiveClient;
use castor_sso::sign_in::OAUTH_GRANTS_FEATURE;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::form::Form;
use castor_web::paths::OIDC_DEVICE;

/// The placeholder for the redirect URI in a device's authorization code.
pub(crate) const DEVICE_REDIRECT_URI: &str = "castor://device";
/// The lifetime of the device code and the user code, unless the service definition sets one.
const DEFAULT_LIFETIME_SECS: u32 = 300;
const MAX_LIFETIME_SECS: u32 = 1_800;
const POLL_INTERVAL_SECS: u64 = 5;
/// Limited because anyone who knows the id of a public client can make the cluster store a scope
/// string.
const MAX_SCOPE_BYTES: usize = 1_024;
/// A random user code may already be in use, but three collisions in a row are very unlikely.
const MAX_USER_CODE_ATTEMPTS: usize = 3;

/// The secret with which the device polls.
#[derive(Serialize, Deserialize)]
struct DeviceCode {
    /// The ticket under which the user's decision is stored.
    #[serde(rename = "right")]
    decision_ticket: String,
    client: String,
    #[serde(rename = "until")]
    expires_at: TicketTime,
}

impl SealedToken for DeviceCode {
    const PREFIX: &str = "ODT-";
}

/// A pending request, stored for the verification page.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DeviceAuthorizationRequest {
    pub(crate) client: String,
    pub(crate) scopes: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) resources: Vec<String>,
    /// When the codes expire, in ticket time.
    #[serde(rename = "until")]
    pub(crate) expires_at: TicketTime,
}

/// Handles `POST /oidc/deviceAuthorization`.
pub(crate) async fn post(
    Extension(oidc): Extension<OidcServer>,
    mut request: HttpRequest,
) -> Response {
    let form = match read_parameters(&mut request, |_| true).await {
        Ok(form) => form,
        Err(response) => return *response,
    };
    let context = request.context();
    oidc.handle_device_authorization(&context, &form).await
}

impl OidcServer {
    pub(crate) async fn handle_device_authorization(
        &self,
        context: &RequestContext<'_>,
        form: &Form,
    ) -> Response {
        match self.issue_device_codes(context, form).await {
            Ok(response) => json_response(context, StatusCode::OK, &response),
            Err(error) => error_response(context, &error),
        }
    }

    async fn issue_device_codes(
        &self,
        context: &RequestContext<'_>,
        form: &Form,
    ) -> Result<Value, OAuthTokenError> {
        let client = authenticate_client(context, form).await?;
        let (settings, sso) = (client.settings(), context.sso);
        check_device_grant(context, &client)?;
        if matches!(settings.auth_method, ClientAuthMethod::Public) {
            let admission = sso
                .throttle
                .check_device_request(context.client.remote.address);
            admission.map_err(|throttled| OAuthTokenError::Throttled(throttled.seconds))?;
        }
        let scopes = form.single("scope").ok().flatten().unwrap_or_default();
        if scopes.len() > MAX_SCOPE_BYTES {
            audit_refusal(
                context,
                client.id(),
                RefusalReason::WrongTokenRequest,
                "its scopes are too long",
            );
            return Err(OAuthTokenError::InvalidScope);
        }
        let scopes = scopes
            .split_whitespace()
            .filter(|scope| settings.permits(scope));
        // User codes can be phished, so the tokens must not outlive the session.
        let scopes = scopes.filter(|scope| *scope != OFFLINE_ACCESS);
        let scopes: Vec<String> = scopes.map(str::to_owned).collect();
        let resources = castor_oidc::parse_resources(form.iter())?;
        crate::token::select_audiences(context, &client, &[], &resources)?;
        let is_openid = settings.allows_openid && scopes.iter().any(|scope| scope == OPENID);
        // If tokens cannot be issued, fail before the user enters a password.
        let is_ready =
            sso.accepts_logins() && (!is_openid || self.can_sign(settings.signing_key_kind));
        let issuer = OidcIssuer::from_config(&sso.config.load()).filter(|_| is_ready);
        let issuer = issuer.ok_or(OAuthTokenError::TemporarilyUnavailable)?;
        let lifetime_secs = settings
            .token_lifetimes
            .device
            .unwrap_or(DEFAULT_LIFETIME_SECS)
            .min(MAX_LIFETIME_SECS);
        let lifetime = Duration::from_secs(lifetime_secs.into());
        let request = DeviceAuthorizationRequest {
            client: settings.client_id.clone(),
            scopes,
            resources,
            expires_at: sso.replica.now() + u64::from(lifetime_secs) * 1000,
        };
        let (user_code, ticket) = store_request(context, &request, lifetime).await?;
        let device_code = DeviceCode {
            decision_ticket: ticket.as_str().to_owned(),
            client: request.client,
            expires_at: request.expires_at,
        };
        let device_code = seal(context, &device_code);
        let response = DeviceAuthorizationResponse {
            device_code: &device_code.ok_or(OAuthTokenError::TemporarilyUnavailable)?,
            user_code: &user_code,
            verification_uri: &issuer.url(OIDC_DEVICE.first().copied().unwrap_or_default()),
            expires_in: lifetime_secs.into(),
            interval: POLL_INTERVAL_SECS,
        };
        Ok(response.to_json())
    }

    /// Issues tokens to a polling device, if the user has approved the request.
    pub(crate) async fn poll_device(
        &self,
        context: &RequestContext<'_>,
        client: &ActiveClient,
        device_code: &str,
        resources: &[String],
    ) -> Result<IssuedTokens, OAuthTokenError> {
        let code =
            unseal::<DeviceCode>(context, device_code).ok_or(OAuthTokenError::InvalidGrant)?;
        let ticket =
            TicketId::parse(&code.decision_ticket).map_err(|_| OAuthTokenError::InvalidGrant)?;
        if code.client != client.id() {
            return Err(OAuthTokenError::InvalidGrant);
        }
        check_device_grant(context, client)?;
        let now = context.sso.replica.now();
        if code.expires_at <= now {
            return Err(OAuthTokenError::ExpiredToken);
        }
        if self.poll_limiter.is_too_soon(&ticket, now) {
            return Err(OAuthTokenError::SlowDown);
        }
        match context.sso.replica.find_device_decision(&ticket).await {
            Some(DeviceDecision::Approved(code)) => {
                self.exchange_code(
                    context,
                    client,
                    &code,
                    Some(DEVICE_REDIRECT_URI),
                    None,
                    resources,
                )
                .await
            }
            Some(DeviceDecision::Denied) => Err(OAuthTokenError::AccessDenied),
            // Devices give up after any other error.
            None => Err(OAuthTokenError::AuthorizationPending),
        }
    }
}

fn check_device_grant(
    context: &RequestContext<'_>,
    client: &ActiveClient,
) -> Result<(), OAuthTokenError> {
    client
        .check_grant_type(context, GrantType::DeviceCode)
        .map_err(|denial| {
            audit_refusal(
                context,
                client.id(),
                RefusalReason::GrantNotAllowed,
                &denial.to_string(),
            );
            OAuthTokenError::UnauthorizedClient
        })?;
    // A node of an older release has no verification page.
    if context.sso.replica.all_support_format(OAUTH_GRANTS_FEATURE) {
        Ok(())
    } else {
        Err(OAuthTokenError::TemporarilyUnavailable)
    }
}

/// Stores the request under a new, unique user code.
async fn store_request(
    context: &RequestContext<'_>,
    request: &DeviceAuthorizationRequest,
    lifetime: Duration,
) -> Result<(UserCode, TicketId), OAuthTokenError> {
    let json =
        serde_json::to_string(request).map_err(|_| OAuthTokenError::TemporarilyUnavailable)?;
    for _ in 0..MAX_USER_CODE_ATTEMPTS {
        let code = UserCode::new(u128::from_le_bytes(context.sso.rng.bytes()));
        let replica = &context.sso.replica;
        let stored =
            replica.store_device_request(code.as_str(), &request.client, json.clone(), lifetime);
        match stored.await {
            Ok(Some(ticket)) => return Ok((code, ticket)),
            Ok(None) => {}
            Err(error) => {
                if error == TicketError::Full {
                    tracing::warn!(
                        "too many device authorization requests are pending, so new ones are \
                         refused"
                    );
                }
                return Err(OAuthTokenError::TemporarilyUnavailable);
            }
        }
    }
    Err(OAuthTokenError::TemporarilyUnavailable)
}

/// The time of each device's last poll. The table is per node, so a device that switches nodes can
/// poll slightly more often. A slot collision overwrites the older entry, which only makes the
/// limit more lenient.
pub(crate) struct PollLimiter(Box<[AtomicU64]>);

const SLOTS: u64 = 4_096;
/// The bits of a slot that hold the time. The others identify the device.
const TIME_MASK: u64 = (1 << 42) - 1;

impl Default for PollLimiter {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl fmt::Debug for PollLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PollLimiter")
    }
}

impl PollLimiter {
    /// Returns whether a poll follows the last accepted one too closely. If not, records it.
    fn is_too_soon(&self, ticket: &TicketId, now: TicketTime) -> bool {
        // Allows for imprecise device timers.
        const MIN_INTERVAL_MS: u64 = POLL_INTERVAL_SECS * 1000 - 500;
        let hash = ticket.key().hash64();
        let slot = usize::try_from(hash % SLOTS).unwrap_or_default();
        let Some(slot) = self.0.get(slot) else {
            return false;
        };
        let (device, now) = (hash & !TIME_MASK, now.as_millis() & TIME_MASK);
        let previous = slot.load(Relaxed);
        let is_too_soon = previous & !TIME_MASK == device
            && now.saturating_sub(previous & TIME_MASK) < MIN_INTERVAL_MS;
        if !is_too_soon {
            slot.store(device | now, Relaxed);
        }
        is_too_soon
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_are_limited_per_device() {
        let ticket = |last: char| {
            let random = "A".repeat(34);
            TicketId::parse(&format!("TST-1-{random}{last}-abcd")).unwrap()
        };
        let (first, second, limiter) = (ticket('a'), ticket('b'), PollLimiter::default());
        assert!(
            !limiter.is_too_soon(&first, TicketTime::from_millis(10_000))
                && !limiter.is_too_soon(&second, TicketTime::from_millis(10_001))
        );
        assert!(
            limiter.is_too_soon(&first, TicketTime::from_millis(12_000))
                && limiter.is_too_soon(&first, TicketTime::from_millis(14_000))
        );
        assert!(
            !limiter.is_too_soon(&first, TicketTime::from_millis(15_000)),
            "rejected polls do not restart the interval"
        );
    }
}
