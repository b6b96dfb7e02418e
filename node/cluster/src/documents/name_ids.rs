//! Persistent SAML `NameID`s imported from another IdP.
//!
//! Users are sharded over 256 documents by a hash of their name, so 100,000 ids need few documents
//! and a lookup reads only a small one. The documents do not depend on the order of import. User
//! names that differ only in case share one entry. Revoked ids are not recorded, so importing an
//! older export restores them.

use std::collections::BTreeMap;

use castor_documents::{DocumentId, DocumentVersion, VersionSet};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{DocumentChange, DocumentChangeError, Documents, Precondition};
use castor_util::boxed;
use castor_util::clock::Rng;

/// The document kind, keyed by shard. Older releases reject it, because they would send SPs
/// different ids.
pub const NAME_IDS: &str = "saml-name-ids";

/// The SAML limit for a persistent id. It is also applied to user names.
const MAX_NAME_BYTES: usize = 256;
/// The limit in the SAML specification.
const MAX_ENTITY_ID_BYTES: usize = 1024;

/// Keyed by entity id.
type NameIdShard = BTreeMap<String, NameIdsByUser>;
/// Keyed by case-folded user name.
type NameIdsByUser = BTreeMap<String, StoredNameId>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredNameId {
    id: String,
    /// The original user name, if it has uppercase letters.
    #[serde(default, rename = "as", skip_serializing_if = "Option::is_none")]
    exact_name: Option<String>,
}

/// A user's persistent id at one SP, as exported by another IdP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedNameId {
    /// The SP's entity id.
    #[serde(rename = "application")]
    pub entity_id: String,
    /// The user name. It is case-folded for storage.
    #[serde(rename = "person")]
    pub user: String,
    /// The original user name, if it has uppercase letters. Set by the endpoint.
    #[serde(skip)]
    pub exact_name: Option<String>,
    /// The persistent id. If all were revoked, this is `None` and the user gets a random id, as in
    /// Shibboleth.
    pub name: Option<String>,
    /// The revoked ids.
    #[serde(rename = "ended", default, skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<String>,
}

/// A field of an imported id cannot be stored.
#[derive(Debug, thiserror::Error)]
#[error("{label} must have 1 to {max_len} bytes, without control characters")]
pub struct InvalidNameId {
    label: &'static str,
    max_len: usize,
}

impl ImportedNameId {
    /// Checks that the entry can be stored.
    ///
    /// # Errors
    /// Fails if a value is empty, too long or has control characters.
    pub fn validate(&self) -> Result<(), InvalidNameId> {
        let fits = |text: &str, max_len: usize| {
            (1..=max_len).contains(&text.len()) && !text.contains(char::is_control)
        };
        let names = self.name.iter().chain(&self.revoked);
        for (label, text, max_len) in [
            ("the entity id", &self.entity_id, MAX_ENTITY_ID_BYTES),
            ("the user name", &self.user, MAX_NAME_BYTES),
        ]
        .into_iter()
        .chain(names.map(|name| ("the persistent id", name, MAX_NAME_BYTES)))
        {
            if !fits(text, max_len) {
                return Err(InvalidNameId { label, max_len });
            }
        }
        Ok(())
    }
}

/// What to do with a list of persistent ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameIdAction {
    /// Store them.
    Import,
    /// Delete them.
    Remove,
}

#[derive(Debug, Default)]
struct NameIdImportPlan {
    changes: Vec<DocumentChange>,
    /// The number of ids that are added, changed or removed.
    changed: usize,
}

impl Documents {
    /// Imports or removes persistent ids, and returns how many changed. A dry run only counts them.
    ///
    /// # Errors
    /// See [`DocumentChangeError`].
    #[boxed]
    pub async fn import_name_ids(
        &self,
        action: NameIdAction,
        entries: Vec<ImportedNameId>,
        dry_run: bool,
        author: &str,
    ) -> Result<usize, DocumentChangeError> {
        let this = self.clone();
        // Planning parses and serializes megabytes of JSON.
        let task = castor_util::blocking::spawn(move || {
            let versions = this.versions().read();
            plan_import(&versions, entries, action, &this.0.rng)
        });
        let plan = task.await.map_err(DocumentChangeError::rejected)?;
        let plan = plan.map_err(DocumentChangeError::rejected)?;
        if !dry_run {
            self.commit(plan.changes, author).await?;
        }
        Ok(plan.changed)
    }
}

/// Returns the document for a user. All functions here expect case-folded user names.
pub fn shard_id(user: &str) -> DocumentId {
    let digest = blake3::hash(user.as_bytes());
    let first = digest.as_bytes().first().copied().unwrap_or_default();
    DocumentId::new(NAME_IDS, format!("{first:02x}"))
}

/// Checks the content of a document.
///
/// # Errors
/// Fails if it cannot be parsed.
pub fn validate_shard(content: &str) -> Result<(), serde_json::Error> {
    parse(content).map(drop)
}

fn parse(content: &str) -> Result<NameIdShard, serde_json::Error> {
    serde_json::from_str(content)
}

/// Returns a user's document, so that the caller can release the lock before parsing it.
pub fn find_shard(versions: &VersionSet, user: &str) -> Option<DocumentVersion> {
    versions.latest(&shard_id(user)).cloned()
}

/// Returns a user's persistent id at an SP. If `exact_name` is given, the imported user name must
/// also match it in case.
pub fn find_name_id(
    document: &DocumentVersion,
    entity_id: &str,
    user: &str,
    exact_name: Option<&str>,
) -> Option<String> {
    let stored = read_stored(document, entity_id, user)?;
    let spelling = stored.exact_name.as_deref().unwrap_or(user);
    exact_name
        .is_none_or(|exact_name| exact_name == spelling)
        .then_some(stored.id)
}

/// Returns the user name, in its original case, for which an id was imported.
pub fn find_owner(document: &DocumentVersion, entity_id: &str, key: &str) -> Option<String> {
    let stored = read_stored(document, entity_id, key)?;
    Some(stored.exact_name.unwrap_or_else(|| key.to_owned()))
}

fn read_stored(document: &DocumentVersion, entity_id: &str, key: &str) -> Option<StoredNameId> {
    // Other services can have thousands of entries, which are not parsed.
    let entries: BTreeMap<String, &RawValue> = serde_json::from_str(document.content()?).ok()?;
    let mut users: NameIdsByUser = serde_json::from_str(entries.get(entity_id)?.get()).ok()?;
    users.remove(key)
}

/// Why an import is rejected.
#[derive(Debug, thiserror::Error)]
enum NameIdImportError {
    #[error("{user} at {entity_id}: {cause}")]
    Entry {
        user: String,
        entity_id: String,
        cause: InvalidNameId,
    },
    #[error(transparent)]
    Shard(#[from] serde_json::Error),
}

/// Computes the document changes for an import or removal. Fails on the first invalid entry.
fn plan_import(
    versions: &VersionSet,
    entries: Vec<ImportedNameId>,
    action: NameIdAction,
    rng: &Rng,
) -> Result<NameIdImportPlan, NameIdImportError> {
    let mut by_document: BTreeMap<DocumentId, Vec<ImportedNameId>> = BTreeMap::new();
    for entry in entries {
        if let Err(cause) = entry.validate() {
            return Err(NameIdImportError::Entry {
                user: entry.user,
                entity_id: entry.entity_id,
                cause,
            });
        }
        by_document
            .entry(shard_id(&entry.user))
            .or_default()
            .push(entry);
    }
    let mut plan = NameIdImportPlan::default();
    for (id, entries) in by_document {
        let latest = versions.latest(&id);
        let content = latest.and_then(DocumentVersion::content);
        let mut shard = content.map(parse).transpose()?.unwrap_or_default();
        let changed = entries.into_iter().filter(|entry| {
            let users = shard.entry(entry.entity_id.clone()).or_default();
            match action {
                NameIdAction::Import => upsert_name_id(users, entry, rng),
                NameIdAction::Remove => users.remove(&entry.user).is_some(),
            }
        });
        let changed = changed.count();
        if changed == 0 {
            continue;
        }
        shard.retain(|_, users| !users.is_empty());
        plan.changed += changed;
        plan.changes.push(DocumentChange {
            id,
            content: (!shard.is_empty()).then(|| serde_json::json!(shard).to_string()),
            precondition: match (latest, content) {
                (Some(latest), Some(_)) => Precondition::Version(latest.stamp().clone()),
                _ => Precondition::Absent,
            },
        });
    }
    Ok(plan)
}

/// Stores an entry, and returns whether it changed.
fn upsert_name_id(users: &mut NameIdsByUser, entry: &ImportedNameId, rng: &Rng) -> bool {
    let previous = users.get(&entry.user);
    let id = match (&entry.name, previous) {
        (Some(name), _) => name.clone(),
        (None, Some(previous)) if !entry.revoked.contains(&previous.id) => previous.id.clone(),
        (None, _) => format!("{:032x}", u128::from_le_bytes(rng.bytes())),
    };
    let exact_name = entry.exact_name.clone();
    let stored = StoredNameId { id, exact_name };
    let is_new = previous != Some(&stored);
    users.insert(entry.user.clone(), stored);
    is_new
}

#[cfg(test)]
mod tests {
    use castor_documents::MAX_VERSION_BYTES;
    use castor_proto::ids::NodeName;
    use castor_proto::time::WallMs;

    use super::*;

    const WIKI: &str = "https://wiki.example.edu/saml";

    fn imported(user: &str, name: Option<&str>, revoked: &[&str]) -> ImportedNameId {
        ImportedNameId {
            entity_id: WIKI.to_owned(),
            user: user.to_lowercase(),
            exact_name: (user != user.to_lowercase()).then(|| user.to_owned()),
            name: name.map(str::to_owned),
            revoked: revoked.iter().map(|&name| name.to_owned()).collect(),
        }
    }

    /// Applies an import or removal, and returns the number of changed ids.
    fn apply(
        versions: &mut VersionSet,
        entries: Vec<ImportedNameId>,
        action: NameIdAction,
    ) -> usize {
        let plan = plan_import(versions, entries, action, &Rng::system()).unwrap();
        for change in plan.changes {
            let stamp = versions.next_stamp(
                &change.id,
                WallMs::from_millis(1),
                &NodeName::parse("n1").unwrap(),
            );
            let version = DocumentVersion::new(change.id, stamp, None, "jane", change.content);
            versions.join(version.unwrap());
        }
        plan.changed
    }

    fn lookup(versions: &VersionSet, user: &str) -> Option<String> {
        find_name_id(&find_shard(versions, user)?, WIKI, user, None)
    }

    #[test]
    fn revoked_name_id_is_replaced() {
        let mut versions = VersionSet::new(|_| 50);
        let entries = [
            imported("jane", Some("A"), &[]),
            imported("joe", None, &["B"]),
        ];
        assert_eq!(
            apply(&mut versions, entries.to_vec(), NameIdAction::Import),
            2
        );
        assert_eq!(lookup(&versions, "jane").as_deref(), Some("A"));
        let random = lookup(&versions, "joe").unwrap();
        assert!(random != "B" && random.len() == 32, "{random}");
        assert_eq!(
            apply(&mut versions, entries.to_vec(), NameIdAction::Import),
            0,
            "importing again changes nothing"
        );
        assert_eq!(lookup(&versions, "joe"), Some(random));
        apply(
            &mut versions,
            vec![imported("jane", None, &["A"])],
            NameIdAction::Import,
        );
        assert_ne!(lookup(&versions, "jane").as_deref(), Some("A"));
        assert_eq!(
            apply(&mut versions, entries.to_vec(), NameIdAction::Remove),
            2
        );
        assert_eq!(
            (lookup(&versions, "jane"), lookup(&versions, "joe")),
            (None, None)
        );
        assert_eq!(versions.by_kind(NAME_IDS).count(), 0);
    }

    #[test]
    fn case_sensitive_lookup_needs_exact_name() {
        let mut versions = VersionSet::new(|_| 1);
        let find_as = |versions: &VersionSet, exact_name| {
            find_name_id(&find_shard(versions, "jane")?, WIKI, "jane", exact_name)
        };
        apply(
            &mut versions,
            vec![imported("Jane", Some("A"), &[])],
            NameIdAction::Import,
        );
        assert_eq!(find_as(&versions, Some("Jane")).as_deref(), Some("A"));
        assert_eq!(find_as(&versions, Some("jane")), None);
        assert_eq!(find_as(&versions, None).as_deref(), Some("A"));
        // The later spelling replaces the earlier one, so a user never has two ids.
        apply(
            &mut versions,
            vec![imported("jane", Some("B"), &[])],
            NameIdAction::Import,
        );
        assert_eq!(find_as(&versions, Some("Jane")), None);
        assert_eq!(find_as(&versions, Some("jane")).as_deref(), Some("B"));
    }

    #[test]
    fn large_import_fits_in_small_shards() {
        let mut versions = VersionSet::new(|_| 50);
        let user = |number| imported(&format!("person{number}"), Some(&"x".repeat(28)), &[]);
        apply(
            &mut versions,
            (0..100_000).map(user).collect(),
            NameIdAction::Import,
        );
        let longest = versions.iter().map(|version| version.text().len()).max();
        assert!(
            versions.len() <= 256 && longest < Some(MAX_VERSION_BYTES / 20),
            "{longest:?}"
        );
        assert!(lookup(&versions, "person99999").is_some());
    }

    #[test]
    fn invalid_entries_are_rejected() {
        for invalid in [
            imported("", Some("A"), &[]),
            imported("jane", Some(""), &[]),
            imported("jane", Some(&"x".repeat(257)), &[]),
            imported("jane", None, &["A\nB"]),
        ] {
            let result = plan_import(
                &VersionSet::new(|_| 50),
                vec![invalid],
                NameIdAction::Import,
                &Rng::system(),
            );
            assert!(result.unwrap_err().to_string().contains("must have 1 to"));
        }
    }
}
