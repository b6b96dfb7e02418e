//! Anti-entropy (Demers et al., 1987) with a hash tree, as in Dynamo: finds and repairs what the
//! streams have missed.
//!
//! The tree has three levels: 256 shards, buckets of five minutes by expiry, and tickets. Two nodes
//! descend only where their digests differ, and exchange those entries in both directions.
//!
//! **Invariant.** A full comparison leaves both nodes with everything that either had when it began
//! (rule 19).
//!
//! **Differences.**
//! - A digest is the XOR of keyed hashes, so a join updates it in place.
//! - Nodes delete expired tickets at different moments, so a comparison ignores tickets near their
//!   expiry.
//! - The periodic rounds discount deltas in flight (`recent`). An unexplained difference is
//!   repaired and also reported as a divergence.
//! - After a peer is lost, nodes first compare their positions in its stream, like version vectors
//!   (`lost_streams`).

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
