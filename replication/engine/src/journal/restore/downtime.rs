//! Estimates how long the cluster was down, from the clocks of the hosts.

use castor_proto::journal::JournalContents;
use castor_proto::time::{TicketTime, WallMs};

use crate::clock::ticket_time::upper_median;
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

/// Returns the current ticket time by the median of the plausible clocks.
///
/// A clock is behind if it puts the start of its process before the last write. Its current reading
/// would not do, because a clock that resumes where it stopped passes the last write while the node
/// waits.
pub(super) fn estimate_ticket_time(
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
