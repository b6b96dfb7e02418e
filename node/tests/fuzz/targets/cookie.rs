//! Fuzzes the parsing of the ticket-granting cookie among other cookies.

use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use castor_proto::ticket::TicketKind;
use castor_web::cookies::{self, SessionCookie};
use http::{HeaderMap, HeaderValue, header};

/// Each input line is a `Cookie` header. The input is also used as the plaintext of a correctly
/// sealed cookie.
pub fn cookie(bytes: &[u8]) {
    let ring = super::test_key_ring();
    let mut headers = HeaderMap::new();
    for line in bytes.split(|byte| *byte == b'\n').take(16) {
        if let Ok(value) = HeaderValue::from_bytes(line) {
            headers.append(header::COOKIE, value);
        }
    }
    let max_bytes = 16 * bytes.len() + 16_384;
    let cookie = super::with_memory_limit(max_bytes, || cookies::read(&headers, &ring, None));
    assert!(
        !matches!(cookie, SessionCookie::Session { .. }),
        "a forged cookie was accepted"
    );

    let Ok(sealed) = SealedValue::seal(&ring, KeyPurpose::Cookie, b"TGC", [1; 24], bytes) else {
        return;
    };
    let value = format!("TGC={}", sealed.to_text());
    headers.append(
        header::COOKIE,
        HeaderValue::try_from(value).expect("base64url"),
    );
    if let SessionCookie::Session { id, stale_key, .. } = cookies::read(&headers, &ring, None) {
        // The text after `@` is the pin.
        let ticket_id = bytes.split(|byte| *byte == b'@').next();
        assert_eq!(
            (Some(id.as_str().as_bytes()), stale_key),
            (ticket_id, false)
        );
        assert_eq!(id.kind(), Some(TicketKind::Tgt));
    }
}
