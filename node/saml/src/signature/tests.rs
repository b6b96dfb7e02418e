//! Signatures of other implementations are verified, and every other form than theirs is refused.

use super::{Error, Sha1, sign, verify};
use crate::keys::Certificate;
use crate::namespace::{PROTOCOL, SIGNATURE};
use crate::testdata::{curve, idp, sample, sp};
use crate::xml::{Draft, Element, Limits, canonical, read};

const RSA: &str = sample!("request-rsa.xml");

fn parse(text: &str) -> Element {
    read(text.as_bytes(), &Limits::MESSAGE).unwrap()
}

fn check(text: &str) -> Result<(), Error> {
    verify(&parse(text), &[sp()], Sha1::Refused)
}

/// Changes the sample and says what comes of it.
fn changed(from: &str, to: &str) -> Result<(), Error> {
    assert_eq!(RSA.matches(from).count(), 1, "{from}");
    check(&RSA.replace(from, to))
}

fn shape(outcome: Result<(), Error>) {
    assert!(
        matches!(outcome, Err(Error::Shape(_) | Error::Xml(_))),
        "{outcome:?}"
    );
}

/// The part of the sample from the start of one text to the end of another.
fn part(from: &str, to: &str) -> &'static str {
    let start = RSA.find(from).unwrap();
    let end = RSA[start..].find(to).unwrap() + start + to.len();
    &RSA[start..end]
}

#[test]
fn signatures_of_other_implementations_are_verified() {
    assert_eq!(check(RSA), Ok(()));
    assert_eq!(check(sample!("request-signxml.xml")), Ok(()));
    let ecdsa = parse(sample!("request-ecdsa.xml"));
    let certificates = [sp(), curve().certificate().clone()];
    assert_eq!(verify(&ecdsa, &certificates, Sha1::Refused), Ok(()));
}

#[test]
fn sha1_counts_only_where_it_is_allowed() {
    let request = parse(sample!("request-sha1.xml"));
    assert_eq!(verify(&request, &[sp()], Sha1::Refused), Err(Error::Sha1));
    assert_eq!(verify(&request, &[sp()], Sha1::Accepted), Ok(()));
}

#[test]
fn only_keys_of_the_caller_count() {
    let request = parse(sample!("request-signxml.xml"));
    let other: Certificate = idp().certificate().clone();
    assert_eq!(
        verify(&request, &[other], Sha1::Refused),
        Err(Error::Invalid)
    );
    assert_eq!(
        verify(&request, &[], Sha1::Refused),
        Err(Error::NoCertificate)
    );
}

#[test]
fn every_change_is_noticed() {
    assert_eq!(
        changed("app.example.org/acs", "evil.example.org/acs"),
        Err(Error::Changed)
    );
    assert_eq!(changed(" ForceAuthn=\"true\"", ""), Err(Error::Changed));
    assert_eq!(changed("#rsa-sha256", "#rsa-sha512"), Err(Error::Invalid));
    assert_eq!(
        changed("#rsa-sha256", "#hmac-sha256"),
        Err(Error::Algorithm)
    );
    assert_eq!(changed("#rsa-sha256", "#rsa-md5"), Err(Error::Algorithm));
    let digest = part("<ds:DigestValue>", "</ds:DigestValue>");
    assert_eq!(
        changed(digest, "<ds:DigestValue>AAAA</ds:DigestValue>"),
        Err(Error::Invalid)
    );
    assert_eq!(
        changed(part("<ds:Signature ", "</ds:Signature>"), ""),
        Err(Error::Unsigned)
    );
}

#[test]
fn a_reference_names_nothing_but_its_own_element() {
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
        shape(changed("URI=\"#_r1\"", &format!("URI=\"{uri}\"")));
    }
    shape(changed(" URI=\"#_r1\"", ""));
    let reference = part("<ds:Reference ", "</ds:Reference>");
    shape(changed(reference, &reference.repeat(100)));
    shape(changed(reference, ""));
}

#[test]
fn other_transforms_are_refused() {
    let enveloped = "http://www.w3.org/2000/09/xmldsig#enveloped-signature";
    for uri in [
        "http://www.w3.org/TR/1999/REC-xslt-19991116",
        "http://www.w3.org/TR/1999/REC-xpath-19991116",
        "",
    ] {
        shape(changed(enveloped, uri));
    }
    let transforms = part("<ds:Transforms>", "</ds:Transforms>");
    shape(changed(transforms, "<ds:Transforms></ds:Transforms>"));
    shape(changed(
        "</ds:Transforms>",
        "<ds:Transform Algorithm=\"http://www.w3.org/TR/1999/REC-xslt-19991116\"/></ds:Transforms>",
    ));
    let inclusive = "http://www.w3.org/TR/2001/REC-xml-c14n-20010315";
    let exclusive = "http://www.w3.org/2001/10/xml-exc-c14n#";
    assert_eq!(
        check(&RSA.replace(exclusive, inclusive)),
        Err(Error::Invalid)
    );
    shape(check(&RSA.replace(
        exclusive,
        "http://www.w3.org/2000/09/xmldsig#base64",
    )));
}

#[test]
fn every_usual_signature_over_the_whole_document_is_verified() {
    for text in sample!("signatures.txt").split("\n\n") {
        assert_eq!(check(text), Ok(()), "{text}");
        let changed = text.replace("/acs", "/other");
        assert_eq!(check(&changed), Err(Error::Changed), "{text}");
    }
}

#[test]
fn a_reference_to_the_document_covers_only_a_root() {
    let mut samples = sample!("signatures.txt").split("\n\n");
    let text = samples.next().unwrap();
    let outer = parse(&format!("<outer>{text}</outer>"));
    assert_eq!(verify(&outer, &[sp()], Sha1::Refused), Err(Error::Unsigned));
    shape(verify(
        outer.elements().next().unwrap(),
        &[sp()],
        Sha1::Refused,
    ));
    // The signature at a forged root, with the signed document inside.
    let start = text.find("<ds:Signature").unwrap();
    let end = text.find("<SPSSODescriptor").unwrap();
    let signature = &text[start..end];
    let wrapped = format!("<outer>{signature}{}</outer>", text.replace(signature, ""));
    assert_eq!(check(&wrapped), Err(Error::Changed));
    assert_eq!(check(&format!("<?added?>{text}")), Err(Error::Changed));
}

#[test]
fn repeated_and_additional_parts_are_refused() {
    for (from, to) in [
        ("<ds:SignedInfo>", "</ds:SignedInfo>"),
        ("<ds:SignatureValue>", "</ds:SignatureValue>"),
        ("<ds:Signature ", "</ds:Signature>"),
    ] {
        let repeated = part(from, to);
        shape(changed(repeated, &repeated.repeat(2)));
    }
    shape(changed("</ds:Signature>", "<ds:Object/></ds:Signature>"));
    shape(changed("</ds:Signature>", "<evil/></ds:Signature>"));
}

#[test]
fn a_signed_element_in_another_place_says_nothing_about_the_root() {
    let signature = part("<ds:Signature ", "</ds:Signature>");
    let original = RSA.replace(signature, "");
    let evil = original.replace("app.example.org/acs", "evil.example.org/acs");
    let with = |inner: &str, id: &str| {
        evil.replace("ID=\"_r1\"", &format!("ID=\"{id}\"")).replace(
            "<samlp:NameIDPolicy",
            &format!("{inner}<samlp:NameIDPolicy"),
        )
    };
    // The original inside the signature, beside it, and around it, with another id and with the same.
    let object = signature.replace(
        "</ds:Signature>",
        &format!("<ds:Object>{original}</ds:Object></ds:Signature>"),
    );
    let extensions = format!("{signature}<samlp:Extensions>{original}</samlp:Extensions>");
    let nested = format!("<samlp:Extensions>{RSA}</samlp:Extensions>");
    for id in ["_r1", "_evil"] {
        shape(check(&with(&object, id)));
        shape(check(&with(&extensions, id)));
        assert_eq!(check(&with(&nested, id)), Err(Error::Unsigned));
    }
}

#[test]
fn what_is_signed_here_is_canonical_and_verified() {
    for credential in [idp(), curve()] {
        let draft = Draft::write(PROTOCOL, "Response", [("ID", "_1")], |response| {
            response.leaf(SIGNATURE, "KeyName", [], "<&>");
            response.signature_place();
            response.leaf(PROTOCOL, "Status", [], "");
        });
        let signed = sign(draft, &credential).unwrap();
        let root = parse(signed.text());
        assert_eq!(canonical(&root, &[], None), signed.text());
        assert!(root.elements().nth(1).unwrap().is(SIGNATURE, "Signature"));
        assert_eq!(
            verify(&root, &[credential.certificate().clone()], Sha1::Refused),
            Ok(())
        );
    }
    let nameless = Draft::write(PROTOCOL, "Response", [], |_| ());
    assert_eq!(sign(nameless, &idp()), Err(Error::NoId));
}
