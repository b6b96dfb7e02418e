//! The endpoints for the keys of the SAML IdP, and for the SPs that this node knows.

use axum::Json;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use castor_documents::DocumentId;
use castor_proto::ticket::Principal;
use castor_saml::keys::Certificate;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::key_rotation::{KeyRotation, KeyRotationError, SigningKey, load_keys};
use super::selection::BodySelection;
use castor_api::saml::{SamlKeyInfo, SamlKeysChanged, SamlPreview, SamlReport};
use castor_api::selector::Selector;
use castor_audit::AuditAction;
use castor_cluster::documents::SAML_KEY;
use castor_cluster::documents::saml_key::{SigningKeyState, StoredSamlKey};
use castor_services::ServiceRegistry;
use castor_services::registry::RegistrySnapshot;
use castor_user::User;
use castor_user::attributes::Attributes;
use castor_util::clock;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SamlPreviewRequest {
    /// The entity id.
    application: String,
    user: String,
    attributes: Attributes,
}

/// A key with its certificate, both as PEM text.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewSamlKey {
    certificate: String,
    private_key: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SamlKeyRequest {
    id: Selector,
}

struct SamlSigningKey {
    id: String,
    certificate: Certificate,
    stored: StoredSamlKey,
}

impl SigningKey for SamlSigningKey {
    const DOCUMENT_KIND: &str = SAML_KEY;
    const AUDIT_ACTION: AuditAction = AuditAction::SamlKeyChanged;
    const LIST_COMMAND: &str = "castor saml list";
    const RETIREMENT_DELAY: &str = "until all SPs have it";

    fn parse(document: &DocumentId, text: &str) -> Option<Self> {
        let (stored, credential) = StoredSamlKey::parse(text).ok()?;
        Some(Self {
            id: document.key.clone(),
            certificate: credential.certificate().clone(),
            stored,
        })
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn state(&self) -> SigningKeyState {
        self.stored.state
    }

    fn into_text(mut self, state: SigningKeyState) -> String {
        self.stored.state = state;
        self.stored.to_text()
    }
}

/// `GET /admin/v1/saml`
pub(super) async fn show(State(admin): State<Admin>) -> Response {
    let documents = match admin.complete_documents() {
        Ok(documents) => documents,
        Err(response) => return *response,
    };
    let to_info = |key: SamlSigningKey| SamlKeyInfo {
        id: key.id,
        state: key.stored.state,
        kind: format!("{:?}", key.certificate.kind()).to_uppercase(),
        expires: key.certificate.not_after().to_string(),
        fingerprint: key.certificate.fingerprint(),
    };
    let keys = load_keys(documents).into_iter().map(to_info).collect();
    let mut body = SamlReport {
        keys,
        ..admin.saml_report()
    };
    for provider in &mut body.applications {
        let definitions = provider.definitions.iter().flatten();
        let services = definitions.map(|id| admin.services.by_id(*id));
        let names = services.map(|service| Some(service?.name.clone()));
        provider.names = names.collect();
    }
    Json(body).into_response()
}

/// `POST /admin/v1/saml/keys`: adds a key. The first key becomes active immediately.
pub(super) async fn add(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<NewSamlKey>,
) -> Result<Json<SamlKeysChanged>, KeyRotationError> {
    let rotation = KeyRotation::<SamlSigningKey>::begin(&admin, &actor);
    let stored = StoredSamlKey {
        state: SigningKeyState::Published,
        certificate: request.certificate,
        private_key: request.private_key,
    };
    let certificate = stored.credential()?.certificate().clone();
    let key = SamlSigningKey {
        id: certificate.fingerprint().chars().take(16).collect(),
        certificate,
        stored,
    };
    let keys = rotation.add(key).await?;
    Ok(Json(SamlKeysChanged { keys }))
}

/// `POST /admin/v1/saml/keys/activate`: makes a key the signing key. The previous one stays
/// published.
pub(super) async fn activate(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    BodySelection(Json(request)): BodySelection<Json<SamlKeyRequest>>,
) -> Result<Json<SamlKeysChanged>, KeyRotationError> {
    let rotation = KeyRotation::<SamlSigningKey>::begin(&admin, &actor);
    let keys = rotation.activate(&request.id).await?;
    Ok(Json(SamlKeysChanged { keys }))
}

/// `POST /admin/v1/saml/keys/retire`: removes an inactive key.
pub(super) async fn retire(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    BodySelection(Json(request)): BodySelection<Json<SamlKeyRequest>>,
) -> Result<Json<SamlKeysChanged>, KeyRotationError> {
    let rotation = KeyRotation::<SamlSigningKey>::begin(&admin, &actor);
    let key = rotation.find_inactive(&request.id)?;
    if let Some(service) = find_dependent_service(&admin.services, key, rotation.keys()) {
        return Err(KeyRotationError::RequiredByService { service });
    }
    let keys = rotation.retire(&request.id).await?;
    Ok(Json(SamlKeysChanged { keys }))
}

/// `POST /admin/v1/saml/trial`: previews what an SP would receive about a user.
pub(super) async fn preview(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<SamlPreviewRequest>,
) -> Response {
    let SamlPreviewRequest {
        application,
        user: id,
        attributes,
    } = request;
    admin.audit_action(
        &actor,
        AuditAction::AttributesShown,
        format!("{id} for {application}"),
    );
    let user = User::decode(Principal { id, attributes });
    let job = castor_util::blocking::spawn(move || {
        let snapshot = admin.services.snapshot();
        preview_saml_response(&admin, &snapshot, &application, &user)
    });
    // There is no result if the SP is not registered.
    let result = job.await.ok().flatten();
    Json(result.unwrap_or_default()).into_response()
}

/// Previews what an SP would receive about a user, under the first definition whose metadata
/// contains the SP. Returns `None` if there is no such definition, or the IdP is not
/// configured. May block.
pub(crate) fn preview_saml_response(
    admin: &Admin,
    snapshot: &RegistrySnapshot,
    entity_id: &str,
    user: &User,
) -> Option<SamlPreview> {
    let now = clock::timestamp(admin.replication.wall_now());
    let config = admin.config.load_full();
    let runtime = tokio::runtime::Handle::current();

    let mut skipped = Vec::new();
    loop {
        let service = snapshot.service_provider(entity_id, &skipped).ok()?;
        runtime.block_on(admin.saml.prepare_dry_run(&admin.services, entity_id, now));
        match admin.saml.dry_run(&config, now, service, entity_id, user) {
            Ok(result) => {
                return Some(SamlPreview {
                    skipped_definitions: skipped,
                    ..result?
                });
            }
            Err(error) if error.allows_fallback(service) => skipped.push(service.id),
            Err(_) => return None,
        }
    }
}

/// Returns the name of a service that accepts `key` and no other of `keys`.
fn find_dependent_service(
    services: &ServiceRegistry,
    key: &SamlSigningKey,
    keys: &[SamlSigningKey],
) -> Option<String> {
    let snapshot = services.snapshot();
    let dependent = snapshot.iter().find(|service| {
        let saml = service.saml.as_ref();
        let accepts = |key: &SamlSigningKey| {
            saml.is_some_and(|saml| saml.signing.allows_key(&key.certificate))
        };
        accepts(key) && !keys.iter().filter(|other| other.id != key.id).any(accepts)
    });
    dependent.map(|service| service.name.clone())
}
