//! The endpoints for the signing keys of the OIDC provider, and for the settings that its clients
//! need.

use axum::Json;
use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse, Response};
use castor_api::oidc::{NewOidcKey, OidcClient, OidcKey, OidcKeyRequest, OidcKeys, OidcProvider};
use castor_documents::DocumentId;
use castor_oidc::jwk;
use castor_signing::{KeyKind, PrivateKey};
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::error_response;
use super::key_rotation::{KeyRotation, KeyRotationError, SigningKey, load_keys};
use super::provider::oidc_endpoints;
use super::selection::BodySelection;
use castor_audit::AuditAction;
use castor_cluster::documents::oidc_key::StoredOidcKey;
use castor_cluster::documents::saml_key::SigningKeyState;
use castor_cluster::documents::{Documents, OIDC_KEY};
use castor_config::LiveConfig;
use castor_services::{ServiceRegistry, connect};

const MAX_LISTED_CLIENTS: usize = 20;
/// Generous, because imported keys keep their ids.
const MAX_KID_BYTES: usize = 128;

struct OidcSigningKey {
    kind: KeyKind,
    stored: StoredOidcKey,
}

impl OidcSigningKey {
    fn new(kid: String, kind: KeyKind, private_key: String) -> Self {
        let stored = StoredOidcKey {
            state: SigningKeyState::Published,
            kid,
            private_key,
        };
        Self { kind, stored }
    }
}

impl SigningKey for OidcSigningKey {
    const DOCUMENT_KIND: &str = OIDC_KEY;
    const AUDIT_ACTION: AuditAction = AuditAction::OidcKeyChanged;
    const LIST_COMMAND: &str = "castor oidc keys list";
    const RETIREMENT_DELAY: &str = "two days, because clients cache the keys";

    fn parse(_: &DocumentId, text: &str) -> Option<Self> {
        let (stored, key) = StoredOidcKey::parse(text).ok()?;
        let kind = key.kind();
        Some(Self { kind, stored })
    }

    fn id(&self) -> &str {
        &self.stored.kid
    }

    fn state(&self) -> SigningKeyState {
        self.stored.state
    }

    fn into_text(mut self, state: SigningKeyState) -> String {
        self.stored.state = state;
        self.stored.to_text()
    }

    fn group(&self) -> Option<KeyKind> {
        Some(self.kind)
    }
}

/// `GET /admin/v1/oidc`
pub(super) async fn show(State(admin): State<Admin>) -> Response {
    let documents = match admin.complete_documents() {
        Ok(documents) => documents,
        Err(response) => return *response,
    };
    let to_info = |OidcSigningKey { kind, stored }: &OidcSigningKey| OidcKey {
        kid: stored.kid.clone(),
        state: match stored.state {
            SigningKeyState::Active => "active".to_owned(),
            SigningKeyState::Published => "published".to_owned(),
        },
        algorithm: jwk::algorithm(*kind).to_owned(),
    };
    let keys = load_keys(documents).iter().map(to_info).collect();
    Json(OidcKeys { keys }).into_response()
}

/// `GET /admin/v1/oidc/provider`
pub(super) async fn show_provider(State(admin): State<Admin>) -> Response {
    Json(oidc_provider(&admin.documents, &admin.config)).into_response()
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
            "`castor oidc list` shows all clients".to_owned()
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
) -> Result<Response, KeyRotationError> {
    let rotation = KeyRotation::<OidcSigningKey>::begin(&admin, &actor);
    let key = PrivateKey::from_pem(&request.private_key)?;
    let kid = request
        .kid
        .clone()
        .unwrap_or_else(|| jwk::thumbprint(key.public_key()));
    if kid.is_empty() || kid.len() > MAX_KID_BYTES || kid.chars().any(char::is_control) {
        return Err(KeyRotationError::InvalidId { max: MAX_KID_BYTES });
    }
    let key = OidcSigningKey::new(kid, key.kind(), request.private_key.clone());
    rotation.add(key).await?;
    Ok(show(State(admin)).await)
}

/// `POST /admin/v1/oidc/keys/activate`: makes a key the signing key of its type. The previous one
/// stays published.
pub(super) async fn activate(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    BodySelection(Json(request)): BodySelection<Json<OidcKeyRequest>>,
) -> Result<Response, KeyRotationError> {
    let rotation = KeyRotation::<OidcSigningKey>::begin(&admin, &actor);
    rotation.activate(&request.kid).await?;
    Ok(show(State(admin)).await)
}

/// `POST /admin/v1/oidc/keys/retire`: removes an inactive key.
pub(super) async fn retire(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    BodySelection(Json(request)): BodySelection<Json<OidcKeyRequest>>,
) -> Result<Response, KeyRotationError> {
    let rotation = KeyRotation::<OidcSigningKey>::begin(&admin, &actor);
    rotation.retire(&request.kid).await?;
    Ok(show(State(admin)).await)
}

/// Returns the endpoints of the provider, and whether it has an active key.
pub(crate) fn oidc_provider(documents: &Documents, config: &LiveConfig) -> OidcProvider {
    let keys = load_keys(documents);
    OidcProvider {
        addresses: oidc_endpoints(&config.load()),
        signs: keys
            .iter()
            .any(|key: &OidcSigningKey| key.state() == SigningKeyState::Active),
    }
}

/// Creates an active RSA key, unless there is a key already.
pub(crate) async fn create_first_oidc_key(
    admin: &Admin,
    actor: &Actor,
) -> Result<(), KeyRotationError> {
    let rotation = KeyRotation::<OidcSigningKey>::begin(admin, actor);
    if !rotation.keys().is_empty() {
        return Ok(());
    }
    let generate = || {
        let key = PrivateKey::generate_rsa()?;
        let (kid, pem) = (jwk::thumbprint(key.public_key()), key.to_pem().ok()?);
        Some(OidcSigningKey::new(kid, key.kind(), pem.to_string()))
    };
    let generated = castor_util::blocking::spawn(generate).await.ok().flatten();
    let key = generated.ok_or(KeyRotationError::Generation)?;
    rotation.add(key).await?;
    Ok(())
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
