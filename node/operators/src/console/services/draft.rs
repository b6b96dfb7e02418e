//! A service definition that is being edited. The form carries the base version, so nodes keep no
//! editing state.

use std::collections::BTreeSet;
use std::sync::Arc;

use castor_documents::{DocumentId, DocumentVersion};
use jiff::Timestamp;
use serde_json::{Value as Json, json};

use super::fields::{FormError, ServiceFields};
use crate::console::SignedInRequest;
use castor_cluster::documents::{DocumentChange, Precondition, SERVICE};
use castor_services::definition::{DefinitionDiagnostic, DefinitionStatus, to_json_with_secrets};
use castor_services::file::read_document;
use castor_services::mistakes::find_warnings;
use castor_services::release::AttributeSelection;
use castor_services::stored::StoredDefinition;
use castor_services::{RegisteredService, connect, json, uploaded};
use castor_util::clock;
use castor_web::form::Form;

/// The maximum number of attribute checkboxes. Other attributes can be typed in.
const MAX_ATTRIBUTE_CHOICES: usize = 60;
/// Puts a new definition before the catch-all definitions, which have high numbers.
const DEFAULT_EVALUATION_ORDER: i32 = 100;
/// The base version of a definition that does not exist yet.
const NO_VERSION: &str = "none";

pub(super) struct ServiceDraft {
    /// The id, as text.
    pub(super) key: String,
    /// The version on which the draft is based, or `none`.
    pub(super) base_version: String,
    pub(super) template: DraftTemplate,
    /// The definition before the edits.
    pub(super) base: Json,
    /// The fields as typed.
    pub(super) fields: ServiceFields,
    /// The JSON as typed, if the operator edits it directly.
    pub(super) text: Option<String>,
}

/// The starting point of a new definition.
#[derive(Clone, Debug, Default)]
pub(super) struct DraftTemplate {
    /// The id of the definition to copy, or empty.
    pub(super) copy_of: String,
    /// `saml`, `oidc`, or empty for CAS.
    pub(super) kind: String,
}

impl DraftTemplate {
    /// Reads the parameters `copy` and `kind`.
    pub(super) fn from_form(form: &Form) -> Self {
        let param = |name| {
            form.single(name)
                .ok()
                .flatten()
                .unwrap_or_default()
                .to_owned()
        };
        Self {
            copy_of: param("copy"),
            kind: param("kind"),
        }
    }
}

/// A draft as it would be saved, with the results of validation.
pub(super) struct ValidatedDraft {
    pub(super) text: String,
    pub(super) document: Json,
    pub(super) errors: Vec<FormError>,
    pub(super) warnings: Vec<FormError>,
    /// The parsed definition, which may be marked as invalid.
    pub(super) service: Option<Arc<RegisteredService>>,
}

/// Parses the content of a version. Returns JSON null if it is deleted or invalid.
pub(super) fn parse_document(version: &DocumentVersion) -> Json {
    let content = version.content().unwrap_or_default();
    json::parse(content)
        .map(|node| to_json_with_secrets(&node))
        .unwrap_or_default()
}

impl SignedInRequest {
    /// Returns the time against which the expiry of metadata is checked.
    pub(super) fn current_time(&self) -> Timestamp {
        clock::timestamp(self.site.sso.replica.wall_now())
    }

    /// Returns the versions of a stored definition, oldest first.
    pub(super) fn definition_versions(&self, key: &str) -> Vec<DocumentVersion> {
        let documents = &self.site.admin.documents;
        documents
            .versions()
            .read()
            .history(&DocumentId::new(SERVICE, key))
            .to_vec()
    }

    /// Loads the original JSON of a definition from its file or from the cluster.
    pub(super) async fn load_definition(&self, key: &str) -> Option<Json> {
        let snapshot = self.site.sso.services.snapshot();
        let file = key.parse().ok().and_then(|id| snapshot.source_file(id));
        if let Some(file) = file.map(std::path::Path::to_owned) {
            let job = castor_util::blocking::spawn(move || read_document(&file));
            return job.await.ok()?.ok();
        }
        let latest = self.definition_versions(key).pop()?;
        latest.content().is_some().then(|| parse_document(&latest))
    }
}

impl ServiceDraft {
    /// Starts a new definition.
    pub(super) async fn new(request: &SignedInRequest) -> Self {
        let key = request.site.sso.replica.wall_now().to_string();
        let template = DraftTemplate::from_form(&request.query);
        let base = initial_document(request, &key, &template).await;
        Self {
            fields: ServiceFields::from_document(&base),
            key,
            base_version: NO_VERSION.to_owned(),
            template,
            base,
            text: None,
        }
    }

    /// Starts to edit a stored definition.
    pub(super) fn from_version(version: &DocumentVersion) -> Self {
        let base = parse_document(version);
        Self {
            key: version.id().key.clone(),
            base_version: version.stamp().to_string(),
            template: DraftTemplate::default(),
            fields: ServiceFields::from_document(&base),
            base,
            text: None,
        }
    }

    /// Rebuilds the draft from a submitted form.
    pub(super) async fn from_submission(request: &SignedInRequest) -> Option<Self> {
        let param = |name| request.form.single(name).ok().flatten().unwrap_or_default();
        let (key, base_version, template) = (
            param("id"),
            param("seen"),
            DraftTemplate::from_form(&request.form),
        );
        // The id becomes part of a URL, so check that it is a number.
        key.parse::<u64>().ok()?;
        let base = if base_version == NO_VERSION {
            initial_document(request, key, &template).await
        } else {
            let versions = request.definition_versions(key);
            let is_base = |version: &&DocumentVersion| version.stamp().to_string() == base_version;
            parse_document(versions.iter().find(is_base).or(versions.last())?)
        };
        let text = request.form.single("text").ok().flatten();
        Some(Self {
            fields: ServiceFields::from_document(&base).with_form(&request.form),
            key: key.to_owned(),
            base_version: base_version.to_owned(),
            template,
            base,
            text: text.map(|text| text.replace("\r\n", "\n")),
        })
    }

    /// Rebases the draft on a version that was saved concurrently, and keeps the operator's input.
    pub(super) fn rebase(&mut self, latest: Option<&DocumentVersion>) {
        match latest.filter(|latest| latest.content().is_some()) {
            Some(latest) => {
                self.base = parse_document(latest);
                self.base_version = latest.stamp().to_string();
            }
            None => NO_VERSION.clone_into(&mut self.base_version),
        }
    }

    /// Fills a new form from the uploaded metadata.
    pub(super) fn prefill_from_metadata(&mut self, now: Timestamp) {
        let metadata = self.fields.saml.as_ref().map(|saml| &saml.metadata);
        let parsed = metadata.and_then(|text| uploaded::parse(text, now).ok());
        if let Some(provider) = parsed {
            self.fields.prefill_from(&provider);
        }
    }

    /// Writes uploaded metadata into the definition. It is an error if a SAML definition has none.
    fn apply_metadata(&self, document: &mut Json, now: Timestamp) -> Option<FormError> {
        let text = &self.fields.saml.as_ref()?.metadata;
        if text.is_empty() {
            return needs_metadata(document).then(|| FormError::new("metadata", "metadata"));
        }
        match uploaded::parse(text, now) {
            // Accepting it would send the users to another SP.
            Ok(provider)
                if document["serviceId"] != ""
                    && !uploaded::matches_entity(document, &provider.entity_id) =>
            {
                let id = &provider.entity_id;
                let message = format!("this is the metadata of another service, {id}");
                Some(FormError::for_json_key(uploaded::METADATA_KEY, &message))
            }
            Ok(provider) => {
                uploaded::embed_metadata(document, &provider, text);
                None
            }
            Err(error) => Some(FormError::for_json_key(
                uploaded::METADATA_KEY,
                &error.to_string(),
            )),
        }
    }

    /// Builds the definition and validates it as a node would.
    pub(super) fn validate(&self, now: Timestamp) -> ValidatedDraft {
        let mut document = self.base.clone();
        let (text, mut errors) = match &self.text {
            Some(text) => (text.clone(), Vec::new()),
            None => {
                let metadata_error = self.apply_metadata(&mut document, now);
                let mut errors = self.fields.apply(&mut document);
                if let Some(oidc) = &self.fields.oidc {
                    oidc.assign_credentials(&mut document);
                }
                errors.extend(metadata_error);
                (format!("{document:#}"), errors)
            }
        };
        let definition = StoredDefinition {
            key: self.key.clone(),
            text: Arc::from(text.as_str()),
        };
        let result = definition.parse();
        if self.text.is_some() {
            document = json::parse(&text).map_or(Json::Null, |node| to_json_with_secrets(&node));
        }
        let form_error = |diagnostic: &DefinitionDiagnostic| match self.text {
            Some(_) => FormError::for_raw_json(diagnostic.to_string()),
            // For an SP, `serviceId` comes from the metadata.
            None if self.fields.saml.is_some() && diagnostic.key == "serviceId" => {
                FormError::for_json_key(uploaded::METADATA_KEY, &diagnostic.message)
            }
            None => FormError::for_json_key(&diagnostic.key, &diagnostic.message),
        };
        for error in &result.report.errors {
            let form_error = form_error(error);
            // One message for a field is enough.
            if form_error.field.is_empty()
                || !errors
                    .iter()
                    .any(|existing| existing.field == form_error.field)
            {
                errors.push(form_error);
            }
        }
        let id = result.outline.id.map(|id| id.to_string());
        if errors.is_empty() && id.as_ref() != Some(&self.key) {
            errors.push(FormError::id_mismatch());
        }
        let misleading = result
            .service
            .iter()
            .flat_map(|service| find_warnings(service));
        let misleading = misleading.map(|warning| FormError::for_raw_json(warning.message));
        let warnings = misleading.chain(result.report.warnings.iter().map(form_error));
        ValidatedDraft {
            text,
            document,
            errors,
            warnings: warnings.collect(),
            service: result.service,
        }
    }

    pub(super) fn to_change(&self, text: String) -> DocumentChange {
        let precondition = self
            .base_version
            .parse()
            .map_or(Precondition::Absent, Precondition::Version);
        DocumentChange {
            id: DocumentId::new(SERVICE, self.key.clone()),
            content: Some(text),
            precondition,
        }
    }
}

/// Returns whether a SAML definition has neither metadata nor a metadata location.
pub(super) fn needs_metadata(document: &Json) -> bool {
    let keys = [uploaded::METADATA_KEY, "metadataLocation"];
    keys.iter().all(|key| document[*key].is_null())
}

/// Builds the initial JSON of a new definition.
async fn initial_document(request: &SignedInRequest, key: &str, template: &DraftTemplate) -> Json {
    let id: u64 = key.parse().unwrap_or_default();
    let mut base = match template.copy_of.as_str() {
        "" => match template.kind.as_str() {
            "saml" => Some(uploaded::new_definition(id)),
            "oidc" => Some(connect::new_definition(id)),
            _ => None,
        },
        copy => request.load_definition(copy).await,
    };
    if let Some(Json::Object(members)) = &mut base {
        members.insert("id".to_owned(), json!(id));
        // A copy must not share the credentials of the original.
        for credential in ["clientId", "clientSecret", "clientSecrets"] {
            members.shift_remove(credential);
        }
    }
    base.unwrap_or_else(|| {
        json!({
            "@class": "org.apereo.cas.services.CasRegisteredService",
            "serviceId": "",
            "name": "",
            "id": id,
            "evaluationOrder": DEFAULT_EVALUATION_ORDER,
        })
    })
}

/// Returns the chosen attributes, and other known attributes as suggestions.
pub(super) fn attribute_choices(request: &SignedInRequest, chosen: &[String]) -> Vec<String> {
    let config = request.site.sso.config.load();
    let from_logins = request.session.tgt.principal.attributes.iter();
    let from_logins = from_logins.map(|(name, _)| name.clone());

    let upstreams = config.authn.upstream.0.iter();
    let from_logins =
        from_logins.chain(upstreams.flat_map(|item| item.attributes.values().cloned()));
    let directories = config.authn.ldap.0.iter();
    let directories = directories.flat_map(|directory| &directory.attributes);
    let directories = directories.map(|name| name.rsplit(':').next().unwrap_or(name).to_owned());
    let snapshot = request.site.sso.services.snapshot();
    let valid = snapshot
        .iter()
        .filter(|item| item.status == DefinitionStatus::Valid);
    let released = valid.flat_map(|service| &service.release.policies);
    let released = released.filter_map(|policy| match &policy.selection {
        AttributeSelection::Allowed(names) => Some(names.clone()),
        _ => None,
    });
    let candidates: BTreeSet<String> = from_logins
        .chain(directories)
        .chain(released.flatten())
        .collect();
    let suggestions = candidates.into_iter().filter(|name| !chosen.contains(name));
    let mut choices: Vec<String> = chosen.to_vec();
    choices.extend(suggestions.take(MAX_ATTRIBUTE_CHOICES.saturating_sub(chosen.len())));
    choices.sort_by_key(|name| name.to_lowercase());
    choices
}
