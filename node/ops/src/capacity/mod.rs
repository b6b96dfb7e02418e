//! Records the hourly peaks of this node for `castor capacity`, and exports the advice as metrics.
//!
//! It samples existing counters, so it adds no cost to a request. The analysis is in
//! [`castor_api::capacity`].

mod budget;
mod file;
pub mod machine;
mod peaks;
mod window;

use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use budget::MemoryBudget;
use castor_api::capacity::{CapacityAdvice, HourlyPeaks, LoadHistory};
use castor_config::LiveConfig;
use castor_proto::message::Phase;
use castor_proto::ticket::TicketKind;
use castor_replication::driver::{Readiness, ReplicationHandle, member_state_label};
use castor_util::clock;
use castor_util::shedding::SheddingMetrics;
use prometheus::{Counter, GaugeVec, IntGauge, Opts, Registry};
use tokio::time::MissedTickBehavior;

use castor_audit::{Audit, AuditAction};
use peaks::{PeakStore, lock};
use window::{CounterSample, RateWindow};

/// The name of the file in the state folder.
const PEAKS_FILE: &str = "peaks";
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// A crash loses at most this much history. The file is also written at shutdown.
const SAVE_INTERVAL: Duration = Duration::from_secs(600);
/// SAML and OIDC logins are included, because they also issue a service ticket.
const TICKET_ACTIONS: [AuditAction; 2] = [
    AuditAction::ServiceTicketCreated,
    AuditAction::ProxyTicketCreated,
];

/// The dependencies of a [`PeakRecorder`].
#[derive(Debug)]
pub struct PeakRecorderParts {
    /// The handle of the ticket replica.
    pub replication: ReplicationHandle,
    /// The current configuration.
    pub config: LiveConfig,
    /// Counts logins and tickets.
    pub audit: Audit,
    /// CPU seconds spent on password hashing.
    pub password_cpu: Counter,
    /// Counts shed requests.
    pub shedding: SheddingMetrics,
}

/// Records the peaks of this node; cheap to clone.
#[derive(Clone, Debug)]
pub struct PeakRecorder(Arc<RecorderInner>);

#[derive(Debug)]
struct RecorderInner {
    parts: PeakRecorderParts,
    peaks: PeakStore,
    window: Mutex<RateWindow>,
    utilization: GaugeVec,
    time_left: GaugeVec,
    stored: IntGauge,
}

impl PeakRecorder {
    /// Loads the history from the state folder.
    ///
    /// # Errors
    /// Fails if a metric is already registered.
    pub fn open(parts: PeakRecorderParts, registry: &Registry) -> prometheus::Result<Self> {
        let register_gauges = |name: &str, help: &str| {
            let gauges = GaugeVec::new(Opts::new(name, help), &["figure"])?;
            registry.register(Box::new(gauges.clone())).map(|()| gauges)
        };
        let stored = IntGauge::new(
            "castor_capacity_peaks_stored",
            "1 while the node can save its hourly peaks to disk.",
        )?;
        registry.register(Box::new(stored.clone()))?;
        let peaks = PeakStore::open(parts.config.load().node.state_folder.join(PEAKS_FILE));
        stored.set(peaks.problem().is_none().into());
        Ok(Self(Arc::new(RecorderInner {
            parts,
            peaks,
            window: Mutex::default(),
            utilization: register_gauges(
                "castor_capacity_peak_ratio",
                "90-day peak as a fraction of the limit; for `processor`, after the worst-case \
                 node loss. Replicated.",
            )?,
            time_left: register_gauges(
                "castor_capacity_left_seconds",
                "Time until the weekly peaks reach the limit; 0 after a peak of 95 %, absent if \
                 the trend stays below it for a year. Replicated.",
            )?,
            stored,
        })))
    }

    /// Samples the counters and saves the peaks periodically, until the task is aborted.
    pub async fn run(self) {
        let mut progress = self.0.parts.replication.progress();
        // An error means that replication has stopped, and the node is about to exit.
        let _ = progress.wait_for(|progress| progress.bootstrapped).await;
        let sampling = async {
            let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                self.sample().await;
            }
        };
        // A separate loop, so that a hanging disk does not stop the sampling.
        let saving = async {
            loop {
                tokio::time::sleep(SAVE_INTERVAL).await;
                castor_util::panics::propagate(self.try_save().await);
            }
        };
        tokio::join!(sampling, saving);
    }

    /// Takes a sample and writes the file.
    pub async fn save(&self) {
        // A panic must not interrupt the shutdown.
        if let Err(error) = self.try_save().await {
            tracing::error!(%error, "saving the peaks was interrupted");
        }
    }

    async fn try_save(&self) -> Result<(), tokio::task::JoinError> {
        self.sample().await;

        let inner = Arc::clone(&self.0);
        castor_util::blocking::spawn(move || inner.peaks.save()).await?;
        self.0.stored.set(self.0.peaks.problem().is_none().into());
        Ok(())
    }

    /// Returns the current peaks and the resource limits of this node.
    pub async fn history(&self) -> LoadHistory {
        self.sample().await;
        let node = self.0.parts.replication.node().to_string();
        let mut machine = machine::read_limits(&node);
        let config = self.0.parts.config.load();
        let budget = MemoryBudget::for_process(&config);
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let if_limited = |threads: usize, setting: Option<usize>| {
            (setting.is_some() || threads < cpus).then_some(threads)
        };
        machine.request_threads = if_limited(budget.request_threads, config.node.threads);
        machine.password_threads =
            if_limited(budget.password_threads, config.authn.password.threads);
        LoadHistory {
            node,
            machine,
            hours: self.0.peaks.hours(),
            problem: self.0.peaks.problem(),
        }
    }

    /// Exports the advice as metrics.
    pub fn update_metrics(&self, advice: &CapacityAdvice) {
        for forecast in &advice.forecasts {
            let labels = [forecast.metric.name()];
            self.0
                .utilization
                .with_label_values(&labels)
                .set(forecast.utilization);
            match forecast.days_left {
                Some(days) => {
                    let gauge = self.0.time_left.with_label_values(&labels);
                    gauge.set(f64::from(days) * 86_400.0);
                }
                // This fails only if the label was not set.
                None => drop(self.0.time_left.remove_label_values(&labels)),
            }
        }
    }

    async fn sample(&self) {
        let PeakRecorderParts {
            replication,
            audit,
            password_cpu,
            shedding,
            ..
        } = &self.0.parts;
        let peers = replication
            .status()
            .await
            .map(|status| status.peers)
            .unwrap_or_default();
        let ready = peers
            .iter()
            .filter(|peer| member_state_label(peer.phase, peer.present) == "ready");
        let reading = CounterSample {
            at: clock::monotonic(),
            nodes: count_serving_nodes(peers.iter().map(|peer| peer.phase)),
            logins: audit.count(AuditAction::TicketGrantingTicketCreated) as f64,
            tickets: TICKET_ACTIONS
                .iter()
                .map(|action| audit.count(*action) as f64)
                .sum(),
            cpu_secs: machine::cpu_time().unwrap_or_default().as_secs_f64(),
            password_cpu_secs: password_cpu.get(),
            shed: shedding.total().requests as f64,
        };
        // Bootstrapping is not user load, and the node may not know the wall-clock time yet.
        if replication.readiness() == Readiness::Bootstrapping {
            *lock(&self.0.window) = RateWindow::starting_with(reading);
            return;
        }
        let rates = lock(&self.0.window).advance(reading);
        // A node also refuses logins when it holds twice its limit, including ended sessions.
        let gauges = replication.store().gauges();
        let stored = gauges.entries(TicketKind::Tgt);
        let sessions = gauges.tickets(TicketKind::Tgt).max(stored / 2);
        let memory = machine::resident_memory().unwrap_or_default() >> 20;
        self.0.peaks.record(HourlyPeaks {
            hour: HourlyPeaks::hour_number(replication.wall_now()),
            nodes: u32::try_from(ready.count() + 1).unwrap_or_default(),
            sessions: u32::try_from(sessions).unwrap_or_default(),
            memory: u32::try_from(memory).unwrap_or_default(),
            ticket_memory: u32::try_from((gauges.bytes() >> 20) + 1).unwrap_or_default(),
            ..rates
        });
    }
}

/// Counts this node and the peers that are not known to be draining or starting. An unreachable
/// peer may be serving on the other side of a partition.
fn count_serving_nodes(peers: impl Iterator<Item = Option<Phase>>) -> u32 {
    let peers = peers.filter(|phase| matches!(phase, None | Some(Phase::Ready)));
    u32::try_from(peers.count() + 1).unwrap_or(u32::MAX)
}
