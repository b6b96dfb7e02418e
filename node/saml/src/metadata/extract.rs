//! Makes the metadata of a federation shorter: what only identity providers and people need is left out.

use super::source::{is_no_service, pass};
use super::{Error, METADATA, Trust, UI, Validity, ui};
use crate::keys::Certificate;
use crate::namespace::SIGNATURE;
use crate::xml::Element;
use jiff::Timestamp;

/// The parts of an entity that no service provider is read from.
const UNNEEDED: [&str; 8] = [
    "AdditionalMetadataLocation",
    "AffiliationDescriptor",
    "AttributeAuthorityDescriptor",
    "AuthnAuthorityDescriptor",
    "ContactPerson",
    "IDPSSODescriptor",
    "PDPDescriptor",
    "RoleDescriptor",
];

/// What an extract does not say itself.
#[derive(Clone, Debug)]
pub struct Extract {
    pub validity: Validity,
    /// When the publisher made the longer text.
    pub issued: Option<Timestamp>,
    /// Who signed the longer text, if [`Trust`] demands a signature.
    pub signer: Option<Certificate>,
}

/// Checks metadata like [`read`](super::read), and gives what it says about service providers to `take`, in parts.
///
/// Together they are metadata in which [`read`](super::read) finds the same. It has no signature.
///
/// # Errors
///
/// Nothing of the text can be used, and nothing that `take` got.
pub fn extract(
    text: &[u8],
    trust: &Trust<'_>,
    mut take: impl FnMut(&str),
) -> Result<Extract, Error> {
    let head = pass(text, trust, |piece| {
        take(&piece.canonical(&[], None, false));
        Ok(())
    })?;
    Ok(Extract {
        validity: head.validity,
        issued: head.stamp.issued,
        signer: head.signer,
    })
}

/// Whether no service provider is read from an element.
pub(super) fn is_unneeded(element: &Element) -> bool {
    is_no_service(element)
        || UNNEEDED.iter().any(|name| element.is(METADATA, name))
        || element.is(SIGNATURE, "Signature")
        || element.is(UI, "Logo") && ui::logo(element).is_none()
}
