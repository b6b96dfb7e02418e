//! Estimates how long the cluster was down, from the clocks of the hosts.

use castor_proto::archive::ArchiveState;
use castor_proto::journal::JournalContents;
use castor_proto::time::{TicketTime, WallMs};

use crate::Engine;
use crate::clock::ticket_time::upper_median;
use crate::journal::archive::times::LONG_DOWNTIME_MS;
use crate::journal::status::ClockProblem;
use crate::store::apply::MAX_TICKET_LIFETIME_MS;

/// The clock of a host, and how long its process has run.
#[derive(Clone, Copy)]
pub(super) struct HostReading {
    pub(super) time: WallMs,
    pub(super) uptime_ms: u64,
    /// The last write to this host's own journal.
    pub(super) written_wall: Option<WallMs>,
}

impl Engine {
    /// Continues the ticket time of the newest journal, unless a peer has already chosen a time.
    pub(super) fn resume_ticket_time(&mut self) -> Result<(), ClockProblem> {
        let Some(newest) = self.find_newest().filter(|_| !self.clock.is_agreed()) else {
            return Ok(());
        };

        // A peer that has given up its journal may have chosen a time without the downtime.
        let restoring = self
            .offers()
            .filter(|(_, offer)| offer.header.contents.is_some());
        let chosen = restoring.filter_map(|(peer, _)| self.reported_time(peer));
        let time = match chosen.max().filter(|time| *time >= newest.written_at) {
            Some(time) => time,
            None => estimate_ticket_time(&newest, &self.read_hosts(), self.config.tolerance_ms)?,
        };

        self.journal.restore.has_estimated_time = true;
        self.adopt_ticket_time(time);
        Ok(())
    }

    /// Adopts a time that is at least not before the journals, so that new revocation records apply
    /// to their sessions.
    pub(super) fn resume_without_downtime(&mut self) {
        let Some(newest) = self.find_newest() else {
            return;
        };
        let chosen = self
            .offers()
            .filter_map(|(peer, _)| self.reported_time(peer));
        let uptimes = self.read_hosts().into_iter().map(|host| host.uptime_ms);
        let earliest = newest.written_at + uptimes.min().unwrap_or(0);
        let time = chosen.max().or(self.estimate_from_archive());

        self.journal.restore.has_estimated_time = true;
        self.adopt_ticket_time(time.map_or(earliest, |time| time.max(earliest)));
    }

    /// Returns the time according to a much older journal. If that agrees with the clocks, they
    /// were wrong when the newest journal was written, and waiting would not help.
    pub(super) fn estimate_from_archive(&self) -> Option<TicketTime> {
        let newest = self.find_newest()?;
        let hosts = self.read_hosts();

        let kept = self.journal.writer.archive.journals.iter();
        kept.filter(|journal| journal.has_entries)
            .map(|journal| &journal.contents)
            .filter(|older| {
                let distance = older.written_wall.signed_millis_since(newest.written_wall);
                distance.unsigned_abs() > LONG_DOWNTIME_MS
            })
            .find_map(|older| estimate_ticket_time(older, &hosts, self.config.tolerance_ms).ok())
    }

    /// Returns the newest journal that a node offers, or else the newest that this one has set
    /// aside.
    fn find_newest(&self) -> Option<JournalContents> {
        let journals = self.present_journals();
        let offered = journals
            .values()
            .filter_map(|journal| journal.header.contents.as_ref())
            .max_by_key(|contents| contents.written_at);

        let mut archived = self.journal.writer.archive.journals.iter().rev();
        let archived = archived.find(|journal| {
            journal.has_entries && journal.is_complete && journal.state == ArchiveState::Pending
        });
        offered
            .or(archived.map(|journal| &journal.contents))
            .cloned()
    }

    fn read_hosts(&self) -> Vec<HostReading> {
        let peers = self.offers().map(|(peer, offer)| HostReading {
            time: offer.host_time + self.report_age_ms(peer),
            uptime_ms: offer.uptime_ms + self.report_age_ms(peer),
            written_wall: offer.header.contents.as_ref().map(|own| own.written_wall),
        });
        peers.chain([self.read_host()]).collect()
    }
}

/// Returns the current ticket time by the median of the plausible clocks.
///
/// A clock is behind if it puts the start of its process before the last write. Its current reading
/// would not do, because a clock that resumes where it stopped passes the last write while the node
/// waits.
fn estimate_ticket_time(
    newest: &JournalContents,
    hosts: &[HostReading],
    tolerance_ms: u64,
) -> Result<TicketTime, ClockProblem> {
    let downtime = |host: &HostReading| host.time.signed_millis_since(newest.written_wall);
    let is_ahead = |host: &HostReading| downtime(host) > MAX_TICKET_LIFETIME_MS as i64;
    // A process may be older than the last write, but the writer's successor is not.
    let min_downtime = hosts.iter().map(|host| host.uptime_ms).min().unwrap_or(0) as i64;
    let is_behind = |host: &HostReading| {
        let started_before = |write: WallMs| {
            host.time + tolerance_ms < write.min(newest.written_wall) + host.uptime_ms
        };
        downtime(host) + (tolerance_ms as i64) < min_downtime
            || host.written_wall.is_some_and(started_before)
    };
    let plausible = hosts
        .iter()
        .filter(|host| !is_ahead(host) && !is_behind(host));
    match upper_median(plausible.map(downtime).collect()) {
        Some(downtime) => Ok(newest
            .written_at
            .saturating_add_signed(downtime.max(min_downtime))),
        None if hosts.iter().any(is_ahead) => Err(ClockProblem::Ahead),
        None => Err(ClockProblem::Behind),
    }
}
