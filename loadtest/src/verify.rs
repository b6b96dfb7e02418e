//! Verifies responses and counts failures by kind.
//!
//! A few examples are kept, with masked tickets. Each command decides which failures it tolerates.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use serde::Serialize;

use crate::cas::validation::{Attributes, ValidationResponse};
use crate::cas::{TicketResponse, mask};
use crate::issued::IssuedTickets;
use crate::virtual_user::{LoginResponse, LogoutResponse};

const MAX_EXAMPLES: usize = 12;

/// The ways in which a request can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// A validation returned the wrong user.
    WrongUser,
    /// A validation returned attributes that differ from the account's or from earlier ones.
    WrongAttributes,
    /// A ticket was validated more than once.
    ValidatedTwice,
    /// The same ticket was issued twice.
    IssuedTwice,
    /// All concurrent validations of a valid ticket failed.
    NeverValidated,
    /// A valid ticket was refused.
    Refused,
    /// An acknowledged session got the login form.
    SessionLost,
    /// The correct password was refused.
    PasswordRefused,
    /// A wrong password was accepted.
    PasswordAccepted,
    /// A response that no CAS client would understand.
    Malformed,
    /// A 5xx status, or a shed request.
    Unavailable,
    /// The connection was refused, broke or timed out.
    #[serde(rename = "unanswered")]
    NoResponse,
}

impl FailureKind {
    /// Whether the response was incorrect rather than missing. A client retries after an error page
    /// or a broken connection, but trusts an incorrect response.
    pub fn is_incorrect_response(self) -> bool {
        !matches!(self, Self::Unavailable | Self::NoResponse)
    }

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

/// Counts of correct and failed responses.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ResponseTally {
    #[serde(rename = "right")]
    pub correct: u64,
    /// Failures by kind. Consumers of `--json` depend on the serialized name.
    #[serde(rename = "sins")]
    pub failures: BTreeMap<FailureKind, u64>,
    /// Descriptions of the first few failures.
    pub examples: Vec<String>,
}

impl ResponseTally {
    pub fn record_correct(&mut self) {
        self.correct += 1;
    }

    /// Counts a failure. `message` is called only if an example is kept.
    pub fn record_failure(&mut self, kind: FailureKind, message: impl FnOnce() -> String) {
        *self.failures.entry(kind).or_default() += 1;
        if self.examples.len() < MAX_EXAMPLES {
            self.examples
                .push(format!("{}: {}", kind.label(), message()));
        }
    }

    /// Turns a response that was counted as correct into a failure, after a further check.
    pub fn reclassify(&mut self, kind: FailureKind, message: impl FnOnce() -> String) {
        self.correct = self.correct.saturating_sub(1);
        self.record_failure(kind, message);
    }

    pub fn merge(&mut self, other: Self) {
        self.correct += other.correct;
        for (kind, count) in other.failures {
            *self.failures.entry(kind).or_default() += count;
        }
        let capacity = MAX_EXAMPLES.saturating_sub(self.examples.len());
        self.examples
            .extend(other.examples.into_iter().take(capacity));
    }

    /// Returns the number of failures of one kind.
    pub fn count(&self, kind: FailureKind) -> u64 {
        self.failures.get(&kind).copied().unwrap_or(0)
    }

    pub fn failure_count(&self) -> u64 {
        self.failures.values().sum()
    }

    /// Returns the number of requests, whatever their outcome.
    pub fn total(&self) -> u64 {
        self.correct + self.failure_count()
    }

    /// Returns how many failures an error budget of `percent` allows.
    pub fn allowed_failures(&self, percent: u64) -> u64 {
        self.total() * percent / 100
    }

    /// Returns the number of responses that were incorrect rather than missing.
    pub fn incorrect_count(&self) -> u64 {
        self.failures
            .iter()
            .filter(|(kind, _)| kind.is_incorrect_response())
            .map(|(_, count)| count)
            .sum()
    }

    /// Formats the failures, such as `12 live ticket refused, 3 5xx` or `none`.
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

/// Verifies the response to a ticket request with a valid session, and returns the ticket.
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
        TicketResponse::Unexpected(reason) => (FailureKind::Malformed, reason.to_string()),
        TicketResponse::Failed(error) => (FailureKind::NoResponse, error.to_string()),
    };
    tally.record_failure(kind, || message);
    None
}

/// Like [`ticket`], and also checks that the ticket was not issued before.
pub fn unique_ticket(
    tally: &mut ResponseTally,
    response: TicketResponse,
    issued: &IssuedTickets,
) -> Option<String> {
    let ticket = ticket(tally, response)?;
    if !issued.insert(&ticket) {
        tally.reclassify(FailureKind::IssuedTwice, || mask(&ticket));
    }
    Some(ticket)
}

/// Verifies the first validation of a valid ticket.
pub fn validation(
    tally: &mut ResponseTally,
    response: &ValidationResponse,
    ticket: &str,
    user: &str,
) -> bool {
    let kind = match response {
        ValidationResponse::Success { user: actual, .. } if actual == user => {
            tally.record_correct();
            return true;
        }
        ValidationResponse::Success { .. } => FailureKind::WrongUser,
        ValidationResponse::Refused { .. } => FailureKind::Refused,
        ValidationResponse::Unavailable(_) => FailureKind::Unavailable,
        ValidationResponse::Unexpected(_) => FailureKind::Malformed,
        ValidationResponse::Failed(_) => FailureKind::NoResponse,
    };
    tally.record_failure(kind, || format!("{} {response}", mask(ticket)));
    false
}

/// These describe the session or ticket rather than the user.
const AUTHENTICATION_ATTRIBUTES: [&str; 3] = [
    "authenticationDate",
    "isFromNewLogin",
    "longTermAuthenticationRequestTokenUsed",
];

/// The test user's attributes, taken from the first validation of the run.
#[derive(Debug, Default)]
pub struct ExpectedAttributes(OnceLock<Attributes>);

impl ExpectedAttributes {
    /// Checks that the attributes match the first validation. If not, reclassifies the response as
    /// a failure.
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
            tally.reclassify(FailureKind::WrongAttributes, || {
                format!("{}: differs from earlier answers in this run", mask(ticket))
            });
        }
        matches
    }
}

/// Verifies that a used ticket is refused with `INVALID_TICKET`.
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

/// Verifies a login with the correct password. Returns whether it succeeded.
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

/// Verifies a login with a wrong password. Returns whether it was refused.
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

/// Verifies a logout. Returns whether it succeeded.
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

/// Verifies concurrent validations of one ticket. Returns the index of the winner if there is
/// exactly one.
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
