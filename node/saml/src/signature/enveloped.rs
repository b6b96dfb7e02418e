//! A signature over the element that it is in.
//!
//! A signature is a direct child of the signed element, and has one reference, to that element. No other element has the same
//! ID. The transforms remove the signature and make the text canonical, and do nothing else.
//!
//! *Security*: a reference is never resolved. The digest is always that of the element that the caller uses, so signed
//! content in another place proves nothing.

use std::collections::HashSet;

use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::Error;
use super::algorithm::{DIGEST_SHA256, Method, Sha1, digest_method, sign_bytes, signature_method};
use crate::keys::{Certificate, Credential};
use crate::namespace::{EXCLUSIVE, SIGNATURE};
use crate::xml::{ALL_PREFIXES, Draft, Element, Writer, canonical, canonical_with_comments};

/// Canonical XML 1.0 and 1.1. They differ only in the attributes that an element inherits.
const INCLUSIVE: [&str; 2] = [
    "http://www.w3.org/TR/2001/REC-xml-c14n-20010315",
    "http://www.w3.org/2006/12/xml-c14n11",
];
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
    let reference = verify_reference(root, certificates, sha1)?;
    let signature = root.child(SIGNATURE, "Signature")?;
    let is_digest = |text: &str| {
        let mut context = Context::new(reference.method);
        context.update(reference.before(root).as_bytes());
        context.update(text.as_bytes());
        context.finish().as_ref() == reference.digest
    };
    let prefixes = reference.form.prefixes();
    // The standard leaves comments out of what an ID refers to, whatever the name of the form says. Some products sign them
    // all the same. Nothing that is read depends on them.
    if is_digest(&canonical(root, &prefixes, signature))
        || (reference.form.comments
            && is_digest(&canonical_with_comments(root, &prefixes, signature)))
    {
        Ok(())
    } else {
        Err(Error::Changed)
    }
}

/// Verifies who made the signature of an element, and that it refers to this element.
///
/// *Security*: the element may have been changed. The caller compares its digest with that of the reference.
pub(crate) fn verify_reference(
    root: &Element,
    certificates: &[Certificate],
    sha1: Sha1,
) -> Result<Reference, Error> {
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
    let reference = Reference::read(reference, root, sha1)?;
    check_ids(root.all())?;
    let text = if form.comments {
        canonical_with_comments(info, &form.prefixes(), None)
    } else {
        canonical(info, &form.prefixes(), None)
    };
    method.verify(text.as_bytes(), &decode(value)?, certificates)?;
    Ok(reference)
}

/// A canonical form.
pub(crate) struct Form {
    prefixes: Vec<String>,
    /// Whether its name says that it has comments.
    pub(crate) comments: bool,
}

/// What a signature says about the signed text.
pub(crate) struct Reference {
    /// Whether it names the document, and not the ID of an element.
    is_document: bool,
    pub(crate) form: Form,
    pub(crate) method: &'static aws_lc_rs::digest::Algorithm,
    pub(crate) digest: Vec<u8>,
}

impl Reference {
    /// What the digest covers before the signed element.
    pub(crate) fn before<'a>(&self, signed: &'a Element) -> &'a str {
        let prolog = signed.prolog().filter(|_| self.is_document);
        prolog.unwrap_or_default()
    }

    fn read(reference: &Element, signed: &Element, sha1: Sha1) -> Result<Self, Error> {
        expect(reference, "Reference")?;
        let [transforms, method, value] = exactly(reference)?;
        expect(transforms, "Transforms")?;
        expect(value, "DigestValue")?;
        let (enveloped, form) = match *children(transforms) {
            // The default of XML signatures.
            [enveloped] => (enveloped, Form::inclusive(false)),
            [enveloped, form] => (enveloped, Form::read(form, "Transform")?),
            _ => return Err(Error::Shape("Transforms needs one or two transforms")),
        };
        if algorithm(enveloped, "Transform")? != ENVELOPED {
            return Err(Error::Shape(
                "the first Transform must be enveloped-signature",
            ));
        }
        let uri = reference.required_attribute("URI")?.trim();
        let is_document = signed.prolog().is_some() && ["", "#xpointer(/)"].contains(&uri);
        if !is_document && signed.value("ID").is_none_or(|id| id_in(uri) != Some(id)) {
            return Err(Error::Shape(
                "Reference does not point to the enclosing element",
            ));
        }
        Ok(Self {
            is_document,
            form,
            method: digest_method(algorithm(method, "DigestMethod")?, sha1)?,
            digest: decode(value)?,
        })
    }
}

/// The ID in `#ID` or `#xpointer(id('ID'))`.
fn id_in(uri: &str) -> Option<&str> {
    match uri.strip_prefix("#xpointer(id(") {
        Some(rest) => Some(rest.strip_suffix("))")?.trim_matches(['\'', '"'])),
        None => uri.strip_prefix('#'),
    }
}

fn children(element: &Element) -> Vec<&Element> {
    element.elements().collect()
}

fn exactly<const N: usize>(element: &Element) -> Result<[&Element; N], Error> {
    let children = children(element).try_into();
    children.map_err(|_| Error::Shape("an element is missing or unexpected"))
}

fn expect(element: &Element, name: &str) -> Result<(), Error> {
    if element.is(SIGNATURE, name) {
        Ok(())
    } else {
        Err(Error::Shape("an element is in the wrong place"))
    }
}

/// The algorithm of an element that has no parameters.
fn algorithm<'a>(element: &'a Element, name: &str) -> Result<&'a str, Error> {
    expect(element, name)?;
    if element.elements().next().is_some() {
        return Err(Error::Shape("an algorithm has parameters"));
    }
    Ok(element.required_attribute("Algorithm")?.trim())
}

impl Form {
    /// The inclusive prefixes, as [`canonical`] takes them.
    pub(crate) fn prefixes(&self) -> Vec<&str> {
        self.prefixes.iter().map(String::as_str).collect()
    }

    fn inclusive(comments: bool) -> Self {
        Self {
            prefixes: vec![ALL_PREFIXES.to_owned()],
            comments,
        }
    }

    /// Reads an element that names a canonical form.
    fn read(element: &Element, name: &str) -> Result<Self, Error> {
        expect(element, name)?;
        let algorithm = element.required_attribute("Algorithm")?.trim();
        let plain = algorithm.strip_suffix(WITH_COMMENTS);
        let (comments, plain) = (plain.is_some(), plain.unwrap_or(algorithm));
        let is_inclusive = INCLUSIVE.contains(&plain.trim_end_matches('#'));
        if !is_inclusive && plain != EXCLUSIVE.uri {
            return Err(Error::Shape("an algorithm is not canonical XML"));
        }
        let prefixes = match children(element).as_slice() {
            [] if is_inclusive => return Ok(Self::inclusive(comments)),
            [] => None,
            [list] if !is_inclusive && list.is(EXCLUSIVE, "InclusiveNamespaces") => {
                list.attribute("PrefixList")
            }
            _ => return Err(Error::Shape("an algorithm has unknown parameters")),
        };
        let prefixes = prefixes.unwrap_or("").split_ascii_whitespace();
        let prefixes: Vec<String> = prefixes.take(PREFIXES + 1).map(str::to_owned).collect();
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
    let mut ids = elements.filter_map(|element| element.value("ID"));
    match ids.all(|id| seen.insert(id)) {
        true => Ok(()),
        false => Err(Error::Shape("two elements have the same ID")),
    }
}
