//! Defects that the simulation must find. A check that cannot fail proves nothing.

use std::path::Path;

use castor_documents::{DocumentStore, SqliteDisk};
use castor_util::clock::Clock;

use crate::BoxError;

/// A defect of an earlier release, planted from outside the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum PlantedDefect {
    /// A node takes a missing document store for an empty one, so MFA is off on an empty disk.
    MissingIsEmpty,
}

impl PlantedDefect {
    /// Changes the state folder of a node that is about to start.
    pub fn prepare_disk(self, folder: &Path) -> Result<(), BoxError> {
        match self {
            Self::MissingIsEmpty if folder.join("documents").exists() => {}
            Self::MissingIsEmpty => {
                let disk = SqliteDisk::new(folder, "sim", Clock::system().wall_ms());
                DocumentStore::open(Box::new(disk), |_| 1)?.complete(Vec::new())?;
            }
        }
        Ok(())
    }
}
