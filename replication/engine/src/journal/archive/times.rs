//! Relates the ticket time of an archived journal to that of the cluster (rule J14).

use castor_proto::archive::ArchivedJournal;
use castor_proto::delta::Entry;
use castor_proto::ticket::{TicketBody, TicketKind};
use castor_proto::time::TicketTime;

use crate::Engine;

/// A longer downtime may be the effect of a wrong clock.
pub(in crate::journal) const LONG_DOWNTIME_MS: u64 = 3_600_000;

/// How long a journal is kept after such a downtime.
const DOUBT_MS: u64 = 24 * 3_600_000;

/// How far the expiries in a journal must move to be right in the cluster's ticket time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct TimeShift {
    pub(super) by_ms: i64,
    /// Whether the clocks can be trusted for that. Otherwise only an operator applies it.
    pub(super) is_plausible: bool,
}

impl TimeShift {
    /// Tombstones are never moved to an earlier time, because they may as well last longer.
    pub(super) fn forward_ms(self) -> u64 {
        u64::try_from(self.by_ms).unwrap_or(0)
    }
}

impl Engine {
    pub(super) fn compute_shift(&self, journal: &ArchivedJournal) -> TimeShift {
        let contents = &journal.contents;
        let by_ticket_time = journal
            .set_aside_at
            .signed_millis_since(contents.written_at);
        let set_aside_wall = self.store.to_wall_time(journal.set_aside_at);
        let by_wall_time = set_aside_wall.signed_millis_since(contents.written_wall);

        let error = by_ticket_time - by_wall_time;
        let tolerance = self.config.tolerance_ms as i64;
        let is_large = error.unsigned_abs() > LONG_DOWNTIME_MS;
        let (by_ms, is_plausible) = if by_wall_time < -tolerance {
            (0, false)
        } else if error < -tolerance {
            // The ages of the factors do not move, and would be too low by that much.
            (error, !is_large)
        } else if is_large && self.is_downtime_long(journal) {
            (error, true)
        } else {
            (0, true)
        };
        TimeShift {
            by_ms,
            is_plausible,
        }
    }

    /// Returns when the cluster first served at a time that may have been estimated wrongly.
    pub(super) fn resumed_at(&self, journal: &ArchivedJournal) -> TicketTime {
        journal.set_aside_at.min(self.clock.since())
    }

    fn is_downtime_long(&self, journal: &ArchivedJournal) -> bool {
        self.resumed_at(journal) > journal.contents.written_at + LONG_DOWNTIME_MS
    }

    /// Returns whether the entries are kept in case the clocks turn out to have been ahead.
    pub(super) fn is_downtime_in_doubt(&self, journal: &ArchivedJournal) -> bool {
        self.is_downtime_long(journal) && self.ticket_time() < journal.set_aside_at + DOUBT_MS
    }
}

/// Moves the expiry and the uses of a session or grant. Returns `None` if it is malformed.
pub(super) fn shift_entry(mut entry: Entry, by_ms: i64) -> Option<Entry> {
    if by_ms == 0 {
        return Some(entry);
    }

    let mut body = TicketBody::decode(entry.body.as_deref()?).ok()?;
    body.hard_expiry = body.hard_expiry.saturating_add_signed(by_ms);
    entry.body = Some(body.encode().into());
    entry.hard_expiry = entry.hard_expiry.saturating_add_signed(by_ms);
    entry.last_used = entry.last_used.saturating_add_signed(by_ms);

    // A browser is idle since its last visit. The watermarks of a session refer to those visits.
    if entry.kind == TicketKind::Tgt {
        let stamps = entry.services.iter_mut().map(|(_, visit)| &mut visit.stamp);
        for stamp in stamps.chain(entry.watermarks.iter_mut().map(|(_, stamp)| stamp)) {
            *stamp = stamp.saturating_add_signed(by_ms);
        }
    }
    Some(entry)
}
