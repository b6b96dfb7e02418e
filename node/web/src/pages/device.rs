//! The pages on which people let a device in that shows a code.

use http::StatusCode;
use minijinja::context;
use minijinja::value::{Serde, Value};

use super::consent::attribute_rows;
use super::{ServiceInfo, flow_fields, format_wait, text_with_service};
use crate::messages::{self, LocalizedMessages};

/// One of these pages.
#[derive(Debug, Clone)]
pub enum DevicePage {
    /// Asks for the code.
    Code {
        /// What the field has at first.
        input: String,
        /// Why the person has to type it again.
        failure: Option<UserCodeFailure>,
    },
    /// Asks whether the person has started the device.
    Confirm(Box<DeviceConfirmation>),
    /// The person has answered.
    Done {
        /// Whether the device gets in.
        yes: bool,
    },
}

/// Names the application, the person and the code.
#[derive(Debug, Clone, Default)]
pub struct DeviceConfirmation {
    /// Value of the hidden field `execution`.
    pub execution: String,
    /// The application on the device.
    pub service: ServiceInfo,
    /// The code that the device shows.
    pub code: String,
    /// The signed-in user.
    pub username: String,
    /// What it learns, each with its values.
    pub attributes: Vec<(String, Vec<String>)>,
}

/// Why a code does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserCodeFailure {
    /// No device shows it now.
    Unknown,
    /// Somebody has answered already, or the answer came too late.
    Used,
    /// The answer came from another site.
    Origin,
    /// Too many were wrong. The number is that of the seconds to wait.
    Throttled(u64),
    /// Nobody can tell at this moment.
    Unavailable,
}

impl UserCodeFailure {
    /// The status of the page.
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
    /// `action` is the address of the forms.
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
        // What comes first counts.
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
