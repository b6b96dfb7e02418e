//! Tests for parsing SP metadata and selecting endpoints.

use jiff::SignedDuration;

use super::{minimal_sp, parse_single, time, trust_unsigned};
use crate::binding::{POST, REDIRECT};
use crate::encryption::AssertionCipher;
use crate::metadata::{
    EndpointSelectionError, MetadataError, RequestedAcs, ServiceProvider, parse_metadata,
};
use crate::testdata::{ec_credential, sp_certificate};

const ARTIFACT: &str = "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-Artifact";
const SOAP: &str = "urn:oasis:names:tc:SAML:2.0:bindings:SOAP";

/// Returns an SP with every supported element, unusual prefixes and Windows line endings.
fn full_sp() -> String {
    let text = format!(
        r#"<?xml version="1.0" encoding="utf-8"?>
<!-- exported by an administrator -->
<m:EntityDescriptor xmlns:m="urn:oasis:names:tc:SAML:2.0:metadata" xmlns="http://www.w3.org/2000/09/xmldsig#"
    entityID="https://sp.example.org/saml" validUntil="2030-02-01T00:00:00.000Z" cacheDuration="P1DT12H">
  <m:Extensions>
    <EntityAttributes xmlns="urn:oasis:names:tc:SAML:metadata:attribute" xmlns:a="urn:oasis:names:tc:SAML:2.0:assertion">
      <a:Attribute Name="http://macedir.org/entity-category">
        <a:AttributeValue>http://refeds.org/category/research-and-scholarship</a:AttributeValue>
        <a:AttributeValue> urn:example:<!-- a comment -->other </a:AttributeValue>
      </a:Attribute>
      <a:Attribute Name="{encrypt}"><a:AttributeValue>1</a:AttributeValue></a:Attribute>
    </EntityAttributes>
  </m:Extensions>
  <m:SPSSODescriptor protocolSupportEnumeration="urn:oasis:names:tc:SAML:1.1:protocol"/>
  <m:SPSSODescriptor AuthnRequestsSigned="1" WantAssertionsSigned="true"
      protocolSupportEnumeration="urn:oasis:names:tc:SAML:1.1:protocol urn:oasis:names:tc:SAML:2.0:protocol">
    <m:Extensions>
      <u:UIInfo xmlns:u="urn:oasis:names:tc:SAML:metadata:ui">
        <u:DisplayName xml:lang="en">Library &amp; Archive</u:DisplayName>
        <u:DisplayName xml:lang="de"><![CDATA[Bibliothek & Archiv]]></u:DisplayName>
      </u:UIInfo>
    </m:Extensions>
    <m:KeyDescriptor><KeyInfo><KeyName>both</KeyName><X509Data><X509Certificate>
      {rsa}
    </X509Certificate></X509Data></KeyInfo></m:KeyDescriptor>
    <m:KeyDescriptor use="signing"><KeyInfo><X509Data><X509Certificate>{curve}</X509Certificate></X509Data></KeyInfo></m:KeyDescriptor>
    <m:SingleLogoutService Binding="{SOAP}" Location="https://sp.example.org/soap"/>
    <m:SingleLogoutService Binding="{POST}" Location="https://sp.example.org/slo" ResponseLocation="https://sp.example.org/done"/>
    <m:NameIDFormat>
      urn:oasis:names:tc:SAML:2.0:nameid-format:persistent
    </m:NameIDFormat>
    <m:AssertionConsumerService Binding="{ARTIFACT}" Location="https://sp.example.org/acs" index="0"/>
    <m:AssertionConsumerService Binding="{POST}" Location="https://sp.example.org/acs" index="1"/>
    <m:AssertionConsumerService Binding="{POST}" Location="https://sp.example.org/other" index="7" isDefault="true"/>
    <m:AttributeConsumingService index="1">
      <m:ServiceName xml:lang="en">Unused</m:ServiceName>
      <m:RequestedAttribute Name="urn:oid:2.5.4.4"/>
    </m:AttributeConsumingService>
    <m:AttributeConsumingService index="2" isDefault="true">
      <m:ServiceName xml:lang="en">Default</m:ServiceName>
      <m:RequestedAttribute Name="urn:oid:0.9.2342.19200300.100.1.3" FriendlyName="mail" isRequired="true"/>
    </m:AttributeConsumingService>
  </m:SPSSODescriptor>
</m:EntityDescriptor>
"#,
        encrypt = ServiceProvider::ENCRYPT_ASSERTIONS,
        rsa = sp_certificate().to_base64(),
        curve = ec_credential().certificate().to_base64(),
    );
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

#[test]
fn parses_all_sp_fields() {
    let service = parse_single(&full_sp()).unwrap();
    assert_eq!(service.entity_id, "https://sp.example.org/saml");
    assert_eq!(
        service.validity.valid_until,
        Some(time("2030-02-01T00:00:00Z"))
    );
    assert_eq!(
        service.validity.cache_duration,
        Some(SignedDuration::from_hours(36))
    );
    assert!(service.requests_signed && service.want_assertions_signed);
    assert_eq!(
        service.signing,
        [sp_certificate(), ec_credential().certificate().clone()]
    );
    assert_eq!(service.encryption, [sp_certificate().into()]);
    assert!(service.skipped.is_empty(), "{:?}", service.skipped);
    let names: Vec<_> = service.display_names.iter().collect();
    let [german, english] = names[..] else {
        panic!("{names:?}");
    };
    assert_eq!(german, (&"de".into(), &"Bibliothek & Archiv".into()));
    assert_eq!(english, (&"en".into(), &"Library & Archive".into()));
    assert_eq!(
        service.name_id_formats,
        ["urn:oasis:names:tc:SAML:2.0:nameid-format:persistent"]
    );
    let [mail] = &service.requested_attributes[..] else {
        panic!("{:?}", service.requested_attributes);
    };
    assert_eq!(mail.friendly_name.as_deref(), Some("mail"));
    assert!(mail.is_required);
    assert_eq!(
        service.entity_attributes["http://macedir.org/entity-category"],
        [
            "http://refeds.org/category/research-and-scholarship",
            "urn:example:other"
        ]
    );
    let flag = |name| service.entity_flag(name);
    assert_eq!(flag(ServiceProvider::ENCRYPT_ASSERTIONS), Some(true));
    assert_eq!(flag(ServiceProvider::SIGN_RESPONSES), None);
}

#[test]
fn index_selects_requested_attributes() {
    let service = parse_single(&full_sp()).unwrap();
    assert_eq!(
        service.requested_attributes_for(Some(1))[0].name,
        "urn:oid:2.5.4.4"
    );
    for index in [None, Some(2), Some(9)] {
        assert_eq!(
            service.requested_attributes_for(index),
            service.requested_attributes
        );
    }
}

#[test]
fn ignores_empty_values_white_space_and_case() {
    let text = full_sp();
    for (from, to) in [
        ("entityID=\"", "entityID=\" "),
        ("bindings:HTTP-POST", "bindings:http-post "),
        ("use=\"signing\"", "use=\"Signing\""),
        ("<m:KeyDescriptor>", "<m:KeyDescriptor use=''>"),
        ("AuthnRequestsSigned", "validUntil='' AuthnRequestsSigned"),
        ("/soap\"", "/soap\" ResponseLocation=''"),
        ("<m:NameIDFormat>", "<m:NameIDFormat/><m:NameIDFormat>"),
        (" Name=\"", " NameFormat='' Name=\" "),
    ] {
        assert!(text.contains(from), "{from}");
        assert_eq!(
            parse_single(&text.replace(from, to)),
            parse_single(&text),
            "{to}"
        );
    }
}

#[test]
fn acs_must_be_in_metadata() {
    let service = parse_single(&full_sp()).unwrap();
    let select = |index, url, binding| {
        let consumer = service.select_acs(RequestedAcs {
            index,
            url,
            binding,
        });
        consumer.map(|consumer| consumer.index)
    };
    let acs = "https://sp.example.org/acs";
    assert_eq!(select(None, None, None), Ok(Some(7)));
    assert_eq!(select(Some(1), None, None), Ok(Some(1)));
    let equivalent = "https://SP.example.org:443/acs";
    for acs in [acs, equivalent] {
        assert_eq!(select(None, Some(acs), None), Ok(Some(1)));
        assert_eq!(select(None, Some(acs), Some(POST)), Ok(Some(1)));
    }
    assert_eq!(
        select(Some(0), None, None),
        Err(EndpointSelectionError::UnsupportedBinding)
    );
    assert_eq!(
        select(None, Some(acs), Some(ARTIFACT)),
        Err(EndpointSelectionError::UnsupportedBinding)
    );
    assert_eq!(
        select(Some(2), None, None),
        Err(EndpointSelectionError::UnknownAcs)
    );
    assert_eq!(
        select(Some(7), Some(acs), None),
        Err(EndpointSelectionError::UnknownAcs)
    );
    for url in [
        "https://sp.example.org/acs/",
        "https://sp.example.org/acs?x=1",
        "https://sp.example.org/x/../acs",
        "https://sp.example.org@evil.example/acs",
        "",
    ] {
        let result = select(None, Some(url), None);
        assert_eq!(result, Err(EndpointSelectionError::UnknownAcs), "{url}");
    }
}

#[test]
fn default_acs_follows_standard_order() {
    let default_acs = |defaults: [&str; 4]| {
        let consumer = |(number, default): (usize, &str)| {
            let default = match default {
                "" => String::new(),
                default => format!(" isDefault=\"{default}\""),
            };
            format!(
                r#"<AssertionConsumerService Binding="{POST}" Location="https://sp.example.org/{number}" index="{}"{default}/>"#,
                9 - number
            )
        };
        let consumers: String = defaults.into_iter().enumerate().map(consumer).collect();
        let end = "</SPSSODescriptor>";
        let text = minimal_sp("sp", "").replace("<AssertionConsumerService", "<Other");
        let service = parse_single(&text.replace(end, &format!("{consumers}{end}"))).unwrap();
        service
            .select_acs(RequestedAcs::default())
            .unwrap()
            .location
            .clone()
    };
    let url = |number| format!("https://sp.example.org/{number}");
    assert_eq!(default_acs(["", "", "true", "true"]), url(2));
    assert_eq!(default_acs(["false", "", "", "false"]), url(1));
    assert_eq!(default_acs(["false", "False", "0", "false"]), url(0));
    assert_eq!(
        default_acs(["", "", "", ""]),
        url(0),
        "the first ACS is the default, regardless of its index"
    );
}

#[test]
fn invalid_elements_are_skipped() {
    let end = "</SPSSODescriptor>";
    let text = minimal_sp("sp", "").replace("index=\"0\"", "").replace(
        "<SPSSODescriptor",
        "<SPSSODescriptor WantAssertionsSigned='True' AuthnRequestsSigned='1'",
    );
    let key = |content: &str| {
        format!(
            r#"<KeyDescriptor><KeyInfo xmlns="http://www.w3.org/2000/09/xmldsig#"><X509Data><X509Certificate>{content}</X509Certificate></X509Data></KeyInfo></KeyDescriptor>"#
        )
    };
    let parts = [
        key(""),
        "<SingleLogoutService Binding='x' Location='javascript:alert(1)'/>".to_owned(),
        format!("<AssertionConsumerService Binding='{POST}' Location='/acs' index='1'/>"),
        "<AttributeConsumingService><RequestedAttribute/></AttributeConsumingService>".to_owned(),
        end.to_owned(),
    ];
    let service = parse_single(&text.replace(end, &parts.concat())).unwrap();
    assert_eq!(service.consumers.len(), 1);
    assert_eq!(service.consumers[0].index, None);
    assert!(service.want_assertions_signed);
    assert!(
        !service.requests_signed,
        "signed requests cannot be required without a usable key"
    );
    let names: Vec<&str> = service
        .skipped
        .iter()
        .filter_map(|entry| entry.split(':').next())
        .collect();
    let expected = [
        "AssertionConsumerService",
        "X509Certificate",
        "SingleLogoutService",
        "RequestedAttribute",
    ];
    assert_eq!(names, expected, "{:?}", service.skipped);
    let signed =
        parse_single(&text.replace(end, &(key(&sp_certificate().to_base64()) + end))).unwrap();
    assert!(signed.requests_signed);
}

#[test]
fn display_name_falls_back_to_organization() {
    let organization = "<Organization><OrganizationName xml:lang='de'>Universität</OrganizationName></Organization>";
    let text = minimal_sp("sp", "").replace(
        "</EntityDescriptor>",
        &format!("{organization}</EntityDescriptor>"),
    );
    let text = format!("<?xml version='1.0' encoding='ISO-8859-1'?>{text}");
    let latin1: Vec<u8> = text.chars().map(|c| c as u8).collect();
    let metadata = parse_metadata(&latin1, &trust_unsigned(), |_| true).unwrap();
    let names = &metadata.entities["sp"].as_ref().unwrap().display_names;
    assert_eq!(names["de"], "Universität");
}

#[test]
fn encryption_uses_only_listed_algorithms() {
    let select = |listed: &[&str]| {
        let methods = listed.iter().map(|name| {
            let namespace = if name.contains("gcm") || *name == "rsa-oaep" {
                "2009/xmlenc11"
            } else {
                "2001/04/xmlenc"
            };
            format!("<EncryptionMethod Algorithm='http://www.w3.org/{namespace}#{name}'/>")
        });
        let key = format!(
            r#"<KeyDescriptor use="encryption"><KeyInfo xmlns="http://www.w3.org/2000/09/xmldsig#"><X509Data><X509Certificate>{}</X509Certificate></X509Data></KeyInfo>{}</KeyDescriptor></SPSSODescriptor>"#,
            sp_certificate().to_base64(),
            methods.collect::<String>()
        );
        let service =
            parse_single(&minimal_sp("sp", "").replace("</SPSSODescriptor>", &key)).unwrap();
        service.encryption[0].select_cipher(&AssertionCipher::ALL)
    };
    assert_eq!(select(&[]), Some(AssertionCipher::Aes128Gcm));
    assert_eq!(
        select(&["rsa-oaep-mgf1p"]),
        Some(AssertionCipher::Aes128Gcm)
    );
    assert_eq!(
        select(&["tripledes-cbc", "aes256-cbc"]),
        Some(AssertionCipher::Aes256Cbc)
    );
    assert_eq!(
        select(&["aes256-gcm", "rsa-oaep"]),
        Some(AssertionCipher::Aes256Gcm)
    );
    assert_eq!(select(&["tripledes-cbc"]), None);
    assert_eq!(select(&["aes128-gcm", "rsa-1_5"]), None);
}

#[test]
fn logout_prefers_redirect_binding() {
    let text = full_sp();
    let service = parse_single(&text).unwrap();
    let endpoint = service.logout_service(None).unwrap();
    assert_eq!(endpoint.location, "https://sp.example.org/slo");
    assert_eq!(endpoint.response_url(), "https://sp.example.org/done");
    let endpoint = service.logout_service(Some(SOAP)).unwrap();
    assert_eq!(endpoint.response_url(), "https://sp.example.org/soap");
    let both = parse_single(&text.replace(SOAP, REDIRECT)).unwrap();
    assert_eq!(both.logout_service(None).unwrap().binding, REDIRECT);
    assert_eq!(both.logout_service(Some(POST)).unwrap().binding, POST);
    let no_logout = parse_single(&minimal_sp("sp", "")).unwrap();
    assert_eq!(
        no_logout.logout_service(None),
        Err(EndpointSelectionError::NoLogoutService)
    );
}

#[test]
fn location_must_be_web_url() {
    let text = minimal_sp("sp", "");
    for url in [
        "javascript:alert(1)",
        "javascript://example.org/%0aalert(1)",
        "data:text/html,x",
        "//example.org/acs",
        "/acs",
        "https:///acs",
        "https://example.org/a b",
        "",
    ] {
        let text = text.replace("https://sp.example.org/acs", url);
        assert_eq!(
            parse_single(&text),
            Err(MetadataError::InvalidUrl("Location")),
            "{url}"
        );
    }
}

#[test]
fn requires_saml2_role_and_usable_acs() {
    let text = minimal_sp("sp", "");
    let error_with = |from: &str, to: &str| parse_single(&text.replace(from, to)).unwrap_err();
    assert_eq!(
        error_with("SPSSODescriptor", "IDPSSODescriptor"),
        MetadataError::NotServiceProvider
    );
    assert_eq!(
        error_with("SAML:2.0:protocol", "SAML:1.1:protocol"),
        MetadataError::NotServiceProvider
    );
    assert_eq!(
        error_with("AssertionConsumer", "Other"),
        MetadataError::NoAcs
    );
    assert_eq!(
        error_with("bindings:HTTP-POST", "bindings:HTTP-Redirect"),
        MetadataError::UnsupportedAcsBinding
    );
}
