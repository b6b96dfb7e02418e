//! A hash map keyed by ticket key.

use std::hash::{BuildHasherDefault, Hasher};

use castor_proto::ticket::TicketKey;

/// Ticket keys are uniformly random, so each is its own hash, the same on every node and in every run.
#[derive(Default)]
pub(crate) struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks_exact(8).take(1) {
            if let Ok(chunk) = chunk.try_into() {
                self.0 = u64::from_le_bytes(chunk);
            }
        }
    }

    fn write_usize(&mut self, _: usize) {}
}

pub(crate) type KeyMap<V> = std::collections::HashMap<TicketKey, V, BuildHasherDefault<KeyHasher>>;
