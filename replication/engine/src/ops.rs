//! Tables of operations that wait for responses. Messages and timers refer to an operation by its
//! id.

use std::collections::BTreeMap;

/// Ids start at a random value, so that responses to an earlier incarnation match no operation.
pub(super) struct OpIdGenerator(u64);

impl OpIdGenerator {
    pub(super) fn new(first: u64) -> Self {
        Self(first.max(1))
    }

    pub(super) fn next(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// Operations of one kind.
pub(super) struct PendingOps<O>(BTreeMap<u64, O>);

impl<O> Default for PendingOps<O> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<O> PendingOps<O> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn insert(&mut self, id: u64, op: O) {
        self.0.insert(id, op);
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<O> {
        self.0.remove(&id)
    }

    pub(super) fn remove_if(&mut self, id: u64, matches: impl FnOnce(&O) -> bool) -> Option<O> {
        let matches = self.0.get(&id).is_some_and(matches);
        matches.then(|| self.remove(id)).flatten()
    }

    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut O> {
        self.0.get_mut(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &O)> {
        self.0.iter().map(|(id, op)| (*id, op))
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
