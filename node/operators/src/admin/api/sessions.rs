//! `/admin/v1/sessions`: lists, shows and ends sessions.

use axum::extract::{Extension, Path, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use castor_replication::driver::Handle;
use http::StatusCode;

use super::refusal;
use crate::admin::Admin;
use crate::admin::access::Actor;
use crate::admin::find::handle_of;
use crate::admin::sessions::{Ended, Filter, Pick, Session};
use castor_api::sessions::{Ended as Answer, Session as Shown, Sessions, Visited};
use castor_cluster::tickets::Offline;
use castor_ops::audit::{self, Action};
use castor_util::clock;

pub(in crate::admin) async fn list(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Query(filter): Query<Filter>,
) -> Response {
    let filter = match admin.meaning(filter).await {
        Ok(filter) => filter,
        Err(hindrance) => return hindrance.answer(),
    };
    admin.record_search(&actor, &filter).await;
    match admin.find_sessions(&filter, Pick::LastUsed).await {
        Ok(found) => {
            let sessions = found.sessions.iter();
            let shown = |session| shown(session, &admin.handle, session.entry.services.len());
            Json(Sessions {
                sessions: sessions.map(shown).collect(),
                more: found.more,
            })
            .into_response()
        }
        Err(hindrance) => hindrance.answer(),
    }
}

pub(in crate::admin) async fn show(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Path(handle): Path<String>,
) -> Response {
    let filter = Filter {
        handle: Some(handle),
        ..Filter::default()
    };
    admin.record(&actor, Action::SessionsListed, filter.words());
    match admin.find_sessions(&filter, Pick::Any).await {
        Ok(found) => match found.sessions.first() {
            Some(session) => Json(details(session, &admin.handle)).into_response(),
            None => refusal(StatusCode::NOT_FOUND, "no session has this handle"),
        },
        Err(hindrance) => hindrance.answer(),
    }
}

pub(in crate::admin) async fn end(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(filter): Form<Filter>,
) -> Response {
    if filter.is_empty() {
        return refusal(
            StatusCode::BAD_REQUEST,
            "specify which sessions to end: handle, user, service, address or older_than",
        );
    }
    match admin.end_meant(&actor, filter).await {
        Ok((ended, filter)) => {
            let user = filter.user.as_ref().filter(|_| ended.sessions.is_empty());
            let known = match user {
                Some(user) => Some(admin.is_somebody(user).await),
                None => None,
            };
            answer(&ended, known)
        }
        Err(hindrance) => hindrance.answer(),
    }
}

/// The answer if a session could not be ended.
pub(crate) fn failed(ended: &Ended) -> Option<Response> {
    let says = ended.failure()?;
    Some(refusal(StatusCode::SERVICE_UNAVAILABLE, says))
}

/// `is_known` says of a search without result whether somebody has the name.
fn answer(ended: &Ended, is_known: Option<bool>) -> Response {
    failed(ended).unwrap_or_else(|| {
        Json(Answer {
            ended: ended.sessions.len(),
            unconfirmed: ended.unconfirmed,
            more: ended.more,
            known: is_known,
        })
        .into_response()
    })
}

fn shown<S>(session: &Session, handle: &Handle, services: S) -> Shown<S> {
    let (ring, when) = (handle.keyring(), |ms| clock::stamp(handle.date(ms)));
    Shown {
        handle: handle_of(&ring, &session.entry.key),
        user: session.tgt.principal.name.to_string(),
        address: session.tgt.client_address.clone(),
        authenticated: when(session.tgt.authenticated_at),
        last_used: when(session.entry.last_used),
        expires: when(session.body.hard_expiry),
        remember_me: session.tgt.remember_me,
        services,
        offline: Offline::of(&session.body.fields).map(|offline| offline.application),
        provider: session.tgt.principal.login.provider().map(str::to_owned),
        handler: None,
        attributes: None,
    }
}

fn details(session: &Session, handle: &Handle) -> Shown<Vec<Visited>> {
    let services = session.entry.services.iter();
    let services = services.map(|(_, visited)| Visited {
        url: audit::masked(&visited.url),
        last_ticket: clock::stamp(handle.date(visited.stamp)),
    });
    let attributes = session.tgt.principal.releasable_attributes();
    let attributes = attributes.iter();
    Shown {
        handler: Some(session.tgt.handler.clone()),
        attributes: Some(attributes.map(|(name, _)| name.clone()).collect()),
        ..shown(session, handle, services.collect())
    }
}
