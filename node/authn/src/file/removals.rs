//! Tracks the users who were disabled in the users file or removed from it, so that their sessions
//! can be ended.
//!
//! A disabled user is deprovisioned at once, and a removed one after [`REMOVAL_GRACE_PERIOD`]. A
//! truncated file looks like the removal of many users, so users who disappear in bulk are only
//! marked as missing. They keep their sessions until most of them are back or an operator confirms
//! the removal. Individual removals still take effect meanwhile. The state survives a restart.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{MAX_FILE_BYTES, REMOVAL_GRACE_PERIOD, UsersFile};
use castor_user::UserKey;
use castor_util::clock;
use castor_util::files::{self, PRIVATE};
use castor_util::mass_removal::is_plausible_removal;

const STATE_FILE_HEADER: &str = "castor-people-v1";
/// Line prefixes in the state file. A user name cannot contain a tab.
const MISSING_PREFIX: &str = "missing\t";
const REMOVED_PREFIX: &str = "left\t";

/// Users who disappeared from the users file in bulk, and whose sessions therefore continue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissingUsers {
    /// Their names.
    pub names: BTreeSet<String>,
    /// How many users the file had before.
    pub total: usize,
}

/// Compares each version of the users file with the last trusted one.
#[derive(Debug)]
pub(super) struct RemovalTracker {
    state: Mutex<RemovalState>,
    /// The case-folded names of the missing users. *Security*: logins read this without a lock, so
    /// that the timing of a rejection does not reveal which users exist.
    missing_keys: ArcSwap<HashSet<String>>,
    user_removed: Notify,
    pub(super) reloaded: Notify,
}

#[derive(Debug, Default)]
struct RemovalState {
    /// The users whose sessions remain valid.
    active: BTreeSet<String>,
    /// The active users who are part of a bulk removal, and since when.
    missing: BTreeMap<String, Instant>,
    /// Disabled and removed users whose sessions have not been ended yet, and since when.
    removed: BTreeMap<String, Instant>,
    /// The removed users that an operator has confirmed. Their sessions end even if the file has an
    /// invalid entry whose user name is unknown.
    confirmed: BTreeSet<String>,
    /// The state file.
    path: Option<PathBuf>,
}

/// Returns a time whose grace period has already elapsed.
fn before_grace_period() -> Instant {
    let now = clock::timer_now();
    now.checked_sub(REMOVAL_GRACE_PERIOD).unwrap_or(now)
}

impl RemovalTracker {
    /// Treats all disabled users as newly removed, because they may have been disabled while the
    /// node was stopped.
    pub(super) fn new(users: &UsersFile) -> Self {
        let disabled = users.names().filter(|name| !users.keeps_sessions(name));
        let now = clock::timer_now();
        let state = RemovalState {
            active: users.active_names().collect(),
            removed: disabled.map(|name| (name.to_owned(), now)).collect(),
            ..RemovalState::default()
        };
        let tracker = Self {
            state: Mutex::new(state),
            missing_keys: ArcSwap::default(),
            user_removed: Notify::new(),
            reloaded: Notify::new(),
        };
        tracker.publish(&tracker.lock());
        tracker
    }

    fn lock(&self) -> MutexGuard<'_, RemovalState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, state: &RemovalState) {
        let missing = state.missing.keys().map(|name| UserKey::new(name).into());
        self.missing_keys.store(Arc::new(missing.collect()));
        if !state.removed.is_empty() {
            self.user_removed.notify_one();
        }
    }

    /// Restores the state from a file, compares it with `users`, and saves it there from now on.
    /// Blocking.
    pub(super) fn restore_and_persist(&self, place: PathBuf, users: &UsersFile) {
        let mut state = self.lock();
        match load_state(&place) {
            Ok(Some(saved)) => {
                state.active = saved.active;
                state.missing = saved.missing;
                state.removed.extend(saved.removed);
            }
            Ok(None) => {}
            Err(error) => {
                let place = place.display();
                // Log reference: files/state-folder | `node.state_folder` cannot be read or written | Make it writable for the service user
                tracing::warn!(%place, %error, "it is not known who was in the users file before this start");
            }
        }
        state.path = Some(place);
        drop(state);
        self.update(users);
    }

    /// Updates the state after the users file was loaded. Blocking.
    pub(super) fn update(&self, users: &UsersFile) {
        let mut guard = self.lock();
        let state = &mut *guard;
        state.removed.retain(|name, _| !users.keeps_sessions(name));
        state
            .confirmed
            .retain(|name| state.removed.contains_key(name));
        let now = clock::timer_now();
        let total = state.active.len();
        let absent = state
            .active
            .iter()
            .filter(|name| !users.keeps_sessions(name));
        let (disabled, absent): (Vec<_>, Vec<_>) =
            absent.cloned().partition(|name| users.contains(name));
        state
            .removed
            .extend(disabled.into_iter().map(|name| (name, now)));
        let previous = std::mem::take(&mut state.missing);
        let since = |name: String| {
            let since = previous.get(&name).copied().unwrap_or(now);
            (name, since)
        };
        let absent = absent.into_iter().map(since);
        let is_recent = |since: &Instant| since.elapsed() < REMOVAL_GRACE_PERIOD;
        let (mut newly_absent, long_absent): (BTreeMap<_, _>, BTreeMap<_, _>) =
            absent.partition(|(_, since)| is_recent(since));
        // Include users who were removed moments ago, because a tool may remove them one by one.
        let is_just_removed =
            |name: &String, since: &mut Instant| !users.contains(name) && is_recent(since);
        let just_removed: Vec<_> = state.removed.extract_if(.., is_just_removed).collect();
        let total = total + just_removed.len();
        newly_absent.extend(just_removed);
        state.active = users.active_names().collect();
        if !users.is_blank && is_plausible_removal(newly_absent.len() + long_absent.len(), total) {
            // Few enough users are absent to treat them as removed. Those who were missing get a
            // new grace period.
            state
                .removed
                .extend(long_absent.into_keys().map(|name| (name, now)));
            state.removed.extend(newly_absent);
        } else {
            state.missing = long_absent;
            let remaining = total.saturating_sub(state.missing.len());
            if !state.active.is_empty() && is_plausible_removal(newly_absent.len(), remaining) {
                state.removed.extend(newly_absent);
            } else {
                state.missing.extend(newly_absent);
            }
            state.active.extend(state.missing.keys().cloned());
        }
        self.publish(state);
        state.save();
        self.reloaded.notify_one();
    }

    /// Returns whether the user is part of a bulk removal. Case is ignored.
    pub(super) fn is_missing(&self, name: &str) -> bool {
        self.missing_keys
            .load()
            .contains(UserKey::new(name).as_str())
    }

    pub(super) fn missing_users(&self) -> MissingUsers {
        let state = self.lock();
        MissingUsers {
            names: state.missing.keys().cloned().collect(),
            total: state.active.len(),
        }
    }

    /// Marks all missing users as removed, on an operator's confirmation. Blocking.
    pub(super) fn confirm_missing(&self) {
        let mut state = self.lock();
        let since = before_grace_period();
        for name in std::mem::take(&mut state.missing).into_keys() {
            state.active.remove(&name);
            state.confirmed.insert(name.clone());
            state.removed.insert(name, since);
        }
        self.publish(&state);
        state.save();
    }

    pub(super) async fn wait_for_removal(&self) {
        self.user_removed.notified().await;
    }

    /// Returns the users whose sessions must end now.
    pub(super) fn deprovisioned(&self, users: &UsersFile) -> BTreeSet<String> {
        let state = self.lock();
        let removed = state.removed.iter();
        let removed = removed.filter(|(name, since)| {
            state.confirmed.contains(*name) || users.is_deprovisioned(name, **since)
        });
        removed.map(|(name, _)| name.clone()).collect()
    }

    /// Blocking.
    pub(super) fn forget(&self, names: &BTreeSet<String>) {
        let mut state = self.lock();
        state.removed.retain(|name, _| !names.contains(name));
        state.save();
    }
}

impl RemovalState {
    fn save(&self) {
        let Some(path) = &self.path else { return };
        let present = self.active.iter();
        let present = present.filter(|name| !self.missing.contains_key(*name));
        let missing = self.missing.keys().map(|name| (MISSING_PREFIX, name));
        let removed = self.removed.keys().map(|name| (REMOVED_PREFIX, name));
        let lines = present.map(|name| ("", name)).chain(missing).chain(removed);
        let mut text = format!("{STATE_FILE_HEADER}\n");
        for (prefix, name) in lines.filter(|(_, name)| !name.contains(char::is_control)) {
            text.extend([prefix, name, "\n"]);
        }
        if std::fs::read(path).is_ok_and(|current| current == text.as_bytes()) {
            return;
        }
        let folder = path.parent().map(std::fs::create_dir_all);
        let result = folder.transpose().map_err(Into::into);
        if let Err(error) = result.and_then(|_| files::write(path, text.as_bytes(), PRIVATE)) {
            // Log reference: files/state-folder
            tracing::warn!(%error, "after a restart this node will not know who was in the users file");
        }
    }
}

/// Returns `None` if there is no state file.
fn load_state(path: &Path) -> std::io::Result<Option<RemovalState>> {
    let file = match std::fs::File::open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        result => result?,
    };
    let mut text = String::new();
    file.take(2 * MAX_FILE_BYTES).read_to_string(&mut text)?;
    let mut lines = text.lines();
    if lines.next() != Some(STATE_FILE_HEADER) {
        return Err(std::io::Error::other(
            "the file format is not supported by this release",
        ));
    }
    let (mut saved, since) = (RemovalState::default(), before_grace_period());
    for line in lines {
        if let Some(name) = line.strip_prefix(REMOVED_PREFIX) {
            saved.removed.insert(name.to_owned(), since);
            continue;
        }
        let missing = line.strip_prefix(MISSING_PREFIX);
        saved.active.insert(missing.unwrap_or(line).to_owned());
        saved
            .missing
            .extend(missing.map(|name| (name.to_owned(), since)));
    }
    Ok(Some(saved))
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_util::clock::Rng;

    #[test]
    fn is_missing_does_not_take_the_lock() {
        let users = UsersFile::parse("", &Rng::seeded(3)).unwrap();
        let tracker = RemovalTracker::new(&users);
        let mut state = tracker.lock();
        state.missing.insert("Jane".to_owned(), clock::timer_now());
        tracker.publish(&state);
        assert_eq!(
            ["jane", "joe"].map(|name| tracker.is_missing(name)),
            [true, false]
        );
        drop(state);
    }
}
