//! Tells the service manager what a starting node waits for.

use std::time::Duration;

use castor_ops::lifecycle;
use castor_replication::driver::ReplicationHandle;
use castor_replication::engine::RestoreStatus;

/// Reports until the node serves.
pub(super) async fn report_startup(handle: ReplicationHandle) {
    report_bootstrap_progress(&handle).await;

    while !handle.ready_within(Duration::from_secs(2)).await && handle.is_readiness_blocked() {
        lifecycle::notify_status("waiting for the cluster's documents: see castor status");
    }
    lifecycle::notify_status("ready");
}

/// Reports the bootstrap progress to the service manager until it is complete.
async fn report_bootstrap_progress(handle: &ReplicationHandle) {
    let mut progress = handle.progress();
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    loop {
        let bootstrapped =
            async { drop(progress.wait_for(|progress| progress.bootstrapped).await) };
        tokio::select! {
            () = bootstrapped => return,
            _ = ticks.tick() => {
                if let Ok(status) = handle.status().await {
                    let bootstrap = status.bootstrap;
                    let restore = status.journal.and_then(|journal| journal.restore);
                    if let Some(restore) = restore
                        && !matches!(restore, RestoreStatus::Skipped(_))
                    {
                        lifecycle::notify_status(&restore.to_string());
                        continue;
                    }
                    if bootstrap.blocked.is_some() {
                        lifecycle::notify_status("waiting for its peers: see castor status");
                        continue;
                    }
                    lifecycle::notify_status(&format!(
                        "bootstrapping: {} of 256 shards, {} tickets",
                        bootstrap.shards, bootstrap.entries
                    ));
                }
            }
        }
    }
}
