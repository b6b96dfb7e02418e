//! The identity providers in the metadata of one entity or of a federation.

use super::{NOW, small, time};
use crate::binding::{POST, REDIRECT};
use crate::metadata::{Error, RemoteProvider, identity_providers};
use crate::signature::Error::{Changed, Invalid, Unsigned};
use crate::testdata::{curve, idp, sign_at, sp};

/// With parts that do not concern us: a role of WS-Federation, other bindings, a key for encryption, a broken key.
fn entity(id: &str) -> String {
    let key = |usage: &str, certificate: &str| {
        format!(
            r#"<KeyDescriptor {usage}><KeyInfo xmlns="http://www.w3.org/2000/09/xmldsig#"><KeyName>k</KeyName>
            <X509Data><X509Certificate>{certificate}</X509Certificate></X509Data></KeyInfo></KeyDescriptor>"#
        )
    };
    let (own, other) = (
        key("", &curve().certificate().base64()),
        key("", &sp().base64()),
    );
    let (encrypting, broken) = (key(r#"use="encryption""#, &sp().base64()), key("", "AAAA"));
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

fn group(attributes: &str, inside: &str) -> String {
    format!(
        r#"<EntitiesDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" {attributes}>{inside}</EntitiesDescriptor>"#
    )
}

fn with(from: &str, to: &str) -> Result<RemoteProvider, Error> {
    let text = entity("urn:example:a").replace(from, to);
    Ok(identity_providers(text.as_bytes(), None, time(NOW))?.remove(0))
}

#[test]
fn an_identity_provider_is_read() {
    let provider = with("", "").unwrap();
    assert_eq!(provider.entity_id, "urn:example:a");
    assert_eq!(provider.signing, [curve().certificate().clone()]);
    let endpoints = provider.sign_in.iter().chain(&provider.sign_out);
    let locations: Vec<_> = endpoints.map(|one| &one.location).collect();
    assert_eq!(
        locations,
        ["https://sso.example.edu/sso", "https://sso.example.edu/slo"]
    );
    assert!(provider.wants_signed_requests && !provider.is_hidden);
    assert_eq!(provider.names["en"], "Example University");
    assert_eq!(provider.contact.unwrap(), "mailto:help@example.edu");
    assert_eq!(
        provider.categories,
        ["urn:example:category", "https://refeds.org/sirtfi"]
    );

    assert_eq!(
        with("UIInfo", "Other").unwrap().names["en"],
        "Example Trust"
    );
    let contact = with("help@example.edu", "help@example.edu?bcc=x")
        .unwrap()
        .contact;
    assert_eq!(contact.unwrap(), "mailto:admin@example.edu");
    let hidden = with(
        "urn:example:category",
        "http://refeds.org/category/hide-from-discovery",
    );
    assert!(hidden.unwrap().is_hidden);
}

#[test]
fn a_provider_owns_only_its_scopes() {
    let provider = with("", "").unwrap();
    for own in ["example.EDU", "K.example.org", "example.net"] {
        assert!(provider.owns_scope(own), "{own}");
    }
    for foreign in [
        "",
        "b.edu",
        "a.example.edu",
        "a.example.org.b.edu",
        "x.a.example.org",
        "anexample.net",
        "example.net\n",
        "\u{212A}.example.org",
    ] {
        assert!(!provider.owns_scope(foreign), "{foreign}");
    }
    for broken in ["x)|(.*", "(", "(.{1,900}){1,900}"] {
        let provider = with(r"[a-k]+\.example\.org|example\.net", broken).unwrap();
        assert!(
            provider.has_scopes() && !provider.owns_scope("b.edu"),
            "{broken}"
        );
    }
    assert!(!with("s:Scope", "s:Other").unwrap().has_scopes());
}

#[test]
fn a_single_entity_says_why_it_cannot_be_used() {
    let over = r#"validUntil="2030-01-01T00:00:00Z" "#;
    for (from, to, error) in [
        ("IDPSSO", "SPSSO", Error::NoIdentityProvider),
        (
            "SAML:2.0:protocol",
            "SAML:1.1:protocol",
            Error::NoIdentityProvider,
        ),
        (
            "https://sso.example.edu/sso",
            "javascript:alert(1)",
            Error::NoSignIn,
        ),
        (
            "<KeyDescriptor >",
            r#"<KeyDescriptor use="encryption">"#,
            Error::NoSigningKey,
        ),
        ("entityID", &format!("{over}entityID"), Error::Expired),
        ("WantAuthn", &format!("{over}WantAuthn"), Error::Expired),
        ("urn:example:a", "", Error::Value("entityID")),
        ("EntityDescriptor", "Other", Error::Kind),
    ] {
        assert_eq!(with(from, to).unwrap_err(), error, "{to}");
    }
}

#[test]
fn in_a_group_a_broken_or_repeated_entity_costs_only_itself() {
    // Enough for several pieces.
    let good: Vec<String> = (10..50)
        .map(|number| format!("urn:example:{number}"))
        .collect();
    let inside = [
        entity("urn:example:twice"),
        small("urn:example:both", ""),
        small("urn:example:service", ""),
        entity("urn:example:broken").replace("https://sso", "ftp://sso"),
        group(
            r#"validUntil="2029-01-01T00:00:00Z""#,
            &entity("urn:example:over"),
        ),
        group(r#"validUntil="soon""#, &entity("urn:example:unclear")),
        group(
            r#"validUntil="2030-01-02T00:00:00Z""#,
            &good.iter().map(|id| entity(id)).collect::<String>(),
        ),
        entity("urn:example:twice"),
        entity("urn:example:both"),
    ];
    let text = group(r#"validUntil="2030-01-09T00:00:00Z""#, &inside.concat());
    let found = identity_providers(text.as_bytes(), None, time(NOW)).unwrap();
    assert!(
        found
            .iter()
            .all(|one| one.valid_until == Some(time("2030-01-02T00:00:00Z")))
    );
    let ids: Vec<String> = found.into_iter().map(|one| one.entity_id).collect();
    assert_eq!(ids, good);
}

#[test]
fn unsigned_changed_and_expired_metadata_is_refused() {
    let inside = format!("<!--_m-->{}", entity("urn:example:a"));
    let plain = group(r#"ID="_m" validUntil="2030-01-09T00:00:00Z""#, &inside);
    let (signed, foreign) = (
        sign_at(&plain, "_m", &idp()),
        sign_at(&plain, "_m", &curve()),
    );
    let pinned = [idp().certificate().clone()];
    let count = |text: &str, now| {
        identity_providers(text.as_bytes(), Some(&pinned), time(now)).map(|all| all.len())
    };
    assert_eq!(count(&signed, NOW), Ok(1));
    assert_eq!(count(&plain, NOW), Err(Unsigned.into()));
    assert_eq!(count(&foreign, NOW), Err(Invalid.into()));
    assert_eq!(
        count(&signed.replace("Example.edu", "b.edu"), NOW),
        Err(Changed.into())
    );
    assert_eq!(count(&signed, "2030-01-09T00:00:00Z"), Err(Error::Expired));
    assert!(
        identity_providers(foreign.as_bytes(), None, time(NOW)).is_ok(),
        "no key is pinned"
    );
}
