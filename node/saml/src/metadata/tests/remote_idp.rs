//! Tests for parsing the metadata of external IdPs.

use super::{NOW, minimal_sp, time};
use crate::binding::{POST, REDIRECT};
use crate::metadata::{MetadataError, RemoteIdp, parse_identity_providers};
use crate::signature::XmlSignatureError::{DigestMismatch, Invalid, Unsigned};
use crate::testdata::{ec_credential, idp_credential, sign_element, sp_certificate};

/// Includes elements that must be ignored: a WS-Federation role, other bindings, an encryption key
/// and an invalid key.
fn idp_entity(id: &str) -> String {
    let key = |usage: &str, certificate: &str| {
        format!(
            r#"<KeyDescriptor {usage}><KeyInfo xmlns="http://www.w3.org/2000/09/xmldsig#"><KeyName>k</KeyName>
            <X509Data><X509Certificate>{certificate}</X509Certificate></X509Data></KeyInfo></KeyDescriptor>"#
        )
    };
    let (own, other) = (
        key("", &ec_credential().certificate().to_base64()),
        key("", &sp_certificate().to_base64()),
    );
    let (encrypting, broken) = (
        key(r#"use="encryption""#, &sp_certificate().to_base64()),
        key("", "AAAA"),
    );
    format!(
        r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" xmlns:s="urn:mace:shibboleth:metadata:1.0" entityID="{id}">
  <Extensions><s:Scope>Example.edu</s:Scope>
    <EntityAttributes xmlns="urn:oasis:names:tc:SAML:metadata:attribute" xmlns:a="urn:oasis:names:tc:SAML:2.0:assertion">
      <a:Attribute Name="http://macedir.org/entity-category"><a:AttributeValue>urn:example:category</a:AttributeValue></a:Attribute>
      <a:Attribute Name="urn:oasis:names:tc:SAML:attribute:assurance-certification"><a:AttributeValue>https://refeds.org/sirtfi</a:AttributeValue></a:Attribute>
      <a:Attribute Name="urn:example:other"><a:AttributeValue>other</a:AttributeValue></a:Attribute>
    </EntityAttributes>
  </Extensions>
  <RoleDescriptor xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xmlns:fed="http://docs.oasis-open.org/wsfed/federation/200706"
      xsi:type="fed:SecurityTokenServiceType" protocolSupportEnumeration="http://docs.oasis-open.org/wsfed/federation/200706">{other}</RoleDescriptor>
  <IDPSSODescriptor WantAuthnRequestsSigned="true" protocolSupportEnumeration="urn:mace:shibboleth:1.0 urn:oasis:names:tc:SAML:2.0:protocol">
    <Extensions><s:Scope regexp="true">[a-k]+\.example\.org|example\.net</s:Scope>
      <UIInfo xmlns="urn:oasis:names:tc:SAML:metadata:ui"><DisplayName xml:lang="en">Example
        University</DisplayName></UIInfo>
    </Extensions>
    {broken}{own}{encrypting}
    <SingleLogoutService Binding="urn:oasis:names:tc:SAML:2.0:bindings:SOAP" Location="https://sso.example.edu/soap"/>
    <SingleLogoutService Binding="{POST}" Location="https://sso.example.edu/slo"/>
    <SingleSignOnService Binding="urn:mace:shibboleth:1.0:profiles:AuthnRequest" Location="https://sso.example.edu/old"/>
    <SingleSignOnService Binding="{REDIRECT}" Location="https://sso.example.edu/sso"/>
  </IDPSSODescriptor>
  <Organization><OrganizationDisplayName xml:lang="en">Example Trust</OrganizationDisplayName></Organization>
  <ContactPerson contactType="technical"><EmailAddress>admin@example.edu</EmailAddress></ContactPerson>
  <ContactPerson contactType="support"><EmailAddress>mailto:help@example.edu</EmailAddress></ContactPerson>
</EntityDescriptor>"#
    )
}

fn group(attributes: &str, content: &str) -> String {
    format!(
        r#"<EntitiesDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" {attributes}>{content}</EntitiesDescriptor>"#
    )
}

fn parse_modified(from: &str, to: &str) -> Result<RemoteIdp, MetadataError> {
    let text = idp_entity("urn:example:a").replace(from, to);
    Ok(parse_identity_providers(text.as_bytes(), None, time(NOW))?.remove(0))
}

#[test]
fn parses_identity_provider() {
    let provider = parse_modified("", "").unwrap();
    assert_eq!(provider.entity_id, "urn:example:a");
    assert_eq!(provider.signing, [ec_credential().certificate().clone()]);
    let endpoints = provider
        .sso_services
        .iter()
        .chain(&provider.logout_services);
    let locations: Vec<_> = endpoints.map(|endpoint| &endpoint.location).collect();
    assert_eq!(
        locations,
        ["https://sso.example.edu/sso", "https://sso.example.edu/slo"]
    );
    assert!(provider.wants_signed_requests && !provider.is_hidden);
    assert_eq!(provider.display_names["en"], "Example University");
    assert_eq!(provider.contact.unwrap(), "mailto:help@example.edu");
    assert_eq!(
        provider.categories,
        ["urn:example:category", "https://refeds.org/sirtfi"]
    );

    assert_eq!(
        parse_modified("UIInfo", "Other").unwrap().display_names["en"],
        "Example Trust"
    );
    let contact = parse_modified("help@example.edu", "help@example.edu?bcc=x")
        .unwrap()
        .contact;
    assert_eq!(contact.unwrap(), "mailto:admin@example.edu");
    let hidden = parse_modified(
        "urn:example:category",
        "http://refeds.org/category/hide-from-discovery",
    );
    assert!(hidden.unwrap().is_hidden);
}

#[test]
fn idp_owns_only_declared_scopes() {
    let provider = parse_modified("", "").unwrap();
    for scope in ["example.EDU", "K.example.org", "example.net"] {
        assert!(provider.owns_scope(scope), "{scope}");
    }
    for scope in [
        "",
        "b.edu",
        "a.example.edu",
        "a.example.org.b.edu",
        "x.a.example.org",
        "anexample.net",
        "example.net\n",
        "\u{212A}.example.org",
    ] {
        assert!(!provider.owns_scope(scope), "{scope}");
    }
    for pattern in ["x)|(.*", "(", "(.{1,900}){1,900}"] {
        let provider = parse_modified(r"[a-k]+\.example\.org|example\.net", pattern).unwrap();
        assert!(
            provider.has_scopes() && !provider.owns_scope("b.edu"),
            "{pattern}"
        );
    }
    assert!(!parse_modified("s:Scope", "s:Other").unwrap().has_scopes());
}

#[test]
fn unusable_single_entity_reports_its_error() {
    let expired = r#"validUntil="2030-01-01T00:00:00Z" "#;
    for (from, to, error) in [
        ("IDPSSO", "SPSSO", MetadataError::NotIdentityProvider),
        (
            "SAML:2.0:protocol",
            "SAML:1.1:protocol",
            MetadataError::NotIdentityProvider,
        ),
        (
            "https://sso.example.edu/sso",
            "javascript:alert(1)",
            MetadataError::NoSsoService,
        ),
        (
            "<KeyDescriptor >",
            r#"<KeyDescriptor use="encryption">"#,
            MetadataError::NoSigningKey,
        ),
        (
            "entityID",
            &format!("{expired}entityID"),
            MetadataError::Expired,
        ),
        (
            "WantAuthn",
            &format!("{expired}WantAuthn"),
            MetadataError::Expired,
        ),
        ("urn:example:a", "", MetadataError::InvalidValue("entityID")),
        ("EntityDescriptor", "Other", MetadataError::UnexpectedRoot),
    ] {
        assert_eq!(parse_modified(from, to).unwrap_err(), error, "{to}");
    }
}

#[test]
fn group_skips_invalid_and_duplicate_entities() {
    // Enough for several chunks.
    let valid_ids: Vec<String> = (10..50)
        .map(|number| format!("urn:example:{number}"))
        .collect();
    let content = [
        idp_entity("urn:example:twice"),
        minimal_sp("urn:example:both", ""),
        minimal_sp("urn:example:service", ""),
        idp_entity("urn:example:broken").replace("https://sso", "ftp://sso"),
        group(
            r#"validUntil="2029-01-01T00:00:00Z""#,
            &idp_entity("urn:example:over"),
        ),
        group(r#"validUntil="soon""#, &idp_entity("urn:example:unclear")),
        group(
            r#"validUntil="2030-01-02T00:00:00Z""#,
            &valid_ids
                .iter()
                .map(|id| idp_entity(id))
                .collect::<String>(),
        ),
        idp_entity("urn:example:twice"),
        idp_entity("urn:example:both"),
    ];
    let text = group(r#"validUntil="2030-01-09T00:00:00Z""#, &content.concat());
    let providers = parse_identity_providers(text.as_bytes(), None, time(NOW)).unwrap();
    assert!(
        providers
            .iter()
            .all(|provider| provider.valid_until == Some(time("2030-01-02T00:00:00Z")))
    );
    let ids: Vec<String> = providers
        .into_iter()
        .map(|provider| provider.entity_id)
        .collect();
    assert_eq!(ids, valid_ids);
}

#[test]
fn rejects_unsigned_modified_and_expired_metadata() {
    let content = format!("<!--_m-->{}", idp_entity("urn:example:a"));
    let unsigned = group(r#"ID="_m" validUntil="2030-01-09T00:00:00Z""#, &content);
    let (signed, wrong_key) = (
        sign_element(&unsigned, "_m", &idp_credential()),
        sign_element(&unsigned, "_m", &ec_credential()),
    );
    let pinned = [idp_credential().certificate().clone()];
    let count = |text: &str, now| {
        parse_identity_providers(text.as_bytes(), Some(&pinned), time(now))
            .map(|providers| providers.len())
    };
    assert_eq!(count(&signed, NOW), Ok(1));
    assert_eq!(count(&unsigned, NOW), Err(Unsigned.into()));
    assert_eq!(count(&wrong_key, NOW), Err(Invalid.into()));
    assert_eq!(
        count(&signed.replace("Example.edu", "b.edu"), NOW),
        Err(DigestMismatch.into())
    );
    assert_eq!(
        count(&signed, "2030-01-09T00:00:00Z"),
        Err(MetadataError::Expired)
    );
    assert!(
        parse_identity_providers(wrong_key.as_bytes(), None, time(NOW)).is_ok(),
        "the signature is not checked without a pinned key"
    );
}
