//! Metadata as federations and people write it: with any prefixes, comments, white space and line ends.

mod identity_provider;
mod own_service;
mod remote_provider;
mod service_provider;
mod size;
mod source;
mod ui;

use jiff::Timestamp;

use super::{Error, Metadata, ServiceProvider, Trust, read};

const NOW: &str = "2030-01-01T00:00:00Z";

fn time(text: &str) -> Timestamp {
    text.parse().unwrap()
}

/// Takes unsigned text at [`NOW`].
fn anything() -> Trust<'static> {
    Trust {
        now: time(NOW),
        certificates: None,
        max_validity: None,
        last: None,
        by_hand: false,
    }
}

fn all(text: &str) -> Result<Metadata, Error> {
    read(text.as_bytes(), &anything(), |_| true)
}

/// The only entity of a text.
fn one(text: &str) -> Result<ServiceProvider, Error> {
    let mut entities = all(text)?.entities;
    assert_eq!(entities.len(), 1);
    entities.pop_first().unwrap().1
}

/// A service with nothing but what must be there.
fn small(entity_id: &str, attributes: &str) -> String {
    format!(
        r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="{entity_id}" {attributes}>
  <SPSSODescriptor protocolSupportEnumeration="urn:oasis:names:tc:SAML:2.0:protocol">
    <AssertionConsumerService Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST" Location="https://sp.example.org/acs" index="0"/>
  </SPSSODescriptor>
</EntityDescriptor>"#
    )
}
