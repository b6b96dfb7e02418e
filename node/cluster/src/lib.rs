//! What the cluster keeps, and what its nodes ask each other.
//!
//! - [`documents`]: service definitions and settings that the cluster keeps itself
//! - [`handover`]: keeps a drained node running while the cluster needs it
//! - [`keys`]: the cluster's keys, changed while it runs, and the banned nodes
//! - [`leave`]: lets a node leave the cluster when it stops
//! - [`peer_query`]: what nodes ask each other
//! - [`snapshot`]: keeps the sessions while the whole cluster is stopped
//! - [`tickets`]: the interface to replication
//! - [`vote_recovery`]: lets a voter that has restarted vote again
//! - [`voters`]: stores and changes the voter list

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
