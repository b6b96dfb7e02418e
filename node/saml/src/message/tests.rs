//! Tests for parsing and writing protocol messages.

use super::*;
use crate::encryption::{AssertionCipher, EncryptionRecipient};
use crate::keys::Certificate;
use crate::namespace::{ASSERTION, ENCRYPTION, SIGNATURE};
use crate::signature::{Sha1Policy, sign, verify};
use crate::testdata::{ec_credential, idp_credential, sample, sp_certificate};
use crate::xml::{Element, XmlLimits, canonicalize, parse};
use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, Aad, Algorithm, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::cipher;
use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPrivateDecryptingKey, PrivateDecryptingKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::PrivatePkcs8KeyDer;
use rustls_pki_types::pem::PemObject as _;

const REQUEST: &str = sample!("request-rsa.xml");

fn parse_xml(text: &str) -> Element {
    parse(text.as_bytes(), &XmlLimits::MESSAGE).unwrap()
}

fn header() -> MessageHeader {
    MessageHeader {
        id: "_h".to_owned(),
        issue_instant: "2030-01-01T00:00:00Z".parse().unwrap(),
        destination: Some("https://app.example.org/acs?a=1&b=2".to_owned()),
        issuer: "https://sso.example.org/idp".to_owned(),
    }
}

fn name_id() -> NameId {
    NameId {
        value: "alice <a&b>".to_owned(),
        format: Some("urn:oasis:names:tc:SAML:2.0:nameid-format:persistent".to_owned()),
        name_qualifier: Some("https://sso.example.org/idp".to_owned()),
        sp_name_qualifier: None,
    }
}

fn response() -> AuthnResponse {
    let attribute = |name: &str, values| SamlAttribute {
        name: name.to_owned(),
        name_format: Some("urn:oasis:names:tc:SAML:2.0:attrname-format:uri".to_owned()),
        friendly_name: None,
        values,
    };
    let text = |value: &str| SamlAttributeValue::Text(value.to_owned());
    AuthnResponse {
        header: header(),
        in_response_to: Some("_r1".to_owned()),
        status: SamlStatus::SUCCESS,
        assertion: Some(Assertion {
            id: "_a".to_owned(),
            in_response_to: Some("_r1".to_owned()),
            name_id: name_id(),
            not_before: "2029-12-31T23:59:00Z".parse().unwrap(),
            not_on_or_after: "2030-01-01T00:05:00Z".parse().unwrap(),
            audiences: vec!["https://app.example.org/sp".to_owned()],
            authn_instant: "2029-12-31T22:00:00.5Z".parse().unwrap(),
            authn_context: "urn:oasis:names:tc:SAML:2.0:ac:classes:PasswordProtectedTransport"
                .to_owned(),
            session_index: Some("_s".to_owned()),
            session_not_on_or_after: None,
            attributes: vec![
                attribute("urn:oid:2.5.4.4", vec![text("O'Néill\r\n\u{1}")]),
                attribute(
                    "urn:oid:1.3.6.1.4.1.5923.1.1.1.10",
                    vec![SamlAttributeValue::NameId(name_id()), text("")],
                ),
            ],
        }),
    }
}

#[test]
fn parses_all_request_fields() {
    let request = AuthnRequest::parse(&parse_xml(REQUEST)).unwrap();
    assert_eq!(request.header.id, "_r1");
    assert_eq!(request.header.issuer, "https://app.example.org/sp");
    assert_eq!(
        request.header.destination.as_deref(),
        Some("https://sso.example.org/idp")
    );
    assert_eq!(
        request.acs_url.as_deref(),
        Some("https://app.example.org/acs")
    );
    assert!(
        request
            .name_id_format
            .is_some_and(|format| format.ends_with(":persistent"))
    );
    assert!(request.signed && request.force_authn && request.allow_create && !request.is_passive);
    assert_eq!((request.acs_index, request.context), (None, None));

    let policy = "<samlp:NameIDPolicy";
    let context = "<samlp:RequestedAuthnContext Comparison='minimum'><saml:AuthnContextClassRef>a</saml:AuthnContextClassRef>\
         <saml:AuthnContextClassRef>b</saml:AuthnContextClassRef></samlp:RequestedAuthnContext>";
    let text = REQUEST
        .replace(policy, &format!("{context}{policy}"))
        .replace(
            "AssertionConsumerServiceURL=\"https://app.example.org/acs\"",
            "AssertionConsumerServiceIndex='7'",
        );
    let request = AuthnRequest::parse(&parse_xml(&text)).unwrap();
    assert_eq!(request.acs_index, Some(7));
    let context = request.context.unwrap();
    assert_eq!(
        (context.comparison, context.classes),
        (
            ContextComparison::Minimum,
            vec!["a".to_owned(), "b".to_owned()]
        )
    );
}

#[test]
fn rejects_invalid_requests() {
    let error_with = |from: &str, to: &str| {
        assert!(REQUEST.contains(from));
        AuthnRequest::parse(&parse_xml(&REQUEST.replace(from, to))).unwrap_err()
    };
    assert_eq!(
        error_with("AuthnRequest", "AuthnQuery"),
        SamlMessageError::UnexpectedType
    );
    assert_eq!(
        error_with("SAML:2.0:protocol", "SAML:1.0:protocol"),
        SamlMessageError::UnexpectedType
    );
    assert_eq!(
        error_with("Version=\"2.0\"", "Version=\"2.1\""),
        SamlMessageError::UnsupportedVersion
    );
    for id in [
        "",
        "a b",
        "a:b",
        "&quot;&gt;&lt;script&gt;",
        &"x".repeat(300),
    ] {
        assert_eq!(
            error_with("ID=\"_r1\"", &format!("ID=\"{id}\"")),
            SamlMessageError::InvalidId
        );
    }
    assert!(matches!(
        error_with("ID=\"_r1\"", "samlp:ID=\"_r1\""),
        SamlMessageError::Xml(_)
    ));
    assert_eq!(
        error_with("2030-01-02", "2030-13-02"),
        SamlMessageError::InvalidValue("IssueInstant")
    );
    let numeric_id = REQUEST.replace("ID=\"_r1\"", "ID=\"1\"");
    assert_eq!(
        AuthnRequest::parse(&parse_xml(&numeric_id))
            .unwrap()
            .header
            .id,
        "1"
    );
    let capitalized = REQUEST.replace(
        "ForceAuthn=\"true\"",
        "ForceAuthn=\"True\" IsPassive='False'",
    );
    let capitalized = AuthnRequest::parse(&parse_xml(&capitalized)).unwrap();
    assert!(capitalized.force_authn && !capitalized.is_passive);
    assert_eq!(
        error_with("ForceAuthn=\"true\"", "ForceAuthn=\"yes\""),
        SamlMessageError::InvalidValue("ForceAuthn")
    );
    assert_eq!(
        error_with("https://app.example.org/sp", ""),
        SamlMessageError::InvalidValue("Issuer")
    );
    assert!(matches!(
        error_with("https://app.example.org/sp", "a<b/>c"),
        SamlMessageError::Xml(_)
    ));
}

#[test]
fn response_is_canonical_and_both_signatures_verify() {
    for credential in [idp_credential(), ec_credential()] {
        let protection = ResponseProtection {
            sign_assertion: Some(&credential),
            sign_response: Some(&credential),
            encrypt_assertion: None,
        };
        let written = response().write(protection).unwrap();
        let root = parse_xml(written.text());
        assert_eq!(canonicalize(&root, &[], None), written.text());
        let certificates = [credential.certificate().clone()];
        assert_eq!(verify(&root, &certificates, Sha1Policy::Deny), Ok(()));
        let assertion = root.required_child(ASSERTION, "Assertion").unwrap();
        assert_eq!(verify(assertion, &certificates, Sha1Policy::Deny), Ok(()));

        let subject = assertion.required_child(ASSERTION, "Subject").unwrap();
        let name = subject.required_child(ASSERTION, "NameID").unwrap();
        assert_eq!(NameId::parse(name), Ok(name_id()));
        let attributes = assertion
            .required_child(ASSERTION, "AttributeStatement")
            .unwrap();
        let value = attributes
            .elements()
            .next()
            .unwrap()
            .elements()
            .next()
            .unwrap();
        assert_eq!(value.text(), Ok("O'Néill\r\n\u{FFFD}"));
    }
}

#[test]
fn unsolicited_response_has_no_in_response_to() {
    let mut unsolicited = response();
    unsolicited.in_response_to = None;
    unsolicited.assertion.as_mut().unwrap().in_response_to = None;
    let text = unsolicited
        .write(ResponseProtection::default())
        .unwrap()
        .into_text();
    assert!(!text.contains("InResponseTo") && !text.contains("Signature"));
}

#[test]
fn error_response_has_status_and_no_assertion() {
    let status = SamlStatus::failure(SamlStatusCode::Responder, SamlStatusDetail::NoPassive);
    let error = AuthnResponse {
        status: status.clone(),
        assertion: None,
        ..response()
    };
    let root = parse_xml(error.write(ResponseProtection::default()).unwrap().text());
    assert_eq!(SamlStatus::parse(&root), Ok(status));
    assert!(root.child(ASSERTION, "Assertion").unwrap().is_none());
}

/// Decodes the `CipherValue` inside an element.
fn cipher_value(element: &Element) -> Vec<u8> {
    let data = element.required_child(ENCRYPTION, "CipherData").unwrap();
    STANDARD
        .decode(
            data.required_child(ENCRYPTION, "CipherValue")
                .unwrap()
                .text()
                .unwrap(),
        )
        .unwrap()
}

fn decrypt_gcm(algorithm: &'static Algorithm, secret: &[u8], content: &[u8]) -> Vec<u8> {
    let secret = LessSafeKey::new(UnboundKey::new(algorithm, secret).unwrap());
    let (nonce, text) = content.split_at(12);
    let nonce = Nonce::try_assume_unique_for_key(nonce).unwrap();
    let mut text = text.to_owned();
    let plaintext = secret.open_in_place(nonce, Aad::empty(), &mut text);
    plaintext.unwrap().to_owned()
}

fn decrypt_cbc(secret: &[u8], content: &[u8]) -> Vec<u8> {
    let algorithm = match secret.len() {
        16 => &cipher::AES_128,
        _ => &cipher::AES_256,
    };
    let secret = cipher::UnboundCipherKey::new(algorithm, secret).unwrap();
    let secret = cipher::PaddedBlockDecryptingKey::cbc_pkcs7(secret).unwrap();
    let (iv, text) = content.split_first_chunk::<16>().unwrap();
    let mut text = text.to_owned();
    let context = cipher::DecryptionContext::Iv128(iv.into());
    secret.decrypt(&mut text, context).unwrap().to_owned()
}

#[test]
fn assertion_is_signed_before_encryption() {
    let credential = idp_credential();
    let key = PrivatePkcs8KeyDer::from_pem_slice(sample!("sp.key").as_bytes()).unwrap();
    let key = PrivateDecryptingKey::from_pkcs8(key.secret_pkcs8_der()).unwrap();
    let key = OaepPrivateDecryptingKey::new(key).unwrap();
    for (cipher, algorithm) in [
        (AssertionCipher::Aes128Gcm, Some(&AES_128_GCM)),
        (AssertionCipher::Aes256Gcm, Some(&AES_256_GCM)),
        (AssertionCipher::Aes128Cbc, None),
        (AssertionCipher::Aes256Cbc, None),
    ] {
        let recipient = EncryptionRecipient::from(sp_certificate());
        let protection = ResponseProtection {
            sign_assertion: Some(&credential),
            sign_response: Some(&credential),
            encrypt_assertion: Some((&recipient, cipher)),
        };
        let written = response().write(protection).unwrap();
        assert!(!written.text().contains("alice"));
        let root = parse_xml(written.text());
        let certificates: [Certificate; 1] = [credential.certificate().clone()];
        assert_eq!(verify(&root, &certificates, Sha1Policy::Deny), Ok(()));

        let encrypted = root
            .required_child(ASSERTION, "EncryptedAssertion")
            .unwrap();
        let data = encrypted
            .required_child(ENCRYPTION, "EncryptedData")
            .unwrap();
        let info = data.required_child(SIGNATURE, "KeyInfo").unwrap();
        let wrapped = cipher_value(info.required_child(ENCRYPTION, "EncryptedKey").unwrap());
        let mut buffer = vec![0; 256];
        let secret = key
            .decrypt(&OAEP_SHA1_MGF1SHA1, &wrapped, &mut buffer, None)
            .unwrap();
        let content = cipher_value(data);
        let text = match algorithm {
            Some(algorithm) => decrypt_gcm(algorithm, secret, &content),
            None => decrypt_cbc(secret, &content),
        };
        let assertion = parse(&text, &XmlLimits::MESSAGE).unwrap();
        assert_eq!(verify(&assertion, &certificates, Sha1Policy::Deny), Ok(()));
    }
    let recipient = EncryptionRecipient::from(ec_credential().certificate().clone());
    let protection = ResponseProtection {
        encrypt_assertion: Some((&recipient, AssertionCipher::default())),
        ..ResponseProtection::default()
    };
    assert!(matches!(
        response().write(protection),
        Err(SamlMessageError::Encryption(_))
    ));
}

#[test]
fn logout_messages_round_trip() {
    let mut request = LogoutRequest {
        header: header(),
        not_on_or_after: Some("2030-01-01T00:05:00Z".parse().unwrap()),
        name_id: name_id(),
        session_indexes: vec!["_s1".to_owned(), "_s2".to_owned()],
        signed: false,
    };
    assert_eq!(
        LogoutRequest::parse(&parse_xml(request.write().text())),
        Ok(request.clone())
    );
    request.signed = true;
    let signed = sign(request.write(), &idp_credential()).unwrap();
    assert_eq!(
        LogoutRequest::parse(&parse_xml(signed.text())),
        Ok(request.clone())
    );

    let encrypted = request
        .write()
        .into_text()
        .replace("saml2:NameID", "saml2:EncryptedID");
    assert_eq!(
        LogoutRequest::parse(&parse_xml(&encrypted)),
        Err(SamlMessageError::EncryptedId)
    );
    assert_eq!(
        LogoutResponse::parse(&parse_xml(&encrypted)),
        Err(SamlMessageError::UnexpectedType)
    );

    let response = LogoutResponse {
        header: header(),
        in_response_to: Some("_r1".to_owned()),
        status: SamlStatus {
            message: Some("two services did not answer".to_owned()),
            ..SamlStatus::failure(SamlStatusCode::Responder, SamlStatusDetail::PartialLogout)
        },
        signed: false,
    };
    assert_eq!(
        LogoutResponse::parse(&parse_xml(response.write().text())),
        Ok(response)
    );
}
