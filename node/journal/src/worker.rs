//! The thread that performs the engine's requests.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use castor_proto::journal::JournalHeader;
use castor_replication::driver::{JournalJob, ReplicationHandle};
use castor_replication::engine::{
    FoundJournal, JournalRequest, JournalResponse, WriteOutcome, WriteScope,
};
use castor_util::blocking;
use castor_util::clock::Rng;
use castor_util::panics::PanicRelay;
use tokio::sync::mpsc;

use crate::journal::{Journal, WriteSource};
use crate::{JournalError, JournalFolder};

/// Starts the thread that stores the journal in the folder `path`. It ends with replication.
///
/// Returns the panics of the thread. Each fails its request as a disk error does.
///
/// # Errors
/// Fails if the thread cannot be started, or is already running.
pub fn spawn(path: PathBuf, handle: ReplicationHandle, rng: Rng) -> std::io::Result<PanicRelay> {
    let mut jobs = handle
        .take_journal_jobs()
        .ok_or(std::io::ErrorKind::AlreadyExists)?;
    let panics = PanicRelay::default();
    let mut worker = Worker {
        path,
        handle,
        rng,
        panics: panics.clone(),
        journal: None,
        folder: None,
        has_failed: false,
    };
    if blocking::is_simulated() {
        tokio::spawn(run_simulated(worker, jobs));
        return Ok(panics);
    }

    let run = move || {
        while let Some(JournalJob { request, responses }) = jobs.blocking_recv() {
            worker.run(request, |response| {
                match responses.blocking_send(response) {
                    Ok(()) => ControlFlow::Continue(()),
                    Err(_) => ControlFlow::Break(()),
                }
            });
        }
    };
    std::thread::Builder::new()
        .name("journal".into())
        .spawn(run)?;
    Ok(panics)
}

/// Performs the requests without a thread. It cannot block until the engine has taken a response,
/// so it collects the responses to each request first.
async fn run_simulated(mut worker: Worker, mut jobs: mpsc::Receiver<JournalJob>) {
    while let Some(JournalJob { request, responses }) = jobs.recv().await {
        let performed = blocking::spawn(move || {
            let mut collected = Vec::new();
            worker.run(request, |response| {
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
}

struct Worker {
    path: PathBuf,
    handle: ReplicationHandle,
    rng: Rng,
    panics: PanicRelay,
    journal: Option<Journal>,
    folder: Option<Arc<JournalFolder>>,
    has_failed: bool,
}

impl Worker {
    fn run(
        &mut self,
        request: JournalRequest,
        mut send: impl FnMut(JournalResponse) -> ControlFlow<()>,
    ) {
        let panics = self.panics.clone();
        let result = panics.catch(|| self.perform(request, &mut send));
        let result = result.unwrap_or(Err(JournalError::Panicked));

        // The engine may have been replaced. Its successor opens the journal again.
        let _ = send(result.unwrap_or_else(|error| self.invalidate(&error)));
    }

    fn perform(
        &mut self,
        request: JournalRequest,
        mut send: impl FnMut(JournalResponse) -> ControlFlow<()>,
    ) -> Result<JournalResponse, JournalError> {
        match (request, &self.journal) {
            (JournalRequest::Open, _) => self.open().map(JournalResponse::Opened),
            (JournalRequest::Write(header, scope), _) => {
                self.write(header, scope).map(JournalResponse::Written)
            }
            (JournalRequest::Load(_), None) => Err(JournalError::Removed),
            (JournalRequest::Load(section), Some(journal)) => journal
                .read(section, |entries, percent| {
                    send(JournalResponse::Entries { entries, percent })
                })
                .map(|()| JournalResponse::Loaded),
        }
    }

    fn lock_folder(&mut self) -> Result<Arc<JournalFolder>, JournalError> {
        if let Some(folder) = &self.folder {
            return Ok(Arc::clone(folder));
        }
        let folder = Arc::new(JournalFolder::lock(&self.path)?);
        Ok(Arc::clone(self.folder.insert(folder)))
    }

    fn open(&mut self) -> Result<FoundJournal, JournalError> {
        self.journal = None;
        let folder = self.lock_folder()?;
        if folder.has_discard_order() {
            return Ok(FoundJournal::DiscardOrder);
        }
        match Journal::open(&folder, self.handle.node(), self.handle.keyring()) {
            Ok(Some((journal, header))) => {
                self.journal = Some(journal);
                return Ok(FoundJournal::Header(header));
            }
            Ok(None) => {}
            Err(error) => {
                // Log reference: files/journal-unusable | The field `error` has the reason | None. The node writes a new journal
                tracing::warn!(%error, "the journal on this node's disk is not usable");
                folder.delete_journal()?;
            }
        }
        Ok(FoundJournal::Nothing)
    }

    fn write(
        &mut self,
        header: JournalHeader,
        scope: WriteScope,
    ) -> Result<WriteOutcome, JournalError> {
        let (folder, ring) = (self.lock_folder()?, self.handle.keyring());
        let journal = match self.journal.take() {
            Some(journal) => journal,
            None => Journal::create(&folder, self.handle.node(), Arc::clone(&ring), &self.rng)?,
        };
        if matches!(scope, WriteScope::Rewrite(_)) {
            folder.clear_discard_order()?;
        }
        let source = WriteSource {
            store: self.handle.store(),
            ring: &ring,
            rng: &self.rng,
            now: self.handle.now(),
        };
        let outcome = self
            .journal
            .insert(journal)
            .write(&folder, header, scope, &source)?;
        if outcome.is_complete && std::mem::take(&mut self.has_failed) {
            tracing::info!("the journal is being written again");
        }
        Ok(outcome)
    }

    /// Deletes the journal, because it will miss the next revocations.
    fn invalidate(&mut self, error: &JournalError) -> JournalResponse {
        let folder = self.folder.take();
        let is_deleted = folder.is_some_and(|folder| folder.delete_journal().is_ok());
        self.journal = None;
        if !std::mem::replace(&mut self.has_failed, true) {
            // Log reference: files/journal-failed | The disk of `node.state_folder` is full, read-only or failing | Free some space,
            // or repair the disk. The node tries again at least once a minute
            tracing::error!(%error, is_deleted, "the journal has failed; sessions would not survive a crash of all nodes");
        }
        JournalResponse::Failed { is_deleted }
    }
}
