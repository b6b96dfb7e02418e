//! Finds the user names of a table whose ids may be those of somebody else.
//!
//! A Shibboleth identity provider finds ids by `localId`, and Castor by user name. A user name can have been given to another
//! person, and a person can have got another user name. The newest row tells how it is at present.

use std::collections::{BTreeSet, HashMap};

use super::shibpid::ShibpidRow;
use castor_user::UserKey;

/// What nobody but an operator can decide.
#[derive(Debug, Default)]
pub(super) struct OwnerConflicts {
    /// The user names, without differences in case.
    pub(super) users: BTreeSet<UserKey>,
    /// What is unclear, and what to do.
    pub(super) reasons: BTreeSet<String>,
}

impl OwnerConflicts {
    pub(super) fn find(entries: &[ShibpidRow]) -> Self {
        let (mut by_name, mut by_id) = (HashMap::new(), HashMap::new());
        for entry in entries {
            keep_newest(&mut by_name, UserKey::new(&entry.user), entry);
            keep_newest(&mut by_id, entry.local_id.as_str(), entry);
        }
        let mut conflicts = Self::default();
        let mut owners: HashMap<(&str, &str), &ShibpidRow> = HashMap::new();
        // Nobody gets a deactivated id, so it does not matter whose it was.
        for entry in entries.iter().filter(|entry| !entry.is_deactivated) {
            let name = UserKey::new(&entry.user);
            let ShibpidRow { user, local_id, .. } = entry;
            if let Some(newest) = by_name.get(&name).filter(|row| row.local_id != *local_id) {
                conflicts.reasons.insert(format!(
                    "{user} has the localId {local_id} and the newer {}: remove the rows of whoever does not have this \
                     user name any more",
                    newest.local_id
                ));
                conflicts.users.insert(name.clone());
            }
            let id = (entry.sp.as_str(), entry.persistent_id.as_str());
            let owner = owners.entry(id).or_insert(entry);
            // A row without an id is refused by itself.
            if !entry.persistent_id.is_empty() && UserKey::new(&owner.user) != name {
                conflicts.reasons.insert(format!(
                    "{} and {user} have the same persistentId at {}: remove the wrong row",
                    owner.user, entry.sp
                ));
                conflicts
                    .users
                    .extend([name.clone(), UserKey::new(&owner.user)]);
            }
            let newest = by_id.get(local_id.as_str());
            if let Some(newest) = newest.filter(|row| UserKey::new(&row.user) != name) {
                conflicts.reasons.insert(format!(
                    "the localId {local_id} has the principalName {user} and the newer {}: \
                     write the current user name into all rows of this localId",
                    newest.user
                ));
                conflicts.users.extend([name, UserKey::new(&newest.user)]);
            }
        }
        conflicts
    }
}

fn keep_newest<'a, K: Eq + std::hash::Hash>(
    newest_by_key: &mut HashMap<K, &'a ShibpidRow>,
    key: K,
    entry: &'a ShibpidRow,
) {
    let newest = newest_by_key.entry(key).or_insert(entry);
    if newest.created < entry.created {
        *newest = entry;
    }
}
