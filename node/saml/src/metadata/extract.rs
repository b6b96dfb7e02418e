//! Reduces a federation's metadata to the parts that describe SPs.

use super::document::{for_each_sp_chunk, is_non_sp_entity};
use super::{METADATA, MetadataError, MetadataValidity, TrustPolicy, UI, ui};
use crate::keys::Certificate;
use crate::namespace::SIGNATURE;
use crate::xml::Element;
use jiff::Timestamp;

/// The children of an entity that are not needed to parse an SP.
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

/// Properties of the document from which an extract was made.
#[derive(Clone, Debug)]
pub struct ExtractInfo {
    pub validity: MetadataValidity,
    /// When the original was published.
    pub issued_at: Option<Timestamp>,
    /// The signer of the original, if [`TrustPolicy`] requires a signature.
    pub signer: Option<Certificate>,
}

/// Validates metadata like [`parse_metadata`](super::parse_metadata), and passes the parts about
/// SPs to `write` in chunks.
///
/// The concatenated chunks are unsigned metadata, in which
/// [`parse_metadata`](super::parse_metadata) finds the same SPs.
///
/// # Errors
///
/// Fails if the metadata is rejected. The caller must then discard the chunks.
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

/// Returns whether an element is irrelevant to parsing SPs.
pub(super) fn is_unneeded(element: &Element) -> bool {
    is_non_sp_entity(element)
        || UNNEEDED_ELEMENTS
            .iter()
            .any(|name| element.is(METADATA, name))
        || element.is(SIGNATURE, "Signature")
        || element.is(UI, "Logo") && ui::parse_logo(element).is_none()
}
