//! Who has left the users file, so that their sessions end.
//!
//! A file that was cut off looks like one that many people have left. Promises: whoever is disabled has left; so has somebody whose
//! name is missing for [`REMOVED_AFTER`]; while many names that went at once are missing, none of them has, until most are back or an
//! operator confirms it. Whoever is removed alone meanwhile has left. A restart of the node changes nothing about that.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{FILE_MAX, REMOVED_AFTER, Users};
use castor_user::UserKey;
use castor_util::clock;
use castor_util::files::{self, PRIVATE};
use castor_util::lists::are_few;

const FIRST_LINE: &str = "castor-people-v1";
/// What the lines of these people begin with. No name has a tab.
const MISSING: &str = "missing\t";
const LEFT: &str = "left\t";

/// People who are missing from the users file, and whose sessions go on because many were missing at once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// Their names.
    pub names: BTreeSet<String>,
    /// How many people the file had.
    pub of: usize,
}

/// The people of the users file when it was last believed.
#[derive(Debug)]
pub(super) struct Roll {
    inside: Mutex<Inside>,
    /// The folded names of those who are missing. *Security*: sign-ins look here and wait for nothing, because the time of a
    /// refusal must not tell who is known.
    missing: ArcSwap<HashSet<String>>,
    somebody_left: Notify,
    pub(super) was_read: Notify,
}

#[derive(Debug, Default)]
struct Inside {
    /// The people whose sessions go on.
    people: BTreeSet<String>,
    /// Those of them who are missing, and since when.
    missing: BTreeMap<String, Instant>,
    /// Those who have left, and since when, until their sessions are ended.
    left: BTreeMap<String, Instant>,
    /// Those of them whom an operator has confirmed. An entry that cannot be read is not theirs.
    confirmed: BTreeSet<String>,
    /// Where all this is kept over a restart.
    place: Option<PathBuf>,
}

/// Before the people who went lately.
fn long_ago() -> Instant {
    let now = clock::timer_now();
    now.checked_sub(REMOVED_AFTER).unwrap_or(now)
}

impl Roll {
    /// Whoever is disabled may have been disabled while this node was stopped.
    pub(super) fn new(users: &Users) -> Self {
        let disabled = users.names().filter(|name| !users.keeps(name));
        let now = clock::timer_now();
        let inside = Inside {
            people: users.users_with_sessions().collect(),
            left: disabled.map(|name| (name.to_owned(), now)).collect(),
            ..Inside::default()
        };
        let this = Self {
            inside: Mutex::new(inside),
            missing: ArcSwap::default(),
            somebody_left: Notify::new(),
            was_read: Notify::new(),
        };
        this.tell(&this.inside());
        this
    }

    fn inside(&self) -> MutexGuard<'_, Inside> {
        self.inside.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tell(&self, inside: &Inside) {
        let missing = inside.missing.keys().map(|name| UserKey::of(name).into());
        self.missing.store(Arc::new(missing.collect()));
        if !inside.left.is_empty() {
            self.somebody_left.notify_one();
        }
    }

    /// Compares with the people whom an earlier process has kept in `place`, and keeps them there from now on. Blocking.
    pub(super) fn keep_in(&self, place: PathBuf, users: &Users) {
        let mut inside = self.inside();
        match read(&place) {
            Ok(Some(kept)) => {
                inside.people = kept.people;
                inside.missing = kept.missing;
                inside.left.extend(kept.left);
            }
            Ok(None) => {}
            Err(error) => {
                let place = place.display();
                // Log reference: files/state-folder | `node.state_folder` cannot be read or written | Make it writable for the service user
                tracing::warn!(%place, %error, "it is not known who was in the users file before this start");
            }
        }
        inside.place = Some(place);
        drop(inside);
        self.compare(users);
    }

    /// Takes note of a file that was read. Blocking.
    pub(super) fn compare(&self, users: &Users) {
        let mut inside = self.inside();
        let this = &mut *inside;
        this.left.retain(|name, _| !users.keeps(name));
        this.confirmed.retain(|name| this.left.contains_key(name));
        let now = clock::timer_now();
        let of = this.people.len();
        let gone = this.people.iter().filter(|name| !users.keeps(name));
        let (disabled, gone): (Vec<_>, Vec<_>) = gone.cloned().partition(|name| users.has(name));
        this.left
            .extend(disabled.into_iter().map(|name| (name, now)));
        let before = std::mem::take(&mut this.missing);
        let since = |name: String| {
            let since = before.get(&name).copied().unwrap_or(now);
            (name, since)
        };
        let gone = gone.into_iter().map(since);
        let is_new = |since: &Instant| since.elapsed() < REMOVED_AFTER;
        let (mut new, old): (BTreeMap<_, _>, BTreeMap<_, _>) =
            gone.partition(|(_, since)| is_new(since));
        // Whoever has left a moment ago counts, too: a tool may remove one after the other.
        let is_late = |name: &String, since: &mut Instant| !users.has(name) && is_new(since);
        let lately: Vec<_> = this.left.extract_if(.., is_late).collect();
        let of = of + lately.len();
        new.extend(lately);
        this.people = users.users_with_sessions().collect();
        if !users.is_blank && are_few(new.len() + old.len(), of) {
            // Most are back. The others may still come.
            this.left.extend(old.into_keys().map(|name| (name, now)));
            this.left.extend(new);
        } else {
            this.missing = old;
            let rest = of.saturating_sub(this.missing.len());
            if !this.people.is_empty() && are_few(new.len(), rest) {
                this.left.extend(new);
            } else {
                this.missing.extend(new);
            }
            this.people.extend(this.missing.keys().cloned());
        }
        self.tell(this);
        this.write();
        self.was_read.notify_one();
    }

    /// Whether somebody is missing, by the name that they have typed.
    pub(super) fn misses(&self, typed: &str) -> bool {
        self.missing.load().contains(UserKey::of(typed).as_str())
    }

    pub(super) fn missing(&self) -> Missing {
        let inside = self.inside();
        Missing {
            names: inside.missing.keys().cloned().collect(),
            of: inside.people.len(),
        }
    }

    /// Ends the sessions of those who are missing: an operator says that they have left. Blocking.
    pub(super) fn forget_missing(&self) {
        let mut inside = self.inside();
        let since = long_ago();
        for name in std::mem::take(&mut inside.missing).into_keys() {
            inside.people.remove(&name);
            inside.confirmed.insert(name.clone());
            inside.left.insert(name, since);
        }
        self.tell(&inside);
        inside.write();
    }

    pub(super) async fn somebody_left(&self) {
        self.somebody_left.notified().await;
    }

    /// Those whose sessions end now.
    pub(super) fn leavers(&self, users: &Users) -> BTreeSet<String> {
        let inside = self.inside();
        let gone = inside.left.iter();
        let gone = gone.filter(|(name, since)| {
            inside.confirmed.contains(*name) || users.has_lost(name, **since)
        });
        gone.map(|(name, _)| name.clone()).collect()
    }

    /// Blocking.
    pub(super) fn forget_leavers(&self, gone: &BTreeSet<String>) {
        let mut inside = self.inside();
        inside.left.retain(|name, _| !gone.contains(name));
        inside.write();
    }
}

impl Inside {
    fn write(&self) {
        let Some(place) = &self.place else { return };
        let there = self.people.iter();
        let there = there.filter(|name| !self.missing.contains_key(*name));
        let missing = self.missing.keys().map(|name| (MISSING, name));
        let left = self.left.keys().map(|name| (LEFT, name));
        let all = there.map(|name| ("", name)).chain(missing).chain(left);
        let mut text = format!("{FIRST_LINE}\n");
        for (begins, name) in all.filter(|(_, name)| !name.contains(char::is_control)) {
            text.extend([begins, name, "\n"]);
        }
        if std::fs::read(place).is_ok_and(|before| before == text.as_bytes()) {
            return;
        }
        let folder = place.parent().map(std::fs::create_dir_all);
        let written = folder.transpose().map_err(Into::into);
        if let Err(error) = written.and_then(|_| files::write(place, text.as_bytes(), PRIVATE)) {
            // Log reference: files/state-folder
            tracing::warn!(%error, "after a restart this node will not know who was in the users file");
        }
    }
}

/// What an earlier process has kept; `None` if there is no file.
fn read(place: &Path) -> std::io::Result<Option<Inside>> {
    let file = match std::fs::File::open(place) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let mut text = String::new();
    file.take(2 * FILE_MAX).read_to_string(&mut text)?;
    let mut lines = text.lines();
    if lines.next() != Some(FIRST_LINE) {
        return Err(std::io::Error::other(
            "the file format is not supported by this release",
        ));
    }
    let (mut kept, since) = (Inside::default(), long_ago());
    for line in lines {
        if let Some(name) = line.strip_prefix(LEFT) {
            kept.left.insert(name.to_owned(), since);
            continue;
        }
        let missing = line.strip_prefix(MISSING);
        kept.people.insert(missing.unwrap_or(line).to_owned());
        kept.missing
            .extend(missing.map(|name| (name.to_owned(), since)));
    }
    Ok(Some(kept))
}

#[cfg(test)]
mod tests {
    use super::*;
    use castor_util::clock::Rng;

    #[test]
    fn a_sign_in_does_not_wait_for_a_file_that_is_written() {
        let users = Users::parse("", &Rng::seeded(3)).unwrap();
        let roll = Roll::new(&users);
        let mut inside = roll.inside();
        inside.missing.insert("Jane".to_owned(), clock::timer_now());
        roll.tell(&inside);
        assert_eq!(["jane", "joe"].map(|name| roll.misses(name)), [true, false]);
        drop(inside);
    }
}
