//! Builds the router of each listener.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use castor_replication::driver::Readiness;

use super::AppError;
use super::components::NodeComponents;
use crate::routes;
use castor_audit::Audit;
use castor_authn::{AuthenticatorChain, Throttle};
use castor_config::{Config, ListenAddress, LiveConfig};
use castor_operators::account::AccountSite;
use castor_operators::actuator::{self, Actuator};
use castor_operators::admin::{
    self, Admin, AdminAccess, DemoFillConfig, SamlPreviewFn, SamlReportFn,
};
use castor_operators::console::Console;
use castor_ops::health::{self, Health};
use castor_ops::metrics::Metrics;
use castor_preflight::NodeInputs;
use castor_preflight::problem::is_transient;
use castor_server::RequestMetrics;
use castor_services::ServiceRegistry;
use castor_sso::factors::MfaManager;
use castor_sso::gate::HookMetrics;
use castor_sso::mail::{self, Mailer};
use castor_sso::sign_in::hand_back::HandBack;
use castor_sso::sign_in::in_flight::InFlightRequests;
use castor_sso::sign_in::pending::PendingLogins;
use castor_sso::sign_in::{self, Sso};
use castor_util::clock::{self, Clock};

/// The router of each listener.
#[derive(Debug)]
pub struct Routers {
    /// The public listener, for users and services.
    pub http: Router,
    /// For monitoring.
    pub ops: Router,
    /// For operators, on the administration socket.
    pub admin: Router,
    /// For the help desk, on a socket of its own.
    pub help_desk: Router,
    /// The state behind the public routes.
    pub sso: Arc<Sso>,
    /// The state of the endpoints for operators.
    pub operators: Admin,
    /// Readiness and draining.
    pub health: Health,
}

impl Routers {
    /// Builds all routers.
    ///
    /// # Errors
    ///
    /// Fails if a metric is already registered.
    pub(super) fn build(inputs: &NodeInputs, shared: &NodeComponents) -> Result<Self, AppError> {
        let NodeComponents {
            config: live,
            handle,
            metrics,
            rng,
            ..
        } = shared;
        let registry = metrics.registry();
        let (config, accounts) = (&inputs.loaded.config, &shared.accounts);
        let throttle = Throttle::new(handle.clone(), live.clone(), &accounts.handlers, registry)?;
        let authn = AuthenticatorChain::new(&accounts.handlers, &accounts.sources, registry)?;
        let factors = build_factors(inputs, shared, &authn, &throttle)?;
        let sso = Sso::new(sign_in::SsoDependencies {
            config: live.clone(),
            web: Arc::clone(&inputs.web),
            services: inputs.services.registry(),
            authn,
            upstreams: shared.upstreams.clone(),
            throttle: throttle.clone(),
            tickets: shared.tickets.clone(),
            audit: shared.audit.clone(),
            rng: rng.clone(),
            outbound: shared.outbound.clone(),
            slo: shared.slo.clone(),
            in_flight: InFlightRequests::register(registry)?,
            hand_back: HandBack::register(registry)?,
            pending: PendingLogins::register(registry, shared.queries.clone(), rng)?,
            hook_metrics: HookMetrics::register(registry)?,
        });
        let sso = with_protocols(sso.with_factors(factors.clone()), shared);
        let requests = RequestMetrics::register(registry)?;
        let health = build_health(shared);
        let prefix = &config.http.prefix.0;
        let doctor = shared.doctor.probe_router(prefix, &health);
        let probes = health.probes(prefix).merge(doctor);
        let admin = build_admin(config, shared, throttle, &sso.services)
            .with_health(health.clone())
            .with_factors(factors)
            .with_upstreams(&sso)
            .with_chain(&sso.authn)
            .with_account_sources(sso.authn.handlers());
        let actuator = Actuator::new(actuator::ActuatorParts {
            admin: admin.clone(),
            sso: Arc::clone(&sso),
            handle: handle.clone(),
            health: health.clone(),
            metrics: metrics.clone(),
            logging: shared.logging.clone(),
        });
        let console = Console::new(Arc::clone(&sso), admin.clone())
            .map_err(|error| AppError::failed(error.to_string()))?;
        let guarded = |access| operator_router(&admin, &actuator, shared, access);
        let over_tcp = guarded(AdminAccess::over_tcp(config.ops.token.as_ref()));
        let account = AccountSite::new(Arc::clone(&sso), admin.sessions.clone())
            .map_err(|error| AppError::failed(error.to_string()))?;
        let pages = protocol_routes(&sso, shared).merge(console.router().merge(account.router()));
        let body_limit = DefaultBodyLimit::max(config.http.max_body.0);
        Ok(Self {
            http: routes::router(&sso, requests, body_limit, pages, probes),
            ops: health::router(&health, metrics, live, over_tcp),
            admin: guarded(AdminAccess::Socket),
            help_desk: admin.clone().help_desk_router(),
            sso,
            operators: admin,
            health,
        })
    }
}

fn protocol_routes(sso: &Arc<Sso>, shared: &NodeComponents) -> Router {
    castor_cas::router(sso)
        .merge(shared.saml.router(sso))
        .merge(shared.oidc.router(sso))
}

fn build_health(shared: &NodeComponents) -> Health {
    Health::new(shared.handle.clone())
        .with_degraded(shared.metrics.degraded.clone())
        .with_drain_delay(shared.config.clone())
}

/// Registers CAS, SAML and OIDC with the login flow, and enables consent storage.
fn with_protocols(sso: Sso, shared: &NodeComponents) -> Arc<Sso> {
    let sso = sso.with_consents(shared.documents.clone());
    let sso = shared.oidc.register(sso).with_protocol(shared.saml.clone());
    Arc::new(castor_cas::register(sso))
}

/// Returns the operator endpoints, guarded by `access`.
fn operator_router(
    admin: &Admin,
    actuator: &Actuator,
    shared: &NodeComponents,
    access: AdminAccess,
) -> Router {
    let missing = shared.missing_entries.router(shared, admin, access.clone());
    let router = admin.router(access.clone()).merge(missing);
    router.merge(actuator.router(access))
}

/// Builds MFA and its email notifications. Returns `None` without a document store.
fn build_factors(
    inputs: &NodeInputs,
    shared: &NodeComponents,
    authn: &AuthenticatorChain,
    throttle: &Throttle,
) -> prometheus::Result<Option<MfaManager>> {
    let parts = mail::MailerDependencies {
        config: shared.config.clone(),
        web: Arc::clone(&inputs.web),
        sources: authn.clone(),
        tickets: shared.tickets.clone(),
        audit: shared.audit.clone(),
        rng: shared.rng.clone(),
    };
    let metrics = shared.metrics.registry();
    let mail = Mailer::new(parts, metrics, shared.mail_pauses)?;
    let factors = shared.documents.clone().map(|documents| {
        let (tickets, rng) = (shared.tickets.clone(), shared.rng.clone());
        MfaManager::new(documents, tickets, throttle.clone(), rng, metrics)
    });
    Ok(factors.transpose()?.map(|factors| factors.with_mail(mail)))
}

/// Builds the state that all operator interfaces share.
fn build_admin(
    config: &Config,
    shared: &NodeComponents,
    throttle: Throttle,
    services: &Arc<ServiceRegistry>,
) -> Admin {
    Admin::new(admin::AdminParts {
        handle: shared.handle.clone(),
        keys: shared.keys.clone(),
        snapshots: shared.snapshots.clone(),
        audit: shared.audit.clone(),
        slo: shared.slo.clone(),
        throttle,
        prefix: config.http.prefix.0.clone(),
        config: shared.config.clone(),
        services: Arc::clone(services),
    })
    .with_demo(demo_fill(config))
    .with_doctor(shared.doctor.clone())
    .with_documents(shared.documents.clone())
    .with_peer_queries(shared.queries.clone())
    .with_voters(shared.voters.clone())
    .with_recorder(shared.recorder.clone())
    .with_saml(
        saml_report(shared),
        saml_dry_run(shared, Arc::clone(services)),
    )
    .with_federation(shared.saml.clone(), shared.outbound.clone())
}

fn saml_report(shared: &NodeComponents) -> SamlReportFn {
    let (saml, live) = (shared.saml.clone(), shared.config.clone());
    let tickets = shared.tickets.clone();
    Arc::new(move || saml.report(&live.load(), clock::timestamp(tickets.date_now())))
}

fn saml_dry_run(shared: &NodeComponents, services: Arc<ServiceRegistry>) -> SamlPreviewFn {
    let (saml, live) = (shared.saml.clone(), shared.config.clone());
    let tickets = shared.tickets.clone();
    Arc::new(move |service, entity_id, user| {
        let now = clock::timestamp(tickets.date_now());
        let runtime = tokio::runtime::Handle::current();
        runtime.block_on(saml.prepare_dry_run(&services, entity_id, now));
        saml.dry_run(&live.load(), now, service, entity_id, user)
    })
}

/// Returns the settings for synthetic sessions, if this is a `castor demo` node.
fn demo_fill(config: &Config) -> Option<DemoFillConfig> {
    let tgt = &config.tickets.tgt;
    let folder = config.node.demo_folder.clone()?;
    Some(DemoFillConfig {
        folder,
        lifetime_ms: tgt.max_life.as_millis(),
        idle_ms: tgt.idle.as_millis(),
    })
}

/// Returns a predicate that makes responses close their connection while the node drains.
pub fn close_when_draining(health: &Health) -> Arc<dyn Fn() -> bool + Send + Sync> {
    let health = health.clone();
    Arc::new(move || health.readiness() == Readiness::Draining)
}

/// Extends the request timeout by two hook calls: one for the login and one for the service.
pub(super) fn hook_time_allowance(live: &LiveConfig) -> Arc<dyn Fn() -> Duration + Send + Sync> {
    let live = live.clone();
    Arc::new(move || {
        let hook = &live.load().hook;
        hook.url
            .as_ref()
            .map_or(Duration::ZERO, |_| 2 * hook.timeout.0)
    })
}

/// Returns a predicate that drops a reverse proxy's connections before the TLS handshake until the
/// node has started. The proxy then retries even a POST at another node. Probes from other
/// addresses are still served.
pub(super) fn reject_proxies_until_ready(
    health: &Health,
    live: &LiveConfig,
) -> Arc<dyn Fn(IpAddr) -> bool + Send + Sync> {
    let (health, live) = (health.clone(), live.clone());
    Arc::new(move |ip| {
        let is_proxy = || {
            live.load()
                .http
                .trusted_proxies
                .iter()
                .any(|range| range.contains(ip))
        };
        !health.has_served() && is_proxy()
    })
}

/// Opens the audit log. `http` is the address of the public listener.
///
/// # Errors
///
/// Fails if the log cannot be opened.
pub fn open_audit(
    inputs: &NodeInputs,
    http: &ListenAddress,
    clock: &Clock,
    metrics: &Metrics,
) -> Result<Audit, AppError> {
    let server: Option<IpAddr> = match http {
        ListenAddress::Tcp(address) => Some(address.ip()),
        ListenAddress::Unix(_) => None,
    };
    let address = castor_audit::AuditOrigin {
        node: inputs.node.to_string(),
        server,
    };
    let config = &inputs.loaded.config;
    let file = config.node.state_folder.join("audit-waiting");
    let (clock, registry) = (clock.clone(), metrics.registry());
    let started =
        castor_audit::start_with_spool(&config.audit, Some(file), address, clock, registry);
    started.map_err(|error| match &error {
        castor_audit::AuditError::Open { error: cause, .. } if !is_transient(cause) => {
            AppError::Configuration(vec![error.to_string()])
        }
        _ => AppError::failed(error.to_string()),
    })
}
