//! Tests that forged, misdirected and malformed authentication requests are rejected.

use std::io::ErrorKind;
use std::net::TcpListener;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_saml::binding::SamlMessageKind;

use super::fields;
use super::fixture::{
    ACS_URL, EncodedMessage, POST_SSO, REDIRECT_SSO, SamlFixture, WIKI, encode_post,
    encode_redirect, in_seconds, request, request_from, request_with, sign_xml, sp_key,
    untrusted_key, url,
};
use crate::util::Browser;
use crate::util::cas_fixture::encode;
use crate::util::operators::AdminCaller;

/// Encodes `text` as a redirect that is signed by the SP.
fn signed_redirect(text: &str) -> EncodedMessage {
    EncodedMessage::Redirect(encode_redirect(REDIRECT_SSO, text, None, &sp_key()))
}

/// Builds a signed redirect for a request with modified attributes.
fn signed_redirect_with(changes: &[(&str, &str)]) -> EncodedMessage {
    let destination = url(REDIRECT_SSO);
    let changes: Vec<_> = [("Destination", destination.as_str())]
        .into_iter()
        .filter(|(name, _)| !changes.iter().any(|(other, _)| other == name))
        .chain(changes.iter().copied())
        .collect();
    signed_redirect(request_with(&changes).text())
}

#[tokio::test]
async fn forged_requests_are_rejected() {
    let fixture = SamlFixture::start("").await;
    let text = request(REDIRECT_SSO).into_text();
    let unsigned = |text: &str| {
        let url = castor_saml::binding::redirect::build_url(
            REDIRECT_SSO,
            SamlMessageKind::Request,
            text,
            None,
            None,
        );
        EncodedMessage::Redirect(url.unwrap())
    };
    let foreign = encode_redirect(REDIRECT_SSO, &text, None, &untrusted_key());
    let valid = encode_redirect(REDIRECT_SSO, &text, Some("here"), &sp_key());
    let other = encode_redirect(REDIRECT_SSO, &text.replace("_r1", "_r2"), None, &sp_key());
    let message = |url: &str| url.split('&').next().unwrap().to_owned();
    let (query, other) = (message(&valid), message(&other));
    let unknown = request_from("https://unknown.example.edu/saml", &[]);
    let tampered =
        sign_xml(request(POST_SSO), &sp_key()).replace(" ID=", " IsPassive=\"true\" ID=");
    let cases = [
        ("unsigned", unsigned(&text)),
        (
            "unsigned form",
            encode_post(POST_SSO, request(POST_SSO).text()),
        ),
        ("foreign key", EncodedMessage::Redirect(foreign)),
        (
            "foreign key in a form",
            encode_post(POST_SSO, &sign_xml(request(POST_SSO), &untrusted_key())),
        ),
        (
            "another message",
            EncodedMessage::Redirect(valid.replace(&query, &other)),
        ),
        (
            "another relay state",
            EncodedMessage::Redirect(valid.replace("=here", "=there")),
        ),
        (
            "two messages",
            EncodedMessage::Redirect(format!("{valid}&{}", other.split('?').nth(1).unwrap())),
        ),
        (
            "a weak algorithm",
            EncodedMessage::Redirect(valid.replace("rsa-sha256", "rsa-sha1")),
        ),
        (
            "no algorithm",
            EncodedMessage::Redirect(valid.replace("SigAlg=", "x=")),
        ),
        (
            "SigAlg without Signature",
            EncodedMessage::Redirect(valid.replace("Signature=", "x=")),
        ),
        ("tampered form", encode_post(POST_SSO, &tampered)),
        ("unknown SP", signed_redirect(unknown.text())),
        (
            "a comment in the issuer",
            signed_redirect(&text.replace(WIKI, &format!("{WIKI}<!-- -->.evil.example"))),
        ),
    ];
    for (name, encoded) in cases {
        fixture.assert_rejected(name, encoded).await;
    }
}

#[tokio::test]
async fn each_cause_has_its_own_reason() {
    let fixture = SamlFixture::start("").await;
    let text = request(REDIRECT_SSO).into_text();
    let wrong_acs = (
        "AssertionConsumerServiceURL",
        "https://wiki.example.edu/old",
    );
    let cases = [
        (
            "saml_not_signed",
            encode_post(POST_SSO, request(POST_SSO).text()),
        ),
        (
            "saml_other_key",
            EncodedMessage::Redirect(encode_redirect(REDIRECT_SSO, &text, None, &untrusted_key())),
        ),
        ("saml_other_address", signed_redirect_with(&[wrong_acs])),
        (
            "not_from_application",
            encode_post(
                POST_SSO,
                &sign_xml(request(POST_SSO), &sp_key()).replace(" ID=", " IsPassive=\"true\" ID="),
            ),
        ),
    ];
    let operators = &fixture.cluster.nodes[0].operators;
    for (reason, encoded) in cases {
        fixture.assert_rejected(reason, encoded).await;
        let path = "/admin/v1/refusals?limit=1";
        let (_, refusals) = operators
            .request(AdminCaller::Socket, "GET", path, "")
            .await;
        assert!(
            refusals.contains(&format!("\"reason\":\"{reason}\"")),
            "{reason}: {refusals}"
        );
    }
}

#[tokio::test]
async fn refusal_details_are_searchable_by_sp() {
    let fixture = SamlFixture::start("").await;
    let mut unknown_format = fields::request();
    unknown_format.name_id_format = Some("urn:example:odd".to_owned());
    let mut unknown_binding = fields::request();
    unknown_binding.protocol_binding = Some("urn:example:pigeon".to_owned());
    let long = encode_redirect(
        REDIRECT_SSO,
        request(REDIRECT_SSO).text(),
        Some(&"x".repeat(3_000)),
        &sp_key(),
    );
    let cases = [
        (
            signed_redirect_with(&[("IssueInstant", "yesterday")]),
            "IssueInstant has a value that SAML does not allow",
        ),
        (
            signed_redirect(unknown_format.write().text()),
            "urn:example:odd",
        ),
        (
            signed_redirect(unknown_binding.write().text()),
            "binding other than HTTP-POST",
        ),
        (EncodedMessage::Redirect(long), "RelayState is longer"),
        (
            signed_redirect(
                &request(REDIRECT_SSO)
                    .text()
                    .replace("</saml2:Issuer>", "</saml2:Issuer><?x y?>"),
            ),
            "processing instruction",
        ),
    ];
    let operators = &fixture.cluster.nodes[0].operators;
    for (encoded, part) in cases {
        let EncodedMessage::Redirect(url) = encoded else {
            panic!("expected a redirect")
        };
        fixture.get(&mut Browser::new(), &url).await;
        // Wait until the audit events are written.
        assert!(!fixture.cluster.audit_events(0).is_empty());
        let path = "/admin/v1/refusals?limit=1&application=wiki.example.edu";
        let (_, refusals) = operators
            .request(AdminCaller::Socket, "GET", path, "")
            .await;
        assert!(refusals.contains(part), "{part}: {refusals}");
    }
}

#[tokio::test]
async fn acs_url_must_be_in_metadata() {
    let fixture = SamlFixture::start("").await;
    for acs_url in [
        "https://evil.example/acs",
        "https://wiki.example.edu.evil.example/saml/acs",
        "https://wiki.example.edu@evil.example/saml/acs",
        "https://wiki.example.edu/saml/acs/../../evil.example",
        "https://wiki.example.edu/saml/acs?evil.example",
        "javascript:alert(1)//evil.example",
    ] {
        fixture
            .assert_rejected(
                acs_url,
                signed_redirect_with(&[("AssertionConsumerServiceURL", acs_url)]),
            )
            .await;
        let unsolicited = "/cas/idp/profile/SAML2/Unsolicited/SSO?providerId=";
        let path = format!("{unsolicited}{}&shire={}", encode(WIKI), encode(acs_url));
        fixture
            .assert_rejected(acs_url, EncodedMessage::Redirect(path))
            .await;
    }
    let index = [
        ("AssertionConsumerServiceURL", ""),
        ("AssertionConsumerServiceIndex", "9"),
    ];
    fixture
        .assert_rejected("an unknown index", signed_redirect_with(&index))
        .await;
    let unsolicited = "/cas/idp/profile/SAML2/Unsolicited/SSO";
    let provider = encode(WIKI);
    for query in [
        String::new(),
        format!("?shire={}", encode(ACS_URL)),
        "?providerId=https%3A%2F%2Fevil.example".to_owned(),
        format!("?providerId={provider}&providerId={provider}"),
        format!("?providerId={provider}&target={}", "x".repeat(3_000)),
    ] {
        fixture
            .assert_rejected(
                &query,
                EncodedMessage::Redirect(format!("{unsolicited}{query}")),
            )
            .await;
    }
}

#[tokio::test]
async fn wrong_destination_time_or_syntax_is_rejected() {
    let fixture = SamlFixture::start("").await;
    let (old, future) = (in_seconds(-400), in_seconds(200));
    let idp = url("/cas/idp");
    for change in [
        ("Destination", ""),
        (
            "Destination",
            "https://evil.example/cas/idp/profile/SAML2/Redirect/SSO",
        ),
        ("Destination", &idp),
        ("IssueInstant", &old),
        ("IssueInstant", &future),
        ("IssueInstant", "yesterday"),
        ("IssueInstant", ""),
        ("Version", "two"),
        ("Version", ""),
        ("ID", ""),
        ("ID", "\"><script>alert(1)</script>"),
        ("ID", "1 2"),
        ("ForceAuthn", "perhaps"),
        ("AssertionConsumerServiceIndex", "-1"),
    ] {
        fixture
            .assert_rejected(&format!("{change:?}"), signed_redirect_with(&[change]))
            .await;
    }
}

#[tokio::test]
async fn signature_wrapping_is_rejected() {
    let fixture = SamlFixture::start("").await;
    let valid = sign_xml(request(POST_SSO), &sp_key());
    let (head, rest) = valid.split_once("<ds:Signature").unwrap();
    let (inside, tail) = rest.split_once("</ds:Signature>").unwrap();
    let signature = format!("<ds:Signature{inside}</ds:Signature>");
    let bare = format!("{head}{tail}");
    let forged = bare
        .replace("_r1", "_r2")
        .replace(ACS_URL, "https://evil.example/acs");
    let wrap_in_forged = |inside: &str| {
        forged.replace(
            "</saml2p:AuthnRequest>",
            &format!("{inside}</saml2p:AuthnRequest>"),
        )
    };
    let with_object = |object: &str| {
        let element = format!("<ds:Object>{object}</ds:Object></ds:Signature>");
        signature.replace("</ds:Signature>", &element)
    };
    let extensions = |inside: &str| format!("<saml2p:Extensions>{inside}</saml2p:Extensions>");
    let reference = |uri: &str| valid.replace("URI=\"#_r1\"", &format!("URI=\"{uri}\""));
    let enveloped = "http://www.w3.org/2000/09/xmldsig#enveloped-signature";
    let transform = |name: &str| valid.replace(enveloped, name);
    let (before, after) = valid.split_once("<ds:Reference").unwrap();
    let (reference_body, after) = after.split_once("</ds:Reference>").unwrap();
    let many = format!("<ds:Reference{reference_body}</ds:Reference>").repeat(500);
    for (name, text) in [
        (
            "signed request nested in a forged one",
            wrap_in_forged(&valid),
        ),
        (
            "signed request in Extensions",
            wrap_in_forged(&extensions(&valid)),
        ),
        (
            "signature moved to the forged request",
            wrap_in_forged(&format!("{signature}{bare}")),
        ),
        (
            "signed request in ds:Object",
            wrap_in_forged(&with_object(&bare)),
        ),
        (
            "signature without the signed request",
            wrap_in_forged(&signature),
        ),
        (
            "the same id twice",
            wrap_in_forged(&extensions(&valid)).replace("_r2", "_r1"),
        ),
        (
            "two signatures",
            valid.replace(&signature, &signature.repeat(2)),
        ),
        ("empty reference URI", reference("")),
        ("a file URI", reference("file:///etc/passwd")),
        ("a relative file", reference("dev/zero")),
        ("another host", reference("http://evil.example/")),
        (
            "XSLT transform",
            transform("http://www.w3.org/TR/1999/REC-xslt-19991116"),
        ),
        (
            "XPath transform",
            transform("http://www.w3.org/TR/1999/REC-xpath-19991116"),
        ),
        ("many references", format!("{before}{many}{after}")),
    ] {
        fixture
            .assert_rejected(name, encode_post(POST_SSO, &text))
            .await;
    }
}

#[tokio::test]
async fn hostile_xml_is_rejected_cheaply() {
    let fixture = SamlFixture::start("").await;
    let valid = request(POST_SSO).into_text();
    let doctype = |inside: &str| format!("<!DOCTYPE x [{inside}]>{}", valid.replace(WIKI, "&a;"));
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let address = format!("http://{}/", server.local_addr().unwrap());
    let include = "<xi:include xmlns:xi=\"http://www.w3.org/2001/XInclude\" parse=\"text\"";
    let billion_laughs = "<!ENTITY b \"ha\"><!ENTITY a \"&b;&b;&b;&b;&b;&b;&b;&b;\">";
    let attributes: String = (0..1_500).map(|n| format!(" a{n}=\"\"")).collect();
    let namespaces: String = (0..1_000)
        .map(|n| format!(" xmlns:a{n}=\"u{n}\""))
        .collect();
    let tag = "<saml2p:AuthnRequest";
    let texts = [
        ("a doctype", doctype("")),
        ("an entity", doctype("<!ENTITY a \"x\">")),
        (
            "a file URI",
            doctype("<!ENTITY a SYSTEM \"file:///etc/passwd\">"),
        ),
        (
            "an external parameter entity",
            doctype(&format!("<!ENTITY % a SYSTEM \"{address}\"> %a;")),
        ),
        (
            "an external entity",
            doctype(&format!("<!ENTITY a SYSTEM \"{address}\">")),
        ),
        (
            "an external DTD",
            format!("<!DOCTYPE x SYSTEM \"{address}\">{valid}"),
        ),
        (
            "XInclude",
            valid.replace(WIKI, &format!("{include} href=\"{address}\"/>")),
        ),
        ("billion laughs", doctype(billion_laughs)),
        ("depth", "<a>".repeat(8_000)),
        (
            "attributes",
            valid.replace(tag, &format!("{tag}{attributes}")),
        ),
        (
            "namespaces",
            valid.replace(tag, &format!("{tag}{namespaces}")),
        ),
        ("elements", format!("<a>{}</a>", "<b/>".repeat(8_000))),
        ("empty", String::new()),
        ("junk", "junk".to_owned()),
        ("a NUL character", valid.replace(WIKI, "\0")),
        ("a processing instruction", valid.replace(WIKI, "<?php x?>")),
        (
            "another message",
            "<a xmlns=\"urn:oasis:names:tc:SAML:2.0:protocol\"/>".to_owned(),
        ),
    ];
    for (name, text) in texts {
        fixture
            .assert_rejected(name, encode_post(POST_SSO, &text))
            .await;
        fixture.assert_rejected(name, signed_redirect(&text)).await;
    }
    let connection = server.accept().map_err(|error| error.kind());
    assert_eq!(
        connection.err(),
        Some(ErrorKind::WouldBlock),
        "the XML parser fetched an external resource"
    );
    fixture
        .assert_rejected(
            "a decompression bomb",
            signed_redirect(&" ".repeat(1 << 20)),
        )
        .await;
    let utf16: Vec<u8> = valid.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let form =
        |name: &str, value: String| EncodedMessage::Post(POST_SSO, vec![(name.to_owned(), value)]);
    let cases = [
        ("UTF-16", form("SAMLRequest", STANDARD.encode(utf16))),
        ("no base64", form("SAMLRequest", "%%%".to_owned())),
        ("a response", form("SAMLResponse", STANDARD.encode(&valid))),
        ("no message", form("x", String::new())),
        ("oversized", form("SAMLRequest", "A".repeat(300_000))),
        (
            "no query",
            EncodedMessage::Redirect(REDIRECT_SSO.to_owned()),
        ),
    ];
    for (name, encoded) in cases {
        fixture.assert_rejected(name, encoded).await;
    }
    let state = "x".repeat(30_000);
    let text = request(REDIRECT_SSO).into_text();
    let long = encode_redirect(REDIRECT_SSO, &text, Some(&state), &sp_key());
    fixture
        .assert_rejected("a long relay state", EncodedMessage::Redirect(long))
        .await;
}
