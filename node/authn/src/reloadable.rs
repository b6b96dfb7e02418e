//! Lists that a configuration reload replaces while logins are in progress, such as handlers and
//! attribute sources.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

/// A list that is replaced atomically. Clones are cheap and share the list.
///
/// A loaded snapshot does not change, so a login finishes with the connections that it started
/// with.
pub struct ReloadableList<T: ?Sized>(watch::Sender<Arc<[Arc<T>]>>);

impl<T: ?Sized> Clone for ReloadableList<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: ?Sized> std::fmt::Debug for ReloadableList<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReloadableList({})", self.0.borrow().len())
    }
}

impl<T: ?Sized> From<Vec<Arc<T>>> for ReloadableList<T> {
    fn from(list: Vec<Arc<T>>) -> Self {
        Self(watch::Sender::new(list.into()))
    }
}

impl<T: ?Sized> From<&Self> for ReloadableList<T> {
    fn from(list: &Self) -> Self {
        list.clone()
    }
}

impl<T: ?Sized> ReloadableList<T> {
    /// Returns a snapshot of the list.
    pub fn load(&self) -> Arc<[Arc<T>]> {
        self.0.borrow().clone()
    }

    /// Iterates over a snapshot of the list.
    pub fn iter(&self) -> ReloadableIter<T> {
        ReloadableIter {
            list: self.load(),
            next: 0,
        }
    }

    /// Returns the current length.
    pub fn len(&self) -> usize {
        self.0.borrow().len()
    }

    /// Returns whether the list is currently empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Replaces the list for all clones.
    pub fn replace(&self, list: Vec<Arc<T>>) {
        self.0.send_replace(list.into());
    }

    /// Returns a receiver that is notified of each replacement.
    pub fn subscribe(&self) -> watch::Receiver<Arc<[Arc<T>]>> {
        self.0.subscribe()
    }
}

impl<T: ?Sized> IntoIterator for &ReloadableList<T> {
    type Item = Arc<T>;
    type IntoIter = ReloadableIter<T>;

    fn into_iter(self) -> ReloadableIter<T> {
        self.iter()
    }
}

/// An iterator over a snapshot of a list.
#[derive(Debug)]
pub struct ReloadableIter<T: ?Sized> {
    list: Arc<[Arc<T>]>,
    next: usize,
}

impl<T: ?Sized> Iterator for ReloadableIter<T> {
    type Item = Arc<T>;

    fn next(&mut self) -> Option<Arc<T>> {
        let entry = self.list.get(self.next).cloned();
        self.next += 1;
        entry
    }
}

/// Interns the name of a handler or source for the life of the process, because sessions and
/// metrics outlive the handler.
pub(super) fn intern(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    match names.get(name) {
        Some(existing) => existing,
        None => {
            let leaked: &'static str = Box::leak(name.into());
            names.insert(leaked);
            leaked
        }
    }
}
