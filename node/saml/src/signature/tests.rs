//! Tests for interoperability with other implementations, and for the rejection of unusual
//! signatures.

use super::{Sha1Policy, XmlSignatureError, sign, verify};
use crate::keys::Certificate;
use crate::namespace::{PROTOCOL, SIGNATURE};
use crate::testdata::{ec_credential, idp_credential, sample, sp_certificate};
use crate::xml::{CanonicalXml, Element, XmlLimits, canonicalize, parse};

const RSA_REQUEST: &str = sample!("request-rsa.xml");

fn parse_xml(text: &str) -> Element {
    parse(text.as_bytes(), &XmlLimits::MESSAGE).unwrap()
}

fn verify_text(text: &str) -> Result<(), XmlSignatureError> {
    verify(&parse_xml(text), &[sp_certificate()], Sha1Policy::Deny)
}

/// Verifies the sample after one replacement.
fn verify_modified(from: &str, to: &str) -> Result<(), XmlSignatureError> {
    assert_eq!(RSA_REQUEST.matches(from).count(), 1, "{from}");
    verify_text(&RSA_REQUEST.replace(from, to))
}

fn assert_malformed(result: Result<(), XmlSignatureError>) {
    assert!(
        matches!(
            result,
            Err(XmlSignatureError::Malformed(_) | XmlSignatureError::Xml(_))
        ),
        "{result:?}"
    );
}

/// Returns the part of the sample from `from` through `to`.
fn excerpt(from: &str, to: &str) -> &'static str {
    let start = RSA_REQUEST.find(from).unwrap();
    let end = RSA_REQUEST[start..].find(to).unwrap() + start + to.len();
    &RSA_REQUEST[start..end]
}

#[test]
fn verifies_signatures_from_other_implementations() {
    assert_eq!(verify_text(RSA_REQUEST), Ok(()));
    assert_eq!(verify_text(sample!("request-signxml.xml")), Ok(()));
    let ecdsa = parse_xml(sample!("request-ecdsa.xml"));
    let certificates = [sp_certificate(), ec_credential().certificate().clone()];
    assert_eq!(verify(&ecdsa, &certificates, Sha1Policy::Deny), Ok(()));
}

#[test]
fn sha1_is_accepted_only_if_allowed() {
    let request = parse_xml(sample!("request-sha1.xml"));
    assert_eq!(
        verify(&request, &[sp_certificate()], Sha1Policy::Deny),
        Err(XmlSignatureError::Sha1NotAllowed)
    );
    assert_eq!(
        verify(&request, &[sp_certificate()], Sha1Policy::Allow),
        Ok(())
    );
}

#[test]
fn trusts_only_supplied_keys() {
    let request = parse_xml(sample!("request-signxml.xml"));
    let other: Certificate = idp_credential().certificate().clone();
    assert_eq!(
        verify(&request, &[other], Sha1Policy::Deny),
        Err(XmlSignatureError::Invalid)
    );
    assert_eq!(
        verify(&request, &[], Sha1Policy::Deny),
        Err(XmlSignatureError::NoCertificate)
    );
}

#[test]
fn detects_modifications() {
    assert_eq!(
        verify_modified("app.example.org/acs", "evil.example.org/acs"),
        Err(XmlSignatureError::DigestMismatch)
    );
    assert_eq!(
        verify_modified(" ForceAuthn=\"true\"", ""),
        Err(XmlSignatureError::DigestMismatch)
    );
    assert_eq!(
        verify_modified("#rsa-sha256", "#rsa-sha512"),
        Err(XmlSignatureError::Invalid)
    );
    assert_eq!(
        verify_modified("#rsa-sha256", "#hmac-sha256"),
        Err(XmlSignatureError::UnsupportedAlgorithm)
    );
    assert_eq!(
        verify_modified("#rsa-sha256", "#rsa-md5"),
        Err(XmlSignatureError::UnsupportedAlgorithm)
    );
    let digest = excerpt("<ds:DigestValue>", "</ds:DigestValue>");
    assert_eq!(
        verify_modified(digest, "<ds:DigestValue>AAAA</ds:DigestValue>"),
        Err(XmlSignatureError::Invalid)
    );
    assert_eq!(
        verify_modified(excerpt("<ds:Signature ", "</ds:Signature>"), ""),
        Err(XmlSignatureError::Unsigned)
    );
}

#[test]
fn reference_must_point_to_enclosing_element() {
    for uri in [
        "#",
        "#_r2",
        "_r1",
        "etc/passwd",
        "file:///dev/zero",
        "http://127.0.0.1/",
        "#xpointer(id('_r2'))",
        "#xpointer(//*)",
    ] {
        assert_malformed(verify_modified("URI=\"#_r1\"", &format!("URI=\"{uri}\"")));
    }
    assert_malformed(verify_modified(" URI=\"#_r1\"", ""));
    let reference = excerpt("<ds:Reference ", "</ds:Reference>");
    assert_malformed(verify_modified(reference, &reference.repeat(100)));
    assert_malformed(verify_modified(reference, ""));
}

#[test]
fn rejects_other_transforms() {
    let enveloped = "http://www.w3.org/2000/09/xmldsig#enveloped-signature";
    for uri in [
        "http://www.w3.org/TR/1999/REC-xslt-19991116",
        "http://www.w3.org/TR/1999/REC-xpath-19991116",
        "",
    ] {
        assert_malformed(verify_modified(enveloped, uri));
    }
    let transforms = excerpt("<ds:Transforms>", "</ds:Transforms>");
    assert_malformed(verify_modified(
        transforms,
        "<ds:Transforms></ds:Transforms>",
    ));
    assert_malformed(verify_modified(
        "</ds:Transforms>",
        "<ds:Transform Algorithm=\"http://www.w3.org/TR/1999/REC-xslt-19991116\"/></ds:Transforms>",
    ));
    let inclusive = "http://www.w3.org/TR/2001/REC-xml-c14n-20010315";
    let exclusive = "http://www.w3.org/2001/10/xml-exc-c14n#";
    assert_eq!(
        verify_text(&RSA_REQUEST.replace(exclusive, inclusive)),
        Err(XmlSignatureError::Invalid)
    );
    assert_malformed(verify_text(
        &RSA_REQUEST.replace(exclusive, "http://www.w3.org/2000/09/xmldsig#base64"),
    ));
}

#[test]
fn verifies_common_document_signatures() {
    for text in sample!("signatures.txt").split("\n\n") {
        assert_eq!(verify_text(text), Ok(()), "{text}");
        let changed = text.replace("/acs", "/other");
        assert_eq!(
            verify_text(&changed),
            Err(XmlSignatureError::DigestMismatch),
            "{text}"
        );
    }
}

#[test]
fn document_reference_is_valid_only_on_root() {
    let mut samples = sample!("signatures.txt").split("\n\n");
    let text = samples.next().unwrap();
    let outer = parse_xml(&format!("<outer>{text}</outer>"));
    assert_eq!(
        verify(&outer, &[sp_certificate()], Sha1Policy::Deny),
        Err(XmlSignatureError::Unsigned)
    );
    assert_malformed(verify(
        outer.elements().next().unwrap(),
        &[sp_certificate()],
        Sha1Policy::Deny,
    ));
    // Move the signature to a forged root that contains the signed document.
    let start = text.find("<ds:Signature").unwrap();
    let end = text.find("<SPSSODescriptor").unwrap();
    let signature = &text[start..end];
    let wrapped = format!("<outer>{signature}{}</outer>", text.replace(signature, ""));
    assert_eq!(
        verify_text(&wrapped),
        Err(XmlSignatureError::DigestMismatch)
    );
    assert_eq!(
        verify_text(&format!("<?added?>{text}")),
        Err(XmlSignatureError::DigestMismatch)
    );
}

#[test]
fn rejects_repeated_and_extra_elements() {
    for (from, to) in [
        ("<ds:SignedInfo>", "</ds:SignedInfo>"),
        ("<ds:SignatureValue>", "</ds:SignatureValue>"),
        ("<ds:Signature ", "</ds:Signature>"),
    ] {
        let repeated = excerpt(from, to);
        assert_malformed(verify_modified(repeated, &repeated.repeat(2)));
    }
    assert_malformed(verify_modified(
        "</ds:Signature>",
        "<ds:Object/></ds:Signature>",
    ));
    assert_malformed(verify_modified("</ds:Signature>", "<evil/></ds:Signature>"));
}

#[test]
fn rejects_signature_wrapping() {
    let signature = excerpt("<ds:Signature ", "</ds:Signature>");
    let original = RSA_REQUEST.replace(signature, "");
    let evil = original.replace("app.example.org/acs", "evil.example.org/acs");
    let forge = |inner: &str, id: &str| {
        evil.replace("ID=\"_r1\"", &format!("ID=\"{id}\"")).replace(
            "<samlp:NameIDPolicy",
            &format!("{inner}<samlp:NameIDPolicy"),
        )
    };
    // Place the original inside, next to and around the signature. The forged root has either the
    // same ID or a new one.
    let object = signature.replace(
        "</ds:Signature>",
        &format!("<ds:Object>{original}</ds:Object></ds:Signature>"),
    );
    let extensions = format!("{signature}<samlp:Extensions>{original}</samlp:Extensions>");
    let nested = format!("<samlp:Extensions>{RSA_REQUEST}</samlp:Extensions>");
    for id in ["_r1", "_evil"] {
        assert_malformed(verify_text(&forge(&object, id)));
        assert_malformed(verify_text(&forge(&extensions, id)));
        assert_eq!(
            verify_text(&forge(&nested, id)),
            Err(XmlSignatureError::Unsigned)
        );
    }
}

#[test]
fn signed_output_is_canonical_and_verifies() {
    for credential in [idp_credential(), ec_credential()] {
        let unsigned = CanonicalXml::write(PROTOCOL, "Response", [("ID", "_1")], |response| {
            response.leaf(SIGNATURE, "KeyName", [], "<&>");
            response.mark_signature_position();
            response.leaf(PROTOCOL, "Status", [], "");
        });
        let signed = sign(unsigned, &credential).unwrap();
        let root = parse_xml(signed.text());
        assert_eq!(canonicalize(&root, &[], None), signed.text());
        assert!(root.elements().nth(1).unwrap().is(SIGNATURE, "Signature"));
        assert_eq!(
            verify(&root, &[credential.certificate().clone()], Sha1Policy::Deny),
            Ok(())
        );
    }
    let no_id = CanonicalXml::write(PROTOCOL, "Response", [], |_| ());
    assert_eq!(
        sign(no_id, &idp_credential()),
        Err(XmlSignatureError::MissingId)
    );
}
