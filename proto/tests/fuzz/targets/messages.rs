//! Fuzzes the decoder of peer messages.

use castor_proto::codec;
use castor_proto::limits::MAX_DECODE_BYTES;
use castor_proto::message::PeerMessage;

/// Decodes `bytes` as the decrypted payload of an envelope.
pub fn messages(bytes: &[u8]) {
    // Each length may allocate `MAX_DECODE_BYTES`, and lengths nest three deep. Decoded data takes
    // up to 64 times its encoded size, because an empty string is only one byte on the wire.
    let max_bytes = 4 * MAX_DECODE_BYTES + 64 * bytes.len();
    let decoded = super::with_memory_limit(max_bytes, || codec::decode::<Vec<PeerMessage>>(bytes));
    let Ok(messages) = decoded else {
        return;
    };
    for message in &messages {
        let _ = (message.is_valid(), message.lane());
        assert!(
            format!("{message:?}").len() < 80,
            "Debug output must not include the content"
        );
    }
    let encoded = codec::encode(&messages);
    assert!(encoded.len() <= bytes.len(), "the encoding must be minimal");
    assert_eq!(codec::decode::<Vec<PeerMessage>>(&encoded), Ok(messages));
}
