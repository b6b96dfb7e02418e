//! The thread on which the engine's requests run.

use std::ops::ControlFlow;
use std::path::PathBuf;

use castor_replication::driver::{JournalJob, ReplicationHandle};
use castor_util::blocking;
use castor_util::clock::Rng;
use castor_util::panics::PanicRelay;
use tokio::sync::mpsc;

use crate::JournalFolder;
use crate::worker::{NodeState, Worker};

/// Starts the thread that stores the journal in the folder `path`. It ends with replication. `lock`
/// is that folder, if this process has already locked it.
///
/// Returns the panics of the thread. Each fails its request as a disk error does.
///
/// # Errors
/// Fails if the thread cannot be started, or is already running.
pub fn spawn(
    path: PathBuf,
    lock: Option<JournalFolder>,
    handle: ReplicationHandle,
    rng: Rng,
) -> std::io::Result<PanicRelay> {
    let jobs = handle
        .take_journal_jobs()
        .ok_or(std::io::ErrorKind::AlreadyExists)?;
    let panics = PanicRelay::default();
    let worker = Worker::new(path, lock, handle.node().clone(), rng, panics.clone());

    if blocking::is_simulated() {
        tokio::spawn(run_simulated(worker, handle, jobs));
    } else {
        std::thread::Builder::new()
            .name("journal".into())
            .spawn(move || run(worker, &handle, jobs))?;
    }
    Ok(panics)
}

fn run(mut worker: Worker, handle: &ReplicationHandle, mut jobs: mpsc::Receiver<JournalJob>) {
    while let Some(JournalJob { request, responses }) = jobs.blocking_recv() {
        worker.run(request, &read_state(handle), |response| {
            match responses.blocking_send(response) {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        });
    }
    worker.close();
}

/// Performs the requests without a thread. It cannot block until the engine has taken a response,
/// so it collects the responses to each request first.
async fn run_simulated(
    mut worker: Worker,
    handle: ReplicationHandle,
    mut jobs: mpsc::Receiver<JournalJob>,
) {
    while let Some(JournalJob { request, responses }) = jobs.recv().await {
        let handle = handle.clone();
        let performed = blocking::spawn(move || {
            let mut collected = Vec::new();
            worker.run(request, &read_state(&handle), |response| {
                collected.push(response);
                ControlFlow::Continue(())
            });
            (worker, collected)
        });
        let Ok((returned, collected)) = performed.await else {
            return;
        };

        worker = returned;
        for response in collected {
            // The engine may have been replaced.
            let _ = responses.send(response).await;
        }
    }
    worker.close();
}

fn read_state(handle: &ReplicationHandle) -> NodeState<'_> {
    NodeState {
        store: handle.store(),
        ring: handle.keyring(),
        now: handle.now(),
        is_restore_pending: handle.late_restore().borrow().pending.is_some(),
    }
}
