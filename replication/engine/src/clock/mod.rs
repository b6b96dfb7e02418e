//! Ticket time: internal clock synchronisation, with offsets measured as in Cristian's algorithm (1989).
//!
//! A node takes the median of its peers' times when it starts, and continues it with its monotonic clock.
//!
//! **Invariant.** Once agreed, ticket time never goes back within an incarnation, and no step of a host's clock ends or
//! revives a ticket. A node whose time is outvoted does not serve (rule 10).
//!
//! **Differences.** Ticket time need not be near UTC. The dates that users, services and TOTP need are an offset from it,
//! which follows the clocks of most hosts (`dates`).

pub(crate) mod ticket_time;
pub(crate) mod wall_time;
