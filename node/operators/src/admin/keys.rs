//! The endpoints that change the keys of the cluster, and ban nodes.

use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use axum::{Form, Json};
use castor_proto::ids::NodeName;
use castor_proto::seal::KeyId;
use castor_proto::time::WallMs;
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::{NodeRequest, error_response};
use super::selection::BodySelection;
use super::sessions::{MAX_SESSION_LIMIT, SessionFilter};
use castor_api::keys::{ClusterKeyInfo, ClusterKeyList, KeyRingChanged, KeyRingExport};
use castor_api::members::BanResponse;
use castor_api::selector::Selector;
use castor_audit::AuditAction;
use castor_cluster::keys::KeyChangeError;
use castor_cluster::keys::state::parse_key_id;
use castor_util::clock;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveKeyRequest {
    id: Selector,
    #[serde(default)]
    force: bool,
}

fn key_error_response(error: KeyChangeError) -> Response {
    let code = match error {
        KeyChangeError::Unavailable(_) | KeyChangeError::Busy => StatusCode::SERVICE_UNAVAILABLE,
        KeyChangeError::UnknownKey | KeyChangeError::NotBanned(_) => StatusCode::NOT_FOUND,
        KeyChangeError::Store(_) | KeyChangeError::Secrets(_) => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::CONFLICT,
    };
    error_response(code, error.to_string())
}

/// `GET /admin/v1/keys`: the keys by their public ids, without any secret.
pub(super) async fn list(State(admin): State<Admin>) -> Json<ClusterKeyList> {
    let (ring, state) = (admin.replication.keyring(), admin.keys.state());
    let to_info = |entry: &castor_proto::seal::KeyEntry| {
        let used = state.get(entry.id()).and_then(|stored| stored.active_since);
        ClusterKeyInfo {
            id: entry.id().to_string(),
            role: entry.role().as_str().to_owned(),
            created: clock::format_timestamp(entry.key().created()),
            used: used.map(clock::format_timestamp),
        }
    };
    let keys = ring.iter().map(to_info).collect();
    Json(ClusterKeyList { keys })
}

/// `GET /admin/v1/keys/export`: the secret key material, for local processes only.
pub(super) async fn export(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    if actor.client.is_some() {
        return error_response(
            StatusCode::FORBIDDEN,
            "only the Unix socket ops.admin_socket exports keys",
        );
    }
    admin.audit_action(&actor, AuditAction::KeysExported, "keys".to_owned());
    let ring = admin.keys.export();
    Json(KeyRingExport { ring }).into_response()
}

/// `POST /admin/v1/keys/install`: gives all nodes a new key.
pub(super) async fn install(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    let result = admin.keys.install().await;
    audit_and_respond(&admin, &actor, AuditAction::KeyInstalled, result)
}

/// `POST /admin/v1/keys/use`: makes the installed key the current one on all nodes.
pub(super) async fn promote(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    let result = admin.keys.promote().await;
    audit_and_respond(&admin, &actor, AuditAction::KeyUsed, result)
}

fn audit_and_respond(
    admin: &Admin,
    actor: &Actor,
    action: AuditAction,
    result: Result<KeyId, KeyChangeError>,
) -> Response {
    match result {
        Ok(key) => {
            admin.audit_action(actor, action, format!("key {key}"));
            Json(KeyRingChanged {
                key: key.to_string(),
                ..KeyRingChanged::default()
            })
            .into_response()
        }
        Err(error) => key_error_response(error),
    }
}

/// `POST /admin/v1/keys/rotate`: installs and activates a new key, and removes unused old ones.
pub(super) async fn rotate(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    match admin.keys.rotate().await {
        Ok(rotated) => {
            admin.audit_action(&actor, AuditAction::KeyUsed, format!("key {}", rotated.key));
            let removed: Vec<String> = rotated.removed.iter().map(ToString::to_string).collect();
            for key in &removed {
                admin.audit_action(&actor, AuditAction::KeyRemoved, format!("key {key}"));
            }
            Json(KeyRingChanged {
                key: rotated.key.to_string(),
                removed: Some(removed),
                sessions: None,
            })
            .into_response()
        }
        Err(error) => key_error_response(error),
    }
}

/// `POST /admin/v1/keys/rotate-data-key`: encrypts new and changed secrets with a new data key.
pub(super) async fn rotate_data_key(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    match admin.keys.rotate_data_key(WallMs::MAX).await.transpose() {
        Some(result) => audit_and_respond(&admin, &actor, AuditAction::DataKeyRotated, result),
        None => error_response(
            StatusCode::CONFLICT,
            "the cluster stores no secrets yet, so it has no data key",
        ),
    }
}

/// `POST /admin/v1/keys/remove`: removes an old key.
pub(super) async fn remove(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    BodySelection(Form(RemoveKeyRequest { id, force })): BodySelection<Form<RemoveKeyRequest>>,
) -> Response {
    let Some(id) = parse_key_id(&id) else {
        return key_error_response(KeyChangeError::UnknownKey);
    };
    let result = admin.keys.remove(id, force).await;
    let propagation_error = match result {
        Err(error @ KeyChangeError::NotPropagated(_)) => Some(error),
        Err(error) => return key_error_response(error),
        Ok(()) => None,
    };
    admin.audit_action(&actor, AuditAction::KeyRemoved, format!("key {id}"));
    // These sessions are already unusable. Ending them notifies their services and writes audit
    // events.
    let filter = SessionFilter {
        key_removed: true,
        limit: Some(MAX_SESSION_LIMIT),
        ..SessionFilter::default()
    };
    let mut sessions = 0;
    loop {
        match admin.sessions.end(&actor, &filter).await {
            Ok(ended) => {
                sessions += ended.sessions.len();
                if !ended.more || ended.failure().is_some() {
                    break;
                }
            }
            Err(error) => return error.to_response(),
        }
    }
    match propagation_error {
        Some(error) => key_error_response(error),
        None => Json(KeyRingChanged {
            key: id.to_string(),
            removed: None,
            sessions: Some(sessions),
        })
        .into_response(),
    }
}

/// `POST /admin/v1/members/ban`: bans a node, and rotates to a key that it does not have.
pub(super) async fn ban(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(NodeRequest { node }): Form<NodeRequest>,
) -> Response {
    set_banned(&admin, &actor, &node, true).await
}

/// `POST /admin/v1/members/unban`: lifts a ban.
pub(super) async fn unban(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(NodeRequest { node }): Form<NodeRequest>,
) -> Response {
    set_banned(&admin, &actor, &node, false).await
}

async fn set_banned(admin: &Admin, actor: &Actor, node: &str, banned: bool) -> Response {
    let Ok(name) = NodeName::parse(node) else {
        return error_response(StatusCode::BAD_REQUEST, "this is not the name of a node");
    };
    let status = admin.replication.status().await;
    let is_member = status.is_ok_and(|status| status.peers.iter().any(|peer| peer.node == name));
    let result = admin.keys.set_ban(&name, banned).await;
    if matches!(
        result,
        Ok(_) | Err(KeyChangeError::NotPropagated(_) | KeyChangeError::Store(_))
    ) {
        let action = if banned {
            AuditAction::NodeBanned
        } else {
            AuditAction::NodeUnbanned
        };
        admin.audit_action(actor, action, name.to_string());
    }
    match result {
        Ok(key) => {
            let key = key.map(|key| key.to_string());
            Json(BanResponse {
                node: name.to_string(),
                banned,
                was_member: is_member,
                key,
            })
            .into_response()
        }
        Err(error) => key_error_response(error),
    }
}
