//! What is read of one service, and where messages to it go.

use jiff::SignedDuration;

use super::{anything, one, small, time};
use crate::binding::{POST, REDIRECT};
use crate::encryption::Cipher;
use crate::metadata::{Error, NoEndpoint, ServiceProvider, Wish, read};
use crate::testdata::{curve, sp};

const ARTIFACT: &str = "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-Artifact";
const SOAP: &str = "urn:oasis:names:tc:SAML:2.0:bindings:SOAP";

/// A service with everything, under prefixes that few others use, and with the line ends of Windows.
fn full() -> String {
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
        rsa = sp().base64(),
        curve = curve().certificate().base64(),
    );
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

#[test]
fn a_service_is_read_with_everything_it_says() {
    let service = one(&full()).unwrap();
    assert_eq!(service.entity_id, "https://sp.example.org/saml");
    assert_eq!(service.validity.until, Some(time("2030-02-01T00:00:00Z")));
    assert_eq!(service.validity.cache, Some(SignedDuration::from_hours(36)));
    assert!(service.requests_signed && service.want_assertions_signed);
    assert_eq!(service.signing, [sp(), curve().certificate().clone()]);
    assert_eq!(service.encryption, [sp().into()]);
    assert!(service.left_out.is_empty(), "{:?}", service.left_out);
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
fn an_index_selects_the_requested_attributes() {
    let service = one(&full()).unwrap();
    assert_eq!(service.requested(Some(1))[0].name, "urn:oid:2.5.4.4");
    for index in [None, Some(2), Some(9)] {
        assert_eq!(service.requested(index), service.requested_attributes);
    }
}

#[test]
fn empty_values_blanks_and_letter_case_do_not_change_a_service() {
    let text = full();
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
        assert_eq!(one(&text.replace(from, to)), one(&text), "{to}");
    }
}

#[test]
fn a_response_goes_only_where_the_metadata_says() {
    let service = one(&full()).unwrap();
    let choose = |index, url, binding| {
        let consumer = service.consumer(Wish {
            index,
            url,
            binding,
        });
        consumer.map(|consumer| consumer.index)
    };
    let acs = "https://sp.example.org/acs";
    assert_eq!(choose(None, None, None), Ok(Some(7)));
    assert_eq!(choose(Some(1), None, None), Ok(Some(1)));
    let respelt = "https://SP.example.org:443/acs";
    for acs in [acs, respelt] {
        assert_eq!(choose(None, Some(acs), None), Ok(Some(1)));
        assert_eq!(choose(None, Some(acs), Some(POST)), Ok(Some(1)));
    }
    assert_eq!(choose(Some(0), None, None), Err(NoEndpoint::Binding));
    assert_eq!(
        choose(None, Some(acs), Some(ARTIFACT)),
        Err(NoEndpoint::Binding)
    );
    assert_eq!(choose(Some(2), None, None), Err(NoEndpoint::Unknown));
    assert_eq!(choose(Some(7), Some(acs), None), Err(NoEndpoint::Unknown));
    for url in [
        "https://sp.example.org/acs/",
        "https://sp.example.org/acs?x=1",
        "https://sp.example.org/x/../acs",
        "https://sp.example.org@evil.example/acs",
        "",
    ] {
        let outcome = choose(None, Some(url), None);
        assert_eq!(outcome, Err(NoEndpoint::Unknown), "{url}");
    }
}

#[test]
fn the_standard_says_which_address_is_the_default() {
    let chosen = |defaults: [&str; 4]| {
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
        let all: String = defaults.into_iter().enumerate().map(consumer).collect();
        let end = "</SPSSODescriptor>";
        let text = small("sp", "").replace("<AssertionConsumerService", "<Other");
        let service = one(&text.replace(end, &format!("{all}{end}"))).unwrap();
        service.consumer(Wish::default()).unwrap().location.clone()
    };
    let at = |number| format!("https://sp.example.org/{number}");
    assert_eq!(chosen(["", "", "true", "true"]), at(2));
    assert_eq!(chosen(["false", "", "", "false"]), at(1));
    assert_eq!(chosen(["false", "False", "0", "false"]), at(0));
    assert_eq!(
        chosen(["", "", "", ""]),
        at(0),
        "the first, whatever its index"
    );
}

#[test]
fn a_part_that_is_wrong_costs_only_itself() {
    let end = "</SPSSODescriptor>";
    let text = small("sp", "").replace("index=\"0\"", "").replace(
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
    let service = one(&text.replace(end, &parts.concat())).unwrap();
    assert_eq!(service.consumers.len(), 1);
    assert_eq!(service.consumers[0].index, None);
    assert!(service.want_assertions_signed);
    assert!(!service.requests_signed, "nobody has the key");
    let names: Vec<&str> = service
        .left_out
        .iter()
        .filter_map(|one| one.split(':').next())
        .collect();
    let expected = [
        "AssertionConsumerService",
        "X509Certificate",
        "SingleLogoutService",
        "RequestedAttribute",
    ];
    assert_eq!(names, expected, "{:?}", service.left_out);
    let signed = one(&text.replace(end, &(key(&sp().base64()) + end))).unwrap();
    assert!(signed.requests_signed);
}

#[test]
fn the_organization_gives_the_name_that_the_application_lacks() {
    let organization = "<Organization><OrganizationName xml:lang='de'>Universität</OrganizationName></Organization>";
    let text = small("sp", "").replace(
        "</EntityDescriptor>",
        &format!("{organization}</EntityDescriptor>"),
    );
    let text = format!("<?xml version='1.0' encoding='ISO-8859-1'?>{text}");
    let narrow: Vec<u8> = text.chars().map(|c| c as u8).collect();
    let found = read(&narrow, &anything(), |_| true).unwrap();
    let names = &found.entities["sp"].as_ref().unwrap().display_names;
    assert_eq!(names["de"], "Universität");
}

#[test]
fn only_what_a_service_lists_is_used_to_encrypt() {
    let chosen = |listed: &[&str]| {
        let methods = listed.iter().map(|name| {
            let space = if name.contains("gcm") || *name == "rsa-oaep" {
                "2009/xmlenc11"
            } else {
                "2001/04/xmlenc"
            };
            format!("<EncryptionMethod Algorithm='http://www.w3.org/{space}#{name}'/>")
        });
        let key = format!(
            r#"<KeyDescriptor use="encryption"><KeyInfo xmlns="http://www.w3.org/2000/09/xmldsig#"><X509Data><X509Certificate>{}</X509Certificate></X509Data></KeyInfo>{}</KeyDescriptor></SPSSODescriptor>"#,
            sp().base64(),
            methods.collect::<String>()
        );
        let service = one(&small("sp", "").replace("</SPSSODescriptor>", &key)).unwrap();
        service.encryption[0].choose(&Cipher::ALL)
    };
    assert_eq!(chosen(&[]), Some(Cipher::Aes128Gcm));
    assert_eq!(chosen(&["rsa-oaep-mgf1p"]), Some(Cipher::Aes128Gcm));
    assert_eq!(
        chosen(&["tripledes-cbc", "aes256-cbc"]),
        Some(Cipher::Aes256Cbc)
    );
    assert_eq!(chosen(&["aes256-gcm", "rsa-oaep"]), Some(Cipher::Aes256Gcm));
    assert_eq!(chosen(&["tripledes-cbc"]), None);
    assert_eq!(chosen(&["aes128-gcm", "rsa-1_5"]), None);
}

#[test]
fn logout_prefers_a_redirect() {
    let text = full();
    let service = one(&text).unwrap();
    let chosen = service.logout_service(None).unwrap();
    assert_eq!(chosen.location, "https://sp.example.org/slo");
    assert_eq!(chosen.for_responses(), "https://sp.example.org/done");
    let chosen = service.logout_service(Some(SOAP)).unwrap();
    assert_eq!(chosen.for_responses(), "https://sp.example.org/soap");
    let both = one(&text.replace(SOAP, REDIRECT)).unwrap();
    assert_eq!(both.logout_service(None).unwrap().binding, REDIRECT);
    assert_eq!(both.logout_service(Some(POST)).unwrap().binding, POST);
    let none = one(&small("sp", "")).unwrap();
    assert_eq!(none.logout_service(None), Err(NoEndpoint::Logout));
}

#[test]
fn a_location_is_a_web_address() {
    let text = small("sp", "");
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
        assert_eq!(one(&text), Err(Error::Url("Location")), "{url}");
    }
}

#[test]
fn what_a_service_cannot_be_used_without_is_demanded() {
    let text = small("sp", "");
    let changed = |from: &str, to: &str| one(&text.replace(from, to)).unwrap_err();
    assert_eq!(changed("SPSSODescriptor", "IDPSSODescriptor"), Error::Role);
    assert_eq!(
        changed("SAML:2.0:protocol", "SAML:1.1:protocol"),
        Error::Role
    );
    assert_eq!(changed("AssertionConsumer", "Other"), Error::NoConsumer);
    assert_eq!(
        changed("bindings:HTTP-POST", "bindings:HTTP-Redirect"),
        Error::ConsumerBinding
    );
}
