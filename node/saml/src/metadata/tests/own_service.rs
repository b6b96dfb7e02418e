//! What we publish as a service.

use super::one;
use crate::encryption::Cipher;
use crate::metadata::{Contact, ContactKind, Organization, OwnService, Texts};
use crate::testdata::{curve, sp};

fn english(text: &str) -> Texts {
    Texts::from([("en".to_owned(), text.to_owned())])
}

/// The expected document is valid by the schemas of SAML.
#[test]
fn the_document_has_the_order_of_the_schema() {
    let service = OwnService {
        entity_id: "https://cas.example.org/sp",
        consumer: "https://cas.example.org/cas/login?client_name=a&b",
        logout: "https://cas.example.org/cas/slo",
        discovery_response: Some("https://cas.example.org/cas/chosen"),
        certificates: &[sp(), curve().certificate().clone()],
        names: &english("Example & Co"),
        subject_id: Some("any"),
        requested: &["urn:oid:0.9.2342.19200300.100.1.3".to_owned()],
        contacts: &[Contact {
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

    let read = one(&service.write()).unwrap();
    assert!(read.requests_signed && read.left_out.is_empty());
    assert_eq!(read.consumers[0].location, service.consumer);
    assert_eq!((read.signing.len(), read.encryption.len()), (2, 1));
    assert_eq!(
        read.encryption[0].choose(&Cipher::ALL),
        Some(Cipher::Aes128Gcm)
    );

    let unnamed = OwnService {
        discovery_response: None,
        names: &Texts::new(),
        subject_id: None,
        ..service
    };
    assert!(!unnamed.write().contains("Extensions") && unnamed.write().contains("ServiceName"));
    let modest = OwnService {
        requested: &[],
        ..unnamed
    };
    assert!(!modest.write().contains("AttributeConsumingService"));
}
