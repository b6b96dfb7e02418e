//! Tests for writing SP metadata.

use super::parse_single;
use crate::encryption::AssertionCipher;
use crate::metadata::{
    ContactKind, ContactPerson, LocalSpMetadata, LocalizedStrings, Organization,
};
use crate::testdata::{ec_credential, sp_certificate};

fn english(text: &str) -> LocalizedStrings {
    LocalizedStrings::from([("en".to_owned(), text.to_owned())])
}

/// The expected document is valid against the SAML schemas.
#[test]
fn document_follows_schema_order() {
    let service = LocalSpMetadata {
        entity_id: "https://cas.example.org/sp",
        acs_url: "https://cas.example.org/cas/login?client_name=a&b",
        logout_url: "https://cas.example.org/cas/slo",
        discovery_response: Some("https://cas.example.org/cas/chosen"),
        certificates: &[sp_certificate(), ec_credential().certificate().clone()],
        display_names: &english("Example & Co"),
        subject_id: Some("any"),
        requested_attributes: &["urn:oid:0.9.2342.19200300.100.1.3".to_owned()],
        contacts: &[ContactPerson {
            kind: ContactKind::Support,
            name: None,
            email: "help@example.org".into(),
        }],
        organization: Some(&Organization {
            names: english("Example"),
            display_names: english("Example"),
            urls: english("https://example.org"),
        }),
    };
    assert_eq!(service.write(), include_str!("sp.xml").trim_end());

    let parsed = parse_single(&service.write()).unwrap();
    assert!(parsed.requests_signed && parsed.skipped.is_empty());
    assert_eq!(parsed.consumers[0].location, service.acs_url);
    assert_eq!((parsed.signing.len(), parsed.encryption.len()), (2, 1));
    assert_eq!(
        parsed.encryption[0].select_cipher(&AssertionCipher::ALL),
        Some(AssertionCipher::Aes128Gcm)
    );

    let unnamed = LocalSpMetadata {
        discovery_response: None,
        display_names: &LocalizedStrings::new(),
        subject_id: None,
        ..service
    };
    assert!(!unnamed.write().contains("Extensions") && unnamed.write().contains("ServiceName"));
    let no_attributes = LocalSpMetadata {
        requested_attributes: &[],
        ..unnamed
    };
    assert!(!no_attributes.write().contains("AttributeConsumingService"));
}
