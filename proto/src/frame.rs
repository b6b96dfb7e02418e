//! Length-prefixed frames on an ordered byte stream, without I/O.
//!
//! ```text
//! "CSTR" | layout u16 | kind u16 | length u32 | length bytes of payload      (little-endian)
//! ```
//!
//! The decoder never panics and accepts chunks of any size. It rejects an invalid frame as soon as
//! the header is complete, and buffers at most one frame and one chunk. Authentication is left to
//! TLS and to the envelope. The header layout never changes; the frame kind determines the format
//! of the payload.

use crate::error::FrameError;
use crate::limits;

/// First four bytes of every frame.
pub const MAGIC: [u8; 4] = *b"CSTR";
/// Number of this frame layout.
pub const LAYOUT: u16 = 1;
/// Length of the header, in bytes.
pub const HEADER_BYTES: usize = 12;

/// What a frame contains. The numbers never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u16)]
#[non_exhaustive]
pub enum FrameKind {
    /// The first frame of a link, with the caller's name ([`crate::hello::Hello`]).
    Hello = 1,
    /// The response to a hello ([`crate::hello::HelloResponse`]).
    HelloAnswer = 2,
    /// A sealed batch of messages ([`crate::seal`]).
    Envelope = 3,
    /// One message of the gossip library.
    Gossip = 4,
    /// Asks whether the other process is alive. Empty, and answered with the same kind.
    Probe = 5,
    /// A sealed peer query from the application layer, answered by an [`Self::Envelope`] on the
    /// same stream.
    Question = 6,
}

impl FrameKind {
    /// Returns the kind with this wire number.
    #[must_use]
    pub fn from_number(number: u16) -> Option<Self> {
        [
            Self::Hello,
            Self::HelloAnswer,
            Self::Envelope,
            Self::Gossip,
            Self::Probe,
            Self::Question,
        ]
        .into_iter()
        .find(|kind| *kind as u16 == number)
    }

    /// Returns the size limit for payloads of this kind.
    #[must_use]
    pub fn max_payload_bytes(self) -> usize {
        match self {
            Self::Hello | Self::HelloAnswer => limits::MAX_HELLO_BYTES,
            Self::Envelope | Self::Question => limits::MAX_FRAME_BYTES,
            Self::Gossip => limits::MAX_GOSSIP_BYTES,
            Self::Probe => 0,
        }
    }
}

/// One whole frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// What the payload is.
    pub kind: FrameKind,
    /// The payload, at most [`FrameKind::max_payload_bytes`] bytes.
    pub payload: Vec<u8>,
}

/// Encodes a frame header.
///
/// # Errors
///
/// Returns [`FrameError::Oversize`] if the payload exceeds the limit for its kind.
pub fn header(kind: FrameKind, payload_len: usize) -> Result<[u8; HEADER_BYTES], FrameError> {
    let len = u32::try_from(payload_len).unwrap_or(u32::MAX);
    if payload_len > kind.max_payload_bytes() {
        return Err(FrameError::Oversize {
            len,
            max: kind.max_payload_bytes(),
        });
    }
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&MAGIC);
    header[4..6].copy_from_slice(&LAYOUT.to_le_bytes());
    header[6..8].copy_from_slice(&(kind as u16).to_le_bytes());
    header[8..].copy_from_slice(&len.to_le_bytes());
    Ok(header)
}

/// Encodes a header followed by the payload.
///
/// # Errors
///
/// Returns [`FrameError::Oversize`] if the payload exceeds the limit for its kind.
pub fn encode(kind: FrameKind, payload: &[u8]) -> Result<Vec<u8>, FrameError> {
    let header = header(kind, payload.len())?;
    let mut bytes = Vec::with_capacity(HEADER_BYTES + payload.len());
    bytes.extend_from_slice(&header);
    bytes.extend_from_slice(payload);
    Ok(bytes)
}

/// Parses a header into kind and payload length.
///
/// # Errors
///
/// Fails if the header is invalid, or if the length exceeds the limit for its kind.
pub fn parse_header(bytes: &[u8; HEADER_BYTES]) -> Result<(FrameKind, usize), FrameError> {
    let [m0, m1, m2, m3, l0, l1, k0, k1, n0, n1, n2, n3] = *bytes;
    if [m0, m1, m2, m3] != MAGIC {
        return Err(FrameError::Magic);
    }
    let layout = u16::from_le_bytes([l0, l1]);
    if layout != LAYOUT {
        return Err(FrameError::Layout(layout));
    }
    let number = u16::from_le_bytes([k0, k1]);
    let kind = FrameKind::from_number(number).ok_or(FrameError::Kind(number))?;
    let len = u32::from_le_bytes([n0, n1, n2, n3]);
    match usize::try_from(len) {
        Ok(bytes) if bytes <= kind.max_payload_bytes() => Ok((kind, bytes)),
        _ => Err(FrameError::Oversize {
            len,
            max: kind.max_payload_bytes(),
        }),
    }
}

/// Reassembles frames from the chunks of a stream.
///
/// The decoder cannot resynchronize after an error, so every later call returns the same error.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    buffer: Vec<u8>,
    failed: Option<FrameError>,
}

impl FrameDecoder {
    /// Creates an empty decoder.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a chunk. Call [`Self::next_frame`] until it returns `None` first, or the buffer
    /// grows without bound.
    pub fn push(&mut self, chunk: &[u8]) {
        if self.failed.is_none() {
            self.buffer.extend_from_slice(chunk);
        }
    }

    /// Returns the next complete frame, or `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// Fails as soon as an invalid header is complete. The caller must then close the stream.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let Some(header) = self.buffer.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let (kind, len) = parse_header(header).inspect_err(|error| {
            self.failed = Some(error.clone());
            self.buffer = Vec::new();
        })?;
        if self.buffer.len() < HEADER_BYTES + len {
            return Ok(None);
        }
        let rest = self.buffer.split_off(HEADER_BYTES + len);
        let mut payload = std::mem::replace(&mut self.buffer, rest);
        payload.drain(..HEADER_BYTES);
        Ok(Some(Frame { kind, payload }))
    }

    /// Call this when the stream has ended.
    ///
    /// # Errors
    /// Returns [`FrameError::Truncated`] if the stream ended inside a frame.
    pub fn finish(&self) -> Result<(), FrameError> {
        match &self.failed {
            Some(error) => Err(error.clone()),
            None if self.buffer.is_empty() => Ok(()),
            None => Err(FrameError::Truncated),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn kind() -> impl Strategy<Value = FrameKind> {
        prop_oneof![
            Just(FrameKind::Hello),
            Just(FrameKind::HelloAnswer),
            Just(FrameKind::Envelope),
            Just(FrameKind::Gossip),
        ]
    }

    proptest! {
        #[test]
        fn frames_decode_from_any_chunking(
            frames in prop::collection::vec((kind(), prop::collection::vec(any::<u8>(), 0..300)), 0..6),
            chunk_sizes in prop::collection::vec(1usize..40, 1..80),
        ) {
            let mut stream = Vec::new();
            for (kind, payload) in &frames {
                stream.extend(encode(*kind, payload).unwrap());
            }
            let mut decoder = FrameDecoder::new();
            let mut decoded = Vec::new();
            let mut rest = stream.as_slice();
            let mut sizes = chunk_sizes.iter().cycle();
            while !rest.is_empty() {
                let (chunk, tail) = rest.split_at((*sizes.next().unwrap()).min(rest.len()));
                rest = tail;
                decoder.push(chunk);
                while let Some(frame) = decoder.next_frame().unwrap() {
                    decoded.push((frame.kind, frame.payload));
                }
            }
            prop_assert_eq!(decoder.finish(), Ok(()));
            prop_assert_eq!(decoded, frames);
        }

        #[test]
        fn arbitrary_bytes_never_panic_or_exceed_limit(
            bytes in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            let mut decoder = FrameDecoder::new();
            decoder.push(&bytes);
            while let Ok(Some(frame)) = decoder.next_frame() {
                prop_assert!(frame.payload.len() <= frame.kind.max_payload_bytes());
            }
        }

        #[test]
        fn corrupt_magic_or_layout_is_rejected(
            index in 0usize..6, flip in 1u8..=255,
        ) {
            let mut bytes = encode(FrameKind::Envelope, b"payload").unwrap();
            bytes[index] ^= flip;
            let mut decoder = FrameDecoder::new();
            decoder.push(&bytes);
            prop_assert!(decoder.next_frame().is_err());
        }
    }

    #[test]
    fn oversized_frame_is_rejected_at_header() {
        for kind in [1u16, 2, 3, 4, 5] {
            let mut bytes = MAGIC.to_vec();
            bytes.extend_from_slice(&LAYOUT.to_le_bytes());
            bytes.extend_from_slice(&kind.to_le_bytes());
            bytes.extend_from_slice(&u32::MAX.to_le_bytes());
            let mut decoder = FrameDecoder::new();
            decoder.push(&bytes);
            let error = decoder.next_frame().unwrap_err();
            assert!(
                matches!(error, FrameError::Oversize { len: u32::MAX, .. }),
                "{error}"
            );
            assert!(
                decoder.buffer.capacity() <= bytes.len(),
                "no memory is reserved for the frame"
            );
            decoder.push(&[0; 1000]);
            assert_eq!(
                decoder.next_frame(),
                Err(error),
                "the decoder must keep returning the error"
            );
        }
    }

    #[test]
    fn stream_ending_inside_frame_is_truncated() {
        let bytes = encode(FrameKind::Gossip, b"abc").unwrap();
        for cut in 1..bytes.len() {
            let mut decoder = FrameDecoder::new();
            decoder.push(&bytes[..cut]);
            assert_eq!(decoder.next_frame(), Ok(None));
            assert_eq!(decoder.finish(), Err(FrameError::Truncated));
        }
    }

    #[test]
    fn oversized_frame_cannot_be_encoded() {
        assert!(encode(FrameKind::Hello, &vec![0; limits::MAX_HELLO_BYTES + 1]).is_err());
        assert!(header(FrameKind::Envelope, limits::MAX_FRAME_BYTES).is_ok());
    }
}
