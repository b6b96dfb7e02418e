//! The configuration of the running process, and what changes it: a reload of its files, and the settings that the
//! cluster shares.
//!
//! Readers see one whole configuration or the next, never a mixture. Keys that need a restart keep the value they were
//! started with, whatever the file says meanwhile.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use tokio::sync::watch;

use super::cluster_settings::{
    self, ClusterSetting, ClusterSettingChanges, ClusterSettingError, ClusterSettingMap,
};
use super::schema::{ReloadBehavior, ResolvedSetting, Section as _};
use super::{Config, ConfigError, LoadedConfig};

/// The configuration in force; cheap to clone, all clones see a change.
#[derive(Clone)]
pub struct LiveConfig(Arc<LiveConfigInner>);

struct LiveConfigInner {
    config: ArcSwap<Config>,
    initial: LoadedConfig,
    state: Mutex<MergeState>,
    cluster_changed: watch::Sender<()>,
}

/// What the configuration in force is made from.
struct MergeState {
    /// The last configuration of this node that had no mistakes.
    local: LoadedConfig,
    cluster: ClusterSettingMap,
    rejected: Vec<String>,
    resolved: Vec<ResolvedSetting>,
}

impl std::fmt::Debug for LiveConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LiveConfig")
    }
}

impl LiveConfig {
    /// Starts with `config`, which has no sources.
    pub fn new(config: Config) -> Self {
        Self::from_loaded(LoadedConfig::from(config))
    }

    /// Starts with what was loaded.
    pub fn from_loaded(loaded: LoadedConfig) -> Self {
        let state = MergeState {
            local: loaded.clone(),
            cluster: ClusterSettingMap::new(),
            rejected: Vec::new(),
            resolved: loaded.resolved.clone(),
        };
        Self(Arc::new(LiveConfigInner {
            config: ArcSwap::from_pointee(loaded.config.clone()),
            initial: loaded,
            state: Mutex::new(state),
            cluster_changed: watch::Sender::new(()),
        }))
    }

    /// The present configuration.
    pub fn load(&self) -> arc_swap::Guard<Arc<Config>> {
        self.0.config.load()
    }

    /// The present configuration, for work that takes a while.
    pub fn load_full(&self) -> Arc<Config> {
        self.0.config.load_full()
    }

    /// Replaces the whole configuration without any check; use [`LiveConfig::reload`] for changed files.
    pub fn store(&self, config: Config) {
        self.0.config.store(Arc::new(config));
    }

    /// Reads the sources again and takes the keys that a reload may change. Returns the keys whose new value needs a
    /// restart.
    ///
    /// # Errors
    ///
    /// What is wrong with the new configuration; the present one stays.
    pub fn reload(&self) -> Result<Vec<String>, ConfigError> {
        let reloaded = super::load(&self.0.initial.sources)?;
        let initial = self.0.initial.resolved.iter();
        let needs_restart = initial
            .zip(&reloaded.resolved)
            .filter(|(old, new)| {
                old.reload_behavior == ReloadBehavior::Restart && old.value != new.value
            })
            .map(|(old, _)| old.key.clone())
            .collect();
        let mut state = self.lock_state();
        state.local = reloaded;
        self.rebuild(&mut state);
        Ok(needs_restart)
    }

    /// Puts the settings of the cluster in force, in place of all earlier ones. They stay in force over later reloads.
    /// [`LiveConfig::rejected_settings`] names those that this node cannot take.
    pub fn apply_cluster_settings(&self, settings: ClusterSettingMap) {
        let mut state = self.lock_state();
        if state.cluster != settings {
            state.cluster = settings;
            self.rebuild(&mut state);
            drop(state);
            self.0.cluster_changed.send_replace(());
        }
    }

    /// Says when [`LiveConfig::apply_cluster_settings`] has changed something, and at once if it has already.
    pub fn watch_cluster_settings(&self) -> watch::Receiver<()> {
        let mut receiver = self.0.cluster_changed.subscribe();
        if !self.lock_state().cluster.is_empty() {
            receiver.mark_changed();
        }
        receiver
    }

    /// Whether this node could take a value for a key of the cluster, or do without it if there is no value. Changes
    /// nothing, and returns what would be in force. `Web::judge` also looks at the pages.
    ///
    /// # Errors
    /// Why not.
    pub fn validate_change(
        &self,
        key: &str,
        value: Option<&str>,
    ) -> Result<Config, ClusterSettingError> {
        self.validate_change_in_batch(&ClusterSettingChanges::new(), key, value)
    }

    /// The same for one of several changes that are made together.
    ///
    /// # Errors
    /// Why not.
    pub fn validate_change_in_batch(
        &self,
        changes: &ClusterSettingChanges,
        key: &str,
        value: Option<&str>,
    ) -> Result<Config, ClusterSettingError> {
        let (local, mut settings) = {
            let state = self.lock_state();
            (state.local.clone(), state.cluster.clone())
        };
        for (key, value) in changes {
            settings.remove(key);
            settings.extend(value.clone().map(|value| {
                let setting = ClusterSetting {
                    value,
                    changed_by: String::new(),
                    changed_at: 0,
                };
                (key.clone(), setting)
            }));
        }
        cluster_settings::validate_change(&local, &settings, key, value)
    }

    /// The settings of the cluster that this node cannot take, a line for each mistake. Their keys have the value that
    /// they would have without them.
    pub fn rejected_settings(&self) -> Vec<String> {
        self.lock_state().rejected.clone()
    }

    /// The settings of the cluster, in force here or not.
    pub fn cluster_settings(&self) -> ClusterSettingMap {
        self.lock_state().cluster.clone()
    }

    /// Every key with the value in force and its origin, in the order of the reference.
    pub fn resolved(&self) -> Vec<ResolvedSetting> {
        self.lock_state().resolved.clone()
    }

    fn lock_state(&self) -> MutexGuard<'_, MergeState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn rebuild(&self, state: &mut MergeState) {
        let (merged, rejected) = cluster_settings::merge(&state.local, &state.cluster);
        let mut next = Config::clone(&self.load());
        next.adopt(&merged.config);
        self.store(next);
        state.rejected = rejected;
        let initial = self.0.initial.resolved.iter();
        let pairs = initial.zip(merged.resolved);
        let effective = pairs.map(|(old, new)| match old.reload_behavior {
            ReloadBehavior::Restart => old.clone(),
            ReloadBehavior::Reload => new,
        });
        state.resolved = effective.collect();
    }
}
