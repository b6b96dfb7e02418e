//! Finds one entity in metadata, whatever its role.

use jiff::Timestamp;

use super::document::for_each_chunk;
use super::{METADATA, MetadataError, TrustPolicy};
use crate::keys::Certificate;
use crate::xml::{Element, canonicalize};

/// Returns the entity with this id as a standalone document. The metadata must be valid at `now`,
/// and signed by one of `certificates` if those are given.
///
/// # Errors
///
/// Fails if the metadata is rejected, or contains the entity twice.
pub fn find_entity(
    text: &[u8],
    certificates: Option<&[Certificate]>,
    now: Timestamp,
    id: &str,
) -> Result<Option<String>, MetadataError> {
    let trust = TrustPolicy {
        now,
        certificates,
        max_validity: None,
        previous: None,
        ignore_expiry: false,
    };
    let mut found = None;
    for_each_chunk(text, &trust, |chunk| search(&chunk.root, id, &mut found))?;
    Ok(found)
}

fn search(element: &Element, id: &str, found: &mut Option<String>) -> Result<(), MetadataError> {
    if element.is(METADATA, "EntitiesDescriptor") {
        let mut children = element.elements();
        return children.try_for_each(|child| search(child, id, found));
    }
    let is_match = element.is(METADATA, "EntityDescriptor")
        && element.trimmed_attribute("entityID") == Some(id);
    if is_match && found.replace(canonicalize(element, &[], None)).is_some() {
        Err(MetadataError::DuplicateEntity)
    } else {
        Ok(())
    }
}
