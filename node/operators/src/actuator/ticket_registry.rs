//! `/ticketRegistry/query`: shows sessions and proxy-granting tickets by handle.
//!
//! Service and proxy tickets are never listed: they are single-use and live for seconds, and only the nodes of their
//! view hold them. The metrics count them.

use axum::Json;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use castor_proto::delta::Entry;
use castor_proto::seal::keyring::KeyRing;
use castor_proto::ticket::{Payload, TicketBody, TicketKind};
use castor_proto::time::TicketTime;
use castor_replication::driver::ReplicationHandle;
use http::{StatusCode, header};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Actuator;
use super::input::{PageRange, ParsedQuery, bad_request, non_empty};
use crate::admin::lookup::find_by_handle;
use crate::admin::{Actor, error_response, ticket_handle};
use castor_audit::AuditAction;
use castor_util::clock;

/// Selects tickets.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TicketRegistryQuery {
    #[serde(rename = "type")]
    kind: Option<String>,
    /// Handle of the ticket.
    id: Option<String>,
    count: Option<String>,
    /// Accepted for compatibility with Apereo. Tickets are never shown raw.
    decode: Option<String>,
}

#[derive(Debug, thiserror::Error)]
enum TicketQueryError {
    #[error("tickets are never shown raw; leave decode out")]
    RawTickets,
    #[error("id must be a handle that this endpoint has returned; ticket ids are secret")]
    TicketId,
    #[error(
        "service and proxy tickets live for seconds and cannot be listed; \
         statistics and metrics count them"
    )]
    ShortLivedType,
    #[error("type must be TGT or PGT")]
    UnknownType,
}

/// `GET /ticketRegistry/query`.
pub(super) async fn query(
    State(actuator): State<Actuator>,
    Extension(actor): Extension<Actor>,
    ParsedQuery(query): ParsedQuery<TicketRegistryQuery>,
) -> Response {
    match find_tickets(&actuator, &actor, &query).await {
        Ok(tickets) => Json(tickets).into_response(),
        Err(response) => *response,
    }
}

/// `/ticketRegistry/clean`: always fails, because nodes remove expired tickets automatically.
pub(super) async fn clean() -> Response {
    let message = "every node removes expired tickets by itself; there is nothing to clean";
    let mut response = error_response(StatusCode::METHOD_NOT_ALLOWED, message);
    let no_methods = http::HeaderValue::from_static("");
    response.headers_mut().insert(header::ALLOW, no_methods);
    response
}

async fn find_tickets(
    actuator: &Actuator,
    actor: &Actor,
    query: &TicketRegistryQuery,
) -> Result<Vec<Value>, Box<Response>> {
    let kind = parse_kind(query).map_err(|error| Box::new(bad_request(error.to_string())))?;
    let count = PageRange::parse(None, query.count.as_ref())?.count;
    let requested = non_empty(query.id.as_ref()).map(str::to_owned);
    let (action, prefix) = match kind {
        TicketKind::Tgt => (AuditAction::SessionsListed, "TGT"),
        _ => (AuditAction::TicketsListed, "PGT"),
    };
    let criteria = requested
        .as_ref()
        .map_or_else(|| format!("all {prefix}"), |id| format!("handle={id}"));
    actuator.admin.audit_action(actor, action, criteria);
    let admin = &actuator.admin;
    if let Some(ticket_handle) = requested {
        let lookup = move |replication: &ReplicationHandle| {
            let entry = replication
                .store()
                .entry(&find_by_handle(replication, &ticket_handle)?)?;
            let entry = Some(entry).filter(|entry| entry.kind == kind)?;
            ticket_to_json(replication, &replication.keyring(), &entry, prefix)
        };
        return Ok(admin
            .scanner
            .run_lookup(lookup)
            .await?
            .into_iter()
            .collect());
    }
    let scan = move |replication: &ReplicationHandle| {
        let ring = replication.keyring();
        let mut tickets = Vec::new();
        replication.store().visit(kind, &mut |entry| {
            tickets.extend(ticket_to_json(replication, &ring, &entry, prefix));
            tickets.len() < count
        });
        tickets
    };
    Ok(actuator.admin.scanner.run_scan(scan).await?)
}

/// Validates the query and returns the requested ticket kind.
fn parse_kind(query: &TicketRegistryQuery) -> Result<TicketKind, TicketQueryError> {
    if non_empty(query.decode.as_ref()).is_some_and(|decode| decode != "true") {
        return Err(TicketQueryError::RawTickets);
    }
    let id = non_empty(query.id.as_ref()).unwrap_or_default();
    if id.contains('-') {
        return Err(TicketQueryError::TicketId);
    }
    match non_empty(query.kind.as_ref())
        .map(str::to_ascii_uppercase)
        .as_deref()
    {
        Some("TGT") => Ok(TicketKind::Tgt),
        Some("PGT") => Ok(TicketKind::Pgt),
        Some("ST" | "PT") => Err(TicketQueryError::ShortLivedType),
        _ => Err(TicketQueryError::UnknownType),
    }
}

/// Returns `None` if this node knows that the ticket is no longer valid.
fn ticket_to_json(
    replication: &ReplicationHandle,
    ring: &KeyRing,
    entry: &Entry,
    prefix: &str,
) -> Option<Value> {
    let body = TicketBody::decode(entry.body.as_ref()?).ok()?;
    let now = replication.now();
    let is_idle = body.idle_ms > 0 && now.millis_since(entry.last_used) > body.idle_ms;
    let is_destroyed = |key| replication.store().is_destroyed(key);
    let has_ended = entry.destroyed.is_some() || body.hard_expiry <= now || is_idle;
    if has_ended || body.ancestors.iter().any(is_destroyed) {
        return None;
    }
    let format_time = |ms| format!("{:.3}", clock::timestamp(replication.to_wall_time(ms)));
    let (principal, callback) = match &body.payload {
        Payload::Tgt(tgt) => (&tgt.principal.id, None),
        Payload::Pgt(pgt) => (&pgt.principal.id, Some(&pgt.callback)),
        Payload::St(_) | Payload::Pt(_) | Payload::Tst(_) => return None,
    };
    Some(json!({
        "id": ticket_handle(ring, &entry.key),
        "prefix": prefix,
        "principal": principal,
        "proxiedBy": callback,
        "creationTime": format_time(body.created),
        "lastTimeUsed": (entry.last_used > TicketTime::ZERO).then(|| format_time(entry.last_used)),
        "expirationTime": format_time(body.hard_expiry),
        "expired": false,
    }))
}
