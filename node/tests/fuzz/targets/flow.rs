//! Fuzzes the state of the login form, both sealed and as plaintext.

use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use castor_proto::time::TicketTime;
use castor_web::flow::FlowState;

/// A time in the middle of the range, so that states of any age can be opened.
const NOW: TicketTime = TicketTime::from_millis(1 << 40);

/// Uses the bytes twice: as the text of the hidden field, and as plaintext that is sealed with the right keys.
pub fn flow(bytes: &[u8]) {
    let ring = super::test_key_ring();
    let max_bytes = 8 * bytes.len() + 16_384;
    if let Ok(text) = std::str::from_utf8(bytes) {
        let opened =
            super::with_memory_limit(max_bytes, || FlowState::open(text, &ring, NOW, u64::MAX));
        assert!(opened.is_err(), "a forged flow was accepted");
    }
    let sealed = SealedValue::seal(&ring, KeyPurpose::LoginFlow, b"execution", [1; 24], bytes);
    let Ok(sealed) = sealed.map(|sealed| sealed.to_text()) else {
        return;
    };
    let Ok(state) =
        super::with_memory_limit(max_bytes, || FlowState::open(&sealed, &ring, NOW, u64::MAX))
    else {
        return;
    };
    if let Ok(resealed) = state.seal(&ring, [2; 24], NOW) {
        assert_eq!(FlowState::open(&resealed, &ring, NOW, 0), Ok(state));
    }
}
