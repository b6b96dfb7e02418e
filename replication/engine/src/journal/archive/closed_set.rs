//! Decides from the archives alone whether a revocation may be missing (rules J11 to J13).

use std::collections::{BTreeMap, BTreeSet};

use castor_proto::archive::{ArchiveState, ArchivedJournal, JournalArchive};
use castor_proto::ids::{Incarnation, Member, NodeName};

use super::times::LONG_DOWNTIME_MS;

/// The archive of a serving node, whose store has all revocations from there.
#[derive(Debug, Clone, Copy)]
pub struct PresentArchive<'a> {
    /// The running process.
    pub process: &'a Member,
    /// Its archive.
    pub archive: &'a JournalArchive,
    /// False if it cannot read its archive yet, and stands only for the running process.
    pub is_offered: bool,
    /// The node's processes that have never served.
    pub never_served: &'a [Incarnation],
    /// The journals whose revocations it has moved to a later time, with the milliseconds.
    pub shifts: &'a [(Incarnation, u64)],
    /// Whether its disk shows that it has served since the archived journals.
    pub is_durable: bool,
}

/// What keeps the set of an archived journal from being closed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ArchiveGaps {
    /// The nodes that have not returned.
    pub absent: BTreeSet<NodeName>,
    /// The nodes that have returned without a complete journal of a named process.
    pub lost: BTreeSet<NodeName>,
    /// Whether a node has served since that could not reliably revoke the sessions.
    pub is_exposed: bool,
    /// Whether an operator has discarded a journal of the set, or a later one.
    pub is_discarded: bool,
}

/// Two nodes that compute the same shift differ by less than this.
const SHIFT_TOLERANCE_MS: u64 = 4_000;

struct Search<'a> {
    archives: BTreeMap<&'a NodeName, PresentArchive<'a>>,
    shift_ms: u64,
    queue: Vec<(&'a NodeName, &'a ArchivedJournal)>,
    visited: BTreeSet<Incarnation>,
    gaps: ArchiveGaps,
}

/// Follows the rosters from `start`, which is in one of the `archives`, and from all later journals.
/// Their writers may have revoked its sessions without having them.
///
/// If the sessions are to be moved to a later time by `shift_ms`, the revocations of their set must
/// have been moved too.
pub fn find_archive_gaps<'a>(
    start: &'a ArchivedJournal,
    shift_ms: u64,
    archives: &[PresentArchive<'a>],
) -> ArchiveGaps {
    let mut search = Search {
        archives: archives.iter().map(|it| (&it.process.node, *it)).collect(),
        shift_ms,
        queue: Vec::new(),
        visited: BTreeSet::new(),
        gaps: ArchiveGaps::default(),
    };

    for present in archives {
        let is_root = |journal: &ArchivedJournal| {
            journal.contents.writer == start.contents.writer || may_be_later(journal, start)
        };
        let journals = &present.archive.journals;
        let own = journals.iter().position(|journal| journal == start);
        if let Some(first) = own.or_else(|| journals.iter().position(is_root)) {
            search.enqueue_from(present, first);
        }
        search.gaps.is_exposed |= present.archive.legacy_serving_since > start.contents.written_at;
    }

    while let Some((node, journal)) = search.queue.pop() {
        search.visit(node, journal);
    }
    search.gaps
}

/// Either clock may have been wrong, so one of them is enough to wait for a journal. Both must agree
/// before anything is discarded.
fn may_be_later(journal: &ArchivedJournal, start: &ArchivedJournal) -> bool {
    let by_ticket_time = journal.contents.written_at > start.contents.written_at;
    let by_wall_time = journal.contents.written_wall > start.contents.written_wall;
    match journal.state {
        ArchiveState::Discarded => by_ticket_time && by_wall_time,
        _ => by_ticket_time || by_wall_time,
    }
}

impl<'a> Search<'a> {
    /// Adds a journal and those that followed it on its node.
    fn enqueue_from(&mut self, present: &PresentArchive<'a>, first: usize) {
        let journals = present.archive.journals.iter().skip(first);
        let new = journals.filter(|journal| self.visited.insert(journal.contents.writer));
        self.queue
            .extend(new.map(|journal| (&present.process.node, journal)));
    }

    fn visit(&mut self, node: &NodeName, journal: &'a ArchivedJournal) {
        match journal.state {
            ArchiveState::Discarded => return self.gaps.is_discarded = true,
            ArchiveState::Approved => return,
            ArchiveState::Restored if self.shift_ms == 0 => return,
            ArchiveState::Restored | ArchiveState::Pending => {}
        }

        // The tombstones of any journal from before the wrong time would have expired too early.
        let is_shifted = |(writer, by_ms): &(Incarnation, u64)| {
            *writer == journal.contents.writer
                && *by_ms > self.shift_ms.saturating_sub(SHIFT_TOLERANCE_MS)
        };
        if self.shift_ms > 0
            && journal.set_aside_at > journal.contents.written_at + LONG_DOWNTIME_MS
            && !self
                .archives
                .get(node)
                .is_some_and(|it| it.shifts.iter().any(is_shifted))
        {
            self.gaps.lost.insert(node.clone());
        }

        self.gaps.is_exposed |= journal.is_exposed;
        let has_majority = self.has_majority_of(&journal.stop);
        if !journal.is_complete && !self.is_covered_by_stop(journal.contents.writer) {
            self.gaps.lost.insert(node.clone());
        }

        // A journal with the mark of a stop has the revocations of all that stopped with it.
        let is_covered =
            |named: &&Member| journal.is_complete && has_majority && journal.stop.contains(named);
        for named in &journal.contents.roster {
            if is_covered(&named) {
                self.follow_if_present(named);
            } else {
                self.follow(named);
            }
        }
    }

    /// The later journals of such a node still count.
    fn follow_if_present(&mut self, named: &Member) {
        if let Some(present) = self.archives.get(&named.node).copied()
            && let Some(index) = find_journal(present.archive, named)
        {
            self.enqueue_from(&present, index + 1);
        }
    }

    fn follow(&mut self, named: &Member) {
        let present = self.archives.get(&named.node).copied();
        let Some(present) = present.filter(|it| it.is_offered || it.process == named) else {
            self.gaps.absent.insert(named.node.clone());
            return;
        };
        if present.never_served.contains(&named.incarnation) {
            return;
        }

        let index = find_journal(present.archive, named);
        let is_known = index.is_some()
            || present.process == named
            || present.archive.merged.contains(&named.incarnation);
        let is_shifted = |(_, by_ms): &(_, u64)| by_ms.abs_diff(self.shift_ms) < SHIFT_TOLERANCE_MS;
        if !is_known || (self.shift_ms > 0 && !present.shifts.iter().any(is_shifted)) {
            self.gaps.lost.insert(named.node.clone());
        }

        if let Some(index) = index {
            self.enqueue_from(&present, index);
        }
    }

    /// Any earlier restore of a stop has had a majority too, so one of these nodes would show it.
    fn has_majority_of(&self, stop: &[Member]) -> bool {
        let is_present = |member: &&Member| {
            self.archives.get(&member.node).is_some_and(|present| {
                let is_kept = find_journal(present.archive, member).is_some()
                    || present.archive.merged.contains(&member.incarnation);
                present.is_durable && is_kept
            })
        };
        2 * stop.iter().filter(is_present).count() > stop.len()
    }

    /// Returns whether a complete journal of the same stop can stand in for a damaged one.
    fn is_covered_by_stop(&self, writer: Incarnation) -> bool {
        let mut journals = self.archives.values().flat_map(|it| &it.archive.journals);
        journals.any(|journal| {
            journal.is_complete
                && journal.stop.iter().any(|it| it.incarnation == writer)
                && self.has_majority_of(&journal.stop)
        })
    }
}

fn find_journal(archive: &JournalArchive, writer: &Member) -> Option<usize> {
    let mut journals = archive.journals.iter();
    journals.position(|journal| journal.contents.writer == writer.incarnation)
}
