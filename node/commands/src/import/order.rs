//! Reports differences that matter only with several sources: their order, and which of them checks
//! a password.

use super::convert::{ImportStatus, PropertyOutcome};
use super::properties::canonical;

const HANDLER_PREFIXES: [&str; 3] = ["cas.authn.jdbc", "cas.authn.ldap", "cas.authn.rest"];
const REPOSITORY_PREFIXES: [&str; 1] = ["cas.authn.attributerepository"];

/// Returns a decision for the operator if there are several password sources. `names` are in
/// Castor's order.
pub(super) fn report_handlers(
    names: &[String],
    outcomes: &mut [PropertyOutcome],
) -> Option<PropertyOutcome> {
    if names.len() < 2 {
        return None;
    }
    let note = format!(
        "Castor asks {}, and the first source that knows the name decides. Apereo CAS tries the next handler after a wrong \
         password. Users whose password only a later source accepts cannot log in: let each query or filter find only its own \
         users. For several hash formats in one table, keep one [[authn.sql]] with hash_format",
        names.join(", then ")
    );
    flag_order_properties(&HANDLER_PREFIXES, &note, outcomes);
    let imported = outcomes.iter().filter(|row| {
        matches!(
            row.status,
            ImportStatus::Mapped(_) | ImportStatus::NeedsReview(_)
        )
    });
    let first = imported
        .filter(|row| has_prefix(row, &HANDLER_PREFIXES))
        .min_by_key(|row| row.line)?;
    Some(PropertyOutcome {
        status: ImportStatus::NotSupported { security: true },
        note,
        ..first.clone()
    })
}

/// Reports each `order` if there are several attribute sources. `names` are in Castor's order.
pub(super) fn report_repositories(names: &[String], outcomes: &mut [PropertyOutcome]) {
    if names.len() > 1 {
        let note = format!(
            "Castor merges {}: reorder the tables [[authn.attributes]] if two have the same attribute",
            names.join(", then ")
        );
        flag_order_properties(&REPOSITORY_PREFIXES, &note, outcomes);
    }
}

fn flag_order_properties(prefixes: &[&str], note: &str, outcomes: &mut [PropertyOutcome]) {
    for row in outcomes {
        let is_order = canonical(&row.name).rsplit('.').next() == Some("order");
        if is_order && row.status == ImportStatus::NotNeeded && has_prefix(row, prefixes) {
            row.status = ImportStatus::NotSupported { security: true };
            note.clone_into(&mut row.note);
        }
    }
}

fn has_prefix(row: &PropertyOutcome, prefixes: &[&str]) -> bool {
    let name = canonical(&row.name);
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}
