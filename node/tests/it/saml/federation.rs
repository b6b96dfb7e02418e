//! Tests how requests affect the NameIDs and attributes that the SPs of a federation receive.

use castor_api::decisions::ReleaseRule;
use castor_proto::ticket::Principal;
use castor_saml::binding::{SamlMessageKind, redirect};
use castor_saml::message::AuthnRequest;
use castor_saml::namespace::{ASSERTION, PROTOCOL};
use castor_saml::xml::{CanonicalXml, Element};
use castor_user::User;

use super::fields::{
    PERSISTENT, TRANSIENT, exchange, exchange_xml, name_id, request, status_codes,
};
use super::fixture::{
    REDIRECT_SSO, SamlFixture, WIKI, extract_response, in_seconds, now, sp_metadata, url,
};
use crate::util::Browser;

const MAIL: &str = "urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress";
const POLICY: &str = r#", "attributeReleasePolicy": {"@class": "FederationAttributeReleasePolicy", "always": ["mail"]}"#;

fn attribute_names(response: &Element) -> Vec<&str> {
    let assertion = response.required_child(ASSERTION, "Assertion").unwrap();
    let statements = assertion.children(ASSERTION, "AttributeStatement");
    let all = statements.flat_map(Element::elements);
    all.filter_map(|attribute| attribute.attribute("Name"))
        .collect()
}

#[tokio::test]
async fn no_name_id_format_reveals_user_name_to_federation_sp() {
    let salted = |extra: &str| {
        format!(
            r#"{POLICY}, "usernameAttributeProvider": {{"@class": "AnonymousRegisteredServiceUsernameAttributeProvider",
            "persistentIdGenerator": {{"@class": "ShibbolethCompatiblePersistentIdGenerator", "salt": "0123456789abcdef"{extra}}}}}"#
        )
    };
    let with_format = |format: &str| AuthnRequest {
        name_id_format: Some(format.to_owned()),
        ..request()
    };
    let formats =
        format!("<NameIDFormat>{MAIL}</NameIDFormat><NameIDFormat>{PERSISTENT}</NameIDFormat>");
    for (fields, format, length) in [
        (POLICY.to_owned(), TRANSIENT, 33),
        (salted(r#", "attribute": "nobodyHasThis""#), TRANSIENT, 33),
        (salted(""), PERSISTENT, 28),
    ] {
        let fixture =
            SamlFixture::with_definition(&sp_metadata(WIKI, &formats), &fields, vec![]).await;
        for authn_request in [request(), with_format(PERSISTENT)] {
            let response = exchange(&fixture, &authn_request).await;
            let name = name_id(&response);
            assert_eq!(
                (name.attribute("Format"), name.text().unwrap().len()),
                (Some(format), length)
            );
            assert_eq!(
                attribute_names(&response),
                ["urn:oid:0.9.2342.19200300.100.1.3"]
            );
        }
        if format == PERSISTENT {
            let response = exchange(&fixture, &with_format(MAIL)).await;
            assert_eq!(
                status_codes(&response),
                ["Requester", "InvalidNameIDPolicy"]
            );
        }
    }
}

#[tokio::test]
async fn requester_id_applies_only_in_signed_request() {
    let policy = r#", "attributeReleasePolicy": {"@class": "AuthnRequestRequesterIdAttributeReleasePolicy",
        "requesterIdPattern": "lab\\.example", "allowedAttributes": ["mail"]}"#;
    let metadata = sp_metadata(WIKI, "").replace(" AuthnRequestsSigned=\"true\"", "");
    let fixture = SamlFixture::with_definition(&metadata, policy, vec![]).await;
    let on_behalf_of = |requester: &str| {
        let (instant, destination) = (in_seconds(0), url(REDIRECT_SSO));
        let head = [
            ("ID", "_r"),
            ("Version", "2.0"),
            ("IssueInstant", &*instant),
            ("Destination", &*destination),
        ];
        let xml = CanonicalXml::write(PROTOCOL, "AuthnRequest", head, |request| {
            request.leaf(ASSERTION, "Issuer", [], WIKI);
            request.element(PROTOCOL, "Scoping", [], |scoping| {
                scoping.leaf(PROTOCOL, "RequesterID", [], "https://proxy.example.org/");
                scoping.leaf(PROTOCOL, "RequesterID", [], requester);
            });
        });
        xml.into_text()
    };
    let (lab, mut browser) = (on_behalf_of("https://lab.example.org/"), Browser::new());
    assert_eq!(
        attribute_names(&exchange_xml(&fixture, &mut browser, &lab).await),
        ["mail"]
    );
    let other = exchange_xml(
        &fixture,
        &mut browser,
        &on_behalf_of("https://shop.example.org/"),
    )
    .await;
    assert!(attribute_names(&other).is_empty());
    let unsigned =
        redirect::build_url(REDIRECT_SSO, SamlMessageKind::Request, &lab, None, None).unwrap();
    assert!(
        attribute_names(&extract_response(
            &fixture.get(&mut browser, &unsigned).await
        ))
        .is_empty()
    );
}

#[tokio::test]
async fn request_selects_attributes_by_index() {
    let policy = r#", "attributeReleasePolicy": {"@class": "MetadataRequestedAttributesAttributeReleasePolicy"}"#;
    let sets = "<AttributeConsumingService index='1'><RequestedAttribute Name='mail'/></AttributeConsumingService>\
                <AttributeConsumingService index='2'><RequestedAttribute Name='memberOf'/></AttributeConsumingService>";
    let fixture = SamlFixture::with_definition(&sp_metadata(WIKI, sets), policy, vec![]).await;
    let (text, mut browser) = (request().write().into_text(), Browser::new());
    for (index, expected) in [
        ("2", "memberOf"),
        ("1", "mail"),
        ("", "mail"),
        ("9", "mail"),
    ] {
        let with_index = format!(" AttributeConsumingServiceIndex='{index}' ID=");
        let response =
            exchange_xml(&fixture, &mut browser, &text.replace(" ID=", &with_index)).await;
        assert_eq!(attribute_names(&response), [expected], "{index}");
    }
}

#[tokio::test]
async fn legacy_format_names_are_accepted() {
    let shibboleth_format = "urn:mace:shibboleth:1.0:nameIdentifier";
    let listed = format!("<NameIDFormat>{shibboleth_format}</NameIDFormat>");
    let fixture = SamlFixture::with_definition(&sp_metadata(WIKI, &listed), "", vec![]).await;
    for (requested, expected) in [
        ("", TRANSIENT),
        (shibboleth_format, TRANSIENT),
        (
            "urn:oasis:names:tc:SAML:1.1:nameid-format:Unspecified",
            TRANSIENT,
        ),
        ("urn:oasis:names:tc:SAML:1.0:assertion#emailAddress", MAIL),
        (
            " urn:oasis:names:tc:saml:2.0:nameid-format:emailaddress",
            MAIL,
        ),
    ] {
        let authn_request = AuthnRequest {
            name_id_format: Some(requested.to_owned()),
            ..request()
        };
        let response = exchange(&fixture, &authn_request).await;
        assert_eq!(
            name_id(&response).attribute("Format"),
            Some(expected),
            "{requested}"
        );
    }
}

#[tokio::test]
async fn saml2_email_format_is_served_or_refused_with_reason() {
    let opaque = format!(
        r#"{POLICY}, "usernameAttributeProvider": {{"@class": "AnonymousRegisteredServiceUsernameAttributeProvider",
        "persistentIdGenerator": {{"@class": "ShibbolethCompatiblePersistentIdGenerator", "salt": "0123456789abcdef"}}}}"#
    );
    let misspelled = MAIL.replace("1.1", "2.0");
    let authn_request = AuthnRequest {
        name_id_format: Some(misspelled.clone()),
        ..request()
    };
    for (listed, fields, expected) in [
        (MAIL, "", Ok(MAIL)),
        (PERSISTENT, "", Ok(MAIL)),
        (misspelled.as_str(), "", Ok(misspelled.as_str())),
        (TRANSIENT, "", Err("lists only the transient format")),
        (MAIL, &opaque, Err("allows only transient and persistent")),
    ] {
        let listed = format!("<NameIDFormat>{listed}</NameIDFormat>");
        let fixture =
            SamlFixture::with_definition(&sp_metadata(WIKI, &listed), fields, vec![]).await;
        let response = exchange(&fixture, &authn_request).await;
        match expected {
            Ok(format) => assert_eq!(name_id(&response).attribute("Format"), Some(format)),
            Err(cause) => assert!(
                format!("{:?}", fixture.cluster.audit_events(0)).contains(cause),
                "{cause}"
            ),
        }
    }
}

#[tokio::test]
async fn preview_warns_of_unencrypted_assertion() {
    let triple_des = "<EncryptionMethod Algorithm='http://www.w3.org/2001/04/xmlenc#tripledes-cbc'/></KeyDescriptor>";
    let metadata = sp_metadata(WIKI, "").replace("</KeyDescriptor>", triple_des);
    let fields = r#", "encryptAssertions": true, "encryptionOptional": true"#;
    let fixture = SamlFixture::with_definition(&metadata, fields, vec![]).await;
    let node = &fixture.cluster.nodes[0];
    let (config, service) = (node.sso.config.load(), node.sso.services.by_id(90).unwrap());
    let user = User::decode(Principal {
        id: "ada".to_owned(),
        attributes: Vec::new(),
    });
    let preview = node.saml.dry_run(&config, now(), &service, WIKI, &user);
    let warning = preview.unwrap().unwrap().warning.unwrap();
    assert!(
        warning.contains("unencrypted") && warning.contains("RSA-OAEP"),
        "{warning}"
    );
}

#[test]
fn console_has_message_for_every_rule() {
    for texts in [
        include_str!("../../../operators/templates/console/applications.en.toml"),
        include_str!("../../../operators/templates/console/applications.de.toml"),
    ] {
        for rule in ReleaseRule::ALL {
            assert!(
                texts.contains(&format!("\ndecided_{} = ", rule.name())),
                "{rule:?}"
            );
        }
    }
}
