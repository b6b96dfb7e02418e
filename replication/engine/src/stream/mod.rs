//! Propagation of changes: delta-state CRDT replication (Almeida, Shoker and Baquero, 2018) over
//! one log for each node.
//!
//! A node numbers its own deltas and sends them to every peer, in batches with cumulative
//! acknowledgements and retransmission. It does not forward the deltas of others.
//!
//! **Invariant.** A peer's acknowledgment covers every delta from the start of its subscription up
//! to that sequence, except a recorded gap (rule 18). A logout is answered when every live peer has
//! acknowledged it, or after a timeout that is reported (rule 15). A new session waits in the same
//! way, but not for peers that are lagging already (rule 16).
//!
//! **Differences.** The log is a ring in memory. A peer that falls behind it does not get the full
//! state: the gap is recorded, and [anti-entropy](crate::anti_entropy) closes it.

pub(crate) mod awaiting_acks;
pub(crate) mod log;
pub(crate) mod peer;
pub(crate) mod piggyback;
