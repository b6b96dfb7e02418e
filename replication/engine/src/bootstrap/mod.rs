//! Bootstrap: state transfer to an empty node, by subscribing first and copying a snapshot
//! afterwards.
//!
//! The node subscribes to every stream, fetches the shards from all ready peers in parallel, and
//! ends with [anti-entropy](crate::anti_entropy) against each of them.
//!
//! **Invariant.** A node that becomes ready has everything that its ready peers had (rule 20). A
//! donor sends a shard only after it has applied each reachable peer's stream up to the point where
//! the new node subscribed. The final comparison covers the other streams.
//!
//! **Differences.** The snapshot need not be consistent, and no donor stops or locks for it: joins
//! are idempotent. A node that finds no donor starts a cluster only if nothing suggests that one
//! exists (rule 40).

pub(crate) mod donor;
pub(crate) mod fetch;
pub(crate) mod restore;
pub(crate) mod start_alone;
