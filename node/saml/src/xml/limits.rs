//! Size limits for XML documents.

/// The limits that [`parse`](super::parse) enforces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct XmlLimits {
    /// The size of the document.
    pub max_bytes: usize,
    /// The nesting depth, including the root.
    pub max_depth: usize,
    /// The total number of elements, text nodes and comments.
    pub max_nodes: usize,
    /// The attributes of one element, including namespace declarations.
    pub max_attributes: usize,
    /// The namespace declarations of one element and all its ancestors.
    pub max_namespaces: usize,
}

impl XmlLimits {
    /// For a message from an untrusted sender.
    pub const MESSAGE: Self = Self {
        max_bytes: 128 * 1024,
        max_depth: 32,
        max_nodes: 4_000,
        max_attributes: 40,
        max_namespaces: 64,
    };

    /// For the response of an IdP, which may list thousands of groups.
    pub const RESPONSE: Self = Self {
        max_bytes: 700 * 1024,
        max_nodes: 30_000,
        ..Self::MESSAGE
    };

    /// For metadata, up to a whole federation. Callers that know the source should lower
    /// `max_bytes`.
    pub const METADATA: Self = Self {
        max_bytes: 32 * 1024 * 1024,
        max_depth: 32,
        max_nodes: 2_000_000,
        max_attributes: 64,
        max_namespaces: 128,
    };
}

impl Default for XmlLimits {
    fn default() -> Self {
        Self::MESSAGE
    }
}
