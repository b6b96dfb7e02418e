//! The endpoints for service definitions and settings that the cluster keeps itself.

use std::collections::{BTreeSet, HashSet};

use axum::Json;
use axum::extract::{Extension, Path, State};
use axum::response::{IntoResponse, Response};
use castor_documents::{Id, Version};
use castor_proto::ids::NodeName;
use http::StatusCode;

use super::Admin;
use super::access::Actor;
use super::api::refusal;
use castor_api::documents::{
    Change as ChangeRequest, Changed, Documents as Answer, Judged, Shown, Versions,
};
use castor_cluster::documents::{
    Change, ChangeRefusal, Documents, SERVICE, SETTING, Saved, Seen, shown_version,
};
use castor_ops::audit::Action;
use castor_services::twins::{self, Single};

/// Most documents of one request.
const CHANGES_MAX: usize = 10_000;

/// For more new definitions, searching every stored text for each takes longer than parsing it once.
const FEW_CHANGES: usize = 16;

/// The kind that a path names.
fn kind_of(name: &str) -> Option<&'static str> {
    match name {
        "services" => Some(SERVICE),
        "settings" => Some(SETTING),
        _ => None,
    }
}

impl Admin {
    pub(super) fn documents(&self) -> Result<&Documents, Box<Response>> {
        let missing = || refusal(StatusCode::NOT_FOUND, "this node keeps no documents");
        self.documents.as_ref().ok_or_else(|| Box::new(missing()))
    }

    /// The documents of the cluster, if this node keeps them.
    pub(crate) fn cluster_documents(&self) -> Option<&Documents> {
        self.documents.as_ref()
    }

    /// Makes changes in the name of an operator, and waits until this node uses them.
    ///
    /// # Errors
    /// [`ChangeRefusal`].
    pub(crate) async fn change(
        &self,
        documents: &Documents,
        actor: &Actor,
        changes: Vec<Change>,
    ) -> Result<Saved, ChangeRefusal> {
        let (changes, wanted) = self.without_twins(documents, changes).await?;
        let making = &self.services.making;
        let changed: HashSet<String> = changes.iter().map(|one| one.id.key.clone()).collect();
        making.forget(&changed, &wanted);
        making.begin(&wanted).map_err(ChangeRefusal::Wrong)?;
        let saved = documents.change(changes, &actor.name).await;
        let mut saved = saved.inspect_err(|_| making.end(&wanted))?;
        for version in &saved.versions {
            let Id { kind, key } = version.id();
            let action = match (kind.as_str(), version.content()) {
                (SERVICE, Some(_)) => Action::ServiceSaved,
                (SERVICE, None) => Action::ServiceDeleted,
                _ => Action::SettingChanged,
            };
            self.record(actor, action, format!("{key}, version {}", version.stamp()));
        }
        if let Err(loading) = documents.wait_until_applied().await {
            saved.notes.push(loading.to_string());
        }
        Ok(saved)
    }

    /// The documents, and the changes that a request wants; the refusal is the answer.
    fn wanted(
        &self,
        kind: &str,
        wanted: Vec<ChangeRequest>,
    ) -> Result<(Documents, Vec<Change>), Box<Response>> {
        let kind = kind_of(kind).ok_or_else(|| Box::new(unknown()))?;
        let documents = self.documents()?.clone();
        let changes = changes(kind, wanted);
        let changes = changes.map_err(|says| Box::new(refusal(StatusCode::BAD_REQUEST, says)))?;
        Ok((documents, changes))
    }

    /// Gives the changes back, with their definitions for SAML applications, unless one would have a second definition after
    /// them.
    async fn without_twins(
        &self,
        documents: &Documents,
        changes: Vec<Change>,
    ) -> Result<(Vec<Change>, Vec<Single>), ChangeRefusal> {
        let (admin, kept) = (self.clone(), documents.clone());
        // It may read thousands of definitions.
        let looking = tokio::task::spawn_blocking(move || {
            let (twins, wanted) = admin.twins(&kept, &changes);
            match twins.as_slice() {
                [] => Ok((changes, wanted)),
                twins => Err(ChangeRefusal::Wrong(twins.join("\n"))),
            }
        });
        let failed = |error: tokio::task::JoinError| ChangeRefusal::Wrong(error.to_string());
        looking.await.map_err(failed)?
    }

    /// Says which definitions would be a second one for a SAML application after these changes, and returns all that are for
    /// one.
    fn twins(&self, documents: &Documents, changes: &[Change]) -> (Vec<String>, Vec<Single>) {
        let read = |id: &Id, content: Option<&str>| Single::read(&id.key, content?);
        let changes = changes.iter().filter(|change| change.id.kind == SERVICE);
        let wanted = changes
            .clone()
            .filter_map(|one| read(&one.id, one.content.as_deref()));
        let wanted: Vec<Single> = wanted.collect();
        if wanted.is_empty() {
            return (Vec::new(), wanted);
        }
        let stored: Vec<Version> = documents
            .versions()
            .read()
            .of_kind(SERVICE)
            .cloned()
            .collect();
        let may_be_twin =
            |text: &str| wanted.len() > FEW_CHANGES || wanted.iter().any(|one| one.may_be_in(text));
        let stored = stored
            .iter()
            .filter(|one| one.content().is_some_and(may_be_twin))
            .filter_map(|one| read(one.id(), one.content()));
        let snapshot = self.services.snapshot();
        let files = snapshot
            .iter()
            .filter(|one| snapshot.file_of(one.id).is_some());
        let files = files.filter_map(|service| Single::of_service(service));
        let before: Vec<Single> = stored.chain(files).collect();
        let changed = changes.map(|change| change.id.key.clone()).collect();
        (twins::find(&before, &changed, &wanted), wanted)
    }
}

pub(super) fn refused(error: &ChangeRefusal) -> Response {
    let code = match error {
        ChangeRefusal::NotReady | ChangeRefusal::Older(_) => StatusCode::SERVICE_UNAVAILABLE,
        ChangeRefusal::Overtaken(_) | ChangeRefusal::Gone => StatusCode::CONFLICT,
        ChangeRefusal::Wrong(_) | ChangeRefusal::WrongThere(..) | ChangeRefusal::Invalid(_) => {
            StatusCode::BAD_REQUEST
        }
        ChangeRefusal::Disk(_) => StatusCode::INSUFFICIENT_STORAGE,
    };
    refusal(code, error.to_string())
}

fn shown(version: &Version, lost: Option<&Version>) -> Shown {
    Shown {
        key: version.id().key.clone(),
        overtook: lost.map(|lost| Box::new(shown_version(lost))),
        ..shown_version(version)
    }
}

/// `GET /admin/v1/documents/{kind}`: all that are not deleted.
pub(super) async fn list(State(admin): State<Admin>, Path(kind): Path<String>) -> Response {
    let Some(kind) = kind_of(&kind) else {
        return unknown();
    };
    let documents = match admin.documents() {
        Ok(documents) => documents,
        Err(refusal) => return *refusal,
    };
    let versions = documents.versions().read();
    let all = versions
        .of_kind(kind)
        .map(|version| shown(version, versions.conflict(version.id())));
    let all = all.collect();
    drop(versions);
    Json(Answer {
        documents: all,
        differing_nodes: names(&documents.differing()),
    })
    .into_response()
}

/// `GET /admin/v1/documents/{kind}/{key}`: its versions, the latest first.
pub(super) async fn history(
    State(admin): State<Admin>,
    Path((kind, key)): Path<(String, String)>,
) -> Response {
    let Some(kind) = kind_of(&kind) else {
        return unknown();
    };
    let documents = match admin.documents() {
        Ok(documents) => documents,
        Err(refusal) => return *refusal,
    };
    let stored = documents.versions().read();
    let versions = stored.history(&Id::new(kind, key)).iter().rev();
    let versions: Vec<Shown> = versions.map(|version| shown(version, None)).collect();
    if versions.is_empty() {
        return refusal(StatusCode::NOT_FOUND, "no such document has ever existed");
    }
    Json(Versions { versions }).into_response()
}

/// Reads the changes that a request wants.
fn changes(kind: &'static str, wanted: Vec<ChangeRequest>) -> Result<Vec<Change>, String> {
    if wanted.len() > CHANGES_MAX {
        return Err(format!("more than {CHANGES_MAX} at once"));
    }
    let change = |wanted: ChangeRequest| {
        let seen = match wanted.seen.as_deref() {
            None => Seen::Any,
            Some("none") => Seen::Nothing,
            Some(version) => Seen::Version(version.parse().map_err(|error| format!("{error}"))?),
        };
        Ok(Change {
            id: Id::new(kind, wanted.key),
            content: wanted.content,
            seen,
        })
    };
    wanted.into_iter().map(change).collect()
}

/// `POST /admin/v1/documents/{kind}`: changes some, all or none.
pub(super) async fn change(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Path(kind): Path<String>,
    Json(wanted): Json<Vec<ChangeRequest>>,
) -> Response {
    let (documents, changes) = match admin.wanted(&kind, wanted) {
        Ok(wanted) => wanted,
        Err(refusal) => return *refusal,
    };
    let keys: BTreeSet<String> = changes.iter().map(|change| change.id.key.clone()).collect();
    // In a task of its own: the record must have the change even if the client has gone.
    let changing = tokio::spawn(async move { admin.change(&documents, &actor, changes).await });
    match changing.await {
        Ok(Ok(saved)) => answer(keys.len(), &saved),
        Ok(Err(error)) => refused(&error),
        Err(error) => refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

/// `POST /admin/v1/preview/documents/{kind}`: why such a change would be refused. Changes nothing.
pub(super) async fn preview(
    State(admin): State<Admin>,
    Path(kind): Path<String>,
    Json(wanted): Json<Vec<ChangeRequest>>,
) -> Response {
    let (documents, changes) = match admin.wanted(&kind, wanted) {
        Ok(wanted) => wanted,
        Err(refusal) => return *refusal,
    };
    let foreseen = match admin.without_twins(&documents, changes).await {
        Ok((changes, _)) => documents.foresee(changes).await,
        Err(error) => Err(error),
    };
    let judged = match foreseen {
        Ok(notes) => Judged {
            refused: None,
            notes,
        },
        Err(error) => Judged {
            refused: Some(error.to_string()),
            notes: Vec::new(),
        },
    };
    Json(judged).into_response()
}

/// What has changed, of so many documents that were named.
pub(super) fn answer(asked: usize, saved: &Saved) -> Response {
    let changed = saved.versions.iter().map(|version| shown(version, None));
    Json(Changed {
        asked,
        changed: changed.collect(),
        nodes: names(&saved.nodes),
        missing: names(&saved.missing),
        notes: saved.notes.clone(),
    })
    .into_response()
}

fn names(nodes: &[NodeName]) -> Vec<String> {
    nodes.iter().map(ToString::to_string).collect()
}

fn unknown() -> Response {
    refusal(
        StatusCode::NOT_FOUND,
        "unknown kind of document: use services or settings",
    )
}
