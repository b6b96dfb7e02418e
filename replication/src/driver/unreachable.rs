//! Why a configured seed has not answered.

/// A seed that has never answered this node, or not for a long time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreachableSeed {
    /// The seed as written in the configuration.
    pub seed: String,
    /// Why it is unreachable.
    pub problem: SeedProblem,
    /// Whether it is a name whose addresses are all this node's own.
    pub resolves_to_self: bool,
}

/// Why a seed has not answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SeedProblem {
    /// DNS has no address for it, or has not answered yet.
    #[error("its name is not resolved")]
    Unresolved,
    /// No other node answers there.
    #[error("no other node answers there over UDP")]
    Silent,
    /// A node answers there, but there is no link.
    #[error("{0}")]
    Refused(String),
}

impl SeedProblem {
    /// Returns the label used in metrics and status output.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Unresolved => "unresolved",
            Self::Silent => "silent",
            Self::Refused(_) => "refused",
        }
    }
}
