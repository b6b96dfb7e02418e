//! Endpoints compatible with the actuator of Apereo CAS and Spring Boot, for existing dashboards
//! and scripts. They are served below `{http.prefix}/actuator` on the operations listener and on
//! the administration socket.
//!
//! | endpoint | file | access |
//! |---|---|---|
//! | `/` | [`links`] | open |
//! | `/health`, `/health/{component}` | [`health`] | open |
//! | `/info` | [`info`] | open |
//! | `/prometheus` | here | open |
//! | `/statistics` | [`statistics`] | open |
//! | `/ssoSessions` | [`sso_sessions`] | socket or token |
//! | `/ticketRegistry` | [`ticket_registry`] | socket or token |
//! | `/registeredServices` | [`registered_services`] | socket or token |
//! | `/auditLog`, `/auditevents` | [`audit_log`], [`audit_events`] | socket or token |
//! | `/releaseAttributes` | [`release_attributes`] | socket or token |
//! | `/loggers` | [`loggers`] | socket or token |
//! | `/throttles` | in the module `admin` | socket or token |
//!
//! Any client that the listener admits may use the open endpoints, which are read-only and show no
//! personal data. The others delegate to the module `admin`, and their use is audited with the
//! actor.

mod audit_events;
mod audit_log;
mod health;
mod info;
mod input;
mod links;
mod loggers;
mod recorded_event;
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
use castor_replication::driver::ReplicationHandle;
use castor_web::routing::{any, delete, get, post};

use crate::admin::{Admin, AdminAccess, authorize};
use castor_ops::health::{Health, render_metrics};
use castor_ops::logging::Logging;
use castor_ops::metrics::Metrics;
use castor_sso::sign_in::Sso;
use castor_util::clock;

/// The shared state of the endpoints.
#[derive(Clone, Debug)]
pub struct Actuator(Arc<ActuatorInner>);

#[derive(Debug)]
struct ActuatorInner {
    parts: ActuatorParts,
    started: Instant,
}

/// The dependencies of [`Actuator`].
#[derive(Debug)]
pub struct ActuatorParts {
    /// Performs and audits operations on sessions.
    pub admin: Admin,
    /// Service definitions, account sources, and attribute release.
    pub sso: Arc<Sso>,
    /// The handle of the ticket replica.
    pub replication: ReplicationHandle,
    /// The readiness of this node.
    pub health: Health,
    /// The metrics registry.
    pub metrics: Metrics,
    /// The log levels.
    pub logging: Logging,
}

impl std::ops::Deref for Actuator {
    type Target = ActuatorParts;

    fn deref(&self) -> &ActuatorParts {
        &self.0.parts
    }
}

impl Actuator {
    /// Creates the actuator. The node's uptime is measured from this call.
    pub fn new(parts: ActuatorParts) -> Self {
        let started = clock::monotonic();
        Self(Arc::new(ActuatorInner { parts, started }))
    }

    fn uptime_secs(&self) -> u64 {
        self.0.started.elapsed().as_secs()
    }

    /// Returns the router of all endpoints. Those that show personal data or change state require
    /// `access`.
    pub fn router(&self, access: AdminAccess) -> Router {
        let full_path = |path: &str| format!("{}/actuator{path}", self.sso.prefix());
        let public = Router::new()
            .route(&full_path(""), get(links::links))
            .route(&full_path("/"), get(links::links))
            .route(&full_path("/health"), get(health::health))
            .route(&full_path("/health/{component}"), get(health::component))
            .route(&full_path("/info"), get(info::info))
            .route(&full_path("/prometheus"), get(prometheus))
            .route(&full_path("/statistics"), get(statistics::statistics))
            .with_state(self.clone());
        public.merge(self.protected_router(access))
    }

    fn protected_router(&self, access: AdminAccess) -> Router {
        let full_path = |path: &str| format!("{}/actuator{path}", self.sso.prefix());
        let read_only = registered_services::reject_write;
        let definitions = get(registered_services::list).fallback(read_only);
        let definition = get(registered_services::show).fallback(read_only);
        let user = get(sso_sessions::list_for_user).merge(delete(sso_sessions::end_for_user));
        let body_limit = self.sso.config.load().http.max_body.0;
        Router::new()
            .route(
                &full_path("/ssoSessions"),
                get(sso_sessions::list).merge(delete(sso_sessions::end_many)),
            )
            .route(
                &full_path("/ssoSessions/"),
                delete(sso_sessions::refuse_empty_name),
            )
            .route(
                &full_path("/ssoSessions/users/"),
                delete(sso_sessions::refuse_empty_name),
            )
            .route(&full_path("/ssoSessions/users/{username}"), user)
            .route(
                &full_path("/ssoSessions/{handle}"),
                delete(sso_sessions::end_one),
            )
            .route(
                &full_path("/ticketRegistry/query"),
                get(ticket_registry::query),
            )
            .route(
                &full_path("/ticketRegistry/clean"),
                any(ticket_registry::clean),
            )
            .route(&full_path("/registeredServices"), definitions)
            .route(&full_path("/registeredServices/{id}"), definition)
            .route(
                &full_path("/auditLog"),
                get(audit_log::list).merge(post(audit_log::search)),
            )
            .route(
                &full_path("/auditLog/{interval}"),
                get(audit_log::list_interval),
            )
            .route(&full_path("/auditevents"), get(audit_events::events))
            .route(
                &full_path("/releaseAttributes"),
                get(release_attributes::get).merge(post(release_attributes::post)),
            )
            .route(&full_path("/loggers"), get(loggers::list))
            .route(
                &full_path("/loggers/{name}"),
                get(loggers::show).merge(post(loggers::set)),
            )
            .layer(DefaultBodyLimit::max(body_limit))
            .with_state(self.clone())
            .layer(from_fn_with_state(Arc::new(access), authorize))
    }
}

/// `GET /prometheus`: the same as `/metrics`.
async fn prometheus(State(actuator): State<Actuator>) -> Response {
    render_metrics(&actuator.health, &actuator.metrics).await
}
