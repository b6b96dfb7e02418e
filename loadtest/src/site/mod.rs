//! A site: several hosts on one machine, each with its own network.
//!
//! The modules: [`switch`] (frames between the hosts), [`hosts`] (network namespaces), [`files`] (the files of nodes and nginx),
//! [`processes`] (nodes and nginx), [`cluster`] (everything together), [`leftovers`] (what killed runs left behind),
//! `log_pipe` (output that can go unread), `name_servers` (slow DNS).
//!
//! Promises: every interface, namespace, mount and folder has the id of this process in its name or
//! is inside one that has; all are removed by these names in any case, and those of a killed run are
//! removed by the next one. Does not: touch the machine's own network.

pub mod cluster;
pub mod files;
pub mod hosts;
pub mod leftovers;
pub(crate) mod log_pipe;
mod name_servers;
pub mod processes;
mod sessions;
pub mod switch;

pub use cluster::TestSite;
pub use hosts::VirtualHosts;

/// Most nodes of a cluster.
pub const MAX_NODES: i64 = 30;
