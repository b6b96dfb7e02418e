//! Finds one entity in metadata, whatever its role.

use jiff::Timestamp;

use super::source::pass_whole;
use super::{Error, METADATA, Trust};
use crate::keys::Certificate;
use crate::xml::{Element, canonical};

/// Returns the entity with this id as a document of its own. The text must be valid `now`, and signed by one of `certificates`
/// if there are some.
///
/// # Errors
///
/// Nothing of the text can be used, or it has the entity twice.
pub fn entity(
    text: &[u8],
    (certificates, now): (Option<&[Certificate]>, Timestamp),
    id: &str,
) -> Result<Option<String>, Error> {
    let trust = Trust {
        now,
        certificates,
        max_validity: None,
        last: None,
        by_hand: false,
    };
    let mut found = None;
    pass_whole(text, &trust, |piece| search(&piece.root, id, &mut found))?;
    Ok(found)
}

fn search(element: &Element, id: &str, found: &mut Option<String>) -> Result<(), Error> {
    if element.is(METADATA, "EntitiesDescriptor") {
        let mut parts = element.elements();
        return parts.try_for_each(|part| search(part, id, found));
    }
    let is_meant =
        element.is(METADATA, "EntityDescriptor") && element.value("entityID") == Some(id);
    match is_meant && found.replace(canonical(element, &[], None)).is_some() {
        true => Err(Error::Repeated),
        false => Ok(()),
    }
}
