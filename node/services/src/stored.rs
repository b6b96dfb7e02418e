//! The definitions that the cluster keeps itself, beside those in the folder.
//!
//! They are read as files are, so a mistake has the same consequences. A file wins over a stored definition with the same id,
//! unless it is in the last place.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use super::definition::{Finding, Outline, Report};
use super::file::{Examined, judged};
use super::json;

/// A definition from the documents of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredDefinition {
    /// The id under which it is stored.
    pub key: String,
    /// Its JSON text.
    pub text: Arc<str>,
}

impl StoredDefinition {
    /// What messages call it.
    pub fn place(key: &str) -> PathBuf {
        format!("stored definition {key}").into()
    }

    /// Reads it as a node does.
    pub fn examine(&self) -> Examined {
        let mut report = Report::default();
        let parsed = json::parse(&self.text);
        let outline = parsed.as_ref().map(Outline::of).unwrap_or_default();
        let service = judged(&self.text, &parsed, &mut report);
        Examined {
            path: Self::place(&self.key),
            report,
            outline,
            service: service.map(Arc::new),
            is_unread: false,
        }
    }

    /// Whether a node could take it as it is. Returns what its author should know all the same.
    ///
    /// # Errors
    /// All mistakes, one line each.
    pub fn judge(&self) -> Result<Vec<Finding>, String> {
        let examined = self.examine();
        let mut wrong: Vec<String> = examined
            .report
            .errors
            .iter()
            .map(ToString::to_string)
            .collect();
        let id = examined.outline.id.map(|id| id.to_string());
        if wrong.is_empty() && id.as_deref() != Some(self.key.as_str()) {
            wrong.push(format!(
                "id: must be {}, under which it is stored",
                self.key
            ));
        }
        if wrong.is_empty() {
            Ok(examined.report.warnings)
        } else {
            Err(wrong.join("\n"))
        }
    }
}

/// All stored definitions. Each is read once, because a change of one must not cost the reading of thousands.
#[derive(Debug, Default)]
pub(super) struct Stored {
    definitions: HashMap<String, StoredDefinition>,
    read: HashMap<String, (Arc<str>, Examined)>,
}

impl Stored {
    pub(super) fn set(&mut self, definitions: Vec<StoredDefinition>) {
        self.definitions = definitions
            .into_iter()
            .map(|one| (one.key.clone(), one))
            .collect();
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.definitions.contains_key(key)
    }

    /// Those that no file replaces, read.
    pub(super) fn beside(&mut self, files: &[Examined]) -> Vec<Examined> {
        let ids: HashSet<i64> = files.iter().filter_map(|file| file.outline.id).collect();
        let mut known = std::mem::take(&mut self.read);
        for one in self.definitions.values() {
            let same = known.remove(&one.key).filter(|(text, _)| *text == one.text);
            // A key file that could not be read may be there now.
            let same = same.filter(|(_, examined)| examined.report.errors.is_empty());
            let read = same.unwrap_or_else(|| (Arc::clone(&one.text), one.examine()));
            self.read.insert(one.key.clone(), read);
        }
        let read = self.read.values().map(|(_, examined)| examined);
        read.filter(|one| one.outline.id.is_none_or(|id| !ids.contains(&id)))
            .cloned()
            .collect()
    }
}
