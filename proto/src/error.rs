//! Errors for invalid input from peers, files and browsers.
//!
//! No message contains a payload, a key or a ticket id, so every error is safe to log. Each network
//! error has a fixed label for the metric `castor_replication_rejected_total{reason}`.

use crate::limits;

/// An error in decoding a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input exceeds the size limit.
    #[error("larger than the limit for its kind")]
    TooLarge,
    /// The bytes end inside a value.
    #[error("the message ends inside a value")]
    Truncated,
    /// Bytes remain after the value.
    #[error("bytes remain after the message")]
    Trailing,
    /// An encoded length exceeds the memory limit for one collection.
    #[error("a length in the message is beyond the limit")]
    LengthBeyondLimit,
    /// An invalid tag, number or character.
    #[error("the message holds a value that does not exist: {0}")]
    Invalid(&'static str),
    /// The value is well-formed, but violates a constraint of its type.
    #[error("breaks a rule of its kind")]
    Constraint,
}

/// An error in the framing of a stream.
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
        /// The announced payload length, in bytes.
        len: u32,
        /// The limit for this stream, in bytes.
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
    /// Returns the metric label.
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
    /// This node does not support the wire version.
    #[error("the envelope has wire version {0}, which this node does not support")]
    Version(u16),
    /// Made for another cluster.
    #[error("the envelope belongs to another cluster")]
    Cluster,
    /// The sender's name or incarnation in the header does not match the link's peer.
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
    /// The envelope was modified, made for another link, or sealed with a different key of the same
    /// id.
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
    /// Returns the metric label.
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

/// An error in sealing a payload. It indicates a bug or a misconfiguration on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SealError {
    /// The payload exceeds the size limit.
    #[error("{len} bytes are more than the {max} that can be sealed at once")]
    TooLarge {
        /// The payload size in bytes.
        len: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// A node name is longer than the header can carry.
    #[error("a node name is longer than {max} bytes", max = crate::ids::NodeName::MAX)]
    Name,
    /// The cryptographic library failed, which does not happen with valid keys.
    #[error("the cryptographic library refused to seal or sign")]
    Crypto,
}

/// An error in opening a sealed value, such as a cookie or a login form. It is deliberately coarse,
/// because the browser gets the same response in every case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SealedValueError {
    /// Not base64url, too short, or too long.
    #[error("not a sealed value")]
    Malformed,
    /// Sealed with an unknown or removed key.
    #[error("sealed under a key that is not in the ring")]
    UnknownKey,
    /// Modified, or sealed for another purpose or context.
    #[error("cannot be decrypted with its key")]
    Forged,
}

/// An error in parsing a key ring. It never quotes the line, which may contain a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyRingError {
    /// A line of the file is not a key.
    #[error("line {line}: {problem}")]
    Line {
        /// Line number, from 1.
        line: usize,
        /// The error and the expected syntax.
        problem: KeyLineError,
    },
    /// The file exceeds the size limit.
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

/// Why a line of a key file is not a key. The message states the expected syntax.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyLineError {
    #[error("a key line begins with `castor-key-v1`")]
    Prefix,
    #[error("the second word is `previous`, `current` or `next`")]
    Role,
    #[error("the third word is the key's id, eight hex digits")]
    Id,
    #[error("the fourth word is when it was made, milliseconds")]
    Created,
    #[error("the fifth word is the secret, base64url")]
    SecretEncoding,
    #[error("the secret has 32 bytes, so 43 characters")]
    SecretLength,
    #[error("the secret is all zeros; make a key with `castor keys rotate`")]
    ZeroSecret,
    #[error("a key line has five words")]
    TrailingWords,
}

/// The bytes are not an Ed25519 private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an Ed25519 private key")]
pub struct InvalidSigningKeyError;
