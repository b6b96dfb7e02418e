//! The disk of a node, and the thread that stores its journal there. It follows `node/journal`.
//!
//! A write takes two steps: the first reads the store, and the second commits. A crash between them
//! may or may not lose the write.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use castor_engine::{
    FoundJournal, Input, JournalRequest, JournalResponse, JournalSection, StoredJournal,
    TicketStore, WriteOutcome, WriteScope,
};
use castor_proto::archive::{ArchivedJournal, JournalArchive};
use castor_proto::delta::Entry;
use castor_proto::ids::Incarnation;
use castor_proto::journal::JournalHeader;
use castor_proto::ticket::TicketKey;

use super::{MS, ProcessId, SimEvent, World};

/// A journal is compacted when it has more blocks than this.
const MAX_BLOCKS: usize = 24;

const FROZEN_POLL_INTERVAL: u64 = 50 * MS;

/// How a disk responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskState {
    /// Every request succeeds.
    Healthy,
    /// No request makes progress.
    Frozen,
    /// Writes fail, but the journal can be invalidated.
    Full,
    /// Writes fail, and the journal cannot be invalidated.
    ReadOnly,
    /// Every request fails, and the journal stays as it is.
    Unreadable,
}

/// The state folder of a node.
#[derive(Clone)]
pub struct SimDisk {
    /// Whether the node keeps a journal from its next start on.
    pub keeps_journal: bool,
    /// How it responds.
    pub state: DiskState,
    /// The longest time for one step of a request, microseconds. The shortest is half of it.
    pub latency: u64,
    /// How many shards one write copies during a rewrite or a compaction.
    pub shards_per_write: usize,
    /// Whether an operator has left an order to discard all journals.
    pub has_discard_order: bool,
    /// How many steps it has performed.
    pub steps: u64,
    journal: Option<JournalFile>,
    worker: DiskWorker,
}

#[derive(Clone, Default)]
struct JournalFile {
    header: JournalHeader,
    archive: JournalArchive,
    blocks: Vec<Block>,
    archived_blocks: BTreeMap<Incarnation, Vec<Block>>,
    is_invalidated: bool,
}

#[derive(Clone)]
struct Block {
    section: JournalSection,
    /// `None` if the block is damaged.
    entries: Option<Arc<[Entry]>>,
}

/// The state that ends with the process. It outlasts a restart of the engine.
#[derive(Clone, Default)]
struct DiskWorker {
    jobs: VecDeque<(ProcessId, JournalRequest)>,
    is_open: bool,
    are_entries_inherited: bool,
    /// The next state of the file, and whether its entries are still inherited then.
    uncommitted: Option<(JournalFile, bool)>,
    cursor: Option<ReadCursor>,
    /// The shards left to copy, and the number of blocks that the copy replaces.
    compaction: Option<(RangeInclusive<u8>, usize)>,
    is_partial: bool,
}

/// The rest of a section that is being read.
#[derive(Clone)]
struct ReadCursor {
    section: JournalSection,
    blocks: Vec<Block>,
    total: usize,
    keys_read: BTreeSet<TicketKey>,
    is_damaged: bool,
    /// Whether the next response is a pause.
    has_sent_batch: bool,
}

impl Default for SimDisk {
    fn default() -> Self {
        Self {
            keeps_journal: false,
            state: DiskState::Healthy,
            latency: 2 * MS,
            shards_per_write: 256,
            has_discard_order: false,
            steps: 0,
            journal: None,
            worker: DiskWorker::default(),
        }
    }
}

impl SimDisk {
    /// Returns the header that a starting process would find.
    pub fn header(&self) -> Option<&JournalHeader> {
        Some(&self.journal.as_ref()?.header)
    }

    /// Loses the journal. A damaged header has the same effect, because it is deleted when opened.
    pub fn lose_journal(&mut self) {
        self.journal = None;
    }

    /// Damages a block of a section, if it has any. `index` wraps around.
    pub fn damage(&mut self, section: JournalSection, index: usize) {
        let blocks = self.journal.iter_mut().flat_map(|journal| {
            let archived = journal.archived_blocks.values_mut().flatten();
            journal.blocks.iter_mut().chain(archived)
        });
        let mut blocks: Vec<_> = blocks.filter(|block| block.section == section).collect();
        if let Some(index) = index.checked_rem(blocks.len()) {
            blocks[index].entries = None;
        }
    }

    /// Returns whether a block is damaged.
    pub fn is_damaged(&self) -> bool {
        let mut blocks = self.journal.iter().flat_map(|journal| {
            let archived = journal.archived_blocks.values().flatten();
            journal.blocks.iter().chain(archived)
        });
        blocks.any(|block| block.entries.is_none())
    }

    /// Returns whether a starting process would find entries that count as incomplete.
    pub fn is_invalidated(&self) -> bool {
        self.journal.as_ref().is_some_and(|it| it.is_invalidated)
    }

    /// Returns the journals that are set aside.
    pub fn archived(&self) -> &[ArchivedJournal] {
        self.journal.as_ref().map_or(&[], |it| &it.archive.journals)
    }

    /// Returns whether the journal is neither updated nor invalidated.
    pub fn is_stuck(&self) -> bool {
        match self.state {
            DiskState::Healthy => false,
            DiskState::Full => self.worker.are_entries_inherited,
            DiskState::Frozen | DiskState::ReadOnly | DiskState::Unreadable => true,
        }
    }

    /// Runs `castor journal discard` on a stopped node.
    pub fn order_discard(&mut self) {
        self.journal = None;
        self.has_discard_order = true;
    }

    pub(super) fn delete_if_disabled(&mut self) {
        if !self.keeps_journal && self.state != DiskState::ReadOnly {
            self.journal = None;
            self.has_discard_order = false;
        }
    }

    fn step(&mut self, request: &JournalRequest, store: &TicketStore) -> Option<JournalResponse> {
        self.steps += 1;
        let response = match request {
            JournalRequest::Open => JournalResponse::Opened(self.open()),
            JournalRequest::Delete => {
                self.journal = None;
                JournalResponse::Opened(self.open())
            }
            JournalRequest::Write(..) if self.state != DiskState::Healthy => self.fail_write(),
            JournalRequest::Write(..) if self.worker.uncommitted.is_some() => self.commit(),
            JournalRequest::Write(header, archive, scope) => {
                self.prepare(header, archive, scope, store);
                return None;
            }
            JournalRequest::Load(..)
            | JournalRequest::LoadArchived(..)
            | JournalRequest::ContinueLoad => self.read(request),
        };
        Some(response)
    }

    fn open(&mut self) -> FoundJournal {
        self.worker = DiskWorker {
            jobs: std::mem::take(&mut self.worker.jobs),
            ..DiskWorker::default()
        };
        if self.has_discard_order {
            return FoundJournal::DiscardOrder;
        }
        let Some(journal) = &self.journal else {
            return FoundJournal::Nothing;
        };
        if self.state == DiskState::Unreadable {
            return FoundJournal::Unreadable("permission denied".to_owned());
        }

        self.worker.is_open = true;
        self.worker.are_entries_inherited = true;
        FoundJournal::Journal(Box::new(StoredJournal {
            header: journal.header.clone(),
            archive: Some(journal.archive.clone()),
            has_lost_archive: false,
            has_entries: !journal.blocks.is_empty(),
            is_complete: !journal.is_invalidated,
        }))
    }

    fn read(&mut self, request: &JournalRequest) -> JournalResponse {
        if self.state == DiskState::Unreadable {
            self.worker.cursor = None;
            return JournalResponse::Failed {
                is_invalidated: false,
            };
        }
        if self.worker.cursor.is_none() {
            self.worker.cursor = self.start_read(request);
        }
        let Some(cursor) = &mut self.worker.cursor else {
            return JournalResponse::Damaged;
        };

        let may_pause = !matches!(request, JournalRequest::Load(_));
        let response = cursor.advance(may_pause);
        if matches!(response, JournalResponse::Loaded | JournalResponse::Damaged) {
            self.worker.cursor = None;
        }
        response
    }

    fn start_read(&self, request: &JournalRequest) -> Option<ReadCursor> {
        let journal = self.journal.as_ref()?;
        let (blocks, section) = match request {
            JournalRequest::Load(section) => (&journal.blocks, *section),
            JournalRequest::LoadArchived(writer, section) => {
                let inherited = self.worker.are_entries_inherited && !journal.lists(*writer);
                let archived = journal.archived_blocks.get(writer);
                (archived.or(inherited.then_some(&journal.blocks))?, *section)
            }
            _ => return None,
        };

        let blocks = blocks.iter().filter(|block| block.section == section);
        Some(ReadCursor {
            section,
            total: blocks.clone().count(),
            blocks: blocks.cloned().collect(),
            keys_read: BTreeSet::new(),
            is_damaged: false,
            has_sent_batch: false,
        })
    }

    fn prepare(
        &mut self,
        header: &JournalHeader,
        archive: &JournalArchive,
        scope: &WriteScope,
        store: &TicketStore,
    ) {
        let worker = &mut self.worker;
        let mut journal = self.journal.clone().unwrap_or_default();
        let new_writer = archive
            .kept_writers()
            .filter(|it| !journal.lists(*it))
            .last();
        let set_aside = new_writer.filter(|_| worker.are_entries_inherited);
        if let Some(writer) = set_aside {
            let blocks = std::mem::take(&mut journal.blocks);
            journal.archived_blocks.insert(writer, blocks);
        }
        journal
            .archived_blocks
            .retain(|writer, _| archive.kept_writers().any(|kept| kept == *writer));
        journal.header = header.clone();
        journal.archive = archive.clone();
        journal.is_invalidated = false;

        let (WriteScope::Changes(keys) | WriteScope::Rewrite(keys)) = scope else {
            let is_inherited = worker.are_entries_inherited && set_aside.is_none();
            worker.uncommitted = Some((journal, is_inherited));
            return;
        };
        if matches!(scope, WriteScope::Rewrite(_)) {
            self.has_discard_order = false;
            journal.blocks.clear();
            worker.is_partial = true;
            worker.compaction = Some((0..=u8::MAX, 0));
        } else if worker.compaction.is_none() && journal.blocks.len() > MAX_BLOCKS {
            worker.compaction = Some((0..=u8::MAX, journal.blocks.len()));
        }

        journal.append(keys.clone(), store);
        if let Some((shards, _)) = &mut worker.compaction {
            let shards = shards.take(self.shards_per_write);
            journal.append(shards.flat_map(|s| store.keys_in(s)).collect(), store);
        }
        if let Some((_, replaced)) = worker.compaction.take_if(|copy| copy.0.is_empty()) {
            journal.blocks.drain(..replaced.min(journal.blocks.len()));
            worker.is_partial = false;
        }
        worker.uncommitted = Some((journal, false));
    }

    fn commit(&mut self) -> JournalResponse {
        let uncommitted = self.worker.uncommitted.take();
        let Some((journal, is_inherited)) = uncommitted.filter(|_| !self.is_removed()) else {
            return self.fail_write();
        };

        self.journal = Some(journal);
        self.worker.are_entries_inherited = is_inherited;
        self.worker.is_open = true;
        JournalResponse::Written(WriteOutcome {
            is_complete: !self.worker.is_partial,
            has_more_work: self.worker.compaction.is_some(),
            bytes: 0,
        })
    }

    fn is_removed(&self) -> bool {
        self.worker.is_open && self.journal.is_none()
    }

    fn fail_write(&mut self) -> JournalResponse {
        let is_stuck = self.is_stuck();
        let worker = &mut self.worker;
        worker.uncommitted = None;
        worker.compaction = None;
        worker.is_open = self.journal.is_some();
        worker.are_entries_inherited &= self.journal.is_some();

        if let Some(journal) = &mut self.journal {
            journal.is_invalidated |= !is_stuck;
        }
        JournalResponse::Failed {
            is_invalidated: self.journal.as_ref().is_none_or(|it| it.is_invalidated),
        }
    }
}

impl ReadCursor {
    fn advance(&mut self, may_pause: bool) -> JournalResponse {
        if std::mem::take(&mut self.has_sent_batch) && may_pause && !self.blocks.is_empty() {
            return JournalResponse::Paused;
        }

        while let Some(block) = self.blocks.pop() {
            let Some(entries) = block.entries else {
                self.is_damaged = true;
                match self.section {
                    JournalSection::Revocations => continue,
                    JournalSection::Sessions => break,
                }
            };
            self.has_sent_batch = self.blocks.len().is_multiple_of(4);
            let newest = entries.iter().filter(|it| self.keys_read.insert(it.key));
            return JournalResponse::Entries {
                entries: newest.cloned().collect(),
                percent: (100 - self.blocks.len() * 100 / self.total) as u8,
            };
        }

        if self.is_damaged {
            JournalResponse::Damaged
        } else {
            JournalResponse::Loaded
        }
    }
}

impl JournalFile {
    fn lists(&self, writer: Incarnation) -> bool {
        let mut journals = self.archive.journals.iter();
        journals.any(|journal| journal.contents.writer == writer)
    }

    fn append(&mut self, mut keys: Vec<TicketKey>, store: &TicketStore) {
        // The order of the store differs from run to run.
        keys.sort_unstable();
        let entries = keys.iter().filter_map(|key| store.entry(key));
        let (ended, live): (Vec<_>, _) = entries.partition(|entry| entry.destroyed.is_some());
        for (section, entries) in [
            (JournalSection::Revocations, ended),
            (JournalSection::Sessions, live),
        ] {
            if !entries.is_empty() {
                let entries = Some(entries.into());
                self.blocks.push(Block { section, entries });
            }
        }
    }
}

impl World {
    pub(super) fn submit_io(&mut self, i: usize, process: ProcessId, request: JournalRequest) {
        let jobs = &mut self.disks[i].worker.jobs;
        assert!(
            jobs.iter().all(|(owner, _)| *owner != process),
            "an engine has one request at a time"
        );
        self.trace
            .log(self.now, || format!("disk {i} gets {request:?}"));
        jobs.push_back((process, request));
        if jobs.len() == 1 {
            self.schedule_io(i);
        }
    }

    pub(super) fn step_disk(&mut self, i: usize, process: ProcessId) {
        let job = self.disks[i].worker.jobs.front();
        let Some((_, request)) = job.filter(|(owner, _)| *owner == process).cloned() else {
            return;
        };
        match self.disks[i].state {
            DiskState::Frozen => return self.schedule_io(i),
            DiskState::ReadOnly | DiskState::Unreadable => self.interrupt_write(i),
            DiskState::Healthy | DiskState::Full => {}
        }
        let store = Arc::clone(&self.node(i).store);
        let response = self.disks[i].step(&request, &store);
        if !matches!(response, None | Some(JournalResponse::Entries { .. })) {
            self.trace
                .log(self.now, || format!("disk {i}: {response:?}"));
            self.disks[i].worker.jobs.pop_front();
        }
        self.schedule_io(i);
        if let Some(response) = response.filter(|_| self.is_running_at(i, process)) {
            self.input(i, Input::Journal(response));
        }
    }

    pub(super) fn stop_disk_worker(&mut self, i: usize) {
        self.interrupt_write(i);
        self.disks[i].worker = DiskWorker::default();
    }

    fn interrupt_write(&mut self, i: usize) {
        let disk = &mut self.disks[i];
        if disk.worker.uncommitted.is_some() && !disk.is_removed() && self.random.once_in(2) {
            self.trace
                .log(self.now, || format!("disk {i} keeps the interrupted write"));
            disk.commit();
        }
    }

    fn schedule_io(&mut self, node: usize) {
        let disk = &self.disks[node];
        if let Some(&(process, _)) = disk.worker.jobs.front() {
            let delay = match disk.state {
                DiskState::Frozen => FROZEN_POLL_INTERVAL,
                _ => self.random.between(disk.latency / 2, disk.latency),
            };
            self.schedule(self.now + delay, SimEvent::Disk { node, process });
        }
    }
}
