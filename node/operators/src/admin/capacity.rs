//! Collects the hourly peaks of all nodes, and evaluates them with [`castor_api::capacity`].

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use castor_api::capacity::{
    self, CapacityAdvice, ClusterUsage, HistoryStatus, LoadHistory, NodeUsage,
};
use castor_api::status::node_sort_key;
use castor_ops::capacity::PeakRecorder;
use castor_proto::ids::{NodeName, ZoneName};

use super::peers::query_peers;
use super::{Admin, AdminError};
use castor_cluster::peer_query::PeerQueries;

const QUERY_TOPIC: &str = "peaks";
/// Delays the first update, so that the peers have time to connect.
const STARTUP_DELAY: Duration = Duration::from_secs(60);
/// How often the metrics are updated.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3_600);

/// `GET /admin/v1/capacity`.
pub(super) async fn show(State(admin): State<Admin>) -> Response {
    match evaluate_capacity(&admin).await {
        Ok(advice) => Json(advice).into_response(),
        Err(error) => error.to_response(),
    }
}

pub(super) fn serve_peak_queries(queries: &PeerQueries, recorder: PeakRecorder) {
    queries.register(QUERY_TOPIC, move |_, (): ()| {
        let recorder = recorder.clone();
        async move { recorder.history().await }
    });
}

/// Updates the capacity metrics periodically, until the task is aborted.
pub async fn run_capacity_updates(admin: Admin) {
    tokio::time::sleep(STARTUP_DELAY).await;
    loop {
        if let Err(error) = evaluate_capacity(&admin).await {
            tracing::debug!(%error, "the capacity metrics could not be updated");
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

/// Evaluates the size of the cluster, and updates the metrics with the result.
pub(crate) async fn evaluate_capacity(admin: &Admin) -> Result<CapacityAdvice, AdminError> {
    let cluster = collect_usage(admin).await?;
    let advice = castor_util::blocking::run(move || capacity::evaluate(&cluster)).await;
    admin.peak_recorder.update_metrics(&advice);
    Ok(advice)
}

async fn collect_usage(admin: &Admin) -> Result<ClusterUsage, AdminError> {
    let older_nodes = admin.peer_queries.peers_lacking(QUERY_TOPIC).await;
    let (mut histories, _) =
        query_peers::<LoadHistory>(&admin.replication, &admin.peer_queries, QUERY_TOPIC, &())
            .await?;
    histories.push(admin.peak_recorder.history().await);

    let to_usage = |(name, zone): (NodeName, Option<ZoneName>)| {
        let index = histories
            .iter()
            .position(|entry| entry.node == name.as_str());
        let reason = if older_nodes.contains(&name) {
            HistoryStatus::OlderRelease
        } else {
            HistoryStatus::NoAnswer
        };
        NodeUsage {
            name: name.to_string(),
            zone: zone.map(|zone| zone.to_string()),
            history: index
                .map(|index| histories.swap_remove(index))
                .ok_or(reason),
        }
    };
    let status = admin
        .replication
        .status()
        .await
        .map_err(AdminError::Replication)?;
    let peers = status.peers.into_iter().map(|peer| (peer.node, peer.zone));
    let mut members: Vec<_> = peers.chain([(status.me.node, status.zone)]).collect();
    members.sort_by(|entry, other| {
        node_sort_key(entry.0.as_str()).cmp(&node_sort_key(other.0.as_str()))
    });
    members.dedup_by(|entry, other| entry.0 == other.0);
    let config = admin.config.load();
    Ok(ClusterUsage {
        now_ms: admin.replication.wall_now().as_millis(),
        nodes: members.into_iter().map(to_usage).collect(),
        max_sessions: config.tickets.max_sessions,
        max_ticket_bytes: status.max_bytes,
        voters: admin.list_voters(),
        view_size: config.cluster.view_size,
    })
}
