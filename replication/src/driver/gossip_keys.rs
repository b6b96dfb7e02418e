//! The keys that a node publishes about itself by gossip, the formats of their values, and the
//! limits on both.

use castor_proto::limits;
use castor_proto::message::Phase;
use castor_proto::time::TicketTime;
use castor_proto::version::MIN_UNRESTRICTED;

use crate::engine::{HostClock, UpgradeState, WallOffset};

const MAX_KEY_LEN: usize = 64;
pub(super) const MAX_VALUE_LEN: usize = 1 << 10;
pub(super) const KEY_INCARNATION: &str = "incarnation";
pub(super) const KEY_PHASE: &str = "phase";
pub(super) const KEY_WIRE: &str = "wire";
pub(super) const KEY_ZONE: &str = "zone";
/// Present if the node keeps a journal. Release 0.3 has the value 1, and reads no value.
pub(super) const KEY_JOURNAL: &str = "journal";
/// The lowest value of [`KEY_JOURNAL`] for a node that also keeps an archive.
pub(super) const JOURNAL_WITH_ARCHIVE: u32 = 2;
/// Four values in milliseconds: the start of ticket time, the host's clock minus ticket time, when
/// the wall offset was chosen, and that offset.
pub(super) const KEY_CLOCK: &str = "clock";
/// The peers that the node hears on its links. Releases up to 0.3 publish none.
pub(super) const KEY_HEARD: &str = "heard";
pub(super) const KEY_UPGRADE: &str = "upgrade";

/// A key or value that gossip cannot carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("gossip keys are 1 to 64 characters a-z, 0-9, _ . and -; values have at most 1 KiB")]
pub struct GossipKeyValueError;

/// Validates a pair, both before publishing and on receipt.
pub(super) fn validate(key: &str, value: &str) -> Result<(), GossipKeyValueError> {
    let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"_.-".contains(&b);
    let is_valid = (1..=MAX_KEY_LEN).contains(&key.len())
        && key.bytes().all(is_allowed)
        && value.len() <= MAX_VALUE_LEN;
    if is_valid {
        Ok(())
    } else {
        Err(GossipKeyValueError)
    }
}

pub(super) fn format_phase(phase: Phase) -> &'static str {
    match phase {
        Phase::Empty => "empty",
        Phase::Bootstrapping => "bootstrapping",
        Phase::Ready => "ready",
        Phase::Draining => "draining",
    }
}

pub(super) fn format_clock(clock: &HostClock) -> String {
    let WallOffset {
        chosen_at,
        ahead_ms,
    } = clock.wall_offset;
    format!("{} {} {chosen_at} {ahead_ms}", clock.since, clock.ahead_ms)
}

pub(super) fn parse_clock(text: &str) -> Option<HostClock> {
    let mut numbers = text.split(' ').map(|number| {
        let number = number.parse::<i64>().ok();
        number.filter(|number| number.unsigned_abs() <= limits::MAX_TICKET_TIME.as_millis())
    });
    let mut next = || numbers.next().flatten();
    Some(HostClock {
        since: TicketTime::from_millis(next()?.try_into().ok()?),
        ahead_ms: next()?,
        wall_offset: WallOffset {
            chosen_at: TicketTime::from_millis(next()?.try_into().ok()?),
            ahead_ms: next()?,
        },
    })
}

/// Includes the wire version, so that a later release's upgrade state is not mistaken for this
/// one's.
pub(super) fn format_upgrade(upgrade: UpgradeState) -> String {
    format!("{} {MIN_UNRESTRICTED}", upgrade.as_str())
}

pub(super) fn parse_upgrade(text: &str) -> UpgradeState {
    let mut all = UpgradeState::ALL.into_iter();
    all.find(|upgrade| format_upgrade(*upgrade) == text)
        .unwrap_or_default()
}

pub(super) fn parse_phase(text: &str) -> Option<Phase> {
    let all = [
        Phase::Empty,
        Phase::Bootstrapping,
        Phase::Ready,
        Phase::Draining,
    ];
    all.into_iter().find(|phase| format_phase(*phase) == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_round_trips_and_invalid_text_is_rejected() {
        let clock = HostClock {
            since: TicketTime::from_millis(1_797_778_797_680),
            ahead_ms: -3_600_000,
            wall_offset: WallOffset {
                chosen_at: TicketTime::from_millis(1_797_778_799_999),
                ahead_ms: -3_600_002,
            },
        };
        assert_eq!(parse_clock(&format_clock(&clock)), Some(clock));
        for bad in [
            "",
            "1",
            "1 2 3",
            "-1 2 3 4",
            "1 2 3 9223372036854775807",
            "1 2 3 x",
        ] {
            assert_eq!(parse_clock(bad), None, "{bad}");
        }
    }

    #[test]
    fn invalid_keys_and_values_are_rejected() {
        for key in ["a", "node.phase_2-x", &"k".repeat(64)] {
            assert_eq!(validate(key, ""), Ok(()));
        }
        for key in ["", "ä", "A", "a b", &"k".repeat(65)] {
            assert_eq!(validate(key, ""), Err(GossipKeyValueError), "{key}");
        }
        assert_eq!(validate("a", &"v".repeat(1_024)), Ok(()));
        assert_eq!(validate("a", &"v".repeat(1_025)), Err(GossipKeyValueError));
    }

    #[test]
    fn upgrade_state_of_other_version_is_ignored() {
        for upgrade in UpgradeState::ALL {
            assert_eq!(parse_upgrade(&format_upgrade(upgrade)), upgrade);
        }
        for foreign in ["finished", "finished 2", "finished 99", "open 99", ""] {
            assert_eq!(parse_upgrade(foreign), UpgradeState::None, "{foreign}");
        }
    }

    #[test]
    fn phases_round_trip() {
        for phase in [
            Phase::Empty,
            Phase::Bootstrapping,
            Phase::Ready,
            Phase::Draining,
        ] {
            assert_eq!(parse_phase(format_phase(phase)), Some(phase));
        }
        assert_eq!(parse_phase("dancing"), None);
    }
}
