//! The pages on which people let a device in that shows a code.

use http::StatusCode;
use minijinja::context;
use minijinja::value::{Serde, Value};

use super::consent::facts;
use super::{ServiceInfo, emphasised, flow_fields, wait};
use crate::messages::{self, Texts};

/// One of these pages.
#[derive(Debug, Clone)]
pub enum DevicePage {
    /// Asks for the code.
    Code {
        /// What the field has at first.
        typed: String,
        /// Why the person has to type it again.
        failure: Option<CodeFailure>,
    },
    /// Asks whether the person has started the device.
    Question(Box<DeviceQuestion>),
    /// The person has answered.
    Answered {
        /// Whether the device gets in.
        yes: bool,
    },
}

/// Names the application, the person and the code.
#[derive(Debug, Clone, Default)]
pub struct DeviceQuestion {
    /// Value of the hidden field `execution`.
    pub execution: String,
    /// The application on the device.
    pub service: ServiceInfo,
    /// The code that the device shows.
    pub code: String,
    /// The signed-in user.
    pub username: String,
    /// What it learns, each with its values.
    pub facts: Vec<(String, Vec<String>)>,
}

/// Why a code does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CodeFailure {
    /// No device shows it now.
    Unknown,
    /// Somebody has answered already, or the answer came too late.
    Used,
    /// The answer came from another site.
    Origin,
    /// Too many were wrong. The number is that of the seconds to wait.
    Throttled(u64),
    /// Nobody can tell at this moment.
    NotNow,
}

impl CodeFailure {
    /// The status of the page.
    pub fn status(self) -> StatusCode {
        match self {
            Self::Unknown | Self::Used => StatusCode::BAD_REQUEST,
            Self::Origin => StatusCode::FORBIDDEN,
            Self::Throttled(_) => StatusCode::TOO_MANY_REQUESTS,
            Self::NotNow => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    fn text(self, texts: &Texts) -> String {
        let text = |key| messages::text(texts, key).to_owned();
        match self {
            Self::Unknown => text("device_unknown"),
            Self::Used => text("device_used"),
            Self::Origin => text("device_origin"),
            Self::Throttled(seconds) => {
                text("device_throttled").replace("{wait}", &wait(seconds, texts))
            }
            Self::NotNow => text("device_not_now"),
        }
    }
}

impl DevicePage {
    /// `action` is the address of the forms.
    pub(super) fn context(&self, action: &str, texts: &Texts) -> Value {
        let own = match self {
            Self::Code { typed, failure } => context! {
                step => "code",
                typed => typed.as_str(),
                failure => failure.map(|failure| failure.text(texts)),
            },
            Self::Question(asked) => context! {
                step => "question",
                service => Value::from(Serde(&asked.service)),
                question => emphasised(texts, "device_question", &asked.service.name),
                code => asked.code.as_str(),
                username => asked.username.as_str(),
                facts => facts(texts, &asked.facts),
                yes_fields => Value::from_safe_string(flow_fields(&asked.execution, "proceed")),
                no_fields => Value::from_safe_string(flow_fields(&asked.execution, "refuse")),
            },
            Self::Answered { yes } => context! { step => "answered", yes },
        };
        // What comes first counts.
        context! { ..own, ..context! { action, failure => () } }
    }
}

pub(super) fn samples() -> [DevicePage; 5] {
    let code = |failure| DevicePage::Code {
        typed: "BCDF-GHJK".into(),
        failure,
    };
    [
        code(None),
        code(Some(CodeFailure::Throttled(5))),
        DevicePage::Question(Box::new(full_question())),
        DevicePage::Answered { yes: true },
        DevicePage::Answered { yes: false },
    ]
}

pub(super) fn full_question() -> DeviceQuestion {
    DeviceQuestion {
        execution: "AAAA_-sample".into(),
        service: super::rehearsal::full_service(),
        code: "BCDF-GHJK".into(),
        username: "casuser".into(),
        facts: vec![("email".into(), vec!["casuser@example.edu".into()])],
    }
}
