//! The endpoints that change the keys of the cluster, and ban nodes.

use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use axum::{Form, Json};
use castor_proto::ids::NodeName;
use castor_proto::seal::KeyId;
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::{Named, refusal};
use super::sessions::{Filter, LIMIT_MAX};
use castor_api::keys::{Changed, Key, Keys, Ring};
use castor_api::members::Judged;
use castor_cluster::keys::KeyChangeError;
use castor_cluster::keys::state::key_id;
use castor_ops::audit::Action;
use castor_util::clock;

/// Selects a key.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Which {
    id: String,
    #[serde(default)]
    force: bool,
}

fn refused(error: KeyChangeError) -> Response {
    let code = match error {
        KeyChangeError::NotNow(_) | KeyChangeError::Busy => StatusCode::SERVICE_UNAVAILABLE,
        KeyChangeError::Unknown | KeyChangeError::NotBanned(_) => StatusCode::NOT_FOUND,
        KeyChangeError::Store(_) | KeyChangeError::Secrets(_) => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::CONFLICT,
    };
    refusal(code, error.to_string())
}

/// `GET /admin/v1/keys`: the keys by their public ids, without any secret.
pub(super) async fn list(State(admin): State<Admin>) -> Json<Keys> {
    let (ring, state) = (admin.handle.keyring(), admin.keys.state());
    let shown = |entry: &castor_proto::seal::KeyEntry| {
        let used = state.get(entry.id()).and_then(|held| held.used);
        Key {
            id: entry.id().to_string(),
            role: entry.role().as_str().to_owned(),
            created: clock::stamp(entry.key().created()),
            used: used.map(clock::stamp),
        }
    };
    let keys = ring.iter().map(shown).collect();
    Json(Keys { keys })
}

/// `GET /admin/v1/keys/export`: the keys themselves, for processes of this machine only.
pub(super) async fn export(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    if actor.client.is_some() {
        return refusal(
            StatusCode::FORBIDDEN,
            "only the Unix socket ops.admin_socket gives out keys",
        );
    }
    admin.record(&actor, Action::KeysExported, "keys".to_owned());
    let ring = admin.keys.export();
    Json(Ring { ring }).into_response()
}

/// `POST /admin/v1/keys/install`: gives all nodes a new key.
pub(super) async fn install(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    let done = admin.keys.install().await;
    answer(&admin, &actor, Action::KeyInstalled, done)
}

/// `POST /admin/v1/keys/use`: has all nodes use the installed key.
pub(super) async fn promote(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    let done = admin.keys.promote().await;
    answer(&admin, &actor, Action::KeyUsed, done)
}

fn answer(
    admin: &Admin,
    actor: &Actor,
    action: Action,
    done: Result<KeyId, KeyChangeError>,
) -> Response {
    match done {
        Ok(key) => {
            admin.record(actor, action, format!("key {key}"));
            Json(Changed {
                key: key.to_string(),
                ..Changed::default()
            })
            .into_response()
        }
        Err(error) => refused(error),
    }
}

/// `POST /admin/v1/keys/rotate`: both, and removes what nothing needs any more.
pub(super) async fn rotate(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    match admin.keys.rotate().await {
        Ok(rotated) => {
            admin.record(&actor, Action::KeyUsed, format!("key {}", rotated.key));
            let removed: Vec<String> = rotated.removed.iter().map(ToString::to_string).collect();
            for key in &removed {
                admin.record(&actor, Action::KeyRemoved, format!("key {key}"));
            }
            Json(Changed {
                key: rotated.key.to_string(),
                removed: Some(removed),
                sessions: None,
            })
            .into_response()
        }
        Err(error) => refused(error),
    }
}

/// `POST /admin/v1/keys/rotate-data-key`: encrypts new and changed secrets with a new data key.
pub(super) async fn rotate_data_key(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    match admin.keys.rotate_data_key(u64::MAX).await.transpose() {
        Some(done) => answer(&admin, &actor, Action::DataKeyRotated, done),
        None => refusal(
            StatusCode::CONFLICT,
            "the cluster stores no secrets yet, so it has no data key",
        ),
    }
}

/// `POST /admin/v1/keys/remove`: removes an old key.
pub(super) async fn remove(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(Which { id, force }): Form<Which>,
) -> Response {
    let Some(id) = key_id(&id) else {
        return refused(KeyChangeError::Unknown);
    };
    let removed = admin.keys.remove(id, force).await;
    let missing = match removed {
        Err(error @ KeyChangeError::Missing(_)) => Some(error),
        Err(error) => return refused(error),
        Ok(()) => None,
    };
    admin.record(&actor, Action::KeyRemoved, format!("key {id}"));
    // Nobody can use these sessions any more. Ending them tells their applications, and the record.
    let filter = Filter {
        without_key: true,
        limit: Some(LIMIT_MAX),
        ..Filter::default()
    };
    let mut sessions = 0;
    loop {
        match admin.end_sessions(&actor, &filter).await {
            Ok(ended) => {
                sessions += ended.sessions.len();
                if !ended.more || ended.failure().is_some() {
                    break;
                }
            }
            Err(hindrance) => return hindrance.answer(),
        }
    }
    match missing {
        Some(error) => refused(error),
        None => Json(Changed {
            key: id.to_string(),
            removed: None,
            sessions: Some(sessions),
        })
        .into_response(),
    }
}

/// `POST /admin/v1/members/ban`: refuses a node for good, and changes to a key that it does not have.
pub(super) async fn ban(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(Named { node }): Form<Named>,
) -> Response {
    judge(&admin, &actor, &node, true).await
}

/// `POST /admin/v1/members/unban`: lets a banned node in again.
pub(super) async fn unban(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(Named { node }): Form<Named>,
) -> Response {
    judge(&admin, &actor, &node, false).await
}

async fn judge(admin: &Admin, actor: &Actor, node: &str, banned: bool) -> Response {
    let Ok(name) = NodeName::parse(node) else {
        return refusal(StatusCode::BAD_REQUEST, "this is not the name of a node");
    };
    let status = admin.handle.status().await;
    let is_member = status.is_ok_and(|status| status.peers.iter().any(|peer| peer.node == name));
    let done = admin.keys.ban(&name, banned).await;
    if matches!(
        done,
        Ok(_) | Err(KeyChangeError::Missing(_) | KeyChangeError::Store(_))
    ) {
        let action = if banned {
            Action::NodeBanned
        } else {
            Action::NodeAllowed
        };
        admin.record(actor, action, name.to_string());
    }
    match done {
        Ok(key) => {
            let key = key.map(|key| key.to_string());
            Json(Judged {
                node: name.to_string(),
                banned,
                was_member: is_member,
                key,
            })
            .into_response()
        }
        Err(error) => refused(error),
    }
}
