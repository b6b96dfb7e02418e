//! Decides when to write the journal, and with which header (rules J1, J2, J5 and J7).

use std::collections::BTreeSet;

use castor_proto::archive::JournalArchive;
use castor_proto::ids::{Member, NodeName};
use castor_proto::journal::{
    JournalContents, JournalHeader, JournalHealth, MAX_NEVER_SERVED, MAX_ROSTER, RestoreStage,
};
use castor_proto::limits::MAX_MEMBERS;
use castor_proto::ticket::TicketKey;
use castor_proto::time::TicketTime;

use super::archive::list::ArchiveList;
use super::io::{JournalRequest, JournalSection, StoredJournal, WriteOutcome, WriteScope};
use super::status::JournalOpenError;
use crate::config::{DelayBounds, MS, Micros};
use crate::membership::peers::Peer;
use crate::store::keymap::KeyMap;
use crate::{Engine, PAUSE_THRESHOLD};

/// Changes are written at the first housekeeping after this delay, so within half a second.
const WRITE_DELAY: Micros = 250 * MS;

/// An idle node writes this often, to record the time and to notice a bad disk.
const HEARTBEAT_INTERVAL: Micros = 5_000 * MS;

/// Leaves the CPU and the disk to requests between two steps of a compaction.
pub(super) const COMPACTION_PAUSE: Micros = 20 * MS;

/// A disk that takes this long is stalled. A large write gets [`STALL_TIME_PER_ENTRY`] on top.
const STALL_TIME: Micros = 2_000 * MS;
const STALL_TIME_PER_ENTRY: Micros = 20;

/// The delay before a failed journal is rewritten. It doubles with each failure.
const RETRY_DELAY: DelayBounds = DelayBounds::new(2_000 * MS, 60_000 * MS);

/// With more unwritten entries than this, the journal is rewritten instead.
const MAX_DIRTY_KEYS: usize = 1 << 20;

/// The processes without which the journal on disk cannot take part in a restore.
#[derive(Debug, Clone)]
enum DiskRoster {
    Only(BTreeSet<Member>),
    /// It is not loadable at all.
    Everyone,
}

impl Default for DiskRoster {
    fn default() -> Self {
        Self::Only(BTreeSet::new())
    }
}

impl DiskRoster {
    fn from_header(header: &JournalHeader) -> Self {
        let roster = |contents: &JournalContents| contents.roster.iter().cloned().collect();
        let roster = header.contents.as_ref().map(roster);
        roster.map_or(Self::Everyone, Self::Only)
    }

    fn contains(&self, member: &Member) -> bool {
        match self {
            Self::Only(roster) => roster.contains(member),
            Self::Everyone => true,
        }
    }

    fn intersect(&mut self, other: Self) {
        match self {
            Self::Only(roster) => roster.retain(|member| other.contains(member)),
            Self::Everyone => *self = other,
        }
    }
}

/// How the stored entries relate to the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum StoredEntries {
    /// They are unusable. Changes are not tracked, because a rewrite will copy them.
    #[default]
    Outdated,
    /// A rewrite is copying the store.
    Partial,
    /// They are complete, except for the dirty keys.
    Complete,
}

struct PendingIo {
    stalled_at: Micros,
    write: Option<PendingWrite>,
    is_archive_read: bool,
}

struct PendingWrite {
    header: JournalHeader,
    archive: JournalArchive,
    has_entries: bool,
    oldest_change: Option<Micros>,
}

#[derive(Default)]
pub(super) struct JournalWriter {
    pending: Option<PendingIo>,
    dirty: KeyMap<()>,
    dirty_since: Option<Micros>,
    entries: StoredEntries,
    /// Whether revocations may have been lost from the disk. The journal is then not loadable until
    /// a rewrite has finished.
    is_invalid: bool,
    /// Nothing is written before the journal has been opened, because that would replace it.
    pub(super) is_open: bool,
    pub(super) open_error: Option<JournalOpenError>,
    /// Whether an operator has given up the journal that cannot be opened.
    pub(super) may_delete: bool,
    /// The predecessor's header, with its contents until they are restored or set aside.
    pub(super) inherited: JournalHeader,
    /// The archive for the next write.
    pub(super) archive: ArchiveList,
    /// The header and the archive of the last successful write.
    stored: Option<JournalHeader>,
    pub(super) stored_archive: JournalArchive,
    /// Valid whether or not the pending write reaches the disk.
    disk_roster: DiskRoster,
    /// The roster for the next write.
    roster: BTreeSet<Member>,
    /// The number of the latest write of entries, and of the latest that has succeeded.
    started_writes: u64,
    pub(super) finished_writes: u64,
    /// Whether the disk may still say that this process has never served.
    may_deny_serving: bool,
    next_write_at: Micros,
    /// Whether a command waits for the next write.
    is_urgent: bool,
    /// The current retry delay, from a failure until the journal is whole again.
    retry_delay: Option<Micros>,
    retry_at: Micros,
    pub(super) failures: u64,
    pub(super) bytes: u64,
}

impl JournalWriter {
    pub(super) fn open_first(&mut self, now: Micros) -> JournalRequest {
        self.entries = StoredEntries::Complete;
        self.open(now)
    }

    fn open(&mut self, now: Micros) -> JournalRequest {
        self.start_io(None, now + STALL_TIME);
        if std::mem::take(&mut self.may_delete) {
            JournalRequest::Delete
        } else {
            JournalRequest::Open
        }
    }

    pub(super) fn on_opened(&mut self, found: StoredJournal) {
        self.pending = None;
        self.is_open = true;
        self.open_error = None;
        self.may_delete = false;

        let mut header = found.header;
        self.archive.adopt(found.archive, header.serving_since);
        header.serving_since = header.serving_since.max(self.inherited.serving_since);
        self.disk_roster = DiskRoster::from_header(&header);
        self.inherited = header;

        if !found.is_complete {
            self.disk_roster = DiskRoster::Everyone;
            self.set_aside(false);
        } else if self.entries == StoredEntries::Outdated || self.inherited.contents.is_none() {
            self.discard();
        }
    }

    pub(super) fn on_open_failed(&mut self, error: JournalOpenError, now: Micros) {
        self.on_failed(false, now);
        self.open_error = Some(error);
    }

    /// Returns the request, unless the disk is busy.
    pub(super) fn load(&mut self, section: JournalSection, now: Micros) -> Option<JournalRequest> {
        self.pending.is_none().then(|| {
            self.start_io(None, now + STALL_TIME);
            JournalRequest::Load(section)
        })
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_none()
    }

    pub(super) fn start_archive_read(&mut self, now: Micros) {
        self.pending = Some(PendingIo {
            stalled_at: now + STALL_TIME,
            write: None,
            is_archive_read: true,
        });
    }

    pub(super) fn is_reading_archive(&self) -> bool {
        self.pending.as_ref().is_some_and(|io| io.is_archive_read)
    }

    pub(super) fn on_loaded(&mut self) {
        self.pending = None;
    }

    pub(super) fn mark_dirty(&mut self, key: TicketKey, now: Micros) {
        if self.entries != StoredEntries::Outdated {
            self.dirty.insert(key, ());
            self.dirty_since.get_or_insert(now);
            if self.dirty.len() > MAX_DIRTY_KEYS {
                self.invalidate();
            }
        }
    }

    /// Schedules a write at once, and returns its number.
    pub(super) fn request_sync(&mut self, key: Option<TicketKey>) -> u64 {
        self.dirty.extend(key.map(|key| (key, ())));
        self.is_urgent = true;
        self.started_writes + 1
    }

    /// Returns whether the journal has the whole store as of this write, or a later one.
    pub(super) fn is_synced(&self, write: u64) -> bool {
        self.finished_writes >= write && self.complete_contents().is_some()
    }

    /// Ends the delay after a failure.
    pub(super) fn retry_now(&mut self) {
        self.retry_at = 0;
    }

    /// Stops adding to the stored entries. If they are the predecessor's, they are set aside.
    pub(super) fn discard(&mut self) {
        self.set_aside(true);
    }

    pub(super) fn set_aside(&mut self, is_complete: bool) {
        if let Some(contents) = self.inherited.contents.take() {
            self.archive.set_aside(contents, &self.roster, is_complete);
        }
        self.entries = StoredEntries::Outdated;
        self.dirty = KeyMap::default();
        self.dirty_since = None;
    }

    /// Stops adding to stored entries that other journals may rely on.
    pub(super) fn invalidate(&mut self) {
        self.discard();
        self.is_invalid = true;
    }

    pub(super) fn on_written(&mut self, outcome: WriteOutcome, now: Micros) {
        let Some(write) = self.pending.take().and_then(|io| io.write) else {
            return;
        };
        if write.has_entries {
            self.finished_writes = self.started_writes;
            self.may_deny_serving = false;
        }
        if outcome.is_complete && self.entries == StoredEntries::Partial {
            self.entries = StoredEntries::Complete;
        }
        if self.entries == StoredEntries::Complete {
            self.retry_delay = None;
        }
        let pause = if outcome.has_more_work {
            COMPACTION_PAUSE
        } else {
            HEARTBEAT_INTERVAL
        };
        self.next_write_at = now + pause;
        self.bytes = outcome.bytes;
        self.open_error = None;
        self.disk_roster = DiskRoster::from_header(&write.header);
        self.stored = Some(write.header);
        self.stored_archive = write.archive;
    }

    pub(super) fn on_failed(&mut self, is_invalidated: bool, now: Micros) {
        let since = self.oldest_change().unwrap_or(now);
        self.invalidate();
        self.dirty_since = Some(since);
        self.pending = None;
        self.stored = None;
        self.failures += 1;
        if is_invalidated {
            self.disk_roster = DiskRoster::Everyone;
            self.may_deny_serving = false;
        }

        // Opening is cheap, and users may be waiting for the sessions.
        let doubled = self.retry_delay.filter(|_| self.is_open).unwrap_or(0) * 2;
        let delay = doubled.clamp(RETRY_DELAY.low, RETRY_DELAY.high);
        self.retry_delay = Some(delay);
        self.retry_at = now + delay;
    }

    /// Returns whether a failure has left the journal on disk as it was.
    pub(super) fn is_outdated_on_disk(&self) -> bool {
        self.retry_delay.is_some()
            && (!self.is_open || !matches!(self.disk_roster, DiskRoster::Everyone))
    }

    pub(super) fn record_progress(&mut self, now: Micros) {
        if let Some(io) = &mut self.pending {
            io.stalled_at = io.stalled_at.max(now + STALL_TIME);
        }
    }

    /// Returns how long the disk has been stalled, if it is.
    pub(super) fn stalled_for(&self, now: Micros) -> Option<Micros> {
        now.checked_sub(self.pending.as_ref()?.stalled_at)
    }

    /// Returns the time of the oldest change that is not on disk.
    pub(super) fn oldest_change(&self) -> Option<Micros> {
        let write = self.pending.as_ref().and_then(|io| io.write.as_ref());
        write
            .and_then(|write| write.oldest_change)
            .or(self.dirty_since)
    }

    /// Returns the contents on disk, if they are this process's and have the whole store.
    pub(super) fn complete_contents(&self) -> Option<&JournalContents> {
        let is_complete = self.finished_writes > 0 && self.entries == StoredEntries::Complete;
        self.stored
            .as_ref()?
            .contents
            .as_ref()
            .filter(|_| is_complete)
    }

    fn start_io(&mut self, write: Option<PendingWrite>, stalled_at: Micros) {
        self.pending = Some(PendingIo {
            stalled_at,
            write,
            is_archive_read: false,
        });
    }

    fn are_entries_due(&self, now: Micros) -> bool {
        self.is_urgent
            || self.entries == StoredEntries::Outdated
            || now >= self.next_write_at
            || self.dirty_since.is_some_and(|at| now >= at + WRITE_DELAY)
    }

    fn write_header(&mut self, header: JournalHeader, now: Micros) -> JournalRequest {
        self.may_deny_serving = true;
        self.disk_roster.intersect(DiskRoster::from_header(&header));
        let write = PendingWrite {
            header: header.clone(),
            archive: self.archive.clone(),
            has_entries: false,
            oldest_change: None,
        };
        self.start_io(Some(write), now + STALL_TIME);
        JournalRequest::Write(header, self.archive.clone(), WriteScope::HeaderOnly)
    }

    fn write_entries(&mut self, header: JournalHeader, now: Micros) -> JournalRequest {
        let keys: Vec<TicketKey> = std::mem::take(&mut self.dirty).into_keys().collect();
        self.started_writes += 1;
        self.is_urgent = false;
        self.disk_roster.intersect(DiskRoster::from_header(&header));
        let write = PendingWrite {
            header: header.clone(),
            archive: self.archive.clone(),
            has_entries: true,
            oldest_change: self.dirty_since.take(),
        };
        let allowance = STALL_TIME + STALL_TIME_PER_ENTRY * keys.len() as u64;
        self.start_io(Some(write), now + allowance);

        let scope = if self.entries == StoredEntries::Outdated {
            self.entries = StoredEntries::Partial;
            WriteScope::Rewrite(keys)
        } else {
            WriteScope::Changes(keys)
        };
        JournalRequest::Write(header, self.archive.clone(), scope)
    }
}

/// Returns whether two headers differ in more than their times.
fn needs_write(stored: Option<&JournalHeader>, next: &JournalHeader) -> bool {
    fn roster(header: &JournalHeader) -> Option<&[Member]> {
        Some(&header.contents.as_ref()?.roster)
    }
    stored.is_none_or(|stored| {
        roster(stored) != roster(next)
            || stored.never_served != next.never_served
            || stored.members != next.members
    })
}

impl Engine {
    /// Returns whether the peer may be running. Its messages can precede its link and its gossip.
    pub(super) fn may_be_running(&self, peer: &Peer) -> bool {
        peer.is_present() || (peer.heard_at > 0 && self.now.mono < peer.heard_at + PAUSE_THRESHOLD)
    }

    /// Lists the processes for the roster. One that has not recorded its start has no data yet, and
    /// after a crash nothing would show that it has never served (rule J2).
    pub(super) fn list_roster_peers(&self) -> impl Iterator<Item = &Member> {
        let has_started = |peer: &Peer| {
            peer.journal.has_archive == Some(false)
                || peer.journal.stage() > Some(RestoreStage::Opening)
                || peer.outbound.has_subscribed
                || peer.may_be_serving()
        };
        self.peers
            .iter()
            .filter(move |peer| self.may_be_running(peer) && has_started(peer))
            .map(|peer| &peer.member)
    }

    /// Returns whether this process must not yet subscribe to its peers, which would then name it.
    pub(crate) fn is_recording_start(&self) -> bool {
        self.restore_stage() == Some(RestoreStage::Opening) && !self.journal_health().is_faulty()
    }

    pub(super) fn journal_health(&self) -> JournalHealth {
        let writer = &self.journal.writer;
        let is_running = |member: &Member| {
            let peer = self.peers.by_member(member);
            peer.is_some_and(|peer| self.may_be_running(peer))
        };
        match writer.complete_contents() {
            _ if writer.retry_delay.is_some() => JournalHealth::Failed,
            _ if writer.stalled_for(self.now.mono).is_some() => JournalHealth::Stalled,
            Some(contents) if contents.roster.iter().all(is_running) => JournalHealth::Current,
            _ => JournalHealth::CatchingUp,
        }
    }

    /// Returns whether the journal on disk cannot take part in a restore without this process, and
    /// will have the current store before that changes.
    pub(super) fn journal_depends_on(&self, member: &Member) -> bool {
        let writer = &self.journal.writer;
        writer.disk_roster.contains(member)
            && writer.roster.contains(member)
            && !(writer.may_deny_serving && self.bootstrap.is_done())
    }

    /// Returns whether this node may send shards to a process (rule J8).
    pub(crate) fn may_donate_to(&mut self, member: &Member) -> bool {
        if self.journal.shutdown.is_announced() {
            return false;
        }
        if !self.config.has_journal || self.journal_depends_on(member) {
            return true;
        }
        self.write_journal();
        self.journal_health().is_faulty()
    }

    /// Returns whether rule J8 keeps restored sessions from a process. A node without a journal does
    /// not wait for a restore, and would get them by a comparison or a lookup.
    pub(crate) fn withholds_sessions_from(&mut self, member: &Member) -> bool {
        let has_sessions =
            self.journal.restore.stage == RestoreStage::LoadingSessions || self.has_restored();
        has_sessions && !self.bootstrap.is_done() && !self.may_donate_to(member)
    }

    /// Makes this process the journal's writer, and returns whether it may serve (rule J5).
    pub(crate) fn activate_journal(&mut self) -> bool {
        if !self.config.has_journal {
            return true;
        }
        if !self.journal.is_active() {
            self.archive_inherited_journal();
            self.journal.writer.inherited.serving_since = self.ticket_time();
            self.set_restore_stage(RestoreStage::Active);
            self.poll_journal();
        }

        // A disk that cannot be written may still be read.
        let writer = &self.journal.writer;
        let is_reading =
            self.has_unread_revocations() && writer.stalled_for(self.now.mono).is_none();
        !is_reading && (writer.finished_writes > 0 || self.journal_health().is_faulty())
    }

    /// Starts a write if one is due and the disk is free.
    pub(super) fn write_journal(&mut self) {
        let now = self.now.mono;
        let is_free = self.journal.writer.pending.is_none() && now >= self.journal.writer.retry_at;
        self.update_roster(is_free);
        if !is_free {
            return;
        }

        if !self.journal.writer.is_open {
            let request = self.journal.writer.open(now);
            return self.request_io(request);
        }

        // The node serves after its first write, so the revocations must come before (rule J10).
        let is_active = self.journal.is_active();
        if is_active && self.journal.writer.started_writes == 0 && self.has_unread_revocations() {
            return self.read_archive();
        }

        let header = self.next_header();
        let writer = &mut self.journal.writer;
        let is_changed = needs_write(writer.stored.as_ref(), &header)
            || writer.stored_archive != *writer.archive;
        if is_active && (is_changed || writer.are_entries_due(now)) {
            let request = writer.write_entries(header, now);
            self.request_io(request);
        } else if is_changed {
            let request = writer.write_header(header, now);
            self.request_io(request);
        }
    }

    /// Adds the running processes to the roster. Removes the others only if a write that starts now
    /// leaves the whole store on disk (rule J2).
    fn update_roster(&mut self, can_write: bool) {
        let running: Vec<Member> = self.list_roster_peers().cloned().collect();
        let writer = &mut self.journal.writer;
        // A node that bootstraps, or catches up after a pause, may lack what a dead peer knew
        // (rule J7).
        let is_caught_up = self.bootstrap.is_done();
        if can_write && is_caught_up && writer.entries == StoredEntries::Complete {
            writer.roster.clear();
            writer.is_invalid = false;
        } else if writer.roster.len() + running.len() > MAX_ROSTER {
            writer.roster.clear();
            writer.invalidate();
        }
        // Nothing has been read from the inherited journal yet, so it depends on no new process.
        let is_untouched = self.journal.restore.stage <= RestoreStage::Waiting
            && writer.entries == StoredEntries::Complete;
        if !is_untouched {
            writer.roster.extend(running);
        }
        let stopping = self.journal.shutdown.members();
        writer.roster.extend(stopping.iter().cloned());
    }

    fn next_header(&self) -> JournalHeader {
        let writer = &self.journal.writer;
        let mut header = writer.inherited.clone();
        let mut members: BTreeSet<NodeName> = self.known_nodes().into_iter().collect();
        if !self.bootstrap.is_done() {
            members.extend(header.members);
        }
        header.members = members.into_iter().take(MAX_MEMBERS).collect();
        if self.journal.is_active() {
            let contents = self.own_contents(self.ticket_time());
            header.contents = (!writer.is_invalid).then_some(contents);
            return header;
        }
        if header.never_served.len() == MAX_NEVER_SERVED {
            header.never_served.remove(0);
        }
        header.never_served.push(self.config.me.incarnation);
        // The peers in a restore may serve its sessions even if this process never does.
        header.contents = header.contents.and_then(|mut contents| {
            contents.roster.extend(writer.roster.iter().cloned());
            contents.roster.sort();
            contents.roster.dedup();
            (contents.roster.len() <= MAX_ROSTER).then_some(contents)
        });
        header
    }

    fn own_contents(&self, now: TicketTime) -> JournalContents {
        JournalContents {
            writer: self.config.me.incarnation,
            roster: self.journal.writer.roster.iter().cloned().collect(),
            written_at: now,
            written_wall: self.store.to_wall_time(now),
        }
    }
}
