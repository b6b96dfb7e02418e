//! The endpoints behind `castor backup`, which export and restore all documents of the cluster.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use castor_documents::{DocumentId, DocumentVersion, InvalidVersionError};
use castor_proto::error::KeyRingError;
use castor_proto::seal::{KeyRing, KeyRole};
use http::StatusCode;
use serde::Deserialize;
use serde::de::IgnoredAny;
use zeroize::Zeroizing;

use super::Admin;
use super::access::Actor;
use super::api::error_response;
use super::documents::{change_error_response, saved_response};
use castor_api::backup::Backup;
use castor_audit::AuditAction;
use castor_cluster::documents::name_ids::NAME_IDS;
use castor_cluster::documents::oidc_key::StoredOidcKey;
use castor_cluster::documents::saml_key::{SigningKeyState, StoredSamlKey};
use castor_cluster::documents::{
    CONSENT, DocumentDescriber, DocumentRestore, Documents, GENERATIONS, OIDC_KEY, SAML_KEY,
    SAML_METADATA, SECOND_FACTOR,
};
use castor_services::factors::Factor;
use castor_sso::consents::ConsentRecord;
use castor_sso::factors::MfaRecord;
use castor_sso::factors::kinds;

pub(super) const MAX_BODY_BYTES: usize = 256 << 20;

/// Rejects remote clients, because only local processes may export keys or replace all documents.
fn reject_remote(actor: &Actor) -> Option<Response> {
    let message = "only the Unix socket ops.admin_socket makes and restores backups";
    actor
        .client
        .map(|_| error_response(StatusCode::FORBIDDEN, message))
}

/// `GET /admin/v1/backup`: all versions of all documents, and the keys of the cluster.
pub(super) async fn create(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    if let Some(response) = reject_remote(&actor) {
        return response;
    }
    let documents = match admin.complete_documents() {
        Ok(documents) => documents,
        Err(response) => return *response,
    };
    let ring = admin.replication.keyring();
    // Like a key file, a backup omits the old keys.
    let is_old = |id| ring.get(id).is_none_or(|key| key.role() == KeyRole::Old);
    if let Err(error) = documents.rewrap_data_keys(&ring, is_old).await {
        return change_error_response(&error);
    }
    let stored = documents.versions().read();
    let versions: Vec<String> = stored
        .iter()
        .map(|version| version.text().to_owned())
        .collect();
    drop(stored);
    admin.audit_action(
        &actor,
        AuditAction::BackupCreated,
        format!("{} versions", versions.len()),
    );
    Json(Backup {
        cluster: admin.config.load().cluster.name.clone(),
        created_at_ms: admin.replication.wall_now().as_millis(),
        versions,
        ring: ring.format().as_str().to_owned(),
    })
    .into_response()
}

#[derive(Deserialize)]
pub(super) struct RestoreRequest {
    versions: Vec<String>,
    /// The key ring of the backup.
    #[serde(default)]
    ring: String,
    #[serde(default)]
    exact: bool,
    /// Whether keys and second factors are restored even from a backup of another cluster.
    #[serde(default)]
    secrets: bool,
}

#[derive(Debug, thiserror::Error)]
enum InvalidBackupError {
    #[error(transparent)]
    Version(#[from] InvalidVersionError),
    #[error(transparent)]
    KeyRing(#[from] KeyRingError),
}

impl RestoreRequest {
    fn parse(self) -> Result<DocumentRestore, InvalidBackupError> {
        let versions = self
            .versions
            .iter()
            .map(|text| DocumentVersion::parse(text));
        let versions: Result<Vec<DocumentVersion>, _> = versions.collect();
        let ring = Zeroizing::new(self.ring);
        let ring = Some(&ring).filter(|ring| !ring.is_empty());
        let ring = ring.map(|ring| KeyRing::parse(ring)).transpose();
        Ok(DocumentRestore {
            versions: versions?,
            ring: ring?.map(Arc::new),
            exact: self.exact,
            secrets: self.secrets,
        })
    }
}

/// Checks that the client may restore a backup, and parses the request.
fn prepare_restore(
    admin: &Admin,
    actor: &Actor,
    request: RestoreRequest,
) -> Result<(Documents, DocumentRestore), Box<Response>> {
    if let Some(response) = reject_remote(actor) {
        return Err(Box::new(response));
    }
    let documents = admin.documents.clone();
    let bad_request = |error: InvalidBackupError| {
        Box::new(error_response(StatusCode::BAD_REQUEST, error.to_string()))
    };
    Ok((documents, request.parse().map_err(bad_request)?))
}

/// `POST /admin/v1/backup/preview`: what a restore would change. Changes nothing.
pub(super) async fn preview(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<RestoreRequest>,
) -> Response {
    let (documents, restore) = match prepare_restore(&admin, &actor, request) {
        Ok(prepared) => prepared,
        Err(response) => return *response,
    };
    match documents.preview(restore, DESCRIBERS).await {
        Ok(preview) => Json(preview).into_response(),
        Err(error) => change_error_response(&error),
    }
}

const DESCRIBERS: DocumentDescriber = DocumentDescriber {
    describe: describe_document,
    fingerprint: describe_with_ids,
};

/// Describes a document and appends the ids of its authenticators, because their names are chosen
/// by users.
fn describe_with_ids(id: &DocumentId, plaintext: &str) -> String {
    let record = serde_json::from_str::<MfaRecord>(plaintext);
    let record = record.ok().filter(|_| id.kind == SECOND_FACTOR);
    let authenticators = record.iter().flat_map(|record| {
        let authenticators = Factor::BUILT_IN.into_iter();
        authenticators.flat_map(|factor| kinds::for_factor(factor).authenticators(record))
    });
    let ids: Vec<&str> = authenticators
        .map(|authenticator| authenticator.id)
        .collect();
    format!("{} {}", describe_document(id, plaintext), ids.join(" "))
}

/// Describes a document for an operator. For a secret it gives only the owner and the purpose.
fn describe_document(id: &DocumentId, plaintext: &str) -> String {
    match id.kind.as_str() {
        SAML_KEY => describe_saml_key(plaintext),
        OIDC_KEY => describe_oidc_key(plaintext).to_owned(),
        SECOND_FACTOR => describe_mfa_document(id, plaintext),
        CONSENT => describe_consents(plaintext),
        GENERATIONS => "when services were disabled or deleted".to_owned(),
        NAME_IDS => "persistent NameIDs of users at SAML SPs".to_owned(),
        SAML_METADATA => "fetched SAML metadata".to_owned(),
        _ => plaintext.to_owned(),
    }
}

fn describe_consents(plaintext: &str) -> String {
    match ConsentRecord::decode(plaintext) {
        Ok(record) => format!("attribute consents of {}", record.user),
        Err(_) => "consents that cannot be read".to_owned(),
    }
}

fn describe_oidc_key(plaintext: &str) -> &'static str {
    match StoredOidcKey::parse(plaintext).map(|(key, _)| key.state) {
        Ok(SigningKeyState::Active) => "OIDC key that signs",
        Ok(SigningKeyState::Published) => "OIDC key that is published",
        Err(_) => "OIDC key that cannot be read",
    }
}

fn describe_saml_key(plaintext: &str) -> String {
    let Ok((key, credential)) = StoredSamlKey::parse(plaintext) else {
        return "SAML key that cannot be read".to_owned();
    };
    let state = match key.state {
        SigningKeyState::Active => "signs",
        SigningKeyState::Published => "is published",
    };
    let expires = credential.certificate().not_after();
    format!("SAML key that {state}, until {expires}")
}

/// The fields that identify the owner and the type of an MFA document.
#[derive(Deserialize)]
struct MfaDocumentHeader {
    #[serde(rename = "person")]
    user: String,
    /// Present only in a hardware token.
    serial: Option<String>,
    /// Present only in a temporary bypass code.
    #[serde(rename = "stands_for")]
    replaces: Option<IgnoredAny>,
}

fn describe_mfa_document(id: &DocumentId, plaintext: &str) -> String {
    let unreadable = || "second factors that cannot be read".to_owned();
    let Ok(header) = serde_json::from_str::<MfaDocumentHeader>(plaintext) else {
        return unreadable();
    };
    let user = header.user;
    let suffix = if user.is_empty() {
        String::new()
    } else {
        format!(" of {user}")
    };
    if let Some(serial) = header.serial {
        return format!("hardware token {serial}{suffix}");
    }
    if header.replaces.is_some() {
        return format!("bypass code for today{suffix}");
    }
    if id.key.ends_with("-roles") {
        return format!("roles that IdPs have granted{suffix}");
    }
    if id.key.ends_with("-owner") {
        return format!("owner of the second factors{suffix}");
    }
    let Ok(record) = serde_json::from_str::<MfaRecord>(plaintext) else {
        return unreadable();
    };
    let authenticators = Factor::BUILT_IN.into_iter();
    let authenticators =
        authenticators.flat_map(|factor| kinds::for_factor(factor).authenticators(&record));
    let names: Vec<&str> = authenticators
        .map(|authenticator| authenticator.name)
        .collect();
    match names.as_slice() {
        [] => format!("wrong codes or recovery codes{suffix}"),
        names => format!("second factors{suffix}: {}", names.join(", ")),
    }
}

/// `POST /admin/v1/backup`: restores the documents of a backup.
pub(super) async fn restore(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<RestoreRequest>,
) -> Response {
    let (documents, restore) = match prepare_restore(&admin, &actor, request) {
        Ok(job) => job,
        Err(response) => return *response,
    };
    // Use a separate task, so that the change is audited even if the client disconnects.
    let job = tokio::spawn(async move {
        let suffix = if restore.secrets {
            ", with --secrets"
        } else {
            ""
        };
        let mut saved = documents.restore(restore, &actor.name).await?;
        let resource = format!("{} documents changed{suffix}", saved.versions.len());
        admin.audit_action(&actor, AuditAction::BackupRestored, resource);
        if let Err(error) = documents.wait_until_applied().await {
            saved.notes.push(error.to_string());
        }
        Ok(saved)
    });
    match job.await {
        Ok(Ok(saved)) => saved_response(saved.versions.len(), &saved),
        Ok(Err(error)) => change_error_response(&error),
        Err(error) => error_response(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}
