//! Bootstrap: state transfer to an empty node, by subscribing first and copying a snapshot afterwards.
//!
//! The node subscribes to every stream, fetches the shards from all ready peers in parallel, and ends with
//! [anti-entropy](crate::anti_entropy) against each of them.
//!
//! **Invariant.** A donor sends a shard only when it has applied every stream up to the start of the node's subscription.
//! So snapshot and streams together leave no gap, and a ready node has every acknowledged session and logout (rule 20).
//!
//! **Differences.** The snapshot need not be consistent, and no donor stops or locks for it: joins are idempotent. A node
//! that finds no donor starts a cluster only if nothing suggests that one exists (rule 40).

pub(crate) mod donor;
pub(crate) mod fetch;
pub(crate) mod restore;
pub(crate) mod start_alone;
