//! Emergency operations on a single node: starting alone, recovering the voters, and accepting MFA
//! without a quorum.

use std::time::Duration;

use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse, Response};
use axum::{Form, Json, Router};
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::{error_response, replication_error};
use castor_api::lifecycle::{self, MAX_QUORUM_OVERRIDE, QuorumOverrideStatus};
use castor_audit::AuditAction;
use castor_cluster::documents::AcceptedLoss;
use castor_ops::replica;
use castor_web::routing::{get, post};

/// Longer than the default of `cluster.bootstrap_wait`, which still applies to a node that has just
/// started.
const READY_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route("/admin/v1/start-alone", post(start_alone))
        .route("/admin/v1/voters", get(show_voters))
        .route("/admin/v1/voters/recover", post(recover_voters))
        .route(
            "/admin/v1/factors/without-quorum",
            get(show_without_quorum).merge(post(allow_without_quorum)),
        )
}

#[derive(Deserialize)]
struct StartAloneOptions {
    /// Whether the node may also start without documents that it has had.
    #[serde(default)]
    accept_data_loss: bool,
}

async fn start_alone(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Query(options): Query<StartAloneOptions>,
) -> Response {
    let was_bootstrapping = !admin.health.has_started();
    if was_bootstrapping {
        let node = admin.replication.node().to_string();
        admin.audit_action(&actor, AuditAction::NodeStartedAlone, node);
        if let Err(error) = admin.replication.start_alone().await {
            return replication_error(error);
        }
    }

    let loss = if options.accept_data_loss {
        AcceptedLoss::All
    } else {
        AcceptedLoss::OfPeers
    };
    // In its own task, so that the audit event is written however long the start takes.
    let acceptance = tokio::spawn(accept_loss(admin.clone(), actor, loss));
    let started = async {
        let _ = acceptance.await;
        let has_documents = admin.documents.is_complete();
        if was_bootstrapping || (has_documents && !admin.health.has_served()) {
            admin.replication.ready_within(READY_TIMEOUT).await;
        }
    };
    let _ = tokio::time::timeout(READY_TIMEOUT, started).await;

    let state = replica::readiness_label(admin.health.readiness()).to_owned();
    Json(lifecycle::NodeStateResponse { state }).into_response()
}

async fn accept_loss(admin: Admin, actor: Actor, loss: AcceptedLoss) {
    if let Some(gap) = admin.documents.accept_loss(loss).await {
        let resource = format!("{}: {gap}", admin.replication.node());
        admin.audit_action(&actor, AuditAction::DocumentLossAccepted, resource);
    }
}

async fn show_voters(State(admin): State<Admin>) -> Response {
    Json(castor_ops::voters::describe(
        &admin.replication.reachability().voters,
    ))
    .into_response()
}

async fn recover_voters(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    // In its own task, so that the audit event is written even if the client disconnects.
    let recovery = tokio::spawn(async move {
        match admin.voters.recover().await {
            Ok(list) => {
                admin.audit_action(
                    &actor,
                    AuditAction::VotersRecovered,
                    format!("{} (epoch {})", list.names, list.epoch),
                );
                show_voters(State(admin)).await
            }
            Err(error) => error_response(StatusCode::CONFLICT, error.to_string()),
        }
    });
    recovery
        .await
        .unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

async fn show_without_quorum(State(admin): State<Admin>) -> Response {
    Json(QuorumOverrideStatus {
        node: admin.replication.node().to_string(),
        setting: admin.config.load().factors.accept_without_quorum,
        seconds_left: admin.factors.quorum_override().time_left().as_secs(),
    })
    .into_response()
}

#[derive(Deserialize)]
struct QuorumOverrideRequest {
    seconds: u64,
}

async fn allow_without_quorum(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(QuorumOverrideRequest { seconds }): Form<QuorumOverrideRequest>,
) -> Response {
    let duration = Duration::from_secs(seconds);
    if duration > MAX_QUORUM_OVERRIDE {
        let message = "the longest time is 24h; for more, set factors.accept_without_quorum";
        return error_response(StatusCode::BAD_REQUEST, message);
    }

    admin.factors.quorum_override().allow_for(duration);
    let resource = format!("{} for {seconds} s", admin.replication.node());
    admin.audit_action(&actor, AuditAction::WithoutQuorumAllowed, resource);
    show_without_quorum(State(admin)).await
}
