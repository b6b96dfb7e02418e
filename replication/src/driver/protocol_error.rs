//! The ways in which data from a peer can violate the wire protocol.

use castor_proto::error::{FrameError, OpenError};

/// Why a hello, a gossip message or a batch was rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProtocolError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Envelope(#[from] OpenError),
    #[error("the stream ended before its first frame")]
    EmptyStream,
    #[error("the hello is missing or malformed")]
    InvalidHello,
    #[error("the gossip message is malformed")]
    InvalidGossip,
    #[error("a message exceeds a limit")]
    LimitExceeded,
}

impl ProtocolError {
    /// Returns the metric label.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::Frame(error) => error.reason(),
            Self::Envelope(error) => error.reason(),
            Self::EmptyStream => "truncated",
            Self::InvalidHello => "hello",
            Self::InvalidGossip => "gossip",
            Self::LimitExceeded => "limit",
        }
    }
}
