//! The judge: decides whether an answer is right, and otherwise which mistake it is.
//!
//! Promises: right answers and mistakes add up to all answers; a limited number of examples is kept,
//! with masked tickets. Does not: decide which mistakes a run forgives; the commands do.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use serde::Serialize;

use crate::cas::validation::{Attributes, Validation};
use crate::cas::{TicketAnswer, mask};
use crate::person::{SignIn, SignOut};

/// Examples kept of each run.
const EXAMPLES_MAX: usize = 12;

/// The possible mistakes of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Mistake {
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
    Unanswered,
}

impl Mistake {
    /// Whether the answer is false, rather than missing: after an error page or a broken connection
    /// the client tries again, but a false answer misleads it.
    pub fn is_false_answer(self) -> bool {
        !matches!(self, Self::Unavailable | Self::Unanswered)
    }

    /// Short name for people.
    pub fn title(self) -> &'static str {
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
            Self::Unanswered => "no answer",
        }
    }
}

/// Judged answers.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Tally {
    /// Right answers.
    pub right: u64,
    /// Mistakes by kind. Programs read the output of `--json` by this name.
    #[serde(rename = "sins")]
    pub mistakes: BTreeMap<Mistake, u64>,
    /// Some of them in words.
    pub examples: Vec<String>,
}

impl Tally {
    /// Counts a right answer.
    pub fn right(&mut self) {
        self.right += 1;
    }

    /// Counts a mistake.
    pub fn mistake(&mut self, mistake: Mistake, what: impl FnOnce() -> String) {
        *self.mistakes.entry(mistake).or_default() += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples
                .push(format!("{}: {}", mistake.title(), what()));
        }
    }

    /// Adds the answers that another worker judged.
    pub fn merge(&mut self, other: Self) {
        self.right += other.right;
        for (mistake, count) in other.mistakes {
            *self.mistakes.entry(mistake).or_default() += count;
        }
        let room = EXAMPLES_MAX.saturating_sub(self.examples.len());
        self.examples.extend(other.examples.into_iter().take(room));
    }

    /// Mistakes of this kind.
    pub fn count(&self, mistake: Mistake) -> u64 {
        self.mistakes.get(&mistake).copied().unwrap_or(0)
    }

    /// All mistakes.
    pub fn wrong(&self) -> u64 {
        self.mistakes.values().sum()
    }

    /// Answers that were false, rather than missing.
    pub fn false_answers(&self) -> u64 {
        self.mistakes
            .iter()
            .filter(|(mistake, _)| mistake.is_false_answer())
            .map(|(_, count)| count)
            .sum()
    }

    /// `12 live ticket refused, 3 5xx`, or `none`.
    pub fn mistakes_text(&self) -> String {
        if self.mistakes.is_empty() {
            return "none".to_owned();
        }
        let parts: Vec<String> = self
            .mistakes
            .iter()
            .map(|(mistake, count)| format!("{count} {}", mistake.title()))
            .collect();
        parts.join(", ")
    }
}

/// Judges the answer to a ticket request of a signed-in person; returns the ticket when it is
/// right.
pub fn ticket(tally: &mut Tally, answer: TicketAnswer) -> Option<String> {
    let (mistake, what) = match answer {
        TicketAnswer::Ticket(ticket) => {
            tally.right();
            return Some(ticket);
        }
        TicketAnswer::Form => (
            Mistake::SessionLost,
            "the login form instead of a ticket".to_owned(),
        ),
        TicketAnswer::Unavailable(status) => (
            Mistake::Unavailable,
            format!("status {status} to a ticket request"),
        ),
        TicketAnswer::Odd(what) => (Mistake::Malformed, what),
        TicketAnswer::Failed(error) => (Mistake::Unanswered, error.to_string()),
    };
    tally.mistake(mistake, || what);
    None
}

/// Judges the first validation of a valid ticket.
pub fn validation(tally: &mut Tally, answer: &Validation, ticket: &str, user: &str) -> bool {
    let what = || format!("{} {answer}", mask(ticket));
    match answer {
        Validation::Success { user: got, .. } if got == user => {
            tally.right();
            return true;
        }
        Validation::Success { .. } => tally.mistake(Mistake::WrongUser, what),
        Validation::Refused { .. } => tally.mistake(Mistake::Refused, what),
        Validation::Unavailable(_) => tally.mistake(Mistake::Unavailable, what),
        Validation::Odd(_) => tally.mistake(Mistake::Malformed, what),
        Validation::Failed(_) => tally.mistake(Mistake::Unanswered, what),
    }
    false
}

/// Attributes of a session or a ticket, and not of the user.
const NOT_OF_THE_USER: [&str; 3] = [
    "authenticationDate",
    "isFromNewLogin",
    "longTermAuthenticationRequestTokenUsed",
];

/// What applications learn about the one user of a run, taken from the first validation.
#[derive(Debug, Default)]
pub struct Released(OnceLock<Attributes>);

impl Released {
    /// Whether a validation returns the same as the first one; counts a mistake when it does not.
    pub fn are_right(&self, tally: &mut Tally, answer: &Validation, ticket: &str) -> bool {
        let Validation::Success { attributes, .. } = answer else {
            return true;
        };
        let of_the_user = |(name, _): &&(String, String)| !NOT_OF_THE_USER.contains(&name.as_str());
        let mut attributes: Attributes = attributes.iter().filter(of_the_user).cloned().collect();
        attributes.sort();
        let right = *self.0.get_or_init(|| attributes.clone()) == attributes;
        if !right {
            tally.right = tally.right.saturating_sub(1);
            tally.mistake(Mistake::WrongAttributes, || {
                format!("{}: differs from earlier answers in this run", mask(ticket))
            });
        }
        right
    }
}

/// Judges a further validation of a used ticket: it must be refused as `INVALID_TICKET`.
pub fn replay(tally: &mut Tally, answer: &Validation, ticket: &str) {
    let what = || format!("{} again: {answer}", mask(ticket));
    match answer {
        Validation::Refused { code } if code == "INVALID_TICKET" => tally.right(),
        Validation::Refused { .. } | Validation::Odd(_) => tally.mistake(Mistake::Malformed, what),
        Validation::Success { .. } => tally.mistake(Mistake::ValidatedTwice, what),
        Validation::Unavailable(_) => tally.mistake(Mistake::Unavailable, what),
        Validation::Failed(_) => tally.mistake(Mistake::Unanswered, what),
    }
}

/// Judges a sign-in with the right password; true when it was acknowledged.
pub fn sign_in(tally: &mut Tally, answer: SignIn) -> bool {
    let (mistake, what) = match answer {
        SignIn::Done => {
            tally.right();
            return true;
        }
        SignIn::WrongPassword => (Mistake::PasswordRefused, "a login was refused".to_owned()),
        SignIn::Unavailable(status) => {
            (Mistake::Unavailable, format!("status {status} to a login"))
        }
        SignIn::Throttled { .. } => (Mistake::Malformed, answer.advice()),
        SignIn::NoForm(what) | SignIn::Odd(what) => (Mistake::Malformed, what),
        SignIn::Failed(error) => (Mistake::Unanswered, error.to_string()),
    };
    tally.mistake(mistake, || what);
    false
}

/// Judges a sign-in with a wrong password; true when it was refused.
pub fn refusal(tally: &mut Tally, answer: SignIn) -> bool {
    match answer {
        SignIn::WrongPassword => {
            tally.right();
            true
        }
        SignIn::Done => {
            tally.mistake(Mistake::PasswordAccepted, || "a login".into());
            false
        }
        other => sign_in(tally, other),
    }
}

/// Judges a sign-out; true when it was acknowledged.
pub fn sign_out(tally: &mut Tally, answer: SignOut) -> bool {
    let (mistake, what) = match answer {
        SignOut::Done => {
            tally.right();
            return true;
        }
        SignOut::Unavailable(status) => {
            (Mistake::Unavailable, format!("status {status} to a logout"))
        }
        SignOut::Odd(what) => (Mistake::Malformed, what),
        SignOut::Failed(error) => (Mistake::Unanswered, error.to_string()),
    };
    tally.mistake(mistake, || what);
    false
}

/// Judges the answers to simultaneous validations of one ticket; returns the index of the
/// successful one when there is exactly one.
pub fn race(tally: &mut Tally, answers: &[Validation], ticket: &str, user: &str) -> Option<usize> {
    let mut winners = Vec::new();
    for (index, answer) in answers.iter().enumerate() {
        match answer {
            Validation::Success { user: got, .. } => {
                winners.push(index);
                if got != user {
                    tally.mistake(Mistake::WrongUser, || format!("{} {answer}", mask(ticket)));
                }
            }
            _ => replay(tally, answer, ticket),
        }
    }
    let mistake = match winners.as_slice() {
        [winner] => {
            tally.right();
            return Some(*winner);
        }
        [] => Mistake::NeverValidated,
        _ => Mistake::ValidatedTwice,
    };
    tally.mistake(mistake, || {
        let all: Vec<String> = answers.iter().map(ToString::to_string).collect();
        format!("{}: {}", mask(ticket), all.join(" | "))
    });
    None
}
