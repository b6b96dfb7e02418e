//! Keeps a registry in sync with a definitions folder, the stored definitions and the configuration.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use arc_swap::ArcSwap;

use super::{DefinitionLoadError, FALLBACK_ORDER, FileDiagnostic, load_with_history};
use crate::backup::DefinitionBackup;
use crate::history::{FolderHistory, MissingDefinitions};
use crate::names::ConfiguredNames;
use crate::registry::ServiceRegistry;
use crate::stored::{StoredDefinition, StoredDefinitions};

/// Keeps a registry in sync with a definitions folder.
#[derive(Debug)]
pub struct ServiceFolder {
    folder: PathBuf,
    registry: Arc<ServiceRegistry>,
    history: Mutex<FolderHistory>,
    stored: Mutex<StoredDefinitions>,
    names: ArcSwap<ConfiguredNames>,
    backup: OnceLock<DefinitionBackup>,
    /// The warnings of the last load, so that they are not logged again.
    logged_warnings: Mutex<BTreeSet<String>>,
    problems: Vec<FileDiagnostic>,
}

impl ServiceFolder {
    /// Loads the folder for the first time.
    ///
    /// # Errors
    /// Fails if the folder cannot be read.
    pub fn open(folder: PathBuf, names: ConfiguredNames) -> Result<Self, DefinitionLoadError> {
        let mut this = Self {
            folder,
            registry: Arc::default(),
            history: Mutex::default(),
            stored: Mutex::default(),
            names: ArcSwap::from_pointee(names),
            backup: OnceLock::new(),
            logged_warnings: Mutex::default(),
            problems: Vec::new(),
        };
        this.problems = this.load_into_registry()?;
        Ok(this)
    }

    /// Returns the registry that this folder feeds.
    pub fn registry(&self) -> Arc<ServiceRegistry> {
        Arc::clone(&self.registry)
    }

    /// Returns the path of the folder.
    pub fn path(&self) -> &Path {
        &self.folder
    }

    /// Returns, by id, the files that take precedence over a stored definition.
    pub fn files(&self) -> HashMap<i64, PathBuf> {
        let history = self.history();
        let files = history.definitions.iter();
        let files = files.filter(|(path, service)| {
            path.starts_with(&self.folder) && service.evaluation_order != FALLBACK_ORDER
        });
        files
            .map(|(path, service)| (service.id, path.clone()))
            .collect()
    }

    /// Returns the keys of the stored definitions that a file overrides, each with that file.
    pub fn overridden(&self) -> BTreeMap<String, PathBuf> {
        let files = self.files().into_iter();
        let mut files: BTreeMap<String, PathBuf> =
            files.map(|(id, path)| (id.to_string(), path)).collect();
        let stored = self.stored();
        files.retain(|id, _| stored.contains(id));
        files
    }

    /// Sets the stored definitions. They take effect at the next [`Self::reload`].
    pub fn set_stored(&self, definitions: Vec<StoredDefinition>) {
        self.stored().set(definitions);
    }

    /// Returns the names that definitions are resolved against.
    pub fn names(&self) -> Arc<ConfiguredNames> {
        self.names.load_full()
    }

    /// Sets the names of a changed configuration. They take effect at the next [`Self::reload`].
    pub fn set_names(&self, names: ConfiguredNames) {
        self.names.store(Arc::new(names));
    }

    fn history(&self) -> MutexGuard<'_, FolderHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts backing up the folder, and restores definitions that went missing while the node was
    /// stopped. Blocking.
    pub fn enable_backup(&self, backup_root: &Path) {
        let backup = DefinitionBackup::new(&self.folder, backup_root);
        let restored = {
            let mut history = self.history();
            let restored = backup.load_removed(&history.definitions);
            let has_restored = !restored.is_empty();
            let missing = backup.read_missing_list().unwrap_or_else(|error| {
                tracing::warn!(place = %backup_root.display(), %error, "cannot read the saved list of missing definitions");
                BTreeSet::new()
            });
            history.restore(restored, missing);
            has_restored
        };
        let backup = self.backup.get_or_init(|| backup);
        if !restored {
            backup.write(&self.history());
        } else if let Err(error) = self.reload() {
            // The first load has already reported these errors.
            tracing::debug!(%error, "some definitions have errors");
        }
    }

    /// Returns the definitions that stay active because many files vanished at once.
    pub fn missing(&self) -> MissingDefinitions {
        self.history().missing(&self.folder)
    }

    /// Drops the missing definitions after an operator has confirmed their removal. Blocking.
    ///
    /// # Errors
    /// See [`Self::reload`].
    pub fn forget_missing(&self) -> Result<usize, DefinitionLoadError> {
        self.history().forget_missing();
        self.reload()
    }

    fn stored(&self) -> MutexGuard<'_, StoredDefinitions> {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the errors of the first load.
    pub fn problems(&self) -> &[FileDiagnostic] {
        &self.problems
    }

    /// Reloads the folder, logs new warnings, and returns the number of valid services. Blocking.
    ///
    /// # Errors
    /// Returns all errors found. The valid definitions still take effect, unless the folder cannot
    /// be read, in which case nothing changes.
    pub fn reload(&self) -> Result<usize, DefinitionLoadError> {
        let problems = self.load_into_registry()?;
        if problems.is_empty() {
            Ok(self.registry.snapshot().valid_count())
        } else {
            Err(DefinitionLoadError { problems })
        }
    }

    /// Records the current warnings, and returns those that the last load did not have.
    pub(super) fn unlogged_warnings(&self, warnings: &[FileDiagnostic]) -> Vec<String> {
        let warnings: BTreeSet<String> = warnings.iter().map(ToString::to_string).collect();
        let mut logged = self
            .logged_warnings
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let new_warnings = warnings.difference(&logged).cloned().collect();
        *logged = warnings;
        new_warnings
    }

    fn load_into_registry(&self) -> Result<Vec<FileDiagnostic>, DefinitionLoadError> {
        let mut history = self.history();
        let mut loaded = load_with_history(
            &self.folder,
            &mut self.stored(),
            &mut history,
            &self.names(),
        )?;
        for warning in self.unlogged_warnings(&loaded.warnings) {
            // Log reference: files/definition | The definition was skipped, or behaves differently than in Apereo CAS | Run
            // `castor services check FOLDER`
            tracing::warn!("service definition {warning}");
        }
        let problems = std::mem::take(&mut loaded.problems);
        let snapshot = loaded.into_snapshot();
        if snapshot.valid_count() == 0 {
            // Log reference: files/no-definitions | `services.folder` is empty, or is the wrong folder | Put service definitions in it
            tracing::warn!(
                folder = %self.folder.display(),
                "no service definition found: every application is refused"
            );
        }
        self.registry.replace(snapshot);
        if let Some(backup) = self.backup.get() {
            backup.write(&history);
        }
        Ok(problems)
    }
}
