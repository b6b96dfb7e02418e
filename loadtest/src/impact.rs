//! What users notice of a fault: failed requests, login forms despite a session, and lost cookies.
//!
//! The loads record [`Event`]s, and [`Impact`] counts them. An event belongs to the period in which its request was sent. Nothing
//! here decides whether a run fails.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use http::header;
use serde::Serialize;

use crate::cas::validation::Validation;
use crate::clock;
use crate::http::Answer;

/// The time that a cluster has to notice a cut.
pub const FIRST_SECONDS: Duration = Duration::from_secs(8);

/// The kind of login that a request belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// CAS, with a password or a session.
    Cas,
    /// The authorization code flow of OIDC.
    Oidc,
    /// SP-initiated SAML.
    Saml,
    /// CAS, with a password and a TOTP code.
    Mfa,
    /// The same at a site that the fault leaves without the MFA quorum.
    MfaWithoutQuorum,
}

/// A request within a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The browser asks for a ticket, an authorization code or an assertion.
    Authorization,
    /// The browser posts the password.
    Password,
    /// The browser posts a TOTP code.
    Code,
    /// The service validates a ticket.
    Validation,
    /// The client redeems an authorization code.
    Token,
    /// The client asks for the claims.
    Userinfo,
    /// The client redeems a refresh token.
    Refresh,
}

/// What came back for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// A node answered with this status.
    Status(u16),
    /// nginx answered with this status, because its connection to the node broke or timed out.
    ProxyError(u16),
    /// A validation was answered with something else than the user.
    Refusal,
    /// No answer came.
    Missing,
}

/// A request and its reply.
#[derive(Debug, Clone, Copy)]
pub struct Exchange {
    /// When the request was sent.
    pub sent: Instant,
    /// Whether it was a POST.
    pub is_post: bool,
    /// The reply.
    pub reply: Reply,
}

/// What a request meant for the user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The service has the user: the login is complete.
    Served,
    /// The response removed the session cookie.
    LostCookie,
    /// A user with a session got the login form.
    LoginAgain,
    /// An authorization code gave tokens a second time. The history has the same for service tickets.
    AcceptedTwice,
    /// The request failed.
    Failed(Step),
}

/// One effect, with its request.
#[derive(Debug, Clone, Copy)]
pub struct Event {
    /// The kind of login.
    pub protocol: Protocol,
    /// The request.
    pub exchange: Exchange,
    /// What it meant.
    pub effect: Effect,
    /// When that was known.
    pub ended: Instant,
}

/// The counts of one fault.
#[derive(Debug, Default, Serialize)]
pub struct Impact {
    /// The [`FIRST_SECONDS`] of the fault.
    pub first_8s: ImpactCounts,
    /// The rest of the fault, and the recovery from it.
    pub later: ImpactCounts,
}

/// The counts of one period.
#[derive(Debug, Default, Serialize)]
pub struct ImpactCounts {
    /// Responses that removed the cookie of a live session.
    pub lost_cookies: u64,
    /// Login forms for users with a session.
    pub asked_to_log_in: u64,
    /// Authorization codes that gave tokens twice.
    pub accepted_twice: u64,
    /// Correct TOTP codes that a node refused or could not check. They are failed requests, too.
    pub refused_codes: u64,
    /// Failed requests.
    pub failed: BTreeMap<Protocol, u64>,
    /// Complete logins.
    pub served: BTreeMap<Protocol, u64>,
}

impl Reply {
    /// Classifies an answer that came through nginx.
    pub fn of(answer: &Answer) -> Self {
        let content_type = answer.headers.get(header::CONTENT_TYPE);
        let is_text = content_type.is_some_and(|value| value == "text/plain");
        match answer.status.as_u16() {
            status @ (502 | 504) => Self::ProxyError(status),
            // The shipped configuration turns 502 into a 503 of plain text.
            503 if is_text => Self::ProxyError(503),
            status => Self::Status(status),
        }
    }

    /// Classifies the answer to a validation.
    pub fn of_validation(answer: &Validation) -> Self {
        match answer {
            Validation::Success { .. } => Self::Status(200),
            Validation::Refused { .. } | Validation::Odd(_) => Self::Refusal,
            Validation::Unavailable(status) => Self::Status(*status),
            Validation::Failed(_) => Self::Missing,
        }
    }
}

impl Exchange {
    /// A request that is sent now.
    pub fn begin(is_post: bool) -> Self {
        Self {
            sent: clock::monotonic(),
            is_post,
            reply: Reply::Missing,
        }
    }
}

impl Event {
    /// An effect that is known now.
    pub fn new(protocol: Protocol, exchange: Exchange, effect: Effect) -> Self {
        Self {
            protocol,
            exchange,
            effect,
            ended: clock::monotonic(),
        }
    }

    /// Whether the request was sent before the first seconds of a fault were over.
    pub fn is_early(&self, fault_began: Instant) -> bool {
        self.exchange.sent < fault_began + FIRST_SECONDS
    }
}

impl Impact {
    /// Counts the events of a fault.
    pub fn count(events: &[Event], fault_began: Instant) -> Self {
        let mut impact = Self::default();
        for event in events {
            match event.is_early(fault_began) {
                true => impact.first_8s.add(event),
                false => impact.later.add(event),
            }
        }
        impact
    }

    /// The lost cookies of both periods.
    pub fn lost_cookies(&self) -> u64 {
        self.first_8s.lost_cookies + self.later.lost_cookies
    }
}

impl ImpactCounts {
    /// The failed requests of all protocols.
    pub fn failed_total(&self) -> u64 {
        self.failed.values().sum()
    }

    fn add(&mut self, event: &Event) {
        // Every protocol that ran appears in both maps, also with 0.
        let served = self.served.entry(event.protocol).or_default();
        let failed = self.failed.entry(event.protocol).or_default();
        match event.effect {
            Effect::Served => *served += 1,
            Effect::LostCookie => self.lost_cookies += 1,
            Effect::LoginAgain => self.asked_to_log_in += 1,
            Effect::AcceptedTwice => self.accepted_twice += 1,
            Effect::Failed(step) => {
                *failed += 1;
                let is_from_node = matches!(event.exchange.reply, Reply::Status(_));
                self.refused_codes += u64::from(step == Step::Code && is_from_node);
            }
        }
    }
}

impl fmt::Display for ImpactCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |counts: &BTreeMap<Protocol, u64>| {
            let parts = counts.iter().map(|(name, count)| format!("{name} {count}"));
            parts.collect::<Vec<_>>().join(", ")
        };
        write!(
            f,
            "{} lost cookies, {} asked to log in, {} codes refused; failed: {}; served: {}",
            self.lost_cookies,
            self.asked_to_log_in,
            self.refused_codes,
            list(&self.failed),
            list(&self.served),
        )
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cas => "CAS",
            Self::Oidc => "OIDC",
            Self::Saml => "SAML",
            Self::Mfa => "MFA",
            Self::MfaWithoutQuorum => "MFA without quorum",
        })
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.protocol)?;
        match (self.effect, self.exchange.reply) {
            (Effect::Served, _) => f.write_str("login succeeded"),
            (Effect::LostCookie, _) => f.write_str("cookie of a live session removed"),
            (Effect::LoginAgain, _) => f.write_str("asked to log in again"),
            (Effect::AcceptedTwice, _) => f.write_str("authorization code accepted twice"),
            (Effect::Failed(step), Reply::Status(status)) => {
                write!(f, "{step:?} request failed with {status}")
            }
            (Effect::Failed(step), Reply::ProxyError(status)) => {
                write!(f, "{step:?} request failed with {status} from nginx")
            }
            (Effect::Failed(step), Reply::Refusal) => write!(f, "{step:?} request refused"),
            (Effect::Failed(step), Reply::Missing) => write!(f, "{step:?} request not answered"),
        }
    }
}
