//! An operator's decisions about the sessions in the journals: to stop waiting for a journal, to
//! restore them without it, or to give them up.

use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use http::StatusCode;

use super::Admin;
use super::access::Actor;
use super::api::{error_response, replication_error};
use castor_api::journal::{DiscardResponse, RestoreResponse};
use castor_api::lifecycle::NodeStateResponse;
use castor_audit::AuditAction;
use castor_ops::session_journal;
use castor_replication::driver::ReplicationError;
use castor_replication::engine::JournalOpenError;
use castor_web::routing::post;

const NO_JOURNAL: &str = "this node keeps no journal, because tickets.snapshot is not `journal`";
const NOTHING_SET_ASIDE: &str = "nothing was discarded, because the cluster is already loading or \
    serving the sessions, and none are set aside. To end all sessions, run \
    `castor sessions end --older-than 0` on a ready node";
const FOLDER_REPLACED: &str = "nothing was discarded, because node.state_folder was mounted or \
    replaced after the node had started. Stop the node, and run the command again";
const NOT_ON_DISK: &str = "this node cannot delete or write its journal, so a restart may still \
    restore the sessions. Repair the disk of node.state_folder, and run the command again if \
    `castor status` still reports the sessions or the journal";

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route("/admin/v1/journal/end-wait", post(end_wait))
        .route("/admin/v1/journal/restore", post(approve_restore))
        .route("/admin/v1/journal/discard", post(discard_journals))
}

/// Ends the wait of a restore. Unlike `start-alone`, it leaves a node waiting that lacks its
/// documents or the majority of `cluster.expect`.
async fn end_wait(State(admin): State<Admin>, Extension(actor): Extension<Actor>) -> Response {
    let status = admin.status().await;

    if status.waiting_restore().is_some() {
        admin.audit_action(&actor, AuditAction::NodeStartedAlone, status.node);
        if let Err(error) = admin.replication.start_alone().await {
            return replication_error(error);
        }
    }
    Json(NodeStateResponse {
        state: status.state,
    })
    .into_response()
}

async fn approve_restore(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    if !admin.replication.has_journal() {
        return error_response(StatusCode::CONFLICT, NO_JOURNAL);
    }

    // In its own task, so that the audit event is written even if the client disconnects.
    let approval = tokio::spawn(async move {
        let refuse = || {
            let message =
                "no running node has sessions that are waiting for an approval; see castor status";
            error_response(StatusCode::CONFLICT, message)
        };
        let journal = session_journal::query(&admin.replication).await;
        let Some(risk) = journal
            .pending
            .as_ref()
            .and_then(|pending| pending.risk.clone())
        else {
            return refuse();
        };

        match admin.replication.approve_restore().await {
            Ok(true) => admin.audit_action(&actor, AuditAction::JournalRestoreApproved, risk),
            Ok(false) => return refuse(),
            Err(error) => return replication_error(error),
        }

        let response = RestoreResponse {
            approved: true,
            pending: journal.pending,
            problems: journal.problems,
        };
        Json(response).into_response()
    });
    approval
        .await
        .unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

async fn discard_journals(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    match try_discard(&admin, &actor).await {
        Ok(None) => Json(DiscardResponse { deferred: false }).into_response(),
        Ok(Some(refusal)) => error_response(StatusCode::CONFLICT, refusal),
        Err(error) => replication_error(error),
    }
}

/// Returns the reason if the sessions may still be restored.
async fn try_discard(
    admin: &Admin,
    actor: &Actor,
) -> Result<Option<&'static str>, ReplicationError> {
    let replication = &admin.replication;
    let Some(journal) = replication.status().await?.journal else {
        return Ok(Some(NO_JOURNAL));
    };
    if journal.open_error == Some(JournalOpenError::Replaced) {
        return Ok(Some(FOLDER_REPLACED));
    }

    let has_started = admin.status().await.bootstrap.is_some_and(|it| it.done);
    if !replication.discard_journals().await? {
        return Ok(Some(NOTHING_SET_ASIDE));
    }

    // The order holds in memory and on the peers, whatever the disk does.
    let node = replication.node().to_string();
    admin.audit_action(actor, AuditAction::JournalsDiscarded, node);
    if !has_started {
        return Ok(None);
    }

    // The first failure may be that of a request from before the order.
    for _ in 0..2 {
        if replication.sync_journal().await? {
            return Ok(None);
        }
    }
    Ok(Some(NOT_ON_DISK))
}
