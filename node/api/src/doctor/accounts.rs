//! Checks the account sources and their user names.

use super::finding::{Outcome, finding};
use super::picture::Picture;

/// `None` if every source can be asked.
pub(super) fn examine(picture: &Picture) -> Option<Outcome> {
    let directories = picture
        .unchecked_directories
        .iter()
        .map(|name| match name.as_str() {
            "rest" => "the REST service cannot be searched".to_owned(),
            _ => format!("the directory {name} has no bind_dn"),
        });
    let providers = picture
        .unchecked_providers
        .iter()
        .map(|name| format!("users of the IdP {name} have no account"));
    let reasons: Vec<String> = directories.chain(providers).collect();
    let why = format!(
        "{}, so a disabled user keeps sessions and offline tokens until they expire",
        reasons.join(", and ")
    );
    (!reasons.is_empty()).then_some(Outcome::Untested(why))
}

/// Castor cannot know whether the institution gives user names out again.
pub(super) fn examine_subjects(picture: &Picture) -> Option<Outcome> {
    const NAMED_MAX: usize = 5;
    let all = &picture.clients_with_names;
    let more = if all.len() > NAMED_MAX {
        " and others"
    } else {
        ""
    };
    let named = all.get(..NAMED_MAX).unwrap_or(all).join(", ");
    let why = format!(
        "sub is the user name at {named}{more}, so the next owner of a name gets the account there. \
         If you reuse names, set subjectType to stable, and link the accounts there again"
    );
    (!all.is_empty()).then_some(Outcome::Untested(why))
}

/// `None` if no conflict was found. Only a sample of the names is checked, so that proves nothing.
pub(super) fn examine_names(picture: &Picture) -> Option<Outcome> {
    let findings = picture.name_conflicts.iter().map(|(user, sources)| {
        let says = format!(
            "The user name {user} exists in several account sources: {}.",
            sources.join(", ")
        );
        let remedy =
            "If these are different users, rename one. Otherwise remove one of the accounts.";
        finding("user-name-conflict", says, remedy)
    });
    (!picture.name_conflicts.is_empty()).then(|| Outcome::Bad(findings.collect()))
}
