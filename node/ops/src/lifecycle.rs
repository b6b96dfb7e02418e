//! Handles signals and notifies the service manager.
//!
//! SIGTERM and SIGINT drain the node: it reports that it is not ready, finishes open requests,
//! sends pending changes to its peers, and closes its listeners last. A second signal stops it
//! immediately. SIGHUP and changed files cause a reload. The service manager is notified of each
//! step, and its watchdog is fed as long as the runtime is responsive.

use std::sync::Arc;
use std::time::Duration;

use castor_util::{blocking, panics};
use sd_notify::NotifyState;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, mpsc, watch};

use super::reload::Reloader;
use super::tasks::{Supervisor, Task, TaskRun};

/// Why the node stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// A signal requested a graceful stop.
    Drain,
    /// An essential task has ended.
    Failed,
}

/// What a signal asks of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeSignal {
    /// SIGTERM or SIGINT.
    Stop,
    /// SIGHUP.
    Reload,
}

/// The signals that a node receives.
pub struct Signals(SignalSource);

enum SignalSource {
    Process {
        terminate: Signal,
        interrupt: Signal,
        hangup: Signal,
    },
    Channel(mpsc::Receiver<NodeSignal>),
}

impl std::fmt::Debug for Signals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Signals")
    }
}

impl Signals {
    /// Installs handlers for SIGTERM, SIGINT and SIGHUP, which then no longer end the process.
    ///
    /// # Errors
    ///
    /// Fails if a handler cannot be installed.
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self(SignalSource::Process {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        }))
    }

    /// Takes the signals from a channel. This is for a node that shares its process with others.
    pub fn from_channel(signals: mpsc::Receiver<NodeSignal>) -> Self {
        Self(SignalSource::Channel(signals))
    }

    /// Completes at the next SIGTERM or SIGINT.
    ///
    /// *Cancel safety*: such a signal is not lost.
    pub async fn wait_for_stop(&mut self) {
        while self.next().await != NodeSignal::Stop {}
    }

    async fn next(&mut self) -> NodeSignal {
        match &mut self.0 {
            SignalSource::Process {
                terminate,
                interrupt,
                hangup,
            } => tokio::select! {
                biased;
                _ = terminate.recv() => NodeSignal::Stop,
                _ = interrupt.recv() => NodeSignal::Stop,
                Some(()) = hangup.recv() => NodeSignal::Reload,
            },
            SignalSource::Channel(signals) => match signals.recv().await {
                Some(signal) => signal,
                None => std::future::pending().await,
            },
        }
    }
}

/// Changes of files and cluster settings that cause a reload.
#[derive(Debug)]
pub struct ReloadTriggers {
    cluster_settings: watch::Receiver<()>,
    /// Requests that arrive during a reload are coalesced into one more.
    requested: Arc<Notify>,
    tasks: Supervisor,
}

impl ReloadTriggers {
    /// Starts to watch files and cluster settings.
    pub fn watch(
        reloader: &Reloader,
        cluster_settings: watch::Receiver<()>,
        tasks: &Supervisor,
    ) -> Self {
        let requested = Arc::default();
        if let Err(error) = reloader.watch(&requested, tasks) {
            // Log reference: files/watch | The folder does not exist, or `fs.inotify.max_user_instances` or `max_user_watches` is
            // reached | Create the folder, or raise the limit. Until then, run `systemctl reload castor` after changes
            tracing::warn!(%error, "files cannot be watched; after a change send SIGHUP");
        }

        Self {
            cluster_settings,
            requested,
            tasks: tasks.clone(),
        }
    }
}

/// Runs until the node must stop, and reloads on SIGHUP and on `triggers`. `failed` completes when
/// an essential task has ended. `on_hangup` runs at each SIGHUP in addition to the reload.
pub async fn run_until_stop(
    signals: &mut Signals,
    reloader: Arc<Reloader>,
    triggers: &mut ReloadTriggers,
    on_hangup: impl Fn(),
    failed: impl Future<Output = ()>,
) -> StopReason {
    // Reload in a separate task, because it may hang on a slow disk and the node must still be able
    // to stop.
    let requested = Arc::clone(&triggers.requested);
    let start = move |run| reload_on_request(Arc::clone(&reloader), Arc::clone(&requested), run);
    let _reloading = triggers
        .tasks
        .spawn_scoped(Task::new("reload").essential(), start);

    let mut failed = std::pin::pin!(failed);
    loop {
        tokio::select! {
            biased;
            signal = signals.next() => match signal {
                NodeSignal::Stop => return StopReason::Drain,
                NodeSignal::Reload => on_hangup(),
            },
            () = &mut failed => return StopReason::Failed,
            Ok(()) = triggers.cluster_settings.changed() => {}
        }
        triggers.requested.notify_one();
    }
}

async fn reload_on_request(reloader: Arc<Reloader>, requested: Arc<Notify>, run: TaskRun) {
    // The previous run may have failed in the middle of a reload.
    if run == TaskRun::Restart {
        requested.notify_one();
    }

    loop {
        requested.notified().await;
        if let Ok(now) = NotifyState::monotonic_usec_now() {
            notify_systemd(&[NotifyState::Reloading, now]);
        }

        // A reload reads files, parses certificates and compiles patterns, which would block a
        // thread that serves requests.
        let reloader = Arc::clone(&reloader);
        let reloaded = blocking::spawn(move || reloader.reload()).await;
        notify_systemd(&[NotifyState::Ready]);
        panics::propagate(reloaded);
    }
}

/// Notifies the service manager that the listeners are bound.
pub fn notify_ready() {
    notify_systemd(&[NotifyState::Ready]);
}

/// Sends a status line to the service manager.
pub fn notify_status(status: &str) {
    notify_systemd(&[NotifyState::Status(status)]);
}

/// Notifies the service manager that the node is stopping.
pub fn notify_stopping() {
    notify_systemd(&[NotifyState::Stopping]);
}

/// Asks the service manager for more time to stop.
pub fn extend_stop_timeout(extension: Duration) {
    let micros = u32::try_from(extension.as_micros()).unwrap_or(u32::MAX);
    notify_systemd(&[NotifyState::ExtendTimeoutUsec(micros)]);
}

fn notify_systemd(states: &[NotifyState<'_>]) {
    // This fails without a service manager, which does not matter.
    let _ = sd_notify::notify(states);
}

/// Feeds the service manager's watchdog, if there is one, as long as the runtime is responsive.
pub async fn feed_watchdog() {
    let Some(timeout) = sd_notify::watchdog_enabled() else {
        return std::future::pending().await;
    };
    let mut ticks = tokio::time::interval((timeout / 3).max(Duration::from_millis(10)));
    loop {
        ticks.tick().await;
        notify_systemd(&[NotifyState::Watchdog]);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::metrics::Metrics;
    use castor_config::{ClusterSetting, Config, LiveConfig};
    use castor_proto::time::WallMs;

    fn watch_triggers(reloader: &Reloader, settings: watch::Receiver<()>) -> ReloadTriggers {
        let tasks = Supervisor::new(&Metrics::new(1).unwrap()).unwrap();
        ReloadTriggers::watch(reloader, settings, &tasks)
    }

    #[tokio::test]
    async fn reload_that_panics_is_repeated() {
        let (finished_tx, mut finished) = mpsc::channel(1);
        let has_run = AtomicBool::new(false);
        let mut reloader = Reloader::new(&Metrics::new(1).unwrap());
        reloader.add("fragile", [], move || {
            assert!(has_run.swap(true, Ordering::SeqCst));
            Ok(finished_tx.try_send(())?)
        });
        let mut triggers = watch_triggers(&reloader, watch::channel(()).1);
        let (signal_tx, signals) = mpsc::channel(1);
        let mut signals = Signals::from_channel(signals);

        signal_tx.try_send(NodeSignal::Reload).unwrap();
        let stop = async { finished.recv().await.unwrap() };
        let run = run_until_stop(&mut signals, Arc::new(reloader), &mut triggers, || {}, stop);

        let reason = tokio::time::timeout(Duration::from_secs(60), run).await;
        assert_eq!(reason, Ok(StopReason::Failed));
    }

    #[tokio::test]
    async fn hanging_reload_does_not_block_stop() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("f");
        std::fs::write(&file, "1").unwrap();
        let (started_tx, mut started_rx) = mpsc::channel(1);
        let (release, hang) = std::sync::mpsc::sync_channel::<()>(1);
        let hang = Mutex::new(hang);
        let mut reloader = Reloader::new(&Metrics::new(1).unwrap());
        reloader.add("slow", [file.clone()], move || {
            let _ = started_tx.try_send(());
            let _ = hang.lock().unwrap().recv();
            Ok(())
        });
        let mut signals = Signals::listen().unwrap();
        let stop = async {
            std::fs::write(&file, "2").unwrap();
            started_rx.recv().await;
        };
        let settings_tx = watch::Sender::new(());
        let mut triggers = watch_triggers(&reloader, settings_tx.subscribe());
        let run = run_until_stop(&mut signals, Arc::new(reloader), &mut triggers, || {}, stop);
        let reason = tokio::time::timeout(Duration::from_secs(20), run).await;
        drop(release);
        assert_eq!(reason, Ok(StopReason::Failed));
    }

    #[tokio::test]
    async fn cluster_setting_change_triggers_reload() {
        let (started_tx, mut started_rx) = mpsc::channel(1);
        let mut reloader = Reloader::new(&Metrics::new(1).unwrap());
        reloader.add("all", [], move || {
            let _ = started_tx.try_send(());
            Ok(())
        });
        let live = LiveConfig::new(Config::defaults().unwrap());
        let mut triggers = watch_triggers(&reloader, live.watch_cluster_settings());
        let stop = async {
            let setting = ClusterSetting {
                value: "true".to_owned(),
                changed_by: "ada".to_owned(),
                changed_at: WallMs::ZERO,
            };
            live.apply_cluster_settings([("http.rest".to_owned(), setting)].into());
            started_rx.recv().await;
        };
        let mut signals = Signals::listen().unwrap();
        let run = run_until_stop(&mut signals, Arc::new(reloader), &mut triggers, || {}, stop);
        let reason = tokio::time::timeout(Duration::from_secs(20), run).await;
        assert_eq!(reason, Ok(StopReason::Failed));
        assert!(live.load().http.rest);
    }
}
