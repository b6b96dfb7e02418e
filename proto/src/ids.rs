//! The ids of nodes, processes and claims.
//!
//! This module defines only types, and uses neither a clock nor a random source. Every `Debug`
//! output is short enough for a log line and shows no secret.

use std::fmt;
use std::sync::Arc;

use crate::codec::{SchemaRead, SchemaWrite};

/// A node's name: 1 to 32 characters `a-z`, `0-9` and `-`. It stays the same after a restart.
/// Cloning does not allocate, because every message and view contains names.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct NodeName(Arc<String>);

/// An invalid node name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a node name has 1 to 32 characters a-z, 0-9 and -, and starts with a letter or digit")]
pub struct NodeNameError;

impl NodeName {
    /// Maximum length of a name, in bytes.
    pub const MAX: usize = 32;

    /// Validates a node name.
    pub fn parse(name: &str) -> Result<Self, NodeNameError> {
        if Self::is_valid_name(name) {
            Ok(Self(Arc::new(name.to_owned())))
        } else {
            Err(NodeNameError)
        }
    }

    /// Validates a decoded name, which has not gone through `parse`.
    pub fn is_valid(&self) -> bool {
        Self::is_valid_name(&self.0)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn is_valid_name(name: &str) -> bool {
        let bytes = name.as_bytes();
        (1..=Self::MAX).contains(&bytes.len())
            && bytes.first().is_some_and(u8::is_ascii_alphanumeric)
            && bytes
                .iter()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-')
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns whether `name` is a valid cluster name: 1 to 40 characters `a-z`, `0-9` and `-`.
#[must_use]
pub fn is_cluster_name(name: &str) -> bool {
    let is_alphanumeric = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    (1..=40).contains(&bytes.len())
        && is_alphanumeric(bytes.first())
        && is_alphanumeric(bytes.last())
        && bytes
            .iter()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-')
}

/// The name of a zone: the nodes that fail together, such as those at one site. It follows the rules of a node's name.
pub type ZoneName = NodeName;

/// A random id for one start of a process (rule 1). A new incarnation shows that the node has
/// restarted and lost its votes. Incarnations are only compared for equality.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct Incarnation(pub [u8; 16]);

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl Incarnation {
    /// A wildcard for any process of a node, used in the view of a one-time code (rule 23). No
    /// process has this incarnation.
    pub const ANY: Self = Self([0; 16]);

    /// Parses exactly the 32 lowercase hex digits that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return None;
        }
        hex::FromHex::from_hex(text).ok().map(Self)
    }
}

/// One process of the cluster: a node name and an incarnation. A view consists of members.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct Member {
    /// The node's name.
    pub node: NodeName,
    /// The incarnation of the process.
    pub incarnation: Incarnation,
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, ..] = self.incarnation.0;
        write!(f, "{}/{a:02x}{b:02x}", self.node)
    }
}

/// Identifies one HTTP request that wants to consume a ticket (rule 4).
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct ClaimId(pub [u8; 16]);

impl fmt::Debug for ClaimId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, ..] = self.0;
        write!(f, "claim {a:02x}{b:02x}{c:02x}")
    }
}

/// A ballot of the consensus about one ticket (rule 6). Round 0 belongs to the issuer; each fallback attempt
/// has a round of at least 1 and a random number of its own. Compared by round, then by random number.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, SchemaRead, SchemaWrite,
)]
pub struct Ballot {
    /// 0 for the issuer's own ballot.
    pub round: u32,
    /// Random for each fallback attempt; 0 in round 0.
    pub nonce: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_are_checked() {
        assert!(NodeName::parse("node-1").is_ok());
        for bad in ["", "-a", "Node", "a_b", "a.b", &"x".repeat(33), "é"] {
            assert!(NodeName::parse(bad).is_err(), "{bad:?} must be refused");
        }
    }

    #[test]
    fn incarnations_print_and_parse() {
        let incarnation = Incarnation([7; 16]);
        assert_eq!(
            Incarnation::parse(&incarnation.to_string()),
            Some(incarnation)
        );
        assert_eq!(Incarnation::parse("07"), None);
        assert_eq!(Incarnation::parse(&"zz".repeat(16)), None);
        assert_eq!(Incarnation::parse(&"AB".repeat(16)), None);
        assert_eq!(Incarnation::parse(&"+7".repeat(16)), None);
    }
}
