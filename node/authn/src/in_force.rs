//! Lists that a reload replaces while people sign in: handlers, and sources of attributes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

/// A list that can be replaced as a whole; cheap to clone, and all clones have the new one.
///
/// Whoever has loaded a list goes on with it, so that a sign-in ends with the connections it began with.
pub struct InForce<T: ?Sized>(watch::Sender<Arc<[Arc<T>]>>);

impl<T: ?Sized> Clone for InForce<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: ?Sized> std::fmt::Debug for InForce<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "InForce({})", self.0.borrow().len())
    }
}

impl<T: ?Sized> From<Vec<Arc<T>>> for InForce<T> {
    fn from(list: Vec<Arc<T>>) -> Self {
        Self(watch::Sender::new(list.into()))
    }
}

impl<T: ?Sized> From<&Self> for InForce<T> {
    fn from(list: &Self) -> Self {
        list.clone()
    }
}

impl<T: ?Sized> InForce<T> {
    /// The present list.
    pub fn load(&self) -> Arc<[Arc<T>]> {
        self.0.borrow().clone()
    }

    /// Each entry of the present list.
    pub fn iter(&self) -> Entries<T> {
        Entries {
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
    pub fn changes(&self) -> watch::Receiver<Arc<[Arc<T>]>> {
        self.0.subscribe()
    }
}

impl<T: ?Sized> IntoIterator for &InForce<T> {
    type Item = Arc<T>;
    type IntoIter = Entries<T>;

    fn into_iter(self) -> Entries<T> {
        self.iter()
    }
}

/// The entries of a list, which stays the same meanwhile.
#[derive(Debug)]
pub struct Entries<T: ?Sized> {
    list: Arc<[Arc<T>]>,
    next: usize,
}

impl<T: ?Sized> Iterator for Entries<T> {
    type Item = Arc<T>;

    fn next(&mut self) -> Option<Arc<T>> {
        let entry = self.list.get(self.next).cloned();
        self.next += 1;
        entry
    }
}

/// A name of a handler or source, kept until the process ends: sessions and metrics have it longer than the handler lives.
pub(super) fn interned(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    match names.get(name) {
        Some(known) => known,
        None => {
            let new: &'static str = Box::leak(name.into());
            names.insert(new);
            new
        }
    }
}
