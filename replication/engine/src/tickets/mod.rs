//! The operations on tickets. They combine the two kinds of replication.
//!
//! Sessions and proxy-granting tickets are write-all, read-one: the [stream](crate::stream)
//! delivers them to every node. Service and proxy tickets are written to a majority of their view,
//! and consumed by [consensus](crate::consensus).
//!
//! **Invariant.** A ticket is valid only while all its ancestors are. This is checked at each use,
//! so a logout is one tombstone and needs no list of descendants (rule 14).
//!
//! **Differences.** "All" means the live peers that keep up, with a timeout. A node that lacks a
//! ticket therefore queries its peers before rejecting it, and reports whether all of them
//! responded (`find`).

pub(crate) mod create;
pub(crate) mod find;
pub(crate) mod issue;
pub(crate) mod login;
pub(crate) mod logout;
pub(crate) mod logout_delivery;
pub(crate) mod refresh;
