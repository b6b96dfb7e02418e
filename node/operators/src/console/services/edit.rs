//! `/console/applications/ID` and `/console/applications/new`: the form and the JSON editor for one
//! service.

use std::sync::Arc;

use axum::extract::Path;
use axum::response::Response;
use castor_documents::DocumentVersion;
use castor_sso::gate::has_duo;
use http::StatusCode;
use minijinja::value::Serde;
use minijinja::{Value, context};
use serde_json::Value as Json;

use super::PATH;
use super::differences::diff_definitions;
use super::draft::{
    self, DraftTemplate, ServiceDraft, ValidatedDraft, attribute_choices, needs_metadata,
};
use super::factor;
use super::fields::{FormError, ServiceFields};
use super::oidc;
use super::saml;
use super::trial::{self, TrialForm};
use crate::admin::documents::apply_changes;
use crate::console::SignedInRequest;
use castor_api::saml::ServiceProviderInfo;
use castor_cluster::documents::{DocumentChange, DocumentChangeError, SavedChanges};
use castor_services::mistakes::find_mistakes;
use castor_services::{RegisteredService, uploaded};
use castor_web::pages::ErrorPageKind;

pub(super) async fn show(Path(id): Path<String>, request: SignedInRequest) -> Response {
    if id == "new" {
        if !request.role.is_admin() {
            return request.redirect(PATH);
        }
        let draft = ServiceDraft::new(&request).await;
        return render_editor(&request, draft, EditorState::default()).await;
    }
    let snapshot = request.site.sso.services.snapshot();
    let numeric_id = id.parse::<i64>().ok();
    if let Some(file) = numeric_id.and_then(|id| snapshot.source_file(id)) {
        return show_file_definition(&request, &id, file).await;
    }
    match request.definition_versions(&id).last() {
        Some(latest) if latest.content().is_some() => {
            render_editor(
                &request,
                ServiceDraft::from_version(latest),
                EditorState {
                    trial: TrialForm::from_form(&request.query),
                    ..EditorState::default()
                },
            )
            .await
        }
        Some(_) => request.redirect(&format!("{PATH}/{id}/history")),
        None => request.context().error(ErrorPageKind::NotFound),
    }
}

/// Shows a definition from a file, which is read-only in the console.
async fn show_file_definition(
    request: &SignedInRequest,
    id: &str,
    file: &std::path::Path,
) -> Response {
    let base = request.load_definition(id).await.unwrap_or_default();
    let draft = ServiceDraft {
        key: id.to_owned(),
        base_version: String::new(),
        template: DraftTemplate::default(),
        fields: ServiceFields::from_document(&base),
        base,
        text: None,
    };
    let state = EditorState {
        file: Some(file.display().to_string()),
        trial: TrialForm::from_form(&request.query),
        ..EditorState::default()
    };
    render_editor(request, draft, state).await
}

/// What the editor shows in addition to the draft.
#[derive(Default)]
struct EditorState {
    status: StatusCode,
    file: Option<String>,
    /// The validation result, if it has been computed already.
    validated: Option<ValidatedDraft>,
    /// Errors of a new form are shown only after it has been submitted.
    is_submitted: bool,
    conflict: Option<Value>,
    trial: TrialForm,
}

/// Validates a draft, and rejects a second definition for a SAML SP, because it would be unclear
/// which one applies.
fn validate_draft(request: &SignedInRequest, draft: &ServiceDraft) -> ValidatedDraft {
    let mut validated = draft.validate(request.current_time());
    let metadata = validated.document[uploaded::METADATA_KEY].as_str();
    let Some(id) = metadata.and_then(|text| uploaded::entity_id(text).ok()) else {
        return validated;
    };
    let snapshot = request.site.sso.services.snapshot();
    let mut others = snapshot.iter();
    let duplicate = others.find(|other| {
        other.id.to_string() != draft.key && uploaded::is_dedicated_to(&other.document, &id)
    });
    if let Some(duplicate) = duplicate {
        let message = format!(
            "{} has this entity id already: replace the metadata there",
            duplicate.name
        );
        validated
            .errors
            .push(FormError::for_json_key(uploaded::METADATA_KEY, &message));
    }
    let key: Option<i64> = draft.key.parse().ok();
    let loses_metadata = |provider: &ServiceProviderInfo| {
        let mut definition = provider.definitions.iter().flatten();
        let other = provider.entity_id.as_deref().filter(|other| *other != id);
        definition.any(|definition| Some(*definition) == key)
            && other.is_some_and(|other| uploaded::matches_entity(&draft.base, other))
    };
    if !draft.base["metadataLocation"].is_null()
        && request
            .site
            .admin
            .service_providers()
            .iter()
            .any(loses_metadata)
    {
        let message = "other services get their metadata from this definition: add this one as a new \
             service";
        validated
            .errors
            .push(FormError::for_json_key(uploaded::METADATA_KEY, message));
    }
    validated
}

async fn render_editor(
    request: &SignedInRequest,
    draft: ServiceDraft,
    state: EditorState,
) -> Response {
    let mut validated = state
        .validated
        .unwrap_or_else(|| validate_draft(request, &draft));
    let missing = oidc::missing_claims(request, &draft.fields);
    validated.warnings.extend(missing.await);
    let is_saml = draft.fields.saml.is_some();
    let provider = validated.document[uploaded::METADATA_KEY].as_str();
    let provider = provider.filter(|_| is_saml);
    let provider = provider.and_then(|text| uploaded::parse(text, request.current_time()).ok());
    let is_in_file = state.file.is_some();
    let (trial, behind) = run_trial(
        request,
        &state.trial,
        validated.service.as_ref(),
        is_in_file,
    )
    .await;
    let is_new = draft.base_version == "none";
    let latest = request.definition_versions(&draft.key).pop();
    let may_edit = request.role.is_admin() && state.file.is_none();
    let text = match &draft.text {
        Some(text) => text.clone(),
        None if may_edit => format!("{:#}", validated.document),
        None => format!("{:#}", trial::without_secrets(&validated.document)),
    };
    let (mistakes, warnings) = if state.is_submitted || !is_new {
        (validated.errors, validated.warnings)
    } else {
        (Vec::new(), Vec::new())
    };
    request.render_with_status(
        state.status,
        "application.html",
        context! {
            id => draft.key.as_str(),
            seen => draft.base_version.as_str(),
            copy => draft.template.copy_of.as_str(),
            kind => draft.template.kind.as_str(),
            saml => is_saml.then(|| saml::page_context(provider.as_ref())),
            metadata => (is_saml && !is_new).then(|| saml::metadata_status(request, &draft.key, provider.as_ref())),
            needs_metadata => is_saml && draft.text.is_none() && needs_metadata(&validated.document),
            oidc => draft.fields.oidc.is_some().then(|| {
                oidc::page_context(request, validated.service.as_deref(), may_edit && request.query.has("secret"))
            }),
            attributes => attribute_choices(request, &draft.fields.attributes),
            fields => Value::from(Serde(&draft.fields)),
            factors => factor::available_choices(has_duo(&request.site.sso.config.load()), &draft.fields.factor),
            is_text => draft.text.is_some(),
            text,
            mistakes => Value::from(Serde(&mistakes)),
            warnings => Value::from(Serde(&warnings)),
            behind,
            trial,
            conflict => state.conflict,
            is_new,
            is_closed => !is_new && ServiceFields::from_document(&draft.base).is_disabled(),
            server => server_url(request),
            may_edit,
            file => state.file,
            changed => latest.map(|latest| context! { by => latest.author(), when => latest.stamp().ms.as_millis() }),
        },
    )
}

/// Returns the result of a trial with this definition, and the definition that takes precedence
/// over it.
async fn run_trial(
    request: &SignedInRequest,
    trial: &TrialForm,
    service: Option<&Arc<RegisteredService>>,
    is_active: bool,
) -> (Value, Option<Value>) {
    let Some(service) = service else {
        return (trial.empty_context(), None);
    };
    let snapshot = request.site.sso.services.snapshot();
    let snapshot = if is_active {
        snapshot
    } else {
        // This indexes all definitions again, which must not delay logins.
        let draft = Arc::clone(service);
        match castor_util::blocking::spawn(move || snapshot.with_definition(draft)).await {
            Ok(snapshot) => Arc::new(snapshot),
            Err(_) => return (trial.empty_context(), None),
        }
    };
    let shadowing = trial::shadowing_definition(&snapshot, service);
    (
        trial.run_for_service(request, snapshot, service).await,
        shadowing,
    )
}

/// Returns the URL of Castor to configure in the service.
fn server_url(request: &SignedInRequest) -> String {
    let config = request.site.sso.config.load();
    let host = request.head.headers.get(http::header::HOST);
    let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
    match &config.http.public_url {
        Some(url) => url.0.trim_end_matches('/').to_owned(),
        None => format!("https://{host}{}", request.site.sso.prefix()),
    }
}

/// `POST /console/applications/save`: saves or tests a definition.
pub(super) async fn save(request: SignedInRequest) -> Response {
    let Some(draft) = ServiceDraft::from_submission(&request).await else {
        return request.context().error(ErrorPageKind::BadRequest);
    };
    if let Ok(Some("read")) = request.form.single("do") {
        return show_prefilled_form(&request, draft).await;
    }
    let trial = TrialForm::from_form(&request.form);
    let validated = validate_draft(&request, &draft);
    // The Enter key submits no button value. Run a trial if its fields are filled in, and save
    // otherwise.
    let is_trial = trial.is_requested() && !matches!(request.form.single("do"), Ok(Some("save")));

    let mut state = EditorState {
        is_submitted: true,
        trial,
        ..EditorState::default()
    };
    if is_trial || !validated.errors.is_empty() {
        if !is_trial {
            state.status = StatusCode::BAD_REQUEST;
        }
        state.validated = Some(validated);
        return render_editor(&request, draft, state).await;
    }
    let change = draft.to_change(validated.text.clone());
    let is_new_client = draft.fields.oidc.is_some() && draft.base_version == "none";
    match request.save_changes(vec![change]).await {
        Ok(saved) => {
            let query = if is_new_client { "?secret=show" } else { "" };
            let has_mistakes = validated
                .service
                .is_some_and(|service| !find_mistakes(&service).is_empty());
            let message_key = match saved_message_key(&saved) {
                "application_saved" if has_mistakes => "application_saved_mistaken",
                key => key,
            };
            let name = validated.document["name"].as_str().unwrap_or_default();
            request.flash_success(
                &format!("{PATH}/{}{query}", draft.key),
                message_key,
                &[("name", name.to_owned())],
            )
        }
        Err(error) => show_save_error(&request, draft, validated, &error, state).await,
    }
}

/// Shows the form of a SAML SP, filled from its metadata.
async fn show_prefilled_form(request: &SignedInRequest, mut draft: ServiceDraft) -> Response {
    let now = request.current_time();
    draft.prefill_from_metadata(now);
    let mut validated = validate_draft(request, &draft);
    // The operator has not seen the other fields yet.
    validated.errors.retain(|error| error.field == "metadata");
    let status = if validated.errors.is_empty() {
        StatusCode::OK
    } else {
        StatusCode::BAD_REQUEST
    };
    let state = EditorState {
        status,
        is_submitted: true,
        validated: Some(validated),
        ..EditorState::default()
    };
    render_editor(request, draft, state).await
}

/// Shows the editor again, with the error and the operator's input.
async fn show_save_error(
    request: &SignedInRequest,
    mut draft: ServiceDraft,
    mut validated: ValidatedDraft,
    error: &DocumentChangeError,
    mut state: EditorState,
) -> Response {
    let latest = match error {
        DocumentChangeError::Conflict(latest) => Some(DocumentVersion::clone(latest)),
        DocumentChangeError::NotFound => request.definition_versions(&draft.key).pop(),
        error => {
            state.status = StatusCode::SERVICE_UNAVAILABLE;
            validated.errors = vec![FormError::save_failed(error.to_string())];
            state.validated = Some(validated);
            return render_editor(request, draft, state).await;
        }
    };
    state.status = StatusCode::CONFLICT;
    let before = draft.base.clone();
    draft.rebase(latest.as_ref());
    let draft_document = draft.validate(request.current_time()).document;
    state.conflict = Some(conflict_context(&before, latest.as_ref(), &draft_document));
    render_editor(request, draft, state).await
}

/// Describes the concurrent change, and what saving the draft anyway would change.
fn conflict_context(before: &Json, other: Option<&DocumentVersion>, yours: &Json) -> Value {
    let theirs = other.map(draft::parse_document).unwrap_or_default();
    let is_gone = other.is_none_or(|other| other.content().is_none());
    let differences = |from: &Json, to: &Json| {
        Value::from(Serde(diff_definitions(
            &trial::without_secrets(from),
            &trial::without_secrets(to),
        )))
    };
    context! {
        by => other.map(DocumentVersion::author),
        when => other.map(|other| other.stamp().ms.as_millis()),
        is_gone,
        theirs => (!is_gone).then(|| differences(before, &theirs)),
        yours => (!is_gone).then(|| differences(&theirs, yours)),
    }
}

/// Selects the message that reports how far a change was replicated, and whether the service is now
/// disabled.
pub(super) fn saved_message_key(saved: &SavedChanges) -> &'static str {
    let is_closed = |version: &DocumentVersion| {
        ServiceFields::from_document(&draft::parse_document(version)).is_disabled()
    };
    match (saved.stored_on.is_empty(), saved.pending_on.is_empty()) {
        (true, false) => "application_saved_here",
        (false, false) => "application_saved_partly",
        (_, true) if saved.versions.iter().any(is_closed) => "application_closed",
        (_, true) => "application_saved",
    }
}

impl SignedInRequest {
    /// Saves changes as the current operator, and waits until this node has applied them.
    pub(in crate::console) async fn save_changes(
        &self,
        changes: Vec<DocumentChange>,
    ) -> Result<SavedChanges, DocumentChangeError> {
        let (admin, actor) = (self.site.admin.clone(), self.actor());
        // Use a separate task, so that the change is audited even if the browser disconnects.
        let job = tokio::spawn(async move {
            apply_changes(
                &admin.services,
                &admin.audit,
                &admin.documents,
                &actor,
                None,
                changes,
            )
            .await
        });
        let saved = job.await;
        saved.map_err(|error| DocumentChangeError::Rejected(error.to_string()))?
    }
}
