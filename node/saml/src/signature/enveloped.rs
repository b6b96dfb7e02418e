//! A signature over the element that it is in.
//!
//! Exactly one form is accepted: a direct child of the signed element, with one reference to that element, the two
//! transforms that SAML prescribes, with or without comments, and no other element with the same ID. Everything that
//! moves signed content to another place breaks this form.

use std::collections::HashSet;

use aws_lc_rs::digest::{Context, SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::Error;
use super::algorithm::{DIGEST_SHA256, Method, Sha1, digest_method, sign_bytes, signature_method};
use crate::keys::{Certificate, Credential};
use crate::namespace::{EXCLUSIVE, SIGNATURE};
use crate::xml::{Draft, Element, Writer, canonical, canonical_with_comments};

/// What the name of a canonical form ends with that has comments.
const WITH_COMMENTS: &str = "WithComments";
const ENVELOPED: &str = "http://www.w3.org/2000/09/xmldsig#enveloped-signature";

/// Longest list of prefixes that a signature may add to the canonical text.
const PREFIXES: usize = 32;

/// Signs an element. Its `ID` must be unique in the message that it becomes part of.
///
/// # Errors
///
/// [`Error::NoId`], and [`Error::Signing`] if the cryptographic library fails.
pub fn sign(draft: Draft, credential: &Credential) -> Result<Draft, Error> {
    let (before, after) = draft.around_signature();
    let mut context = Context::new(&SHA256);
    context.update(before.as_bytes());
    context.update(after.as_bytes());
    let info = Info {
        reference: format!("#{}", draft.id().ok_or(Error::NoId)?),
        digest: STANDARD.encode(context.finish()),
        method: signature_method(credential),
    };
    let signed = Draft::write(SIGNATURE, "SignedInfo", [], |writer| info.write(writer));
    let value = STANDARD.encode(sign_bytes(signed.text().as_bytes(), credential)?);
    let signature = Draft::write(SIGNATURE, "Signature", [], |signature| {
        signature.element(SIGNATURE, "SignedInfo", [], |writer| info.write(writer));
        signature.leaf(SIGNATURE, "SignatureValue", [], &value);
        signature.element(SIGNATURE, "KeyInfo", [], |info| {
            info.element(SIGNATURE, "X509Data", [], |data| {
                data.leaf(
                    SIGNATURE,
                    "X509Certificate",
                    [],
                    &credential.certificate().base64(),
                );
            });
        });
    });
    Ok(draft.with_signature(&signature))
}

/// What the signature value covers.
struct Info {
    reference: String,
    digest: String,
    method: &'static str,
}

impl Info {
    fn write(&self, writer: &mut Writer) {
        empty(writer, "CanonicalizationMethod", EXCLUSIVE.uri);
        empty(writer, "SignatureMethod", self.method);
        writer.element(
            SIGNATURE,
            "Reference",
            [("URI", &*self.reference)],
            |writer| {
                writer.element(SIGNATURE, "Transforms", [], |writer| {
                    empty(writer, "Transform", ENVELOPED);
                    empty(writer, "Transform", EXCLUSIVE.uri);
                });
                empty(writer, "DigestMethod", DIGEST_SHA256);
                writer.leaf(SIGNATURE, "DigestValue", [], &self.digest);
            },
        );
    }
}

fn empty(writer: &mut Writer, name: &str, algorithm: &str) {
    writer.leaf(SIGNATURE, name, [("Algorithm", algorithm)], "");
}

/// Whether the element has a signature of its own, valid or not.
pub fn is_signed(element: &Element) -> bool {
    element.children(SIGNATURE, "Signature").next().is_some()
}

/// Verifies that the sender signed this element. If it is not the root, the caller checks the IDs and the elements around it.
///
/// Use the same [`Element`] afterwards: the signature says nothing about another reading of the text.
///
/// # Errors
///
/// [`Error::Unsigned`] if there is no signature, and others if it does not count.
pub fn verify(root: &Element, certificates: &[Certificate], sha1: Sha1) -> Result<(), Error> {
    let signature = root.child(SIGNATURE, "Signature")?.ok_or(Error::Unsigned)?;
    let (info, value) = match children(signature).as_slice() {
        [info, value] => (*info, *value),
        [info, value, key] if key.is(SIGNATURE, "KeyInfo") => (*info, *value),
        _ => {
            return Err(Error::Shape(
                "Signature needs SignedInfo, SignatureValue and at most KeyInfo",
            ));
        }
    };
    expect(info, "SignedInfo")?;
    expect(value, "SignatureValue")?;
    let [canonicalization, method, reference] = exactly(info)?;
    let form = Form::read(canonicalization, "CanonicalizationMethod")?;
    let method = Method::new(algorithm(method, "SignatureMethod")?, sha1)?;
    let reference = Reference::read(reference, sha1)?;
    let id = root
        .attribute("ID")
        .ok_or(Error::Shape("the signed element has no ID"))?;
    if reference.uri.strip_prefix('#') != Some(id) {
        return Err(Error::Shape(
            "Reference does not name the element that it is in",
        ));
    }
    check_ids(root.all())?;
    let text = if form.comments {
        canonical_with_comments(info, &form.prefixes, None)
    } else {
        canonical(info, &form.prefixes, None)
    };
    method.verify(text.as_bytes(), &decode(value)?, certificates)?;
    let is_digest =
        |text: &str| digest(reference.method, text.as_bytes()).as_ref() == reference.digest;
    let Form { prefixes, comments } = &reference.form;
    // The standard leaves comments out of what an ID refers to, whatever the name of the form says. Some products sign them
    // all the same. Nothing that is read depends on them.
    if is_digest(&canonical(root, prefixes, Some(signature)))
        || (*comments && is_digest(&canonical_with_comments(root, prefixes, Some(signature))))
    {
        Ok(())
    } else {
        Err(Error::Changed)
    }
}

/// A canonical form: exclusive XML.
pub(crate) struct Form<'a> {
    pub(crate) prefixes: Vec<&'a str>,
    /// Whether its name says that it has comments.
    pub(crate) comments: bool,
}

struct Reference<'a> {
    uri: &'a str,
    form: Form<'a>,
    method: &'static aws_lc_rs::digest::Algorithm,
    digest: Vec<u8>,
}

impl<'a> Reference<'a> {
    fn read(reference: &'a Element, sha1: Sha1) -> Result<Self, Error> {
        expect(reference, "Reference")?;
        let [transforms, method, value] = exactly(reference)?;
        expect(transforms, "Transforms")?;
        expect(value, "DigestValue")?;
        let [enveloped, canonicalization] = exactly(transforms)?;
        if algorithm(enveloped, "Transform")? != ENVELOPED {
            return Err(Error::Shape(
                "the first Transform must be enveloped-signature",
            ));
        }
        Ok(Self {
            uri: reference.required_attribute("URI")?,
            form: Form::read(canonicalization, "Transform")?,
            method: digest_method(algorithm(method, "DigestMethod")?, sha1)?,
            digest: decode(value)?,
        })
    }
}

fn children(element: &Element) -> Vec<&Element> {
    element.elements().collect()
}

fn exactly<const N: usize>(element: &Element) -> Result<[&Element; N], Error> {
    let children = children(element).try_into();
    children.map_err(|_| Error::Shape("an element is missing or one too many"))
}

fn expect(element: &Element, name: &str) -> Result<(), Error> {
    if element.is(SIGNATURE, name) {
        Ok(())
    } else {
        Err(Error::Shape("an element stands in the wrong place"))
    }
}

/// The algorithm of an element that has no parameters.
fn algorithm<'a>(element: &'a Element, name: &str) -> Result<&'a str, Error> {
    expect(element, name)?;
    if element.elements().next().is_some() {
        return Err(Error::Shape("an algorithm has parameters"));
    }
    Ok(element.required_attribute("Algorithm")?)
}

impl<'a> Form<'a> {
    /// Reads an element that names exclusive canonical XML, the only form that is accepted.
    pub(crate) fn read(element: &'a Element, name: &str) -> Result<Self, Error> {
        expect(element, name)?;
        let algorithm = element.required_attribute("Algorithm")?;
        let after = algorithm.strip_prefix(EXCLUSIVE.uri);
        let comments = match after {
            Some("") => false,
            Some(WITH_COMMENTS) => true,
            _ => return Err(Error::Shape("the canonical form must be exclusive XML")),
        };
        let prefixes = match children(element).as_slice() {
            [] => None,
            [list] if list.is(EXCLUSIVE, "InclusiveNamespaces") => list.attribute("PrefixList"),
            _ => return Err(Error::Shape("an algorithm has unknown parameters")),
        };
        let prefixes = prefixes.unwrap_or("").split_ascii_whitespace();
        let prefixes: Vec<&str> = prefixes.take(PREFIXES + 1).collect();
        if prefixes.len() > PREFIXES {
            return Err(Error::Shape("PrefixList is too long"));
        }
        Ok(Self { prefixes, comments })
    }
}

fn decode(element: &Element) -> Result<Vec<u8>, Error> {
    let text: String = element.text()?.split_ascii_whitespace().collect();
    STANDARD
        .decode(text)
        .map_err(|_| Error::Shape("a value is not base64"))
}

/// Fails if two of these elements have the same ID: a reference could then mean either.
pub(crate) fn check_ids<'a>(elements: impl Iterator<Item = &'a Element>) -> Result<(), Error> {
    let mut seen = HashSet::new();
    let mut ids = elements.filter_map(|element| element.attribute("ID"));
    match ids.all(|id| seen.insert(id)) {
        true => Ok(()),
        false => Err(Error::Shape("two elements have the same ID")),
    }
}
