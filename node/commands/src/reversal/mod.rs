//! Detects an import that would undo a revocation, a disabling or a deletion.
//!
//! A file does not say which version it was based on, so the history decides. Each value that the
//! import would add or remove is traced to the version that last changed it. The import may reverse
//! that change only if the operator made it, from the same file or folder.

mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::documents::{DocumentCollection, FetchedVersion};
use crate::table::sanitize;
use castor_api::documents::{DocumentVersionInfo, SOURCE_SEPARATOR};
use castor_cluster::documents::{SERVICE, versions_kept};
use values::{AccessValue, AccessValues};

/// The file or folder from which documents are read. The history records it with the author.
#[derive(Clone, Debug)]
pub(crate) struct ImportSource(PathBuf);

impl ImportSource {
    /// Returns `None` for standard input. Links are not resolved, because their targets often
    /// change with each deployment.
    pub(crate) fn new(path: &Path) -> Option<Self> {
        let is_file = path != Path::new("-") && !path.starts_with("/dev");
        let path = std::path::absolute(path).ok().filter(|_| is_file)?;
        Some(Self(path.components().collect()))
    }

    /// Returns the only file, or the folder that has all of them.
    pub(crate) fn common_to(files: &[PathBuf]) -> Option<Self> {
        let sources: Option<Vec<Self>> = files.iter().map(|file| Self::new(file)).collect();
        match sources?.as_slice() {
            [] => None,
            [only] => Some(only.clone()),
            [first, others @ ..] => {
                let folder = first.0.parent()?;
                let is_common = others.iter().all(|other| other.0.parent() == Some(folder));
                is_common.then(|| Self(folder.to_owned()))
            }
        }
    }

    pub(crate) fn to_text(&self) -> String {
        sanitize(&self.0.to_string_lossy())
    }

    /// Returns whether this Unix account stored a version from this file, or from its folder.
    fn is_origin_of(&self, version: &DocumentVersionInfo) -> bool {
        let Some((actor, source)) = version.author.split_once(SOURCE_SEPARATOR) else {
            return false;
        };
        let uid = actor.strip_prefix("uid ");
        let uid = uid.and_then(|rest| rest.split([' ', ',']).next()?.parse().ok());
        uid == Some(rustix::process::geteuid().as_raw())
            && Path::new(&self.to_text()).starts_with(source)
    }
}

/// A document that an import would change.
pub(crate) struct ImportedDocument<'a> {
    pub(crate) kind: DocumentCollection,
    pub(crate) key: &'a str,
    /// `None` deletes the document.
    pub(crate) content: Option<&'a str>,
    pub(crate) file: Option<&'a ImportSource>,
    /// The version that the operator has fetched and edited, if that is known.
    pub(crate) base_version: Option<&'a str>,
}

/// The values that one version has.
struct Revision<'a> {
    version: &'a DocumentVersionInfo,
    values: AccessValues,
    /// Whether the operator has made or seen this version.
    is_known: bool,
}

impl ImportedDocument<'_> {
    /// Returns a line for each version whose changes the import would undo. `history` begins with the
    /// latest version.
    pub(crate) fn find_reversals(&self, history: &[FetchedVersion]) -> Vec<String> {
        let name = format!(
            "{} {}",
            self.kind.singular,
            castor_config::display_name(self.key)
        );
        if let Some(latest) = history.first()
            && self.kind.has_fields
            && latest.content.is_none()
        {
            return vec![sanitize(&format!(
                "this would bring back {name}, which {} deleted at {}",
                latest.author, latest.created_at
            ))];
        }

        let revisions = self.list_revisions(history);
        let Some(current) = revisions.first() else {
            return Vec::new();
        };
        let imported = self.read_values(self.content);
        let is_pruned = history.len() >= versions_kept(SERVICE);

        let mut reversed: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
        for value in current.values.symmetric_difference(&imported) {
            if !is_harmless(value, &imported, &revisions)
                && let Some(change) = find_last_change(value, &revisions, is_pruned)
                && !change.is_known
            {
                let version = change.version;
                let fields = reversed.entry((&version.created_at, &version.author));
                fields.or_default().insert(&value.field);
            }
        }

        let lines = reversed.into_iter().map(|((time, author), fields)| {
            let fields = Vec::from_iter(fields).join(", ");
            sanitize(&format!(
                "this would undo what {author} changed in {name} at {time}: {fields}"
            ))
        });
        lines.collect()
    }

    fn list_revisions<'a>(&self, history: &'a [FetchedVersion]) -> Vec<Revision<'a>> {
        let mut is_seen = false;
        let mut revisions = Vec::new();
        for version in history {
            is_seen |= Some(version.version.as_str()) == self.base_version;
            // A definition that is restored after its deletion has not changed any value.
            if version.content.is_some() || !self.kind.has_fields {
                revisions.push(Revision {
                    version,
                    values: self.read_values(version.content.as_deref()),
                    is_known: is_seen || self.file.is_some_and(|file| file.is_origin_of(version)),
                });
            }
        }
        revisions
    }

    fn read_values(&self, content: Option<&str>) -> AccessValues {
        match content {
            None => AccessValues::new(),
            Some(text) if self.kind.has_fields => values::from_definition(text),
            Some(text) => values::from_setting(self.key, text),
        }
    }
}

/// Returns whether adding or removing `value` is clearly not the result of an outdated file.
fn is_harmless(value: &AccessValue, imported: &AccessValues, revisions: &[Revision<'_>]) -> bool {
    let in_same_field = |other: &&AccessValue| other.path == value.path;
    if imported.contains(value) {
        // The import brings back a restriction that is gone.
        let mut current = revisions.iter().take(1).flat_map(|current| &current.values);
        return value.is_restriction && !current.any(|other| in_same_field(&other));
    }

    // The import replaces the value by one that no version has had.
    let is_new = |other: &AccessValue| {
        revisions
            .iter()
            .all(|revision| !revision.values.contains(other))
    };
    !value.disables && imported.iter().filter(in_same_field).any(is_new)
}

/// Returns the latest revision that added or removed `value`.
fn find_last_change<'a>(
    value: &AccessValue,
    revisions: &'a [Revision<'a>],
    is_pruned: bool,
) -> Option<&'a Revision<'a>> {
    let mut pairs = revisions.iter().zip(revisions.iter().skip(1));
    let change =
        pairs.find(|(newer, older)| newer.values.contains(value) != older.values.contains(value));
    if let Some((newer, _)) = change {
        return Some(newer);
    }

    // The change may be older than the history, and then older than the operator's last import.
    let may_be_pruned = is_pruned && !revisions.iter().any(|revision| revision.is_known);
    revisions.last().filter(|_| value.disables || may_be_pruned)
}
