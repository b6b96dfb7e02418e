//! The administration API: it changes the state of the node and shows sessions.
//!
//! The API is JSON over HTTP. It is on the administration socket, and on the operations listener for clients with the
//! bearer token `ops.token`. Sessions are named by a handle (a keyed digest), never by a ticket id. The audit record
//! has every change, and every request that shows sessions, with its actor.
//!
//! The methods of [`Admin`] do the work and know nothing of HTTP, so that the actuator endpoints and the console share
//! them; `api` has the answers in JSON.

mod access;
mod accounts;
mod api;
mod backup;
mod capacity;
mod claims;
mod config;
mod consents;
pub mod doctor;
mod documents;
mod events;
mod everywhere;
mod factors;
mod federation;
mod fill;
mod find;
mod help_desk;
mod keys;
mod mail;
mod name_ids;
mod oidc;
mod outage;
mod owners;
mod provider;
mod refusals;
mod saml;
mod sessions;
mod throttles;
mod tokens;
mod upstreams;

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use castor_cluster::voters::Voters;
use castor_replication::driver::{Handle, RequestError};
use castor_web::routing::{delete, get, post};
use tokio::sync::Semaphore;

use castor_api::saml::Application;
use castor_api::status::Status;
use castor_authn::{Authenticator, Chain, InForce, Throttle};
use castor_cluster::documents::Documents;
use castor_cluster::keys::Keeper;
use castor_cluster::questions::Questions;
use castor_cluster::snapshot::Snapshots;
use castor_config::Live;
use castor_ops::audit::Audit;
use castor_ops::capacity::Recorder;
use castor_ops::health::Health;
use castor_ops::outbound::Outbound;
use castor_saml_idp::Saml;
use castor_services::Registry;
use castor_sso::factors::{Factors, Unreadable};
use castor_sso::sign_in::Sso;
use castor_sso::slo::Slo;

pub use access::{Actor, Helper, authorise};
pub(crate) use api::refusal;
pub(crate) use api::sessions::failed;
pub(crate) use factors::ResetDone;
pub(crate) use find::by_handle;
pub(crate) use help_desk::NotHelped;
pub use sessions::{Activity, Ended, EndedSession, Filter, LIMIT_MAX, Pick, Session};
pub(crate) use throttles::Throttled;
pub(crate) use tokens::Wish as TokenWish;

pub use access::Access;
pub use doctor::Doctor;
pub use find::handle_of;
pub use saml::{RunSamlTrial, SamlReport};

/// Requests that may end sessions at the same time. Each goes on after its client has disconnected.
const ENDING_MAX: usize = 4;
/// Searches through all sessions at the same time: each keeps a processor busy for seconds.
const SCANS_MAX: usize = 2;
/// Look-ups at the same time; more of them wait.
const LOOK_UPS_MAX: usize = 8;

/// What the API works on.
#[derive(Clone)]
pub struct Admin {
    handle: Handle,
    keys: Keeper,
    snapshots: Snapshots,
    audit: Audit,
    slo: Slo,
    throttle: Throttle,
    prefix: String,
    config: Live,
    services: Arc<Registry>,
    /// Permits for searches through all sessions.
    scans: Arc<Semaphore>,
    /// Permits for searches that take only a moment.
    look_ups: Arc<Semaphore>,
    /// Permits for requests that end sessions.
    endings: Arc<Semaphore>,
    demo: Option<Arc<DemoFill>>,
    health: Health,
    doctor: Option<Doctor>,
    documents: Option<Documents>,
    factors: Option<Factors>,
    /// Who can sign in.
    people: InForce<dyn Authenticator>,
    /// The same with all their attributes, which say who is an operator.
    chain: Option<Chain>,
    questions: Option<Questions>,
    recorder: Option<Recorder>,
    voters: Option<Voters>,
    saml: Option<SamlReport>,
    saml_trial: Option<RunSamlTrial>,
    federation: Option<federation::Federation>,
    /// Has the other providers at which people sign in.
    sso: Option<Arc<Sso>>,
}

/// Why a request of an operator cannot be done now.
#[derive(Debug, thiserror::Error)]
pub enum Hindrance {
    /// Enough searches walk through the store.
    #[error(
        "other searches are running; try again in a moment, or search sessions by user or handle, which never has to wait \
         for them"
    )]
    Searching,
    /// Enough requests are ending sessions.
    #[error("other requests are ending sessions; try again in a moment")]
    Ending,
    /// Replication refuses.
    #[error("{0}")]
    NotNow(RequestError),
    /// Second factors cannot be read.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    /// A defect; the text is for the log.
    #[error("{0}")]
    Failed(String),
}

/// What [`Admin`] is made of.
#[derive(Debug)]
pub struct Parts {
    /// The replica.
    pub handle: Handle,
    /// The keys of the cluster.
    pub keys: Keeper,
    /// Stops all nodes together.
    pub snapshots: Snapshots,
    /// The audit record.
    pub audit: Audit,
    /// Sends logout requests.
    pub slo: Slo,
    /// Failed sign-ins.
    pub throttle: Throttle,
    /// Path of the CAS endpoints, such as `/cas`.
    pub prefix: String,
    /// The configuration in force.
    pub config: Live,
    /// The service definitions.
    pub services: Arc<Registry>,
}

/// What creating synthetic sessions needs; only nodes of `castor demo` have it.
#[derive(Clone, Debug)]
pub struct DemoFill {
    /// The folder of the demo (`node.demo_folder`); every request checks its mark.
    pub folder: PathBuf,
    /// Lifetime of a session, in milliseconds.
    pub life_ms: u64,
    /// Longest time between two uses, in milliseconds.
    pub idle_ms: u64,
}

impl std::fmt::Debug for Admin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Admin")
    }
}

impl Admin {
    /// Puts the parts together.
    pub fn new(parts: Parts) -> Self {
        Self {
            health: Health::new(parts.handle.clone()),
            handle: parts.handle,
            keys: parts.keys,
            snapshots: parts.snapshots,
            audit: parts.audit,
            slo: parts.slo,
            throttle: parts.throttle,
            prefix: parts.prefix,
            config: parts.config,
            services: parts.services,
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
            look_ups: Arc::new(Semaphore::new(LOOK_UPS_MAX)),
            endings: Arc::new(Semaphore::new(ENDING_MAX)),
            demo: None,
            doctor: None,
            documents: None,
            factors: None,
            people: Vec::new().into(),
            chain: None,
            questions: None,
            recorder: None,
            voters: None,
            saml: None,
            saml_trial: None,
            federation: None,
            sso: None,
        }
    }

    /// Allows synthetic sessions if `castor demo` made the folder.
    #[must_use]
    pub fn with_demo(mut self, demo: Option<DemoFill>) -> Self {
        self.demo = demo.map(Arc::new);
        self
    }

    /// Allows `castor voters recover`.
    #[must_use]
    pub fn with_voters(mut self, voters: Option<Voters>) -> Self {
        self.voters = voters;
        self
    }

    /// The voters in force, or the target while there are none.
    fn list_voters(&self) -> Vec<String> {
        let list = self.handle.reachability().voters.list.clone();
        list.map_or_else(|| self.config.load().target_voters(), |list| list.names)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    /// Shares the health that proxies and monitoring see.
    #[must_use]
    pub fn with_health(mut self, health: Health) -> Self {
        self.health = health;
        self
    }

    /// Answers `castor doctor`.
    #[must_use]
    pub fn with_doctor(mut self, doctor: Doctor) -> Self {
        self.doctor = Some(doctor);
        self
    }

    /// Changes the documents of the cluster.
    #[must_use]
    pub fn with_documents(mut self, documents: Option<Documents>) -> Self {
        self.documents = documents;
        self
    }

    /// Shows the second factors of people, and removes them.
    #[must_use]
    pub fn with_factors(mut self, factors: Option<Factors>) -> Self {
        self.factors = factors;
        self
    }

    /// Notices names that nobody has.
    #[must_use]
    pub fn with_people(mut self, people: &InForce<dyn Authenticator>) -> Self {
        self.people = people.clone();
        self
    }

    /// Knows whom the help desk may not help.
    #[must_use]
    pub fn with_chain(mut self, chain: &Chain) -> Self {
        self.chain = Some(chain.clone());
        self
    }

    /// Shows the SAML applications, and what they learn of people.
    #[must_use]
    pub fn with_saml(mut self, report: SamlReport, trial: RunSamlTrial) -> Self {
        self.saml = Some(report);
        self.saml_trial = Some(trial);
        self
    }

    /// Shows the metadata of the identity provider, and fetches the copies that federations have of it.
    #[must_use]
    pub fn with_federation(mut self, saml: Saml, outbound: Outbound) -> Self {
        self.federation = Some(federation::Federation { saml, outbound });
        self
    }

    /// The SAML applications that this node knows.
    pub(crate) fn saml_applications(&self) -> Vec<Application> {
        let report = self.saml.as_ref().map(|report| report());
        report.unwrap_or_default().applications
    }

    /// The status of this node and its peers.
    pub(crate) async fn status(&self) -> Status {
        self.health.status().await
    }

    /// The API below `/admin/v1`, for clients that pass `access`.
    pub fn router(&self, access: Access) -> Router {
        Router::new()
            .route("/admin/v1/status", get(api::status))
            .route("/admin/v1/members", get(api::members))
            .route("/admin/v1/members/remove", post(api::remove_member))
            .route("/admin/v1/members/ban", post(keys::ban))
            .route("/admin/v1/members/unban", post(keys::unban))
            .route("/admin/v1/upgrade/finish", post(api::finish_upgrade))
            .route("/admin/v1/keys", get(keys::list))
            .route("/admin/v1/keys/export", get(keys::export))
            .route("/admin/v1/keys/install", post(keys::install))
            .route("/admin/v1/keys/use", post(keys::promote))
            .route("/admin/v1/keys/rotate", post(keys::rotate))
            .route(
                "/admin/v1/keys/rotate-data-key",
                post(keys::rotate_data_key),
            )
            .route("/admin/v1/keys/remove", post(keys::remove))
            .route(
                "/admin/v1/documents/{kind}",
                get(documents::list)
                    .merge(post(documents::change))
                    .layer(DefaultBodyLimit::max(backup::BYTES_MAX)),
            )
            .route("/admin/v1/documents/{kind}/{key}", get(documents::history))
            .route(
                "/admin/v1/preview/documents/{kind}",
                post(documents::preview).layer(DefaultBodyLimit::max(backup::BYTES_MAX)),
            )
            .route("/admin/v1/accounts/unknown", post(accounts::unknown))
            .merge(Self::owner_routes())
            .route(
                "/admin/v1/factors/import",
                post(factors::import).layer(DefaultBodyLimit::max(factors::BYTES_MAX)),
            )
            .merge(Self::help_desk_routes())
            .merge(Self::token_routes())
            .merge(outage::routes())
            .route("/admin/v1/mail/test", post(mail::test))
            .merge(Self::saml_routes())
            .merge(Self::oidc_routes())
            .merge(Self::upstream_routes())
            .route("/admin/v1/config", get(config::show))
            .route(
                "/admin/v1/backup",
                get(backup::create)
                    .merge(post(backup::restore))
                    .layer(DefaultBodyLimit::max(backup::BYTES_MAX)),
            )
            .route(
                "/admin/v1/backup/preview",
                post(backup::preview).layer(DefaultBodyLimit::max(backup::BYTES_MAX)),
            )
            .route("/admin/v1/capacity", get(capacity::show))
            .route("/admin/v1/doctor", get(doctor::picture))
            .route("/admin/v1/drain", post(api::drain))
            .route("/admin/v1/resume", post(api::resume))
            .route("/admin/v1/shutdown", post(api::shutdown))
            .route("/admin/v1/demo/fill", post(fill::fill))
            .route("/admin/v1/sessions", get(api::sessions::list))
            .route("/admin/v1/sessions/end", post(api::sessions::end))
            .route("/admin/v1/sessions/{handle}", get(api::sessions::show))
            .route(
                &format!("{}/actuator/throttles", self.prefix),
                get(api::throttles::submissions).merge(delete(api::throttles::release)),
            )
            .with_state(self.clone())
            .layer(axum::middleware::from_fn_with_state(
                Arc::new(access),
                authorise,
            ))
    }

    /// What the help desk needs.
    fn help_desk_routes() -> Router<Self> {
        Router::new()
            .route("/admin/v1/factors", get(factors::list))
            .route("/admin/v1/factors/reset", post(factors::reset))
            .route("/admin/v1/factors/pass", post(help_desk::pass))
            .route("/admin/v1/throttles", get(api::throttles::list))
            .route("/admin/v1/throttles/clear", post(api::throttles::clear))
            .route("/admin/v1/refusals", get(refusals::list))
    }

    fn token_routes() -> Router<Self> {
        Router::new()
            .route("/admin/v1/factors/tokens", get(tokens::list))
            .route(
                "/admin/v1/factors/tokens/import",
                post(tokens::import).layer(DefaultBodyLimit::max(factors::BYTES_MAX)),
            )
            .route("/admin/v1/factors/tokens/give", post(tokens::give))
            .route("/admin/v1/factors/tokens/take", post(tokens::take_away))
            .route("/admin/v1/factors/tokens/remove", post(tokens::remove))
    }

    /// What the socket of the help desk serves.
    pub fn help_desk_router(&self) -> Router {
        Self::help_desk_routes()
            .route("/admin/v1/status", get(help_desk::status))
            .fallback(help_desk::elsewhere)
            .with_state(self.clone())
            .layer(axum::middleware::from_fn_with_state(
                Arc::new(Access::HelpDesk),
                authorise,
            ))
    }

    fn oidc_routes() -> Router<Self> {
        Router::new()
            .route("/admin/v1/oidc", get(oidc::show))
            .route("/admin/v1/oidc/provider", get(oidc::provider))
            .route("/admin/v1/oidc/client", get(oidc::client))
            .route("/admin/v1/oidc/claims", get(claims::missing))
            .route("/admin/v1/oidc/keys", post(oidc::add))
            .route("/admin/v1/oidc/keys/activate", post(oidc::activate))
            .route("/admin/v1/oidc/keys/retire", post(oidc::retire))
    }

    fn saml_routes() -> Router<Self> {
        Router::new()
            .route("/admin/v1/saml", get(saml::show))
            .route("/admin/v1/saml/trial", post(saml::try_visit))
            .route("/admin/v1/saml/metadata", get(federation::show))
            .route("/admin/v1/saml/metadata/copies", post(federation::copies))
            .route("/admin/v1/saml/keys", post(saml::add))
            .route("/admin/v1/saml/keys/activate", post(saml::activate))
            .route("/admin/v1/saml/keys/retire", post(saml::retire))
            .route(
                "/admin/v1/saml/name-ids",
                post(name_ids::post).layer(DefaultBodyLimit::max(name_ids::BYTES_MAX)),
            )
    }
}

#[cfg(test)]
mod tests;
