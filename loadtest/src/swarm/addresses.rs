//! Source addresses for connections.
//!
//! The addresses must already exist on this machine. On Linux, all of 127.0.0.0/8 does.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use anyhow::{Context, bail};

/// A larger range is assumed to be a typo.
const MAX_RANGE_SIZE: u32 = 65_536;

/// A range of IPv4 addresses, or the system's choice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceAddresses {
    /// The system's choice.
    Any,
    /// From the first to the last, both inclusive.
    Range(Ipv4Addr, Ipv4Addr),
}

impl SourceAddresses {
    /// Returns the address for user or service `index`, wrapping around.
    pub fn select(self, index: u32) -> Option<IpAddr> {
        match self {
            Self::Any => None,
            Self::Range(first, last) => {
                let (first, last) = (u32::from(first), u32::from(last));
                let count = last.saturating_sub(first).saturating_add(1);
                Some(Ipv4Addr::from(first + index % count).into())
            }
        }
    }
}

impl FromStr for SourceAddresses {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        if text == "any" {
            return Ok(Self::Any);
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let read = |part: &str| {
            part.trim().parse::<Ipv4Addr>().with_context(|| {
                format!("{part:?} is not an IPv4 address; write FIRST-LAST, or any")
            })
        };
        let (first, last) = (read(first)?, read(last)?);
        if first > last || u32::from(last) - u32::from(first) >= MAX_RANGE_SIZE {
            bail!(
                "a range goes from a lower to a higher address and has at most {MAX_RANGE_SIZE} addresses"
            );
        }
        Ok(Self::Range(first, last))
    }
}

impl fmt::Display for SourceAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("any"),
            Self::Range(first, last) => write!(f, "{first}-{last}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_wraps_around() {
        let range: SourceAddresses = "127.0.0.2-127.0.0.4".parse().unwrap();
        let address = |index| range.select(index).unwrap().to_string();
        assert_eq!(
            [address(0), address(2), address(3)],
            ["127.0.0.2", "127.0.0.4", "127.0.0.2"]
        );
        assert_eq!("any".parse::<SourceAddresses>().unwrap().select(1), None);
        for invalid in ["127.0.0.9-127.0.0.1", "0.0.0.0-255.255.255.255", "::1", ""] {
            assert!(invalid.parse::<SourceAddresses>().is_err(), "{invalid}");
        }
    }
}
