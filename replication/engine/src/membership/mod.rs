//! Membership and failure detection: Scuttlebutt gossip, and heartbeats on each link.
//!
//! The driver runs the gossip (chitchat) and reports its results. The engine combines them with the
//! state of its own links. Timeouts follow the measured round trip, estimated as in TCP (RFC 6298).
//!
//! **Invariant.** A member is a node name and an incarnation. An incarnation whose state was rolled
//! back is fenced and never takes part again (rule 1). A false suspicion can cost time or
//! availability, but never breaks single use.
//!
//! **Differences.** There is no agreed member list and no leader. A node cannot distinguish a
//! partition from dead peers, so it keeps serving, and only signals to the reverse proxy whether to
//! prefer it (rules 38 and 39).

pub(crate) mod drain;
mod heartbeats;
pub(crate) mod links;
pub(crate) mod peers;
pub(crate) mod reachability;
pub(crate) mod serving_state;
pub(crate) mod upgrade;
pub(crate) mod violations;
