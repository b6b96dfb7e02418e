//! Names the sources whose accounts are checked at login only. That is a limit of the setup, and no fault.

use super::finding::Outcome;
use super::picture::Picture;

/// `None` if every source can be asked.
pub(super) fn examine(picture: &Picture) -> Option<Outcome> {
    let directories = picture
        .unchecked_directories
        .iter()
        .map(|name| format!("the directory {name} has no bind_dn"));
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
