//! `/oidc/deviceAuthorization`: gives a device on which nobody can log in a code to show, and later its tokens (RFC 8628).
//!
//! The user types the code at [`crate::device`]. What the device gets then is an authorization code, as if the browser had brought it.
//! `castor_cluster::tickets` says what the cluster keeps meanwhile. A node that cannot take part lets no device begin.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::Extension;
use axum::response::Response;
use castor_oidc::device::{Begun, UserCode};
use castor_oidc::token::Error;
use castor_proto::ticket::TicketId;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Oidc;
use crate::client::audit_refusal;
use crate::client::authenticate_client;
use crate::client::json_response;
use crate::client::read_form;
use crate::issuer::Issuer;
use crate::sealed::Sealed;
use crate::sealed::seal;
use crate::sealed::unseal;
use crate::token::IssuedTokens;
use crate::token::refuse_client;
use castor_cluster::tickets::{DeviceAnswer, TicketError};
use castor_ops::audit::Reason;
use castor_services::oidc::OFFLINE_ACCESS;
use castor_services::oidc::OPENID;
use castor_services::oidc::{ClientProof, Grant as GrantType};
use castor_sso::gate::ActiveClient;
use castor_sso::sign_in::OTHER_GRANTS;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::form::Form;
use castor_web::paths::OIDC_DEVICE;

/// What stands in the authorization codes of devices in place of a redirect URI.
pub(crate) const NOWHERE: &str = "castor://device";
/// How long both codes are good, in seconds, unless the definition says something else.
const LIFE_S: u32 = 300;
/// The longest life that a definition can give them, in seconds.
const LIFE_MAX_S: u32 = 1_800;
/// Seconds between two questions of a device.
const INTERVAL_S: u64 = 5;
/// Longest `scope`, in bytes. The cluster stores it for anybody who knows the id of a public client.
const SCOPES_MAX: usize = 1_024;
/// Other devices may show the same code. A third one in a row does not.
const ATTEMPTS: usize = 3;

/// What the device keeps to itself.
#[derive(Serialize, Deserialize)]
struct DeviceCode {
    /// The right to answer, which names the answer.
    right: String,
    client: String,
    until: u64,
}

impl Sealed for DeviceCode {
    const PREFIX: &str = "ODT-";
}

/// What a device wants, for the page where the user types the code.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DeviceRequest {
    pub(crate) client: String,
    pub(crate) scopes: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) resources: Vec<String>,
    /// When the codes expire, in ticket time.
    pub(crate) until: u64,
}

/// Answers `POST /oidc/deviceAuthorization`.
pub(crate) async fn post(Extension(oidc): Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = read_form(&mut received).await.unwrap_or_default();
    let context = received.context();
    oidc.begin_device(&context, &form).await
}

impl Oidc {
    /// Answers a device that begins.
    pub(crate) async fn begin_device(&self, context: &RequestContext<'_>, form: &Form) -> Response {
        match self.codes(context, form).await {
            Ok(begun) => json_response(context, StatusCode::OK, &begun),
            Err(error) => refuse_client(context, &error),
        }
    }

    async fn codes(&self, context: &RequestContext<'_>, form: &Form) -> Result<Value, Error> {
        let client = authenticate_client(context, form).await?;
        let (terms, sso) = (client.terms(), context.sso);
        check_device_grant(context, &client)?;
        if matches!(terms.proof, ClientProof::Public) {
            let admitted = sso.throttle.admit_device(context.client.client.address);
            admitted.map_err(|throttled| Error::Throttled(throttled.seconds))?;
        }
        let scopes = form.one("scope").ok().flatten().unwrap_or_default();
        if scopes.len() > SCOPES_MAX {
            audit_refusal(
                context,
                client.id(),
                Reason::WrongTokenRequest,
                "its scopes are too long",
            );
            return Err(Error::Scope);
        }
        let scopes = scopes
            .split_whitespace()
            .filter(|scope| terms.permits(scope));
        // Strangers send users codes, and hope for a yes. What they get must end with the session.
        let scopes = scopes.filter(|scope| *scope != OFFLINE_ACCESS);
        let scopes: Vec<String> = scopes.map(str::to_owned).collect();
        let resources = castor_oidc::resources(form.iter())?;
        crate::token::select_audiences(context, &client, &[], &resources)?;
        let is_openid = terms.has_openid && scopes.iter().any(|scope| scope == OPENID);
        // Nobody shall type a password for nothing.
        let is_able = sso.receives() && (!is_openid || self.signs(terms.signing));
        let issuer = Issuer::of(&sso.config.load()).filter(|_| is_able);
        let issuer = issuer.ok_or(Error::TemporarilyUnavailable)?;
        let life_s = terms.lives.device.unwrap_or(LIFE_S).min(LIFE_MAX_S);
        let life = Duration::from_secs(life_s.into());
        let wanted = DeviceRequest {
            client: terms.client_id.clone(),
            scopes,
            resources,
            until: sso.replica.now() + u64::from(life_s) * 1000,
        };
        let (user_code, right) = store_request(context, &wanted, life).await?;
        let device_code = DeviceCode {
            right: right.as_str().to_owned(),
            client: wanted.client,
            until: wanted.until,
        };
        let device_code = seal(context, &device_code);
        let begun = Begun {
            device_code: &device_code.ok_or(Error::TemporarilyUnavailable)?,
            user_code: &user_code,
            page: &issuer.url(OIDC_DEVICE.first().copied().unwrap_or_default()),
            expires_in: life_s.into(),
            interval: INTERVAL_S,
        };
        Ok(begun.to_json())
    }

    /// Gives a device its tokens, if the user has said yes.
    pub(crate) async fn poll_device(
        &self,
        context: &RequestContext<'_>,
        client: &ActiveClient,
        shown: &str,
        resources: &[String],
    ) -> Result<IssuedTokens, Error> {
        let code = unseal::<DeviceCode>(context, shown).ok_or(Error::Grant)?;
        let right = TicketId::parse(&code.right).map_err(|_| Error::Grant)?;
        if code.client != client.id() {
            return Err(Error::Grant);
        }
        check_device_grant(context, client)?;
        let now = context.sso.replica.now();
        if code.until <= now {
            return Err(Error::ExpiredToken);
        }
        if self.polls.is_early(&right, now) {
            return Err(Error::SlowDown);
        }
        match context.sso.replica.find_device_answer(&right).await {
            Some(DeviceAnswer::Yes(code)) => {
                self.exchange_code(context, client, &code, Some(NOWHERE), None, resources)
                    .await
            }
            Some(DeviceAnswer::No) => Err(Error::AccessDenied),
            // Devices give up after any other error.
            None => Err(Error::AuthorizationPending),
        }
    }
}

fn check_device_grant(context: &RequestContext<'_>, client: &ActiveClient) -> Result<(), Error> {
    client
        .check_grant_type(context, GrantType::DeviceCode)
        .map_err(|denial| {
            audit_refusal(
                context,
                client.id(),
                Reason::GrantNotAllowed,
                &denial.to_string(),
            );
            Error::UnauthorizedClient
        })?;
    // An older node has no page for the code.
    match context.sso.replica.is_read_by_all(OTHER_GRANTS) {
        true => Ok(()),
        false => Err(Error::TemporarilyUnavailable),
    }
}

/// Keeps what a device wants under a code that no other one shows.
async fn store_request(
    context: &RequestContext<'_>,
    wanted: &DeviceRequest,
    life: Duration,
) -> Result<(UserCode, TicketId), Error> {
    let about = serde_json::to_string(wanted).map_err(|_| Error::TemporarilyUnavailable)?;
    for _ in 0..ATTEMPTS {
        let code = UserCode::new(u128::from_le_bytes(context.sso.rng.bytes()));
        let tickets = &context.sso.replica;
        let kept = tickets.store_device_request(code.as_str(), &wanted.client, about.clone(), life);
        match kept.await {
            Ok(Some(right)) => return Ok((code, right)),
            Ok(None) => {}
            Err(error) => {
                if error == TicketError::Full {
                    tracing::warn!(
                        "too many device authorization requests are pending, so new ones are \
                         refused"
                    );
                }
                return Err(Error::TemporarilyUnavailable);
            }
        }
    }
    Err(Error::TemporarilyUnavailable)
}

/// When devices have asked last. Each node counts for itself, so one that changes nodes may ask a little more often. Two devices can
/// share a place: then the node forgets the older question, and is only too kind.
pub(crate) struct Polls(Box<[AtomicU64]>);

const PLACES: u64 = 4_096;
/// The bits of a place that have the time. The others say which device it was.
const TIME: u64 = (1 << 42) - 1;

impl Default for Polls {
    fn default() -> Self {
        Self((0..PLACES).map(|_| AtomicU64::new(0)).collect())
    }
}

impl fmt::Debug for Polls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Polls")
    }
}

impl Polls {
    /// Says whether a question came too soon after the last one that got an answer, and remembers it if not.
    fn is_early(&self, right: &TicketId, now: u64) -> bool {
        // Timers of devices are not exact.
        const PAUSE_MS: u64 = INTERVAL_S * 1000 - 500;
        let hash = right.key().hash64();
        let place = usize::try_from(hash % PLACES).unwrap_or_default();
        let Some(place) = self.0.get(place) else {
            return false;
        };
        let (device, now) = (hash & !TIME, now & TIME);
        let before = place.load(Relaxed);
        let is_early = before & !TIME == device && now.saturating_sub(before & TIME) < PAUSE_MS;
        if !is_early {
            place.store(device | now, Relaxed);
        }
        is_early
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_that_asks_again_at_once_is_early_and_others_are_not() {
        let right = |last: char| {
            let random = "A".repeat(34);
            TicketId::parse(&format!("TST-1-{random}{last}-abcd")).unwrap()
        };
        let (one, other, polls) = (right('a'), right('b'), Polls::default());
        assert!(!polls.is_early(&one, 10_000) && !polls.is_early(&other, 10_001));
        assert!(polls.is_early(&one, 12_000) && polls.is_early(&one, 14_000));
        assert!(
            !polls.is_early(&one, 15_000),
            "a device that never waits gets an answer, too"
        );
    }
}
