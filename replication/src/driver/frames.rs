//! Reads frames from a stream.

use castor_proto::error::FrameError;
use castor_proto::frame::{self, FrameKind, HEADER_BYTES};
use quinn::RecvStream;

/// Why a stream could not be read further.
#[derive(Debug, thiserror::Error)]
pub(super) enum FrameReadError {
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("{0}")]
    Stream(#[from] quinn::ReadError),
}

/// Reads the payload of the next frame, which must be of this kind. Returns `None` at the end of
/// the stream.
pub(super) async fn read_frame(
    stream: &mut RecvStream,
    kind: FrameKind,
) -> Result<Option<Vec<u8>>, FrameReadError> {
    let frame = read_checked(stream, |found| found == kind).await?;
    Ok(frame.map(|(_, payload)| payload))
}

/// Reads the next frame, which must be a probe or a query.
pub(super) async fn read_probe_or_query(
    stream: &mut RecvStream,
) -> Result<Option<(FrameKind, Vec<u8>)>, FrameReadError> {
    read_checked(stream, |found| {
        matches!(found, FrameKind::Probe | FrameKind::Question)
    })
    .await
}

async fn read_checked(
    stream: &mut RecvStream,
    is_expected: impl Fn(FrameKind) -> bool,
) -> Result<Option<(FrameKind, Vec<u8>)>, FrameReadError> {
    let mut header = [0; HEADER_BYTES];
    match read_full(stream, &mut header).await? {
        0 => return Ok(None),
        HEADER_BYTES => {}
        _ => return Err(FrameError::Truncated.into()),
    }
    let (found, len) = frame::parse_header(&header)?;
    if !is_expected(found) {
        return Err(FrameError::Kind(found as u16).into());
    }
    let mut payload = Vec::with_capacity(len);
    while payload.len() < len {
        match stream.read_chunk(len - payload.len(), true).await? {
            Some(chunk) => payload.extend_from_slice(&chunk.bytes),
            None => return Err(FrameError::Truncated.into()),
        }
    }
    Ok(Some((found, payload)))
}

/// Reads until the buffer is full or the stream ends, and returns the number of bytes read.
async fn read_full(stream: &mut RecvStream, buffer: &mut [u8]) -> Result<usize, quinn::ReadError> {
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match stream.read(rest).await? {
            Some(count) => filled += count,
            None => break,
        }
    }
    Ok(filled)
}
