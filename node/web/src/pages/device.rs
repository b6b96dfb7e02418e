//! The verification pages of the device authorization grant.

use http::StatusCode;
use minijinja::context;
use minijinja::value::{Serde, Value};

use super::consent::attribute_rows;
use super::{ServiceInfo, flow_fields, format_wait, text_with_service};
use crate::messages::{self, LocalizedMessages};

/// A step of the device verification.
#[derive(Debug, Clone)]
pub enum DevicePage {
    /// Prompts for the user code.
    Code {
        /// The initial value of the field.
        input: String,
        /// Why the previous code was rejected.
        failure: Option<UserCodeFailure>,
    },
    /// Asks the user to confirm that they started the login on the device.
    Confirm(Box<DeviceConfirmation>),
    /// Displays the result.
    Done {
        /// Whether the user approved the device.
        yes: bool,
    },
}

/// The content of the confirmation page.
#[derive(Debug, Clone, Default)]
pub struct DeviceConfirmation {
    /// Value of the hidden field `execution`.
    pub execution: String,
    /// The client on the device.
    pub service: ServiceInfo,
    /// The code that the device shows.
    pub code: String,
    /// The logged-in user.
    pub username: String,
    /// The attributes to release, with their values.
    pub attributes: Vec<(String, Vec<String>)>,
}

/// Why a user code was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserCodeFailure {
    /// No pending request has this code.
    Unknown,
    /// The request was already approved or denied, or has expired.
    Used,
    /// The form came from another site.
    Origin,
    /// Too many invalid codes. The user has to wait this many seconds.
    Throttled(u64),
    /// The code cannot be checked at the moment.
    Unavailable,
}

impl UserCodeFailure {
    /// Returns the HTTP status of the page.
    pub fn status(self) -> StatusCode {
        match self {
            Self::Unknown | Self::Used => StatusCode::BAD_REQUEST,
            Self::Origin => StatusCode::FORBIDDEN,
            Self::Throttled(_) => StatusCode::TOO_MANY_REQUESTS,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    fn text(self, texts: &LocalizedMessages) -> String {
        let text = |key| messages::text(texts, key).to_owned();
        match self {
            Self::Unknown => text("device_unknown"),
            Self::Used => text("device_used"),
            Self::Origin => text("device_origin"),
            Self::Throttled(seconds) => {
                text("device_throttled").replace("{wait}", &format_wait(seconds, texts))
            }
            Self::Unavailable => text("device_not_now"),
        }
    }
}

impl DevicePage {
    /// Returns the template values. `action` is the URL to which the forms are posted.
    pub(super) fn context(&self, action: &str, texts: &LocalizedMessages) -> Value {
        let values = match self {
            Self::Code { input, failure } => context! {
                step => "code",
                typed => input.as_str(),
                failure => failure.map(|failure| failure.text(texts)),
            },
            Self::Confirm(page) => context! {
                step => "question",
                service => Value::from(Serde(&page.service)),
                question => text_with_service(texts, "device_question", &page.service.name),
                code => page.code.as_str(),
                username => page.username.as_str(),
                facts => attribute_rows(texts, &page.attributes),
                yes_fields => Value::from_safe_string(flow_fields(&page.execution, "proceed")),
                no_fields => Value::from_safe_string(flow_fields(&page.execution, "refuse")),
            },
            Self::Done { yes } => context! { step => "answered", yes },
        };
        // The first value of a key takes precedence.
        context! { ..values, ..context! { action, failure => () } }
    }
}

pub(super) fn samples() -> [DevicePage; 5] {
    let code = |failure| DevicePage::Code {
        input: "BCDF-GHJK".into(),
        failure,
    };
    [
        code(None),
        code(Some(UserCodeFailure::Throttled(5))),
        DevicePage::Confirm(Box::new(sample_confirmation())),
        DevicePage::Done { yes: true },
        DevicePage::Done { yes: false },
    ]
}

pub(super) fn sample_confirmation() -> DeviceConfirmation {
    DeviceConfirmation {
        execution: "AAAA_-sample".into(),
        service: super::validation::sample_service(),
        code: "BCDF-GHJK".into(),
        username: "casuser".into(),
        attributes: vec![("email".into(), vec!["casuser@example.edu".into()])],
    }
}
