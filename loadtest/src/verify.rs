//! The judge: decides whether an answer is right, and otherwise which mistake it is.
//!
//! Promises: right answers and mistakes add up to all answers; a limited number of examples is kept,
//! with masked tickets. Does not: decide which mistakes a run forgives; the commands do.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use serde::Serialize;

use crate::cas::validation::{Attributes, ValidationResponse};
use crate::cas::{TicketResponse, mask};
use crate::virtual_user::{LoginResponse, LogoutResponse};

/// Examples kept of each run.
const MAX_EXAMPLES: usize = 12;

/// The possible mistakes of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// A ticket was validated for another person.
    WrongUser,
    /// A ticket was validated with other attributes than the account has, or than before.
    WrongAttributes,
    /// A ticket was validated more than once.
    ValidatedTwice,
    /// The same ticket was issued twice.
    IssuedTwice,
    /// Of several validations of one valid ticket none succeeded.
    NeverValidated,
    /// A valid ticket was refused.
    Refused,
    /// An acknowledged session got the login form.
    SessionLost,
    /// The right password was refused.
    PasswordRefused,
    /// A wrong password was accepted.
    PasswordAccepted,
    /// An answer that no CAS client understands.
    Malformed,
    /// 5xx.
    Unavailable,
    /// No answer: connection refused or broken, or too late.
    #[serde(rename = "unanswered")]
    NoResponse,
}

impl FailureKind {
    /// Whether the answer is false, rather than missing: after an error page or a broken connection
    /// the client tries again, but a false answer misleads it.
    pub fn is_incorrect_response(self) -> bool {
        !matches!(self, Self::Unavailable | Self::NoResponse)
    }

    /// Short name for people.
    pub fn label(self) -> &'static str {
        match self {
            Self::WrongUser => "wrong user",
            Self::WrongAttributes => "wrong attributes",
            Self::ValidatedTwice => "validated twice",
            Self::IssuedTwice => "issued twice",
            Self::NeverValidated => "never validated",
            Self::Refused => "live ticket refused",
            Self::SessionLost => "session lost",
            Self::PasswordRefused => "right password refused",
            Self::PasswordAccepted => "wrong password accepted",
            Self::Malformed => "malformed answer",
            Self::Unavailable => "5xx",
            Self::NoResponse => "no answer",
        }
    }
}

/// Judged answers.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ResponseTally {
    /// Right answers.
    #[serde(rename = "right")]
    pub correct: u64,
    /// Mistakes by kind. Programs read the output of `--json` by this name.
    #[serde(rename = "sins")]
    pub failures: BTreeMap<FailureKind, u64>,
    /// Some of them in words.
    pub examples: Vec<String>,
}

impl ResponseTally {
    /// Counts a right answer.
    pub fn record_correct(&mut self) {
        self.correct += 1;
    }

    /// Counts a mistake.
    pub fn record_failure(&mut self, kind: FailureKind, message: impl FnOnce() -> String) {
        *self.failures.entry(kind).or_default() += 1;
        if self.examples.len() < MAX_EXAMPLES {
            self.examples
                .push(format!("{}: {}", kind.label(), message()));
        }
    }

    /// Adds the answers that another worker judged.
    pub fn merge(&mut self, other: Self) {
        self.correct += other.correct;
        for (kind, count) in other.failures {
            *self.failures.entry(kind).or_default() += count;
        }
        let capacity = MAX_EXAMPLES.saturating_sub(self.examples.len());
        self.examples
            .extend(other.examples.into_iter().take(capacity));
    }

    /// Mistakes of this kind.
    pub fn count(&self, kind: FailureKind) -> u64 {
        self.failures.get(&kind).copied().unwrap_or(0)
    }

    /// All mistakes.
    pub fn failure_count(&self) -> u64 {
        self.failures.values().sum()
    }

    /// Answers that were false, rather than missing.
    pub fn incorrect_count(&self) -> u64 {
        self.failures
            .iter()
            .filter(|(kind, _)| kind.is_incorrect_response())
            .map(|(_, count)| count)
            .sum()
    }

    /// `12 live ticket refused, 3 5xx`, or `none`.
    pub fn failure_summary(&self) -> String {
        if self.failures.is_empty() {
            return "none".to_owned();
        }
        let parts: Vec<String> = self
            .failures
            .iter()
            .map(|(kind, count)| format!("{count} {}", kind.label()))
            .collect();
        parts.join(", ")
    }
}

/// Judges the answer to a ticket request of a signed-in person; returns the ticket when it is
/// right.
pub fn ticket(tally: &mut ResponseTally, response: TicketResponse) -> Option<String> {
    let (kind, message) = match response {
        TicketResponse::Ticket(ticket) => {
            tally.record_correct();
            return Some(ticket);
        }
        TicketResponse::LoginForm => (
            FailureKind::SessionLost,
            "the login form instead of a ticket".to_owned(),
        ),
        TicketResponse::Unavailable(status) => (
            FailureKind::Unavailable,
            format!("status {status} to a ticket request"),
        ),
        TicketResponse::Unexpected(message) => (FailureKind::Malformed, message),
        TicketResponse::Failed(error) => (FailureKind::NoResponse, error.to_string()),
    };
    tally.record_failure(kind, || message);
    None
}

/// Judges the first validation of a valid ticket.
pub fn validation(
    tally: &mut ResponseTally,
    response: &ValidationResponse,
    ticket: &str,
    user: &str,
) -> bool {
    let message = || format!("{} {response}", mask(ticket));
    match response {
        ValidationResponse::Success { user: actual, .. } if actual == user => {
            tally.record_correct();
            return true;
        }
        ValidationResponse::Success { .. } => tally.record_failure(FailureKind::WrongUser, message),
        ValidationResponse::Refused { .. } => tally.record_failure(FailureKind::Refused, message),
        ValidationResponse::Unavailable(_) => {
            tally.record_failure(FailureKind::Unavailable, message)
        }
        ValidationResponse::Unexpected(_) => tally.record_failure(FailureKind::Malformed, message),
        ValidationResponse::Failed(_) => tally.record_failure(FailureKind::NoResponse, message),
    }
    false
}

/// Attributes of a session or a ticket, and not of the user.
const AUTHENTICATION_ATTRIBUTES: [&str; 3] = [
    "authenticationDate",
    "isFromNewLogin",
    "longTermAuthenticationRequestTokenUsed",
];

/// What applications learn about the one user of a run, taken from the first validation.
#[derive(Debug, Default)]
pub struct ExpectedAttributes(OnceLock<Attributes>);

impl ExpectedAttributes {
    /// Whether a validation returns the same as the first one; counts a mistake when it does not.
    pub fn verify(
        &self,
        tally: &mut ResponseTally,
        response: &ValidationResponse,
        ticket: &str,
    ) -> bool {
        let ValidationResponse::Success { attributes, .. } = response else {
            return true;
        };
        let is_user_attribute =
            |(name, _): &&(String, String)| !AUTHENTICATION_ATTRIBUTES.contains(&name.as_str());
        let mut attributes: Attributes = attributes
            .iter()
            .filter(is_user_attribute)
            .cloned()
            .collect();
        attributes.sort();
        let matches = *self.0.get_or_init(|| attributes.clone()) == attributes;
        if !matches {
            tally.correct = tally.correct.saturating_sub(1);
            tally.record_failure(FailureKind::WrongAttributes, || {
                format!("{}: differs from earlier answers in this run", mask(ticket))
            });
        }
        matches
    }
}

/// Judges a further validation of a used ticket: it must be refused as `INVALID_TICKET`.
pub fn replay(tally: &mut ResponseTally, response: &ValidationResponse, ticket: &str) {
    let message = || format!("{} again: {response}", mask(ticket));
    match response {
        ValidationResponse::Refused { code } if code == "INVALID_TICKET" => tally.record_correct(),
        ValidationResponse::Refused { .. } | ValidationResponse::Unexpected(_) => {
            tally.record_failure(FailureKind::Malformed, message)
        }
        ValidationResponse::Success { .. } => {
            tally.record_failure(FailureKind::ValidatedTwice, message)
        }
        ValidationResponse::Unavailable(_) => {
            tally.record_failure(FailureKind::Unavailable, message)
        }
        ValidationResponse::Failed(_) => tally.record_failure(FailureKind::NoResponse, message),
    }
}

/// Judges a sign-in with the right password; true when it was acknowledged.
pub fn login(tally: &mut ResponseTally, response: LoginResponse) -> bool {
    let (kind, message) = match response {
        LoginResponse::Success => {
            tally.record_correct();
            return true;
        }
        LoginResponse::WrongPassword => (
            FailureKind::PasswordRefused,
            "a login was refused".to_owned(),
        ),
        LoginResponse::Unavailable(status) => (
            FailureKind::Unavailable,
            format!("status {status} to a login"),
        ),
        LoginResponse::Throttled { .. } => (FailureKind::Malformed, response.message_with_hint()),
        LoginResponse::NoForm(message) | LoginResponse::Unexpected(message) => {
            (FailureKind::Malformed, message)
        }
        LoginResponse::Failed(error) => (FailureKind::NoResponse, error.to_string()),
    };
    tally.record_failure(kind, || message);
    false
}

/// Judges a sign-in with a wrong password; true when it was refused.
pub fn wrong_password(tally: &mut ResponseTally, response: LoginResponse) -> bool {
    match response {
        LoginResponse::WrongPassword => {
            tally.record_correct();
            true
        }
        LoginResponse::Success => {
            tally.record_failure(FailureKind::PasswordAccepted, || "a login".into());
            false
        }
        other => login(tally, other),
    }
}

/// Judges a sign-out; true when it was acknowledged.
pub fn logout(tally: &mut ResponseTally, response: LogoutResponse) -> bool {
    let (kind, message) = match response {
        LogoutResponse::Success => {
            tally.record_correct();
            return true;
        }
        LogoutResponse::Unavailable(status) => (
            FailureKind::Unavailable,
            format!("status {status} to a logout"),
        ),
        LogoutResponse::Unexpected(message) => (FailureKind::Malformed, message),
        LogoutResponse::Failed(error) => (FailureKind::NoResponse, error.to_string()),
    };
    tally.record_failure(kind, || message);
    false
}

/// Judges the answers to simultaneous validations of one ticket; returns the index of the
/// successful one when there is exactly one.
pub fn race(
    tally: &mut ResponseTally,
    responses: &[ValidationResponse],
    ticket: &str,
    user: &str,
) -> Option<usize> {
    let mut winners = Vec::new();
    for (index, response) in responses.iter().enumerate() {
        match response {
            ValidationResponse::Success { user: actual, .. } => {
                winners.push(index);
                if actual != user {
                    tally.record_failure(FailureKind::WrongUser, || {
                        format!("{} {response}", mask(ticket))
                    });
                }
            }
            _ => replay(tally, response, ticket),
        }
    }
    let kind = match winners.as_slice() {
        [winner] => {
            tally.record_correct();
            return Some(*winner);
        }
        [] => FailureKind::NeverValidated,
        _ => FailureKind::ValidatedTwice,
    };
    tally.record_failure(kind, || {
        let summaries: Vec<String> = responses.iter().map(ToString::to_string).collect();
        format!("{}: {}", mask(ticket), summaries.join(" | "))
    });
    None
}
