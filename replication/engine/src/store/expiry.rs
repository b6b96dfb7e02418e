//! An index of tickets by the second in which they are due for deletion, so that expiry needs no
//! scan of the store.

use std::collections::BTreeMap;

use castor_proto::ticket::TicketKey;
use castor_proto::time::TicketTime;

/// Keeps a burst of expiries from delaying requests.
const MAX_KEYS_PER_BATCH: usize = 512;

#[derive(Default)]
pub(crate) struct ExpiryIndex {
    /// By second of ticket time.
    due: BTreeMap<u64, Vec<TicketKey>>,
}

impl ExpiryIndex {
    /// Makes `key` due once `at` has passed.
    pub(crate) fn schedule(&mut self, key: TicketKey, at: TicketTime) {
        self.due
            .entry(at.as_millis() / 1_000 + 1)
            .or_default()
            .push(key);
    }

    /// The keys that are due, a limited number at a time.
    pub(crate) fn take_due(&mut self, now: TicketTime) -> Vec<TicketKey> {
        let mut keys = Vec::new();
        while keys.len() < MAX_KEYS_PER_BATCH {
            let Some(mut first) = self.due.first_entry() else {
                break;
            };
            if *first.key() > now.as_millis() / 1_000 {
                break;
            }
            let remaining = MAX_KEYS_PER_BATCH - keys.len();
            let list = first.get_mut();
            if list.len() > remaining {
                keys.extend(list.drain(list.len() - remaining..));
            } else {
                keys.append(list);
                first.remove();
            }
        }
        keys
    }

    /// Whether [`ExpiryIndex::take_due`] would return any key.
    pub(crate) fn is_due(&self, now: TicketTime) -> bool {
        self.due
            .first_key_value()
            .is_some_and(|(second, _)| *second <= now.as_millis() / 1_000)
    }
}
