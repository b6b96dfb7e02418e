//! Fuzzes the decoder of ticket bodies.

use castor_proto::limits::MAX_DECODE_BYTES;
use castor_proto::ticket::TicketBody;

/// Decodes `bytes` as one body.
pub fn body(bytes: &[u8]) {
    let max_bytes = 4 * MAX_DECODE_BYTES + 64 * bytes.len();
    let Ok(body) = super::with_memory_limit(max_bytes, || TicketBody::decode(bytes)) else {
        return;
    };
    assert_eq!(body.id.kind(), Some(body.kind()));
    assert!(body.kind().is_single_use() != body.view.is_empty());
    let _ = (body.key(), body.root());
    let encoded = body.encode();
    assert_eq!(TicketBody::decode(&encoded), Ok(body));
}
