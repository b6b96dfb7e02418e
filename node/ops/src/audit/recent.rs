//! Keeps the newest events in memory, whatever the output is, for operators who ask a node what has just
//! happened.
//!
//! The audit thread adds an event after it has written it to the output, so recording costs
//! nothing more. The list has only this node's events and is lost when the process ends.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::refusal::RecentRefusal;

/// Number of events that are kept; a new one replaces the oldest. Each has a few hundred bytes, 10
/// KiB at most.
pub const MAX_RECENT_EVENTS: usize = 1_000;

/// Number of refusals that are kept besides. Each has up to 3 KiB, and usually a tenth of it.
const MAX_RECENT_REFUSALS: usize = 4_000;

/// Number of SAML responses whose decisions about attributes are kept. Each has about 1 KiB, and 20 KiB at most.
const MAX_RECENT_RELEASES: usize = 4_000;

/// An event as it was recorded.
#[derive(Debug)]
pub struct RecentEvent {
    /// When it happened.
    pub when: jiff::Timestamp,
    /// The JSON of the record, ticket ids masked.
    pub json: String,
}

/// The newest events of one kind; cheap to clone.
#[derive(Debug)]
pub(super) struct RingBuffer<T> {
    entries: Arc<Mutex<VecDeque<Arc<T>>>>,
    capacity: usize,
}

impl<T> Clone for RingBuffer<T> {
    fn clone(&self) -> Self {
        Self {
            entries: Arc::clone(&self.entries),
            capacity: self.capacity,
        }
    }
}

impl RingBuffer<RecentEvent> {
    pub(super) fn events() -> Self {
        Self::with_capacity(MAX_RECENT_EVENTS)
    }
}

impl RingBuffer<RecentRefusal> {
    pub(super) fn refusals() -> Self {
        Self::with_capacity(MAX_RECENT_REFUSALS)
    }

    pub(super) fn error_pages() -> Self {
        Self::with_capacity(MAX_RECENT_REFUSALS)
    }

    pub(super) fn releases() -> Self {
        Self::with_capacity(MAX_RECENT_RELEASES)
    }
}

impl<T> RingBuffer<T> {
    fn with_capacity(capacity: usize) -> Self {
        Self {
            entries: Arc::default(),
            capacity,
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Arc<T>>> {
        // Events are moved in and out as a whole, so a panic elsewhere leaves no half-written one.
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, event: T) {
        let mut entries = self.lock();
        if entries.len() >= self.capacity {
            entries.pop_front();
        }
        entries.push_back(Arc::new(event));
    }

    pub(super) fn newest_first(&self) -> Vec<Arc<T>> {
        self.lock().iter().rev().cloned().collect()
    }
}
