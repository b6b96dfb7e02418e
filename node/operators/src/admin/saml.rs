//! The endpoints for the SAML identity provider: its keys, and the applications that this node knows.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use castor_documents::Id;
use castor_proto::ticket::Principal;
use castor_saml::keys::Certificate;
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::refusal;
use super::documents::refused;
use castor_api::saml::{Changed, Key, Report, SamlTrial};
use castor_cluster::documents::saml_key::{KeyState, StoredKey};
use castor_cluster::documents::{Change, Documents, SAML_KEY, Seen};
use castor_metadata::Unknown;
use castor_ops::audit::Action;
use castor_services::RegisteredService;
use castor_services::registry::Snapshot;
use castor_user::User;
use castor_user::attributes::Attributes;

/// Says which SAML applications this node knows.
pub type SamlReport = Arc<dyn Fn() -> Report + Send + Sync>;

/// Says what a SAML application with this definition would be told of a person; `None` if it would get no response. Blocking.
pub type RunSamlTrial = Arc<
    dyn Fn(&Arc<RegisteredService>, &str, &User) -> Result<Option<SamlTrial>, Unknown>
        + Send
        + Sync,
>;

/// Somebody at a SAML application.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TrialRequest {
    /// The entity id.
    application: String,
    user: String,
    attributes: Attributes,
}

/// A key with its certificate, both as PEM text.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewKey {
    certificate: String,
    private_key: String,
}

/// Selects a key.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Named {
    id: String,
}

/// The keys that this node can open, by their ids.
fn keys(documents: &Documents) -> Vec<(String, StoredKey)> {
    let stored = documents.versions().read();
    let versions: Vec<_> = stored.of_kind(SAML_KEY).cloned().collect();
    drop(stored);
    let read = |version: castor_documents::Version| {
        let text = documents.plain(&version).ok()??;
        Some((version.id().key.clone(), StoredKey::read(&text).ok()?.0))
    };
    versions.into_iter().filter_map(read).collect()
}

/// `GET /admin/v1/saml`
pub(super) async fn show(State(admin): State<Admin>) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents,
        Err(refusal) => return *refusal,
    };
    let shown = |(id, key): (String, StoredKey)| {
        let certificate = key.credential().ok()?.certificate().clone();
        Some(Key {
            id,
            state: key.state,
            kind: format!("{:?}", certificate.kind()).to_uppercase(),
            ends: certificate.not_after().to_string(),
            fingerprint: certificate.fingerprint(),
        })
    };
    let keys = keys(documents).into_iter().filter_map(shown).collect();
    let report = admin.saml.as_ref().map(|report| report());
    let mut answer = Report {
        keys,
        ..report.unwrap_or_default()
    };
    for one in &mut answer.applications {
        let definitions = one.definitions.iter().flatten();
        let services = definitions.map(|id| admin.services.by_id(*id));
        let names = services.map(|service| Some(service?.name.clone()));
        one.names = names.collect();
    }
    Json(answer).into_response()
}

/// `POST /admin/v1/saml/keys`: adds a key. The first one signs at once.
pub(super) async fn add(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(new): Json<NewKey>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(refusal) => return *refusal,
    };
    let is_first = keys(&documents).is_empty();
    let key = StoredKey {
        state: if is_first {
            KeyState::Active
        } else {
            KeyState::Published
        },
        certificate: new.certificate,
        private_key: new.private_key,
    };
    let id = match key.credential() {
        Ok(credential) => credential
            .certificate()
            .fingerprint()
            .chars()
            .take(16)
            .collect(),
        Err(error) => return refusal(StatusCode::BAD_REQUEST, error.to_string()),
    };
    let saved = [(id, Some(key))];
    admin
        .save_keys(&documents, actor, saved.into(), Seen::Nothing)
        .await
}

/// `POST /admin/v1/saml/keys/activate`: signs with this key from now on. The former one stays published.
pub(super) async fn activate(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(named): Json<Named>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(refusal) => return *refusal,
    };
    let mut keys = keys(&documents);
    if !keys.iter().any(|(id, _)| *id == named.id) {
        return no_such_key(&named.id);
    }
    for (id, key) in &mut keys {
        key.state = match *id == named.id {
            true => KeyState::Active,
            false => KeyState::Published,
        };
    }
    let saved = keys.into_iter().map(|(id, key)| (id, Some(key)));
    admin
        .save_keys(&documents, actor, saved.collect(), Seen::Any)
        .await
}

/// `POST /admin/v1/saml/keys/retire`: removes a key that does not sign any more.
pub(super) async fn retire(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(named): Json<Named>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(refusal) => return *refusal,
    };
    let (gone, left): (Vec<_>, Vec<_>) = keys(&documents)
        .into_iter()
        .partition(|(id, _)| *id == named.id);
    match gone.first() {
        None => return no_such_key(&named.id),
        Some((_, key)) if key.state == KeyState::Active => {
            return refusal(
                StatusCode::CONFLICT,
                "this is the signing key: activate another one first, and wait until all SPs have \
                 it",
            );
        }
        Some(_) => {}
    }
    if let Some(name) = admin.application_without(&gone, &left) {
        let says = format!(
            "this key still signs for {name}: remove signingCredentialFingerprint or signingKeyAlgorithm from its \
             definition first"
        );
        return refusal(StatusCode::CONFLICT, says);
    }
    let saved = vec![(named.id, None)];
    admin.save_keys(&documents, actor, saved, Seen::Any).await
}

/// `POST /admin/v1/saml/trial`: what an application would be told of a person. Changes nothing.
pub(super) async fn try_visit(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(visit): Json<TrialRequest>,
) -> Response {
    let TrialRequest {
        application,
        user: id,
        attributes,
    } = visit;
    admin.record(
        &actor,
        Action::AttributesShown,
        format!("{id} for {application}"),
    );
    let person = User::decode(Principal { id, attributes });
    let trying = tokio::task::spawn_blocking(move || {
        let snapshot = admin.services.snapshot();
        admin.saml_trial(&snapshot, &application, &person)
    });
    // There is none if the application is not set up.
    let told = trying.await.ok().flatten();
    Json(told.unwrap_or_default()).into_response()
}

fn no_such_key(id: &str) -> Response {
    let says = format!("there is no key {id}; `castor saml list` shows them");
    refusal(StatusCode::NOT_FOUND, says)
}

impl Admin {
    /// What a SAML application would be told of a person, by the first definition whose metadata has it. `None` if none
    /// has, or the identity provider is not set up. Blocking.
    pub(crate) fn saml_trial(
        &self,
        snapshot: &Snapshot,
        entity_id: &str,
        person: &User,
    ) -> Option<SamlTrial> {
        let trial = self.saml_trial.as_ref()?;
        let mut passed_over = Vec::new();
        loop {
            let service = snapshot.service_provider(entity_id, &passed_over).ok()?;
            match trial(service, entity_id, person) {
                Ok(told) => {
                    return Some(SamlTrial {
                        passed_over,
                        ..told?
                    });
                }
                Err(unknown) if unknown.tries_next(service) => passed_over.push(service.id),
                Err(_) => return None,
            }
        }
    }

    /// The name of an application whose definition wants one of the keys that go, and none of those that are left.
    fn application_without(
        &self,
        gone: &[(String, StoredKey)],
        left: &[(String, StoredKey)],
    ) -> Option<String> {
        let certificates = |keys: &[(String, StoredKey)]| {
            let read = keys.iter().filter_map(|(_, key)| key.credential().ok());
            read.map(|key| key.certificate().clone())
                .collect::<Vec<_>>()
        };
        let (gone, left) = (certificates(gone), certificates(left));
        let services = self.services.snapshot();
        let found = services.iter().find(|service| {
            let signing = service.saml.as_ref().map(|terms| &terms.signing);
            let takes = |keys: &[Certificate]| {
                signing.is_some_and(|signing| keys.iter().any(|key| signing.takes(key)))
            };
            takes(&gone) && !takes(&left)
        });
        found.map(|service| service.name.clone())
    }

    async fn save_keys(
        self,
        documents: &Documents,
        actor: Actor,
        keys: Vec<(String, Option<StoredKey>)>,
        seen: Seen,
    ) -> Response {
        let ids = keys.iter().map(|(id, _)| id.clone()).collect();
        let texts = keys
            .into_iter()
            .map(|(id, key)| (id, key.map(|key| key.to_text())));
        let kind = (SAML_KEY, Action::SamlKeyChanged);
        match self
            .save_signing_keys(documents, &actor, kind, texts, &seen)
            .await
        {
            Ok(()) => Json(Changed { keys: ids }).into_response(),
            Err(refusal) => *refusal,
        }
    }

    /// Saves or removes keys that sign for a protocol, and records each.
    pub(super) async fn save_signing_keys(
        &self,
        documents: &Documents,
        actor: &Actor,
        (kind, action): (&str, Action),
        keys: impl Iterator<Item = (String, Option<String>)>,
        seen: &Seen,
    ) -> Result<(), Box<Response>> {
        let changes = keys.map(|(id, content)| Change {
            id: Id::new(kind, id),
            content,
            seen: seen.clone(),
        });
        let saved = documents.change(changes.collect(), &actor.name).await;
        for version in &saved.map_err(|error| refused(&error))?.versions {
            let what = format!("{}, version {}", version.id().key, version.stamp());
            self.record(actor, action, what);
        }
        // The response lists the stored keys, which is right while they are loaded, too.
        documents.wait_until_applied().await.ok();
        Ok(())
    }
}
