//! What the cluster keeps, and what its nodes ask each other.
//!
//! - [`documents`]: service definitions and settings that the cluster keeps itself
//! - [`keys`]: the cluster's keys, changed while it runs, and the banned nodes
//! - [`leave`]: lets a node leave the cluster when it stops
//! - [`questions`]: what nodes ask each other
//! - [`snapshot`]: keeps the sessions while the whole cluster is stopped
//! - [`tickets`]: the interface to replication
//! - [`vote_recovery`]: lets a voter that has restarted vote again

pub mod documents;
pub mod keys;
pub mod leave;
pub mod questions;
pub mod snapshot;
#[doc(hidden)]
pub mod testing;
pub mod tickets;
pub mod vote_recovery;
