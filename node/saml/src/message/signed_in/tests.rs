//! Responses as identity providers send them, and as somebody on the way could change them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::encryption::Cipher;
use crate::message::{Detail, LogoutRequest};
use crate::signature::Error::{Changed, Invalid, Shape, Unsigned};
use crate::testdata::{curve, encrypt_text, idp, sample, sign_at, sp, sp_credential};
use crate::xml::{Limits, read};

const PLAIN: &str = sample!("response.xml");
/// xmlsec1 has signed its assertion.
const SIGNED: &str = sample!("response-assertion-signed.xml");
const DESTINATION: &str = r#" Destination="https://app.example.org/acs""#;
const ISSUER: &str = "<saml:Issuer>https://sso.example.org/idp</saml:Issuer>";
const UNREADABLE: Result<SignedIn, NotAccepted> = Err(NotAccepted::Message(Error::Decryption));

fn parse(text: &str) -> Element {
    read(text.as_bytes(), &Limits::MESSAGE).unwrap()
}

fn accept_with(text: &str, now: &str, keys: &[Credential]) -> Result<SignedIn, NotAccepted> {
    let expected = Expected {
        issuer: "https://sso.example.org/idp",
        certificates: &[sp(), Certificate::read(sample!("idp.crt")).unwrap()],
        destination: "https://app.example.org/acs",
        audience: "https://app.example.org/sp",
        now: now.parse().unwrap(),
        skew: SignedDuration::from_mins(1),
        keys,
    };
    let mut is_closed = false;
    let result = SignedIn::accept(&parse(text), &expected, |request| {
        is_closed = request == "_q";
        is_closed
    });
    assert_eq!(
        is_closed,
        result.is_ok(),
        "only a good response uses up the request"
    );
    result
}

fn accept(text: &str) -> Result<SignedIn, NotAccepted> {
    accept_with(text, "2030-01-01T00:00:01Z", &[curve(), sp_credential()])
}

fn alice() -> SignedIn {
    let name = "alice@example.org.example.net";
    let targeted = "https://sso.example.org/idp!https://app.example.org/sp!7f3a";
    SignedIn {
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

/// The text with another in the first place of `from`.
fn changed(text: &str, from: &str, to: &str) -> String {
    assert!(text.contains(from), "{from}");
    text.replacen(from, to, 1)
}

/// The first element of this name, as it is written.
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

/// Accepts an assertion that the identity provider has signed with this change.
fn accept_other(from: &str, to: &str) -> Result<SignedIn, NotAccepted> {
    accept(&sign_at(&changed(PLAIN, from, to), "_a", &idp()))
}

fn encrypted(text: &str, reader: &Certificate, cipher: Cipher) -> String {
    let assertion = element(text, "saml:Assertion");
    changed(text, assertion, &encrypt_text(assertion, reader, cipher))
}

#[test]
fn what_xmlsec_has_signed_and_encrypted_is_read() {
    let samples = [
        SIGNED,
        &sign_at(SIGNED, "_r", &idp()),
        sample!("response-gcm128-signed.xml"),
        sample!("response-gcm192-name.xml"),
        sample!("response-gcm256-sha256.xml"),
        &sign_at(sample!("response-cbc256.xml"), "_r", &idp()),
    ];
    for text in samples {
        assert_eq!(accept(text), Ok(alice()), "{text}");
    }
}

#[test]
fn a_signature_is_needed_and_each_one_must_be_right() {
    assert_eq!(accept(&sign_at(PLAIN, "_r", &idp())), Ok(alice()));
    let forged = changed(SIGNED, "alice", "mallory");
    let cases = [
        (PLAIN.to_owned(), Unsigned),
        (encrypted(PLAIN, &sp(), Cipher::Aes128Gcm), Unsigned),
        (sign_at(&forged, "_r", &idp()), Changed),
        (forged, Changed),
        (
            changed(&sign_at(SIGNED, "_r", &idp()), ".123Z", "Z"),
            Changed,
        ),
        (sign_at(PLAIN, "_a", &curve()), Invalid),
        (sign_at(SIGNED, "_r", &curve()), Invalid),
    ];
    for (text, error) in cases {
        let refusal = accept(&text).unwrap_err();
        assert_eq!(refusal.is_unknown_key(), error == Invalid);
        assert_eq!(refusal, error.into(), "{text}");
    }
}

#[test]
fn a_signed_assertion_in_another_place_signs_nobody_in() {
    let good = element(SIGNED, "saml:Assertion");
    let signature = element(good, "Signature");
    let bare = changed(good, signature, "");
    let same_id = changed(&bare, "alice", "mallory");
    let forged = changed(&same_id, r#"ID="_a""#, r#"ID="_b""#);
    let extension = |inner: &str| format!("<samlp:Extensions>{inner}</samlp:Extensions>");
    let hidden = encrypt_text(good, &sp(), Cipher::Aes128Gcm);
    for (forged, refusal) in [
        (&forged, NotAccepted::Assertions),
        (&same_id, Shape("two elements have the same ID").into()),
    ] {
        let around =
            |inner: &str| changed(forged, "<saml:Subject>", &format!("{inner}<saml:Subject>"));
        let in_signature = |name: &str| {
            let end = format!("<{name}>{bare}</{name}></Signature>");
            around(&changed(signature, "</Signature>", &end))
        };
        for variant in [
            format!("{forged}{good}"),
            format!("{good}{forged}"),
            format!("{}{forged}", extension(good)),
            format!("{}{good}", extension(forged)),
            format!("{}{bare}", around(signature)),
            around(good),
            around(&format!("<saml:Advice>{good}</saml:Advice>")),
            in_signature("Object"),
            in_signature("KeyInfo"),
        ] {
            let text = changed(SIGNED, good, &variant);
            assert_eq!(accept(&text), Err(refusal.clone()), "{variant}");
        }
    }
    let nested = changed(
        good,
        "</Signature>",
        &format!("<KeyInfo>{forged}</KeyInfo></Signature>"),
    );
    for variant in [
        String::new(),
        extension(good),
        format!("{hidden}{forged}"),
        format!("{hidden}{hidden}"),
        encrypt_text(&nested, &sp(), Cipher::Aes128Gcm),
    ] {
        assert_eq!(
            accept(&changed(SIGNED, good, &variant)),
            Err(NotAccepted::Assertions)
        );
    }
    let twice = changed(&changed(SIGNED, good, &hidden), r#"ID="_r""#, r#"ID="_a""#);
    assert_eq!(
        accept(&twice),
        Err(Shape("two elements have the same ID").into())
    );
}

#[test]
fn a_signed_response_inside_a_forged_one_signs_nobody_in() {
    let empty = changed(PLAIN, element(PLAIN, "saml:Assertion"), "");
    let good = sign_at(&empty, "_r", &idp());
    let forged = changed(PLAIN, r#"ID="_r""#, r#"ID="_f""#);
    assert_eq!(
        accept(&changed(&forged, "<!--_r-->", &good)),
        Err(Unsigned.into())
    );
    let moved = format!("{}{empty}", element(&good, "ds:Signature"));
    let refusal = accept(&changed(&forged, "<!--_r-->", &moved));
    assert!(matches!(refusal, Err(NotAccepted::Signature(Shape(_)))));
}

#[test]
fn a_comment_shortens_no_name_and_no_value() {
    let text = SIGNED.replace("alice@example.org", "alice@example.org<!---->");
    assert_eq!(accept(&changed(&text, ">7f", ">7f<!-- -->")), Ok(alice()));
}

#[test]
fn only_a_signed_response_needs_issuer_and_destination() {
    for part in [ISSUER, DESTINATION] {
        let text = changed(SIGNED, part, "");
        assert_eq!(accept(&text), Ok(alice()));
        assert!(accept(&sign_at(&text, "_r", &idp())).is_err(), "{part}");
    }
    assert_eq!(
        accept(&changed(SIGNED, "/idp<", "/other<")),
        Err(NotAccepted::Issuer)
    );
    assert_eq!(
        accept(&changed(SIGNED, "/acs", "/other")),
        Err(NotAccepted::Destination)
    );
}

#[test]
fn an_assertion_for_somebody_else_does_not_count() {
    let restriction = element(PLAIN, "saml:AudienceRestriction");
    let second = format!("{restriction}{}", restriction.replace("/sp<", "/other<"));
    let unknown = format!("{restriction}<saml:Condition/>");
    let cases = [
        (
            "/idp</saml:Issuer><!--_a",
            "/other</saml:Issuer><!--_a",
            NotAccepted::Issuer,
        ),
        (r#"/acs"/>"#, r#"/other"/>"#, NotAccepted::Destination),
        ("/sp<", "/other<", NotAccepted::Audience),
        (restriction, "", NotAccepted::Audience),
        (restriction, &second, NotAccepted::Audience),
        (restriction, &unknown, Error::Value("Conditions").into()),
        (
            "cm:bearer",
            "cm:holder-of-key",
            Error::Value("SubjectConfirmation").into(),
        ),
    ];
    for (from, to, refusal) in cases {
        assert_eq!(accept_other(from, to), Err(refusal), "{to}");
    }
}

#[test]
fn the_signed_confirmation_names_the_request() {
    assert_eq!(
        accept(&changed(SIGNED, r#" InResponseTo="_q""#, "")),
        Ok(alice())
    );
    for refused in [
        accept_other(r#"Data InResponseTo="_q""#, "Data"),
        accept_other(r#"Data InResponseTo="_q""#, r#"Data InResponseTo="_old""#),
        accept(&changed(SIGNED, r#""_q""#, r#""_old""#)),
        accept(&sign_at(
            &PLAIN.replace(r#""_q""#, r#""_old""#),
            "_a",
            &idp(),
        )),
    ] {
        assert_eq!(refused, Err(NotAccepted::Request));
    }
}

#[test]
fn one_good_confirmation_is_enough() {
    let good = element(PLAIN, "saml:SubjectConfirmation");
    let (elsewhere, over) = (good.replace("/acs", "/other"), good.replace("2030", "2029"));
    assert_eq!(
        accept_other(good, &format!("{elsewhere}{over}{good}")),
        Ok(alice())
    );
    assert_eq!(
        accept_other(good, &format!("{elsewhere}{over}")),
        Err(NotAccepted::Destination)
    );
    let endless = accept_other(r#" NotOnOrAfter="2030-01-01T00:05:00Z""#, "");
    assert!(matches!(endless, Err(NotAccepted::Xml(_))));
}

#[test]
fn clocks_may_differ_by_the_skew_in_both_ways() {
    let at = |now| accept_with(SIGNED, now, &[]).map(drop);
    assert_eq!(at("2029-12-31T23:58:59Z"), Err(NotAccepted::Time(-61)));
    assert_eq!(at("2029-12-31T23:59:00Z"), Ok(()));
    assert_eq!(at("2030-01-01T00:05:59Z"), Ok(()));
    assert_eq!(at("2030-01-01T00:06:00Z"), Err(NotAccepted::Time(360)));
    for end in ["2030-01-01T01:10", "2030-01-01T08:00"] {
        assert_eq!(
            accept_other(end, "2029-12-31T23:59"),
            Err(NotAccepted::Time(1))
        );
    }
}

#[test]
fn name_and_context_may_be_absent() {
    let nameless = SignedIn {
        name_id: None,
        ..alice()
    };
    for to in ["", "<saml:NameID> </saml:NameID>"] {
        assert_eq!(
            accept_other(element(PLAIN, "saml:NameID"), to),
            Ok(nameless.clone())
        );
    }
    let signed_in = accept_other(element(PLAIN, "saml:AuthnContextClassRef"), "");
    assert_eq!(signed_in.unwrap().authn_context, "");
}

#[test]
fn an_error_needs_neither_signature_nor_destination() {
    let status = r#"Responder"><samlp:StatusCode Value="urn:oasis:names:tc:SAML:2.0:status:AuthnFailed"/>
        </samlp:StatusCode><samlp:StatusMessage>The person
        has cancelled.</samlp:StatusMessage>"#;
    let text = changed(&changed(PLAIN, r#"Success"/>"#, status), DESTINATION, "");
    for text in [sign_at(&text, "_r", &idp()), text] {
        let refusal = accept(&text).unwrap_err();
        assert!(
            refusal
                .to_string()
                .ends_with("Responder, AuthnFailed: The person has cancelled.")
        );
        assert!(
            matches!(refusal, NotAccepted::Refused(status) if status.detail == Some(Detail::AuthnFailed))
        );
    }
}

#[test]
fn all_failures_of_decryption_look_the_same() {
    // The key comes first, then the content. CBC has its padding in the last block, which the one before it changes.
    let flipped = |text: &str, value: usize, from_end: usize| {
        let rest = text.split("<xenc:CipherValue>").nth(value).unwrap();
        let old = rest.split_once('<').unwrap().0;
        let mut bytes = STANDARD.decode(old).unwrap();
        *bytes.iter_mut().nth_back(from_end).unwrap() ^= 0x80;
        changed(text, old, &STANDARD.encode(bytes))
    };
    for cipher in [Cipher::Aes256Gcm, Cipher::Aes128Cbc] {
        let text = encrypted(SIGNED, &sp(), cipher);
        assert_eq!(accept(&sign_at(&text, "_r", &idp())), Ok(alice()));
        let content = element(
            text.split_once("</ds:KeyInfo>").unwrap().1,
            "xenc:CipherValue",
        );
        let foreign = changed(
            PLAIN,
            "/idp</saml:Issuer><!--_a",
            "/other</saml:Issuer><!--_a",
        );
        for broken in [
            flipped(&text, 1, 0),
            flipped(&text, 2, 16),
            flipped(&text, 2, 500),
            changed(&text, content, "<xenc:CipherValue>AAAA</xenc:CipherValue>"),
            changed(
                &text,
                content,
                &format!("<xenc:CipherValue>{}</xenc:CipherValue>", "A".repeat(44)),
            ),
            changed(&text, "rsa-oaep-mgf1p", "rsa-1_5"),
            encrypted(SIGNED, idp().certificate(), cipher),
            encrypted(&foreign, &sp(), cipher),
        ] {
            assert_eq!(
                accept(&sign_at(&broken, "_r", &idp())),
                UNREADABLE,
                "{broken}"
            );
        }
    }
    assert_eq!(
        accept(sample!("response-cbc256.xml")),
        UNREADABLE,
        "no signature around CBC"
    );
}

#[test]
fn several_keys_are_tried_but_not_without_end() {
    let text = encrypted(SIGNED, &sp(), Cipher::Aes128Gcm);
    let ours = element(&text, "xenc:EncryptedKey");
    let other = encrypt_text("", idp().certificate(), Cipher::Aes128Gcm);
    let other = element(&other, "xenc:EncryptedKey");
    let after = |others: String| changed(&text, ours, &format!("{others}{ours}"));
    assert_eq!(accept(&after(other.repeat(7))), Ok(alice()));
    assert_eq!(accept(&after(other.repeat(8))), UNREADABLE);
    // A key that names another reader costs nothing.
    let certificate = idp().certificate().base64();
    let reader = format!(
        "<ds:KeyInfo><ds:X509Data><ds:X509Certificate>{certificate}</ds:X509Certificate></ds:X509Data></ds:KeyInfo><xenc:CipherData>"
    );
    assert_eq!(
        accept(&after(
            changed(other, "<xenc:CipherData>", &reader).repeat(8)
        )),
        Ok(alice())
    );
    let now = "2030-01-01T00:00:01Z";
    assert_eq!(
        accept_with(&text, now, &[idp(), sp_credential()]),
        Ok(alice())
    );
    assert_eq!(accept_with(&text, now, &[]), UNREADABLE);
    assert!(idp().can_decrypt() && !curve().can_decrypt());
}

#[test]
fn an_encrypted_name_comes_back_whole_at_logout() {
    let request = |cipher| {
        let name = encrypt_text(element(PLAIN, "saml:NameID"), &sp(), cipher);
        let name = name.replace("EncryptedAssertion", "EncryptedID");
        let text = changed(PLAIN, element(PLAIN, "saml:Assertion"), &name);
        parse(&text.replace("samlp:Response", "samlp:LogoutRequest"))
    };
    let (gcm, keys) = (request(Cipher::Aes128Gcm), [sp_credential()]);
    let read = LogoutRequest::read_with(&gcm, &keys).unwrap();
    let again = LogoutRequest::read(&parse(read.write().text())).unwrap();
    assert_eq!(Some(again.name_id), alice().name_id);
    assert_eq!(
        LogoutRequest::read_with(&gcm, &[idp()]),
        Err(Error::Decryption)
    );
    assert_eq!(
        LogoutRequest::read_with(&request(Cipher::Aes128Cbc), &keys),
        Err(Error::Decryption)
    );
}
