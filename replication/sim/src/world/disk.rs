//! The disk of a node, and the thread that stores its journal there. It follows `node/journal`.
//!
//! A write takes two steps: the first reads the store, and the second commits. A crash between them
//! may or may not lose the write.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use castor_engine::{
    FoundJournal, Input, JournalRequest, JournalResponse, JournalSection, TicketStore,
    WriteOutcome, WriteScope,
};
use castor_proto::delta::Entry;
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
    /// Writes fail, but the journal can be deleted.
    Full,
    /// Writes fail, and the journal cannot be deleted.
    ReadOnly,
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
    journal: Option<StoredJournal>,
    worker: DiskWorker,
}

#[derive(Clone, Default)]
struct StoredJournal {
    header: JournalHeader,
    blocks: Vec<Block>,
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
    uncommitted: Option<StoredJournal>,
    blocks_read: usize,
    keys_read: BTreeSet<TicketKey>,
    /// The shards left to copy, and the number of blocks that the copy replaces.
    compaction: Option<(RangeInclusive<u8>, usize)>,
    is_partial: bool,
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
        let blocks = self.journal.iter_mut().flat_map(|j| &mut j.blocks);
        let mut blocks: Vec<_> = blocks.filter(|block| block.section == section).collect();
        if let Some(index) = index.checked_rem(blocks.len()) {
            blocks[index].entries = None;
        }
    }

    /// Returns whether a block is damaged.
    pub fn is_damaged(&self) -> bool {
        let mut blocks = self.journal.iter().flat_map(|journal| &journal.blocks);
        blocks.any(|block| block.entries.is_none())
    }

    /// Returns whether the journal can be neither updated nor deleted.
    pub fn is_stuck(&self) -> bool {
        matches!(self.state, DiskState::Frozen | DiskState::ReadOnly)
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
        match request {
            JournalRequest::Open => Some(JournalResponse::Opened(self.open())),
            JournalRequest::Load(section) => Some(self.read_block(*section)),
            JournalRequest::Write(..) if self.state != DiskState::Healthy => Some(self.fail()),
            JournalRequest::Write(..) if self.worker.uncommitted.is_some() => Some(self.commit()),
            JournalRequest::Write(header, scope) => {
                self.prepare(header, scope, store);
                None
            }
        }
    }

    fn close(&mut self) {
        self.worker = DiskWorker {
            jobs: std::mem::take(&mut self.worker.jobs),
            ..DiskWorker::default()
        };
    }

    fn open(&mut self) -> FoundJournal {
        self.close();
        if self.has_discard_order {
            return FoundJournal::DiscardOrder;
        }
        self.worker.is_open = self.journal.is_some();
        let header = self.header().cloned();
        header.map_or(FoundJournal::Nothing, FoundJournal::Header)
    }

    fn read_block(&mut self, section: JournalSection) -> JournalResponse {
        let worker = &mut self.worker;
        let Some(journal) = self.journal.as_ref().filter(|_| worker.is_open) else {
            return self.fail();
        };
        let mut blocks = journal.blocks.iter().filter(|b| b.section == section);
        let count = blocks.clone().count();
        let Some(block) = blocks.nth_back(worker.blocks_read) else {
            worker.blocks_read = 0;
            worker.keys_read.clear();
            return JournalResponse::Loaded;
        };
        let Some(entries) = &block.entries else {
            return self.fail();
        };
        worker.blocks_read += 1;
        let newest = entries.iter().filter(|e| worker.keys_read.insert(e.key));
        JournalResponse::Entries {
            entries: newest.cloned().collect(),
            percent: (worker.blocks_read * 100 / count) as u8,
        }
    }

    fn prepare(&mut self, header: &JournalHeader, scope: &WriteScope, store: &TicketStore) {
        let worker = &mut self.worker;
        if !worker.is_open {
            self.journal = None;
        }
        let journal = self.journal.clone().unwrap_or_default();
        let journal = worker.uncommitted.insert(journal);
        journal.header = header.clone();
        let (WriteScope::Changes(keys) | WriteScope::Rewrite(keys)) = scope else {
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
    }

    fn commit(&mut self) -> JournalResponse {
        if self.is_removed() {
            return self.fail();
        }
        self.journal = self.worker.uncommitted.take();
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

    fn fail(&mut self) -> JournalResponse {
        self.close();
        self.journal.take_if(|_| self.state != DiskState::ReadOnly);
        JournalResponse::Failed {
            is_deleted: self.journal.is_none(),
        }
    }
}

impl StoredJournal {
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
            DiskState::ReadOnly => self.interrupt_write(i),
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
