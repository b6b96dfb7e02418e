//! Tests for the bindings: interoperability, round trips and invalid input.

use miniz_oxide::deflate::compress_to_vec;
use proptest::prelude::*;

use super::redirect::{build_url, decode};
use super::{BindingError, MAX_MESSAGE_BYTES, SamlMessageKind, percent_encode, post, soap};
use crate::namespace::PROTOCOL;
use crate::signature::{self, Sha1Policy};
use crate::testdata::{ec_credential, idp_credential, sample, sp_certificate};
use crate::xml::{self, CanonicalXml, XmlLimits, canonicalize};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

const RSA_QUERY: &str = sample!("query-rsa.txt");

fn verify(query: &str) -> Result<(), signature::XmlSignatureError> {
    let certificates = [sp_certificate(), ec_credential().certificate().clone()];
    decode(query)
        .unwrap()
        .signature
        .unwrap()
        .verify(&certificates, Sha1Policy::Deny)
}

#[test]
fn verifies_queries_from_other_implementations() {
    for query in [
        RSA_QUERY,
        sample!("query-ecdsa.txt"),
        sample!("query-ecdsa-der.txt"),
    ] {
        assert_eq!(verify(query), Ok(()));
        let decoded = decode(query).unwrap();
        assert_eq!(decoded.kind, SamlMessageKind::Request);
        assert_eq!(
            decoded.relay_state.as_deref(),
            Some("https://app.example.org/a b?c=d&e")
        );
        assert!(decoded.message.starts_with(b"<samlp:AuthnRequest "));
    }
}

#[test]
fn signature_covers_values_but_not_parameter_order() {
    let mut parts: Vec<&str> = RSA_QUERY.split('&').collect();
    parts.reverse();
    assert_eq!(verify(&parts.join("&")), Ok(()));
    assert_eq!(verify(&format!("{RSA_QUERY}&lang=de")), Ok(()));
    assert_eq!(
        verify(&RSA_QUERY.replace("c%3dd", "c%3de")),
        Err(signature::XmlSignatureError::Invalid)
    );
    assert_eq!(
        verify(&RSA_QUERY.replace("rsa-sha256", "hmac-sha256")),
        Err(signature::XmlSignatureError::UnsupportedAlgorithm)
    );
    let relay_state = parts.iter().find(|p| p.starts_with("RelayState")).unwrap();
    assert_eq!(
        verify(&RSA_QUERY.replace(&format!("&{relay_state}"), "")),
        Err(signature::XmlSignatureError::Invalid)
    );
}

#[test]
fn rejects_ambiguous_queries() {
    let query = "SAMLRequest=AAAA";
    for name in [
        "SAMLRequest",
        "RelayState",
        "SigAlg",
        "Signature",
        "SAMLEncoding",
    ] {
        assert_eq!(
            decode(&format!("{RSA_QUERY}&SAMLEncoding=&{name}=")),
            Err(BindingError::Repeated(name))
        );
    }
    assert_eq!(
        decode(&format!("{query}&SAMLReques%74=")),
        Err(BindingError::Repeated("SAMLRequest"))
    );
    assert_eq!(
        decode(&format!("{query}&SAMLResponse=")),
        Err(BindingError::Repeated("SAMLResponse"))
    );
    assert_eq!(
        decode(&format!("{query}&SigAlg=x")),
        Err(BindingError::IncompleteSignature)
    );
    assert_eq!(
        decode(&format!("{query}&Signature=x")),
        Err(BindingError::IncompleteSignature)
    );
    assert_eq!(
        decode(&format!("{query}&SAMLEncoding=x")),
        Err(BindingError::Encoding("SAMLEncoding"))
    );
    assert_eq!(decode("RelayState=x"), Err(BindingError::MissingMessage));
}

#[test]
fn rejects_oversized_messages() {
    let query = |length| {
        let compressed = compress_to_vec(&vec![b' '; length], 9);
        format!(
            "SAMLRequest={}",
            percent_encode(&STANDARD.encode(compressed))
        )
    };
    assert_eq!(
        decode(&query(MAX_MESSAGE_BYTES)).unwrap().message.len(),
        MAX_MESSAGE_BYTES
    );
    assert_eq!(
        decode(&query(MAX_MESSAGE_BYTES + 1)),
        Err(BindingError::TooLong)
    );
    assert_eq!(decode(&query(50_000_000)), Err(BindingError::TooLong));
    let text = STANDARD.encode(vec![b' '; MAX_MESSAGE_BYTES + 1]);
    assert_eq!(
        post::decode(SamlMessageKind::Request, &text, None),
        Err(BindingError::TooLong)
    );
    assert_eq!(
        post::decode(SamlMessageKind::Request, "", Some(&"x".repeat(2049))),
        Err(BindingError::RelayStateTooLong)
    );
    assert_eq!(
        post::decode(SamlMessageKind::Request, "?", None),
        Err(BindingError::Encoding("SAMLRequest"))
    );
}

#[test]
fn post_accepts_compressed_message_from_node_saml() {
    let text = b"\n<a/>".repeat(100);
    for payload in [text.clone(), compress_to_vec(&text, 6)] {
        let value = STANDARD.encode(payload);
        assert_eq!(
            post::decode(SamlMessageKind::Request, &value, None),
            Ok(text.clone())
        );
    }
    let bomb = STANDARD.encode(compress_to_vec(&vec![b'<'; MAX_MESSAGE_BYTES + 1], 6));
    let result = post::decode(SamlMessageKind::Request, &bomb, None);
    assert_eq!(result, Err(BindingError::TooLong));
}

#[test]
fn signed_url_round_trips() {
    for credential in [idp_credential(), ec_credential()] {
        let location = "https://app.example.org/slo?a=b";
        let url = build_url(
            location,
            SamlMessageKind::Response,
            "<x/>",
            Some("a+b c"),
            Some(&credential),
        )
        .unwrap();
        let query = url.strip_prefix("https://app.example.org/slo?").unwrap();
        let decoded = decode(query).unwrap();
        assert_eq!(decoded.message, b"<x/>");
        assert_eq!(decoded.relay_state.as_deref(), Some("a+b c"));
        let certificate = credential.certificate().clone();
        assert_eq!(
            decoded
                .signature
                .unwrap()
                .verify(&[certificate], Sha1Policy::Deny),
            Ok(())
        );
    }
}

#[test]
fn simple_sign_covers_message_and_relay_state() {
    let certificates = [idp_credential().certificate().clone()];
    let fields = post::signed_form_fields(
        SamlMessageKind::Request,
        "<x/>",
        Some("a+b &c"),
        &idp_credential(),
    )
    .unwrap();
    let value = |name: &str| {
        let field = fields.iter().find(|(other, _)| other == name);
        field.map(|(_, value)| value.as_str())
    };
    let signature = (value("SigAlg"), value("Signature"));
    for (message, relay_state, expected) in [
        ("<x/>", Some("a+b &c"), Ok(())),
        (
            "<y/>",
            Some("a+b &c"),
            Err(signature::XmlSignatureError::Invalid),
        ),
        (
            "<x/>",
            Some("a+b &d"),
            Err(signature::XmlSignatureError::Invalid),
        ),
        ("<x/>", None, Err(signature::XmlSignatureError::Invalid)),
    ] {
        let parse = post::parse_signature(
            SamlMessageKind::Request,
            message.as_bytes(),
            relay_state,
            signature.0,
            signature.1,
        );
        let verified = parse
            .unwrap()
            .unwrap()
            .verify(&certificates, Sha1Policy::Deny);
        assert_eq!(verified, expected, "{message} {relay_state:?}");
    }
    let parse = |algorithm, value| {
        post::parse_signature(SamlMessageKind::Request, b"<x/>", None, algorithm, value)
    };
    assert_eq!(parse(None, None), Ok(None));
    assert_eq!(
        parse(signature.0, None),
        Err(BindingError::IncompleteSignature)
    );
    assert_eq!(
        parse(signature.0, Some("?")),
        Err(BindingError::Encoding("Signature"))
    );
}

#[test]
fn envelope_needs_exactly_one_message() {
    let (head, tail) = (
        "<a:Envelope xmlns:a='http://schemas.xmlsoap.org/soap/envelope/'><a:Header/>",
        "</a:Envelope>",
    );
    let parse = |text: &str| {
        let envelope = xml::parse(text.as_bytes(), &XmlLimits::MESSAGE).unwrap();
        soap::extract_message(&envelope).map(|message| message.local_name().to_owned())
    };
    let with_body = |body: &str| parse(&format!("{head}{body}{tail}"));
    assert_eq!(with_body("<a:Body> <x/> </a:Body>"), Ok("x".to_owned()));
    for body in [
        "<a:Body><x/><y/></a:Body>",
        "<a:Body/>",
        "",
        "<Body><x/></Body>",
    ] {
        assert!(with_body(body).is_err(), "{body}");
    }
    assert!(parse("<Envelope><Body><x/></Body></Envelope>").is_err());

    let message = CanonicalXml::write(PROTOCOL, "Response", [], |_| {});
    let response = soap::ecp_response(&message, "https://app.example.org/ecp?a&b");
    let envelope = xml::parse(response.as_bytes(), &XmlLimits::MESSAGE).unwrap();
    assert_eq!(canonicalize(&envelope, &[], None), response);
    assert!(
        soap::extract_message(&envelope)
            .unwrap()
            .is(PROTOCOL, "Response")
    );
    let fault = soap::fault("<no>");
    assert!(
        fault.contains("<faultstring>&lt;no&gt;</faultstring>"),
        "{fault}"
    );
    assert_eq!(parse(&fault), Ok("Fault".to_owned()));
}

proptest! {
    #[test]
    fn decoding_never_panics(query in "(SAMLRequest|SAMLResponse|RelayState|SigAlg|Signature|=|&|%|\\+|\\PC){0,20}") {
        let _ = decode(&query);
        let _ = post::decode(SamlMessageKind::Response, &query, None);
    }

    #[test]
    fn messages_round_trip(message in "<\\PC*", relay_state in any::<Option<String>>()) {
        let relay_state = relay_state.as_deref();
        let url = build_url("https://a.example/", SamlMessageKind::Request, &message, relay_state, None).unwrap();
        let decoded = decode(url.split_once('?').unwrap().1).unwrap();
        prop_assert_eq!(&decoded.message, message.as_bytes());
        prop_assert_eq!(decoded.relay_state.as_deref(), relay_state);
        let fields = post::form_fields(SamlMessageKind::Request, &message, relay_state);
        prop_assert_eq!(post::decode(SamlMessageKind::Request, &fields[0].1, None).unwrap(), message.as_bytes());
        prop_assert_eq!(fields.get(1).map(|f| &*f.1), relay_state);
    }
}
