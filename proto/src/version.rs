//! Wire versions and their negotiation.
//!
//! Two successive minor releases always have a version in common. An operator can keep a cluster at
//! an older version (`cluster.wire_max`) until every node is upgraded. The layout of frames and
//! hellos never changes ([`crate::frame`], [`crate::hello`]). Everything inside an envelope has the
//! layout of the version in its header.

use std::fmt;

use crate::codec::{SchemaRead, SchemaWrite};

/// The version of everything inside an envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u16)]
#[non_exhaustive]
pub enum WireVersion {
    /// The formats of `testdata/v1` and `testdata/v2`. Every envelope is signed.
    V2 = 2,
    /// Envelopes are bound to their link, and signed only if the receiver joins their content to its own
    /// tickets. Two nodes share one connection. Ticket bodies may have [`crate::fields`]. The messages are
    /// those of version 2.
    V3 = 3,
    /// A node can forward a claim to the issuer, and knows that only a majority of a view may have a
    /// ticket. Envelopes and tickets are those of version 3.
    V4 = 4,
}

/// The oldest version that this build supports.
pub const MIN_SUPPORTED: WireVersion = WireVersion::V2;
/// The newest version that this build supports, which it prefers.
pub const CURRENT: WireVersion = WireVersion::V4;
/// The oldest version whose nodes can read every ticket, form and cookie of this build. Only older
/// nodes open an upgrade, and only they are refused when it is finished.
pub const MIN_UNRESTRICTED: WireVersion = WireVersion::V3;

impl WireVersion {
    /// Returns the number used on the wire.
    #[must_use]
    pub fn number(self) -> u16 {
        self as u16
    }

    /// Returns whether two nodes share one connection, instead of one for each direction.
    #[must_use]
    pub fn has_one_connection(self) -> bool {
        self >= Self::V3
    }

    /// Returns the version with this number, if this build supports it.
    #[must_use]
    pub fn from_number(number: u16) -> Option<Self> {
        match number {
            2 => Some(Self::V2),
            3 => Some(Self::V3),
            4 => Some(Self::V4),
            _ => None,
        }
    }
}

impl fmt::Display for WireVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.number())
    }
}

/// The range of versions offered in a hello. It may include versions that this build does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, SchemaRead, SchemaWrite)]
pub struct VersionRange {
    /// The oldest supported version.
    pub min: u16,
    /// The newest supported version.
    pub max: u16,
}

impl VersionRange {
    /// All versions that this build supports.
    pub const SUPPORTED: Self = Self {
        min: MIN_SUPPORTED as u16,
        max: CURRENT as u16,
    };

    /// Returns the supported range, limited to `cap` (`cluster.wire_max`). A cap below the oldest
    /// supported version is raised to it.
    #[must_use]
    pub fn capped(cap: Option<u16>) -> Self {
        let full = Self::SUPPORTED;
        let cap = cap.unwrap_or(full.max);
        Self {
            max: cap.clamp(full.min, full.max),
            ..full
        }
    }

    /// Returns the newest version in this range that this build supports.
    #[must_use]
    pub fn newest(self) -> WireVersion {
        self.negotiate(Self::SUPPORTED).unwrap_or(MIN_SUPPORTED)
    }

    /// Returns the newest common version, if this build supports it. Both nodes get the same
    /// result.
    #[must_use]
    pub fn negotiate(self, other: Self) -> Option<WireVersion> {
        let newest = self.max.min(other.max);
        let oldest = self.min.max(other.min);
        if newest < oldest {
            return None;
        }
        WireVersion::from_number(newest)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "{}", self.min)
        } else {
            write!(f, "{}-{}", self.min, self.max)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_choose_the_newest_common_version() {
        let ours = VersionRange::SUPPORTED;
        let newer = VersionRange { min: 2, max: 9 };
        assert_eq!(ours.negotiate(newer), Some(CURRENT));
        assert_eq!(newer.negotiate(ours), Some(CURRENT));
    }

    #[test]
    fn ranges_without_overlap_do_not_agree() {
        let future = VersionRange { min: 7, max: 9 };
        assert_eq!(VersionRange::SUPPORTED.negotiate(future), None);
        let inverted = VersionRange { min: 9, max: 1 };
        assert_eq!(VersionRange::SUPPORTED.negotiate(inverted), None);
    }

    #[test]
    fn node_capped_at_oldest_version_negotiates_it() {
        for cap in [0, 1, 2] {
            let capped = VersionRange::capped(Some(cap));
            for other in [VersionRange::SUPPORTED, capped] {
                assert_eq!(capped.negotiate(other), Some(MIN_SUPPORTED));
                assert_eq!(other.negotiate(capped), Some(MIN_SUPPORTED));
            }
            assert_eq!(capped.newest(), MIN_SUPPORTED);
        }
        assert_eq!(VersionRange::SUPPORTED.newest(), CURRENT);
    }

    #[test]
    fn cap_above_newest_version_has_no_effect() {
        assert_eq!(VersionRange::capped(Some(99)), VersionRange::SUPPORTED);
        assert_eq!(VersionRange::capped(None), VersionRange::SUPPORTED);
    }

    #[test]
    fn numbers_and_versions_agree() {
        for number in 0..=u16::MAX {
            if let Some(version) = WireVersion::from_number(number) {
                assert_eq!(version.number(), number);
            }
        }
        assert!(MIN_SUPPORTED <= CURRENT);
    }
}
