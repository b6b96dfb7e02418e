//! The endpoint that imports the persistent `NameID`s issued by another IdP.

use axum::Json;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::error_response;
use super::documents::change_error_response;
use castor_api::saml::NameIdsImported;
use castor_audit::{Audit, AuditAction};
use castor_cluster::documents::name_ids::{ImportedNameId, NameIdAction};
use castor_cluster::documents::{DocumentChangeError, Documents};
use castor_user::UserKey;
use castor_user::name::to_nfc;

pub(super) const MAX_BODY_BYTES: usize = 16 << 20;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NameIdImportRequest {
    names: Vec<ImportedNameId>,
    /// Removes the ids instead of importing them.
    #[serde(default)]
    remove: bool,
    #[serde(rename = "trial", default)]
    dry_run: bool,
}

/// `POST /admin/v1/saml/name-ids`
pub(super) async fn post(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(request): Json<NameIdImportRequest>,
) -> Response {
    let documents = match admin.complete_documents() {
        Ok(documents) => documents.clone(),
        Err(response) => return *response,
    };
    // Use a separate task, so that the change is audited even if the client disconnects.
    let job =
        tokio::spawn(
            async move { import_name_ids(&admin.audit, &documents, &actor, request).await },
        );
    match job.await {
        Ok(Ok(changed)) => Json(NameIdsImported { changed }).into_response(),
        Ok(Err(error)) => change_error_response(&error),
        Err(error) => error_response(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

/// Returns the number of changed ids.
async fn import_name_ids(
    audit: &Audit,
    documents: &Documents,
    actor: &Actor,
    request: NameIdImportRequest,
) -> Result<usize, DocumentChangeError> {
    let NameIdImportRequest {
        mut names,
        remove,
        dry_run,
    } = request;
    for entry in &mut names {
        let spelling = to_nfc(&entry.user).into_owned();
        entry.user = UserKey::new(&spelling).into();
        entry.exact_name = (spelling != entry.user).then_some(spelling);
    }
    let operation = if remove {
        NameIdAction::Remove
    } else {
        NameIdAction::Import
    };
    let changed = documents.import_name_ids(operation, names, dry_run, &actor.name);
    let changed = changed.await?;
    if !dry_run && changed > 0 {
        let verb = if remove { "removed" } else { "taken over" };
        actor.audit(
            audit,
            AuditAction::SamlNamesImported,
            format!("{changed} {verb}"),
        );
    }
    Ok(changed)
}
