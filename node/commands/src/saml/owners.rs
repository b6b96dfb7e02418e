//! Finds the user names of a table whose ids may be those of somebody else.
//!
//! A Shibboleth identity provider finds ids by `localId`, and Castor by user name. A user name can have been given to another
//! person, and a person can have got another user name. The newest row tells how it is at present.

use std::collections::{BTreeSet, HashMap};

use super::shibpid::Entry;
use castor_user::UserKey;

/// What nobody but an operator can decide.
#[derive(Debug, Default)]
pub(super) struct Unclear {
    /// The user names, without differences in case.
    pub(super) names: BTreeSet<UserKey>,
    /// What is unclear, and what to do.
    pub(super) reasons: BTreeSet<String>,
}

impl Unclear {
    pub(super) fn among(entries: &[Entry]) -> Self {
        let (mut by_name, mut by_id) = (HashMap::new(), HashMap::new());
        for entry in entries {
            keep_newest(&mut by_name, UserKey::of(&entry.person), entry);
            keep_newest(&mut by_id, entry.local_id.as_str(), entry);
        }
        let mut unclear = Self::default();
        let mut owners: HashMap<(&str, &str), &Entry> = HashMap::new();
        // Nobody gets a deactivated id, so it does not matter whose it was.
        for entry in entries.iter().filter(|entry| !entry.is_deactivated) {
            let name = UserKey::of(&entry.person);
            let Entry {
                person, local_id, ..
            } = entry;
            if let Some(newest) = by_name.get(&name).filter(|one| one.local_id != *local_id) {
                unclear.reasons.insert(format!(
                    "{person} has the localId {local_id} and the newer {}: remove the rows of whoever does not have this \
                     user name any more",
                    newest.local_id
                ));
                unclear.names.insert(name.clone());
            }
            let id = (entry.application.as_str(), entry.name.as_str());
            let owner = owners.entry(id).or_insert(entry);
            // A row without an id is refused by itself.
            if !entry.name.is_empty() && UserKey::of(&owner.person) != name {
                unclear.reasons.insert(format!(
                    "{} and {person} have the same persistentId at {}: remove the wrong row",
                    owner.person, entry.application
                ));
                unclear
                    .names
                    .extend([name.clone(), UserKey::of(&owner.person)]);
            }
            let newest = by_id.get(local_id.as_str());
            if let Some(newest) = newest.filter(|one| UserKey::of(&one.person) != name) {
                unclear.reasons.insert(format!(
                    "the localId {local_id} has the principalName {person} and the newer {}: \
                     write the current user name into all rows of this localId",
                    newest.person
                ));
                unclear.names.extend([name, UserKey::of(&newest.person)]);
            }
        }
        unclear
    }
}

fn keep_newest<'a, K: Eq + std::hash::Hash>(
    all: &mut HashMap<K, &'a Entry>,
    key: K,
    entry: &'a Entry,
) {
    let newest = all.entry(key).or_insert(entry);
    if newest.created < entry.created {
        *newest = entry;
    }
}
