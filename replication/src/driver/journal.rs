//! Connects the engine to the thread that stores the journal, and publishes the journal's metrics.

use prometheus::{Gauge, IntGauge, Registry};
use tokio::sync::mpsc;

use super::reachability_metrics::register;
use crate::engine::{JournalRequest, JournalResponse, JournalStatus};

/// Each engine has at most one request, but a stalled disk may outlast several engines.
pub(super) const MAX_QUEUED_REQUESTS: usize = 16;

/// Lets the disk read ahead while the engine applies a batch.
const MAX_QUEUED_RESPONSES: usize = 4;

/// A request for the thread that stores the journal.
#[derive(Debug)]
pub struct JournalJob {
    /// The I/O to perform.
    pub request: JournalRequest,
    /// Receives the results. It is closed if the engine has been replaced.
    pub responses: mpsc::Sender<JournalResponse>,
}

/// One engine's connection to that thread.
pub(super) struct JournalClient {
    jobs: mpsc::Sender<JournalJob>,
    response_tx: mpsc::Sender<JournalResponse>,
    pub(super) responses: mpsc::Receiver<JournalResponse>,
}

impl JournalClient {
    pub(super) fn new(jobs: mpsc::Sender<JournalJob>) -> Self {
        let (response_tx, responses) = mpsc::channel(MAX_QUEUED_RESPONSES);
        Self {
            jobs,
            response_tx,
            responses,
        }
    }

    pub(super) fn submit(&self, request: JournalRequest) {
        let responses = self.response_tx.clone();
        if self
            .jobs
            .try_send(JournalJob { request, responses })
            .is_err()
        {
            // Cannot fail, because the previous request has no responses left.
            let _ = self
                .response_tx
                .try_send(JournalResponse::Failed { is_deleted: false });
        }
    }
}

pub(super) struct JournalMetrics {
    enabled: IntGauge,
    survives_crash: IntGauge,
    faulty: IntGauge,
    lag: Gauge,
    size: IntGauge,
}

impl JournalMetrics {
    pub(super) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let gauge = |name, help| register(registry, IntGauge::new(name, help));
        Ok(Self {
            enabled: gauge(
                "castor_journal_enabled",
                "1 if this node keeps a session journal.",
            )?,
            survives_crash: gauge(
                "castor_journal_survives_crash",
                "1 if the sessions would survive a crash of all nodes now.",
            )?,
            faulty: gauge(
                "castor_journal_disk_faulty",
                "1 if the journal's disk is full, failing or frozen.",
            )?,
            lag: register(
                registry,
                Gauge::new(
                    "castor_journal_lag_seconds",
                    "Age of the oldest change that is not in the journal.",
                ),
            )?,
            size: gauge("castor_journal_size_bytes", "Size of the journal on disk.")?,
        })
    }

    pub(super) fn refresh(&self, status: Option<&JournalStatus>) {
        let Some(status) = status else { return };
        self.enabled.set(1);
        self.survives_crash.set(status.survives_crash().into());
        self.faulty.set(status.health.is_faulty().into());
        self.lag.set(status.lag as f64 / 1e6);
        self.size
            .set(i64::try_from(status.bytes).unwrap_or(i64::MAX));
    }
}
