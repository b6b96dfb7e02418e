//! Tests with realistic metadata, which has arbitrary prefixes, comments, white space and line
//! endings.

mod document;
mod identity_provider;
mod local_sp;
mod remote_idp;
mod service_provider;
mod size;
mod ui;

use jiff::Timestamp;

use super::{MetadataError, ParsedMetadata, ServiceProvider, TrustPolicy, parse_metadata};

const NOW: &str = "2030-01-01T00:00:00Z";

fn time(text: &str) -> Timestamp {
    text.parse().unwrap()
}

/// Accepts unsigned metadata at [`NOW`].
fn trust_unsigned() -> TrustPolicy<'static> {
    TrustPolicy {
        now: time(NOW),
        certificates: None,
        max_validity: None,
        previous: None,
        ignore_expiry: false,
    }
}

fn parse_all(text: &str) -> Result<ParsedMetadata, MetadataError> {
    parse_metadata(text.as_bytes(), &trust_unsigned(), |_| true)
}

/// Parses metadata that must have exactly one entity.
fn parse_single(text: &str) -> Result<ServiceProvider, MetadataError> {
    let mut entities = parse_all(text)?.entities;
    assert_eq!(entities.len(), 1);
    entities.pop_first().unwrap().1
}

/// Returns an SP with only the required elements.
fn minimal_sp(entity_id: &str, attributes: &str) -> String {
    format!(
        r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="{entity_id}" {attributes}>
  <SPSSODescriptor protocolSupportEnumeration="urn:oasis:names:tc:SAML:2.0:protocol">
    <AssertionConsumerService Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST" Location="https://sp.example.org/acs" index="0"/>
  </SPSSODescriptor>
</EntityDescriptor>"#
    )
}
