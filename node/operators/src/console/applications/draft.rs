//! A definition while somebody works on it. The form names what it was made from, so no node keeps anything.

use std::collections::BTreeSet;
use std::sync::Arc;

use castor_documents::{Id, Version};
use jiff::Timestamp;
use serde_json::{Value as Json, json};

use super::fields::{Fields, Mistake};
use crate::console::SignedInRequest;
use castor_cluster::documents::{Change, SERVICE, Seen};
use castor_services::definition::{Finding, Standing, whole};
use castor_services::file::document_of;
use castor_services::release::Choice;
use castor_services::stored::StoredDefinition;
use castor_services::{RegisteredService, connect, json, uploaded};
use castor_util::clock;
use castor_web::form::Form;

/// Most attributes that can be ticked; others can be typed.
const ATTRIBUTES: usize = 60;
/// The order of a new definition: before those for all addresses, which have high numbers.
const ORDER: i32 = 100;
/// Says that the author saw no definition with this id.
const NOTHING: &str = "none";

/// A definition on a page.
pub(super) struct Draft {
    /// The id, as text.
    pub(super) key: String,
    /// The version that it was made from, or `none`.
    pub(super) seen: String,
    /// What a new definition began as.
    pub(super) began: Began,
    /// What it was made from.
    pub(super) base: Json,
    /// The fields as typed.
    pub(super) fields: Fields,
    /// The text as typed, by people who write the definition themselves.
    pub(super) text: Option<String>,
}

/// What a new definition begins as.
#[derive(Clone, Debug, Default)]
pub(super) struct Began {
    /// The id of the definition that it is a copy of, or nothing.
    pub(super) copy: String,
    /// `saml`, `oidc`, or nothing for an application that speaks CAS.
    pub(super) kind: String,
}

impl Began {
    /// Reads the parameters `copy` and `kind`.
    pub(super) fn of(form: &Form) -> Self {
        let given = |name| form.one(name).ok().flatten().unwrap_or_default().to_owned();
        Self {
            copy: given("copy"),
            kind: given("kind"),
        }
    }
}

/// A definition as it would be saved.
pub(super) struct Judged {
    pub(super) text: String,
    pub(super) document: Json,
    pub(super) mistakes: Vec<Mistake>,
    /// What its author should know.
    pub(super) warnings: Vec<Mistake>,
    /// As a node reads it; its standing says whether it is good.
    pub(super) service: Option<Arc<RegisteredService>>,
}

/// What a version says, or null.
pub(super) fn document(version: &Version) -> Json {
    let content = version.content().unwrap_or_default();
    json::parse(content)
        .map(|node| whole(&node))
        .unwrap_or_default()
}

impl SignedInRequest {
    /// The date, for metadata that ends.
    pub(super) fn today(&self) -> Timestamp {
        clock::timestamp(self.site.sso.replica.date_now())
    }

    /// The versions of a stored definition, the latest last.
    pub(super) fn versions(&self, key: &str) -> Vec<Version> {
        let Some(documents) = self.site.admin.cluster_documents() else {
            return Vec::new();
        };
        documents
            .versions()
            .read()
            .history(&Id::new(SERVICE, key))
            .to_vec()
    }

    /// The definition with this id as its author wrote it, from a file or from the cluster.
    pub(super) async fn source(&self, key: &str) -> Option<Json> {
        let snapshot = self.site.sso.services.snapshot();
        let file = key.parse().ok().and_then(|id| snapshot.file_of(id));
        if let Some(file) = file.map(std::path::Path::to_owned) {
            let reading = tokio::task::spawn_blocking(move || document_of(&file));
            return reading.await.ok()?.ok();
        }
        let latest = self.versions(key).pop()?;
        latest.content().is_some().then(|| document(&latest))
    }
}

impl Draft {
    /// A new definition.
    pub(super) async fn new(request: &SignedInRequest) -> Self {
        let key = request.site.sso.replica.date_now().to_string();
        let began = Began::of(&request.query);
        let base = begun(request, &key, &began).await;
        Self {
            fields: Fields::of(&base),
            key,
            seen: NOTHING.to_owned(),
            began,
            base,
            text: None,
        }
    }

    /// The latest version of a stored definition.
    pub(super) fn of(version: &Version) -> Self {
        let base = document(version);
        Self {
            key: version.id().key.clone(),
            seen: version.stamp().to_string(),
            began: Began::default(),
            fields: Fields::of(&base),
            base,
            text: None,
        }
    }

    /// What somebody sent.
    pub(super) async fn sent(request: &SignedInRequest) -> Option<Self> {
        let given = |name| request.form.one(name).ok().flatten().unwrap_or_default();
        let (key, seen, began) = (given("id"), given("seen"), Began::of(&request.form));
        // Ids are numbers, and this one becomes part of an address.
        key.parse::<u64>().ok()?;
        let base = if seen == NOTHING {
            begun(request, key, &began).await
        } else {
            let versions = request.versions(key);
            let was_seen = |version: &&Version| version.stamp().to_string() == seen;
            document(versions.iter().find(was_seen).or(versions.last())?)
        };
        let text = request.form.one("text").ok().flatten();
        Some(Self {
            fields: Fields::of(&base).typed(&request.form),
            key: key.to_owned(),
            seen: seen.to_owned(),
            began,
            base,
            text: text.map(|text| text.replace("\r\n", "\n")),
        })
    }

    /// Continues with what somebody else has saved meanwhile. What was typed stays.
    pub(super) fn rebase(&mut self, latest: Option<&Version>) {
        match latest.filter(|latest| latest.content().is_some()) {
            Some(latest) => {
                self.base = document(latest);
                self.seen = latest.stamp().to_string();
            }
            None => NOTHING.clone_into(&mut self.seen),
        }
    }

    /// Fills a new form with what the metadata in it says.
    pub(super) fn begin_with_metadata(&mut self, now: Timestamp) {
        let metadata = self.fields.saml.as_ref().map(|saml| &saml.metadata);
        let read = metadata.and_then(|text| uploaded::read(text, now).ok());
        if let Some(provider) = read {
            self.fields.begin_with(&provider);
        }
    }

    /// Puts metadata that somebody has given into the definition. One for a SAML application needs some.
    fn take_metadata(&self, document: &mut Json, now: Timestamp) -> Option<Mistake> {
        let text = &self.fields.saml.as_ref()?.metadata;
        if text.is_empty() {
            return needs_metadata(document).then(|| Mistake::of("metadata", "metadata"));
        }
        match uploaded::read(text, now) {
            // Its users would be sent to another application.
            Ok(provider)
                if document["serviceId"] != ""
                    && !uploaded::covers(document, &provider.entity_id) =>
            {
                let id = &provider.entity_id;
                let says = format!("this is the metadata of another service, {id}");
                Some(Mistake::of_key(uploaded::METADATA, &says))
            }
            Ok(provider) => {
                uploaded::put(document, &provider, text);
                None
            }
            Err(error) => Some(Mistake::of_key(uploaded::METADATA, &error.to_string())),
        }
    }

    /// Reads it as a node would.
    pub(super) fn judge(&self, now: Timestamp) -> Judged {
        let mut document = self.base.clone();
        let (text, mut mistakes) = match &self.text {
            Some(text) => (text.clone(), Vec::new()),
            None => {
                let mistake = self.take_metadata(&mut document, now);
                let mut mistakes = self.fields.apply(&mut document);
                if let Some(oidc) = &self.fields.oidc {
                    oidc.identify(&mut document);
                }
                mistakes.extend(mistake);
                (format!("{document:#}"), mistakes)
            }
        };
        let definition = StoredDefinition {
            key: self.key.clone(),
            text: Arc::from(text.as_str()),
        };
        let examined = definition.examine();
        if self.text.is_some() {
            document = json::parse(&text).map_or(Json::Null, |node| whole(&node));
        }
        let told = |finding: &Finding| match self.text {
            Some(_) => Mistake::written(finding.to_string()),
            // Metadata says for which SAML application it is.
            None if self.fields.saml.is_some() && finding.key == "serviceId" => {
                Mistake::of_key(uploaded::METADATA, &finding.says)
            }
            None => Mistake::of_key(&finding.key, &finding.says),
        };
        for error in &examined.report.errors {
            let told = told(error);
            // One message for a field is enough.
            if told.field.is_empty() || !mistakes.iter().any(|one| one.field == told.field) {
                mistakes.push(told);
            }
        }
        let id = examined.outline.id.map(|id| id.to_string());
        if mistakes.is_empty() && id.as_ref() != Some(&self.key) {
            mistakes.push(Mistake::id());
        }
        let warnings = examined.report.warnings.iter().map(told);
        Judged {
            text,
            document,
            mistakes,
            warnings: warnings.collect(),
            service: examined.service,
        }
    }

    /// The wanted change.
    pub(super) fn change(&self, text: String) -> Change {
        let seen = self.seen.parse().map_or(Seen::Nothing, Seen::Version);
        Change {
            id: Id::new(SERVICE, self.key.clone()),
            content: Some(text),
            seen,
        }
    }
}

/// Whether a definition for a SAML application does not say yet where its metadata is.
pub(super) fn needs_metadata(document: &Json) -> bool {
    let places = [uploaded::METADATA, "metadataLocation"];
    places.iter().all(|place| document[*place].is_null())
}

/// What a new definition begins with.
async fn begun(request: &SignedInRequest, key: &str, began: &Began) -> Json {
    let id: u64 = key.parse().unwrap_or_default();
    let mut base = match began.copy.as_str() {
        "" => match began.kind.as_str() {
            "saml" => Some(uploaded::begin(id)),
            "oidc" => Some(connect::begin(id)),
            _ => None,
        },
        copy => request.source(copy).await,
    };
    if let Some(Json::Object(members)) = &mut base {
        members.insert("id".to_owned(), json!(id));
        // Each application has its own.
        for own in ["clientId", "clientSecret", "clientSecrets"] {
            members.shift_remove(own);
        }
    }
    base.unwrap_or_else(|| {
        json!({
            "@class": "org.apereo.cas.services.CasRegisteredService",
            "serviceId": "",
            "name": "",
            "id": id,
            "evaluationOrder": ORDER,
        })
    })
}

/// The attributes that Castor has heard of, and those that are chosen.
pub(super) fn attributes(request: &SignedInRequest, chosen: &[String]) -> Vec<String> {
    let config = request.site.sso.config.load();
    let own = request.session.tgt.principal.attributes.iter();
    let own = own.map(|(name, _)| name.clone());

    let upstreams = config.authn.upstream.0.iter();
    let own = own.chain(upstreams.flat_map(|one| one.attributes.values().cloned()));
    let directories = config.authn.ldap.0.iter();
    let directories = directories.flat_map(|directory| &directory.attributes);
    let directories = directories.map(|name| name.rsplit(':').next().unwrap_or(name).to_owned());
    let snapshot = request.site.sso.services.snapshot();
    let good = snapshot.iter().filter(|one| one.standing == Standing::Good);
    let others = good.flat_map(|service| &service.release.policies);
    let others = others.filter_map(|policy| match &policy.choice {
        Choice::Allowed(names) => Some(names.clone()),
        _ => None,
    });
    let known: BTreeSet<String> = own.chain(directories).chain(others.flatten()).collect();
    let more = known.into_iter().filter(|name| !chosen.contains(name));
    let mut all: Vec<String> = chosen.to_vec();
    all.extend(more.take(ATTRIBUTES.saturating_sub(chosen.len())));
    all.sort_by_key(|name| name.to_lowercase());
    all
}
