//! The cluster's shared state, and the queries between its nodes.
//!
//! - [`documents`] replicates service definitions and settings.
//! - [`handover`] keeps a drained node running while the cluster needs it.
//! - [`keys`] manages the key ring and the banned nodes.
//! - [`leave`] lets a node leave the cluster when it stops.
//! - [`peer_query`] sends queries to other nodes.
//! - [`snapshot`] preserves sessions while the whole cluster is stopped.
//! - [`tickets`] is the interface to ticket replication.
//! - [`vote_recovery`] lets a restarted voter vote again.
//! - [`voters`] stores and changes the voter list.

pub mod documents;
pub mod handover;
pub mod keys;
pub mod leave;
pub mod peer_query;
pub mod snapshot;
#[doc(hidden)]
pub mod testing;
pub mod tickets;
pub mod vote_recovery;
pub mod voters;
