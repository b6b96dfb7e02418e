//! Locks and opens what a node keeps on its disk, before it contacts its peers.

use std::net::IpAddr;

use super::{AppError, documents, journal};
use castor_audit::Audit;
use castor_cluster::documents::LocalDocuments;
use castor_cluster::voters::VoterFile;
use castor_config::{Config, ListenAddress};
use castor_documents::SqliteDisk;
use castor_journal::{JournalError, JournalFolder};
use castor_ops::metrics::Metrics;
use castor_preflight::NodeInputs;
use castor_preflight::problem::is_transient;
use castor_util::clock::Clock;

/// Keeps other processes off the state folder. Returns `None` if the folder cannot be opened, which
/// its users report.
///
/// # Errors
///
/// Fails if another process uses the folder.
pub(super) fn lock(config: &Config) -> Result<Option<JournalFolder>, AppError> {
    let path = &config.node.state_folder;
    let _ = std::fs::create_dir_all(path);
    let locked = JournalFolder::lock(path);

    // Earlier releases may lock only the documents. So does a node on another host, if the folder is
    // on a network file system.
    if matches!(locked, Err(JournalError::InUse)) || SqliteDisk::is_in_use(path) {
        return Err(AppError::failed(format!(
            "node.state_folder: another process uses {}. Stop that process, or give each node a \
             folder of its own",
            path.display()
        )));
    }
    Ok(locked.ok())
}

/// The contents of the state folder at the start.
pub(super) struct StoredState {
    pub(super) documents: LocalDocuments,
    pub(super) voters: VoterFile,
    /// Whether this node has never run before.
    pub(super) is_first_start: bool,
}

impl StoredState {
    /// Opens the voter list and the documents, and deletes a journal that is no longer wanted.
    ///
    /// # Errors
    ///
    /// Fails if the folder belongs to another node or cluster, or to a later release.
    pub(super) fn open(
        inputs: &NodeInputs,
        lock: Option<&JournalFolder>,
        clock: &Clock,
        metrics: &Metrics,
    ) -> Result<Self, AppError> {
        let config = &inputs.loaded.config;

        // Both depend on which files exist, so they come before any file is created.
        let is_first_start = config.node.is_fresh_demo_node();
        let are_documents_expected = documents::are_expected(config);

        let voters = VoterFile::open(&config.node.state_folder, &inputs.node)?;
        let documents = documents::open(config, are_documents_expected, clock, metrics)?;
        inputs.keys.check_documents(&documents).map_err(|error| {
            AppError::Configuration(vec![format!("node.state_folder: {error}")])
        })?;
        journal::delete_if_disabled(config, lock);

        Ok(Self {
            documents,
            voters,
            is_first_start,
        })
    }
}

/// Opens the audit log. `http` is the address of the public listener.
///
/// # Errors
///
/// Fails if the log cannot be opened.
pub(super) fn open_audit(
    inputs: &NodeInputs,
    http: &ListenAddress,
    clock: &Clock,
    metrics: &Metrics,
) -> Result<Audit, AppError> {
    let server: Option<IpAddr> = match http {
        ListenAddress::Tcp(address) => Some(address.ip()),
        ListenAddress::Unix(_) => None,
    };
    let address = castor_audit::AuditOrigin {
        node: inputs.node.to_string(),
        server,
    };
    let config = &inputs.loaded.config;
    let spool_path = config.node.state_folder.join("audit-waiting");
    let (clock, registry) = (clock.clone(), metrics.registry());
    let started =
        castor_audit::start_with_spool(&config.audit, Some(spool_path), address, clock, registry);
    started.map_err(|error| match &error {
        castor_audit::AuditError::Open { error: cause, .. } if !is_transient(cause) => {
            AppError::Configuration(vec![error.to_string()])
        }
        _ => AppError::failed(error.to_string()),
    })
}
