//! Anti-entropy (Demers et al., 1987) with a hash tree, as in Dynamo: finds and repairs what the streams have missed.
//!
//! The tree has three levels: 256 shards, buckets of five minutes by expiry, and tickets. Two nodes descend only where
//! their digests differ, and exchange those entries in both directions.
//!
//! **Invariant.** A full comparison leaves both nodes with everything that either had when it began (rule 19).
//!
//! **Differences.**
//! - A digest is the XOR of keyed hashes, so a join updates it in place.
//! - Nodes delete expired tickets at different moments, so a comparison ignores what ends about now.
//! - The periodic rounds discount deltas in flight (`recent`). A difference that nothing explains is reported as a
//!   divergence, besides being repaired.
//! - After a peer is lost, nodes compare their positions in its stream first, like version vectors (`losses`).

pub(crate) mod compare;
pub(crate) mod compare_v2;
pub(crate) mod descent;
pub(crate) mod digests;
pub(crate) mod disturbance;
pub(crate) mod lost_streams;
pub(crate) mod recent;
pub(crate) mod responder;
pub(crate) mod rounds;
pub(crate) mod tree;
