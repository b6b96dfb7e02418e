//! Propagation of changes: delta-state CRDT replication (Almeida, Shoker and Baquero, 2018) over one log for each node.
//!
//! A node numbers its own deltas and sends them to every peer, in batches with cumulative acknowledgements and
//! retransmission. It does not forward the deltas of others.
//!
//! **Invariant.** A peer's acknowledgement covers every delta from the start of its subscription up to that sequence
//! (rule 18). A new session or a logout is answered when every live peer has acknowledged it, or after a timeout that
//! is reported (rules 15 and 16).
//!
//! **Differences.** The log is a ring in memory. A peer that falls behind it does not get the full state: the gap is
//! recorded, and [anti-entropy](crate::anti_entropy) closes it.

pub(crate) mod awaiting_acks;
pub(crate) mod log;
pub(crate) mod peer;
pub(crate) mod piggyback;
