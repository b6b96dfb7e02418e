//! Versioned storage for the small documents that every node keeps: service definitions, settings,
//! and other data that must survive a restart of the whole cluster.
//!
//! - A [`DocumentVersion`] is one immutable version of a document, ordered by its [`VersionStamp`].
//! - A [`VersionSet`] holds all versions on a node. They can be joined in any order with the same
//!   result.
//! - [`Disk`] is the storage interface, implemented by [`SqliteDisk`].
//! - A [`DocumentStore`] writes versions to disk before it makes them visible in memory.
//! - A [`StoreGap`] says why a store is not known to have the cluster's documents.
//!
//! This crate has no network, clock or random source. Replication is in `castor-cluster`.

mod disk;
mod sqlite;
mod stamp;
mod store;
mod version;
mod versions;

pub use disk::{Disk, DiskContents, DiskError, StoreGap};
pub use sqlite::{FORMAT_VERSION, SqliteDisk};
pub use stamp::VersionStamp;
pub use store::{DocumentStore, SharedVersions, WriteResult};
pub use version::{DocumentId, DocumentVersion, InvalidVersionError, MAX_VERSION_BYTES};
pub use versions::{HistoryLimit, JoinOutcome, VersionSet};
