//! The endpoints for service definitions and settings that are stored in the cluster.

use std::collections::{BTreeSet, HashSet};
use std::str::FromStr;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, Path, Query, State};
use axum::response::{IntoResponse, Response};
use castor_documents::{DocumentId, DocumentVersion, VersionStamp};
use castor_proto::ids::NodeName;
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::error_response;
use castor_api::documents::{
    ChangePreview, DocumentChangeRequest as ChangeRequest, DocumentHistory, DocumentList,
    DocumentVersionInfo, DocumentsChanged, SOURCE_SEPARATOR,
};
use castor_api::selector::{BlankSelectorError, Selector};
use castor_audit::{Audit, AuditAction};
use castor_cluster::documents::{
    DocumentChange, DocumentChangeError, Documents, Precondition, SERVICE, SETTING, SavedChanges,
    describe_version,
};
use castor_config::stored_key;
use castor_services::ServiceRegistry;
use castor_services::duplicates::{self, ServiceIdentity};

/// The maximum number of documents in one request.
const MAX_CHANGES: usize = 10_000;

/// Above this number of new definitions, parsing all stored definitions is faster than searching
/// their text for each new one.
const MAX_PREFILTERED_CHANGES: usize = 16;

/// A longer source is left out of the history.
const MAX_SOURCE_BYTES: usize = 512;

#[derive(Debug, Deserialize)]
pub(super) struct ChangeQuery {
    /// The file or folder from which the documents were read.
    source: Option<String>,
}

#[derive(Debug, thiserror::Error)]
enum ChangeRequestError {
    #[error("more than {MAX_CHANGES} at once")]
    TooManyChanges,
    #[error("key {0}")]
    BlankKey(#[from] BlankSelectorError),
    #[error(transparent)]
    InvalidVersion(<VersionStamp as FromStr>::Err),
}

/// Maps a path segment to a document kind.
fn parse_kind(name: &str) -> Option<&'static str> {
    match name {
        "services" => Some(SERVICE),
        "settings" => Some(SETTING),
        _ => None,
    }
}

/// Stores and audits an operator's changes, and waits until this node has applied them. The
/// history records `source`, the imported file or folder, with the author.
///
/// # Errors
/// Fails if the changes are invalid, conflict with another change, or cannot be stored.
pub(crate) async fn apply_changes(
    services: &Arc<ServiceRegistry>,
    audit: &Audit,
    documents: &Documents,
    actor: &Actor,
    source: Option<&str>,
    changes: Vec<DocumentChange>,
) -> Result<SavedChanges, DocumentChangeError> {
    let (changes, providers) = reject_duplicate_sps(services, documents, changes).await?;
    let reservations = &services.reservations;
    let changed: HashSet<String> = changes.iter().map(|change| change.id.key.clone()).collect();
    reservations.release_changed(&changed, &providers);
    reservations
        .reserve(&providers)
        .map_err(|error| DocumentChangeError::Rejected(error.to_string()))?;

    let author = match source {
        Some(source) => format!("{}{SOURCE_SEPARATOR}{source}", actor.name),
        None => actor.name.clone(),
    };
    let saved = documents.commit(changes, &author).await;
    let mut saved = saved.inspect_err(|_| reservations.release(&providers))?;
    for version in &saved.versions {
        let DocumentId { kind, key } = version.id();
        let action = match (kind.as_str(), version.content()) {
            (SERVICE, Some(_)) => AuditAction::ServiceSaved,
            (SERVICE, None) => AuditAction::ServiceDeleted,
            _ => AuditAction::SettingChanged,
        };
        actor.audit(audit, action, format!("{key}, version {}", version.stamp()));
    }
    if let Err(error) = documents.wait_until_applied().await {
        saved.notes.push(error.to_string());
    }
    Ok(saved)
}

/// Returns the document store and the parsed changes, or an error response.
fn prepare_changes(
    admin: &Admin,
    kind: &str,
    requests: Vec<ChangeRequest>,
) -> Result<(Documents, Vec<DocumentChange>), Box<Response>> {
    let kind = parse_kind(kind).ok_or_else(|| Box::new(unknown_kind()))?;
    let documents = admin.complete_documents()?.clone();
    let changes = parse_changes(kind, requests);
    let changes = changes
        .map_err(|error| Box::new(error_response(StatusCode::BAD_REQUEST, error.to_string())))?;
    Ok((documents, changes))
}

/// Fails if the changes would give a SAML SP a second definition. Otherwise returns them with
/// their SP definitions.
async fn reject_duplicate_sps(
    services: &Arc<ServiceRegistry>,
    documents: &Documents,
    changes: Vec<DocumentChange>,
) -> Result<(Vec<DocumentChange>, Vec<ServiceIdentity>), DocumentChangeError> {
    let (services, store) = (Arc::clone(services), documents.clone());
    // This may parse thousands of definitions.
    let job = castor_util::blocking::spawn(move || {
        let (duplicates, providers) = find_duplicate_sps(&services, &store, &changes);
        match duplicates.as_slice() {
            [] => Ok((changes, providers)),
            duplicates => Err(DocumentChangeError::Rejected(duplicates.join("\n"))),
        }
    });
    let join_error =
        |error: tokio::task::JoinError| DocumentChangeError::Rejected(error.to_string());
    job.await.map_err(join_error)?
}

/// Returns a message for each duplicate SP definition that the changes would create, and all SP
/// definitions in the changes.
fn find_duplicate_sps(
    services: &ServiceRegistry,
    documents: &Documents,
    changes: &[DocumentChange],
) -> (Vec<String>, Vec<ServiceIdentity>) {
    let parse = |id: &DocumentId, content: Option<&str>| ServiceIdentity::parse(&id.key, content?);
    let changes = changes.iter().filter(|change| change.id.kind == SERVICE);
    let providers = changes
        .clone()
        .filter_map(|definition| parse(&definition.id, definition.content.as_deref()));
    let providers: Vec<ServiceIdentity> = providers.collect();
    if providers.is_empty() {
        return (Vec::new(), providers);
    }
    let stored: Vec<DocumentVersion> = documents
        .versions()
        .read()
        .by_kind(SERVICE)
        .cloned()
        .collect();
    let may_be_duplicate = |text: &str| {
        providers.len() > MAX_PREFILTERED_CHANGES
            || providers
                .iter()
                .any(|definition| definition.may_appear_in(text))
    };
    let stored = stored
        .iter()
        .filter(|definition| definition.content().is_some_and(may_be_duplicate))
        .filter_map(|definition| parse(definition.id(), definition.content()));
    let snapshot = services.snapshot();
    let files = snapshot
        .iter()
        .filter(|definition| snapshot.source_file(definition.id).is_some());
    let files = files.filter_map(|service| ServiceIdentity::from_service(service));
    let existing: Vec<ServiceIdentity> = stored.chain(files).collect();
    let changed = changes.map(|change| change.id.key.clone()).collect();
    (
        duplicates::find_conflicts(&existing, &changed, &providers),
        providers,
    )
}

pub(super) fn change_error_response(error: &DocumentChangeError) -> Response {
    let code = match error {
        DocumentChangeError::NotReady | DocumentChangeError::OutdatedPeers(_) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        DocumentChangeError::Conflict(_) | DocumentChangeError::NotFound => StatusCode::CONFLICT,
        DocumentChangeError::Rejected(_)
        | DocumentChangeError::RejectedByPeer(..)
        | DocumentChangeError::Invalid(_) => StatusCode::BAD_REQUEST,
        DocumentChangeError::Disk(_) => StatusCode::INSUFFICIENT_STORAGE,
    };
    error_response(code, error.to_string())
}

fn version_info(version: &DocumentVersion, loser: Option<&DocumentVersion>) -> DocumentVersionInfo {
    DocumentVersionInfo {
        key: version.id().key.clone(),
        superseded: loser.map(|loser| Box::new(describe_version(loser))),
        ..describe_version(version)
    }
}

/// `GET /admin/v1/documents/{kind}`: all documents that are not deleted.
pub(super) async fn list(State(admin): State<Admin>, Path(kind): Path<String>) -> Response {
    let Some(kind) = parse_kind(&kind) else {
        return unknown_kind();
    };
    let documents = match admin.complete_documents() {
        Ok(documents) => documents,
        Err(response) => return *response,
    };
    let versions = documents.versions().read();
    let current = versions
        .by_kind(kind)
        .map(|version| version_info(version, versions.conflict(version.id())));
    let current = current.collect();
    drop(versions);
    Json(DocumentList {
        documents: current,
        differing_nodes: node_names(&documents.diverged_peers()),
    })
    .into_response()
}

/// `GET /admin/v1/documents/{kind}/{key}`: the versions of a document, latest first.
pub(super) async fn history(
    State(admin): State<Admin>,
    Path((kind, key)): Path<(String, String)>,
) -> Response {
    let Some(kind) = parse_kind(&kind) else {
        return unknown_kind();
    };
    let documents = match admin.complete_documents() {
        Ok(documents) => documents,
        Err(response) => return *response,
    };
    let stored = documents.versions().read();
    let versions = stored
        .history(&DocumentId::new(kind, stored_key(&key)))
        .iter()
        .rev();
    let versions: Vec<DocumentVersionInfo> = versions
        .map(|version| version_info(version, None))
        .collect();
    if versions.is_empty() {
        let message = if kind == SERVICE {
            "no service with this ID is stored in the cluster; see `castor services list`"
        } else {
            "has never been set for the cluster; see `castor settings list`"
        };
        return error_response(StatusCode::NOT_FOUND, message);
    }
    Json(DocumentHistory { versions }).into_response()
}

fn parse_changes(
    kind: &'static str,
    requested: Vec<ChangeRequest>,
) -> Result<Vec<DocumentChange>, ChangeRequestError> {
    if requested.len() > MAX_CHANGES {
        return Err(ChangeRequestError::TooManyChanges);
    }
    let change = |requested: ChangeRequest| {
        let key = Selector::try_from(requested.key)?;
        let precondition = match requested.expected_version.as_deref() {
            None => Precondition::Any,
            Some("none") => Precondition::Absent,
            Some(version) => Precondition::Version(
                version
                    .parse()
                    .map_err(ChangeRequestError::InvalidVersion)?,
            ),
        };
        Ok(DocumentChange {
            id: DocumentId::new(kind, stored_key(&key)),
            content: requested.content,
            precondition,
        })
    };
    requested.into_iter().map(change).collect()
}

/// `POST /admin/v1/documents/{kind}`: applies either all changes of a batch or none.
pub(super) async fn change(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Path(kind): Path<String>,
    Query(ChangeQuery { source }): Query<ChangeQuery>,
    Json(requests): Json<Vec<ChangeRequest>>,
) -> Response {
    let (documents, changes) = match prepare_changes(&admin, &kind, requests) {
        Ok(requests) => requests,
        Err(response) => return *response,
    };
    let keys: BTreeSet<String> = changes.iter().map(|change| change.id.key.clone()).collect();
    // Use a separate task, so that the change is audited even if the client disconnects.
    let job = tokio::spawn(async move {
        let source = source
            .as_deref()
            .filter(|source| (1..=MAX_SOURCE_BYTES).contains(&source.len()));
        apply_changes(
            &admin.services,
            &admin.audit,
            &documents,
            &actor,
            source,
            changes,
        )
        .await
    });
    match job.await {
        Ok(Ok(saved)) => saved_response(keys.len(), &saved),
        Ok(Err(error)) => change_error_response(&error),
        Err(error) => error_response(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

/// `POST /admin/v1/preview/documents/{kind}`: validates changes without applying them.
pub(super) async fn preview(
    State(admin): State<Admin>,
    Path(kind): Path<String>,
    Json(requests): Json<Vec<ChangeRequest>>,
) -> Response {
    let (documents, changes) = match prepare_changes(&admin, &kind, requests) {
        Ok(requests) => requests,
        Err(response) => return *response,
    };
    let result = match reject_duplicate_sps(&admin.services, &documents, changes).await {
        Ok((changes, _)) => documents.dry_run(changes).await,
        Err(error) => Err(error),
    };
    let body = match result {
        Ok(notes) => ChangePreview {
            refused: None,
            notes,
        },
        Err(error) => ChangePreview {
            refused: Some(error.to_string()),
            notes: Vec::new(),
        },
    };
    Json(body).into_response()
}

/// Builds the response to a successful change. `requested` is the number of documents in the
/// request.
pub(super) fn saved_response(requested: usize, saved: &SavedChanges) -> Response {
    let changed = saved
        .versions
        .iter()
        .map(|version| version_info(version, None));
    Json(DocumentsChanged {
        requested,
        changed: changed.collect(),
        nodes: node_names(&saved.stored_on),
        missing: node_names(&saved.pending_on),
        notes: saved.notes.clone(),
    })
    .into_response()
}

fn node_names(nodes: &[NodeName]) -> Vec<String> {
    nodes.iter().map(ToString::to_string).collect()
}

fn unknown_kind() -> Response {
    error_response(
        StatusCode::NOT_FOUND,
        "unknown kind: use services or settings",
    )
}
