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
    pub(super) fn build(
        inputs: &NodeInputs,
        components: &NodeComponents,
    ) -> Result<Self, AppError> {
        let NodeComponents {
            config: live,
            handle,
            metrics,
            rng,
            ..
        } = components;
        let registry = metrics.registry();
        let (config, accounts) = (&inputs.loaded.config, &components.accounts);
        let throttle = Throttle::new(handle.clone(), live.clone(), &accounts.handlers, registry)?;
        let authn =
            AuthenticatorChain::new(&accounts.handlers, &accounts.attribute_sources, registry)?;
        let factors = build_factors(inputs, components, &authn, &throttle)?;
        let sso = Sso::new(sign_in::SsoDependencies {
            config: live.clone(),
            web: Arc::clone(&inputs.web),
            services: inputs.services.registry(),
            authn,
            upstreams: components.upstreams.clone(),
            throttle: throttle.clone(),
            tickets: components.tickets.clone(),
            audit: components.audit.clone(),
            rng: rng.clone(),
            outbound: components.outbound.clone(),
            slo: components.slo.clone(),
            in_flight: InFlightRequests::register(registry)?,
            hand_back: HandBack::register(registry)?,
            pending: PendingLogins::register(registry, components.queries.clone(), rng)?,
            hook_metrics: HookMetrics::register(registry)?,
            reset_queue: sign_in::ResetQueue::register(registry)?,
        });
        let sso = with_protocols(sso.with_factors(factors.clone()), components);
        sso.watch_password_writes(components.queries.clone());
        let request_metrics = RequestMetrics::register(registry)?;
        let health = build_health(components);
        let prefix = &config.http.prefix.0;
        let doctor = components.doctor.probe_router(prefix, &health);
        let probes = health.probes(prefix).merge(doctor);
        let admin = build_admin(config, components, throttle, &sso.services)
            .with_health(health.clone())
            .with_factors(factors)
            .with_upstreams(&sso)
            .with_authenticators(&sso.authn)
            .with_account_sources(sso.authn.handlers());
        let actuator = Actuator::new(actuator::ActuatorParts {
            admin: admin.clone(),
            sso: Arc::clone(&sso),
            replication: handle.clone(),
            health: health.clone(),
            metrics: metrics.clone(),
            logging: components.logging.clone(),
        });
        let console = Console::new(Arc::clone(&sso), admin.clone())
            .map_err(|error| AppError::failed(error.to_string()))?;
        let guarded = |access| operator_router(&admin, &actuator, components, access);
        let over_tcp = guarded(AdminAccess::over_tcp(config.ops.token.as_ref()));
        let account = AccountSite::new(Arc::clone(&sso), admin.sessions.clone())
            .map_err(|error| AppError::failed(error.to_string()))?;
        let pages =
            protocol_routes(&sso, components).merge(console.router().merge(account.router()));
        let body_limit = DefaultBodyLimit::max(config.http.max_body.0);
        Ok(Self {
            http: routes::router(&sso, request_metrics, body_limit, pages, probes),
            ops: health::router(&health, metrics, live, over_tcp),
            admin: guarded(AdminAccess::Socket),
            help_desk: admin.clone().help_desk_router(),
            sso,
            operators: admin,
            health,
        })
    }
}

fn protocol_routes(sso: &Arc<Sso>, components: &NodeComponents) -> Router {
    castor_cas::router(sso)
        .merge(components.saml.router(sso))
        .merge(components.oidc.router(sso))
}

fn build_health(components: &NodeComponents) -> Health {
    let health = Health::new(components.handle.clone())
        .with_degraded(components.metrics.degraded.clone())
        .with_shedding(components.metrics.shedding.clone())
        .with_drain_delay(components.config.clone());

    match &components.documents {
        Some(documents) => health.with_missing_documents(documents.watch_missing()),
        None => health,
    }
}

/// Registers CAS, SAML and OIDC with the login flow, and enables consent storage.
fn with_protocols(sso: Sso, components: &NodeComponents) -> Arc<Sso> {
    let sso = sso.with_consents(components.documents.clone());
    let sso = components
        .oidc
        .register(sso)
        .with_protocol(components.saml.clone());
    Arc::new(castor_cas::register(sso))
}

/// Returns the operator endpoints, guarded by `access`.
fn operator_router(
    admin: &Admin,
    actuator: &Actuator,
    components: &NodeComponents,
    access: AdminAccess,
) -> Router {
    let missing = components
        .missing_entries
        .router(components, admin, access.clone());
    let router = admin.router(access.clone()).merge(missing);
    router.merge(actuator.router(access))
}

/// Builds MFA and its email notifications. Returns `None` without a document store.
fn build_factors(
    inputs: &NodeInputs,
    components: &NodeComponents,
    authn: &AuthenticatorChain,
    throttle: &Throttle,
) -> prometheus::Result<Option<MfaManager>> {
    let parts = mail::MailerDependencies {
        config: components.config.clone(),
        web: Arc::clone(&inputs.web),
        sources: authn.clone(),
        tickets: components.tickets.clone(),
        audit: components.audit.clone(),
        rng: components.rng.clone(),
    };
    let metrics = components.metrics.registry();
    let mail = Mailer::new(parts, metrics, components.mail_retry_delays)?;
    let factors = components.documents.clone().map(|documents| {
        let (tickets, rng) = (components.tickets.clone(), components.rng.clone());
        MfaManager::new(documents, tickets, throttle.clone(), rng, metrics)
    });
    Ok(factors.transpose()?.map(|factors| factors.with_mail(mail)))
}

/// Builds the state that all operator interfaces share.
fn build_admin(
    config: &Config,
    components: &NodeComponents,
    throttle: Throttle,
    services: &Arc<ServiceRegistry>,
) -> Admin {
    Admin::new(admin::AdminParts {
        replication: components.handle.clone(),
        keys: components.keys.clone(),
        snapshots: components.snapshots.clone(),
        audit: components.audit.clone(),
        slo: components.slo.clone(),
        throttle,
        prefix: config.http.prefix.0.clone(),
        config: components.config.clone(),
        services: Arc::clone(services),
    })
    .with_demo(demo_fill(config))
    .with_doctor(components.doctor.clone())
    .with_documents(components.documents.clone())
    .with_peer_queries(components.queries.clone())
    .with_voters(components.voters.clone())
    .with_recorder(components.recorder.clone())
    .with_saml(
        saml_report(components),
        saml_dry_run(components, Arc::clone(services)),
    )
    .with_federation(components.saml.clone(), components.outbound.clone())
}

fn saml_report(components: &NodeComponents) -> SamlReportFn {
    let (saml, live) = (components.saml.clone(), components.config.clone());
    let tickets = components.tickets.clone();
    Arc::new(move || saml.report(&live.load(), clock::timestamp(tickets.wall_now())))
}

fn saml_dry_run(components: &NodeComponents, services: Arc<ServiceRegistry>) -> SamlPreviewFn {
    let (saml, live) = (components.saml.clone(), components.config.clone());
    let tickets = components.tickets.clone();
    Arc::new(move |service, entity_id, user| {
        let now = clock::timestamp(tickets.wall_now());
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
    let spool_path = config.node.state_folder.join("audit-waiting");
    let (clock, registry) = (clock.clone(), metrics.registry());
    let started =
        castor_audit::start_with_spool(&config.audit, Some(spool_path), address, clock, registry);
    started.map_err(|error| match &error {
        castor_audit::AuditError::Open { error: cause, .. } if !is_transient(cause) => {
            AppError::Configuration(vec![error.to_string()])
        }
        _ => AppError::failed(error.to_string()),
    })
}
