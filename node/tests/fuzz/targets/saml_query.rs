//! Fuzzes the SAML HTTP-Redirect binding: compressed XML with an optional signature.

use castor_saml::binding::redirect::decode;
use castor_saml::signature::Sha1Policy;
use castor_saml::xml::XmlLimits;

/// The input is a query string.
pub fn saml_query(bytes: &[u8]) {
    let Ok(query) = std::str::from_utf8(bytes) else {
        return;
    };
    let max_bytes = 16 * bytes.len() + 4 * XmlLimits::MESSAGE.max_bytes;
    if let Ok(received) = super::with_memory_limit(max_bytes, || decode(query)) {
        assert!(received.message.len() <= XmlLimits::MESSAGE.max_bytes);
        if let Some(signature) = received.signature {
            assert!(
                signature.verify(&[], Sha1Policy::Deny).is_err(),
                "verified without a trusted key"
            );
        }
    }
}
