//! The page that leads to Duo, or says why somebody who has nothing but Duo cannot go on.
//!
//! The way to Duo is a page and no redirect, because Chromium lets redirects after a form go only where `form-action` allows it.

use http::StatusCode;
use minijinja::{Value, context};

use super::flow_fields;
use crate::messages::{self, LocalizedMessages};

/// A page about Duo.
#[derive(Clone)]
pub enum DuoPage {
    /// Takes the browser to this address, by itself or by a link.
    Forward(String),
    /// Says what went wrong.
    Failed(DuoRetry),
}

/// Says what went wrong, with a button that tries again.
#[derive(Clone)]
pub struct DuoRetry {
    /// Value of the hidden field `execution`.
    pub execution: String,
    /// Address of the form: `login` with the original query.
    pub action: String,
    /// Value of the hidden field `attempt`: the sign-in that waits.
    pub attempt: String,
    /// What went wrong.
    pub failure: DuoFailure,
    /// By which the help desk finds the refusal.
    pub reference: String,
    /// Link to the page of the institution about second factors.
    pub help: Option<String>,
}

/// Why Duo has not confirmed somebody.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DuoFailure {
    /// Duo or the person said no.
    Denied,
    /// Duo does not answer.
    Down,
    /// Duo does not take our request, or its answer does not count.
    Broken,
    /// The person has no name at Duo.
    Nameless,
}

impl DuoFailure {
    pub(super) fn message_key(self) -> &'static str {
        match self {
            Self::Denied => "duo_denied",
            Self::Down => "duo_down",
            Self::Broken => "duo_broken",
            Self::Nameless => "duo_nameless",
        }
    }

    /// The status of the page. With 502 or 503 a proxy would ask the next node, and count this one as failed.
    pub fn status(self) -> StatusCode {
        match self {
            Self::Denied => StatusCode::UNAUTHORIZED,
            Self::Nameless => StatusCode::FORBIDDEN,
            Self::Down | Self::Broken => StatusCode::FAILED_DEPENDENCY,
        }
    }
}

/// Without the state of the sign-in.
impl std::fmt::Debug for DuoPage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DuoPage")
    }
}

impl DuoPage {
    pub(super) fn context(&self, texts: &LocalizedMessages) -> Value {
        match self {
            Self::Forward(url) => context! { onward => url.as_str() },
            Self::Failed(retry) => context! {
                onward => (),
                action => retry.action.as_str(),
                attempt => retry.attempt.as_str(),
                failure => messages::text(texts, retry.failure.message_key()),
                can_retry => retry.failure != DuoFailure::Nameless,
                reference => retry.reference.as_str(),
                help => retry.help.as_deref(),
                flow_fields => Value::from_safe_string(flow_fields(&retry.execution, "factor")),
            },
        }
    }

    /// One of each kind, to try a template.
    pub(super) fn samples() -> [Self; 2] {
        let retry = DuoRetry {
            execution: "AAAA_-sample".into(),
            action: "login?service=x".into(),
            attempt: "TST-1-sample".into(),
            failure: DuoFailure::Down,
            reference: "1234-5678".into(),
            help: Some("https://id.example.edu/proof".into()),
        };
        let forward = Self::Forward("https://duo.example.com/".into());
        [forward, Self::Failed(retry)]
    }
}
