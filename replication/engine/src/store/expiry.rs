//! Finds the tickets that are due for deletion with an index by second, without searching the store.

use std::collections::BTreeMap;

use castor_proto::ids::TicketTime;
use castor_proto::ticket::TicketKey;

/// Most keys in one turn, so that many expiries at once do not delay requests.
const MAX_KEYS_PER_BATCH: usize = 512;

#[derive(Default)]
pub(crate) struct ExpiryIndex {
    due: BTreeMap<TicketTime, Vec<TicketKey>>,
}

impl ExpiryIndex {
    /// Look at this key when `at` has passed.
    pub(crate) fn schedule(&mut self, key: TicketKey, at: TicketTime) {
        self.due.entry(at / 1_000 + 1).or_default().push(key);
    }

    /// The keys that are due, a limited number at a time.
    pub(crate) fn take_due(&mut self, now: TicketTime) -> Vec<TicketKey> {
        let mut keys = Vec::new();
        while keys.len() < MAX_KEYS_PER_BATCH {
            let Some(mut first) = self.due.first_entry() else {
                break;
            };
            if *first.key() > now / 1_000 {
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
            .is_some_and(|(second, _)| *second <= now / 1_000)
    }
}
