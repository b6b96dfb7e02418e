//! Fuzzes the parsing of SP and IdP metadata.

use castor_saml::metadata::{RequestedAcs, TrustPolicy, parse_identity_providers, parse_metadata};
use jiff::Timestamp;

/// The input is a metadata document.
pub fn saml_metadata(bytes: &[u8]) {
    let trust = TrustPolicy {
        now: Timestamp::UNIX_EPOCH,
        certificates: None,
        max_validity: None,
        previous: None,
        ignore_expiry: false,
    };
    let max_bytes = 64 * bytes.len() + 262_144;
    let providers = super::with_memory_limit(max_bytes, || {
        parse_identity_providers(bytes, None, trust.now)
    });
    for provider in providers.unwrap_or_default() {
        assert!(!provider.signing.is_empty() && !provider.sso_services.is_empty());
        assert!(provider.has_scopes() || !provider.owns_scope("example.org"));
    }
    let Ok(metadata) =
        super::with_memory_limit(max_bytes, || parse_metadata(bytes, &trust, |_| true))
    else {
        return;
    };
    for (id, provider) in metadata.entities {
        let Ok(provider) = provider else { continue };
        assert_eq!(provider.entity_id, id);
        if let Ok(acs) = provider.select_acs(RequestedAcs::default()) {
            assert!(acs.location.starts_with("http"), "{acs:?}");
        }
    }
    let signed = TrustPolicy {
        certificates: Some(&[]),
        ..trust
    };
    assert!(
        parse_metadata(bytes, &signed, |_| true).is_err(),
        "accepted without a valid signature"
    );
}
