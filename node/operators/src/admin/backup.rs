//! The endpoints behind `castor backup`: they hand out, and take back, all documents of the cluster.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use castor_documents::{Id, Version};
use castor_proto::seal::{KeyRing, KeyRole};
use http::StatusCode;
use serde::Deserialize;
use serde::de::IgnoredAny;
use zeroize::Zeroizing;

use super::Admin;
use super::access::Actor;
use super::api::refusal;
use super::documents::{answer, refused};
use castor_api::backup::Backup;
use castor_cluster::documents::name_ids::NAME_IDS;
use castor_cluster::documents::saml_key::{KeyState, StoredKey};
use castor_cluster::documents::{
    CONSENT, Documents, GENERATIONS, Naming, OIDC_KEY, Restore, SAML_KEY, SAML_METADATA,
    SECOND_FACTOR,
};
use castor_ops::audit::Action;
use castor_services::factors::Factor;
use castor_sso::consents::Answers;
use castor_sso::factors::Record;
use castor_sso::factors::kinds;

/// Most bytes of documents in one request.
pub(super) const BYTES_MAX: usize = 256 << 20;

/// Only processes of this machine get keys, or replace everything.
fn is_remote(actor: &Actor) -> Option<Response> {
    let says = "only the Unix socket ops.admin_socket makes and restores backups";
    actor.client.map(|_| refusal(StatusCode::FORBIDDEN, says))
}

/// `GET /admin/v1/backup`: all versions of all documents, and the keys of the cluster.
pub(super) async fn create(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    if let Some(refusal) = is_remote(&actor) {
        return refusal;
    }
    let documents = match admin.documents() {
        Ok(documents) => documents,
        Err(refusal) => return *refusal,
    };
    let ring = admin.handle.keyring();
    // The backup has the keys that a key file has, without the older ones.
    let is_old = |id| ring.get(id).is_none_or(|key| key.role() == KeyRole::Old);
    if let Err(error) = documents.wrap_anew(&ring, is_old).await {
        return refused(&error);
    }
    let stored = documents.versions().read();
    let versions: Vec<String> = stored
        .iter()
        .map(|version| version.text().to_owned())
        .collect();
    drop(stored);
    admin.record(
        &actor,
        Action::BackupCreated,
        format!("{} versions", versions.len()),
    );
    Json(Backup {
        cluster: admin.config.load().cluster.name.clone(),
        when: admin.handle.date_now(),
        versions,
        ring: ring.format().as_str().to_owned(),
    })
    .into_response()
}

#[derive(Deserialize)]
pub(super) struct Given {
    versions: Vec<String>,
    /// The key ring of the backup.
    #[serde(default)]
    ring: String,
    #[serde(default)]
    exact: bool,
    /// Whether a backup of another cluster brings its keys and second factors, too.
    #[serde(default)]
    secrets: bool,
}

impl Given {
    fn read(self) -> Result<Restore, String> {
        let versions = self.versions.iter().map(|text| Version::parse(text));
        let versions: Result<Vec<Version>, _> = versions.collect();
        let ring = Zeroizing::new(self.ring);
        let ring = Some(&ring).filter(|ring| !ring.is_empty());
        let ring = ring.map(|ring| KeyRing::parse(ring)).transpose();
        Ok(Restore {
            versions: versions.map_err(|error| error.to_string())?,
            ring: ring.map_err(|error| error.to_string())?.map(Arc::new),
            exact: self.exact,
            secrets: self.secrets,
        })
    }
}

impl Admin {
    /// The documents, and what to do with them, if this client may restore a backup.
    fn restoring(
        &self,
        actor: &Actor,
        given: Given,
    ) -> Result<(Documents, Restore), Box<Response>> {
        if let Some(refusal) = is_remote(actor) {
            return Err(Box::new(refusal));
        }
        let documents = self.documents()?.clone();
        let wrong = |says: String| Box::new(refusal(StatusCode::BAD_REQUEST, says));
        Ok((documents, given.read().map_err(wrong)?))
    }
}

/// `POST /admin/v1/backup/preview`: what a restore would change. Changes nothing.
pub(super) async fn preview(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(given): Json<Given>,
) -> Response {
    let (documents, restore) = match admin.restoring(&actor, given) {
        Ok(restoring) => restoring,
        Err(refusal) => return *refusal,
    };
    match documents.preview(restore, NAMING).await {
        Ok(preview) => Json(preview).into_response(),
        Err(error) => refused(&error),
    }
}

const NAMING: Naming = Naming {
    says: named,
    mark: marked,
};

/// The same with the ids of phones and keys, whose names people choose.
fn marked(id: &Id, plain: &str) -> String {
    let record = serde_json::from_str::<Record>(plain);
    let record = record.ok().filter(|_| id.kind == SECOND_FACTOR);
    let things = record.iter().flat_map(|record| {
        let things = Factor::OWN.into_iter();
        things.flat_map(|factor| kinds::of(factor).things(record))
    });
    let ids: Vec<&str> = things.map(|thing| thing.id).collect();
    format!("{} {}", named(id, plain), ids.join(" "))
}

/// What an operator learns of a document: of a secret whose it is and what it is for, never what proves it.
fn named(id: &Id, plain: &str) -> String {
    match id.kind.as_str() {
        SAML_KEY => saml_key(plain),
        OIDC_KEY => format!("key {} of the OpenID Connect provider", id.key),
        SECOND_FACTOR => second_factors(id, plain),
        CONSENT => consents(plain),
        GENERATIONS => "when services were disabled or deleted".to_owned(),
        NAME_IDS => "persistent NameIDs of users at SAML SPs".to_owned(),
        SAML_METADATA => "fetched SAML metadata".to_owned(),
        _ => plain.to_owned(),
    }
}

fn consents(plain: &str) -> String {
    match Answers::read(plain) {
        Ok(answers) => format!("attribute consents of {}", answers.person),
        Err(_) => "consents that cannot be read".to_owned(),
    }
}

fn saml_key(plain: &str) -> String {
    let Ok((key, credential)) = StoredKey::read(plain) else {
        return "SAML key that cannot be read".to_owned();
    };
    let state = match key.state {
        KeyState::Active => "signs",
        KeyState::Published => "is published",
    };
    let ends = credential.certificate().not_after();
    format!("SAML key that {state}, until {ends}")
}

/// What the documents about second factors have in common, and what only some have.
#[derive(Deserialize)]
struct About {
    person: String,
    /// Only that of a hardware token.
    serial: Option<String>,
    /// Only that of a pass for a day.
    stands_for: Option<IgnoredAny>,
}

fn second_factors(id: &Id, plain: &str) -> String {
    let unread = || "second factors that cannot be read".to_owned();
    let Ok(about) = serde_json::from_str::<About>(plain) else {
        return unread();
    };
    let person = about.person;
    let of_person = if person.is_empty() {
        String::new()
    } else {
        format!(" of {person}")
    };
    if let Some(serial) = about.serial {
        return format!("hardware token {serial}{of_person}");
    }
    if about.stands_for.is_some() {
        return format!("bypass code for today{of_person}");
    }
    if id.key.ends_with("-roles") {
        return format!("roles that IdPs have granted{of_person}");
    }
    if id.key.ends_with("-owner") {
        return format!("owner of the second factors{of_person}");
    }
    let Ok(record) = serde_json::from_str::<Record>(plain) else {
        return unread();
    };
    let things = Factor::OWN.into_iter();
    let things = things.flat_map(|factor| kinds::of(factor).things(&record));
    let names: Vec<&str> = things.map(|thing| thing.name).collect();
    match names.as_slice() {
        [] => format!("wrong codes or recovery codes{of_person}"),
        names => format!("second factors{of_person}: {}", names.join(", ")),
    }
}

/// `POST /admin/v1/backup`: puts the documents of a backup in force.
pub(super) async fn restore(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(given): Json<Given>,
) -> Response {
    let (documents, restore) = match admin.restoring(&actor, given) {
        Ok(restoring) => restoring,
        Err(refusal) => return *refusal,
    };
    // In a task of its own: the record must have the change even if the client has gone.
    let restoring = tokio::spawn(async move {
        let asked = if restore.secrets {
            ", with --secrets"
        } else {
            ""
        };
        let mut saved = documents.restore(restore, &actor.name).await?;
        let what = format!("{} documents changed{asked}", saved.versions.len());
        admin.record(&actor, Action::BackupRestored, what);
        if let Err(loading) = documents.wait_until_applied().await {
            saved.notes.push(loading.to_string());
        }
        Ok(saved)
    });
    match restoring.await {
        Ok(Ok(saved)) => answer(saved.versions.len(), &saved),
        Ok(Err(error)) => refused(&error),
        Err(error) => refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}
