//! Searches the recent audit events of all nodes.
//!
//! Each node filters and groups its own events, and the queried node merges the results. Events
//! are parsed only during a search, so that recording them stays cheap.

mod results;
mod search;

use castor_audit::{Audit, AuditAction, MAX_RECENT_EVENTS};
use castor_cluster::peer_query::PeerQueries;
use castor_proto::ids::NodeName;
use castor_util::clock;

use super::peers::query_peers;
use super::{Actor, Admin, AdminError};
use search::LocalEvents;

pub(crate) use results::{EventGroup, EventResults};
pub(crate) use search::{EventOutcome, EventQuery, MAX_EVENT_GROUPS, find_definition};

const SEARCH_TOPIC: &str = "event-search";
/// Only the console of the previous release asks for this.
const ACTIONS_TOPIC: &str = "events";

/// The events of all nodes that responded.
#[derive(Debug)]
pub(crate) struct ClusterEvents {
    pub(crate) results: EventResults,
    pub(crate) unresponsive: Vec<NodeName>,
    /// The nodes whose release cannot search events.
    pub(crate) outdated: Vec<NodeName>,
}

pub(super) fn serve_event_queries(admin: &Admin, queries: &PeerQueries) {
    let local = LocalEvents::new(admin);
    queries.register(SEARCH_TOPIC, move |_, query: EventQuery| {
        let local = local.clone();
        async move { local.search(query).await.ok() }
    });
    let audit = admin.audit.clone();
    queries.register(ACTIONS_TOPIC, move |_, (): ()| {
        std::future::ready(list_actions(&audit))
    });
}

fn list_actions(audit: &Audit) -> serde_json::Value {
    let recent = audit.recent();
    let events = recent
        .iter()
        .map(|event| (clock::from_timestamp(event.when), event.action.name()));
    serde_json::json!({
        "events": events.collect::<Vec<_>>(),
        "is_full": recent.len() >= MAX_RECENT_EVENTS,
    })
}

/// Searches the events of all nodes, and audits the search.
pub(crate) async fn search_events(
    admin: &Admin,
    actor: &Actor,
    query: &EventQuery,
) -> Result<ClusterEvents, AdminError> {
    let resource = match admin
        .accounts
        .optional_audit_name(query.user.as_ref())
        .await
    {
        Some(user) => format!("events with user={user}"),
        None => "events".to_owned(),
    };
    admin.audit_action(actor, AuditAction::AuditListed, resource);
    let queries = &admin.peer_queries;
    let (mut results, (responses, mut unresponsive)) = tokio::try_join!(
        LocalEvents::new(admin).search(query.clone()),
        query_peers::<EventResults>(&admin.replication, queries, SEARCH_TOPIC, query),
    )?;
    for response in responses {
        results.merge(response);
    }
    results.group_and_truncate(query.groups_repeats, query.limit);

    let current = queries.peers_supporting(SEARCH_TOPIC);
    // A node that has announced no topic at all may just have started.
    let mut outdated = queries.peers_supporting(ACTIONS_TOPIC);
    outdated.retain(|node| !current.contains(node));
    unresponsive.retain(|node| !outdated.contains(node));
    Ok(ClusterEvents {
        results,
        unresponsive,
        outdated,
    })
}
