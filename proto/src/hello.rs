//! The handshake that opens a link.
//!
//! It runs inside mutual TLS, so both ends already have a certificate from the cluster CA. The
//! responder also checks that the name in the hello appears in that certificate. The layout is the
//! same in every wire version, so that any two releases can report why they are incompatible.

use std::fmt;

use crate::codec::{SchemaRead, SchemaWrite};
use crate::ids::{Incarnation, NodeName};
use crate::limits;
use crate::message::Phase;
use crate::version::VersionRange;

/// Identifies a cluster on the wire: the first 16 bytes of a digest of its name.
#[derive(Clone, Copy, PartialEq, Eq, Hash, SchemaRead, SchemaWrite)]
pub struct ClusterTag(pub [u8; 16]);

impl ClusterTag {
    /// Derives the tag from a cluster name.
    #[must_use]
    pub fn from_name(cluster: &str) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("castor 2026 cluster tag v1");
        hasher.update(cluster.as_bytes());
        let mut tag = [0; 16];
        hasher.finalize_xof().fill(&mut tag);
        Self(tag)
    }
}

impl fmt::Debug for ClusterTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster:{:016x}", u128::from_be_bytes(self.0) >> 64)
    }
}

/// The first message on a link, which identifies the caller.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Hello {
    /// The caller's cluster.
    pub cluster: ClusterTag,
    /// The caller's node name; must be in its certificate.
    pub node: NodeName,
    /// The caller's incarnation (one process start).
    pub incarnation: Incarnation,
    /// The wire versions that the caller supports.
    pub wire: VersionRange,
    /// Ids of the keys in the caller's key ring, so that a missing key is noticed at once.
    pub keys: Vec<u32>,
    /// The caller's advertised `host:port`.
    pub advertise: String,
    /// The caller's phase.
    pub phase: Phase,
}

/// The response to a hello.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum HelloResponse {
    /// The link is up.
    Accepted(HelloAccepted),
    /// The link will be closed for this reason.
    Refused(HelloRefusal),
}

/// The responder's identity and the negotiated wire version.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct HelloAccepted {
    /// The responder's name; must be in its certificate.
    pub node: NodeName,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The wire version that it chose from both ranges.
    pub wire: u16,
    /// Its advertised address.
    pub advertise: String,
    /// Its phase.
    pub phase: Phase,
}

/// Why a hello was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, SchemaRead, SchemaWrite)]
#[non_exhaustive]
pub enum HelloRefusal {
    /// The caller belongs to another cluster.
    #[error("this node belongs to another cluster")]
    OtherCluster,
    /// Another live process has this name.
    #[error("the node name is in use by a live process at {address}")]
    NameInUse {
        /// The address that this process advertises.
        address: String,
    },
    /// The two nodes have no wire version in common.
    #[error("no common wire version: this node speaks {0}")]
    NoCommonVersion(VersionRange),
    /// The two key rings have no key in common.
    #[error(
        "no key of the cluster key ring is in common; `castor keys export` on another node prints the present ones"
    )]
    NoCommonKey,
    /// The caller is banned from the cluster.
    #[error("this node name is banned from the cluster")]
    Banned,
    /// The certificate does not contain the name in the hello.
    #[error("the certificate was not issued for this node name")]
    NameNotInCertificate,
    /// The caller has connected to itself.
    #[error("this is the calling node itself")]
    SelfConnection,
    /// A field is longer than allowed.
    #[error("the hello is malformed")]
    Malformed,
}

impl HelloRefusal {
    /// Returns the metric label used by the refusing node.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self {
            Self::OtherCluster => "cluster",
            Self::NameInUse { .. } => "name_in_use",
            Self::NoCommonVersion(_) => "version",
            Self::NoCommonKey => "unknown_key",
            Self::Banned => "banned",
            Self::NameNotInCertificate => "sender",
            Self::SelfConnection => "yourself",
            Self::Malformed => "hello",
        }
    }
}

impl Hello {
    /// Returns whether every field is within its limit.
    #[must_use]
    pub fn is_bounded(&self) -> bool {
        self.node.is_valid()
            && self.keys.len() <= limits::MAX_RING_KEYS
            && self.advertise.len() <= limits::MAX_ADDRESS_BYTES
    }
}

impl HelloAccepted {
    /// Returns whether every field is within its limit.
    #[must_use]
    pub fn is_bounded(&self) -> bool {
        self.node.is_valid() && self.advertise.len() <= limits::MAX_ADDRESS_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn tags_differ_between_cluster_names() {
        assert_ne!(
            ClusterTag::from_name("blue"),
            ClusterTag::from_name("green")
        );
        assert_eq!(ClusterTag::from_name("blue"), ClusterTag::from_name("blue"));
    }

    #[test]
    fn oversized_and_invalid_fields_are_detected() {
        let good = Hello {
            cluster: ClusterTag::from_name("c"),
            node: NodeName::parse("n1").unwrap(),
            incarnation: Incarnation([1; 16]),
            wire: VersionRange::SUPPORTED,
            keys: vec![1, 2, 3],
            advertise: "127.0.0.1:8445".into(),
            phase: Phase::Empty,
        };
        assert!(good.is_bounded());
        // On the wire a name is a string, so a peer can send one that `parse` would refuse.
        for name in [
            "",
            "N1",
            "n_1",
            "n.1",
            "a-name-that-is-far-too-long-for-a-node",
        ] {
            let node = codec::decode::<NodeName>(&codec::encode(&name.to_owned())).unwrap();
            assert!(
                !Hello {
                    node,
                    ..good.clone()
                }
                .is_bounded(),
                "{name}"
            );
        }
        assert!(
            !Hello {
                keys: vec![0; limits::MAX_RING_KEYS + 1],
                ..good.clone()
            }
            .is_bounded()
        );
        assert!(
            !Hello {
                advertise: "x".repeat(261),
                ..good
            }
            .is_bounded()
        );
    }
}
