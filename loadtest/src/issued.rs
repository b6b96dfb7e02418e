//! Detects tickets that are issued twice.
//!
//! Only hashes of the last [`MAX_TRACKED_TICKETS`] tickets are kept.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};

use crate::lock::lock;

pub const MAX_TRACKED_TICKETS: usize = 1_000_000;

/// A bounded set of the most recent tickets.
struct RecentTickets {
    hasher: RandomState,
    hashes: HashSet<u64>,
    order: VecDeque<u64>,
    capacity: usize,
}

impl Default for RecentTickets {
    fn default() -> Self {
        Self::with_capacity(MAX_TRACKED_TICKETS)
    }
}

impl RecentTickets {
    fn with_capacity(capacity: usize) -> Self {
        Self {
            hasher: RandomState::new(),
            hashes: HashSet::new(),
            order: VecDeque::new(),
            capacity,
        }
    }

    /// Adds a ticket. Returns false if it was already present.
    fn insert(&mut self, ticket: &str) -> bool {
        let hash = self.hasher.hash_one(ticket);
        if !self.hashes.insert(hash) {
            return false;
        }
        self.order.push_back(hash);
        if self.order.len() > self.capacity
            && let Some(oldest) = self.order.pop_front()
        {
            self.hashes.remove(&oldest);
        }
        true
    }
}

/// A set of recent tickets that workers share.
#[derive(Clone, Default)]
pub struct IssuedTickets(Arc<Mutex<RecentTickets>>);

impl IssuedTickets {
    /// Adds a ticket. Returns false if it was already present.
    pub fn insert(&self, ticket: &str) -> bool {
        lock(&self.0).insert(ticket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_ticket_is_evicted() {
        let mut recent = RecentTickets::with_capacity(2);
        assert!(recent.insert("ST-1") && recent.insert("ST-2") && !recent.insert("ST-1"));
        assert!(recent.insert("ST-3") && !recent.insert("ST-2"));
        assert!(recent.insert("ST-1"), "the oldest ticket was evicted");
        assert!(recent.hashes.len() <= 2 && recent.order.len() <= 2);
    }
}
