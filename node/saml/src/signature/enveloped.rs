//! Enveloped XML signatures.
//!
//! The signature must be a direct child of the signed element, with a single reference to that
//! element. No other element may have the same ID. The only allowed transforms remove the signature
//! and canonicalize the text.
//!
//! *Security*: references are never resolved. The digest is always computed over the element that
//! the caller uses, which defeats signature wrapping.

use std::collections::HashSet;

use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::XmlSignatureError;
use super::algorithm::{
    DIGEST_SHA256, Sha1Policy, SignatureMethod, digest_method, sign_bytes, signature_method,
};
use crate::keys::{Certificate, SamlCredential};
use crate::namespace::{EXCLUSIVE_C14N, SIGNATURE};
use crate::xml::{
    ALL_PREFIXES, CanonicalXml, Element, XmlWriter, canonicalize, canonicalize_with_comments,
};

/// Canonical XML 1.0 and 1.1. They differ only in the attributes that an element inherits.
const INCLUSIVE_C14N: [&str; 2] = [
    "http://www.w3.org/TR/2001/REC-xml-c14n-20010315",
    "http://www.w3.org/2006/12/xml-c14n11",
];
/// The URI suffix of a canonicalization method that keeps comments.
const WITH_COMMENTS: &str = "WithComments";
const ENVELOPED: &str = "http://www.w3.org/2000/09/xmldsig#enveloped-signature";

/// The limit on the entries of a `PrefixList`.
const MAX_PREFIXES: usize = 32;

/// Signs an element. Its `ID` must be unique in the message that it becomes part of.
///
/// # Errors
///
/// [`XmlSignatureError::MissingId`], and [`XmlSignatureError::Signing`] if the cryptographic library fails.
pub fn sign(
    unsigned: CanonicalXml,
    credential: &SamlCredential,
) -> Result<CanonicalXml, XmlSignatureError> {
    let (before, after) = unsigned.split_at_signature();
    let mut context = Context::new(&SHA256);
    context.update(before.as_bytes());
    context.update(after.as_bytes());
    let info = SignedInfo {
        reference: format!("#{}", unsigned.id().ok_or(XmlSignatureError::MissingId)?),
        digest: STANDARD.encode(context.finish()),
        method: signature_method(credential),
    };
    let signed = CanonicalXml::write(SIGNATURE, "SignedInfo", [], |writer| info.write(writer));
    let value = STANDARD.encode(sign_bytes(signed.text().as_bytes(), credential)?);
    let signature = CanonicalXml::write(SIGNATURE, "Signature", [], |signature| {
        signature.element(SIGNATURE, "SignedInfo", [], |writer| info.write(writer));
        signature.leaf(SIGNATURE, "SignatureValue", [], &value);
        signature.element(SIGNATURE, "KeyInfo", [], |info| {
            info.element(SIGNATURE, "X509Data", [], |data| {
                data.leaf(
                    SIGNATURE,
                    "X509Certificate",
                    [],
                    &credential.certificate().to_base64(),
                );
            });
        });
    });
    Ok(unsigned.with_signature(&signature))
}

/// The content that the signature value covers.
struct SignedInfo {
    reference: String,
    digest: String,
    method: &'static str,
}

impl SignedInfo {
    fn write(&self, writer: &mut XmlWriter) {
        write_algorithm(writer, "CanonicalizationMethod", EXCLUSIVE_C14N.uri);
        write_algorithm(writer, "SignatureMethod", self.method);
        writer.element(
            SIGNATURE,
            "Reference",
            [("URI", &*self.reference)],
            |writer| {
                writer.element(SIGNATURE, "Transforms", [], |writer| {
                    write_algorithm(writer, "Transform", ENVELOPED);
                    write_algorithm(writer, "Transform", EXCLUSIVE_C14N.uri);
                });
                write_algorithm(writer, "DigestMethod", DIGEST_SHA256);
                writer.leaf(SIGNATURE, "DigestValue", [], &self.digest);
            },
        );
    }
}

fn write_algorithm(writer: &mut XmlWriter, name: &str, algorithm: &str) {
    writer.leaf(SIGNATURE, name, [("Algorithm", algorithm)], "");
}

/// Returns whether the element has a `Signature` child, valid or not.
pub fn is_signed(element: &Element) -> bool {
    element.children(SIGNATURE, "Signature").next().is_some()
}

/// Verifies the signature of an element. If it is not the root, the caller must check the enclosing
/// elements and their IDs.
///
/// Keep using the same [`Element`] afterwards. Do not parse the text again, because only this tree
/// was verified.
///
/// # Errors
///
/// [`XmlSignatureError::Unsigned`] if there is no signature, or another error if it is invalid.
pub fn verify(
    root: &Element,
    certificates: &[Certificate],
    sha1: Sha1Policy,
) -> Result<(), XmlSignatureError> {
    let reference = verify_reference(root, certificates, sha1)?;
    let signature = root.child(SIGNATURE, "Signature")?;
    let digest_matches = |text: &str| {
        let mut context = Context::new(reference.digest_method);
        context.update(reference.signed_prolog(root).as_bytes());
        context.update(text.as_bytes());
        context.finish().as_ref() == reference.digest
    };
    let prefixes = reference.c14n.prefixes();
    // The standard excludes comments from a reference by ID, whatever the canonicalization method,
    // but some products sign them anyway. Comments never affect parsed values.
    if digest_matches(&canonicalize(root, &prefixes, signature))
        || (reference.c14n.with_comments
            && digest_matches(&canonicalize_with_comments(root, &prefixes, signature)))
    {
        Ok(())
    } else {
        Err(XmlSignatureError::DigestMismatch)
    }
}

/// Verifies the `SignedInfo` of an element's signature, and checks that it refers to this element.
///
/// *Security*: this does not detect changes to the element. The caller must compare its digest with
/// the one in the reference.
pub(crate) fn verify_reference(
    root: &Element,
    certificates: &[Certificate],
    sha1: Sha1Policy,
) -> Result<SignatureReference, XmlSignatureError> {
    let signature = root
        .child(SIGNATURE, "Signature")?
        .ok_or(XmlSignatureError::Unsigned)?;
    let (info, value) = match children(signature).as_slice() {
        [info, value] => (*info, *value),
        [info, value, key] if key.is(SIGNATURE, "KeyInfo") => (*info, *value),
        _ => {
            return Err(XmlSignatureError::Malformed(
                "Signature needs SignedInfo, SignatureValue and at most KeyInfo",
            ));
        }
    };
    expect_element(info, "SignedInfo")?;
    expect_element(value, "SignatureValue")?;
    let [canonicalization, method, reference] = exact_children(info)?;
    let c14n = Canonicalization::parse(canonicalization, "CanonicalizationMethod")?;
    let method = SignatureMethod::from_uri(parse_algorithm(method, "SignatureMethod")?, sha1)?;
    let reference = SignatureReference::parse(reference, root, sha1)?;
    check_unique_ids(root.subtree())?;
    let text = if c14n.with_comments {
        canonicalize_with_comments(info, &c14n.prefixes(), None)
    } else {
        canonicalize(info, &c14n.prefixes(), None)
    };
    method.verify(text.as_bytes(), &decode_base64(value)?, certificates)?;
    Ok(reference)
}

/// A canonicalization method with its inclusive prefixes.
pub(crate) struct Canonicalization {
    prefixes: Vec<String>,
    pub(crate) with_comments: bool,
}

/// The `Reference` element of a signature.
pub(crate) struct SignatureReference {
    /// Whether the URI refers to the whole document rather than to an element's ID.
    is_document: bool,
    pub(crate) c14n: Canonicalization,
    pub(crate) digest_method: &'static aws_lc_rs::digest::Algorithm,
    pub(crate) digest: Vec<u8>,
}

impl SignatureReference {
    /// Returns the text before the element that the digest covers.
    pub(crate) fn signed_prolog<'a>(&self, element: &'a Element) -> &'a str {
        let prolog = element.prolog().filter(|_| self.is_document);
        prolog.unwrap_or_default()
    }

    fn parse(
        reference: &Element,
        element: &Element,
        sha1: Sha1Policy,
    ) -> Result<Self, XmlSignatureError> {
        expect_element(reference, "Reference")?;
        let [transforms, method, value] = exact_children(reference)?;
        expect_element(transforms, "Transforms")?;
        expect_element(value, "DigestValue")?;
        let (enveloped, c14n) = match *children(transforms) {
            // XML Signature defaults to inclusive canonicalization.
            [enveloped] => (enveloped, Canonicalization::inclusive(false)),
            [enveloped, c14n] => (enveloped, Canonicalization::parse(c14n, "Transform")?),
            _ => {
                return Err(XmlSignatureError::Malformed(
                    "Transforms needs one or two transforms",
                ));
            }
        };
        if parse_algorithm(enveloped, "Transform")? != ENVELOPED {
            return Err(XmlSignatureError::Malformed(
                "the first Transform must be enveloped-signature",
            ));
        }
        let uri = reference.required_attribute("URI")?.trim();
        let is_document = element.prolog().is_some() && ["", "#xpointer(/)"].contains(&uri);
        if !is_document
            && element
                .trimmed_attribute("ID")
                .is_none_or(|id| referenced_id(uri) != Some(id))
        {
            return Err(XmlSignatureError::Malformed(
                "Reference does not point to the enclosing element",
            ));
        }
        Ok(Self {
            is_document,
            c14n,
            digest_method: digest_method(parse_algorithm(method, "DigestMethod")?, sha1)?,
            digest: decode_base64(value)?,
        })
    }
}

/// Extracts the ID from `#ID` or `#xpointer(id('ID'))`.
fn referenced_id(uri: &str) -> Option<&str> {
    match uri.strip_prefix("#xpointer(id(") {
        Some(rest) => Some(rest.strip_suffix("))")?.trim_matches(['\'', '"'])),
        None => uri.strip_prefix('#'),
    }
}

fn children(element: &Element) -> Vec<&Element> {
    element.elements().collect()
}

fn exact_children<const N: usize>(element: &Element) -> Result<[&Element; N], XmlSignatureError> {
    let children = children(element).try_into();
    children.map_err(|_| XmlSignatureError::Malformed("an element is missing or unexpected"))
}

fn expect_element(element: &Element, name: &str) -> Result<(), XmlSignatureError> {
    if element.is(SIGNATURE, name) {
        Ok(())
    } else {
        Err(XmlSignatureError::Malformed(
            "an element is in the wrong place",
        ))
    }
}

/// Returns the `Algorithm` attribute. The element must have no parameters.
fn parse_algorithm<'a>(element: &'a Element, name: &str) -> Result<&'a str, XmlSignatureError> {
    expect_element(element, name)?;
    if element.elements().next().is_some() {
        return Err(XmlSignatureError::Malformed("an algorithm has parameters"));
    }
    Ok(element.required_attribute("Algorithm")?.trim())
}

impl Canonicalization {
    /// Returns the inclusive prefixes in the form that [`canonicalize`] takes.
    pub(crate) fn prefixes(&self) -> Vec<&str> {
        self.prefixes.iter().map(String::as_str).collect()
    }

    fn inclusive(with_comments: bool) -> Self {
        Self {
            prefixes: vec![ALL_PREFIXES.to_owned()],
            with_comments,
        }
    }

    /// Parses a `CanonicalizationMethod` or `Transform` element.
    fn parse(element: &Element, name: &str) -> Result<Self, XmlSignatureError> {
        expect_element(element, name)?;
        let algorithm = element.required_attribute("Algorithm")?.trim();
        let base_uri = algorithm.strip_suffix(WITH_COMMENTS);
        let (with_comments, base_uri) = (base_uri.is_some(), base_uri.unwrap_or(algorithm));
        let is_inclusive = INCLUSIVE_C14N.contains(&base_uri.trim_end_matches('#'));
        if !is_inclusive && base_uri != EXCLUSIVE_C14N.uri {
            return Err(XmlSignatureError::Malformed(
                "an algorithm is not canonical XML",
            ));
        }
        let prefixes = match children(element).as_slice() {
            [] if is_inclusive => return Ok(Self::inclusive(with_comments)),
            [] => None,
            [list] if !is_inclusive && list.is(EXCLUSIVE_C14N, "InclusiveNamespaces") => {
                list.attribute("PrefixList")
            }
            _ => {
                return Err(XmlSignatureError::Malformed(
                    "an algorithm has unknown parameters",
                ));
            }
        };
        let prefixes = prefixes.unwrap_or("").split_ascii_whitespace();
        let prefixes: Vec<String> = prefixes.take(MAX_PREFIXES + 1).map(str::to_owned).collect();
        if prefixes.len() > MAX_PREFIXES {
            return Err(XmlSignatureError::Malformed("PrefixList is too long"));
        }
        Ok(Self {
            prefixes,
            with_comments,
        })
    }
}

fn decode_base64(element: &Element) -> Result<Vec<u8>, XmlSignatureError> {
    let text: String = element.text()?.split_ascii_whitespace().collect();
    STANDARD
        .decode(text)
        .map_err(|_| XmlSignatureError::Malformed("a value is not base64"))
}

/// Fails if two elements have the same ID, which would make a reference ambiguous.
pub(crate) fn check_unique_ids<'a>(
    elements: impl Iterator<Item = &'a Element>,
) -> Result<(), XmlSignatureError> {
    let mut seen = HashSet::new();
    let mut ids = elements.filter_map(|element| element.trimmed_attribute("ID"));
    if ids.all(|id| seen.insert(id)) {
        Ok(())
    } else {
        Err(XmlSignatureError::Malformed(
            "two elements have the same ID",
        ))
    }
}
