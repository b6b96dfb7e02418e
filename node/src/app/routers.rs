//! The router of each listener, over the parts of the node.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use castor_replication::driver::Readiness;

use super::AppError;
use super::parts::Shared;
use crate::routes;
use castor_authn::{Chain, Throttle};
use castor_config::{Config, Listen, Live};
use castor_operators::account::Account;
use castor_operators::actuator::{self, Actuator};
use castor_operators::admin::{self, Access, Admin, DemoFill, RunSamlTrial, SamlReport};
use castor_operators::console::Console;
use castor_ops::audit::{self, Audit};
use castor_ops::health::{self, Health};
use castor_ops::metrics::Metrics;
use castor_ops::server::RequestMetrics;
use castor_preflight::Checked;
use castor_preflight::problem::may_pass;
use castor_services::Registry;
use castor_sso::factors::Factors;
use castor_sso::gate::HookMetrics;
use castor_sso::mail::{self, Mail};
use castor_sso::sign_in::hand_back::HandBack;
use castor_sso::sign_in::pending::PendingLogins;
use castor_sso::sign_in::under_way::UnderWay;
use castor_sso::sign_in::{self, Sso};
use castor_util::clock::{self, Clock};

/// The router of each listener.
#[derive(Debug)]
pub struct Routers {
    /// For people and applications.
    pub http: Router,
    /// For monitoring.
    pub ops: Router,
    /// For operators, on the administration socket.
    pub admin: Router,
    /// For the help desk, on a socket of its own.
    pub help_desk: Router,
    /// The state of the listener for people and applications.
    pub sso: Arc<Sso>,
    /// The state of the endpoints for operators.
    pub operators: Admin,
    /// Whether the node takes requests, and the way out of service.
    pub health: Health,
}

impl Routers {
    /// Connects the modules.
    ///
    /// # Errors
    ///
    /// A metric is registered already.
    pub(super) fn build(checked: &Checked, shared: &Shared) -> Result<Self, AppError> {
        let Shared {
            live,
            handle,
            metrics,
            rng,
            ..
        } = shared;
        let registry = metrics.registry();
        let (config, people) = (&checked.loaded.config, &shared.people);
        let throttle = Throttle::new(handle.clone(), live.clone(), &people.handlers, registry)?;
        let authn = Chain::new(&people.handlers, &people.sources, registry)?;
        let factors = factors(checked, shared, &authn, &throttle)?;
        let sso = Sso::new(sign_in::Parts {
            config: live.clone(),
            web: Arc::clone(&checked.web),
            services: checked.services.registry(),
            authn,
            upstreams: shared.upstreams.clone(),
            throttle: throttle.clone(),
            tickets: shared.tickets.clone(),
            audit: shared.audit.clone(),
            rng: rng.clone(),
            outbound: shared.outbound.clone(),
            slo: shared.slo.clone(),
            under_way: UnderWay::register(registry)?,
            hand_back: HandBack::register(registry)?,
            pending: PendingLogins::register(registry, shared.questions.clone(), rng)?,
            hook_metrics: HookMetrics::register(registry)?,
        });
        let sso = with_protocols(sso.with_factors(factors.clone()), shared);
        let requests = RequestMetrics::register(registry)?;
        let health = build_health(shared);
        let prefix = &config.http.prefix.0;
        let doctor = shared.doctor.route(prefix, &health);
        let probes = health.probes(prefix).merge(doctor);
        let admin = operators(config, shared, throttle, &sso.services)
            .with_health(health.clone())
            .with_factors(factors)
            .with_upstreams(&sso)
            .with_chain(&sso.authn)
            .with_people(sso.authn.handlers());
        let actuator = Actuator::new(actuator::Parts {
            admin: admin.clone(),
            sso: Arc::clone(&sso),
            handle: handle.clone(),
            health: health.clone(),
            metrics: metrics.clone(),
            logging: shared.logging.clone(),
        });
        let console = Console::new(Arc::clone(&sso), admin.clone())
            .map_err(|error| AppError::failed(error.to_string()))?;
        let for_operators = |access| for_operators((&admin, &actuator), shared, access);
        let over_tcp = for_operators(Access::over_tcp(config.ops.token.as_ref()));
        let account = Account::new(Arc::clone(&sso), admin.clone())
            .map_err(|error| AppError::failed(error.to_string()))?;
        let others = protocol_routes(&sso, shared).merge(console.router().merge(account.router()));
        let body_limit = DefaultBodyLimit::max(config.http.max_body.0);
        Ok(Self {
            http: routes::router(&sso, requests, body_limit, others, probes),
            ops: health::router(&health, metrics, live, over_tcp),
            admin: for_operators(Access::Socket),
            help_desk: admin.clone().help_desk_router(),
            sso,
            operators: admin,
            health,
        })
    }
}

fn protocol_routes(sso: &Arc<Sso>, shared: &Shared) -> Router {
    castor_cas::router(sso)
        .merge(shared.saml.router(sso))
        .merge(shared.oidc.router(sso))
}

fn build_health(shared: &Shared) -> Health {
    Health::new(shared.handle.clone())
        .with_degraded(shared.metrics.degraded.clone())
        .with_drain_delay(shared.live.clone())
}

/// Lets applications of each protocol use the login page, and remembers what people allow them.
fn with_protocols(sso: Sso, shared: &Shared) -> Arc<Sso> {
    let sso = sso.with_consents(shared.documents.clone());
    let sso = shared.oidc.register(sso).with_protocol(shared.saml.clone());
    Arc::new(castor_cas::register(sso))
}

/// The endpoints for operators who pass `access`.
fn for_operators(
    (admin, actuator): (&Admin, &Actuator),
    shared: &Shared,
    access: Access,
) -> Router {
    let lists = shared.lists.router(shared, admin, access.clone());
    let own = admin.router(access.clone()).merge(lists);
    own.merge(actuator.router(access))
}

/// Second factors, and the mail about them; `None` where nothing keeps documents.
fn factors(
    checked: &Checked,
    shared: &Shared,
    people: &Chain,
    throttle: &Throttle,
) -> prometheus::Result<Option<Factors>> {
    let parts = mail::Parts {
        config: shared.live.clone(),
        web: Arc::clone(&checked.web),
        people: people.clone(),
        tickets: shared.tickets.clone(),
        audit: shared.audit.clone(),
        rng: shared.rng.clone(),
    };
    let metrics = shared.metrics.registry();
    let mail = Mail::new(parts, metrics, shared.mail_pauses)?;
    let factors = shared.documents.clone().map(|documents| {
        let (tickets, rng) = (shared.tickets.clone(), shared.rng.clone());
        Factors::new(documents, tickets, throttle.clone(), rng, metrics)
    });
    Ok(factors.transpose()?.map(|factors| factors.with_mail(mail)))
}

/// What the interfaces for operators share.
fn operators(
    config: &Config,
    shared: &Shared,
    throttle: Throttle,
    services: &Arc<Registry>,
) -> Admin {
    Admin::new(admin::Parts {
        handle: shared.handle.clone(),
        keys: shared.keys.clone(),
        snapshots: shared.snapshots.clone(),
        audit: shared.audit.clone(),
        slo: shared.slo.clone(),
        throttle,
        prefix: config.http.prefix.0.clone(),
        config: shared.live.clone(),
        services: Arc::clone(services),
    })
    .with_demo(demo_fill(config))
    .with_doctor(shared.doctor.clone())
    .with_documents(shared.documents.clone())
    .with_questions(shared.questions.clone())
    .with_voters(shared.voters.clone())
    .with_recorder(shared.recorder.clone())
    .with_saml(
        saml_report(shared),
        saml_trial(shared, Arc::clone(services)),
    )
    .with_federation(shared.saml.clone(), shared.outbound.clone())
}

fn saml_report(shared: &Shared) -> SamlReport {
    let (saml, live) = (shared.saml.clone(), shared.live.clone());
    let tickets = shared.tickets.clone();
    Arc::new(move || saml.report(&live.load(), clock::timestamp(tickets.date_now())))
}

fn saml_trial(shared: &Shared, services: Arc<Registry>) -> RunSamlTrial {
    let (saml, live) = (shared.saml.clone(), shared.live.clone());
    let tickets = shared.tickets.clone();
    Arc::new(move |service, entity_id, person| {
        let now = clock::timestamp(tickets.date_now());
        let runtime = tokio::runtime::Handle::current();
        runtime.block_on(saml.prepare_trial(&services, entity_id, now));
        saml.try_visit(&live.load(), now, service, entity_id, person)
    })
}

/// What creating synthetic sessions needs, on a node of `castor demo`.
fn demo_fill(config: &Config) -> Option<DemoFill> {
    let tgt = &config.tickets.tgt;
    let folder = config.node.demo_folder.clone()?;
    Some(DemoFill {
        folder,
        life_ms: tgt.max_life.as_millis(),
        idle_ms: tgt.idle.as_millis(),
    })
}

/// Whether answers close their connection: they do while the node drains.
pub fn closing(health: &Health) -> Arc<dyn Fn() -> bool + Send + Sync> {
    let health = health.clone();
    Arc::new(move || health.readiness() == Readiness::Draining)
}

/// A request can call the login hook twice: for the login, and for the service.
pub(super) fn hook_time(live: &Live) -> Arc<dyn Fn() -> Duration + Send + Sync> {
    let live = live.clone();
    Arc::new(move || {
        let hook = &live.load().hook;
        hook.url
            .as_ref()
            .map_or(Duration::ZERO, |_| 2 * hook.timeout.0)
    })
}

/// Whether a connection is closed before its TLS handshake: that of a reverse proxy is, until the node has started.
/// The proxy then takes even a POST to another node. Probes from other addresses still get an answer.
pub(super) fn turns_away(
    health: &Health,
    live: &Live,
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

/// Opens the audit record; `http` is the address where people and applications are served.
///
/// # Errors
///
/// When it cannot be opened.
pub fn open_audit(
    checked: &Checked,
    http: &Listen,
    clock: &Clock,
    metrics: &Metrics,
) -> Result<Audit, AppError> {
    let server: Option<IpAddr> = match http {
        Listen::Tcp(address) => Some(address.ip()),
        Listen::Unix(_) => None,
    };
    let place = audit::NodeAddress {
        node: checked.node.to_string(),
        server,
    };
    let config = &checked.loaded.config;
    let file = config.node.state_folder.join("audit-waiting");
    let (clock, registry) = (clock.clone(), metrics.registry());
    let started = audit::start_with(&config.audit, Some(file), place, clock, registry);
    started.map_err(|error| match &error {
        audit::AuditError::Open { error: why, .. } if !may_pass(why) => {
            AppError::Configuration(vec![error.to_string()])
        }
        _ => AppError::failed(error.to_string()),
    })
}
