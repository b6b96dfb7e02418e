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
pub mod institution;
pub mod login;
pub mod logout;
pub mod pending;
mod refused_factor;
pub mod request;
pub mod sites;
pub mod target;
pub mod under_way;

use std::sync::Arc;
use std::time::Duration;

use castor_proto::seal::aead::NONCE_BYTES;
use castor_replication::driver::Readiness;
use tokio::sync::Semaphore;

use crate::consents::{self, Consents};
use crate::factors::{Factors, tokens};
use crate::slo::Slo;
use castor_authn::{Chain, Throttle};
use castor_cluster::documents::Documents;
use castor_cluster::tickets::{OFFLINE_ACCESS, Replica, Tickets};
use castor_config::Live;
use castor_ops::audit::Audit;
use castor_ops::outbound::Outbound;
use castor_services::Registry;
use castor_upstream::Upstreams;
use castor_url::Url;
use castor_util::clock::Rng;
use castor_web::Web;
use castor_web::cookies::CookieJar;
use castor_web::pin::Pins;
use hand_back::HandBack;
use target::Protocol;
use under_way::UnderWay;

/// What nodes tell each other that let people sign in with OpenID Connect.
pub const OPENID_CONNECT: &str = "openid-connect";
/// The same of a node that gives tokens to applications themselves and to devices.
pub const OTHER_GRANTS: &str = "oauth-grants";
/// The same of a node that goes on with a logout that was posted to another one.
pub const POSTED_LOGOUT: &str = "posted-logout";

/// How long a sign-in waits until the node is ready. A node that was suspended, or has just started, needs some hundred
/// milliseconds.
const PATIENCE: Duration = Duration::from_secs(2);

/// Most sign-ins that wait in this way at the same time. Further ones get 503.
const PATIENT: usize = 256;

/// What all endpoints for people and applications share.
#[derive(Debug)]
pub struct Sso {
    /// The configuration in force.
    pub config: Live,
    /// Pages.
    pub web: Arc<Web>,
    /// Registered services.
    pub services: Arc<Registry>,
    /// Checks credentials.
    pub authn: Chain,
    /// Other providers at which people sign in.
    pub upstreams: Upstreams,
    /// Slows down clients that guess passwords.
    pub throttle: Throttle,
    /// Time, keys and transient state of the cluster.
    pub replica: Replica,
    /// The audit record.
    pub audit: Audit,
    /// Calls to applications.
    pub outbound: Outbound,
    /// Randomness for nonces and request ids.
    pub rng: Rng,
    /// Sends logout requests.
    pub slo: Slo,
    /// Second factors; absent where nothing keeps documents.
    pub factors: Option<Factors>,
    /// What people allow applications to learn; absent where nothing keeps documents, so that they are asked each time.
    pub consents: Option<Consents>,
    /// Private, so that no protocol can reach around the gate.
    tickets: Tickets,
    protocols: Vec<Box<dyn Protocol>>,
    prefix: String,
    patient: Semaphore,
    under_way: UnderWay,
    hand_back: HandBack,
    pending: pending::PendingLogins,
    hook_metrics: gate::HookMetrics,
}

/// What [`Sso`] is made of.
#[derive(Debug)]
pub struct Parts {
    /// The configuration in force.
    pub config: Live,
    /// Pages.
    pub web: Arc<Web>,
    /// Registered services.
    pub services: Arc<Registry>,
    /// Checks credentials.
    pub authn: Chain,
    /// Other providers at which people sign in.
    pub upstreams: Upstreams,
    /// Slows down clients that guess passwords.
    pub throttle: Throttle,
    /// Tickets.
    pub tickets: Tickets,
    /// The audit record.
    pub audit: Audit,
    /// Calls to applications.
    pub outbound: Outbound,
    /// Randomness for nonces and request ids.
    pub rng: Rng,
    /// Sends logout requests.
    pub slo: Slo,
    /// Permits for requests that go on after their client has disconnected.
    pub under_way: UnderWay,
    /// Counts requests that are handed back to the reverse proxy.
    pub hand_back: HandBack,
    /// Stores pending logins.
    pub pending: pending::PendingLogins,
    /// Counts the verdicts of the login hook.
    pub hook_metrics: gate::HookMetrics,
}

impl Sso {
    /// Puts the parts together.
    pub fn new(parts: Parts) -> Self {
        let prefix = parts.config.load().http.prefix.0.clone();
        Self {
            config: parts.config,
            web: parts.web,
            services: parts.services,
            authn: parts.authn,
            upstreams: parts.upstreams,
            throttle: parts.throttle,
            replica: Replica::clone(&parts.tickets),
            tickets: parts.tickets,
            audit: parts.audit,
            outbound: parts.outbound,
            rng: parts.rng,
            slo: parts.slo,
            factors: None,
            consents: None,
            protocols: Vec::new(),
            prefix,
            patient: Semaphore::new(PATIENT),
            under_way: parts.under_way,
            hand_back: parts.hand_back,
            pending: parts.pending,
            hook_metrics: parts.hook_metrics,
        }
    }

    /// Checks second factors.
    #[must_use]
    pub fn with_factors(mut self, factors: Option<Factors>) -> Self {
        let of_factors = [login::attempt::CONTEXT, tokens::KNOWN_AS];
        let of_factors = factors.iter().flat_map(|_| of_factors);
        let own = [
            OPENID_CONNECT,
            OTHER_GRANTS,
            POSTED_LOGOUT,
            OFFLINE_ACCESS,
            gate::KNOWN_AS,
            gate::HOOK_KNOWN_AS,
            consents::KNOWN_AS,
            consents::TELLS,
            login::upstream::KNOWN_AS,
            login::passkey::KNOWN_AS,
            login::challenge::KNOWN_AS,
        ];
        let known: Vec<&str> = of_factors.chain(own).collect();
        self.tickets.reads(&known);
        self.factors = factors;
        self
    }

    /// Remembers what people allow applications to learn.
    #[must_use]
    pub fn with_consents(mut self, documents: Option<Documents>) -> Self {
        self.consents = documents.map(Consents::new);
        self
    }

    /// Adds a protocol by which applications use the login page. The first that knows a request answers it.
    #[must_use]
    pub fn with_protocol(mut self, protocol: impl Protocol + 'static) -> Self {
        self.protocols.push(Box::new(protocol));
        self
    }

    /// Waits at most `limit` for requests that go on after their client has disconnected.
    pub async fn finish(&self, limit: Duration) {
        if !self.under_way.finish(limit).await {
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
        CookieJar::new(config.http.prefix.of_cookies(), config.web.cookie.same_site)
    }

    /// What the cookies of sessions are bound to.
    fn pins(&self) -> Pins {
        let cookie = &self.config.load().web.cookie;
        Pins {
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
    pub fn serves(&self) -> bool {
        matches!(
            self.tickets.readiness(),
            Readiness::Ready | Readiness::Draining
        )
    }

    /// Waits a moment until the node is ready; false at once if too many requests wait already.
    async fn serves_soon(&self) -> bool {
        match self.patient.try_acquire() {
            Ok(_waiting) => self.tickets.ready_within(PATIENCE).await,
            Err(_) => false,
        }
    }

    /// Whether people can start a sign-in here.
    pub fn receives(&self) -> bool {
        self.tickets.readiness() == Readiness::Ready
    }

    pub fn nonce(&self) -> [u8; NONCE_BYTES] {
        self.rng.bytes()
    }
}
