//! The SOAP request of a SAML 1.1 validation.

use castor_cas::saml_request::{REQUEST_MAX, read};

/// The bytes of a body.
pub fn saml_request(bytes: &[u8]) {
    let read = super::within(16 * bytes.len() + 16_384, || read(bytes));
    let Ok(request) = read else {
        return;
    };
    assert!(bytes.len() <= REQUEST_MAX);
    let id = request.id.as_deref().unwrap_or_default();
    // The id is repeated in every answer, so it must be short.
    assert!(id.len() <= 256 && request.artifact.len() <= bytes.len());
    // The text of an unknown entity must not become part of the artifact.
    assert!(!request.artifact.is_empty());
    let _ = format!("{request:?}");
}
