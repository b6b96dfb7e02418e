//! The endpoints for the signing keys of the OIDC provider, and for the settings that its clients
//! need.

use axum::Json;
use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse, Response};
use castor_api::oidc::{NewOidcKey, OidcClient, OidcKey, OidcKeyRequest, OidcKeys, OidcProvider};
use castor_documents::DocumentVersion;
use castor_oidc::jwk;
use castor_signing::{KeyKind, PrivateKey};
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::error_response;
use super::provider::oidc_endpoints;
use super::saml::save_signing_keys;
use castor_audit::AuditAction;
use castor_cluster::documents::oidc_key::StoredOidcKey;
use castor_cluster::documents::saml_key::SamlKeyState;
use castor_cluster::documents::{Documents, OIDC_KEY, Precondition};
use castor_config::LiveConfig;
use castor_services::{ServiceRegistry, connect};

const MAX_LISTED_CLIENTS: usize = 20;
/// Generous, because imported keys keep their ids.
const MAX_KID_BYTES: usize = 128;

/// Returns the keys that this node can decrypt.
fn load_keys(documents: &Documents) -> Vec<(StoredOidcKey, PrivateKey)> {
    let stored = documents.versions().read();
    let versions: Vec<DocumentVersion> = stored.by_kind(OIDC_KEY).cloned().collect();
    drop(stored);
    let plaintexts = versions
        .iter()
        .filter_map(|version| documents.plaintext(version).ok()?);
    plaintexts
        .filter_map(|text| StoredOidcKey::parse(&text).ok())
        .collect()
}

/// `GET /admin/v1/oidc`
pub(super) async fn show(State(admin): State<Admin>) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents,
        Err(response) => return *response,
    };
    let to_info = |(stored, key): &(StoredOidcKey, PrivateKey)| OidcKey {
        kid: stored.kid.clone(),
        state: match stored.state {
            SamlKeyState::Active => "active".to_owned(),
            SamlKeyState::Published => "published".to_owned(),
        },
        algorithm: jwk::algorithm(key.kind()).to_owned(),
    };
    let keys = load_keys(documents).iter().map(to_info).collect();
    Json(OidcKeys { keys }).into_response()
}

/// `GET /admin/v1/oidc/provider`
pub(super) async fn show_provider(State(admin): State<Admin>) -> Response {
    Json(oidc_provider(admin.cluster_documents(), &admin.config)).into_response()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClientQuery {
    /// A client id or the id of a definition.
    id: String,
}

/// `GET /admin/v1/oidc/client`
pub(super) async fn show_client(
    State(admin): State<Admin>,
    Query(query): Query<ClientQuery>,
) -> Response {
    let clients = oidc_clients(&admin.services);
    let is_match = |client: &&OidcClient| {
        client.client_id == query.id || client.definition.to_string() == query.id
    };
    if let Some(entry) = clients.iter().find(is_match) {
        return Json(entry).into_response();
    }
    let names: Vec<&str> = clients
        .iter()
        .map(|client| client.client_id.as_str())
        .collect();
    let message = match names.as_slice() {
        [] => "there are no clients: add one with castor oidc add".to_owned(),
        names if names.len() > MAX_LISTED_CLIENTS => {
            "castor services list shows all definitions".to_owned()
        }
        names => format!("there are {}", names.join(", ")),
    };
    let message = format!("no definition has the client id {}; {message}", query.id);
    error_response(StatusCode::NOT_FOUND, message)
}

/// `POST /admin/v1/oidc/keys`: adds a key. The first key of its type becomes active immediately.
pub(super) async fn add(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<NewOidcKey>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(response) => return *response,
    };
    let key = match PrivateKey::from_pem(&request.private_key) {
        Ok(key) => key,
        Err(error) => return error_response(StatusCode::BAD_REQUEST, error.to_string()),
    };
    let kid = request
        .kid
        .clone()
        .unwrap_or_else(|| jwk::thumbprint(key.public_key()));
    if kid.is_empty() || kid.len() > MAX_KID_BYTES || kid.chars().any(char::is_control) {
        let message = format!("the name of a key has 1 to {MAX_KID_BYTES} characters");
        return error_response(StatusCode::BAD_REQUEST, message);
    }
    let is_first = load_keys(&documents)
        .iter()
        .all(|(_, other)| other.kind() != key.kind());
    let stored = StoredOidcKey {
        state: if is_first {
            SamlKeyState::Active
        } else {
            SamlKeyState::Published
        },
        kid,
        private_key: request.private_key.clone(),
    };
    let changes = vec![(stored.kid.clone(), Some(stored))];
    save_oidc_keys(&admin, &documents, &actor, changes, Precondition::Absent).await
}

/// `POST /admin/v1/oidc/keys/activate`: makes a key the signing key of its type. The previous one
/// stays published.
pub(super) async fn activate(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<OidcKeyRequest>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(response) => return *response,
    };
    let keys = load_keys(&documents);
    let Some(kind) = key_kind(&keys, &request.kid) else {
        return no_such_key(&request.kid);
    };
    let same_kind = keys.into_iter().filter(|(_, key)| key.kind() == kind);
    let changes = same_kind.map(|(mut stored, _)| {
        stored.state = if stored.kid == request.kid {
            SamlKeyState::Active
        } else {
            SamlKeyState::Published
        };
        (stored.kid.clone(), Some(stored))
    });
    let changes = changes.collect();
    save_oidc_keys(&admin, &documents, &actor, changes, Precondition::Any).await
}

/// `POST /admin/v1/oidc/keys/retire`: removes an inactive key.
pub(super) async fn retire(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<OidcKeyRequest>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(response) => return *response,
    };
    let keys = load_keys(&documents);
    let entry = keys.iter().find(|(stored, _)| stored.kid == request.kid);
    match entry.map(|(stored, _)| stored.state) {
        None => no_such_key(&request.kid),
        Some(SamlKeyState::Active) => error_response(
            StatusCode::CONFLICT,
            "this is the signing key: activate another one first, and wait two days, because \
             clients cache the keys",
        ),
        Some(SamlKeyState::Published) => {
            let changes = vec![(request.kid, None)];
            save_oidc_keys(&admin, &documents, &actor, changes, Precondition::Any).await
        }
    }
}

fn key_kind(keys: &[(StoredOidcKey, PrivateKey)], kid: &str) -> Option<KeyKind> {
    let entry = keys.iter().find(|(stored, _)| stored.kid == kid);
    entry.map(|(_, key)| key.kind())
}

fn no_such_key(kid: &str) -> Response {
    let message = format!("there is no key {kid}; `castor oidc keys list` shows them");
    error_response(StatusCode::NOT_FOUND, message)
}

/// Returns the endpoints of the provider, and whether it has an active key.
pub(crate) fn oidc_provider(documents: Option<&Documents>, config: &LiveConfig) -> OidcProvider {
    let keys = documents.map(load_keys).unwrap_or_default();
    OidcProvider {
        addresses: oidc_endpoints(&config.load()),
        signs: keys
            .iter()
            .any(|(key, _)| key.state == SamlKeyState::Active),
    }
}

/// Creates an active RSA key, unless there is a key already.
pub(crate) async fn create_first_oidc_key(
    admin: &Admin,
    actor: &Actor,
) -> Result<(), Box<Response>> {
    let documents = admin.documents()?;
    if !load_keys(documents).is_empty() {
        return Ok(());
    }
    let generate = || {
        let key = PrivateKey::generate_rsa()?;
        Some((jwk::thumbprint(key.public_key()), key.to_pem().ok()?))
    };
    let generated = tokio::task::spawn_blocking(generate).await.ok().flatten();
    let (kid, pem) = generated.ok_or_else(|| {
        Box::new(error_response(
            StatusCode::INTERNAL_SERVER_ERROR,
            "no key could be generated",
        ))
    })?;
    let key = StoredOidcKey {
        state: SamlKeyState::Active,
        kid: kid.clone(),
        private_key: pem.to_string(),
    };
    let texts = std::iter::once((kid, Some(key.to_text())));
    save_signing_keys(
        &admin.audit,
        documents,
        actor,
        (OIDC_KEY, AuditAction::OidcKeyChanged),
        texts,
        &Precondition::Absent,
    )
    .await
}

/// Returns all OIDC and OAuth 2 clients. Secrets are omitted for clients that are defined in
/// files.
pub(super) fn oidc_clients(services: &ServiceRegistry) -> Vec<OidcClient> {
    let snapshot = services.snapshot();
    let clients = snapshot.iter().filter_map(|service| {
        let client = connect::describe_client(service)?;
        Some(match snapshot.source_file(service.id) {
            None => client,
            Some(file) => OidcClient {
                file: Some(file.to_owned()),
                client_secret: None,
                ..client
            },
        })
    });
    clients.collect()
}

async fn save_oidc_keys(
    admin: &Admin,
    documents: &Documents,
    actor: &Actor,
    keys: Vec<(String, Option<StoredOidcKey>)>,
    precondition: Precondition,
) -> Response {
    let texts = keys
        .into_iter()
        .map(|(kid, key)| (kid, key.map(|key| key.to_text())));
    let kind = (OIDC_KEY, AuditAction::OidcKeyChanged);
    match save_signing_keys(&admin.audit, documents, actor, kind, texts, &precondition).await {
        Ok(()) => show(State(admin.clone())).await,
        Err(response) => *response,
    }
}
