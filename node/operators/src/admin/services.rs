//! Reports on the service registry: its definitions, their mistakes and their last use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use castor_cluster::peer_query::PeerQueries;
use castor_proto::time::TicketTime;
use castor_services::ServiceRegistry;
use castor_services::mistakes::find_mistakes;

use super::Admin;

const QUERY_TOPIC: &str = "last-use";
/// Short, because a page waits for it and is useful without the result.
const QUERY_TIMEOUT: Duration = Duration::from_millis(600);

/// The last use of each service, by its id.
type LastUses = BTreeMap<i64, TicketTime>;

/// `GET /admin/v1/services`
pub(super) async fn list(State(admin): State<Admin>) -> Response {
    Json(admin.services.snapshot().to_list()).into_response()
}

pub(super) fn describe_mistakes(services: &ServiceRegistry) -> Vec<String> {
    let snapshot = services.snapshot();
    let enabled = snapshot
        .iter()
        .filter(|service| service.access.is_enabled());
    let sentences = enabled.flat_map(|service| {
        let mistakes = find_mistakes(service).into_iter();
        mistakes.map(|mistake| format!("Service {} ({}): {mistake}", service.id, service.name))
    });
    sentences.collect()
}

pub(super) fn serve_last_use(services: &Arc<ServiceRegistry>, queries: &PeerQueries) {
    let services = Arc::clone(services);
    queries.register(QUERY_TOPIC, move |_, (): ()| {
        let snapshot = services.snapshot();
        let uses = snapshot
            .iter()
            .filter_map(|service| Some((service.id, service.last_use.time()?)));
        std::future::ready(uses.collect::<LastUses>())
    });
}

/// Merges the last uses that the peers know into this node's. Returns whether all peers responded.
pub(crate) async fn merge_last_use(admin: &Admin) -> bool {
    let responses = admin
        .peer_queries
        .query_all::<LastUses>(QUERY_TOPIC, &(), QUERY_TIMEOUT)
        .await;
    for (id, time) in responses.values().flatten().flatten() {
        if let Some(service) = admin.services.by_id(*id) {
            service.last_use.record(*time);
        }
    }
    admin.replication.status().await.is_ok_and(|status| {
        let mut peers = status.peers.iter();
        peers.all(|peer| responses.get(&peer.node).is_some_and(Result::is_ok))
    })
}
