//! Fuzzes sealed values, which browsers return in cookies and hidden form fields.

use castor_proto::seal::aead::SealedValue;
use castor_proto::seal::{KeyPurpose, KeyRing, base64url};

const GENUINE: &[u8] = include_bytes!("../../../testdata/v1/sealed_cookie.bin");
const RING: &str = "castor-key-v1 current 00c0ffee 1795000000000 \
                    AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA";

/// Parses `bytes` both as base64url text and in binary form.
pub fn sealed(bytes: &[u8]) {
    let ring = KeyRing::parse(RING).expect("valid key ring");
    let max_bytes = 4 * bytes.len() + 4_096;
    if let Ok(text) = std::str::from_utf8(bytes) {
        if let Ok(value) = super::with_memory_limit(max_bytes, || SealedValue::from_text(text)) {
            assert_eq!(value.to_text(), text, "the encoding must be canonical");
        }
        if let Some(decoded) = base64url::decode(text) {
            assert_eq!(base64url::encode(&decoded), text);
        }
    }
    assert_eq!(
        base64url::decode(&base64url::encode(bytes)).as_deref(),
        Some(bytes)
    );
    let Ok(value) = super::with_memory_limit(max_bytes, || SealedValue::from_bytes(bytes)) else {
        return;
    };
    assert_eq!(value.to_bytes(), bytes);
    let opened = super::with_memory_limit(max_bytes, || {
        value.open(&ring, KeyPurpose::Cookie, b"context")
    });
    assert_eq!(
        opened.is_ok(),
        bytes == GENUINE,
        "only the genuine value decrypts"
    );
}
