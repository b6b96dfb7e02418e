//! Fuzzes the SOAP request of a SAML 1.1 validation.

use castor_cas::saml_request::{MAX_REQUEST_BYTES, parse};

/// The input is a request body.
pub fn saml_request(bytes: &[u8]) {
    let result = super::with_memory_limit(16 * bytes.len() + 16_384, || parse(bytes));
    let Ok(request) = result else {
        return;
    };
    assert!(bytes.len() <= MAX_REQUEST_BYTES);
    let id = request.id.as_deref().unwrap_or_default();
    // The id is echoed in the response, so it must be short.
    assert!(id.len() <= 256 && request.artifact.len() <= bytes.len());
    assert!(!request.artifact.is_empty());
    let _ = format!("{request:?}");
}
