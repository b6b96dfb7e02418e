//! Opens what a node keeps on its disk, before it contacts its peers.

use std::net::IpAddr;

use super::{AppError, documents, journal};
use castor_audit::Audit;
use castor_cluster::documents::LocalDocuments;
use castor_cluster::voters::VoterFile;
use castor_config::ListenAddress;
use castor_ops::metrics::Metrics;
use castor_preflight::NodeInputs;
use castor_preflight::problem::is_transient;
use castor_util::clock::Clock;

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
        journal::delete_if_disabled(config);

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
