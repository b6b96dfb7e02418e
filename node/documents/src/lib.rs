//! Small documents that every node of a cluster keeps: service definitions, settings, and what else must outlast a restart
//! of all nodes.
//!
//! - [`DocumentVersion`]: one immutable version of a document, with its author; [`VersionStamp`] orders versions
//! - [`VersionSet`]: all that a node knows. Versions are joined in any order, with the same result
//! - [`Disk`]: where a node keeps them; [`SqliteDisk`] is the real one
//! - [`DocumentStore`]: versions on a disk. Nothing is in memory that is not on the disk
//!
//! There is no network, clock or random source here: `node/src/documents` brings them.

mod disk;
mod sqlite;
mod stamp;
mod store;
mod version;
mod versions;

pub use disk::{Disk, DiskContents, DiskError};
pub use sqlite::{FORMAT_VERSION, SqliteDisk};
pub use stamp::VersionStamp;
pub use store::{DocumentStore, SharedVersions, WriteResult};
pub use version::{DocumentId, DocumentVersion, InvalidVersionError, MAX_VERSION_BYTES};
pub use versions::{DocumentDigests, HistoryLimit, JoinOutcome, VersionSet};
