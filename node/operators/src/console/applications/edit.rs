//! `/console/applications/ID` and `/console/applications/new`: the form of one application, and its text for experts.

use std::sync::Arc;

use axum::extract::Path;
use axum::response::Response;
use castor_documents::Version;
use http::StatusCode;
use minijinja::value::Serde;
use minijinja::{Value, context};
use serde_json::Value as Json;

use super::PATH;
use super::differences::between;
use super::draft::{self, Began, Draft, Judged, attributes, needs_metadata};
use super::factor;
use super::fields::{Fields, Mistake};
use super::oidc;
use super::saml;
use super::trial::{self, Trial};
use crate::console::SignedInRequest;
use castor_api::saml::Application;
use castor_cluster::documents::{Change, ChangeRefusal, Saved};
use castor_services::{RegisteredService, uploaded};
use castor_web::pages::ErrorKind;

pub(super) async fn show(Path(id): Path<String>, request: SignedInRequest) -> Response {
    if id == "new" {
        if !request.role.is_admin() || request.site.admin.cluster_documents().is_none() {
            return request.go(PATH);
        }
        let draft = Draft::new(&request).await;
        return page(&request, draft, Shown::default()).await;
    }
    let snapshot = request.site.sso.services.snapshot();
    let number = id.parse::<i64>().ok();
    if let Some(file) = number.and_then(|id| snapshot.file_of(id)) {
        return in_file(&request, &id, file).await;
    }
    match request.versions(&id).last() {
        Some(latest) if latest.content().is_some() => {
            page(&request, Draft::of(latest), Shown::default()).await
        }
        Some(_) => request.go(&format!("{PATH}/{id}/history")),
        None => request.context().error(ErrorKind::Missing),
    }
}

/// A definition in a file: nobody can change it here.
async fn in_file(request: &SignedInRequest, id: &str, file: &std::path::Path) -> Response {
    let base = request.source(id).await.unwrap_or_default();
    let draft = Draft {
        key: id.to_owned(),
        seen: String::new(),
        began: Began::default(),
        fields: Fields::of(&base),
        base,
        text: None,
    };
    let shown = Shown {
        file: Some(file.display().to_string()),
        ..Shown::default()
    };
    page(request, draft, shown).await
}

/// What a page shows beside the draft.
#[derive(Default)]
struct Shown {
    status: StatusCode,
    file: Option<String>,
    /// What this node reads in it, if that is known already.
    judged: Option<Judged>,
    /// Whether its mistakes are shown: those of an empty form are no surprise.
    is_sent: bool,
    conflict: Option<Value>,
    trial: Trial,
    /// The text that says that the application is connected now. Its secret is shown this once.
    connected: Option<&'static str>,
}

/// Reads a draft as a node would, and looks whether its SAML application has a definition already: nobody could tell which
/// of the two counts.
fn judge(request: &SignedInRequest, draft: &Draft) -> Judged {
    let mut judged = draft.judge(request.today());
    let metadata = judged.document[uploaded::METADATA].as_str();
    let Some(id) = metadata.and_then(|text| uploaded::entity_id(text).ok()) else {
        return judged;
    };
    let snapshot = request.site.sso.services.snapshot();
    let mut others = snapshot.iter();
    let twin = others
        .find(|other| other.id.to_string() != draft.key && uploaded::is_for(&other.document, &id));
    if let Some(twin) = twin {
        let says = format!(
            "{} has this entity id already: replace the metadata there",
            twin.name
        );
        judged
            .mistakes
            .push(Mistake::of_key(uploaded::METADATA, &says));
    }
    let key: Option<i64> = draft.key.parse().ok();
    let loses = |one: &Application| {
        let mut own = one.definitions.iter().flatten();
        let other = one.entity_id.as_deref().filter(|other| *other != id);
        own.any(|own| Some(*own) == key)
            && other.is_some_and(|other| uploaded::covers(&draft.base, other))
    };
    if !draft.base["metadataLocation"].is_null()
        && request.site.admin.saml_applications().iter().any(loses)
    {
        let says = "other services get their metadata from this definition: add this one as a new \
             service";
        judged
            .mistakes
            .push(Mistake::of_key(uploaded::METADATA, says));
    }
    judged
}

async fn page(request: &SignedInRequest, draft: Draft, shown: Shown) -> Response {
    let mut judged = shown.judged.unwrap_or_else(|| judge(request, &draft));
    let missing = oidc::missing_claims(request, &draft.fields);
    judged.warnings.extend(missing.await);
    let is_saml = draft.fields.saml.is_some();
    let provider = judged.document[uploaded::METADATA].as_str();
    let provider = provider.filter(|_| is_saml);
    let provider = provider.and_then(|text| uploaded::read(text, request.today()).ok());
    let is_in_file = shown.file.is_some();
    let (trial, behind) = tried(request, &shown.trial, judged.service.as_ref(), is_in_file).await;
    let is_new = draft.seen == "none";
    let latest = request.versions(&draft.key).pop();
    let may_see = request.role.is_admin() && shown.file.is_none();
    let text = match &draft.text {
        Some(text) => text.clone(),
        None if may_see => format!("{:#}", judged.document),
        None => format!("{:#}", trial::harmless(&judged.document)),
    };
    let (mistakes, warnings) = match shown.is_sent || !is_new {
        true => (judged.mistakes, judged.warnings),
        false => (Vec::new(), Vec::new()),
    };
    request.page_as(
        shown.status,
        "application.html",
        context! {
            id => draft.key.as_str(),
            seen => draft.seen.as_str(),
            copy => draft.began.copy.as_str(),
            kind => draft.began.kind.as_str(),
            saml => is_saml.then(|| saml::about(provider.as_ref())),
            metadata => (is_saml && !is_new).then(|| saml::state(request, &draft.key, provider.as_ref())),
            needs_metadata => is_saml && draft.text.is_none() && needs_metadata(&judged.document),
            oidc => draft.fields.oidc.is_some().then(|| {
                oidc::about(request, judged.service.as_deref(), shown.connected.is_some())
            }),
            connected => shown.connected,
            attributes => attributes(request, &draft.fields.attributes),
            fields => Value::from(Serde(&draft.fields)),
            factors => factor::offered(request.context().has_duo(), &draft.fields.factor),
            is_text => draft.text.is_some(),
            text,
            mistakes => Value::from(Serde(&mistakes)),
            warnings => Value::from(Serde(&warnings)),
            behind,
            trial,
            conflict => shown.conflict,
            is_new,
            is_closed => !is_new && Fields::of(&draft.base).is_closed(),
            server => server(request),
            may_edit => may_see && request.site.admin.cluster_documents().is_some(),
            file => shown.file,
            changed => latest.map(|latest| context! { by => latest.by(), when => latest.stamp().ms }),
        },
    )
}

/// The result of a trial with this definition, and the definition that is tried before it.
async fn tried(
    request: &SignedInRequest,
    trial: &Trial,
    service: Option<&Arc<RegisteredService>>,
    is_in_force: bool,
) -> (Value, Option<Value>) {
    let Some(service) = service else {
        return (trial.typed(), None);
    };
    let snapshot = request.site.sso.services.snapshot();
    let snapshot = match is_in_force {
        true => snapshot,
        false => Arc::new(snapshot.with(Arc::clone(service))),
    };
    let behind = trial::beside(&snapshot, service);
    (trial.run(request, snapshot, service.protocol).await, behind)
}

/// The address of Castor that the application needs.
fn server(request: &SignedInRequest) -> String {
    let config = request.site.sso.config.load();
    let host = request.head.headers.get(http::header::HOST);
    let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
    match &config.http.public_url {
        Some(url) => url.0.trim_end_matches('/').to_owned(),
        None => format!("https://{host}{}", request.site.sso.prefix()),
    }
}

/// `POST /console/applications/save`: saves a definition, or only tries it.
pub(super) async fn save(request: SignedInRequest) -> Response {
    let Some(draft) = Draft::sent(&request).await else {
        return request.context().error(ErrorKind::Request);
    };
    if let Ok(Some("read")) = request.form.one("do") {
        return begin(&request, draft).await;
    }
    let mut trial = Trial::of(&request.form);
    let judged = judge(&request, &draft);
    // The enter key sends no button. It tries what is in the fields for trying, and saves otherwise.
    let is_trial = match request.form.one("do") {
        Ok(Some("save")) => false,
        Ok(Some("try")) => true,
        _ => trial.is_wanted(),
    };
    if is_trial {
        let metadata = judged.document[uploaded::METADATA].as_str();
        let entity_id = metadata.and_then(|text| uploaded::entity_id(text).ok());
        let client_id = judged.document["clientId"].as_str().map(str::to_owned);
        let name = entity_id.or(client_id);
        trial.at(name.as_ref().unwrap_or(&draft.fields.address));
    }
    let mut shown = Shown {
        is_sent: true,
        trial,
        ..Shown::default()
    };
    if is_trial || !judged.mistakes.is_empty() {
        if !is_trial {
            shown.status = StatusCode::BAD_REQUEST;
        }
        shown.judged = Some(judged);
        return page(&request, draft, shown).await;
    }
    let change = draft.change(judged.text.clone());
    let is_new_client = draft.fields.oidc.is_some() && draft.seen == "none";
    match request.put(vec![change]).await {
        Ok(saved) if is_new_client => connected(&request, &saved).await,
        Ok(saved) => request.done(
            &format!("{PATH}/{}", draft.key),
            result(&saved),
            &[(
                "name",
                judged.document["name"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned(),
            )],
        ),
        Err(refused) => not_saved(&request, draft, judged, &refused, shown).await,
    }
}

/// The page of an application that is new, with what to type into it.
async fn connected(request: &SignedInRequest, saved: &Saved) -> Response {
    let Some(version) = saved.versions.first() else {
        return request.go(PATH);
    };
    let shown = Shown {
        connected: Some(result(saved)),
        ..Shown::default()
    };
    page(request, Draft::of(version), shown).await
}

/// The form of a SAML application, filled with what its metadata says.
async fn begin(request: &SignedInRequest, mut draft: Draft) -> Response {
    let now = request.today();
    draft.begin_with_metadata(now);
    let mut judged = judge(request, &draft);
    // Nobody has seen the other fields yet.
    judged.mistakes.retain(|one| one.field == "metadata");
    let status = match judged.mistakes.is_empty() {
        true => StatusCode::OK,
        false => StatusCode::BAD_REQUEST,
    };
    let shown = Shown {
        status,
        is_sent: true,
        judged: Some(judged),
        ..Shown::default()
    };
    page(request, draft, shown).await
}

/// The page again, with the reason and everything that was typed.
async fn not_saved(
    request: &SignedInRequest,
    mut draft: Draft,
    mut judged: Judged,
    refused: &ChangeRefusal,
    mut shown: Shown,
) -> Response {
    let latest = match refused {
        ChangeRefusal::Overtaken(latest) => Some(Version::clone(latest)),
        ChangeRefusal::Gone => request.versions(&draft.key).pop(),
        refused => {
            shown.status = StatusCode::SERVICE_UNAVAILABLE;
            judged.mistakes = vec![Mistake::refused(refused.to_string())];
            shown.judged = Some(judged);
            return page(request, draft, shown).await;
        }
    };
    shown.status = StatusCode::CONFLICT;
    let before = draft.base.clone();
    draft.rebase(latest.as_ref());
    let yours = draft.judge(request.today()).document;
    shown.conflict = Some(conflict(&before, latest.as_ref(), &yours));
    page(request, draft, shown).await
}

/// What somebody else has changed, and what saving all the same would change.
fn conflict(before: &Json, other: Option<&Version>, yours: &Json) -> Value {
    let theirs = other.map(draft::document).unwrap_or_default();
    let is_gone = other.is_none_or(|other| other.content().is_none());
    let differences = |from: &Json, to: &Json| {
        Value::from(Serde(between(&trial::harmless(from), &trial::harmless(to))))
    };
    context! {
        by => other.map(Version::by),
        when => other.map(|other| other.stamp().ms),
        is_gone,
        theirs => (!is_gone).then(|| differences(before, &theirs)),
        yours => (!is_gone).then(|| differences(&theirs, yours)),
    }
}

/// The text that says where a change has arrived, and whether the application is closed now.
pub(super) fn result(saved: &Saved) -> &'static str {
    let is_closed = |version: &Version| Fields::of(&draft::document(version)).is_closed();
    match (saved.nodes.is_empty(), saved.missing.is_empty()) {
        (true, false) => "application_saved_here",
        (false, false) => "application_saved_partly",
        (_, true) if saved.versions.iter().any(is_closed) => "application_closed",
        (_, true) => "application_saved",
    }
}

impl SignedInRequest {
    /// Makes changes in the name of the person, and waits until this node uses them.
    pub(in crate::console) async fn put(
        &self,
        changes: Vec<Change>,
    ) -> Result<Saved, ChangeRefusal> {
        let (admin, actor) = (self.site.admin.clone(), self.actor());
        let Some(documents) = admin.cluster_documents().cloned() else {
            return Err(ChangeRefusal::NotReady);
        };
        // In a task of its own: the record must have the change even if the browser has gone.
        let changing = tokio::spawn(async move { admin.change(&documents, &actor, changes).await });
        let saved = changing.await;
        saved.map_err(|error| ChangeRefusal::Wrong(error.to_string()))?
    }
}
