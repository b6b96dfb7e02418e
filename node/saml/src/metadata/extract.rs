//! Makes the metadata of a federation shorter: what only identity providers and people need is left out.

use super::document::{for_each_sp_chunk, is_non_sp_entity};
use super::{METADATA, MetadataError, MetadataValidity, TrustPolicy, UI, ui};
use crate::keys::Certificate;
use crate::namespace::SIGNATURE;
use crate::xml::Element;
use jiff::Timestamp;

/// The parts of an entity that no service provider is read from.
const UNNEEDED_ELEMENTS: [&str; 8] = [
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
pub struct ExtractInfo {
    pub validity: MetadataValidity,
    /// When the publisher made the longer text.
    pub issued_at: Option<Timestamp>,
    /// Who signed the longer text, if [`TrustPolicy`] demands a signature.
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
    trust: &TrustPolicy<'_>,
    mut write: impl FnMut(&str),
) -> Result<ExtractInfo, MetadataError> {
    let info = for_each_sp_chunk(text, trust, |chunk| {
        write(&chunk.canonical(&[], None, false));
        Ok(())
    })?;
    Ok(ExtractInfo {
        validity: info.validity,
        issued_at: info.version.issued_at,
        signer: info.signer,
    })
}

/// Whether no service provider is read from an element.
pub(super) fn is_unneeded(element: &Element) -> bool {
    is_non_sp_entity(element)
        || UNNEEDED_ELEMENTS
            .iter()
            .any(|name| element.is(METADATA, name))
        || element.is(SIGNATURE, "Signature")
        || element.is(UI, "Logo") && ui::parse_logo(element).is_none()
}
