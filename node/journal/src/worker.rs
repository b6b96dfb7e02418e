//! Performs the engine's requests, and decides what each error costs.
//!
//! Only proven damage makes a journal unusable. After any other error its files stay, and the next
//! request opens them again.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use castor_proto::archive::JournalArchive;
use castor_proto::ids::{Incarnation, NodeName};
use castor_proto::seal::{KeyId, KeyRing};
use castor_proto::ticket::TicketKey;
use castor_proto::time::TicketTime;
use castor_replication::engine::{
    FoundJournal, JournalRequest, JournalResponse, JournalSection, TicketStore, WriteOutcome,
    WriteScope,
};
use castor_util::clock::Rng;
use castor_util::panics::PanicRelay;

use crate::folder::{find_file, has_other_journal};
use crate::journal::{Commit, Cursor, Interruption, Journal, WriteSource};
use crate::records::{Owner, Sealer};
use crate::seal::KnownKeys;
use crate::stamp::{JournalId, Stamp};
use crate::{JournalError, JournalFolder, side_file};

/// The state of the node when a request begins.
pub(crate) struct NodeState<'a> {
    pub(crate) store: &'a TicketStore,
    pub(crate) ring: Arc<KeyRing>,
    pub(crate) now: TicketTime,
    /// Whether a journal may have sessions that the store lacks.
    pub(crate) is_restore_pending: bool,
}

pub(crate) struct Worker {
    path: PathBuf,
    node: NodeName,
    rng: Rng,
    panics: PanicRelay,
    keys: KnownKeys,
    state: JournalState,
    /// Of the journal that this process has opened or created. It writes to no other.
    stamp: Option<Stamp>,
    paused_read: Option<Cursor>,
    side_file: SideFileState,
    /// Whether a write has found that journal corrupt.
    is_corrupt: bool,
    has_write_failed: bool,
    /// The last error of opening or reading. The engine retries, and each error is logged once.
    logged_error: Option<String>,
    /// Last, so that the lock outlives the files.
    folder: Option<JournalFolder>,
}

#[derive(Default)]
enum JournalState {
    /// No journal has been opened or created.
    #[default]
    Absent,
    Open(Box<Journal>),
    /// A write has failed.
    Interrupted(Interruption),
}

#[derive(Default)]
struct SideFileState {
    is_loaded: bool,
    /// The entries that the engine has got. The next write adds them to the journal.
    unwritten: Vec<TicketKey>,
    /// The key of the last resealing, and whether that could drop damage.
    resealed: Option<(KeyId, bool)>,
}

impl Worker {
    pub(crate) fn new(
        path: PathBuf,
        folder: Option<JournalFolder>,
        node: NodeName,
        rng: Rng,
        panics: PanicRelay,
    ) -> Self {
        Self {
            path,
            node,
            rng,
            panics,
            keys: KnownKeys::default(),
            state: JournalState::Absent,
            stamp: None,
            paused_read: None,
            side_file: SideFileState::default(),
            is_corrupt: false,
            has_write_failed: false,
            logged_error: None,
            folder,
        }
    }

    pub(crate) fn run(
        &mut self,
        request: JournalRequest,
        node: &NodeState<'_>,
        mut send: impl FnMut(JournalResponse) -> ControlFlow<()>,
    ) {
        let is_write = matches!(request, JournalRequest::Write(..));
        let panics = self.panics.clone();
        let result = panics.catch(|| self.perform(request, node, &mut send));

        let response = match result.unwrap_or(Err(JournalError::Panicked)) {
            Ok(response) => response,
            Err(error) if is_write => self.fail_write(&error),
            Err(error) => self.fail_read(&error),
        };
        // The engine may have been replaced. Its successor opens the journal again.
        let _ = send(response);
    }

    pub(crate) fn close(self) {
        if let JournalState::Open(journal) = self.state {
            // After an error, the commits are still in the log.
            let _ = journal.close();
        }
    }

    fn perform(
        &mut self,
        request: JournalRequest,
        node: &NodeState<'_>,
        send: impl FnMut(JournalResponse) -> ControlFlow<()>,
    ) -> Result<JournalResponse, JournalError> {
        self.keys.add(&node.ring);

        match request {
            JournalRequest::Open => {
                let found = self.open();
                if found.is_err() && node.is_restore_pending {
                    // The folder may be what cannot be written. Such revocations count as partial.
                    let _ = self.update_side_file(node);
                }
                Ok(self.report_opened(found))
            }
            JournalRequest::Delete => {
                let found = self.delete().and_then(|()| self.open());
                Ok(self.report_opened(found))
            }
            JournalRequest::Load(section) => self.start_load(None, section, send),
            JournalRequest::LoadArchived(writer, section) => {
                self.paused_read = None;
                self.start_load(Some(writer), section, send)
            }
            JournalRequest::ContinueLoad => {
                let cursor = self.paused_read.take().ok_or(JournalError::Removed)?;
                self.load(cursor, send)
            }
            JournalRequest::Write(header, archive, scope) => {
                let commit = Commit {
                    header,
                    archive,
                    scope,
                };
                self.write(commit, node).map(JournalResponse::Written)
            }
        }
    }

    fn open(&mut self) -> Result<FoundJournal, JournalError> {
        self.state = JournalState::Absent;
        self.stamp = None;
        self.side_file = SideFileState::default();
        self.is_corrupt = false;
        if find_file(&self.path)?.is_none() {
            return Ok(FoundJournal::Nothing);
        }

        let folder = self.lock_folder()?;
        if folder.has_discard_order() {
            // An earlier process has begun a new journal, but has not carried out the order. If this
            // fails, so do the writes.
            let _ = folder.delete_journal();
            return Ok(FoundJournal::DiscardOrder);
        }
        let Some(stamp) = folder.open_stamp()? else {
            if find_file(&folder.database_path())?.is_some() {
                Journal::check_unstamped(&folder)?;
                delete_unusable(&folder, &JournalError::Outdated)?;
            }
            return Ok(FoundJournal::Nothing);
        };

        let (journal, stored) = match Journal::open(&folder, &stamp, &self.node, &self.keys) {
            Err(error) if error.is_damage() => {
                delete_unusable(&folder, &error)?;
                return Ok(FoundJournal::Damaged);
            }
            opened => opened?,
        };
        if !stored.is_complete {
            // Log reference: files/journal-incomplete | A write failed before the node stopped, or a file of the journal is
            // damaged | Its logouts still hold. If `castor status` reports pending sessions, follow its advice
            tracing::warn!("the journal on this node's disk lacks some of its last writes");
        }
        self.state = JournalState::Open(Box::new(journal));
        self.stamp = Some(stamp);
        Ok(FoundJournal::Journal(Box::new(stored)))
    }

    fn report_opened(&mut self, found: Result<FoundJournal, JournalError>) -> JournalResponse {
        let error = match found {
            Ok(found) => {
                self.logged_error = None;
                return JournalResponse::Opened(found);
            }
            Err(error) => error,
        };

        let remedy = error.remedy();
        if self.is_new_error(&error) {
            // Log reference: files/journal-unreadable | The field `error` has the reason | Follow the field `remedy`. The journal
            // is untouched, and the node tries again every 2 s
            tracing::error!(%error, remedy, "cannot open the journal on this node's disk");
        }
        JournalResponse::Opened(FoundJournal::Unreadable(format!("{error}. {remedy}")))
    }

    fn update_side_file(&mut self, node: &NodeState<'_>) -> Result<(), JournalError> {
        let path = self.lock_folder()?.side_file_path();
        let sealer = Sealer {
            ring: &node.ring,
            rng: &self.rng,
        };
        side_file::update(&path, node.store, node.now, &self.keys, sealer)
    }

    fn start_load(
        &mut self,
        writer: Option<Incarnation>,
        section: JournalSection,
        mut send: impl FnMut(JournalResponse) -> ControlFlow<()>,
    ) -> Result<JournalResponse, JournalError> {
        let mut cursor = Cursor::new(writer, section);
        let (JournalSection::Revocations, Some(folder)) = (section, &self.folder) else {
            return self.load(cursor, send);
        };

        let contents = side_file::read(&folder.side_file_path(), &self.keys)?;
        self.side_file = SideFileState {
            is_loaded: true,
            unwritten: contents.entries.iter().map(|entry| entry.key).collect(),
            resealed: None,
        };

        if !contents.entries.is_empty() {
            let _ = send(JournalResponse::Entries {
                entries: contents.entries,
                percent: 0,
            });
        }
        if let Some(error) = contents.error {
            cursor.skip_block(error)?;
        }
        self.load(cursor, send)
    }

    fn delete(&mut self) -> Result<(), JournalError> {
        self.state = JournalState::Absent;
        Ok(self.lock_folder()?.delete_journal()?)
    }

    fn load(
        &mut self,
        cursor: Cursor,
        send: impl FnMut(JournalResponse) -> ControlFlow<()>,
    ) -> Result<JournalResponse, JournalError> {
        self.reopen()?;
        let JournalState::Open(journal) = &self.state else {
            return Err(JournalError::Damaged);
        };

        let Some(cursor) = journal.read(cursor, &self.keys, send)? else {
            return Ok(JournalResponse::Loaded);
        };
        self.paused_read = Some(cursor);
        Ok(JournalResponse::Paused)
    }

    fn fail_read(&mut self, error: &JournalError) -> JournalResponse {
        if self.is_new_error(error) {
            // Log reference: files/journal-unread | The field `error` has the reason | None if the journal is damaged. Otherwise
            // repair the disk; the node tries again
            tracing::error!(%error, "cannot read a part of the journal");
        }

        if error.is_damage() {
            return JournalResponse::Damaged;
        }
        JournalResponse::Failed {
            is_invalidated: false,
        }
    }

    fn write(
        &mut self,
        mut commit: Commit,
        node: &NodeState<'_>,
    ) -> Result<WriteOutcome, JournalError> {
        self.reopen()?;
        // Until the node serves, the engine may still read revocations from a corrupt file.
        let must_replace = self.is_corrupt && !matches!(commit.scope, WriteScope::HeaderOnly);
        if must_replace || !matches!(self.state, JournalState::Open(_)) {
            self.create(&node.ring)?;
        }
        let (JournalState::Open(journal), Some(folder), Some(stamp)) =
            (&mut self.state, &self.folder, &mut self.stamp)
        else {
            return Err(JournalError::Removed);
        };

        if let WriteScope::Changes(keys) | WriteScope::Rewrite(keys) = &mut commit.scope
            && !self.side_file.unwritten.is_empty()
        {
            keys.extend(&self.side_file.unwritten);
            keys.sort_unstable();
            keys.dedup();
        }

        let archive = commit.archive.clone();
        let has_entries = !matches!(commit.scope, WriteScope::HeaderOnly);
        let is_rewrite = matches!(commit.scope, WriteScope::Rewrite(_));
        let source = WriteSource {
            store: node.store,
            now: node.now,
            keys: &self.keys,
            sealer: Sealer {
                ring: &node.ring,
                rng: &self.rng,
            },
        };
        let outcome = journal.write(folder, stamp, commit, &source)?;
        if is_rewrite {
            folder.clear_discard_order()?;
        }

        // After an error, the next write tries again and still needs the former keys.
        let is_side_file_current =
            has_entries && self.side_file.settle(folder, &archive, &source).is_ok();
        if is_side_file_current && journal.uses_only(node.ring.current().id()) {
            self.keys = KnownKeys::default();
            self.keys.add(&node.ring);
        }
        if outcome.is_complete && std::mem::take(&mut self.has_write_failed) {
            tracing::info!("the journal is being written again");
        }
        Ok(outcome)
    }

    fn fail_write(&mut self, error: &JournalError) -> JournalResponse {
        self.is_corrupt |= error.is_damage();
        self.interrupt();
        let is_invalidated = self.invalidate();

        let is_first = !std::mem::replace(&mut self.has_write_failed, true);
        let needs_restart = matches!(error, JournalError::Unopened) && self.is_new_error(error);
        if is_first || needs_restart {
            // Log reference: files/journal-failed | The disk of `node.state_folder` is full, read-only or failing, or it was mounted
            // after the start | Free some space, or repair the disk. The node tries again at least once a minute. After a late mount,
            // restart the node
            tracing::error!(%error, is_invalidated, "the journal has failed; sessions would not survive a crash of all nodes");
        }

        match error {
            JournalError::Unopened => JournalResponse::Replaced,
            _ => JournalResponse::Failed { is_invalidated },
        }
    }

    fn interrupt(&mut self) {
        self.state = match std::mem::take(&mut self.state) {
            JournalState::Open(journal) => JournalState::Interrupted(journal.interrupt()),
            state => state,
        };
    }

    /// Marks the current entries as incomplete, because they will miss the next revocations. Returns
    /// whether the state folder is then known to have no complete journal.
    fn invalidate(&mut self) -> bool {
        if matches!(self.state, JournalState::Interrupted(failed) if failed.has_inherited_entries())
        {
            return false;
        }

        let stamp = self.stamp.as_mut();
        stamp.is_none_or(|stamp| stamp.invalidate().is_ok())
            && has_other_journal(&self.path, self.stamp.as_ref()).is_ok_and(|has_other| !has_other)
    }

    /// Opens the journal again if a write has failed. It stays closed if it is corrupt or gone.
    fn reopen(&mut self) -> Result<(), JournalError> {
        let JournalState::Interrupted(interruption) = self.state else {
            return Ok(());
        };
        let folder = self.lock_own_folder()?;
        let Some(stamp) = folder.open_stamp()? else {
            return Ok(());
        };

        let (mut journal, _) = match Journal::open(&folder, &stamp, &self.node, &self.keys) {
            Err(error) if error.is_damage() => return Ok(()),
            opened => opened?,
        };
        journal.resume(interruption)?;
        self.state = JournalState::Open(Box::new(journal));
        Ok(())
    }

    /// Creates a journal where there is none, or in place of this process's lost one.
    fn create(&mut self, ring: &KeyRing) -> Result<(), JournalError> {
        self.interrupt();
        let folder = self.lock_own_folder()?;
        if folder.open_stamp()?.is_none() {
            Journal::check_unstamped(&folder)?;
        }

        self.stamp = Some(folder.create_files()?);
        self.is_corrupt = false;

        let owner = Owner {
            node: self.node.clone(),
            journal: JournalId(self.rng.bytes()),
        };
        let has_gap = matches!(self.state, JournalState::Interrupted(_));
        let journal = Journal::create(&folder, owner, ring.current().id(), has_gap)?;
        self.state = JournalState::Open(Box::new(journal));
        Ok(())
    }

    /// Fails if the folder has a journal that this process has not opened.
    fn lock_own_folder(&mut self) -> Result<JournalFolder, JournalError> {
        if has_other_journal(&self.path, self.stamp.as_ref())? {
            return Err(JournalError::Unopened);
        }
        self.lock_folder()
    }

    fn lock_folder(&mut self) -> Result<JournalFolder, JournalError> {
        if let Some(folder) = self.folder.as_ref().filter(|folder| folder.is_in_place()) {
            return Ok(folder.clone());
        }
        Ok(self.folder.insert(JournalFolder::lock(&self.path)?).clone())
    }

    fn is_new_error(&mut self, error: &JournalError) -> bool {
        let previous = self.logged_error.replace(error.to_string());
        previous != self.logged_error
    }
}

impl SideFileState {
    /// Removes or reseals the file after a write of entries. It stays for as long as the archive keeps
    /// entries, because tombstones that seem to have expired may yet move forward (rule J14).
    fn settle(
        &mut self,
        folder: &JournalFolder,
        archive: &JournalArchive,
        source: &WriteSource<'_>,
    ) -> Result<(), JournalError> {
        self.unwritten.clear();
        if self.is_loaded && archive.kept_writers().next().is_none() {
            folder.remove_side_file()?;
            self.is_loaded = false;
        }

        let mut kept = archive.journals.iter().filter(|it| it.has_entries);
        let is_damage_recorded = kept.all(|journal| !journal.is_complete);
        let wanted = Some((source.sealer.ring.current().id(), is_damage_recorded));
        if self.resealed != wanted {
            let path = folder.side_file_path();
            side_file::reseal(&path, is_damage_recorded, source.keys, source.sealer)?;
            self.resealed = wanted;
        }
        Ok(())
    }
}

fn delete_unusable(folder: &JournalFolder, error: &JournalError) -> Result<(), JournalError> {
    folder.delete_journal()?;

    // Log reference: files/journal-unusable | The field `error` has the reason | None. The node writes a new journal
    tracing::warn!(%error, "the journal on this node's disk is not usable");
    Ok(())
}
