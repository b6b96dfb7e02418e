//! Fuzzes the parsers of node names and incarnations, which arrive by gossip.

use castor_proto::ids::{Incarnation, NodeName};

/// Parses `bytes` both as a node name and as an incarnation.
pub fn names(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if let Ok(name) = NodeName::parse(text) {
        assert_eq!((name.as_str(), name.is_valid()), (text, true));
    }
    if let Some(incarnation) = Incarnation::parse(text) {
        assert_eq!(
            incarnation.to_string(),
            text,
            "the encoding must be canonical"
        );
    }
}
