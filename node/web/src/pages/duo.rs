//! The page that forwards to Duo, and the error page for users who have no other factor.
//!
//! Forwarding uses a page rather than a redirect, because Chromium applies `form-action` to
//! redirects after a form.

use http::StatusCode;
use minijinja::{Value, context};

use super::flow_fields;
use crate::messages::{self, LocalizedMessages};

/// A page of a Duo login.
#[derive(Clone)]
pub enum DuoPage {
    /// Forwards the browser to this URL, automatically or by a link.
    Forward(String),
    /// Reports a failure.
    Failed(DuoRetry),
}

/// An error page with a retry button.
#[derive(Clone)]
pub struct DuoRetry {
    /// Value of the hidden field `execution`.
    pub execution: String,
    /// The form action: `login` with the original query.
    pub action: String,
    /// The value of the hidden field `attempt`, which identifies the pending login.
    pub attempt: String,
    /// What went wrong.
    pub failure: DuoFailure,
    /// The id by which the help desk finds the refusal.
    pub reference: String,
    /// The URL of the institution's MFA help page.
    pub help: Option<String>,
}

/// Why a Duo login failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DuoFailure {
    /// Duo or the user denied the login.
    Denied,
    /// Duo does not respond.
    Unreachable,
    /// Duo rejected the request, or its response is invalid.
    ProtocolError,
    /// The user has no Duo user name.
    MissingUserName,
}

impl DuoFailure {
    /// Returns the text for the audit log, which must not change between releases.
    pub(super) fn audit_text(self) -> &'static str {
        match self {
            Self::Denied => "Denied",
            Self::Unreachable => "Down",
            Self::ProtocolError => "Broken",
            Self::MissingUserName => "Nameless",
        }
    }

    pub(super) fn message_key(self) -> &'static str {
        match self {
            Self::Denied => "duo_denied",
            Self::Unreachable => "duo_down",
            Self::ProtocolError => "duo_broken",
            Self::MissingUserName => "duo_nameless",
        }
    }

    /// Returns the HTTP status of the page. With 502 or 503, a proxy would try the next node and
    /// mark this one as failed.
    pub fn status(self) -> StatusCode {
        match self {
            Self::Denied => StatusCode::UNAUTHORIZED,
            Self::MissingUserName => StatusCode::FORBIDDEN,
            Self::Unreachable | Self::ProtocolError => StatusCode::FAILED_DEPENDENCY,
        }
    }
}

/// Omits the state of the login.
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
                can_retry => retry.failure != DuoFailure::MissingUserName,
                reference => retry.reference.as_str(),
                help => retry.help.as_deref(),
                flow_fields => Value::from_safe_string(flow_fields(&retry.execution, "factor")),
            },
        }
    }

    /// Returns one page of each kind, for validating templates.
    pub(super) fn samples() -> [Self; 2] {
        let retry = DuoRetry {
            execution: "AAAA_-sample".into(),
            action: "login?service=x".into(),
            attempt: "TST-1-sample".into(),
            failure: DuoFailure::Unreachable,
            reference: "1234-5678".into(),
            help: Some("https://id.example.edu/proof".into()),
        };
        let forward = Self::Forward("https://duo.example.com/".into());
        [forward, Self::Failed(retry)]
    }
}
