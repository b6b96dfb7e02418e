//! Tests for writing IdP metadata.

use crate::binding::{POST, REDIRECT};
use crate::metadata::{
    ContactKind, ContactPerson, LocalIdpMetadata, LocalizedStrings, Logo, Organization,
    SamlEndpoint, entity_id, parse_scopes,
};
use crate::testdata::{ec_credential, idp_credential, sp_certificate};

fn localized(texts: &[(&str, &str)]) -> LocalizedStrings {
    let texts = texts
        .iter()
        .map(|(l, t)| ((*l).to_owned(), (*t).to_owned()));
    texts.collect()
}

fn endpoints(name: &str) -> Vec<SamlEndpoint> {
    let endpoint = |(binding, path)| SamlEndpoint {
        binding: String::from(binding),
        location: format!("https://cas.example.org/cas/idp/profile/SAML2/{path}/{name}"),
        response_location: None,
    };
    [(REDIRECT, "Redirect"), (POST, "POST")]
        .map(endpoint)
        .into()
}

/// The expected document is valid against the SAML schemas, and pysaml2 and python3-saml can read
/// it.
#[test]
fn document_follows_schema_order() {
    let provider = LocalIdpMetadata {
        entity_id: "https://cas.example.org/idp".into(),
        scopes: vec!["example.org".into()],
        want_requests_signed: true,
        error_url: Some("https://cas.example.org/cas/idp/error".into()),
        signing: vec![
            idp_credential().certificate().clone(),
            ec_credential().certificate().clone(),
        ],
        encryption: vec![sp_certificate()],
        logout_services: endpoints("SLO"),
        name_id_formats: vec!["urn:oasis:names:tc:SAML:2.0:nameid-format:transient".into()],
        sso_services: endpoints("SSO"),
        display_names: localized(&[("en", "Example & Co"), ("de", "Beispiel")]),
        logos: vec![(
            None,
            Logo {
                url: "https://cas.example.org/logo.png".into(),
                width: 80,
                height: 60,
            },
        )],
        organization: Some(Organization {
            names: localized(&[("en", "Example")]),
            display_names: localized(&[("en", "Example")]),
            urls: localized(&[("en", "https://example.org")]),
        }),
        contacts: vec![ContactPerson {
            kind: ContactKind::Technical,
            name: Some("Help desk".into()),
            email: "help@example.org".into(),
        }],
        ..LocalIdpMetadata::default()
    };
    assert_eq!(provider.write(), include_str!("idp.xml").trim_end());
    let parsed = (
        entity_id(&provider.write()),
        parse_scopes(&provider.write()),
    );
    assert_eq!(parsed, (Some(provider.entity_id), provider.scopes));
}

#[test]
fn empty_fields_leave_no_empty_elements() {
    let text = LocalIdpMetadata::default().write();
    assert_eq!(text.matches("Extensions").count(), 2);
    for name in [
        "UIInfo",
        "KeyDescriptor",
        "errorURL",
        "Organization",
        "ContactPerson",
    ] {
        assert!(!text.contains(name), "{name}");
    }
}
