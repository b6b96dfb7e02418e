//! The endpoints for the keys of the SAML IdP, and for the SPs that this node knows.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use castor_documents::DocumentId;
use castor_proto::ticket::Principal;
use castor_saml::keys::Certificate;
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::error_response;
use super::documents::change_error_response;
use castor_api::saml::{SamlKeyInfo, SamlKeysChanged, SamlPreview, SamlReport};
use castor_audit::{Audit, AuditAction};
use castor_cluster::documents::saml_key::{SamlKeyState, StoredSamlKey};
use castor_cluster::documents::{DocumentChange, Documents, Precondition, SAML_KEY};
use castor_metadata::SpLookupError;
use castor_services::registry::RegistrySnapshot;
use castor_services::{RegisteredService, ServiceRegistry};
use castor_user::User;
use castor_user::attributes::Attributes;

/// Returns the SAML SPs that this node knows.
pub type SamlReportFn = Arc<dyn Fn() -> SamlReport + Send + Sync>;

/// Returns what an SP with this definition would receive about a user, or `None` if it would get no
/// response. May block.
pub type SamlPreviewFn = Arc<
    dyn Fn(&Arc<RegisteredService>, &str, &User) -> Result<Option<SamlPreview>, SpLookupError>
        + Send
        + Sync,
>;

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
    id: String,
}

/// Returns the keys that this node can decrypt, with their ids.
fn load_keys(documents: &Documents) -> Vec<(String, StoredSamlKey)> {
    let stored = documents.versions().read();
    let versions: Vec<_> = stored.by_kind(SAML_KEY).cloned().collect();
    drop(stored);
    let decrypt = |version: castor_documents::DocumentVersion| {
        let text = documents.plaintext(&version).ok()??;
        Some((
            version.id().key.clone(),
            StoredSamlKey::parse(&text).ok()?.0,
        ))
    };
    versions.into_iter().filter_map(decrypt).collect()
}

/// `GET /admin/v1/saml`
pub(super) async fn show(State(admin): State<Admin>) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents,
        Err(response) => return *response,
    };
    let to_info = |(id, key): (String, StoredSamlKey)| {
        let certificate = key.credential().ok()?.certificate().clone();
        Some(SamlKeyInfo {
            id,
            state: key.state,
            kind: format!("{:?}", certificate.kind()).to_uppercase(),
            expires: certificate.not_after().to_string(),
            fingerprint: certificate.fingerprint(),
        })
    };
    let keys = load_keys(documents)
        .into_iter()
        .filter_map(to_info)
        .collect();
    let report = admin.saml.as_ref().map(|report| report());
    let mut body = SamlReport {
        keys,
        ..report.unwrap_or_default()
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
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(response) => return *response,
    };
    let is_first = load_keys(&documents).is_empty();
    let key = StoredSamlKey {
        state: if is_first {
            SamlKeyState::Active
        } else {
            SamlKeyState::Published
        },
        certificate: request.certificate,
        private_key: request.private_key,
    };
    let id = match key.credential() {
        Ok(credential) => credential
            .certificate()
            .fingerprint()
            .chars()
            .take(16)
            .collect(),
        Err(error) => return error_response(StatusCode::BAD_REQUEST, error.to_string()),
    };
    let updates = [(id, Some(key))];
    save_saml_keys(
        &admin.audit,
        &documents,
        actor,
        updates.into(),
        Precondition::Absent,
    )
    .await
}

/// `POST /admin/v1/saml/keys/activate`: makes a key the signing key. The previous one stays
/// published.
pub(super) async fn activate(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<SamlKeyRequest>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(response) => return *response,
    };
    let mut keys = load_keys(&documents);
    if !keys.iter().any(|(id, _)| *id == request.id) {
        return no_such_key(&request.id);
    }
    for (id, key) in &mut keys {
        key.state = if *id == request.id {
            SamlKeyState::Active
        } else {
            SamlKeyState::Published
        };
    }
    let updates = keys.into_iter().map(|(id, key)| (id, Some(key)));
    save_saml_keys(
        &admin.audit,
        &documents,
        actor,
        updates.collect(),
        Precondition::Any,
    )
    .await
}

/// `POST /admin/v1/saml/keys/retire`: removes an inactive key.
pub(super) async fn retire(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<SamlKeyRequest>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(response) => return *response,
    };
    let (retired, remaining): (Vec<_>, Vec<_>) = load_keys(&documents)
        .into_iter()
        .partition(|(id, _)| *id == request.id);
    match retired.first() {
        None => return no_such_key(&request.id),
        Some((_, key)) if key.state == SamlKeyState::Active => {
            return error_response(
                StatusCode::CONFLICT,
                "this is the signing key: activate another one first, and wait until all SPs have \
                 it",
            );
        }
        Some(_) => {}
    }
    if let Some(name) = find_dependent_service(&admin.services, &retired, &remaining) {
        let message = format!(
            "this key still signs for {name}: remove signingCredentialFingerprint or signingKeyAlgorithm from its \
             definition first"
        );
        return error_response(StatusCode::CONFLICT, message);
    }
    let updates = vec![(request.id, None)];
    save_saml_keys(&admin.audit, &documents, actor, updates, Precondition::Any).await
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
    let job = tokio::task::spawn_blocking(move || {
        let snapshot = admin.services.snapshot();
        preview_saml_response(admin.saml_preview.as_ref(), &snapshot, &application, &user)
    });
    // There is no result if the SP is not registered.
    let result = job.await.ok().flatten();
    Json(result.unwrap_or_default()).into_response()
}

fn no_such_key(id: &str) -> Response {
    let message = format!("there is no key {id}; `castor saml list` shows them");
    error_response(StatusCode::NOT_FOUND, message)
}

/// Previews what an SP would receive about a user, under the first definition whose metadata
/// contains the SP. Returns `None` if there is no such definition, or the IdP is not
/// configured. May block.
pub(crate) fn preview_saml_response(
    saml_preview: Option<&SamlPreviewFn>,
    snapshot: &RegistrySnapshot,
    entity_id: &str,
    user: &User,
) -> Option<SamlPreview> {
    let run_preview = saml_preview?;
    let mut skipped = Vec::new();
    loop {
        let service = snapshot.service_provider(entity_id, &skipped).ok()?;
        match run_preview(service, entity_id, user) {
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

/// Returns the name of a service that accepts one of the `retired` keys but none of the
/// `remaining` ones.
fn find_dependent_service(
    services: &ServiceRegistry,
    retired: &[(String, StoredSamlKey)],
    remaining: &[(String, StoredSamlKey)],
) -> Option<String> {
    let certificates = |keys: &[(String, StoredSamlKey)]| {
        let credentials = keys.iter().filter_map(|(_, key)| key.credential().ok());
        credentials
            .map(|key| key.certificate().clone())
            .collect::<Vec<_>>()
    };
    let (retired, remaining) = (certificates(retired), certificates(remaining));
    let services = services.snapshot();
    let dependent = services.iter().find(|service| {
        let signing = service.saml.as_ref().map(|saml| &saml.signing);
        let accepts = |keys: &[Certificate]| {
            signing.is_some_and(|signing| keys.iter().any(|key| signing.allows_key(key)))
        };
        accepts(&retired) && !accepts(&remaining)
    });
    dependent.map(|service| service.name.clone())
}

async fn save_saml_keys(
    audit: &Audit,
    documents: &Documents,
    actor: Actor,
    keys: Vec<(String, Option<StoredSamlKey>)>,
    precondition: Precondition,
) -> Response {
    let ids = keys.iter().map(|(id, _)| id.clone()).collect();
    let texts = keys
        .into_iter()
        .map(|(id, key)| (id, key.map(|key| key.to_text())));
    let kind = (SAML_KEY, AuditAction::SamlKeyChanged);
    match save_signing_keys(audit, documents, &actor, kind, texts, &precondition).await {
        Ok(()) => Json(SamlKeysChanged { keys: ids }).into_response(),
        Err(response) => *response,
    }
}

/// Saves or removes the signing keys of a protocol, and audits each change.
pub(super) async fn save_signing_keys(
    audit: &Audit,
    documents: &Documents,
    actor: &Actor,
    (kind, action): (&str, AuditAction),
    keys: impl Iterator<Item = (String, Option<String>)>,
    precondition: &Precondition,
) -> Result<(), Box<Response>> {
    let changes = keys.map(|(id, content)| DocumentChange {
        id: DocumentId::new(kind, id),
        content,
        precondition: precondition.clone(),
    });
    let result = documents.commit(changes.collect(), &actor.name).await;
    for version in &result
        .map_err(|error| change_error_response(&error))?
        .versions
    {
        let resource = format!("{}, version {}", version.id().key, version.stamp());
        actor.audit(audit, action, resource);
    }
    // The response lists the stored keys, so it is correct even if they are still being loaded.
    documents.wait_until_applied().await.ok();
    Ok(())
}
