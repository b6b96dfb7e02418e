//! Membership and failure detection: Scuttlebutt gossip with a phi accrual detector, and heartbeats on each link.
//!
//! The driver runs the gossip (chitchat) and reports its results. The engine adds what its own links show. Timeouts
//! follow the measured round trip, estimated as in TCP (RFC 6298).
//!
//! **Invariant.** A member is a node name and an incarnation. An incarnation whose state went back is fenced and never
//! takes part again (rule 1). A wrong suspicion costs time or availability, and never single use.
//!
//! **Differences.** There is no agreed list of members and no leader. A node cannot tell a partition from dead peers, so it
//! goes on serving, and only tells the reverse proxy whether to prefer it (rules 38 and 39).

pub(crate) mod drain;
pub(crate) mod links;
pub(crate) mod peers;
pub(crate) mod reachability;
pub(crate) mod serving_state;
pub(crate) mod upgrade;
pub(crate) mod violations;
