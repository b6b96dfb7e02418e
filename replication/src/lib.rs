//! Castor's ticket cache: keeps SSO sessions on every node, and lets each service ticket be used
//! once in the cluster.
//!
//! It replicates CAS tickets and is not a general-purpose store. This crate, `castor-engine` and
//! `castor-proto` are internal to Castor: they are not published and have no stable API.
//!
//! [`engine`] has the algorithms, without I/O: time, random numbers and messages are arguments.
//! [`driver`] gives it QUIC, gossip and a clock. Requests use a [`driver::ReplicationHandle`].
//!
//! # The lifecycle of a ticket
//!
//! 1. **Login at node A.** [`ReplicationHandle::create`](driver::ReplicationHandle::create) joins
//!    the session into A's store and appends it to A's stream. It returns when B and C have
//!    acknowledged the delta, or after one second.
//! 2. **Redirect at node B.** [`ReplicationHandle::look_up`](driver::ReplicationHandle::look_up)
//!    reads the session from B's own memory.
//!    [`ReplicationHandle::issue`](driver::ReplicationHandle::issue) chooses a view of three nodes,
//!    and returns when two have the service ticket.
//! 3. **Validation at node C.** [`ReplicationHandle::claim`](driver::ReplicationHandle::claim) runs
//!    Paxos in that view, usually in one round trip. One claim wins, and every other one is
//!    refused, at any node.
//! 4. **Logout at any node.** [`ReplicationHandle::destroy`](driver::ReplicationHandle::destroy)
//!    streams a tombstone. It ends every ticket of the session, and returns the services for single
//!    logout.
//! 5. **Expiry.** Each node deletes tickets and tombstones by ticket time, without a message.
//!
//! Anti-entropy repairs what a stream has missed, and a restarted node bootstraps from its peers.
//! The documentation of [`engine`] lists the module that implements each algorithm.
//!
//! `cargo run -p castor-replication --example three_nodes` does steps 1 to 4 with three nodes on
//! loopback.

pub use castor_engine as engine;

pub mod driver;
