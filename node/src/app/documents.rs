//! Puts the documents of the cluster in force on this node.

use std::collections::HashSet;
use std::sync::Arc;

use castor_documents::{DiskError, Id, Version, Versions};
use castor_replication::driver::{Handle, Present};

use super::AppError;
use super::saml::Sources;
use castor_cluster::documents::name_ids::{self, NAME_IDS};
use castor_cluster::documents::oidc_key;
use castor_cluster::documents::saml_key::StoredKey;
use castor_cluster::documents::{
    CONSENT, Change, Documents, GENERATIONS, OIDC_KEY, Parts, SAML_KEY, SAML_METADATA,
    SECOND_FACTOR, SERVICE, SETTING, ServiceEdit, ServiceTransition, Stored, Transitions,
    list_revocations,
};
use castor_cluster::questions::Questions;
use castor_config::Live;
use castor_config::cluster_settings::{Settings, Shared, Unfit};
use castor_ops::metrics::Metrics;
use castor_ops::reload::Reloader;
use castor_preflight::Checked;
use castor_services::Registry;
use castor_services::file::ServiceFolder;
use castor_services::generations::ServiceState;
use castor_services::stored::StoredDefinition;
use castor_services::twins::Single;
use castor_sso::consents::Answers;
use castor_sso::factors::Record;
use castor_util::clock::{Clock, Rng};
use castor_web::Web;

/// Reads the documents on the disk of this node. Those of a disk that cannot be written are served all the same.
///
/// # Errors
/// The file belongs to something else, or to a later release.
pub fn open(checked: &Checked, clock: &Clock, metrics: &Metrics) -> Result<Stored, AppError> {
    let config = &checked.loaded.config;
    let folder = &config.node.state_folder;
    let stored = Stored::open(folder, &config.cluster.name, clock.wall_ms());
    let stored = stored.map_err(|error| match error {
        DiskError::Foreign { .. } | DiskError::Newer { .. } => {
            AppError::Configuration(vec![format!("node.state_folder: {error}")])
        }
        error => AppError::failed(format!("node.state_folder: {error}")),
    })?;
    if let Some(says) = stored.problems() {
        tracing::error!("documents: {says}");
        metrics.degraded.set("documents", Some(says));
    }
    Ok(stored)
}

/// Gives the stored service definitions to the folder, which uses them from its next reload on.
pub(super) fn load_definitions(versions: &Versions, services: &ServiceFolder) {
    let revocations = list_revocations(versions);
    let ends = revocations.filter_map(|(key, until)| Some((key.parse().ok()?, until)));
    // First, so that no request finds a service enabled and its old tokens valid.
    services.registry().generations.merge(&ends.collect());
    services.set_stored(
        versions
            .of_kind(SERVICE)
            .filter_map(to_definition)
            .collect(),
    );
}

fn to_definition(version: &Version) -> Option<StoredDefinition> {
    Some(StoredDefinition {
        key: version.id().key.clone(),
        text: version.content()?.into(),
    })
}

/// Finds the edits that revoke the tokens of a service. An edit does not if a file with the same id takes precedence.
fn find_transitions(services: &ServiceFolder, edits: &[ServiceEdit]) -> Transitions {
    let classify = |edit: &ServiceEdit| Some((edit.previous.id().clone(), classify_edit(edit)?));
    let mut transitions: Transitions = edits.iter().filter_map(classify).collect();
    if !transitions.is_empty() {
        // A definition may just have been moved into a file. The watcher of the folder reports the errors.
        let _ = services.reload();
        let files = services.files();
        transitions.retain(|id, _| !id.key.parse().is_ok_and(|id| files.contains_key(&id)));
    }
    transitions
}

fn classify_edit(ServiceEdit { previous, content }: &ServiceEdit) -> Option<ServiceTransition> {
    use ServiceState::{Off, WithCredentials, WithoutCredentials};

    let next = content.as_deref().map(|text| StoredDefinition {
        key: previous.id().key.clone(),
        text: text.into(),
    });
    let before = ServiceState::parse(to_definition(previous).as_ref());
    match (before, ServiceState::parse(next.as_ref())) {
        (WithCredentials, Off) => Some(ServiceTransition::Disable),
        (Off, WithCredentials) => Some(ServiceTransition::Reenable),
        // It had credentials, and a later edit may allow them again.
        (Off, WithoutCredentials) => previous
            .revokes_until()
            .map(|_| ServiceTransition::Reenable),
        _ => None,
    }
}

/// Exchanges questions and documents with the other nodes.
///
/// # Errors
/// A metric is registered already.
pub(super) fn start(
    stored: Stored,
    (handle, present): (&Handle, Option<&Arc<Present>>),
    checked: &Checked,
    rng: &Rng,
    metrics: &Metrics,
) -> Result<(Questions, Documents), AppError> {
    handle.hold_back(true);
    let questions = Questions::new(handle.clone(), present.cloned());
    let services = Arc::clone(&checked.services);
    let parts = Parts {
        stored,
        handle: handle.clone(),
        questions: questions.clone(),
        rng: rng.clone(),
        transition_check: Arc::new(move |edits| find_transitions(&services, edits)),
    };
    let documents = Documents::start(parts, metrics.registry());
    Ok((questions, documents?))
}

/// The settings among the documents.
fn settings(versions: &Versions) -> Settings {
    let shared = |version: &Version| {
        let setting = Shared {
            value: version.content()?.to_owned(),
            who: version.by().to_owned(),
            when: version.stamp().ms,
        };
        Some((version.id().key.clone(), setting))
    };
    versions.of_kind(SETTING).filter_map(shared).collect()
}

/// Lets the modules that use the documents say what they cannot take.
pub(super) fn judge(
    documents: &Documents,
    live: &Live,
    services: &Arc<ServiceFolder>,
    web: &Arc<Web>,
) {
    let folder = Arc::clone(services);
    let definitions = move |changes: &[Change]| judge_definitions(&folder, changes);
    documents.judge_by(SERVICE, Arc::new(definitions));
    let (live, web) = (live.clone(), Arc::clone(web));
    let settings = move |changes: &[Change]| {
        let mut notes = Vec::new();
        let all = changes.iter();
        let all = all.map(|change| (change.id.key.clone(), change.content.clone()));
        let all = all.collect();
        for change in changes {
            match web.judge_among(&live, &all, &change.id.key, change.content.as_deref()) {
                Ok(()) => {}
                Err(Unfit::Wrong(why)) => return Err(why),
                Err(hidden) => notes.push(hidden.to_string()),
            }
        }
        Ok(notes)
    };
    documents.judge_by(SETTING, Arc::new(settings));
    let saml_keys = |changes: &[Change]| {
        let contents = changes
            .iter()
            .filter_map(|change| change.content.as_deref());
        for content in contents {
            StoredKey::read(content)?;
        }
        Ok(Vec::new())
    };
    documents.judge_by(SAML_KEY, Arc::new(saml_keys));
    let oidc_keys = |changes: &[Change]| {
        let mut contents = changes
            .iter()
            .filter_map(|change| change.content.as_deref());
        contents.try_for_each(|content| oidc_key::StoredKey::read(content).map(|_| ()))?;
        Ok(Vec::new())
    };
    documents.judge_by(OIDC_KEY, Arc::new(oidc_keys));
    let names = |changes: &[Change]| {
        let mut contents = changes
            .iter()
            .filter_map(|change| change.content.as_deref());
        contents.try_for_each(name_ids::read)?;
        Ok(Vec::new())
    };
    documents.judge_by(NAME_IDS, Arc::new(names));
    let factors = |changes: &[Change]| {
        let contents = changes
            .iter()
            .filter_map(|change| change.content.as_deref());
        for content in contents {
            let read = serde_json::from_str::<Record>(content);
            read.map_err(|error| error.to_string())?;
        }
        Ok(Vec::new())
    };
    documents.judge_by(SECOND_FACTOR, Arc::new(factors));
    let consents = |changes: &[Change]| {
        let mut contents = changes
            .iter()
            .filter_map(|change| change.content.as_deref());
        contents.try_for_each(|content| Answers::read(content).map(drop))?;
        Ok(Vec::new())
    };
    documents.judge_by(CONSENT, Arc::new(consents));
    documents.judge_by(GENERATIONS, Arc::new(super::generations::judge));
    // Every node verifies it again before it uses it.
    documents.judge_by(SAML_METADATA, Arc::new(|_: &[Change]| Ok(Vec::new())));
}

/// All mistakes in definitions, or what their authors should know.
fn judge_definitions(folder: &ServiceFolder, changes: &[Change]) -> Result<Vec<String>, String> {
    let (mut notes, mut wrong, files) = (Vec::new(), Vec::new(), folder.files());
    for change in changes {
        let Id { key, .. } = &change.id;
        if let Some(file) = key.parse().ok().and_then(|id: i64| files.get(&id)) {
            let file = file.display();
            notes.push(format!(
                "{file} has the same id, {key}, and takes precedence; remove it there"
            ));
        }
        if let Some(text) = change.content.as_deref() {
            let (key, text) = (key.clone(), text.into());
            let one = StoredDefinition { key, text };
            match one.judge() {
                Ok(warnings) => notes.extend(warnings.iter().map(ToString::to_string)),
                Err(why) => wrong.push(format!("definition {}: {why}", one.key)),
            }
        }
    }
    if !wrong.is_empty() {
        return Err(wrong.join("\n"));
    }
    let singles = changes.iter().filter_map(|change| {
        let Id { key, .. } = &change.id;
        Single::read(key, change.content.as_deref()?)
    });
    let singles: Vec<Single> = singles.collect();
    let registry = folder.registry();
    let changed: HashSet<String> = changes.iter().map(|one| one.id.key.clone()).collect();
    registry.making.forget(&changed, &singles);
    registry.making.judge(&singles)?;
    Ok(notes)
}

/// Puts every change in force. The node takes requests when it has what the others had.
pub(super) async fn follow(
    documents: Documents,
    live: Live,
    handle: Handle,
    reloader: Arc<Reloader>,
    saml: Sources,
    services: Arc<Registry>,
) {
    let mut changes = documents.changes();
    documents.caught_up().await;
    let mut known = (
        *changes.borrow_and_update(),
        documents.configuration_digest(),
    );
    apply(&documents, &live, &reloader).await;
    saml.read().await;
    documents.mark_applied(known.1);
    // Only now are the definitions those of the cluster.
    super::generations::merge(&documents, &services);
    let clock = handle.clone();
    services.watch_generations(move || clock.now());
    handle.hold_back(false);
    while changes.changed().await.is_ok() {
        let now = (
            *changes.borrow_and_update(),
            documents.configuration_digest(),
        );
        let before = std::mem::replace(&mut known, now);
        // New data keys change no digest, and must be used.
        if before.0 != now.0 && before.1 == now.1 {
            continue;
        }
        apply(&documents, &live, &reloader).await;
        saml.read().await;
        documents.mark_applied(known.1);
    }
}

async fn apply(documents: &Documents, live: &Live, reloader: &Arc<Reloader>) {
    live.share(settings(&documents.versions().read()));
    let reloader = Arc::clone(reloader);
    // It parses definitions and compiles patterns.
    let taking = tokio::task::spawn_blocking(move || {
        reloader.reload_only("services");
        // Tells the other nodes which of them a file replaces.
        reloader.reload_only("doctor");
    });
    if let Err(error) = taking.await {
        tracing::error!(%error, "a change of documents was cut short");
    }
}
