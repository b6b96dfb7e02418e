//! `/ssoSessions`: lists and ends SSO sessions, in Apereo's format.
//!
//! Sessions are identified by handles, and attribute values are masked. The module `admin` does the
//! work: a session ends on every node, and its services get logout requests.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::{Extension, Path, State};
use axum::response::{IntoResponse as _, Response};
use castor_proto::seal::keyring::KeyRing;
use castor_replication::driver::ReplicationHandle;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::Actuator;
use super::input::{PageRange, ParsedQuery, bad_request, non_empty};
use crate::admin::lookup::{audit_session_search, resolve_and_end_sessions};
use crate::admin::selection::QuerySelection;
use crate::admin::{
    Actor, MAX_SESSION_LIMIT, SessionFilter, SessionSelection, StoredSession, TerminationResult,
    error_response, termination_error, ticket_handle,
};
use castor_api::selector::Selector;
use castor_audit::mask_tickets;
use castor_services::upstream;
use castor_util::clock;

/// Shown in place of attribute values.
const MASKED_VALUE: &str = "*****";

/// Selects the sessions to list.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SsoSessionQuery {
    #[serde(rename = "type")]
    kind: Option<String>,
    username: Option<String>,
    from: Option<String>,
    count: Option<String>,
}

/// Selects the sessions to end.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SsoSessionSelection {
    #[serde(rename = "type")]
    kind: Option<Selector>,
    username: Option<Selector>,
    count: Option<Selector>,
}

/// The query of a request whose path is the whole selection.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EmptyQuery {}

/// Checks the parameter `type`. `PROXIED` is refused: Apereo's proxied sessions are proxy-granting
/// tickets here.
fn check_type(kind: Option<&str>) -> Result<(), Box<Response>> {
    match kind.map(str::to_ascii_uppercase).as_deref() {
        None | Some("ALL" | "DIRECT") => Ok(()),
        Some("PROXIED") => Err(Box::new(bad_request(
            "type must be ALL or DIRECT; proxy-granting tickets are at ticketRegistry/query?type=PGT",
        ))),
        Some(_) => Err(Box::new(bad_request("type must be ALL or DIRECT"))),
    }
}

/// `GET /ssoSessions`.
pub(super) async fn list(
    State(actuator): State<Actuator>,
    Extension(actor): Extension<Actor>,
    ParsedQuery(query): ParsedQuery<SsoSessionQuery>,
) -> Response {
    json_response(list_matching(&actuator, &actor, &query).await)
}

/// `GET /ssoSessions/users/{username}`.
pub(super) async fn list_for_user(
    State(actuator): State<Actuator>,
    Extension(actor): Extension<Actor>,
    Path(username): Path<String>,
) -> Response {
    let query = SsoSessionQuery {
        username: Some(username),
        ..SsoSessionQuery::default()
    };
    json_response(list_matching(&actuator, &actor, &query).await)
}

/// `DELETE /ssoSessions`: ends the sessions of a user, or all sessions with `type=ALL`.
pub(super) async fn end_many(
    State(actuator): State<Actuator>,
    Extension(actor): Extension<Actor>,
    QuerySelection(selection): QuerySelection<SsoSessionSelection>,
) -> Response {
    json_response(end_matching(&actuator, &actor, selection).await)
}

/// `DELETE /ssoSessions/users/{username}`.
pub(super) async fn end_for_user(
    State(actuator): State<Actuator>,
    Extension(actor): Extension<Actor>,
    Path(username): Path<Selector>,
    QuerySelection(mut selection): QuerySelection<SsoSessionSelection>,
) -> Response {
    if selection.username.replace(username).is_some() {
        return bad_request("the path already names the user; leave out username");
    }
    json_response(end_matching(&actuator, &actor, selection).await)
}

/// `DELETE` of a path whose handle or user name is empty.
pub(super) async fn refuse_empty_name() -> Response {
    bad_request("the handle or user name at the end of the path must not be empty")
}

/// `DELETE /ssoSessions/{handle}`.
pub(super) async fn end_one(
    State(actuator): State<Actuator>,
    Extension(actor): Extension<Actor>,
    Path(handle): Path<Selector>,
    _: QuerySelection<EmptyQuery>,
) -> Response {
    if handle.starts_with("TGT-") {
        return bad_request(
            "name the session by its handle, from GET ssoSessions; ticket ids are secret",
        );
    }
    let filter = SessionFilter {
        handle: Some(handle.into()),
        ..SessionFilter::default()
    };
    let ended = match actuator.admin.sessions.end(&actor, &filter).await {
        Ok(ended) => ended,
        Err(error) => return error.to_response(),
    };
    if let Some(response) = termination_error(&ended) {
        return response;
    }
    match results_by_handle(&ended).into_iter().next() {
        Some((_, entry)) => Json(entry).into_response(),
        None => error_response(StatusCode::NOT_FOUND, "no session has this handle"),
    }
}

fn json_response(result: Result<Value, Box<Response>>) -> Response {
    match result {
        Ok(value) => Json(value).into_response(),
        Err(response) => *response,
    }
}

async fn list_matching(
    actuator: &Actuator,
    actor: &Actor,
    query: &SsoSessionQuery,
) -> Result<Value, Box<Response>> {
    check_type(non_empty(query.kind.as_ref()))?;
    let range = PageRange::parse(query.from.as_ref(), query.count.as_ref())?;
    let admin = &actuator.admin;
    let filter = SessionFilter {
        user: non_empty(query.username.as_ref()).map(str::to_owned),
        limit: Some(range.end()),
        ..SessionFilter::default()
    };
    let filter = admin.accounts.resolve_filter(filter).await?;
    audit_session_search(&admin.accounts, &admin.audit, actor, &filter).await;
    let found = admin
        .sessions
        .find(&filter, SessionSelection::LastUsed)
        .await?;
    let ring = actuator.replication.keyring();
    let sessions: Vec<&StoredSession> = found.sessions.iter().skip(range.from).collect();
    let users: BTreeSet<&str> = sessions
        .iter()
        .map(|s| s.tgt.principal.name.as_str())
        .collect();
    let rows: Vec<Value> = sessions
        .iter()
        .map(|session| session_to_json(session, &ring, &actuator.replication))
        .collect();
    Ok(json!({
        "activeSsoSessions": rows,
        "totalSsoSessions": sessions.len(),
        "totalTicketGrantingTickets": sessions.len(),
        "totalProxyGrantingTickets": 0,
        "totalTickets": sessions.len(),
        "totalPrincipals": users.len(),
        "totalUsageCount": sessions.iter().map(|s| s.entry.services.len()).sum::<usize>(),
        "more": found.more,
    }))
}

fn session_to_json(
    session: &StoredSession,
    ring: &KeyRing,
    replication: &ReplicationHandle,
) -> Value {
    let format_time = |ms| format!("{:.3}", clock::timestamp(replication.to_wall_time(ms)));
    let StoredSession { entry, body, tgt } = session;
    let attributes: Map<String, Value> = tgt
        .principal
        .releasable_attributes()
        .iter()
        .map(|(name, _)| (name.clone(), json!([MASKED_VALUE])))
        .collect();
    let authentication = match tgt.principal.login.provider() {
        Some(name) => {
            json!({ "successfulAuthenticationHandlers": [upstream::UPSTREAM_HANDLER], "clientName": [name] })
        }
        None => json!({ "successfulAuthenticationHandlers": [tgt.handler] }),
    };
    let services: Map<String, Value> = (entry.services.iter())
        .map(|(_, visited)| {
            let service =
                json!({ "id": mask_tickets(&visited.url), "date": format_time(visited.stamp) });
            (mask_tickets(&visited.ticket), service)
        })
        .collect();
    json!({
        "authenticated_principal": tgt.principal.name,
        "authentication_date": replication.to_wall_time(tgt.authenticated_at),
        "authentication_date_formatted": format_time(tgt.authenticated_at),
        "creation_date_formatted": format_time(body.created),
        "last_used_date_formatted": format_time(entry.last_used),
        "number_of_uses": entry.services.len(),
        "ticket_granting_ticket": ticket_handle(ring, &entry.key),
        "principal_attributes": attributes,
        "authentication_attributes": authentication,
        "expiration_policy": {
            "timeToLive": body.hard_expiry.millis_since(body.created) / 1000,
            "timeToIdle": body.idle_ms / 1000,
            "maxExpirationTime": format_time(body.hard_expiry),
        },
        "remember_me": tgt.remember_me,
        "is_proxied": false,
        "authenticated_services": services,
        "client_address": tgt.client_address,
    })
}

async fn end_matching(
    actuator: &Actuator,
    actor: &Actor,
    selection: SsoSessionSelection,
) -> Result<Value, Box<Response>> {
    check_type(selection.kind.as_deref())?;
    if selection.kind.is_none() && selection.username.is_none() {
        return Err(Box::new(bad_request(
            "specify which sessions to end: username=NAME, type=ALL for all of them, or the path \
             ssoSessions/{handle} for one",
        )));
    }

    let count = selection.count.map(String::from);
    let range = PageRange::parse_with_default(None, count.as_ref(), MAX_SESSION_LIMIT)?;
    let filter = SessionFilter {
        user: selection.username.map(Into::into),
        limit: Some(range.count),
        ..SessionFilter::default()
    };
    let (ended, _) = resolve_and_end_sessions(&actuator.admin, actor, filter).await?;
    if let Some(response) = termination_error(&ended) {
        return Err(Box::new(response));
    }
    let mut body = results_by_handle(&ended);
    if ended.more {
        body.insert("more".to_owned(), true.into());
    }
    Ok(Value::Object(body))
}

fn results_by_handle(ended: &TerminationResult) -> Map<String, Value> {
    let entry = |session: &crate::admin::EndedSession| {
        let logout_requests: Vec<Value> = (session.notified_services.iter())
            .map(|url| json!({ "service": url, "status": "NOT_ATTEMPTED" }))
            .collect();
        let entry = json!({
            "status": 200,
            "ticketGrantingTicket": session.handle,
            "singleLogoutRequests": logout_requests,
        });
        (session.handle.clone(), entry)
    };
    ended.sessions.iter().map(entry).collect()
}
