//! Orders versions with a hybrid logical clock.
//!
//! A stamp follows the cluster's clock, but is always later than every version of the document that
//! its author could have seen. An edit therefore never loses to the version that it is based on,
//! even with clock skew.

use std::fmt;
use std::str::FromStr;

use castor_proto::ids::NodeName;
use castor_proto::time::WallMs;
use serde::{Deserialize, Serialize};

/// The timestamp of a version. Stamps are ordered by their fields, in declaration order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct VersionStamp {
    /// Incremented by a restore, so that restored versions supersede all earlier ones.
    pub epoch: u32,
    /// When the version was created.
    pub ms: WallMs,
    /// Distinguishes versions of the same millisecond.
    pub counter: u32,
    /// The node that created the version.
    pub node: NodeName,
}

impl VersionStamp {
    /// Creates a stamp that is later than `newest`, the document's latest known stamp.
    #[must_use]
    pub fn after(newest: Option<&Self>, epoch: u32, now_ms: WallMs, node: &NodeName) -> Self {
        let mut stamp = Self {
            epoch,
            ms: now_ms,
            counter: 0,
            node: node.clone(),
        };
        if let Some(newest) = newest
            && *newest >= stamp
        {
            stamp.epoch = newest.epoch;
            stamp.ms = newest.ms;
            match newest.counter.checked_add(1) {
                Some(counter) => stamp.counter = counter,
                None => stamp.ms = newest.ms.saturating_add(1),
            }
        }
        stamp
    }
}

impl fmt::Display for VersionStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            epoch,
            ms,
            counter,
            node,
        } = self;
        write!(f, "{epoch}.{ms}.{counter}.{node}")
    }
}

impl From<VersionStamp> for String {
    fn from(stamp: VersionStamp) -> Self {
        stamp.to_string()
    }
}

/// The text is not a stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid version number; the history lists the versions")]
pub struct ParseStampError;

impl FromStr for VersionStamp {
    type Err = ParseStampError;

    fn from_str(text: &str) -> Result<Self, ParseStampError> {
        let mut parts = text.splitn(4, '.');
        let mut next = || parts.next().ok_or(ParseStampError);
        let (epoch, ms, counter, node) = (next()?, next()?, next()?, next()?);
        let stamp = Self {
            epoch: epoch.parse().map_err(|_| ParseStampError)?,
            ms: ms.parse().map_err(|_| ParseStampError)?,
            counter: counter.parse().map_err(|_| ParseStampError)?,
            node: NodeName::parse(node).map_err(|_| ParseStampError)?,
        };
        // Accept only the canonical form. `+1` and `01` also parse as numbers.
        if stamp.to_string() == text {
            Ok(stamp)
        } else {
            Err(ParseStampError)
        }
    }
}

impl TryFrom<String> for VersionStamp {
    type Error = ParseStampError;

    fn try_from(text: String) -> Result<Self, ParseStampError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node(name: &str) -> NodeName {
        NodeName::parse(name).unwrap()
    }

    proptest! {
        #[test]
        fn new_stamp_is_later_than_newest(
            epoch in 0_u32..3, ms in 0_u64..5, counter in prop_oneof![0_u32..3, Just(u32::MAX)], local_epoch in 0_u32..3, now in 0_u64..5
        ) {
            let (ms, now) = (WallMs::from_millis(ms), WallMs::from_millis(now));
            let newest = VersionStamp { epoch, ms, counter, node: node("n2") };
            for name in ["n1", "n2", "n3"] {
                let new = VersionStamp::after(Some(&newest), local_epoch, now, &node(name));
                prop_assert!(new > newest);
                prop_assert_eq!(new.to_string().parse(), Ok(new));
            }
        }

        #[test]
        fn any_text_is_parsed_without_panic(text in "[0-9.+n-]{0,30}") {
            if let Ok(stamp) = text.parse::<VersionStamp>() {
                prop_assert_eq!(stamp.to_string(), text);
            }
        }
    }
}
