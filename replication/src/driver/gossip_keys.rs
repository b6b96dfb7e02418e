//! What a node publishes about itself by gossip: the keys, and how their values are written. They stay within what the gossip
//! library can carry.

use castor_proto::limits;
use castor_proto::message::Phase;
use castor_proto::version::CURRENT;

use crate::engine::{Dating, HostClock, Upgrade};

const KEY_MAX: usize = 64;
pub(super) const VALUE_MAX: usize = 1 << 10;
pub(super) const KEY_INCARNATION: &str = "incarnation";
pub(super) const KEY_PHASE: &str = "phase";
pub(super) const KEY_WIRE: &str = "wire";
pub(super) const KEY_ZONE: &str = "zone";
/// Four numbers of milliseconds: when ticket time began, the host's clock minus ticket time, when dates were last chosen,
/// and how far they are ahead of ticket time.
pub(super) const KEY_CLOCK: &str = "clock";
/// How far the cluster's upgrade has come.
pub(super) const KEY_UPGRADE: &str = "upgrade";

/// A key or value that gossip cannot carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("gossip keys are 1 to 64 characters a-z, 0-9, _ . and -; values have at most 1 KiB")]
pub struct BadKeyValue;

/// Whether gossip can carry this pair. Checked for what is published and for what arrives.
pub(super) fn check(key: &str, value: &str) -> Result<(), BadKeyValue> {
    let symbol = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"_.-".contains(&b);
    let good =
        (1..=KEY_MAX).contains(&key.len()) && key.bytes().all(symbol) && value.len() <= VALUE_MAX;
    if good { Ok(()) } else { Err(BadKeyValue) }
}

pub(super) fn phase_word(phase: Phase) -> &'static str {
    match phase {
        Phase::Empty => "empty",
        Phase::Bootstrapping => "bootstrapping",
        Phase::Ready => "ready",
        Phase::Draining => "draining",
    }
}

pub(super) fn clock_word(clock: &HostClock) -> String {
    let Dating { chosen, ahead_ms } = clock.dating;
    format!("{} {} {chosen} {ahead_ms}", clock.since, clock.ahead_ms)
}

pub(super) fn clock_of(word: &str) -> Option<HostClock> {
    let mut numbers = word.split(' ').map(|number| {
        let number = number.parse::<i64>().ok();
        number.filter(|number| number.unsigned_abs() <= limits::WALL_MAX)
    });
    let mut next = || numbers.next().flatten();
    Some(HostClock {
        since: next()?.try_into().ok()?,
        ahead_ms: next()?,
        dating: Dating {
            chosen: next()?.try_into().ok()?,
            ahead_ms: next()?,
        },
    })
}

/// Contains the wire version that it refers to: what a later release publishes about its own upgrade says nothing
/// about this one's.
pub(super) fn upgrade_word(upgrade: Upgrade) -> String {
    format!("{} {CURRENT}", upgrade.as_str())
}

pub(super) fn upgrade_of(word: &str) -> Upgrade {
    let mut all = Upgrade::ALL.into_iter();
    all.find(|upgrade| upgrade_word(*upgrade) == word)
        .unwrap_or_default()
}

pub(super) fn phase_of(word: &str) -> Option<Phase> {
    let all = [
        Phase::Empty,
        Phase::Bootstrapping,
        Phase::Ready,
        Phase::Draining,
    ];
    all.into_iter().find(|phase| phase_word(*phase) == word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_said_of_a_clock_is_understood_and_nothing_else() {
        let clock = HostClock {
            since: 1_797_778_797_680,
            ahead_ms: -3_600_000,
            dating: Dating {
                chosen: 1_797_778_799_999,
                ahead_ms: -3_600_002,
            },
        };
        assert_eq!(clock_of(&clock_word(&clock)), Some(clock));
        for bad in [
            "",
            "1",
            "1 2 3",
            "-1 2 3 4",
            "1 2 3 9223372036854775807",
            "1 2 3 x",
        ] {
            assert_eq!(clock_of(bad), None, "{bad}");
        }
    }

    #[test]
    fn only_keys_and_values_that_gossip_can_carry_are_taken() {
        for key in ["a", "node.phase_2-x", &"k".repeat(64)] {
            assert_eq!(check(key, ""), Ok(()));
        }
        for key in ["", "ä", "A", "a b", &"k".repeat(65)] {
            assert_eq!(check(key, ""), Err(BadKeyValue), "{key}");
        }
        assert_eq!(check("a", &"v".repeat(1_024)), Ok(()));
        assert_eq!(check("a", &"v".repeat(1_025)), Err(BadKeyValue));
    }

    #[test]
    fn an_upgrade_to_another_version_is_not_this_one() {
        for upgrade in Upgrade::ALL {
            assert_eq!(upgrade_of(&upgrade_word(upgrade)), upgrade);
        }
        for foreign in ["finished", "finished 2", "finished 99", "open 99", ""] {
            assert_eq!(upgrade_of(foreign), Upgrade::None, "{foreign}");
        }
    }

    #[test]
    fn phases_survive_their_words() {
        for phase in [
            Phase::Empty,
            Phase::Bootstrapping,
            Phase::Ready,
            Phase::Draining,
        ] {
            assert_eq!(phase_of(phase_word(phase)), Some(phase));
        }
        assert_eq!(phase_of("dancing"), None);
    }
}
