//! Service definitions that are stored in the cluster rather than in files.
//!
//! They are parsed like files, so errors have the same effect. A file overrides a stored definition
//! with the same id, unless it has the last possible `evaluationOrder`.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use super::definition::{DefinitionDiagnostic, DefinitionOutline, DefinitionReport};
use super::file::{DefinitionFile, parse_and_load_keys};
use super::json;
use super::names::ConfiguredNames;

/// A definition from the documents of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredDefinition {
    /// The id under which it is stored.
    pub key: String,
    /// Its JSON text.
    pub text: Arc<str>,
}

/// Why a definition cannot be stored.
#[derive(Debug, thiserror::Error)]
pub enum StoredDefinitionError {
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Invalid(Vec<DefinitionDiagnostic>),
    #[error("id: must be {0}, under which it is stored")]
    IdMismatch(String),
}

impl StoredDefinition {
    /// Returns the pseudo-path that identifies a stored definition in messages.
    pub fn display_path(key: &str) -> PathBuf {
        format!("stored definition {key}").into()
    }

    /// Parses the definition, and loads its key files.
    pub fn parse(&self) -> DefinitionFile {
        let mut report = DefinitionReport::default();
        let parsed = json::parse(&self.text);
        let outline = parsed
            .as_ref()
            .map(DefinitionOutline::from_node)
            .unwrap_or_default();
        let service = parse_and_load_keys(&self.text, &parsed, &mut report);
        DefinitionFile {
            path: Self::display_path(&self.key),
            report,
            outline,
            service: service.map(Arc::new),
            is_unreadable: false,
        }
    }

    /// Checks that a node would accept the definition, and returns the warnings.
    ///
    /// # Errors
    /// Returns all errors, one per line.
    pub fn validate(
        &self,
        names: &ConfiguredNames,
    ) -> Result<Vec<DefinitionDiagnostic>, StoredDefinitionError> {
        let mut file = self.parse();
        file.resolve_names(names);
        if !file.report.errors.is_empty() {
            return Err(StoredDefinitionError::Invalid(file.report.errors));
        }
        let id = file.outline.id.map(|id| id.to_string());
        if id.as_ref() != Some(&self.key) {
            return Err(StoredDefinitionError::IdMismatch(self.key.clone()));
        }

        file.add_mistakes();
        Ok(file.report.warnings)
    }
}

/// All stored definitions, with a parse cache so that changing one does not reparse thousands.
#[derive(Debug, Default)]
pub(super) struct StoredDefinitions {
    definitions: HashMap<String, StoredDefinition>,
    cache: HashMap<String, (Arc<str>, DefinitionFile)>,
}

impl StoredDefinitions {
    pub(super) fn set(&mut self, definitions: Vec<StoredDefinition>) {
        self.definitions = definitions
            .into_iter()
            .map(|definition| (definition.key.clone(), definition))
            .collect();
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.definitions.contains_key(key)
    }

    /// Returns the parsed definitions that none of `files` overrides.
    pub(super) fn parse_unless_overridden(
        &mut self,
        files: &[DefinitionFile],
    ) -> Vec<DefinitionFile> {
        let ids: HashSet<i64> = files.iter().filter_map(|file| file.outline.id).collect();
        let mut previous = std::mem::take(&mut self.cache);
        for definition in self.definitions.values() {
            let cached = previous
                .remove(&definition.key)
                .filter(|(text, _)| *text == definition.text);
            // Retry after an error, because a missing key file may have appeared.
            let cached = cached.filter(|(_, file)| file.report.errors.is_empty());
            let parsed =
                cached.unwrap_or_else(|| (Arc::clone(&definition.text), definition.parse()));
            self.cache.insert(definition.key.clone(), parsed);
        }
        let parsed = self.cache.values().map(|(_, file)| file);
        parsed
            .filter(|definition| definition.outline.id.is_none_or(|id| !ids.contains(&id)))
            .cloned()
            .collect()
    }
}
