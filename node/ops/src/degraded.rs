//! Tracks the files, or parts of files, that the node has skipped because they are invalid.
//!
//! The list appears in the status, in a metric and, once per reload, in the log. It contains no
//! personal data.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use prometheus::IntGauge;

const MAX_STATUS_LINES: usize = 20;

/// The current errors of each component. All clones share one list.
#[derive(Clone, Debug)]
pub struct DegradedState {
    errors: Arc<Mutex<BTreeMap<&'static str, String>>>,
    gauge: IntGauge,
}

impl DegradedState {
    /// Creates an empty list. `gauge` is 1 while it has entries.
    pub fn new(gauge: IntGauge) -> Self {
        Self {
            errors: Arc::default(),
            gauge,
        }
    }

    /// Replaces the errors of a component, one per line. `None` clears them.
    pub fn set(&self, component: &'static str, message: Option<String>) {
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        match message {
            Some(message) => drop(errors.insert(component, message)),
            None => drop(errors.remove(component)),
        }
        self.gauge.set(i64::from(!errors.is_empty()));
    }

    /// Returns the lines for the status.
    pub fn lines(&self) -> Vec<String> {
        let errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        let lines = errors.iter().flat_map(|(component, message)| {
            let lines = message.lines();
            lines.map(move |line| format!("{component}: {line}"))
        });
        lines.take(MAX_STATUS_LINES).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_reported_until_cleared() {
        let gauge = IntGauge::new("g", "g").unwrap();
        let degraded = DegradedState::new(gauge.clone());
        let line_count = || degraded.lines().len();
        assert_eq!((line_count(), gauge.get()), (0, 0));
        degraded.set("users", Some("one\ntwo".to_owned()));
        degraded.set("services", Some("three".to_owned()));
        assert_eq!((line_count(), gauge.get()), (3, 1));
        degraded.set("users", None);
        assert_eq!((line_count(), gauge.get()), (1, 1));
        degraded.set("services", None);
        assert_eq!((line_count(), gauge.get()), (0, 0));
    }
}
