//! Messages are read as they were written, and wrong ones are refused.

use super::*;
use crate::encryption::{Cipher, Recipient};
use crate::keys::Certificate;
use crate::namespace::{ASSERTION, ENCRYPTION, SIGNATURE};
use crate::signature::{Sha1, sign, verify};
use crate::testdata::{curve, idp, sample, sp};
use crate::xml::{Element, Limits, canonical, read};
use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, Aad, Algorithm, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::cipher;
use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPrivateDecryptingKey, PrivateDecryptingKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::PrivatePkcs8KeyDer;
use rustls_pki_types::pem::PemObject as _;

const REQUEST: &str = sample!("request-rsa.xml");

fn parse(text: &str) -> Element {
    read(text.as_bytes(), &Limits::MESSAGE).unwrap()
}

fn header() -> Header {
    Header {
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

fn response() -> Response {
    let attribute = |name: &str, values| Attribute {
        name: name.to_owned(),
        name_format: Some("urn:oasis:names:tc:SAML:2.0:attrname-format:uri".to_owned()),
        friendly_name: None,
        values,
    };
    let text = |value: &str| Value::Text(value.to_owned());
    Response {
        header: header(),
        in_response_to: Some("_r1".to_owned()),
        status: Status::SUCCESS,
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
                    vec![Value::NameId(name_id()), text("")],
                ),
            ],
        }),
    }
}

#[test]
fn a_request_is_read_with_all_its_fields() {
    let request = AuthnRequest::read(&parse(REQUEST)).unwrap();
    assert_eq!(request.header.id, "_r1");
    assert_eq!(request.header.issuer, "https://app.example.org/sp");
    assert_eq!(
        request.header.destination.as_deref(),
        Some("https://sso.example.org/idp")
    );
    assert_eq!(
        request.consumer_url.as_deref(),
        Some("https://app.example.org/acs")
    );
    assert!(
        request
            .name_id_format
            .is_some_and(|format| format.ends_with(":persistent"))
    );
    assert!(request.signed && request.force_authn && request.allow_create && !request.is_passive);
    assert_eq!((request.consumer_index, request.context), (None, None));

    let policy = "<samlp:NameIDPolicy";
    let context = "<samlp:RequestedAuthnContext Comparison='minimum'><saml:AuthnContextClassRef>a</saml:AuthnContextClassRef>\
         <saml:AuthnContextClassRef>b</saml:AuthnContextClassRef></samlp:RequestedAuthnContext>";
    let text = REQUEST
        .replace(policy, &format!("{context}{policy}"))
        .replace(
            "AssertionConsumerServiceURL=\"https://app.example.org/acs\"",
            "AssertionConsumerServiceIndex='7'",
        );
    let request = AuthnRequest::read(&parse(&text)).unwrap();
    assert_eq!(request.consumer_index, Some(7));
    let context = request.context.unwrap();
    assert_eq!(
        (context.comparison, context.classes),
        (Comparison::Minimum, vec!["a".to_owned(), "b".to_owned()])
    );
}

#[test]
fn wrong_requests_are_refused() {
    let refused = |from: &str, to: &str| {
        assert!(REQUEST.contains(from));
        AuthnRequest::read(&parse(&REQUEST.replace(from, to))).unwrap_err()
    };
    assert_eq!(refused("AuthnRequest", "AuthnQuery"), Error::Kind);
    assert_eq!(
        refused("SAML:2.0:protocol", "SAML:1.0:protocol"),
        Error::Kind
    );
    assert_eq!(
        refused("Version=\"2.0\"", "Version=\"2.1\""),
        Error::Version
    );
    for id in [
        "",
        "a b",
        "a:b",
        "&quot;&gt;&lt;script&gt;",
        &"x".repeat(300),
    ] {
        assert_eq!(refused("ID=\"_r1\"", &format!("ID=\"{id}\"")), Error::Id);
    }
    assert!(matches!(
        refused("ID=\"_r1\"", "samlp:ID=\"_r1\""),
        Error::Xml(_)
    ));
    assert_eq!(
        refused("2030-01-02", "2030-13-02"),
        Error::Value("IssueInstant")
    );
    let digit = REQUEST.replace("ID=\"_r1\"", "ID=\"1\"");
    assert_eq!(AuthnRequest::read(&parse(&digit)).unwrap().header.id, "1");
    let python = REQUEST.replace(
        "ForceAuthn=\"true\"",
        "ForceAuthn=\"True\" IsPassive='False'",
    );
    let python = AuthnRequest::read(&parse(&python)).unwrap();
    assert!(python.force_authn && !python.is_passive);
    assert_eq!(
        refused("ForceAuthn=\"true\"", "ForceAuthn=\"yes\""),
        Error::Value("ForceAuthn")
    );
    assert_eq!(
        refused("https://app.example.org/sp", ""),
        Error::Value("Issuer")
    );
    assert!(matches!(
        refused("https://app.example.org/sp", "a<b/>c"),
        Error::Xml(_)
    ));
}

#[test]
fn a_response_is_canonical_and_both_signatures_count() {
    for credential in [idp(), curve()] {
        let protection = Protection {
            sign_assertion: Some(&credential),
            sign_response: Some(&credential),
            encrypt_assertion: None,
        };
        let draft = response().write(protection).unwrap();
        let root = parse(draft.text());
        assert_eq!(canonical(&root, &[], None), draft.text());
        let certificates = [credential.certificate().clone()];
        assert_eq!(verify(&root, &certificates, Sha1::Refused), Ok(()));
        let assertion = root.required(ASSERTION, "Assertion").unwrap();
        assert_eq!(verify(assertion, &certificates, Sha1::Refused), Ok(()));

        let subject = assertion.required(ASSERTION, "Subject").unwrap();
        let name = subject.required(ASSERTION, "NameID").unwrap();
        assert_eq!(NameId::read(name), Ok(name_id()));
        let attributes = assertion.required(ASSERTION, "AttributeStatement").unwrap();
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
fn an_unasked_response_refers_to_no_request() {
    let mut unasked = response();
    unasked.in_response_to = None;
    unasked.assertion.as_mut().unwrap().in_response_to = None;
    let text = unasked.write(Protection::default()).unwrap().into_text();
    assert!(!text.contains("InResponseTo") && !text.contains("Signature"));
}

#[test]
fn an_error_says_why_and_has_no_assertion() {
    let status = Status::failure(Code::Responder, Detail::NoPassive);
    let error = Response {
        status: status.clone(),
        assertion: None,
        ..response()
    };
    let root = parse(error.write(Protection::default()).unwrap().text());
    assert_eq!(Status::read(&root), Ok(status));
    assert!(root.child(ASSERTION, "Assertion").unwrap().is_none());
}

/// The bytes of the `CipherValue` inside an element.
fn cipher_value(element: &Element) -> Vec<u8> {
    let data = element.required(ENCRYPTION, "CipherData").unwrap();
    STANDARD
        .decode(
            data.required(ENCRYPTION, "CipherValue")
                .unwrap()
                .text()
                .unwrap(),
        )
        .unwrap()
}

fn open_gcm(algorithm: &'static Algorithm, secret: &[u8], content: &[u8]) -> Vec<u8> {
    let secret = LessSafeKey::new(UnboundKey::new(algorithm, secret).unwrap());
    let (nonce, text) = content.split_at(12);
    let nonce = Nonce::try_assume_unique_for_key(nonce).unwrap();
    let mut text = text.to_owned();
    let opened = secret.open_in_place(nonce, Aad::empty(), &mut text);
    opened.unwrap().to_owned()
}

fn open_cbc(secret: &[u8], content: &[u8]) -> Vec<u8> {
    let algorithm = match secret.len() {
        16 => &cipher::AES_128,
        _ => &cipher::AES_256,
    };
    let secret = cipher::UnboundCipherKey::new(algorithm, secret).unwrap();
    let secret = cipher::PaddedBlockDecryptingKey::cbc_pkcs7(secret).unwrap();
    let (start, text) = content.split_first_chunk::<16>().unwrap();
    let mut text = text.to_owned();
    let context = cipher::DecryptionContext::Iv128(start.into());
    secret.decrypt(&mut text, context).unwrap().to_owned()
}

#[test]
fn an_encrypted_assertion_is_the_signed_one() {
    let credential = idp();
    let key = PrivatePkcs8KeyDer::from_pem_slice(sample!("sp.key").as_bytes()).unwrap();
    let key = PrivateDecryptingKey::from_pkcs8(key.secret_pkcs8_der()).unwrap();
    let key = OaepPrivateDecryptingKey::new(key).unwrap();
    for (cipher, algorithm) in [
        (Cipher::Aes128Gcm, Some(&AES_128_GCM)),
        (Cipher::Aes256Gcm, Some(&AES_256_GCM)),
        (Cipher::Aes128Cbc, None),
        (Cipher::Aes256Cbc, None),
    ] {
        let reader = Recipient::from(sp());
        let protection = Protection {
            sign_assertion: Some(&credential),
            sign_response: Some(&credential),
            encrypt_assertion: Some((&reader, cipher)),
        };
        let draft = response().write(protection).unwrap();
        assert!(!draft.text().contains("alice"));
        let root = parse(draft.text());
        let certificates: [Certificate; 1] = [credential.certificate().clone()];
        assert_eq!(verify(&root, &certificates, Sha1::Refused), Ok(()));

        let encrypted = root.required(ASSERTION, "EncryptedAssertion").unwrap();
        let data = encrypted.required(ENCRYPTION, "EncryptedData").unwrap();
        let info = data.required(SIGNATURE, "KeyInfo").unwrap();
        let wrapped = cipher_value(info.required(ENCRYPTION, "EncryptedKey").unwrap());
        let mut buffer = vec![0; 256];
        let secret = key
            .decrypt(&OAEP_SHA1_MGF1SHA1, &wrapped, &mut buffer, None)
            .unwrap();
        let content = cipher_value(data);
        let text = match algorithm {
            Some(algorithm) => open_gcm(algorithm, secret, &content),
            None => open_cbc(secret, &content),
        };
        let assertion = read(&text, &Limits::MESSAGE).unwrap();
        assert_eq!(verify(&assertion, &certificates, Sha1::Refused), Ok(()));
    }
    let reader = Recipient::from(curve().certificate().clone());
    let protection = Protection {
        encrypt_assertion: Some((&reader, Cipher::default())),
        ..Protection::default()
    };
    assert!(matches!(
        response().write(protection),
        Err(Error::Encryption(_))
    ));
}

#[test]
fn messages_of_a_logout_are_read_as_they_were_written() {
    let mut request = LogoutRequest {
        header: header(),
        not_on_or_after: Some("2030-01-01T00:05:00Z".parse().unwrap()),
        name_id: name_id(),
        session_indexes: vec!["_s1".to_owned(), "_s2".to_owned()],
        signed: false,
    };
    assert_eq!(
        LogoutRequest::read(&parse(request.write().text())),
        Ok(request.clone())
    );
    request.signed = true;
    let signed = sign(request.write(), &idp()).unwrap();
    assert_eq!(
        LogoutRequest::read(&parse(signed.text())),
        Ok(request.clone())
    );

    let encrypted = request
        .write()
        .into_text()
        .replace("saml2:NameID", "saml2:EncryptedID");
    assert_eq!(
        LogoutRequest::read(&parse(&encrypted)),
        Err(Error::EncryptedId)
    );
    assert_eq!(LogoutResponse::read(&parse(&encrypted)), Err(Error::Kind));

    let response = LogoutResponse {
        header: header(),
        in_response_to: Some("_r1".to_owned()),
        status: Status {
            message: Some("two services did not answer".to_owned()),
            ..Status::failure(Code::Responder, Detail::PartialLogout)
        },
        signed: false,
    };
    assert_eq!(
        LogoutResponse::read(&parse(response.write().text())),
        Ok(response)
    );
}
