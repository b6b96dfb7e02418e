//! Single sign-on, whatever protocol an application speaks: signing in, sessions, and signing out.
//!
//! | file | subject |
//! |---|---|
//! | [`request`] | a request, its client, and the answers that all endpoints give in the same way |
//! | [`login`] | the login page: `GET` asks for credentials, `POST` accepts them |
//! | `target` | what a protocol adds: finding the application, and the way there |
//! | `credentials` | checks credentials |
//! | [`gate`] | creates sessions, and decides what they open |
//! | [`pending`] | stores logins that wait at a page |
//! | `logout` | ends a session |
//! | `refused_factor` | says why a second factor was refused |
//! | `factor_mail` | tells people by mail what a request has done to their second factors |
//! | `front_logout` | takes the browser to the applications that only it can tell |
//! | `institution` | what SAML metadata says about the institution |
//! | [`sites`] | the console and the account page as services |
//! | [`assets`] | style sheets and pictures of the pages |

pub mod assets;
mod credentials;
mod factor_mail;
pub mod front_logout;
pub mod gate;
pub mod hand_back;
pub mod in_flight;
pub mod institution;
pub mod login;
pub mod logout;
pub mod pending;
mod refused_factor;
pub mod request;
pub mod sites;
pub mod target;

use std::sync::Arc;
use std::time::Duration;

use castor_proto::seal::aead::NONCE_BYTES;
use castor_replication::driver::Readiness;
use tokio::sync::Semaphore;

use crate::consents::{self, ConsentStore};
use crate::factors::{MfaManager, tokens};
use crate::slo::SingleLogout;
use castor_authn::{AuthenticatorChain, Throttle};
use castor_cluster::documents::Documents;
use castor_cluster::tickets::{OFFLINE_ACCESS_FORMAT, Replica, Tickets};
use castor_config::LiveConfig;
use castor_ops::audit::Audit;
use castor_ops::outbound::OutboundClient;
use castor_services::ServiceRegistry;
use castor_upstream::Upstreams;
use castor_url::Url;
use castor_util::clock::Rng;
use castor_web::Web;
use castor_web::cookies::CookieJar;
use castor_web::pin::CookiePins;
use hand_back::HandBack;
use in_flight::InFlightRequests;
use target::ProtocolAdapter;

/// What nodes tell each other that let people sign in with OpenID Connect.
pub const OIDC_FEATURE: &str = "openid-connect";
/// The same of a node that gives tokens to applications themselves and to devices.
pub const OAUTH_GRANTS_FEATURE: &str = "oauth-grants";
/// The same of a node that goes on with a logout that was posted to another one.
pub const POSTED_LOGOUT_FEATURE: &str = "posted-logout";

/// How long a sign-in waits until the node is ready. A node that was suspended, or has just started, needs some hundred
/// milliseconds.
const READINESS_TIMEOUT: Duration = Duration::from_secs(2);

/// Most sign-ins that wait in this way at the same time. Further ones get 503.
const MAX_READINESS_WAITERS: usize = 256;

/// What all endpoints for people and applications share.
#[derive(Debug)]
pub struct Sso {
    /// The configuration in force.
    pub config: LiveConfig,
    /// Pages.
    pub web: Arc<Web>,
    /// Registered services.
    pub services: Arc<ServiceRegistry>,
    /// Checks credentials.
    pub authn: AuthenticatorChain,
    /// Other providers at which people sign in.
    pub upstreams: Upstreams,
    /// Slows down clients that guess passwords.
    pub throttle: Throttle,
    /// Time, keys and transient state of the cluster.
    pub replica: Replica,
    /// The audit record.
    pub audit: Audit,
    /// Calls to applications.
    pub outbound: OutboundClient,
    /// Randomness for nonces and request ids.
    pub rng: Rng,
    /// Sends logout requests.
    pub slo: SingleLogout,
    /// Second factors; absent where nothing keeps documents.
    pub factors: Option<MfaManager>,
    /// What people allow applications to learn; absent where nothing keeps documents, so that they are asked each time.
    pub consents: Option<ConsentStore>,
    /// Private, so that no protocol can reach around the gate.
    tickets: Tickets,
    protocols: Vec<Box<dyn ProtocolAdapter>>,
    prefix: String,
    readiness_waiters: Semaphore,
    in_flight: InFlightRequests,
    hand_back: HandBack,
    pending: pending::PendingLogins,
    hook_metrics: gate::HookMetrics,
}

/// What [`Sso`] is made of.
#[derive(Debug)]
pub struct SsoDependencies {
    /// The configuration in force.
    pub config: LiveConfig,
    /// Pages.
    pub web: Arc<Web>,
    /// Registered services.
    pub services: Arc<ServiceRegistry>,
    /// Checks credentials.
    pub authn: AuthenticatorChain,
    /// Other providers at which people sign in.
    pub upstreams: Upstreams,
    /// Slows down clients that guess passwords.
    pub throttle: Throttle,
    /// Tickets.
    pub tickets: Tickets,
    /// The audit record.
    pub audit: Audit,
    /// Calls to applications.
    pub outbound: OutboundClient,
    /// Randomness for nonces and request ids.
    pub rng: Rng,
    /// Sends logout requests.
    pub slo: SingleLogout,
    /// Permits for requests that go on after their client has disconnected.
    pub in_flight: InFlightRequests,
    /// Counts requests that are handed back to the reverse proxy.
    pub hand_back: HandBack,
    /// Stores pending logins.
    pub pending: pending::PendingLogins,
    /// Counts the verdicts of the login hook.
    pub hook_metrics: gate::HookMetrics,
}

impl Sso {
    /// Puts the parts together.
    pub fn new(deps: SsoDependencies) -> Self {
        let prefix = deps.config.load().http.prefix.0.clone();
        Self {
            config: deps.config,
            web: deps.web,
            services: deps.services,
            authn: deps.authn,
            upstreams: deps.upstreams,
            throttle: deps.throttle,
            replica: Replica::clone(&deps.tickets),
            tickets: deps.tickets,
            audit: deps.audit,
            outbound: deps.outbound,
            rng: deps.rng,
            slo: deps.slo,
            factors: None,
            consents: None,
            protocols: Vec::new(),
            prefix,
            readiness_waiters: Semaphore::new(MAX_READINESS_WAITERS),
            in_flight: deps.in_flight,
            hand_back: deps.hand_back,
            pending: deps.pending,
            hook_metrics: deps.hook_metrics,
        }
    }

    /// Checks second factors.
    #[must_use]
    pub fn with_factors(mut self, factors: Option<MfaManager>) -> Self {
        let mfa_features = [
            login::attempt::SEALED_ATTEMPT_FEATURE,
            tokens::HARDWARE_TOKENS_FEATURE,
        ];
        let mfa_features = factors.iter().flat_map(|_| mfa_features);
        let base_features = [
            OIDC_FEATURE,
            OAUTH_GRANTS_FEATURE,
            POSTED_LOGOUT_FEATURE,
            OFFLINE_ACCESS_FORMAT,
            gate::GATE_FEATURE,
            gate::HOOK_FEATURE,
            consents::CONSENT_FEATURE,
            consents::NOTICE_FEATURE,
            login::upstream::UPSTREAM_FEATURE,
            login::passkey::PASSKEYS_FEATURE,
            login::challenge::CHALLENGE_DECIDERS_FEATURE,
        ];
        let features: Vec<&str> = mfa_features.chain(base_features).collect();
        self.tickets.announce_formats(&features);
        self.factors = factors;
        self
    }

    /// Remembers what people allow applications to learn.
    #[must_use]
    pub fn with_consents(mut self, documents: Option<Documents>) -> Self {
        self.consents = documents.map(ConsentStore::new);
        self
    }

    /// Adds a protocol by which applications use the login page. The first that knows a request answers it.
    #[must_use]
    pub fn with_protocol(mut self, protocol: impl ProtocolAdapter + 'static) -> Self {
        self.protocols.push(Box::new(protocol));
        self
    }

    /// Waits at most `limit` for requests that go on after their client has disconnected.
    pub async fn drain(&self, timeout: Duration) {
        if !self.in_flight.drain(timeout).await {
            // Log reference: listeners/drain
            tracing::warn!("stopping before all requests are finished");
        }
    }

    /// Path of the endpoints, such as `/cas`.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Makes the cookies of the pages.
    pub fn cookies(&self) -> CookieJar {
        let config = self.config.load();
        CookieJar::new(
            config.http.prefix.cookie_path(),
            config.web.cookie.same_site,
        )
    }

    /// What the cookies of sessions are bound to.
    fn cookie_pins(&self) -> CookiePins {
        let cookie = &self.config.load().web.cookie;
        CookiePins {
            address: cookie.pin_to_address,
            user_agent: cookie.pin_to_user_agent,
        }
    }

    /// The host that people see in the browser, if it is configured.
    fn public_host(&self) -> Option<String> {
        let config = self.config.load();
        let origin = config.http.public_url.as_ref()?.url()?.origin()?;
        Some(Url::parse(&origin)?.authority().to_owned())
    }

    /// Whether the node answers requests that belong to an earlier sign-in. A draining node still does.
    pub fn is_serving(&self) -> bool {
        matches!(
            self.tickets.readiness(),
            Readiness::Ready | Readiness::Draining
        )
    }

    /// Waits a moment until the node is ready; false at once if too many requests wait already.
    async fn wait_until_ready(&self) -> bool {
        match self.readiness_waiters.try_acquire() {
            Ok(_permit) => self.tickets.wait_until_ready(READINESS_TIMEOUT).await,
            Err(_) => false,
        }
    }

    /// Whether people can start a sign-in here.
    pub fn accepts_logins(&self) -> bool {
        self.tickets.readiness() == Readiness::Ready
    }

    pub fn nonce(&self) -> [u8; NONCE_BYTES] {
        self.rng.bytes()
    }
}
