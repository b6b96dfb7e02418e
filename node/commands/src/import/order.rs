//! Reports what differs only if a file has several sources: their order, and which of them decides about a password.

use super::judge::{Outcome, Verdict};
use super::properties::canonical;

const HANDLERS: [&str; 3] = ["cas.authn.jdbc", "cas.authn.ldap", "cas.authn.rest"];
const REPOSITORIES: [&str; 1] = ["cas.authn.attributerepository"];

/// The item for the operator if there are several password sources. `names` are in Castor's order.
pub(super) fn report_handlers(names: &[String], outcomes: &mut [Outcome]) -> Option<Outcome> {
    if names.len() < 2 {
        return None;
    }
    let note = format!(
        "Castor asks {}, and the first source that knows the name decides. Apereo CAS tries the next handler after a wrong \
         password. Users whose password only a later source accepts cannot log in: let each query or filter find only its own \
         users. For several hash formats in one table, keep one [[authn.sql]] with hash_format",
        names.join(", then ")
    );
    refuse_order(&HANDLERS, &note, outcomes);
    let imported = outcomes
        .iter()
        .filter(|row| matches!(row.verdict, Verdict::Mapped(_) | Verdict::ToCheck(_)));
    let first = imported
        .filter(|row| is_below(row, &HANDLERS))
        .min_by_key(|row| row.line)?;
    Some(Outcome {
        verdict: Verdict::NotSupported { security: true },
        note,
        ..first.clone()
    })
}

/// Reports each `order` if there are several attribute sources. `names` are in Castor's order.
pub(super) fn report_repositories(names: &[String], outcomes: &mut [Outcome]) {
    if names.len() > 1 {
        let note = format!(
            "Castor merges {}: reorder the tables [[authn.attributes]] if two have the same attribute",
            names.join(", then ")
        );
        refuse_order(&REPOSITORIES, &note, outcomes);
    }
}

fn refuse_order(prefixes: &[&str], note: &str, outcomes: &mut [Outcome]) {
    for row in outcomes {
        let is_order = canonical(&row.name).rsplit('.').next() == Some("order");
        if is_order && row.verdict == Verdict::Anyway && is_below(row, prefixes) {
            row.verdict = Verdict::NotSupported { security: true };
            note.clone_into(&mut row.note);
        }
    }
}

fn is_below(row: &Outcome, prefixes: &[&str]) -> bool {
    let name = canonical(&row.name);
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}
