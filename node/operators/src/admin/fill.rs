//! Creates synthetic sessions for demonstrations and measurements, in the same way as a login.
//!
//! This works only if the configuration names a folder that `castor demo` has created and marked.
//! The sessions are realistic (10 attributes, the configured lifetimes), but no browser has a
//! cookie for them. The principal is derived from the session's number.
//!
//! The session limit applies, and each session waits for the acknowledgments of the peers.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use castor_proto::ticket::{Payload, Principal, Tgt};
use castor_proto::time::TicketTime;
use castor_replication::driver::{ReplicationError, ReplicationHandle};
use castor_replication::engine::NewReusableTicket;
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;
use tokio::task::{JoinError, JoinSet};

use super::access::Actor;
use super::api::error_response;
use super::{Admin, DemoFillConfig};
use castor_audit::AuditAction;

const MAX_SESSIONS_PER_REQUEST: u64 = 20_000;
/// High enough to fill the batches between nodes.
const CONCURRENCY: u64 = 128;
/// The number of distinct principals. Further sessions reuse them.
const PRINCIPALS: u64 = 100_000;
/// Identifies a folder of `castor demo`.
const MARKER_FILE: &str = "demo.json";

/// Which sessions to create.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FillRequest {
    /// Number of the first session.
    from: u64,
    /// Number of sessions.
    count: u64,
}

#[derive(Debug, thiserror::Error)]
enum FillError {
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    #[error(transparent)]
    Task(#[from] JoinError),
}

pub(super) async fn fill(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(request): Form<FillRequest>,
) -> Response {
    let Some(demo) = admin.demo.clone().filter(|demo| is_demo(&demo.folder)) else {
        return error_response(
            StatusCode::FORBIDDEN,
            "synthetic sessions are made only on nodes that castor demo has set up",
        );
    };
    if request.count > MAX_SESSIONS_PER_REQUEST {
        return error_response(
            StatusCode::BAD_REQUEST,
            format!("at most {MAX_SESSIONS_PER_REQUEST} sessions at a time"),
        );
    }
    let resource = format!("{} synthetic sessions", request.count);
    admin.audit_action(&actor, AuditAction::TicketGrantingTicketCreated, resource);
    match create_all(&admin.replication, &demo, request).await {
        Ok(()) => Json(json!({ "created": request.count })).into_response(),
        Err(error) => error_response(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}

fn is_demo(folder: &Path) -> bool {
    let Ok(text) = std::fs::read_to_string(folder.join(MARKER_FILE)) else {
        return false;
    };
    serde_json::from_str::<serde_json::Value>(&text)
        .is_ok_and(|marker| marker["version"].is_u64() && marker["nodes"].is_array())
}

async fn create_all(
    replication: &ReplicationHandle,
    demo: &Arc<DemoFillConfig>,
    request: FillRequest,
) -> Result<(), FillError> {
    let next = Arc::new(AtomicU64::new(request.from));
    let end = request.from.saturating_add(request.count);
    let mut workers: JoinSet<Result<(), FillError>> = JoinSet::new();
    for _ in 0..CONCURRENCY.min(request.count) {
        let (replication, demo, next) = (replication.clone(), Arc::clone(demo), Arc::clone(&next));
        workers.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= end {
                    return Ok(());
                }
                let ticket = synthetic_session(number, replication.now(), &demo);
                replication.create(ticket).await?;
            }
        });
    }
    while let Some(result) = workers.join_next().await {
        result??;
    }
    Ok(())
}

fn synthetic_session(number: u64, now: TicketTime, demo: &DemoFillConfig) -> NewReusableTicket {
    NewReusableTicket {
        id: None,
        lifetime_ms: demo.lifetime_ms,
        idle_ms: demo.idle_ms,
        ancestors: Vec::new(),
        payload: Payload::Tgt(Tgt {
            principal: synthetic_principal(number % PRINCIPALS),
            authenticated_at: now,
            handler: "demo".to_owned(),
            remember_me: false,
            client_address: format!(
                "10.{}.{}.{}",
                number / 65_536 % 256,
                number / 256 % 256,
                number % 256
            ),
        }),
        key_id: None,
        fields: Default::default(),
    }
}

/// Builds a principal with 10 attributes.
fn synthetic_principal(number: u64) -> Principal {
    let id = format!("user{number:06}");
    let department = ["Library", "Physics", "History", "Design", "Music"];
    let department = department[usize::try_from(number % 5).unwrap_or(0)];
    let single = |name: &str, value: String| (name.to_owned(), vec![value]);
    let attributes = vec![
        single("displayName", format!("Person {number:06}")),
        single("givenName", "Person".to_owned()),
        single("sn", format!("{number:06}")),
        single("mail", format!("{id}@example.org")),
        single("eduPersonPrincipalName", format!("{id}@example.org")),
        (
            "eduPersonAffiliation".to_owned(),
            vec!["member".to_owned(), "student".to_owned()],
        ),
        (
            "memberOf".to_owned(),
            vec![format!("{department} students"), "library".to_owned()],
        ),
        single("department", department.to_owned()),
        single("employeeNumber", (100_000 + number).to_string()),
        single("preferredLanguage", "en".to_owned()),
    ];
    Principal { id, attributes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_repeat_and_have_ten_attributes() {
        assert_eq!(synthetic_principal(7), synthetic_principal(7));
        assert_ne!(synthetic_principal(7), synthetic_principal(8));
        assert_eq!(synthetic_principal(99_999).attributes.len(), 10);
        let demo = DemoFillConfig {
            folder: "/d".into(),
            lifetime_ms: 5,
            idle_ms: 3,
        };
        let name =
            |number| match synthetic_session(number, TicketTime::from_millis(1), &demo).payload {
                Payload::Tgt(tgt) => tgt.principal.id,
                other => panic!("{other:?}"),
            };
        assert_eq!(name(3), name(100_003));
    }

    #[test]
    fn demo_folder_needs_valid_marker() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_demo(dir.path()));
        std::fs::write(dir.path().join(MARKER_FILE), "{}").unwrap();
        assert!(!is_demo(dir.path()));
        std::fs::write(dir.path().join(MARKER_FILE), r#"{"version":1,"nodes":[]}"#).unwrap();
        assert!(is_demo(dir.path()));
    }
}
