//! Connects the engine to the thread that stores the journal, and publishes the journal's metrics.

use castor_proto::archive::RestoreObstacle;
use prometheus::{Gauge, IntCounter, IntGauge, Registry};
use tokio::sync::mpsc;

use super::reachability_metrics::register;
use crate::engine::{JournalRequest, JournalResponse, JournalStatus, LateRestoreStatus};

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
            let _ = self.response_tx.try_send(JournalResponse::Failed {
                is_invalidated: false,
            });
        }
    }
}

pub(super) struct JournalMetrics {
    enabled: IntGauge,
    survives_crash: IntGauge,
    faulty: IntGauge,
    lag: Gauge,
    size: IntGauge,
    restore_pending: IntGauge,
    pending_tickets: IntGauge,
    restored_tickets: IntCounter,
    sessions_lost: IntGauge,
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
            restore_pending: gauge(
                "castor_journal_restore_pending",
                "1 if sessions are set aside on any node, and cannot be restored yet.",
            )?,
            pending_tickets: gauge(
                "castor_journal_pending_tickets",
                "Sessions and grants that are set aside, on the node that has the most.",
            )?,
            restored_tickets: register(
                registry,
                IntCounter::new(
                    "castor_journal_restored_tickets_total",
                    "Sessions and grants that this node has restored while it served.",
                ),
            )?,
            sessions_lost: gauge(
                "castor_journal_sessions_lost",
                "1 if this node has lost sessions for good within the last day.",
            )?,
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

    pub(super) fn record_late_restore(&self, before: &LateRestoreStatus, now: &LateRestoreStatus) {
        let pending = now.pending.as_ref();
        let is_blocked = pending.is_some_and(|it| it.obstacle != RestoreObstacle::InProgress);
        let tickets = pending.map_or(0, |pending| pending.tickets);

        self.restore_pending.set(is_blocked.into());
        self.pending_tickets
            .set(i64::try_from(tickets).unwrap_or(i64::MAX));
        self.restored_tickets
            .inc_by(now.restored.saturating_sub(before.restored));
        self.sessions_lost.set(now.loss.is_some().into());
    }
}
