//! Lists that a reload replaces while people sign in: handlers, and sources of attributes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

/// A list that can be replaced as a whole; cheap to clone, and all clones have the new one.
///
/// Whoever has loaded a list goes on with it, so that a sign-in ends with the connections it began with.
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
    /// The present list.
    pub fn load(&self) -> Arc<[Arc<T>]> {
        self.0.borrow().clone()
    }

    /// Each entry of the present list.
    pub fn iter(&self) -> ReloadableIter<T> {
        ReloadableIter {
            list: self.load(),
            next: 0,
        }
    }

    /// The length of the present list.
    pub fn len(&self) -> usize {
        self.0.borrow().len()
    }

    /// Whether the present list is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Puts another list in force.
    pub fn replace(&self, list: Vec<Arc<T>>) {
        self.0.send_replace(list.into());
    }

    /// Says when the list is replaced.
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

/// The entries of a list, which stays the same meanwhile.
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

/// A name of a handler or source, kept until the process ends: sessions and metrics have it longer than the handler lives.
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
