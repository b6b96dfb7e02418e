//! Fuzzes the decoders of the link handshake.

use castor_proto::codec::{self, Decode, Encode};
use castor_proto::hello::{Hello, HelloResponse};
use castor_proto::limits::{MAX_ADDRESS_BYTES, MAX_DECODE_BYTES, MAX_HELLO_BYTES, MAX_RING_KEYS};
use castor_proto::version::VersionRange;

/// Decodes `bytes` both as a hello and as its response.
pub fn hello(bytes: &[u8]) {
    let bytes = &bytes[..bytes.len().min(MAX_HELLO_BYTES)];
    if let Some(hello) = round_trip::<Hello>(bytes) {
        if hello.is_bounded() {
            assert!(
                hello.keys.len() <= MAX_RING_KEYS && hello.advertise.len() <= MAX_ADDRESS_BYTES
            );
        }
        let ours = VersionRange::SUPPORTED;
        assert_eq!(ours.negotiate(hello.wire), hello.wire.negotiate(ours));
    }
    match round_trip::<HelloResponse>(bytes) {
        Some(HelloResponse::Accepted(accepted)) => {
            let _ = accepted.is_bounded();
        }
        Some(HelloResponse::Refused(refusal)) => {
            assert!(!refusal.reason().is_empty() && !refusal.to_string().is_empty());
        }
        None => {}
    }
}

fn round_trip<T: Encode + Decode + PartialEq + std::fmt::Debug>(bytes: &[u8]) -> Option<T> {
    let max_bytes = 2 * MAX_DECODE_BYTES + 64 * bytes.len();
    let value = super::with_memory_limit(max_bytes, || codec::decode::<T>(bytes)).ok()?;
    assert_eq!(
        codec::decode::<T>(&codec::encode(&value)).as_ref(),
        Ok(&value)
    );
    Some(value)
}
