//! Reads the release policies that only service providers have.

use zeroize::Zeroizing;

use super::super::reader::Fields;
use crate::pattern::{Extent, PATTERN_MAX, Pattern};
use crate::release::{Choice, Encoding, PersistentId};
use crate::saml::EntityFilter;

/// `EduPersonTargetedIdAttributeReleasePolicy`
pub(in super::super) fn targeted_id(policy: &mut Fields<'_, '_>) -> Choice {
    let salt = policy.salt();
    if salt.contains("${") || salt.contains("#{") {
        policy.error_at(
            "salt",
            "expressions are not evaluated; write the salt itself",
        );
    }
    let name = if policy.flag("useUniformResourceName", false) {
        "urn:oid:1.3.6.1.4.1.5923.1.1.1.10"
    } else {
        "eduPersonTargetedID"
    };
    policy.ignore(&["allowedAttributes"]);
    let id = PersistentId {
        salt: Zeroizing::new(salt),
        attribute: policy.text("attribute"),
        encoding: Encoding::default(),
    };
    Choice::Pseudonym(name.to_owned(), id)
}

/// The providers for which `PatternMatchingEntityIdAttributeReleasePolicy` releases anything.
pub(in super::super) fn entity_ids(policy: &mut Fields<'_, '_>) -> Option<EntityFilter> {
    let extent = if policy.flag("fullMatch", true) {
        Extent::Full
    } else {
        Extent::Part
    };
    let include = !policy.flag("reverseMatch", false);
    let source = policy.required_text("entityIds", PATTERN_MAX)?;
    match Pattern::compile(&source, extent, true) {
        Ok(pattern) => Some(EntityFilter { pattern, include }),
        Err(e) => {
            policy.error_at("entityIds", &e.0);
            None
        }
    }
}
