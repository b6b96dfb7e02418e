//! Parses the release policies that are specific to SAML.

use zeroize::Zeroizing;

use super::super::reader::FieldReader;
use crate::pattern::{MAX_PATTERN_BYTES, MatchMode, Pattern};
use crate::release::{AttributeSelection, PersistentIdGenerator, PseudonymEncoding};
use crate::saml::EntityFilter;

/// Reads an `EduPersonTargetedIdAttributeReleasePolicy`.
pub(in super::super) fn read_targeted_id(policy: &mut FieldReader<'_, '_>) -> AttributeSelection {
    let salt = policy.salt();
    let name = if policy.flag("useUniformResourceName", false) {
        "urn:oid:1.3.6.1.4.1.5923.1.1.1.10"
    } else {
        "eduPersonTargetedID"
    };
    policy.ignore(&["allowedAttributes"]);
    let id = PersistentIdGenerator {
        salt: Zeroizing::new(salt),
        attribute: policy.text("attribute"),
        encoding: PseudonymEncoding::default(),
    };
    AttributeSelection::Pseudonym(name.to_owned(), id)
}

/// Reads the SPs to which a `PatternMatchingEntityIdAttributeReleasePolicy` applies.
pub(in super::super) fn read_entity_ids(policy: &mut FieldReader<'_, '_>) -> Option<EntityFilter> {
    let match_mode = if policy.flag("fullMatch", true) {
        MatchMode::Full
    } else {
        MatchMode::Partial
    };
    let include = !policy.flag("reverseMatch", false);
    let source = policy.required_text("entityIds", MAX_PATTERN_BYTES)?;
    match Pattern::compile(&source, match_mode, true) {
        Ok(pattern) => Some(EntityFilter { pattern, include }),
        Err(e) => {
            policy.error_at("entityIds", &e.to_string());
            None
        }
    }
}
