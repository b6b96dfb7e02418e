//! The actuator endpoints of Apereo CAS and Spring Boot, in their shape, for existing dashboards and scripts. They are
//! below `{http.prefix}/actuator` on the operations listener and on the administration socket.
//!
//! | endpoint | file | who may use it |
//! |---|---|---|
//! | `/` | [`links`] | everybody who may ask the listener |
//! | `/health`, `/health/{component}` | [`health`] | everybody |
//! | `/info` | [`info`] | everybody |
//! | `/prometheus` | here | everybody |
//! | `/statistics` | [`statistics`] | everybody |
//! | `/ssoSessions` | [`sso_sessions`] | the socket or the token |
//! | `/ticketRegistry` | [`ticket_registry`] | the socket or the token |
//! | `/registeredServices` | [`registered_services`] | the socket or the token |
//! | `/auditLog`, `/auditevents` | [`audit_log`], [`audit_events`] | the socket or the token |
//! | `/releaseAttributes` | [`release_attributes`] | the socket or the token |
//! | `/loggers` | [`loggers`] | the socket or the token |
//! | `/throttles` | in the module `admin` | the socket or the token |
//!
//! The endpoints for everybody show no personal data and change nothing. The audit record has every use of the rest
//! with its actor; the module `admin` does their work.

mod audit_events;
mod audit_log;
mod health;
mod info;
mod input;
mod links;
mod loggers;
mod registered_services;
mod release_attributes;
mod sso_sessions;
mod statistics;
mod ticket_registry;

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use castor_replication::driver::Handle;
use castor_web::routing::{any, delete, get, post};

use crate::admin::{Access, Admin, authorise};
use castor_ops::health::{Health, exposition};
use castor_ops::logging::Logging;
use castor_ops::metrics::Metrics;
use castor_sso::sign_in::Sso;
use castor_util::clock;

/// What the endpoints work with.
#[derive(Clone, Debug)]
pub struct Actuator(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    parts: Parts,
    started: Instant,
}

/// What [`Actuator`] is made of.
#[derive(Debug)]
pub struct Parts {
    /// Works on sessions and records who asked.
    pub admin: Admin,
    /// Service definitions, sources of users, and attribute release.
    pub sso: Arc<Sso>,
    /// The replica.
    pub handle: Handle,
    /// Whether this node serves.
    pub health: Health,
    /// Every metric.
    pub metrics: Metrics,
    /// Log levels; absent if the node does not log.
    pub logging: Option<Logging>,
}

impl std::ops::Deref for Actuator {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0.parts
    }
}

impl Actuator {
    /// Puts the parts together; the uptime of the node starts here.
    pub fn new(parts: Parts) -> Self {
        let started = clock::monotonic();
        Self(Arc::new(Inner { parts, started }))
    }

    /// Seconds since the node started.
    fn uptime(&self) -> u64 {
        self.0.started.elapsed().as_secs()
    }

    /// The router of all endpoints. Those that show personal data or change something require `access`.
    pub fn router(&self, access: Access) -> Router {
        let at = |path: &str| format!("{}/actuator{path}", self.sso.prefix());
        let open = Router::new()
            .route(&at(""), get(links::links))
            .route(&at("/"), get(links::links))
            .route(&at("/health"), get(health::health))
            .route(&at("/health/{component}"), get(health::component))
            .route(&at("/info"), get(info::info))
            .route(&at("/prometheus"), get(prometheus))
            .route(&at("/statistics"), get(statistics::statistics))
            .with_state(self.clone());
        open.merge(self.guarded(access))
    }

    fn guarded(&self, access: Access) -> Router {
        let at = |path: &str| format!("{}/actuator{path}", self.sso.prefix());
        let refused = registered_services::refused;
        let definitions = get(registered_services::list).fallback(refused);
        let definition = get(registered_services::show).fallback(refused);
        let user = get(sso_sessions::of_user).merge(delete(sso_sessions::end_of_user));
        let body_limit = self.sso.config.load().http.max_body.0;
        Router::new()
            .route(
                &at("/ssoSessions"),
                get(sso_sessions::list).merge(delete(sso_sessions::end_many)),
            )
            .route(&at("/ssoSessions/users/{username}"), user)
            .route(&at("/ssoSessions/{handle}"), delete(sso_sessions::end_one))
            .route(&at("/ticketRegistry/query"), get(ticket_registry::query))
            .route(&at("/ticketRegistry/clean"), any(ticket_registry::clean))
            .route(&at("/registeredServices"), definitions)
            .route(&at("/registeredServices/{id}"), definition)
            .route(
                &at("/auditLog"),
                get(audit_log::all).merge(post(audit_log::search)),
            )
            .route(&at("/auditLog/{interval}"), get(audit_log::within))
            .route(&at("/auditevents"), get(audit_events::events))
            .route(
                &at("/releaseAttributes"),
                get(release_attributes::get).merge(post(release_attributes::post)),
            )
            .route(&at("/loggers"), get(loggers::list))
            .route(
                &at("/loggers/{name}"),
                get(loggers::show).merge(post(loggers::set)),
            )
            .layer(DefaultBodyLimit::max(body_limit))
            .with_state(self.clone())
            .layer(from_fn_with_state(Arc::new(access), authorise))
    }
}

/// `GET /prometheus`: the same as `/metrics`.
async fn prometheus(State(actuator): State<Actuator>) -> Response {
    exposition(&actuator.health, &actuator.metrics).await
}
