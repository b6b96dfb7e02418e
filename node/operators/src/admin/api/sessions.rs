//! `/admin/v1/sessions`: lists, shows and ends sessions.

use axum::extract::{Extension, Path, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use castor_replication::driver::ReplicationHandle;
use http::StatusCode;
use serde::Deserialize;

use super::error_response;
use crate::admin::Admin;
use crate::admin::access::Actor;
use crate::admin::lookup::{audit_session_search, resolve_and_end_sessions, ticket_handle};
use crate::admin::selection::BodySelection;
use crate::admin::sessions::{SessionFilter, SessionSelection, StoredSession, TerminationResult};
use castor_api::selector::Selector;
use castor_api::sessions::{SessionInfo, SessionList, SessionsEnded, VisitedServiceInfo};
use castor_audit::AuditAction;
use castor_cluster::tickets::OfflineAccess;
use castor_util::clock;

/// Selects the sessions to end. The fields are those of [`SessionFilter`].
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::admin) struct EndSessionsRequest {
    handle: Option<Selector>,
    user: Option<Selector>,
    service: Option<Selector>,
    address: Option<Selector>,
    older_than: Option<u64>,
    limit: Option<usize>,
}

pub(in crate::admin) async fn list(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Query(filter): Query<SessionFilter>,
) -> Response {
    let filter = match admin.accounts.resolve_filter(filter).await {
        Ok(filter) => filter,
        Err(error) => return error.to_response(),
    };
    audit_session_search(&admin.accounts, &admin.audit, &actor, &filter).await;
    match admin
        .sessions
        .find(&filter, SessionSelection::LastUsed)
        .await
    {
        Ok(found) => {
            let sessions = found.sessions.iter();
            let to_info =
                |session| session_info(session, &admin.replication, session.entry.services.len());
            Json(SessionList {
                sessions: sessions.map(to_info).collect(),
                more: found.more,
            })
            .into_response()
        }
        Err(error) => error.to_response(),
    }
}

pub(in crate::admin) async fn show(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Path(handle): Path<String>,
) -> Response {
    let filter = SessionFilter {
        handle: Some(handle),
        ..SessionFilter::default()
    };
    admin.audit_action(&actor, AuditAction::SessionsListed, filter.describe());
    match admin.sessions.find(&filter, SessionSelection::Any).await {
        Ok(found) => match found.sessions.first() {
            Some(session) => Json(session_details(session, &admin.replication)).into_response(),
            None => error_response(StatusCode::NOT_FOUND, "no session has this handle"),
        },
        Err(error) => error.to_response(),
    }
}

pub(in crate::admin) async fn end(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    BodySelection(Form(request)): BodySelection<Form<EndSessionsRequest>>,
) -> Response {
    let filter = SessionFilter {
        handle: request.handle.map(Into::into),
        user: request.user.map(Into::into),
        service: request.service.map(Into::into),
        address: request.address.map(Into::into),
        older_than: request.older_than,
        limit: request.limit,
        ..SessionFilter::default()
    };
    if filter.is_empty() {
        return error_response(
            StatusCode::BAD_REQUEST,
            "specify which sessions to end: handle, user, service, address or older_than",
        );
    }
    match resolve_and_end_sessions(&admin, &actor, filter).await {
        Ok((ended, filter)) => {
            let user = filter.user.as_ref().filter(|_| ended.sessions.is_empty());
            let user_exists = match user {
                Some(user) => Some(admin.accounts.user_exists(user).await),
                None => None,
            };
            termination_response(&ended, user_exists)
        }
        Err(error) => error.to_response(),
    }
}

/// Returns an error response if a session could not be ended, or may return.
pub(crate) fn termination_error(ended: &TerminationResult) -> Option<Response> {
    let message = ended.describe_shortfall()?;
    Some(error_response(StatusCode::SERVICE_UNAVAILABLE, message))
}

/// `user_exists` is set only if a search by user name found no session.
fn termination_response(ended: &TerminationResult, user_exists: Option<bool>) -> Response {
    termination_error(ended).unwrap_or_else(|| {
        Json(SessionsEnded {
            ended: ended.sessions.len(),
            unconfirmed: ended.unconfirmed,
            revocation_confirmed: ended.revocation.map(|written| written.is_confirmed),
            may_be_in_journal: ended.may_be_in_journal,
            more: ended.more,
            user_exists,
        })
        .into_response()
    })
}

fn session_info<S>(
    session: &StoredSession,
    replication: &ReplicationHandle,
    services: S,
) -> SessionInfo<S> {
    let (ring, format_time) = (replication.keyring(), |ms| {
        clock::format_timestamp(replication.to_wall_time(ms))
    });
    SessionInfo {
        handle: ticket_handle(&ring, &session.entry.key),
        user: session.tgt.principal.name.to_string(),
        address: session.tgt.client_address.clone(),
        authenticated: format_time(session.tgt.authenticated_at),
        last_used: format_time(session.entry.last_used),
        expires: format_time(session.body.hard_expiry),
        remember_me: session.tgt.remember_me,
        services,
        offline: OfflineAccess::from_fields(&session.body.fields).map(|offline| offline.client_id),
        provider: session.tgt.principal.login.provider().map(str::to_owned),
        handler: None,
        attributes: None,
    }
}

fn session_details(
    session: &StoredSession,
    replication: &ReplicationHandle,
) -> SessionInfo<Vec<VisitedServiceInfo>> {
    let services = session.entry.services.iter();
    let services = services.map(|(_, visited)| VisitedServiceInfo {
        url: castor_audit::mask_tickets(&visited.url),
        last_ticket: clock::format_timestamp(replication.to_wall_time(visited.stamp)),
    });
    let attributes = session.tgt.principal.releasable_attributes();
    let attributes = attributes.iter();
    SessionInfo {
        handler: Some(session.tgt.handler.clone()),
        attributes: Some(attributes.map(|(name, _)| name.clone()).collect()),
        ..session_info(session, replication, services.collect())
    }
}
