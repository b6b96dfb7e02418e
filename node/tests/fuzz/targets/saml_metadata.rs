//! Metadata of applications and identity providers.

use castor_saml::metadata::{Trust, Wish, identity_providers, read};
use jiff::Timestamp;

/// The bytes of a file, or of what a publisher sends.
pub fn saml_metadata(bytes: &[u8]) {
    let trust = Trust {
        now: Timestamp::UNIX_EPOCH,
        certificates: None,
        max_validity: None,
        last: None,
        by_hand: false,
    };
    let most = 64 * bytes.len() + 262_144;
    let providers = super::within(most, || identity_providers(bytes, None, trust.now));
    for provider in providers.unwrap_or_default() {
        assert!(!provider.signing.is_empty() && !provider.sign_in.is_empty());
        assert!(provider.has_scopes() || !provider.owns_scope("example.org"));
    }
    let Ok(metadata) = super::within(most, || read(bytes, &trust, |_| true)) else {
        return;
    };
    for (id, provider) in metadata.entities {
        let Ok(provider) = provider else { continue };
        assert_eq!(provider.entity_id, id);
        if let Ok(consumer) = provider.consumer(Wish::default()) {
            assert!(consumer.location.starts_with("http"), "{consumer:?}");
        }
    }
    let signed = Trust {
        certificates: Some(&[]),
        ..trust
    };
    assert!(read(bytes, &signed, |_| true).is_err(), "nobody signed it");
}
