//! Fuzzes the frame decoder with a chunked stream.

use castor_proto::frame::{FrameDecoder, encode};

/// The first byte is the chunk size, and the rest is the stream.
pub fn frame(bytes: &[u8]) {
    let Some((size, stream)) = bytes.split_first() else {
        return;
    };
    let mut rewritten = Vec::new();
    let error = super::with_memory_limit(8 * stream.len() + 4_096, || {
        let mut decoder = FrameDecoder::new();
        for chunk in stream.chunks(usize::from(*size).max(1)) {
            decoder.push(chunk);
            loop {
                match decoder.next_frame() {
                    Ok(Some(frame)) => {
                        assert!(frame.payload.len() <= frame.kind.max_payload_bytes());
                        rewritten.extend(
                            encode(frame.kind, &frame.payload)
                                .expect("the payload is within the limit"),
                        );
                    }
                    Ok(None) => break,
                    Err(error) => {
                        decoder.push(b"CSTR");
                        assert_eq!(
                            decoder.next_frame(),
                            Err(error.clone()),
                            "the decoder must keep returning the error"
                        );
                        return Some(error);
                    }
                }
            }
        }
        decoder.finish().err()
    });
    assert!(
        stream.starts_with(&rewritten),
        "re-encoded frames must match the input"
    );
    let rest = stream.len() - rewritten.len();
    assert_eq!(error.is_none(), rest == 0, "{rest} bytes left, {error:?}");
}
