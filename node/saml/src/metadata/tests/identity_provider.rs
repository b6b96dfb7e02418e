//! What the identity provider publishes.

use crate::binding::{POST, REDIRECT};
use crate::metadata::{
    Contact, ContactKind, Endpoint, IdentityProvider, Logo, Organization, Texts, entity_id, scopes,
};
use crate::testdata::{curve, idp, sp};

fn texts(texts: &[(&str, &str)]) -> Texts {
    let texts = texts
        .iter()
        .map(|(l, t)| ((*l).to_owned(), (*t).to_owned()));
    texts.collect()
}

fn endpoints(name: &str) -> Vec<Endpoint> {
    let endpoint = |(binding, path)| Endpoint {
        binding: String::from(binding),
        location: format!("https://cas.example.org/cas/idp/profile/SAML2/{path}/{name}"),
        response_location: None,
    };
    [(REDIRECT, "Redirect"), (POST, "POST")]
        .map(endpoint)
        .into()
}

/// The expected document is valid by the schemas of SAML, and pysaml2 and python3-saml can read it.
#[test]
fn the_document_has_the_order_of_the_schema() {
    let provider = IdentityProvider {
        entity_id: "https://cas.example.org/idp".into(),
        scopes: vec!["example.org".into()],
        want_requests_signed: true,
        error_url: Some("https://cas.example.org/cas/idp/error".into()),
        signing: vec![idp().certificate().clone(), curve().certificate().clone()],
        encryption: vec![sp()],
        logout_services: endpoints("SLO"),
        name_id_formats: vec!["urn:oasis:names:tc:SAML:2.0:nameid-format:transient".into()],
        sign_on_services: endpoints("SSO"),
        display_names: texts(&[("en", "Example & Co"), ("de", "Beispiel")]),
        logos: vec![(
            None,
            Logo {
                url: "https://cas.example.org/logo.png".into(),
                width: 80,
                height: 60,
            },
        )],
        organization: Some(Organization {
            names: texts(&[("en", "Example")]),
            display_names: texts(&[("en", "Example")]),
            urls: texts(&[("en", "https://example.org")]),
        }),
        contacts: vec![Contact {
            kind: ContactKind::Technical,
            name: Some("Help desk".into()),
            email: "help@example.org".into(),
        }],
        ..IdentityProvider::default()
    };
    assert_eq!(provider.write(), include_str!("idp.xml").trim_end());
    let read = (entity_id(&provider.write()), scopes(&provider.write()));
    assert_eq!(read, (Some(provider.entity_id), provider.scopes));
}

#[test]
fn empty_fields_leave_no_empty_elements() {
    let text = IdentityProvider::default().write();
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
