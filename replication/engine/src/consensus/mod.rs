//! Single use: one instance of single-decree Paxos (Lamport, 1998) for each service ticket, proxy
//! ticket and TOTP code.
//!
//! The value is the id of the request that consumes the ticket, its *claim*. The acceptors are the
//! ticket's *view*, which is fixed when it is issued. The proposer is the node that receives the
//! validation request, or the issuer if that node forwards the claim (rule 47).
//!
//! **Invariant.** At most one claim is decided for a ticket, and only that request succeeds (rules
//! 4 to 9).
//!
//! **Differences.**
//! - Ballot 0 belongs to the issuer and needs no first phase, so the usual case takes one round
//!   trip.
//! - Acceptors have no stable storage. A view names incarnations, and a restarted process is a new
//!   one without a vote.
//! - A TOTP code has no issuer, so its acceptors are the `voters`. A restarted voter recovers as in
//!   Viewstamped Replication (`vote_recovery`).
//! - An operator can allow MFA without that quorum. A TOTP code can then be used once on each side
//!   of a partition (rule 42).

pub(crate) mod acceptor;
pub(crate) mod codes;
pub(crate) mod proposer;
mod quorum;
pub(crate) mod single_use;
pub(crate) mod view;
pub(crate) mod vote_recovery;
pub(crate) mod voters;
