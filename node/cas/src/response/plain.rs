//! The two lines of CAS 1: `yes` and the user name, or `no` and an empty line; line feeds only.

use crate::outcome::ValidationOutcome;

/// Serializes the result of a validation.
pub fn write(outcome: &ValidationOutcome) -> String {
    match outcome {
        ValidationOutcome::Success(success) => {
            // A line break in a user name would end the line early.
            let user = success.user.replace(['\r', '\n'], " ");
            format!("yes\n{}\n", user.trim())
        }
        ValidationOutcome::Failure(_) => "no\n\n".to_owned(),
    }
}
