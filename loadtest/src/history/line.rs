//! The line format of a history.

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};

/// Version of the format, in the first line.
pub const FORMAT_VERSION: u32 = 1;

/// One entry of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryLine {
    /// The first line.
    Header(HistoryHeader),
    /// A call that completed or was abandoned.
    Call(RecordedCall),
    /// The beginning or end of a fault.
    Nemesis {
        /// The fault; beginning and end have the same name.
        name: String,
        phase: FaultPhase,
        /// Microseconds since the start.
        at: u64,
    },
    /// The last line, which shows that the history is complete.
    End,
}

/// The settings of the server that the checker needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryHeader {
    /// Names of the proxy and the nodes.
    #[serde(rename = "doors")]
    pub endpoints: Vec<String>,
    /// Service ticket lifetime.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ticket_life_ms: Option<u64>,
    /// Maximum session lifetime.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_life_ms: Option<u64>,
}

/// A request and its outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedCall {
    /// The caller: each makes one call at a time, and none after an unknown outcome.
    pub process: u64,
    /// A node name, or `front` for the proxy.
    pub endpoint: String,
    /// The request.
    pub op: CallOp,
    /// Microseconds since the start of the run.
    pub started: u64,
    /// The end time, or `None` if the outcome is unknown.
    pub ended: Option<u64>,
    pub outcome: CallOutcome,
    /// Digest of the attributes a validation released.
    pub attributes: Option<String>,
}

/// The kinds of requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallOp {
    /// Log in; `ok:SESSION`.
    Login { user: String },
    /// Request a ticket; `ok:TICKET`, or `fail:form` when the session is unknown.
    Issue { session: String, service: String },
    /// Validate; `ok:USER`, `fail:CODE`.
    Validate { ticket: String, service: String },
    /// Log out; `ok`.
    Logout { session: String },
    /// Ask whether a node is ready; `ok`, `fail:STATUS`.
    Probe,
}

/// The outcome of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallOutcome {
    /// Success, with its result.
    Ok(String),
    /// Refused, with the reason.
    Fail(String),
    /// No response, a malformed one, or a 5xx. The request may or may not have taken effect.
    Unknown,
}

/// The start or end of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultPhase {
    /// The fault begins.
    Begin,
    /// The fault was removed, and the nodes that it affected are ready again.
    End,
}

/// The JSON representation of a line.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawLine {
    i: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<u32>,
    #[serde(rename = "about", skip_serializing_if = "Option::is_none")]
    header: Option<HistoryHeader>,
    #[serde(rename = "proc", skip_serializing_if = "Option::is_none")]
    process: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    f: Option<String>,
    #[serde(rename = "in", skip_serializing_if = "Option::is_none")]
    input: Option<RawInput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    t0: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    t1: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    out: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attributes: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    nemesis: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    phase: Option<FaultPhase>,
    #[serde(skip_serializing_if = "Option::is_none")]
    t: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<bool>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawInput {
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ticket: Option<String>,
}

impl HistoryLine {
    /// Serializes the line, without a trailing newline.
    ///
    /// # Errors
    /// Does not fail in practice.
    pub fn to_json(&self, number: u64) -> serde_json::Result<String> {
        let mut raw = RawLine {
            i: number,
            ..RawLine::default()
        };
        match self {
            Self::Header(header) => {
                raw.history = Some(FORMAT_VERSION);
                raw.header = Some(header.clone());
            }
            Self::Call(call) => call.write_to(&mut raw),
            Self::Nemesis { name, phase, at } => {
                raw.nemesis = Some(name.clone());
                raw.phase = Some(*phase);
                raw.t = Some(*at);
            }
            Self::End => raw.end = Some(true),
        }
        serde_json::to_string(&raw)
    }

    /// Parses a line and its number.
    ///
    /// # Errors
    /// Returns a description of the defect.
    pub fn parse(text: &str) -> anyhow::Result<(u64, Self)> {
        let raw: RawLine = serde_json::from_str(text)?;
        let number = raw.i;
        let line = match (&raw.history, &raw.f, &raw.nemesis, &raw.end) {
            (Some(FORMAT_VERSION), None, None, None) => {
                Self::Header(raw.header.context("the first line lacks \"about\"")?)
            }
            (Some(other), None, None, None) => {
                bail!("format {other}, this program reads {FORMAT_VERSION}");
            }
            (None, Some(_), None, None) => Self::Call(RecordedCall::from_raw(raw)?),
            (None, None, Some(_), None) => Self::Nemesis {
                name: raw.nemesis.unwrap_or_default(),
                phase: raw
                    .phase
                    .context("a nemesis needs \"phase\": \"begin\" or \"end\"")?,
                at: raw.t.context("a nemesis needs \"t\"")?,
            },
            (None, None, None, Some(true)) => Self::End,
            _ => {
                bail!(
                    "a line needs exactly one of \"history\", \"f\", \"nemesis\" and \"end\": true"
                );
            }
        };
        Ok((number, line))
    }
}

impl RecordedCall {
    fn write_to(&self, raw: &mut RawLine) {
        let mut input = RawInput::default();
        raw.f = Some(self.op.name().to_owned());
        match &self.op {
            CallOp::Login { user } => input.user = Some(user.clone()),
            CallOp::Issue { session, service } => {
                input.session = Some(session.clone());
                input.service = Some(service.clone());
            }
            CallOp::Validate { ticket, service } => {
                input.ticket = Some(ticket.clone());
                input.service = Some(service.clone());
            }
            CallOp::Logout { session } => input.session = Some(session.clone()),
            CallOp::Probe => {}
        }
        raw.process = Some(self.process);
        raw.node = Some(self.endpoint.clone());
        raw.input = Some(input);
        raw.t0 = Some(self.started);
        raw.t1 = self.ended;
        raw.out = Some(self.outcome.encode());
        raw.attributes.clone_from(&self.attributes);
    }

    fn from_raw(raw: RawLine) -> anyhow::Result<Self> {
        let f = raw.f.unwrap_or_default();
        let input = raw.input.unwrap_or_default();
        let require = |value: Option<String>, name: &str| {
            value.with_context(|| format!("{f} needs \"in\": {{\"{name}\": …}}"))
        };
        let op = match f.as_str() {
            "login" => CallOp::Login {
                user: require(input.user, "user")?,
            },
            "issue" => CallOp::Issue {
                session: require(input.session, "session")?,
                service: require(input.service, "service")?,
            },
            "validate" => CallOp::Validate {
                ticket: require(input.ticket, "ticket")?,
                service: require(input.service, "service")?,
            },
            "logout" => CallOp::Logout {
                session: require(input.session, "session")?,
            },
            "probe" => CallOp::Probe,
            other => {
                bail!("\"f\" is {other:?}; it must be login, issue, validate, logout or probe");
            }
        };
        let outcome = CallOutcome::parse(&raw.out.context("a call needs \"out\"")?)?;
        let started = raw.t0.context("a call needs \"t0\"")?;
        match (raw.t1, &outcome) {
            (None, CallOutcome::Unknown) => {}
            (None, _) => bail!("an answer needs \"t1\", the moment it came"),
            (Some(_), CallOutcome::Unknown) => {
                bail!("an unknown outcome has no \"t1\": it may happen later");
            }
            (Some(ended), _) if ended < started => {
                bail!("it ended ({ended}) before it began ({started})");
            }
            (Some(_), _) => {}
        }
        Ok(Self {
            process: raw.process.context("a call needs \"proc\"")?,
            endpoint: raw.node.context("a call needs \"node\"")?,
            op,
            started,
            ended: raw.t1,
            outcome,
            attributes: raw.attributes,
        })
    }
}

impl CallOp {
    /// Name in the file.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Login { .. } => "login",
            Self::Issue { .. } => "issue",
            Self::Validate { .. } => "validate",
            Self::Logout { .. } => "logout",
            Self::Probe => "probe",
        }
    }
}

impl CallOutcome {
    fn encode(&self) -> String {
        match self {
            Self::Ok(value) if value.is_empty() => "ok".to_owned(),
            Self::Ok(value) => format!("ok:{value}"),
            Self::Fail(code) => format!("fail:{code}"),
            Self::Unknown => "unknown".to_owned(),
        }
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let (kind, value) = text.split_once(':').unwrap_or((text, ""));
        match kind {
            "ok" => Ok(Self::Ok(value.to_owned())),
            "fail" => Ok(Self::Fail(value.to_owned())),
            "unknown" => Ok(Self::Unknown),
            _ => bail!("\"out\" is {text:?}; it must be ok, ok:VALUE, fail:CODE or unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(op: CallOp, outcome: CallOutcome) -> HistoryLine {
        let ended = (outcome != CallOutcome::Unknown).then_some(9);
        HistoryLine::Call(RecordedCall {
            process: 3,
            endpoint: "node1".into(),
            op,
            started: 7,
            ended,
            outcome,
            attributes: None,
        })
    }

    #[test]
    fn lines_round_trip() {
        let text = |text: &str| text.to_owned();
        let service = text("http://127.0.0.1/a?b=\"c\"");
        let session = text("s1");
        let lines = [
            HistoryLine::Header(HistoryHeader {
                endpoints: vec![text("front"), text("node1")],
                ticket_life_ms: Some(10_000),
                session_life_ms: None,
            }),
            call(
                CallOp::Login { user: text("ada") },
                CallOutcome::Ok(session.clone()),
            ),
            call(
                CallOp::Issue {
                    session: session.clone(),
                    service: service.clone(),
                },
                CallOutcome::Ok(text("ST-1~a:b")),
            ),
            call(
                CallOp::Validate {
                    ticket: text("ST-1~a:b"),
                    service,
                },
                CallOutcome::Fail(text("INVALID_TICKET")),
            ),
            call(CallOp::Logout { session }, CallOutcome::Unknown),
            call(CallOp::Probe, CallOutcome::Ok(String::new())),
            HistoryLine::Nemesis {
                name: text("cut node1"),
                phase: FaultPhase::End,
                at: 4,
            },
            HistoryLine::End,
        ];
        for (line, number) in lines.iter().zip(1..) {
            let text = line.to_json(number).unwrap();
            assert_eq!(
                HistoryLine::parse(&text).unwrap(),
                (number, line.clone()),
                "{text}"
            );
        }
        let text = lines[4].to_json(5).unwrap();
        let expected = r#"{"i":5,"proc":3,"node":"node1","f":"logout","in":{"session":"s1"},"t0":7,"out":"unknown"}"#;
        assert_eq!(
            text, expected,
            "must match the format in docs/reference/loadtest.md"
        );
    }

    #[test]
    fn parse_errors_name_the_problem() {
        for (text, expected) in [
            ("{", "EOF"),
            (r#"{"i":1}"#, "exactly one of"),
            (r#"{"i":1,"history":2}"#, "format 2"),
            (
                r#"{"i":1,"history":1,"about":{"doors":[]},"x":1}"#,
                "unknown field `x`",
            ),
            (
                r#"{"i":1,"f":"issue","in":{"session":"s"}}"#,
                "issue needs \"in\": {\"service\"",
            ),
            (r#"{"i":1,"f":"jump"}"#, "\"f\" is \"jump\""),
            (
                r#"{"i":1,"f":"probe","out":"maybe"}"#,
                "\"out\" is \"maybe\"",
            ),
            (
                r#"{"i":1,"f":"probe","out":"ok","t0":5,"t1":4}"#,
                "before it began",
            ),
            (r#"{"i":1,"f":"probe","out":"ok","t0":5}"#, "needs \"t1\""),
            (
                r#"{"i":1,"f":"probe","out":"unknown","t0":5,"t1":6}"#,
                "has no \"t1\"",
            ),
            (r#"{"i":1,"nemesis":"kill","t":1}"#, "needs \"phase\""),
        ] {
            let error = HistoryLine::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
