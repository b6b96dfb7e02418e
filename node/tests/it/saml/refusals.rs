//! Requests for a sign-in that nobody may be able to use against people.

use std::io::ErrorKind;
use std::net::TcpListener;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_saml::binding::Kind;

use super::application::{
    CONSUMER, POST_SSO, REDIRECT_SSO, SentBy, Stage, WIKI, foreign_key, in_seconds, own_key,
    posted, redirected, request, request_from, request_with, signed, url,
};
use super::fields;
use crate::util::Browser;
use crate::util::operators::Who;
use crate::util::scene::encode;

/// A redirect with the signature of the application.
fn own(text: &str) -> SentBy {
    SentBy::Url(redirected(REDIRECT_SSO, text, None, &own_key()))
}

/// The same for a request with other attributes.
fn with(changes: &[(&str, &str)]) -> SentBy {
    let at = url(REDIRECT_SSO);
    let changes: Vec<_> = [("Destination", at.as_str())]
        .into_iter()
        .filter(|(name, _)| !changes.iter().any(|(other, _)| other == name))
        .chain(changes.iter().copied())
        .collect();
    own(request_with(&changes).text())
}

#[tokio::test]
async fn nobody_else_can_write_a_request_of_an_application() {
    let stage = Stage::start("").await;
    let text = request(REDIRECT_SSO).into_text();
    let unsigned = |text: &str| {
        let url =
            castor_saml::binding::redirect::url(REDIRECT_SSO, Kind::Request, text, None, None);
        SentBy::Url(url.unwrap())
    };
    let foreign = redirected(REDIRECT_SSO, &text, None, &foreign_key());
    let good = redirected(REDIRECT_SSO, &text, Some("here"), &own_key());
    let other = redirected(REDIRECT_SSO, &text.replace("_r1", "_r2"), None, &own_key());
    let message = |url: &str| url.split('&').next().unwrap().to_owned();
    let (query, other) = (message(&good), message(&other));
    let unknown = request_from("https://unknown.example.edu/saml", &[]);
    let changed = signed(request(POST_SSO), &own_key()).replace(" ID=", " IsPassive=\"true\" ID=");
    let cases = [
        ("unsigned", unsigned(&text)),
        ("unsigned form", posted(POST_SSO, request(POST_SSO).text())),
        ("foreign key", SentBy::Url(foreign)),
        (
            "foreign key in a form",
            posted(POST_SSO, &signed(request(POST_SSO), &foreign_key())),
        ),
        ("another message", SentBy::Url(good.replace(&query, &other))),
        (
            "another relay state",
            SentBy::Url(good.replace("=here", "=there")),
        ),
        (
            "two messages",
            SentBy::Url(format!("{good}&{}", other.split('?').nth(1).unwrap())),
        ),
        (
            "a weak algorithm",
            SentBy::Url(good.replace("rsa-sha256", "rsa-sha1")),
        ),
        ("no algorithm", SentBy::Url(good.replace("SigAlg=", "x="))),
        (
            "half a signature",
            SentBy::Url(good.replace("Signature=", "x=")),
        ),
        ("changed form", posted(POST_SSO, &changed)),
        ("unknown application", own(unknown.text())),
        (
            "a comment in the issuer",
            own(&text.replace(WIKI, &format!("{WIKI}<!-- -->.evil.example"))),
        ),
    ];
    for (name, asked) in cases {
        stage.refuses(name, asked).await;
    }
}

#[tokio::test]
async fn each_cause_has_its_own_reason() {
    let stage = Stage::start("").await;
    let text = request(REDIRECT_SSO).into_text();
    let elsewhere = (
        "AssertionConsumerServiceURL",
        "https://wiki.example.edu/old",
    );
    let cases = [
        (
            "saml_not_signed",
            posted(POST_SSO, request(POST_SSO).text()),
        ),
        (
            "saml_other_key",
            SentBy::Url(redirected(REDIRECT_SSO, &text, None, &foreign_key())),
        ),
        ("saml_other_address", with(&[elsewhere])),
        (
            "not_from_application",
            posted(
                POST_SSO,
                &signed(request(POST_SSO), &own_key()).replace(" ID=", " IsPassive=\"true\" ID="),
            ),
        ),
    ];
    let operators = &stage.cluster.nodes[0].operators;
    for (reason, asked) in cases {
        stage.refuses(reason, asked).await;
        let path = "/admin/v1/refusals?limit=1";
        let (_, said) = operators.ask_at(Who::Socket, "GET", path, "").await;
        assert!(
            said.contains(&format!("\"reason\":\"{reason}\"")),
            "{reason}: {said}"
        );
    }
}

#[tokio::test]
async fn every_refusal_is_found_by_its_application_with_what_was_wrong() {
    let stage = Stage::start("").await;
    let mut odd = fields::request();
    odd.name_id_format = Some("urn:example:odd".to_owned());
    let mut other_way = fields::request();
    other_way.protocol_binding = Some("urn:example:pigeon".to_owned());
    let long = redirected(
        REDIRECT_SSO,
        request(REDIRECT_SSO).text(),
        Some(&"x".repeat(3_000)),
        &own_key(),
    );
    let cases = [
        (
            with(&[("IssueInstant", "yesterday")]),
            "IssueInstant has a value that SAML does not allow",
        ),
        (own(odd.write().text()), "urn:example:odd"),
        (
            own(other_way.write().text()),
            "binding other than HTTP-POST",
        ),
        (SentBy::Url(long), "RelayState is longer"),
        (
            own(&request(REDIRECT_SSO)
                .text()
                .replace("</saml2:Issuer>", "</saml2:Issuer><?x y?>")),
            "processing instruction",
        ),
    ];
    let operators = &stage.cluster.nodes[0].operators;
    for (asked, part) in cases {
        let SentBy::Url(url) = asked else {
            panic!("a redirect")
        };
        stage.get(&mut Browser::new(), &url).await;
        // It waits for what is being written.
        assert!(!stage.cluster.audit(0).is_empty());
        let path = "/admin/v1/refusals?limit=1&application=wiki.example.edu";
        let (_, said) = operators.ask_at(Who::Socket, "GET", path, "").await;
        assert!(said.contains(part), "{part}: {said}");
    }
}

#[tokio::test]
async fn responses_go_only_where_the_metadata_says() {
    let stage = Stage::start("").await;
    for consumer in [
        "https://evil.example/acs",
        "https://wiki.example.edu.evil.example/saml/acs",
        "https://wiki.example.edu@evil.example/saml/acs",
        "https://wiki.example.edu/saml/acs/../../evil.example",
        "https://wiki.example.edu/saml/acs?evil.example",
        "javascript:alert(1)//evil.example",
    ] {
        stage
            .refuses(consumer, with(&[("AssertionConsumerServiceURL", consumer)]))
            .await;
        let unsolicited = "/cas/idp/profile/SAML2/Unsolicited/SSO?providerId=";
        let path = format!("{unsolicited}{}&shire={}", encode(WIKI), encode(consumer));
        stage.refuses(consumer, SentBy::Url(path)).await;
    }
    let index = [
        ("AssertionConsumerServiceURL", ""),
        ("AssertionConsumerServiceIndex", "9"),
    ];
    stage.refuses("an unknown index", with(&index)).await;
    let unsolicited = "/cas/idp/profile/SAML2/Unsolicited/SSO";
    let provider = encode(WIKI);
    for query in [
        String::new(),
        format!("?shire={}", encode(CONSUMER)),
        "?providerId=https%3A%2F%2Fevil.example".to_owned(),
        format!("?providerId={provider}&providerId={provider}"),
        format!("?providerId={provider}&target={}", "x".repeat(3_000)),
    ] {
        stage
            .refuses(&query, SentBy::Url(format!("{unsolicited}{query}")))
            .await;
    }
}

#[tokio::test]
async fn requests_for_others_or_of_other_times_are_refused() {
    let stage = Stage::start("").await;
    let (old, soon) = (in_seconds(-400), in_seconds(200));
    let idp = url("/cas/idp");
    for change in [
        ("Destination", ""),
        (
            "Destination",
            "https://evil.example/cas/idp/profile/SAML2/Redirect/SSO",
        ),
        ("Destination", &idp),
        ("IssueInstant", &old),
        ("IssueInstant", &soon),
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
        stage.refuses(&format!("{change:?}"), with(&[change])).await;
    }
}

#[tokio::test]
async fn a_signature_counts_for_the_message_that_it_is_in() {
    let stage = Stage::start("").await;
    let good = signed(request(POST_SSO), &own_key());
    let (head, rest) = good.split_once("<ds:Signature").unwrap();
    let (inside, tail) = rest.split_once("</ds:Signature>").unwrap();
    let signature = format!("<ds:Signature{inside}</ds:Signature>");
    let bare = format!("{head}{tail}");
    let evil = bare
        .replace("_r1", "_r2")
        .replace(CONSUMER, "https://evil.example/acs");
    let evil_around = |inside: &str| {
        evil.replace(
            "</saml2p:AuthnRequest>",
            &format!("{inside}</saml2p:AuthnRequest>"),
        )
    };
    let with_object = |object: &str| {
        let held = format!("<ds:Object>{object}</ds:Object></ds:Signature>");
        signature.replace("</ds:Signature>", &held)
    };
    let extensions = |inside: &str| format!("<saml2p:Extensions>{inside}</saml2p:Extensions>");
    let reference = |uri: &str| good.replace("URI=\"#_r1\"", &format!("URI=\"{uri}\""));
    let enveloped = "http://www.w3.org/2000/09/xmldsig#enveloped-signature";
    let transform = |name: &str| good.replace(enveloped, name);
    let (before, after) = good.split_once("<ds:Reference").unwrap();
    let (one, after) = after.split_once("</ds:Reference>").unwrap();
    let many = format!("<ds:Reference{one}</ds:Reference>").repeat(500);
    for (name, text) in [
        ("the signed one inside", evil_around(&good)),
        (
            "the signed one in extensions",
            evil_around(&extensions(&good)),
        ),
        (
            "the signature moved out",
            evil_around(&format!("{signature}{bare}")),
        ),
        (
            "the signed one in the signature",
            evil_around(&with_object(&bare)),
        ),
        ("the signature around nothing", evil_around(&signature)),
        (
            "the same id twice",
            evil_around(&extensions(&good)).replace("_r2", "_r1"),
        ),
        (
            "two signatures",
            good.replace(&signature, &signature.repeat(2)),
        ),
        ("everything", reference("")),
        ("a file", reference("file:///etc/passwd")),
        ("a relative file", reference("dev/zero")),
        ("another host", reference("http://evil.example/")),
        (
            "a program",
            transform("http://www.w3.org/TR/1999/REC-xslt-19991116"),
        ),
        (
            "a path",
            transform("http://www.w3.org/TR/1999/REC-xpath-19991116"),
        ),
        ("many references", format!("{before}{many}{after}")),
    ] {
        stage.refuses(name, posted(POST_SSO, &text)).await;
    }
}

#[tokio::test]
async fn no_message_takes_much_time_or_memory() {
    let stage = Stage::start("").await;
    let good = request(POST_SSO).into_text();
    let doctype = |inside: &str| format!("<!DOCTYPE x [{inside}]>{}", good.replace(WIKI, "&a;"));
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let address = format!("http://{}/", server.local_addr().unwrap());
    let include = "<xi:include xmlns:xi=\"http://www.w3.org/2001/XInclude\" parse=\"text\"";
    let laughs = "<!ENTITY b \"ha\"><!ENTITY a \"&b;&b;&b;&b;&b;&b;&b;&b;\">";
    let attributes: String = (0..1_500).map(|n| format!(" a{n}=\"\"")).collect();
    let namespaces: String = (0..1_000)
        .map(|n| format!(" xmlns:a{n}=\"u{n}\""))
        .collect();
    let tag = "<saml2p:AuthnRequest";
    let texts = [
        ("a doctype", doctype("")),
        ("an entity", doctype("<!ENTITY a \"x\">")),
        (
            "a file",
            doctype("<!ENTITY a SYSTEM \"file:///etc/passwd\">"),
        ),
        (
            "an address",
            doctype(&format!("<!ENTITY % a SYSTEM \"{address}\"> %a;")),
        ),
        (
            "an entity with an address",
            doctype(&format!("<!ENTITY a SYSTEM \"{address}\">")),
        ),
        (
            "a definition elsewhere",
            format!("<!DOCTYPE x SYSTEM \"{address}\">{good}"),
        ),
        (
            "an inclusion",
            good.replace(WIKI, &format!("{include} href=\"{address}\"/>")),
        ),
        ("laughs", doctype(laughs)),
        ("depth", "<a>".repeat(8_000)),
        (
            "attributes",
            good.replace(tag, &format!("{tag}{attributes}")),
        ),
        (
            "namespaces",
            good.replace(tag, &format!("{tag}{namespaces}")),
        ),
        ("elements", format!("<a>{}</a>", "<b/>".repeat(8_000))),
        ("nothing", String::new()),
        ("junk", "junk".to_owned()),
        ("a zero", good.replace(WIKI, "\0")),
        ("an instruction", good.replace(WIKI, "<?php x?>")),
        (
            "another message",
            "<a xmlns=\"urn:oasis:names:tc:SAML:2.0:protocol\"/>".to_owned(),
        ),
    ];
    for (name, text) in texts {
        stage.refuses(name, posted(POST_SSO, &text)).await;
        stage.refuses(name, own(&text)).await;
    }
    let called = server.accept().map_err(|error| error.kind());
    assert_eq!(
        called.err(),
        Some(ErrorKind::WouldBlock),
        "a message made the node call"
    );
    stage.refuses("a bomb", own(&" ".repeat(1 << 20))).await;
    let wide: Vec<u8> = good.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let form = |name: &str, value: String| SentBy::Form(POST_SSO, vec![(name.to_owned(), value)]);
    let cases = [
        ("UTF-16", form("SAMLRequest", STANDARD.encode(wide))),
        ("no base64", form("SAMLRequest", "%%%".to_owned())),
        ("a response", form("SAMLResponse", STANDARD.encode(&good))),
        ("no message", form("x", String::new())),
        ("too much", form("SAMLRequest", "A".repeat(300_000))),
        ("no query", SentBy::Url(REDIRECT_SSO.to_owned())),
    ];
    for (name, asked) in cases {
        stage.refuses(name, asked).await;
    }
    let state = "x".repeat(30_000);
    let text = request(REDIRECT_SSO).into_text();
    let long = redirected(REDIRECT_SSO, &text, Some(&state), &own_key());
    stage.refuses("a long relay state", SentBy::Url(long)).await;
}
