//! Judges Duo.

use super::finding::{Outcome, finding};
use super::picture::Picture;

/// Most applications that a finding names.
const NAMES_MAX: usize = 5;

/// Whether Duo is set up where applications need it, and takes the requests of the asked node.
pub(super) fn state(picture: &Picture) -> Outcome {
    let names = &picture.without_duo;
    let missing = (!names.is_empty()).then(|| {
        let says = format!(
            "Users who need Duo cannot log in to services that accept only Duo, such as {}.",
            names[..names.len().min(NAMES_MAX)].join(", ")
        );
        let remedy = "Configure `[factors.duo]` on every node, with the `id` that the definitions use, or \
             allow another factor in the definitions.";
        finding("duo", says, remedy)
    });
    let failed = picture.duo_failure.as_ref().map(|why| {
        let remedy = "Compare `[factors.duo]` with Duo's Admin Panel. Check the clock of the host, and that it reaches Duo.";
        finding("duo", format!("The health check of Duo fails: {why}."), remedy)
    });
    Outcome::of(missing.into_iter().chain(failed).collect())
}
