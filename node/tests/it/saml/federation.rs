//! What requests can change about the names and attributes that the services of a federation get.

use castor_api::decisions::Rule;
use castor_proto::ticket::Principal;
use castor_saml::binding::{Kind, redirect};
use castor_saml::message::AuthnRequest;
use castor_saml::namespace::{ASSERTION, PROTOCOL};
use castor_saml::xml::{Draft, Element};
use castor_user::User;

use super::application::{REDIRECT_SSO, Stage, WIKI, in_seconds, metadata, now, sent, url};
use super::fields::{PERSISTENT, TRANSIENT, answer_to, answered, name_id, refusal, request};
use crate::util::Browser;

const MAIL: &str = "urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress";
const POLICY: &str = r#", "attributeReleasePolicy": {"@class": "FederationAttributeReleasePolicy", "always": ["mail"]}"#;

fn attributes(response: &Element) -> Vec<&str> {
    let assertion = response.required(ASSERTION, "Assertion").unwrap();
    let statements = assertion.children(ASSERTION, "AttributeStatement");
    let all = statements.flat_map(Element::elements);
    all.filter_map(|one| one.attribute("Name")).collect()
}

#[tokio::test]
async fn no_format_gets_a_service_of_a_federation_the_user_name() {
    let salted = |more: &str| {
        format!(
            r#"{POLICY}, "usernameAttributeProvider": {{"@class": "AnonymousRegisteredServiceUsernameAttributeProvider",
            "persistentIdGenerator": {{"@class": "ShibbolethCompatiblePersistentIdGenerator", "salt": "0123456789abcdef"{more}}}}}"#
        )
    };
    let wanting = |format: &str| AuthnRequest {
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
        let stage = Stage::of(&metadata(WIKI, &formats), &fields, vec![]).await;
        for asked in [request(), wanting(PERSISTENT)] {
            let response = answer_to(&stage, &asked).await;
            let name = name_id(&response);
            assert_eq!(
                (name.attribute("Format"), name.text().unwrap().len()),
                (Some(format), length)
            );
            assert_eq!(attributes(&response), ["urn:oid:0.9.2342.19200300.100.1.3"]);
        }
        if format == PERSISTENT {
            let response = answer_to(&stage, &wanting(MAIL)).await;
            assert_eq!(refusal(&response), ["Requester", "InvalidNameIDPolicy"]);
        }
    }
}

#[tokio::test]
async fn a_requester_counts_only_in_a_signed_request() {
    let policy = r#", "attributeReleasePolicy": {"@class": "AuthnRequestRequesterIdAttributeReleasePolicy",
        "requesterIdPattern": "lab\\.example", "allowedAttributes": ["mail"]}"#;
    let metadata = metadata(WIKI, "").replace(" AuthnRequestsSigned=\"true\"", "");
    let stage = Stage::of(&metadata, policy, vec![]).await;
    let on_behalf_of = |requester: &str| {
        let (instant, to) = (in_seconds(0), url(REDIRECT_SSO));
        let head = [
            ("ID", "_r"),
            ("Version", "2.0"),
            ("IssueInstant", &*instant),
            ("Destination", &*to),
        ];
        let draft = Draft::write(PROTOCOL, "AuthnRequest", head, |request| {
            request.leaf(ASSERTION, "Issuer", [], WIKI);
            request.element(PROTOCOL, "Scoping", [], |scoping| {
                scoping.leaf(PROTOCOL, "RequesterID", [], "https://proxy.example.org/");
                scoping.leaf(PROTOCOL, "RequesterID", [], requester);
            });
        });
        draft.into_text()
    };
    let (lab, mut browser) = (on_behalf_of("https://lab.example.org/"), Browser::new());
    assert_eq!(
        attributes(&answered(&stage, &mut browser, &lab).await),
        ["mail"]
    );
    let other = answered(
        &stage,
        &mut browser,
        &on_behalf_of("https://shop.example.org/"),
    )
    .await;
    assert!(attributes(&other).is_empty());
    let unsigned = redirect::url(REDIRECT_SSO, Kind::Request, &lab, None, None).unwrap();
    assert!(attributes(&sent(&stage.get(&mut browser, &unsigned).await)).is_empty());
}

#[tokio::test]
async fn a_request_selects_its_attributes_by_index() {
    let policy = r#", "attributeReleasePolicy": {"@class": "MetadataRequestedAttributesAttributeReleasePolicy"}"#;
    let sets = "<AttributeConsumingService index='1'><RequestedAttribute Name='mail'/></AttributeConsumingService>\
                <AttributeConsumingService index='2'><RequestedAttribute Name='memberOf'/></AttributeConsumingService>";
    let stage = Stage::of(&metadata(WIKI, sets), policy, vec![]).await;
    let (text, mut browser) = (request().write().into_text(), Browser::new());
    for (index, expected) in [
        ("2", "memberOf"),
        ("1", "mail"),
        ("", "mail"),
        ("9", "mail"),
    ] {
        let with_index = format!(" AttributeConsumingServiceIndex='{index}' ID=");
        let response = answered(&stage, &mut browser, &text.replace(" ID=", &with_index)).await;
        assert_eq!(attributes(&response), [expected], "{index}");
    }
}

#[tokio::test]
async fn older_names_of_formats_are_understood() {
    let old = "urn:mace:shibboleth:1.0:nameIdentifier";
    let listed = format!("<NameIDFormat>{old}</NameIDFormat>");
    let stage = Stage::of(&metadata(WIKI, &listed), "", vec![]).await;
    for (wanted, expected) in [
        ("", TRANSIENT),
        (old, TRANSIENT),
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
        let asked = AuthnRequest {
            name_id_format: Some(wanted.to_owned()),
            ..request()
        };
        let response = answer_to(&stage, &asked).await;
        assert_eq!(
            name_id(&response).attribute("Format"),
            Some(expected),
            "{wanted}"
        );
    }
}

#[tokio::test]
async fn the_email_format_with_2_0_is_served_or_the_refusal_names_its_cause() {
    let opaque = format!(
        r#"{POLICY}, "usernameAttributeProvider": {{"@class": "AnonymousRegisteredServiceUsernameAttributeProvider",
        "persistentIdGenerator": {{"@class": "ShibbolethCompatiblePersistentIdGenerator", "salt": "0123456789abcdef"}}}}"#
    );
    let misspelled = MAIL.replace("1.1", "2.0");
    let asked = AuthnRequest {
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
        let stage = Stage::of(&metadata(WIKI, &listed), fields, vec![]).await;
        let response = answer_to(&stage, &asked).await;
        match expected {
            Ok(format) => assert_eq!(name_id(&response).attribute("Format"), Some(format)),
            Err(cause) => assert!(
                format!("{:?}", stage.cluster.audit(0)).contains(cause),
                "{cause}"
            ),
        }
    }
}

#[tokio::test]
async fn a_trial_warns_of_an_unencrypted_assertion() {
    let old = "<EncryptionMethod Algorithm='http://www.w3.org/2001/04/xmlenc#tripledes-cbc'/></KeyDescriptor>";
    let metadata = metadata(WIKI, "").replace("</KeyDescriptor>", old);
    let fields = r#", "encryptAssertions": true, "encryptionOptional": true"#;
    let stage = Stage::of(&metadata, fields, vec![]).await;
    let node = &stage.cluster.nodes[0];
    let (config, service) = (node.sso.config.load(), node.sso.services.by_id(90).unwrap());
    let user = User::decode(Principal {
        id: "ada".to_owned(),
        attributes: Vec::new(),
    });
    let trial = node.saml.try_visit(&config, now(), &service, WIKI, &user);
    let warning = trial.unwrap().unwrap().warning.unwrap();
    assert!(
        warning.contains("unencrypted") && warning.contains("RSA-OAEP"),
        "{warning}"
    );
}

#[test]
fn the_console_has_words_for_every_rule() {
    for texts in [
        include_str!("../../../operators/templates/console/applications.en.toml"),
        include_str!("../../../operators/templates/console/applications.de.toml"),
    ] {
        for rule in Rule::ALL {
            assert!(
                texts.contains(&format!("\ndecided_{} = ", rule.name())),
                "{rule:?}"
            );
        }
    }
}
