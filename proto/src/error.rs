//! What a peer, a file or a browser did wrong.
//!
//! Promises: no message contains a payload, a key or a ticket id, so every error may be logged. Each reason
//! for refusing something from the network has a fixed word for the metric
//! `castor_replication_rejected_total{reason}`.

use crate::limits;

/// Why bytes are not the encoding of the wanted type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// More bytes than a value of this kind may have.
    #[error("larger than the limit for its kind")]
    TooLarge,
    /// The bytes end inside a value.
    #[error("the message ends inside a value")]
    Truncated,
    /// Bytes remain after the value.
    #[error("bytes remain after the message")]
    Trailing,
    /// A length claims more memory than one collection may have.
    #[error("a length in the message is beyond the limit")]
    LengthBeyondLimit,
    /// A tag, number, character or combination that no encoder of ours writes.
    #[error("the message holds a value that does not exist: {0}")]
    Invalid(&'static str),
    /// Well-formed, but against a rule for this type.
    #[error("breaks a rule of its kind")]
    Constraint,
}

/// Why bytes on a stream are not a frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The first four bytes are wrong.
    #[error("not a Castor frame: wrong magic bytes")]
    Magic,
    /// This build does not know the layout number of the frame.
    #[error("frame layout {0} is not known here")]
    Layout(u16),
    /// The announced payload is longer than this stream allows. No memory was allocated for it.
    #[error("a frame announces {len} bytes, the limit here is {max}")]
    Oversize {
        /// Bytes announced.
        len: u32,
        /// Limit of this stream, bytes.
        max: usize,
    },
    /// The frame's kind does not belong on this stream.
    #[error("frame kind {0} does not belong on this stream")]
    Kind(u16),
    /// The stream ended inside a frame.
    #[error("the stream ended inside a frame")]
    Truncated,
}

impl FrameError {
    /// The word under which this refusal is counted.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Magic | Self::Layout(_) | Self::Kind(_) => "frame",
            Self::Oversize { .. } => "oversize",
            Self::Truncated => "truncated",
        }
    }
}

/// Why an envelope was refused, roughly in the order of the checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Shorter than its own header says, or than the shortest envelope.
    #[error("the envelope is cut short")]
    Truncated,
    /// Longer than an envelope may be.
    #[error("the envelope is longer than the limit")]
    Oversize,
    /// A wire version that this node does not speak.
    #[error("the envelope has wire version {0}, which this node does not support")]
    Version(u16),
    /// Made for another cluster.
    #[error("the envelope belongs to another cluster")]
    Cluster,
    /// The link's peer has another name or incarnation than the sender in the header.
    #[error("the envelope names another sender than the link's peer")]
    Sender,
    /// Made for another node.
    #[error("the envelope was made for another node")]
    Receiver,
    /// Sealed under a key that is not in the ring.
    #[error("the envelope is sealed under key {0:08x}, which is not in the ring")]
    UnknownKey(u32),
    /// The signature is not the sender's, or not for these bytes.
    #[error("the envelope's signature is not the sender's")]
    Signature,
    /// Changed, made for another link, or sealed with another key of the same id.
    #[error("the envelope cannot be decrypted with its key")]
    Aead,
    /// Decrypted, but the content is not a list of messages.
    #[error("the envelope's content is not a list of messages")]
    Decode,
    /// The sequence number is not higher than the last one.
    #[error("the envelope was seen before")]
    Replay,
}

impl OpenError {
    /// The word under which this refusal is counted.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Truncated => "truncated",
            Self::Oversize => "oversize",
            Self::Version(_) => "version",
            Self::Cluster => "cluster",
            Self::Sender => "sender",
            Self::Receiver => "receiver",
            Self::UnknownKey(_) => "unknown_key",
            Self::Signature => "signature",
            Self::Aead => "aead",
            Self::Decode => "decode",
            Self::Replay => "replay",
        }
    }
}

/// Why a payload could not be sealed: a mistake in our own code or configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SealError {
    /// Longer than one sealed thing of this kind may be.
    #[error("{len} bytes are more than the {max} that can be sealed at once")]
    TooLarge {
        /// Bytes offered.
        len: usize,
        /// Limit, bytes.
        max: usize,
    },
    /// A node name is longer than the header can carry.
    #[error("a node name is longer than {max} bytes", max = crate::ids::NodeName::MAX)]
    Name,
    /// The cryptographic library refused; with valid keys it does not.
    #[error("the cryptographic library refused to seal or sign")]
    Crypto,
}

/// Why a sealed value (cookie, sign-in form) is not one of ours. Deliberately coarse, because the browser
/// gets the same answer in every case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SealedValueError {
    /// Not base64url, too short, or too long.
    #[error("not a sealed value")]
    Malformed,
    /// Sealed with a key that is not in the ring, or no longer.
    #[error("sealed under a key that is not in the ring")]
    UnknownKey,
    /// Changed, or sealed for another purpose or context.
    #[error("cannot be decrypted with its key")]
    Forged,
}

/// Why a text is not a key ring. Never quotes the line, which may contain a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyRingError {
    /// A line of the file is not a key.
    #[error("line {line}: {problem}")]
    Line {
        /// Line number, from 1.
        line: usize,
        /// What is wrong, and what belongs there.
        problem: &'static str,
    },
    /// The file is longer than any ring.
    #[error("the file is longer than {max} bytes", max = limits::MAX_KEY_FILE_BYTES)]
    TooLong,
    /// No line has the role `current`.
    #[error(
        "no key has the role `current`; run `castor keys rotate`, or copy the file from another \
         node"
    )]
    NoCurrent,
    /// Two lines have the same role.
    #[error("two keys have the role `{0}`")]
    DuplicateRole(&'static str),
    /// Two lines have the same id.
    #[error("two keys have the id {0:08x}")]
    DuplicateId(u32),
}

/// Why bytes are not an Ed25519 key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an Ed25519 private key")]
pub struct InvalidSigningKeyError;
