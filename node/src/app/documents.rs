//! Validates the cluster's documents, and applies them on this node.

use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use castor_documents::{DocumentId, DocumentVersion, SqliteDisk, VersionSet};
use castor_proto::archive::PendingRestore;
use castor_replication::driver::ReplicationHandle;
use prometheus::Registry;
use tokio::task::JoinError;

use super::AppError;
use super::deprovisioning::Deprovisioner;
use super::peer_health::PeerHealth;
use super::restored_sessions::JournalStart;
use super::saml::IdpRefresher;
use castor_cluster::documents::name_ids::{self, NAME_IDS};
use castor_cluster::documents::oidc_key;
use castor_cluster::documents::saml_key::StoredSamlKey;
use castor_cluster::documents::{
    CONSENT, ChangeValidator, DocumentChange, Documents, DocumentsDeps, GENERATIONS,
    LocalDocuments, OIDC_KEY, SAML_KEY, SAML_METADATA, SECOND_FACTOR, SERVICE, SETTING,
    ServiceEdit, ServiceTransition, ServiceTransitions, list_revocations,
};
use castor_cluster::peer_query::PeerQueries;
use castor_config::cluster_settings::{ClusterSetting, ClusterSettingError, ClusterSettingMap};
use castor_config::{Config, LiveConfig};
use castor_ops::degraded::DegradedState;
use castor_ops::metrics::Metrics;
use castor_ops::reload::Reloader;
use castor_preflight::NodeInputs;
use castor_services::ServiceRegistry;
use castor_services::duplicates::ServiceIdentity;
use castor_services::file::ServiceFolder;
use castor_services::generations::{GenerationEnds, ServiceState, is_disabled};
use castor_services::registry::RegistrySnapshot;
use castor_services::stored::StoredDefinition;
use castor_sso::consents::ConsentRecord;
use castor_sso::factors::MfaRecord;
use castor_util::BoxError;
use castor_util::clock::{Clock, Rng};
use castor_util::{blocking, panics};
use castor_web::Web;

const PROBLEM_CHECK_PAUSE: Duration = Duration::from_secs(1);
/// How long sessions that are being restored late may keep a starting node from serving.
const MAX_LATE_RESTORE_WAIT: Duration = Duration::from_secs(4);

/// Returns whether an absent document store is a loss and not the sign of a new node. Call this
/// before anything is written to the state folder.
pub(super) fn are_expected(config: &Config) -> bool {
    let folder = &config.node.state_folder;

    // Only a node that has a document store writes `voters`, and it writes `keys` once it has
    // started. They are the evidence if the record of commits is gone too, or was never kept.
    let has_started_before = ["keys", "voters"]
        .iter()
        .all(|name| folder.join(name).exists());
    config.cluster.expect_documents || (has_started_before && !SqliteDisk::records_commits(folder))
}

/// Opens this node's document store. A read-only store is still served.
///
/// # Errors
/// Fails if the file belongs to another program, another cluster or a later release.
pub(super) fn open(
    config: &Config,
    are_expected: bool,
    clock: &Clock,
    metrics: &Metrics,
) -> Result<LocalDocuments, AppError> {
    let folder = &config.node.state_folder;
    let stored = LocalDocuments::open(folder, &config.cluster.name, clock.wall_ms(), are_expected);
    let stored = stored
        .map_err(|error| AppError::Configuration(vec![format!("node.state_folder: {error}")]))?;

    metrics
        .degraded
        .set("documents", join_lines(&stored.problems()));
    Ok(stored)
}

/// Keeps the node degraded while its store has a fault or a secret cannot be decrypted. Runs until
/// it is aborted.
pub(super) async fn report_problems(documents: Documents, degraded: DegradedState) {
    documents.wait_until_caught_up().await;
    let mut changes = documents.subscribe();
    let mut reported = Vec::new();

    loop {
        let store = documents.clone();
        let problems = blocking::run(move || store.problems()).await;
        for problem in problems
            .iter()
            .filter(|problem| !reported.contains(*problem))
        {
            tracing::error!("documents: {problem}");
        }
        degraded.set("documents", join_lines(&problems));
        reported = problems;

        // Each MFA login is a change, so a busy node would otherwise check all the time.
        tokio::time::sleep(PROBLEM_CHECK_PAUSE).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn join_lines(lines: &[String]) -> Option<String> {
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// Passes the stored definitions to the service folder. They take effect at its next reload.
pub(super) fn load_definitions(versions: &VersionSet, services: &ServiceFolder) {
    let revocations = list_revocations(versions);
    let ends = revocations.filter_map(|(key, until)| Some((key.parse().ok()?, until)));
    // Apply revocations first, so that no request sees a re-enabled service with its old tokens
    // valid.
    services.registry().generations.merge(&ends.collect());
    services.set_stored(
        versions
            .by_kind(SERVICE)
            .filter_map(to_definition)
            .collect(),
    );
}

fn to_definition(version: &DocumentVersion) -> Option<StoredDefinition> {
    Some(StoredDefinition {
        key: version.id().key.clone(),
        text: version.content()?.into(),
    })
}

/// Finds the edits that revoke the tokens of a service. An edit revokes nothing if a file with the
/// same id takes precedence.
fn find_transitions(services: &ServiceFolder, edits: &[ServiceEdit]) -> ServiceTransitions {
    let classify = |edit: &ServiceEdit| Some((edit.previous.id().clone(), classify_edit(edit)?));
    let mut transitions: ServiceTransitions = edits.iter().filter_map(classify).collect();
    if !transitions.is_empty() {
        // A definition may just have been moved into a file. Ignore reload errors, which the folder
        // watcher reports, and panics, because this edit may be the one that removes their cause.
        let _ = catch_unwind(AssertUnwindSafe(|| services.reload()));
        let files = services.files();
        transitions.retain(|id, _| !id.key.parse().is_ok_and(|id| files.contains_key(&id)));
    }
    transitions
}

fn classify_edit(ServiceEdit { previous, content }: &ServiceEdit) -> Option<ServiceTransition> {
    use ServiceState::{Inactive, WithCredentials, WithoutCredentials};

    let next = content.as_deref().map(|text| StoredDefinition {
        key: previous.id().key.clone(),
        text: text.into(),
    });
    // It must be possible to replace a definition that makes the parser panic.
    let parse_previous = || ServiceState::parse(to_definition(previous).as_ref());
    let before = catch_unwind(AssertUnwindSafe(parse_previous)).unwrap_or(WithCredentials);

    match (before, ServiceState::parse(next.as_ref())) {
        (WithCredentials, Inactive) => Some(ServiceTransition::Disable),
        (Inactive, WithCredentials) => Some(ServiceTransition::Reenable),
        // A service that was revoked before still needs the revocation, because a later edit may
        // allow credentials again.
        (Inactive, WithoutCredentials) => previous
            .revokes_until()
            .map(|_| ServiceTransition::Reenable),
        _ => None,
    }
}

/// Prepares document replication. The node does not serve until [`DocumentApplier`] has caught up.
///
/// # Errors
/// Fails if a metric is already registered.
pub(super) fn build(
    stored: LocalDocuments,
    inputs: &NodeInputs,
    live: &LiveConfig,
    handle: &ReplicationHandle,
    queries: &PeerQueries,
    rng: &Rng,
    registry: &Registry,
) -> Result<Documents, AppError> {
    handle.block_readiness(true);

    let services = Arc::clone(&inputs.services);
    let deps = DocumentsDeps {
        stored,
        config: live.clone(),
        handle: handle.clone(),
        queries: queries.clone(),
        rng: rng.clone(),
        transition_check: Arc::new(move |edits| find_transitions(&services, edits)),
    };
    Ok(Documents::new(deps, registry)?)
}

fn cluster_settings(versions: &VersionSet) -> ClusterSettingMap {
    let to_entry = |version: &DocumentVersion| {
        let setting = ClusterSetting {
            value: version.content()?.to_owned(),
            changed_by: version.author().to_owned(),
            changed_at: version.stamp().ms,
        };
        Some((version.id().key.clone(), setting))
    };
    versions.by_kind(SETTING).filter_map(to_entry).collect()
}

/// Registers a validator for each kind of document.
pub(super) fn register_validators(
    documents: &Documents,
    live: &LiveConfig,
    services: &Arc<ServiceFolder>,
    web: &Arc<Web>,
) {
    let folder = Arc::clone(services);
    let service_validator =
        move |changes: &[DocumentChange]| validate_definitions(&folder, changes);
    documents.set_validator(SERVICE, Arc::new(service_validator));
    let (live, web) = (live.clone(), Arc::clone(web));
    let setting_validator = move |changes: &[DocumentChange]| {
        let mut notes = Vec::new();
        let proposed = changes.iter();
        let proposed = proposed.map(|change| (change.id.key.clone(), change.content.clone()));
        let proposed = proposed.collect();
        for change in changes {
            match web.validate_setting_with(
                &live,
                &proposed,
                &change.id.key,
                change.content.as_deref(),
            ) {
                Ok(()) => {}
                Err(error @ ClusterSettingError::Overridden { .. }) => {
                    notes.push(error.to_string())
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(notes)
    };
    documents.set_validator(SETTING, Arc::new(setting_validator));
    documents.set_validator(SAML_KEY, parsing_validator(StoredSamlKey::parse));
    documents.set_validator(OIDC_KEY, parsing_validator(oidc_key::StoredOidcKey::parse));
    documents.set_validator(NAME_IDS, parsing_validator(name_ids::validate_shard));
    documents.set_validator(
        SECOND_FACTOR,
        parsing_validator(|text| serde_json::from_str::<MfaRecord>(text)),
    );
    documents.set_validator(CONSENT, parsing_validator(ConsentRecord::decode));
    documents.set_validator(
        GENERATIONS,
        parsing_validator(|text| serde_json::from_str::<GenerationEnds>(text)),
    );
    // Metadata needs no validator, because every node verifies it before use.
    documents.set_validator(
        SAML_METADATA,
        Arc::new(|_: &[DocumentChange]| Ok(Vec::new())),
    );
}

/// Returns a validator that accepts any content that `parse` accepts.
fn parsing_validator<T, E: Into<BoxError>>(
    parse: impl Fn(&str) -> Result<T, E> + Send + Sync + 'static,
) -> ChangeValidator {
    Arc::new(move |changes| {
        for content in changes
            .iter()
            .filter_map(|change| change.content.as_deref())
        {
            parse(content).map_err(Into::into)?;
        }
        Ok(Vec::new())
    })
}

/// Returns the warnings for changed definitions, or all of their errors.
fn validate_definitions(
    folder: &ServiceFolder,
    changes: &[DocumentChange],
) -> Result<Vec<String>, BoxError> {
    let (mut notes, mut errors, files) = (Vec::new(), Vec::new(), folder.files());
    for change in changes {
        let DocumentId { key, .. } = &change.id;
        if let Some(file) = key.parse().ok().and_then(|id: i64| files.get(&id)) {
            let file = file.display();
            notes.push(format!(
                "{file} has the same id, {key}, and takes precedence; remove it there"
            ));
        }
        if let Some(text) = change.content.as_deref() {
            let (key, text) = (key.clone(), text.into());
            let definition = StoredDefinition { key, text };
            match definition.validate(&folder.names()) {
                Ok(warnings) => {
                    let describe = |text| format!("warning: definition {}: {text}", definition.key);
                    notes.extend(warnings.iter().map(describe));
                }
                Err(reason) => errors.push(format!("definition {}: {reason}", definition.key)),
            }
        }
    }
    if !errors.is_empty() {
        return Err(errors.join("\n").into());
    }
    let identities = changes.iter().filter_map(|change| {
        let DocumentId { key, .. } = &change.id;
        ServiceIdentity::parse(key, change.content.as_deref()?)
    });
    let identities: Vec<ServiceIdentity> = identities.collect();
    let registry = folder.registry();
    let changed: HashSet<String> = changes
        .iter()
        .map(|definition| definition.id.key.clone())
        .collect();
    registry.reservations.release_changed(&changed, &identities);
    registry.reservations.arbitrate(&identities)?;
    Ok(notes)
}

/// Puts stored settings, definitions and keys into effect on this node. Cheap to clone.
#[derive(Clone)]
pub(super) struct DocumentApplier {
    pub(super) documents: Documents,
    pub(super) live: LiveConfig,
    pub(super) handle: ReplicationHandle,
    pub(super) reloader: Arc<Reloader>,
    pub(super) saml: IdpRefresher,
    pub(super) services: Arc<ServiceRegistry>,
    pub(super) deprovisioner: Deprovisioner,
    pub(super) peers: PeerHealth,
    /// Whether this process has loaded the stored definitions at least once.
    pub(super) has_loaded_definitions: Arc<AtomicBool>,
}

impl DocumentApplier {
    /// Applies the documents now and whenever they change. Lets the node serve once the initial sync
    /// has been applied.
    pub(super) async fn run(self) {
        let documents = &self.documents;
        let mut changes = documents.subscribe();
        documents.wait_until_caught_up().await;

        let mut digests = (
            *changes.borrow_and_update(),
            documents.configuration_digest(),
        );
        self.apply(digests.1).await;

        while changes.changed().await.is_ok() {
            let current = (
                *changes.borrow_and_update(),
                documents.configuration_digest(),
            );
            let previous = std::mem::replace(&mut digests, current);
            // Skip changes to other kinds of documents. A notification with no digest change means
            // new data keys, which must be applied.
            if previous.0 != current.0 && previous.1 == current.1 {
                continue;
            }
            self.apply(digests.1).await;
        }
    }

    async fn apply(&self, configuration_digest: u128) {
        let settings = cluster_settings(&self.documents.versions().read());
        self.live.apply_cluster_settings(settings);

        let loaded = self.reload("services").await;
        if loaded.is_err() && self.handle.is_readiness_blocked() {
            self.start_for_repair().await;
        }
        panics::propagate(loaded);
        if !self.has_loaded_definitions.load(Ordering::Relaxed) {
            self.track_generations().await;
        }

        // Announce which stored definitions are overridden by files. The node can serve without that.
        let announced = self.reload("doctor").await;
        self.saml.refresh().await;
        self.documents.mark_applied(configuration_digest);
        if self.handle.is_readiness_blocked() {
            self.finish_startup().await;
        }
        panics::propagate(announced);
    }

    /// Reloads a component on a blocking thread. Fails if that panics.
    async fn reload(&self, name: &'static str) -> Result<(), JoinError> {
        let reloader = Arc::clone(&self.reloader);
        blocking::spawn(move || reloader.reload_only(name)).await
    }

    /// Makes the node ready although it cannot load the definitions, unless a peer is ready. Only a
    /// ready node accepts the change that removes the cause.
    async fn start_for_repair(&self) {
        if self.peers.has_ready_peer().await {
            return;
        }

        // A file may admit a user whom a stored definition refuses, so refuse all services. This
        // revokes no tokens, because generations are not tracked yet.
        if !self.has_loaded_definitions.load(Ordering::Relaxed) {
            self.services.replace(RegistrySnapshot::default());
        }
        self.finish_startup().await;
    }

    /// Call this when the registry first has the cluster's definitions. A later call would revoke
    /// the tokens of disabled services again.
    async fn track_generations(&self) {
        let start = JournalStart::determine(&self.handle).await;

        super::generations::merge(&self.documents, &self.services);
        let clock = self.handle.clone();
        self.services.watch_generations(move || clock.now());
        if start.follows_outage() {
            revoke_disabled_services(&self.services, &self.handle);
        }
        self.has_loaded_definitions.store(true, Ordering::Relaxed);
    }

    async fn finish_startup(&self) {
        let start = JournalStart::determine(&self.handle).await;

        // A node that has joined a running cluster is unlikely to find anything in its journal.
        let has_sessions =
            |pending: &PendingRestore| pending.tickets > 0 || start == JournalStart::SetAside;
        let replica = &self.deprovisioner.sso.replica;
        replica
            .wait_for_late_restore(MAX_LATE_RESTORE_WAIT, has_sessions)
            .await;

        if start.follows_outage() {
            self.deprovisioner.check_restored_sessions().await;
        }
        self.handle.block_readiness(false);
    }
}

/// Ends the generation of each disabled service that has an earlier end. Other starts take its file
/// for outdated, but after an outage of all nodes no peer can have observed the change.
fn revoke_disabled_services(services: &ServiceRegistry, handle: &ReplicationHandle) {
    let (snapshot, recorded) = (services.snapshot(), services.generations.ends());
    let disabled = snapshot
        .iter()
        .filter(|service| is_disabled(service) && recorded.contains_key(&service.id));
    let ends = disabled.map(|service| (service.id, handle.now()));
    services.generations.merge(&ends.collect());
}
