//! How large a document may be.

/// What [`read`](super::read()) accepts at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of the whole text.
    pub bytes: usize,
    /// Elements inside each other, with the root.
    pub depth: usize,
    /// Elements and texts together.
    pub nodes: usize,
    /// Attributes of one element, with its namespace declarations.
    pub attributes: usize,
    /// Namespace declarations that one element and its ancestors have together.
    pub namespaces: usize,
}

impl Limits {
    /// For a message that a stranger sends.
    pub const MESSAGE: Self = Self {
        bytes: 128 * 1024,
        depth: 32,
        nodes: 4_000,
        attributes: 40,
        namespaces: 64,
    };

    /// For the response of an IdP, which may list thousands of groups.
    pub const RESPONSE: Self = Self {
        bytes: 700 * 1024,
        nodes: 30_000,
        ..Self::MESSAGE
    };

    /// For metadata, also of a whole federation. Callers should set `bytes` lower where they know the source.
    pub const METADATA: Self = Self {
        bytes: 32 * 1024 * 1024,
        depth: 32,
        nodes: 2_000_000,
        attributes: 64,
        namespaces: 128,
    };
}

impl Default for Limits {
    fn default() -> Self {
        Self::MESSAGE
    }
}
