//! How large a document may be.

/// What [`read`](super::read()) accepts at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct XmlLimits {
    /// Bytes of the whole text.
    pub max_bytes: usize,
    /// Elements inside each other, with the root.
    pub max_depth: usize,
    /// Elements and texts together.
    pub max_nodes: usize,
    /// Attributes of one element, with its namespace declarations.
    pub max_attributes: usize,
    /// Namespace declarations that one element and its ancestors have together.
    pub max_namespaces: usize,
}

impl XmlLimits {
    /// For a message that a stranger sends.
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

    /// For metadata, also of a whole federation. Callers should set `bytes` lower where they know the source.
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
