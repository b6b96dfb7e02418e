//! Tests with genuine and tampered responses.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::encryption::AssertionCipher;
use crate::message::{LogoutRequest, SamlStatusDetail};
use crate::signature::XmlSignatureError::{DigestMismatch, Invalid, Malformed, Unsigned};
use crate::testdata::{
    ec_credential, encrypt_text, idp_credential, sample, sign_element, sp_certificate,
    sp_credential,
};
use crate::xml::{XmlLimits, parse};

const UNSIGNED: &str = sample!("response.xml");
/// The assertion was signed by xmlsec1.
const SIGNED: &str = sample!("response-assertion-signed.xml");
const DESTINATION: &str = r#" Destination="https://app.example.org/acs""#;
const ISSUER: &str = "<saml:Issuer>https://sso.example.org/idp</saml:Issuer>";
const DECRYPTION_FAILED: Result<ValidatedAssertion, ResponseValidationError> = Err(
    ResponseValidationError::Message(SamlMessageError::Decryption),
);

fn parse_xml(text: &str) -> Element {
    parse(text.as_bytes(), &XmlLimits::MESSAGE).unwrap()
}

fn accept_with(
    text: &str,
    now: &str,
    keys: &[SamlCredential],
) -> Result<ValidatedAssertion, ResponseValidationError> {
    let expected = ResponseExpectations {
        issuer: "https://sso.example.org/idp",
        certificates: &[
            sp_certificate(),
            Certificate::parse(sample!("idp.crt")).unwrap(),
        ],
        destination: "https://app.example.org/acs",
        audience: "https://app.example.org/sp",
        now: now.parse().unwrap(),
        skew: SignedDuration::from_mins(1),
        keys,
    };
    let mut is_consumed = false;
    let result = ValidatedAssertion::from_response(&parse_xml(text), &expected, |request| {
        is_consumed = request == "_q";
        is_consumed
    });
    assert_eq!(
        is_consumed,
        result.is_ok(),
        "only a valid response consumes the request"
    );
    result
}

fn accept(text: &str) -> Result<ValidatedAssertion, ResponseValidationError> {
    accept_with(
        text,
        "2030-01-01T00:00:01Z",
        &[ec_credential(), sp_credential()],
    )
}

fn alice() -> ValidatedAssertion {
    let name = "alice@example.org.example.net";
    let targeted = "https://sso.example.org/idp!https://app.example.org/sp!7f3a";
    ValidatedAssertion {
        name_id: Some(NameId {
            value: name.into(),
            format: Some("urn:example:format".into()),
            name_qualifier: Some("urn:example:idp".into()),
            sp_name_qualifier: Some("urn:example:sp".into()),
        }),
        session_index: Some("_s".into()),
        authn_instant: "2029-12-31T22:00:00Z".parse().unwrap(),
        authn_context: "urn:example:password".into(),
        attributes: vec![
            ("urn:example:mail".into(), vec![name.into()]),
            ("urn:example:targeted".into(), vec![targeted.into()]),
        ],
        friendly_names: vec![("mail".into(), "urn:example:mail".into())],
    }
}

/// Panics if `from` does not occur.
fn replace_first(text: &str, from: &str, to: &str) -> String {
    assert!(text.contains(from), "{from}");
    text.replacen(from, to, 1)
}

/// Returns the source text of the first element with this name.
fn element<'a>(text: &'a str, name: &str) -> &'a str {
    let starts = [format!("<{name} "), format!("<{name}>")];
    let start = starts
        .iter()
        .filter_map(|tag| text.find(tag))
        .min()
        .unwrap();
    let end = format!("</{name}>");
    &text[start..text.find(&end).unwrap() + end.len()]
}

/// Modifies the assertion, signs it as the IdP, and validates it.
fn accept_modified(from: &str, to: &str) -> Result<ValidatedAssertion, ResponseValidationError> {
    accept(&sign_element(
        &replace_first(UNSIGNED, from, to),
        "_a",
        &idp_credential(),
    ))
}

fn encrypt_assertion(text: &str, recipient: &Certificate, cipher: AssertionCipher) -> String {
    let assertion = element(text, "saml:Assertion");
    replace_first(text, assertion, &encrypt_text(assertion, recipient, cipher))
}

#[test]
fn accepts_responses_from_xmlsec() {
    let samples = [
        SIGNED,
        &sign_element(SIGNED, "_r", &idp_credential()),
        sample!("response-gcm128-signed.xml"),
        sample!("response-gcm192-name.xml"),
        sample!("response-gcm256-sha256.xml"),
        &sign_element(sample!("response-cbc256.xml"), "_r", &idp_credential()),
    ];
    for text in samples {
        assert_eq!(accept(text), Ok(alice()), "{text}");
    }
}

#[test]
fn requires_a_signature_and_verifies_each() {
    assert_eq!(
        accept(&sign_element(UNSIGNED, "_r", &idp_credential())),
        Ok(alice())
    );
    let forged = replace_first(SIGNED, "alice", "mallory");
    let cases = [
        (UNSIGNED.to_owned(), Unsigned),
        (
            encrypt_assertion(UNSIGNED, &sp_certificate(), AssertionCipher::Aes128Gcm),
            Unsigned,
        ),
        (
            sign_element(&forged, "_r", &idp_credential()),
            DigestMismatch,
        ),
        (forged, DigestMismatch),
        (
            replace_first(&sign_element(SIGNED, "_r", &idp_credential()), ".123Z", "Z"),
            DigestMismatch,
        ),
        (sign_element(UNSIGNED, "_a", &ec_credential()), Invalid),
        (sign_element(SIGNED, "_r", &ec_credential()), Invalid),
    ];
    for (text, expected) in cases {
        let actual = accept(&text).unwrap_err();
        assert_eq!(actual.is_unknown_key(), expected == Invalid);
        assert_eq!(actual, expected.into(), "{text}");
    }
}

#[test]
fn rejects_assertion_wrapping() {
    let valid = element(SIGNED, "saml:Assertion");
    let signature = element(valid, "Signature");
    let unsigned = replace_first(valid, signature, "");
    let same_id = replace_first(&unsigned, "alice", "mallory");
    let forged = replace_first(&same_id, r#"ID="_a""#, r#"ID="_b""#);
    let extension = |inner: &str| format!("<samlp:Extensions>{inner}</samlp:Extensions>");
    let encrypted = encrypt_text(valid, &sp_certificate(), AssertionCipher::Aes128Gcm);
    for (forged, error) in [
        (&forged, ResponseValidationError::AssertionCount),
        (&same_id, Malformed("two elements have the same ID").into()),
    ] {
        let wrap = |inner: &str| {
            replace_first(forged, "<saml:Subject>", &format!("{inner}<saml:Subject>"))
        };
        let in_signature = |name: &str| {
            let end = format!("<{name}>{unsigned}</{name}></Signature>");
            wrap(&replace_first(signature, "</Signature>", &end))
        };
        for variant in [
            format!("{forged}{valid}"),
            format!("{valid}{forged}"),
            format!("{}{forged}", extension(valid)),
            format!("{}{valid}", extension(forged)),
            format!("{}{unsigned}", wrap(signature)),
            wrap(valid),
            wrap(&format!("<saml:Advice>{valid}</saml:Advice>")),
            in_signature("Object"),
            in_signature("KeyInfo"),
        ] {
            let text = replace_first(SIGNED, valid, &variant);
            assert_eq!(accept(&text), Err(error.clone()), "{variant}");
        }
    }
    let nested = replace_first(
        valid,
        "</Signature>",
        &format!("<KeyInfo>{forged}</KeyInfo></Signature>"),
    );
    for variant in [
        String::new(),
        extension(valid),
        format!("{encrypted}{forged}"),
        format!("{encrypted}{encrypted}"),
        encrypt_text(&nested, &sp_certificate(), AssertionCipher::Aes128Gcm),
    ] {
        assert_eq!(
            accept(&replace_first(SIGNED, valid, &variant)),
            Err(ResponseValidationError::AssertionCount)
        );
    }
    let duplicate_id = replace_first(
        &replace_first(SIGNED, valid, &encrypted),
        r#"ID="_r""#,
        r#"ID="_a""#,
    );
    assert_eq!(
        accept(&duplicate_id),
        Err(Malformed("two elements have the same ID").into())
    );
}

#[test]
fn rejects_response_wrapping() {
    let empty = replace_first(UNSIGNED, element(UNSIGNED, "saml:Assertion"), "");
    let valid = sign_element(&empty, "_r", &idp_credential());
    let forged = replace_first(UNSIGNED, r#"ID="_r""#, r#"ID="_f""#);
    assert_eq!(
        accept(&replace_first(&forged, "<!--_r-->", &valid)),
        Err(Unsigned.into())
    );
    let moved = format!("{}{empty}", element(&valid, "ds:Signature"));
    let error = accept(&replace_first(&forged, "<!--_r-->", &moved));
    assert!(matches!(
        error,
        Err(ResponseValidationError::Signature(Malformed(_)))
    ));
}

#[test]
fn xml_comment_does_not_truncate_values() {
    let text = SIGNED.replace("alice@example.org", "alice@example.org<!---->");
    assert_eq!(
        accept(&replace_first(&text, ">7f", ">7f<!-- -->")),
        Ok(alice())
    );
}

#[test]
fn only_a_signed_response_needs_issuer_and_destination() {
    for part in [ISSUER, DESTINATION] {
        let text = replace_first(SIGNED, part, "");
        assert_eq!(accept(&text), Ok(alice()));
        assert!(
            accept(&sign_element(&text, "_r", &idp_credential())).is_err(),
            "{part}"
        );
    }
    assert_eq!(
        accept(&replace_first(SIGNED, "/idp<", "/other<")),
        Err(ResponseValidationError::WrongIssuer)
    );
    assert_eq!(
        accept(&replace_first(SIGNED, "/acs", "/other")),
        Err(ResponseValidationError::WrongDestination)
    );
}

#[test]
fn rejects_assertion_for_another_party() {
    let restriction = element(UNSIGNED, "saml:AudienceRestriction");
    let second = format!("{restriction}{}", restriction.replace("/sp<", "/other<"));
    let unknown = format!("{restriction}<saml:Condition/>");
    let cases = [
        (
            "/idp</saml:Issuer><!--_a",
            "/other</saml:Issuer><!--_a",
            ResponseValidationError::WrongIssuer,
        ),
        (
            r#"/acs"/>"#,
            r#"/other"/>"#,
            ResponseValidationError::WrongDestination,
        ),
        ("/sp<", "/other<", ResponseValidationError::WrongAudience),
        (restriction, "", ResponseValidationError::WrongAudience),
        (restriction, &second, ResponseValidationError::WrongAudience),
        (
            restriction,
            &unknown,
            SamlMessageError::InvalidValue("Conditions").into(),
        ),
        (
            "cm:bearer",
            "cm:holder-of-key",
            SamlMessageError::InvalidValue("SubjectConfirmation").into(),
        ),
    ];
    for (from, to, error) in cases {
        assert_eq!(accept_modified(from, to), Err(error), "{to}");
    }
}

#[test]
fn request_id_comes_from_signed_confirmation() {
    assert_eq!(
        accept(&replace_first(SIGNED, r#" InResponseTo="_q""#, "")),
        Ok(alice())
    );
    for result in [
        accept_modified(r#"Data InResponseTo="_q""#, "Data"),
        accept_modified(r#"Data InResponseTo="_q""#, r#"Data InResponseTo="_old""#),
        accept(&replace_first(SIGNED, r#""_q""#, r#""_old""#)),
        accept(&sign_element(
            &UNSIGNED.replace(r#""_q""#, r#""_old""#),
            "_a",
            &idp_credential(),
        )),
    ] {
        assert_eq!(result, Err(ResponseValidationError::UnknownRequest));
    }
}

#[test]
fn one_valid_confirmation_is_enough() {
    let valid = element(UNSIGNED, "saml:SubjectConfirmation");
    let (misdirected, expired) = (
        valid.replace("/acs", "/other"),
        valid.replace("2030", "2029"),
    );
    assert_eq!(
        accept_modified(valid, &format!("{misdirected}{expired}{valid}")),
        Ok(alice())
    );
    assert_eq!(
        accept_modified(valid, &format!("{misdirected}{expired}")),
        Err(ResponseValidationError::WrongDestination)
    );
    let no_expiry = accept_modified(r#" NotOnOrAfter="2030-01-01T00:05:00Z""#, "");
    assert!(matches!(no_expiry, Err(ResponseValidationError::Xml(_))));
}

#[test]
fn allows_clock_skew_in_both_directions() {
    let accept_at = |now| accept_with(SIGNED, now, &[]).map(drop);
    assert_eq!(
        accept_at("2029-12-31T23:58:59Z"),
        Err(ResponseValidationError::InvalidTime(-61))
    );
    assert_eq!(accept_at("2029-12-31T23:59:00Z"), Ok(()));
    assert_eq!(accept_at("2030-01-01T00:05:59Z"), Ok(()));
    assert_eq!(
        accept_at("2030-01-01T00:06:00Z"),
        Err(ResponseValidationError::InvalidTime(360))
    );
    for end in ["2030-01-01T01:10", "2030-01-01T08:00"] {
        assert_eq!(
            accept_modified(end, "2029-12-31T23:59"),
            Err(ResponseValidationError::InvalidTime(1))
        );
    }
}

#[test]
fn name_and_context_may_be_absent() {
    let nameless = ValidatedAssertion {
        name_id: None,
        ..alice()
    };
    for to in ["", "<saml:NameID> </saml:NameID>"] {
        assert_eq!(
            accept_modified(element(UNSIGNED, "saml:NameID"), to),
            Ok(nameless.clone())
        );
    }
    let result = accept_modified(element(UNSIGNED, "saml:AuthnContextClassRef"), "");
    assert_eq!(result.unwrap().authn_context, "");
}

#[test]
fn error_status_needs_no_signature_or_destination() {
    let status = r#"Responder"><samlp:StatusCode Value="urn:oasis:names:tc:SAML:2.0:status:AuthnFailed"/>
        </samlp:StatusCode><samlp:StatusMessage>The person
        has cancelled.</samlp:StatusMessage>"#;
    let text = replace_first(
        &replace_first(UNSIGNED, r#"Success"/>"#, status),
        DESTINATION,
        "",
    );
    for text in [sign_element(&text, "_r", &idp_credential()), text] {
        let error = accept(&text).unwrap_err();
        assert!(
            error
                .to_string()
                .ends_with("Responder, AuthnFailed: The person has cancelled.")
        );
        assert!(
            matches!(error, ResponseValidationError::ErrorStatus(status) if status.detail == Some(SamlStatusDetail::AuthnFailed))
        );
    }
}

#[test]
fn decryption_failures_are_indistinguishable() {
    // The first cipher value is the key, the second the content. With CBC, changing the next to
    // last block corrupts the padding.
    let flip_bit = |text: &str, value: usize, from_end: usize| {
        let rest = text.split("<xenc:CipherValue>").nth(value).unwrap();
        let old = rest.split_once('<').unwrap().0;
        let mut bytes = STANDARD.decode(old).unwrap();
        *bytes.iter_mut().nth_back(from_end).unwrap() ^= 0x80;
        replace_first(text, old, &STANDARD.encode(bytes))
    };
    for cipher in [AssertionCipher::Aes256Gcm, AssertionCipher::Aes128Cbc] {
        let text = encrypt_assertion(SIGNED, &sp_certificate(), cipher);
        assert_eq!(
            accept(&sign_element(&text, "_r", &idp_credential())),
            Ok(alice())
        );
        let content = element(
            text.split_once("</ds:KeyInfo>").unwrap().1,
            "xenc:CipherValue",
        );
        let foreign = replace_first(
            UNSIGNED,
            "/idp</saml:Issuer><!--_a",
            "/other</saml:Issuer><!--_a",
        );
        for broken in [
            flip_bit(&text, 1, 0),
            flip_bit(&text, 2, 16),
            flip_bit(&text, 2, 500),
            replace_first(&text, content, "<xenc:CipherValue>AAAA</xenc:CipherValue>"),
            replace_first(
                &text,
                content,
                &format!("<xenc:CipherValue>{}</xenc:CipherValue>", "A".repeat(44)),
            ),
            replace_first(&text, "rsa-oaep-mgf1p", "rsa-1_5"),
            encrypt_assertion(SIGNED, idp_credential().certificate(), cipher),
            encrypt_assertion(&foreign, &sp_certificate(), cipher),
        ] {
            assert_eq!(
                accept(&sign_element(&broken, "_r", &idp_credential())),
                DECRYPTION_FAILED,
                "{broken}"
            );
        }
    }
    assert_eq!(
        accept(sample!("response-cbc256.xml")),
        DECRYPTION_FAILED,
        "CBC requires a signed response"
    );
}

#[test]
fn key_attempts_are_limited() {
    let text = encrypt_assertion(SIGNED, &sp_certificate(), AssertionCipher::Aes128Gcm);
    let ours = element(&text, "xenc:EncryptedKey");
    let other = encrypt_text(
        "",
        idp_credential().certificate(),
        AssertionCipher::Aes128Gcm,
    );
    let other = element(&other, "xenc:EncryptedKey");
    let prepend_keys = |others: String| replace_first(&text, ours, &format!("{others}{ours}"));
    assert_eq!(accept(&prepend_keys(other.repeat(7))), Ok(alice()));
    assert_eq!(accept(&prepend_keys(other.repeat(8))), DECRYPTION_FAILED);
    // Keys that name another recipient do not count toward the limit.
    let certificate = idp_credential().certificate().to_base64();
    let recipient = format!(
        "<ds:KeyInfo><ds:X509Data><ds:X509Certificate>{certificate}</ds:X509Certificate></ds:X509Data></ds:KeyInfo><xenc:CipherData>"
    );
    assert_eq!(
        accept(&prepend_keys(
            replace_first(other, "<xenc:CipherData>", &recipient).repeat(8)
        )),
        Ok(alice())
    );
    let now = "2030-01-01T00:00:01Z";
    assert_eq!(
        accept_with(&text, now, &[idp_credential(), sp_credential()]),
        Ok(alice())
    );
    assert_eq!(accept_with(&text, now, &[]), DECRYPTION_FAILED);
    assert!(idp_credential().can_decrypt() && !ec_credential().can_decrypt());
}

#[test]
fn logout_request_decrypts_name_id() {
    let request = |cipher| {
        let name = encrypt_text(element(UNSIGNED, "saml:NameID"), &sp_certificate(), cipher);
        let name = name.replace("EncryptedAssertion", "EncryptedID");
        let text = replace_first(UNSIGNED, element(UNSIGNED, "saml:Assertion"), &name);
        parse_xml(&text.replace("samlp:Response", "samlp:LogoutRequest"))
    };
    let (gcm, keys) = (request(AssertionCipher::Aes128Gcm), [sp_credential()]);
    let parsed = LogoutRequest::parse_with_keys(&gcm, &keys).unwrap();
    let reparsed = LogoutRequest::parse(&parse_xml(parsed.write().text())).unwrap();
    assert_eq!(Some(reparsed.name_id), alice().name_id);
    assert_eq!(
        LogoutRequest::parse_with_keys(&gcm, &[idp_credential()]),
        Err(SamlMessageError::Decryption)
    );
    assert_eq!(
        LogoutRequest::parse_with_keys(&request(AssertionCipher::Aes128Cbc), &keys),
        Err(SamlMessageError::Decryption)
    );
}
