//! Keeps the recent events in memory, regardless of the output, so that operators can query them.
//!
//! The audit thread adds an event after writing it, so this costs the caller nothing. The buffers
//! hold only this node's events, and are lost when the process ends.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::refusal::RecentRefusal;

/// The capacity of the event buffer. An event takes a few hundred bytes, and at most 10 KiB.
pub const MAX_RECENT_EVENTS: usize = 1_000;

/// A refusal takes up to 3 KiB, and usually a tenth of that.
const MAX_RECENT_REFUSALS: usize = 4_000;

/// The release decisions of a SAML response take about 1 KiB, and at most 20 KiB.
const MAX_RECENT_RELEASES: usize = 4_000;

/// An event as it was recorded.
#[derive(Debug)]
pub struct RecentEvent {
    /// When it happened.
    pub when: jiff::Timestamp,
    /// The line in the audit log, with ticket ids masked.
    pub json: String,
}

/// A shared buffer that drops its oldest entry when it is full; cheap to clone.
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
        // Events are moved in and out as a whole, so the buffer is consistent even if the lock is
        // poisoned.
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
