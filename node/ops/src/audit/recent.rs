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
pub const KEPT_MAX: usize = 1_000;

/// Number of refusals that are kept besides. Each has up to 3 KiB, and usually a tenth of it.
const REFUSALS_MAX: usize = 4_000;

/// Number of SAML responses whose decisions about attributes are kept. Each has about 1 KiB, and 20 KiB at most.
const RELEASES_MAX: usize = 4_000;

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
pub(super) struct Recent<T> {
    kept: Arc<Mutex<VecDeque<Arc<T>>>>,
    most: usize,
}

impl<T> Clone for Recent<T> {
    fn clone(&self) -> Self {
        Self {
            kept: Arc::clone(&self.kept),
            most: self.most,
        }
    }
}

impl Recent<RecentEvent> {
    pub(super) fn events() -> Self {
        Self::of(KEPT_MAX)
    }
}

impl Recent<RecentRefusal> {
    pub(super) fn refusals() -> Self {
        Self::of(REFUSALS_MAX)
    }

    pub(super) fn error_pages() -> Self {
        Self::of(REFUSALS_MAX)
    }

    pub(super) fn releases() -> Self {
        Self::of(RELEASES_MAX)
    }
}

impl<T> Recent<T> {
    fn of(most: usize) -> Self {
        Self {
            kept: Arc::default(),
            most,
        }
    }

    fn locked(&self) -> MutexGuard<'_, VecDeque<Arc<T>>> {
        // Events are moved in and out as a whole, so a panic elsewhere leaves no half-written one.
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn keep(&self, event: T) {
        let mut kept = self.locked();
        if kept.len() >= self.most {
            kept.pop_front();
        }
        kept.push_back(Arc::new(event));
    }

    pub(super) fn newest_first(&self) -> Vec<Arc<T>> {
        self.locked().iter().rev().cloned().collect()
    }
}
