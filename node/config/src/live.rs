//! The configuration of the running process, updated by reloads and by cluster-wide settings.
//!
//! Updates are atomic: readers never see a mixture of two configurations. Settings that need a
//! restart keep their startup values even if the file changes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use castor_proto::time::WallMs;
use tokio::sync::watch;

use super::cluster_settings::{
    self, ClusterSetting, ClusterSettingChanges, ClusterSettingError, ClusterSettingMap,
};
use super::schema::{ReloadBehavior, ResolvedSetting, Section as _};
use super::{Config, ConfigError, LoadedConfig};

/// A handle to the effective configuration. Clones are cheap and see all updates.
#[derive(Clone)]
pub struct LiveConfig(Arc<LiveConfigInner>);

struct LiveConfigInner {
    config: ArcSwap<Config>,
    initial: LoadedConfig,
    state: Mutex<MergeState>,
    cluster_changed: watch::Sender<()>,
}

/// The inputs and results of the last merge.
struct MergeState {
    /// The last valid configuration from this node's own sources.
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
    /// Creates a handle for a configuration that has no sources.
    pub fn new(config: Config) -> Self {
        Self::from_loaded(LoadedConfig::from(config))
    }

    /// Creates a handle that can be reloaded from the sources of `loaded`.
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

    /// Returns the current configuration.
    pub fn load(&self) -> arc_swap::Guard<Arc<Config>> {
        self.0.config.load()
    }

    /// Returns the current configuration as an `Arc`, which may be held indefinitely.
    pub fn load_full(&self) -> Arc<Config> {
        self.0.config.load_full()
    }

    /// Replaces the whole configuration without any check; use [`LiveConfig::reload`] for changed files.
    pub fn store(&self, config: Config) {
        self.0.config.store(Arc::new(config));
    }

    /// Reads the sources again and applies the reloadable settings. Returns the changed settings
    /// that need a restart.
    ///
    /// # Errors
    ///
    /// Fails if the new configuration is invalid. The current one then stays in effect.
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

    /// Replaces all cluster-wide settings. They survive later reloads. [`Self::rejected_settings`]
    /// reports those that this node cannot apply.
    pub fn apply_cluster_settings(&self, settings: ClusterSettingMap) {
        let mut state = self.lock_state();
        if state.cluster != settings {
            state.cluster = settings;
            self.rebuild(&mut state);
            drop(state);
            self.0.cluster_changed.send_replace(());
        }
    }

    /// Returns a receiver that is notified when the cluster-wide settings change. If some are
    /// already set, it starts out notified.
    pub fn watch_cluster_settings(&self) -> watch::Receiver<()> {
        let mut receiver = self.0.cluster_changed.subscribe();
        if !self.lock_state().cluster.is_empty() {
            receiver.mark_changed();
        }
        receiver
    }

    /// Returns the configuration that would result from setting `key` cluster-wide, or from
    /// removing it if `value` is `None`. Nothing is changed. The effect on pages is validated in
    /// the web crate.
    ///
    /// # Errors
    ///
    /// Returns the reason why this node would reject the change.
    pub fn validate_change(
        &self,
        key: &str,
        value: Option<&str>,
    ) -> Result<Config, ClusterSettingError> {
        self.validate_change_in_batch(&ClusterSettingChanges::new(), key, value)
    }

    /// Validates one change on the assumption that all of `changes` are applied with it.
    ///
    /// # Errors
    ///
    /// Returns the reason why this node would reject the change.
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
                    changed_at: WallMs::ZERO,
                };
                (key.clone(), setting)
            }));
        }
        cluster_settings::validate_change(&local, &settings, key, value)
    }

    /// Returns a message for each cluster-wide setting that this node ignores because it cannot
    /// apply it.
    pub fn rejected_settings(&self) -> Vec<String> {
        self.lock_state().rejected.clone()
    }

    /// Returns all cluster-wide settings, including rejected and overridden ones.
    pub fn cluster_settings(&self) -> ClusterSettingMap {
        self.lock_state().cluster.clone()
    }

    /// Returns every setting with its effective value and origin, in the order of the reference.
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
