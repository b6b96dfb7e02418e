//! Points in time on the cluster's two clocks (rule 10).
//!
//! [`WallMs`] is the date that users and services see. [`TicketTime`] is the clock by which tickets
//! expire. The two are equal until a host's clock steps, so a mix-up would pass most tests. They are
//! therefore separate types, and converting between them requires the offset.
//!
//! Both are encoded, serialized and printed as a `u64` of milliseconds. Durations are plain
//! milliseconds, and the operators overflow as those of `u64` do: use the saturating methods for
//! values from outside.

use std::fmt;
use std::num::ParseIntError;
use std::ops::{Add, Sub};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::codec::{SchemaRead, SchemaWrite};

macro_rules! time_type {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(SchemaRead, SchemaWrite, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(u64);

        impl $name {
            /// The earliest time.
            pub const ZERO: Self = Self(0);
            /// The latest time.
            pub const MAX: Self = Self(u64::MAX);

            /// Wraps a reading of this clock.
            #[inline]
            pub const fn from_millis(ms: u64) -> Self {
                Self(ms)
            }

            /// Returns the milliseconds since [`Self::ZERO`].
            #[inline]
            pub const fn as_millis(self) -> u64 {
                self.0
            }

            /// Returns the time `ms` later, or [`Self::MAX`].
            #[inline]
            #[must_use]
            pub const fn saturating_add(self, ms: u64) -> Self {
                Self(self.0.saturating_add(ms))
            }

            /// Returns the time `ms` earlier, or [`Self::ZERO`].
            #[inline]
            #[must_use]
            pub const fn saturating_sub(self, ms: u64) -> Self {
                Self(self.0.saturating_sub(ms))
            }

            /// Returns the time `ms` later, or earlier if `ms` is negative.
            #[inline]
            #[must_use]
            pub const fn saturating_add_signed(self, ms: i64) -> Self {
                Self(self.0.saturating_add_signed(ms))
            }

            /// Returns the milliseconds since `earlier`, or 0 if that time is later.
            #[inline]
            pub const fn millis_since(self, earlier: Self) -> u64 {
                self.0.saturating_sub(earlier.0)
            }

            /// Returns the milliseconds since `earlier`, or `None` if that time is later.
            #[inline]
            pub const fn checked_millis_since(self, earlier: Self) -> Option<u64> {
                self.0.checked_sub(earlier.0)
            }

            /// Returns the milliseconds since `other`, which are negative if that time is later.
            #[inline]
            pub const fn signed_millis_since(self, other: Self) -> i64 {
                self.0.wrapping_sub(other.0).cast_signed()
            }
        }

        impl Add<u64> for $name {
            type Output = Self;

            #[inline]
            fn add(self, ms: u64) -> Self {
                Self(self.0 + ms)
            }
        }

        impl Sub<u64> for $name {
            type Output = Self;

            #[inline]
            fn sub(self, ms: u64) -> Self {
                Self(self.0 - ms)
            }
        }

        impl FromStr for $name {
            type Err = ParseIntError;

            fn from_str(text: &str) -> Result<Self, ParseIntError> {
                text.parse().map(Self)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

time_type! {
    /// A point in wall time, in milliseconds since the Unix epoch.
    WallMs
}

time_type! {
    /// A point in the cluster's ticket time, in milliseconds. Ticket time starts out as wall time,
    /// but does not follow steps of a host's clock.
    TicketTime
}

impl WallMs {
    /// Returns the whole seconds since the Unix epoch.
    #[inline]
    pub const fn as_secs(self) -> u64 {
        self.0 / 1_000
    }

    /// Returns how many milliseconds wall time is ahead, given the ticket time of the same moment.
    #[inline]
    pub const fn offset_from(self, time: TicketTime) -> i64 {
        self.0.wrapping_sub(time.0).cast_signed()
    }

    /// Converts to ticket time. `ahead_ms` is wall time minus ticket time.
    #[inline]
    pub const fn to_ticket_time(self, ahead_ms: i64) -> TicketTime {
        TicketTime(self.0.saturating_sub_signed(ahead_ms))
    }
}

impl TicketTime {
    /// Converts to wall time. `ahead_ms` is wall time minus ticket time.
    #[inline]
    pub const fn to_wall_time(self, ahead_ms: i64) -> WallMs {
        WallMs(self.0.saturating_add_signed(ahead_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};

    #[test]
    fn times_are_encoded_and_printed_as_numbers() {
        for ms in [0, 250, 251, 1_795_000_000_000, u64::MAX] {
            let times = (WallMs(ms), vec![TicketTime(ms)]);
            let numbers = (ms, vec![ms]);
            assert_eq!(encode(&times), encode(&numbers));
            assert_eq!(format!("{times:?}"), format!("{numbers:?}"));
            assert_eq!(decode(&encode(&numbers)).ok(), Some(times));
        }
    }

    #[test]
    fn conversions_apply_the_offset() {
        let time = TicketTime(1_000);
        for (ahead_ms, wall) in [(300, WallMs(1_300)), (-300, WallMs(700))] {
            assert_eq!(time.to_wall_time(ahead_ms), wall);
            assert_eq!(wall.to_ticket_time(ahead_ms), time);
            assert_eq!(wall.offset_from(time), ahead_ms);
        }
        assert_eq!(time.to_wall_time(-1_001), WallMs::ZERO);
    }

    #[test]
    fn difference_to_a_later_time_is_zero_or_negative() {
        assert_eq!(WallMs(5).millis_since(WallMs(3)), 2);
        assert_eq!(WallMs(3).millis_since(WallMs(5)), 0);
        assert_eq!(WallMs(3).signed_millis_since(WallMs(5)), -2);
    }
}
