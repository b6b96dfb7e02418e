//! Detects an import that would undo a revocation, a disabling or a deletion.
//!
//! A file does not say which version it was based on, so the history decides. Each value that the
//! import would add or remove is traced to the version that last changed it. The import may reverse
//! that change only if the operator made it, from the same file or folder.

#[cfg(test)]
mod tests;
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

    /// Returns `None` for several files. Their folder would also match files that were not read.
    pub(crate) fn from_files(files: &[PathBuf]) -> Option<Self> {
        match files {
            [only] => Self::new(only),
            _ => None,
        }
    }

    pub(crate) fn to_text(&self) -> String {
        sanitize(&self.0.to_string_lossy())
    }

    /// Returns whether this Unix account stored a version from this file, or by importing a folder
    /// that has it.
    fn is_origin_of(&self, version: &DocumentVersionInfo) -> bool {
        let parts = version.author.split_once(SOURCE_SEPARATOR);
        is_by_this_account(version)
            && parts.is_some_and(|(_, source)| Path::new(&self.to_text()).starts_with(source))
    }
}

fn is_by_this_account(version: &DocumentVersionInfo) -> bool {
    let uid = version.author.strip_prefix("uid ");
    let uid = uid.and_then(|rest| rest.split([' ', ',']).next()?.parse().ok());
    uid == Some(rustix::process::geteuid().as_raw())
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
    origin: Origin,
}

/// How a version relates to the operator who imports.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// The operator has seen the version, or made it from the same path.
    Known,
    /// The same account made it before any version had a source. Older releases record no source, so
    /// it may be an earlier run of the same import.
    Unrecorded,
    Foreign,
}

impl Origin {
    /// Returns whether the operator must confirm adding or removing `value`.
    fn protects(self, value: &AccessValue, is_added: bool) -> bool {
        match self {
            Self::Known => false,
            Self::Unrecorded if is_added => value.is_credential(),
            Self::Unrecorded => value.disables,
            Self::Foreign => true,
        }
    }
}

impl ImportedDocument<'_> {
    /// Returns the version that the operator has fetched, or a later one from the same path, because
    /// storing a file does not update the version that it names.
    pub(crate) fn find_base<'h>(
        &self,
        history: &'h [FetchedVersion],
    ) -> Option<&'h FetchedVersion> {
        let is_fetched = |item: &FetchedVersion| Some(item.version.as_str()) == self.base_version;
        let fetched = history.iter().find(|item| is_fetched(item))?;

        let mut later = history.iter().take_while(|item| !is_fetched(item));
        let own = later.find(|item| self.file.is_some_and(|file| file.is_origin_of(item)));
        Some(own.unwrap_or(fetched))
    }

    /// Returns a line for each version whose changes the import would undo. `history` begins with the
    /// latest version.
    pub(crate) fn find_reversals(&self, history: &[FetchedVersion]) -> Vec<String> {
        let history: Vec<&DocumentVersionInfo> = history.iter().map(|version| &**version).collect();
        self.find_reversals_in(&history)
    }

    fn find_reversals_in(&self, history: &[&DocumentVersionInfo]) -> Vec<String> {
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
        for value in current.values.all.symmetric_difference(&imported.all) {
            if !is_harmless(value, &imported, &revisions)
                && let Some(change) = find_last_change(value, &revisions, is_pruned)
                && change.origin.protects(value, imported.contains(value))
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

    fn list_revisions<'a>(&self, history: &[&'a DocumentVersionInfo]) -> Vec<Revision<'a>> {
        let oldest_with_source = history
            .iter()
            .rposition(|version| version.author.contains(SOURCE_SEPARATOR));

        let mut is_seen = false;
        let mut revisions = Vec::new();
        for (index, &version) in history.iter().enumerate() {
            is_seen |= Some(version.version.as_str()) == self.base_version;
            let predates_sources = oldest_with_source.is_none_or(|oldest| index > oldest);
            let origin = if is_seen || self.file.is_some_and(|file| file.is_origin_of(version)) {
                Origin::Known
            } else if predates_sources && is_by_this_account(version) {
                Origin::Unrecorded
            } else {
                Origin::Foreign
            };

            // A definition that is restored after its deletion has not changed any value.
            if version.content.is_some() || !self.kind.has_fields {
                revisions.push(Revision {
                    version,
                    values: self.read_values(version.content.as_deref()),
                    origin,
                });
            }
        }
        revisions
    }

    fn read_values(&self, content: Option<&str>) -> AccessValues {
        match content {
            None => AccessValues::default(),
            Some(text) if self.kind.has_fields => values::from_definition(text),
            Some(text) => values::from_setting(self.key, text),
        }
    }
}

/// Returns whether adding or removing `value` is clearly not the result of an outdated file.
fn is_harmless(value: &AccessValue, imported: &AccessValues, revisions: &[Revision<'_>]) -> bool {
    if imported.contains(value) {
        return value.is_restriction;
    }

    // A new member of a list does not replace another member, except when a secret is rotated.
    let is_list = |values: &AccessValues| values.list_paths.contains(&value.path);
    let is_member = is_list(imported)
        || revisions
            .first()
            .is_some_and(|current| is_list(&current.values));
    if value.disables || (is_member && !value.is_credential()) {
        return false;
    }

    // The import replaces the value by one that no version has had.
    let is_new = |other: &AccessValue| {
        revisions
            .iter()
            .all(|revision| !revision.values.contains(other))
    };
    imported
        .all
        .iter()
        .any(|other| other.path == value.path && is_new(other))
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
    let may_be_pruned = is_pruned
        && revisions
            .iter()
            .all(|revision| revision.origin == Origin::Foreign);
    revisions.last().filter(|_| value.disables || may_be_pruned)
}
