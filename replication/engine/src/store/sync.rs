//! The synchronization primitives of the store, in one place so that tests can substitute
//! shuttle's.
//!
//! In production a [`Table`] is a `DashMap`, and the atomics come from the standard library. With
//! the `shuttle` feature, which only `races.rs` uses, threads may switch at every access. Each
//! table method is atomic for its entry. No guard leaves this module, which prevents accidental
//! check-then-act races.

#[cfg(not(feature = "shuttle"))]
pub(crate) use std::sync::atomic::{AtomicI64, AtomicU64};

#[cfg(feature = "shuttle")]
pub(crate) use shuttle::sync::atomic::{AtomicI64, AtomicU64};

#[cfg(not(feature = "shuttle"))]
pub(crate) use production::{Lock, Table};

#[cfg(feature = "shuttle")]
pub(crate) use checked::{Lock, Table};

#[cfg(not(feature = "shuttle"))]
mod production {
    use std::hash::BuildHasherDefault;
    use std::sync::{PoisonError, RwLock};

    use castor_proto::ticket::TicketKey;
    use dashmap::{DashMap, Entry};

    use crate::store::keymap::KeyHasher;

    /// Number of locks for each table. With 1,000,000 entries a search holds one lock for about 1,000 of
    /// them.
    const LOCKS: usize = 4;

    /// Entries by ticket. Any thread can read and change them.
    pub(crate) struct Table<V>(DashMap<TicketKey, V, BuildHasherDefault<KeyHasher>>);

    impl<V> Table<V> {
        pub(crate) fn new() -> Self {
            Self(DashMap::with_hasher_and_shard_amount(
                BuildHasherDefault::default(),
                LOCKS,
            ))
        }

        pub(crate) fn read<R>(&self, key: &TicketKey, f: impl FnOnce(&V) -> R) -> Option<R> {
            self.0.get(key).map(|value| f(&value))
        }

        /// Updates an entry, calling `create` first if it is missing. The second argument of
        /// `change` is true for a new entry.
        pub(crate) fn upsert<R>(
            &self,
            key: TicketKey,
            create: impl FnOnce() -> V,
            change: impl FnOnce(&mut V, bool) -> R,
        ) -> R {
            let (mut slot, inserted) = match self.0.entry(key) {
                Entry::Occupied(slot) => (slot.into_ref(), false),
                Entry::Vacant(slot) => (slot.insert(create()), true),
            };
            change(slot.value_mut(), inserted)
        }

        pub(crate) fn remove_if(
            &self,
            key: &TicketKey,
            predicate: impl FnOnce(&V) -> bool,
        ) -> Option<V> {
            self.0
                .remove_if(key, |_, value| predicate(value))
                .map(|(_, value)| value)
        }

        /// Maps all entries. Each is read atomically, but the result is not a snapshot.
        pub(crate) fn map_all<R>(&self, f: impl Fn(&TicketKey, &V) -> R) -> Vec<R> {
            let item = self.0.iter();
            item.map(|item| f(item.key(), item.value())).collect()
        }
    }

    /// One value that any thread can read and change.
    #[derive(Default)]
    pub(crate) struct Lock<V>(RwLock<V>);

    impl<V> Lock<V> {
        pub(crate) fn read<R>(&self, f: impl FnOnce(&V) -> R) -> R {
            f(&self.0.read().unwrap_or_else(PoisonError::into_inner))
        }

        pub(crate) fn write<R>(&self, change: impl FnOnce(&mut V) -> R) -> R {
            change(&mut self.0.write().unwrap_or_else(PoisonError::into_inner))
        }
    }
}

#[cfg(feature = "shuttle")]
mod checked {
    use std::collections::BTreeMap;

    use castor_proto::ticket::TicketKey;
    use shuttle::sync::{Mutex, MutexGuard, PoisonError, RwLock};

    /// Like the production table, with shuttle's lock around each access.
    pub(crate) struct Table<V>(Mutex<BTreeMap<TicketKey, V>>);

    impl<V> Table<V> {
        pub(crate) fn new() -> Self {
            Self(Mutex::new(BTreeMap::new()))
        }

        fn lock(&self) -> MutexGuard<'_, BTreeMap<TicketKey, V>> {
            self.0
                .lock()
                .unwrap_or_else(|poisoned| poisoned.into_inner())
        }

        pub(crate) fn read<R>(&self, key: &TicketKey, inspect: impl FnOnce(&V) -> R) -> Option<R> {
            self.lock().get(key).map(inspect)
        }

        pub(crate) fn upsert<R>(
            &self,
            key: TicketKey,
            create: impl FnOnce() -> V,
            change: impl FnOnce(&mut V, bool) -> R,
        ) -> R {
            let mut entries = self.lock();
            let inserted = !entries.contains_key(&key);
            change(entries.entry(key).or_insert_with(create), inserted)
        }

        pub(crate) fn remove_if(
            &self,
            key: &TicketKey,
            predicate: impl FnOnce(&V) -> bool,
        ) -> Option<V> {
            let mut entries = self.lock();
            entries
                .get(key)
                .is_some_and(predicate)
                .then(|| entries.remove(key))
                .flatten()
        }

        pub(crate) fn map_all<R>(&self, inspect: impl Fn(&TicketKey, &V) -> R) -> Vec<R> {
            let entries = self.lock();
            entries
                .iter()
                .map(|(key, value)| inspect(key, value))
                .collect()
        }
    }

    /// Like the production lock.
    #[derive(Default)]
    pub(crate) struct Lock<V>(RwLock<V>);

    impl<V> Lock<V> {
        pub(crate) fn read<R>(&self, inspect: impl FnOnce(&V) -> R) -> R {
            inspect(&self.0.read().unwrap_or_else(PoisonError::into_inner))
        }

        pub(crate) fn write<R>(&self, change: impl FnOnce(&mut V) -> R) -> R {
            change(&mut self.0.write().unwrap_or_else(PoisonError::into_inner))
        }
    }
}
