//! Finds the users in a `shibpid` table whose persistent IDs might belong to another user.
//!
//! Shibboleth looks up IDs by `localId`, and Castor by user name. The two disagree if a name was
//! reassigned or a user was renamed. The newest row reflects the current state.

use std::collections::{BTreeSet, HashMap};

use super::shibpid::ShibpidRow;
use castor_user::UserKey;

/// Conflicts that only the operator can resolve.
#[derive(Debug, Default)]
pub(super) struct OwnerConflicts {
    /// The normalized names of the affected users.
    pub(super) users: BTreeSet<UserKey>,
    /// A description of each conflict, with its remedy.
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
        // A deactivated ID is never issued, so its owner does not matter.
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
            // Rows without an ID are rejected elsewhere.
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
