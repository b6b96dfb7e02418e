//! Parses the expiration policies of a service's tickets and of the definition itself.

use castor_proto::time::WallMs;
use castor_user::{User, attributes};
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo};

use super::datetime::{self, DayBoundary};
use super::reader::{FieldReader, UnknownKeys};

/// The attribute with which Apereo CAS limits the sessions of one user.
const SESSION_TIMEOUT_ATTRIBUTE: &str = "authenticationSessionTimeout";
/// The session lifetime if that limit cannot be determined. It is the minimum of
/// `tickets.tgt.max_life`.
const FALLBACK_SESSION_SECS: u32 = 60;

/// A service's ticket lifetimes, in seconds. `None` means that the cluster's setting applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ServiceLifetimes {
    /// The lifetime of service tickets, from 1 to 300.
    pub service_ticket: Option<u32>,
    /// The lifetime of proxy tickets for this service, from 1 to 300.
    pub proxy_ticket: Option<u32>,
    /// The lifetime of its PGTs, at least 1. A PGT never outlives its session.
    pub proxy_granting_ticket: Option<u32>,
    /// The lifetime of a session that starts at this service, at least 1. Capped by the cluster's
    /// setting.
    pub session: Option<u32>,
    /// The idle timeout of such a session, at least 1. Capped by the cluster's setting.
    pub session_idle: Option<u32>,
}

impl ServiceLifetimes {
    /// Returns the limit on a session that `user` starts at this service, in seconds: the shorter
    /// of the service's and the one in the user's attribute `authenticationSessionTimeout`.
    pub fn session_limit_secs(&self, user: &User) -> Option<u32> {
        let values = attributes::get(&user.attributes, SESSION_TIMEOUT_ATTRIBUTE);
        let limits = values.into_iter().flatten();
        let limits = limits.filter_map(|value| parse_session_timeout(value));

        // A source that does not list its attributes is not taken to have this one. Otherwise its
        // outage would shorten all sessions, also where the attribute is not used.
        let mut unknown = user.attributes.unknown().iter();
        let is_unknown = unknown.any(|attribute| {
            attribute
                .name
                .eq_ignore_ascii_case(SESSION_TIMEOUT_ATTRIBUTE)
        });

        limits
            .chain(is_unknown.then_some(FALLBACK_SESSION_SECS))
            .chain(self.session)
            .min()
    }
}

/// Returns `None` for the values that mean "no limit" in Apereo CAS.
fn parse_session_timeout(value: &str) -> Option<u32> {
    let value = value.trim();
    let is_huge = value.len() > 9 && value.bytes().all(|byte| byte.is_ascii_digit());
    if value == "-1" || value.eq_ignore_ascii_case("infinite") {
        return None;
    }

    match parse_seconds(value) {
        Some(seconds) => Some(seconds.max(1)),
        None if is_huge => None,
        None if value.eq_ignore_ascii_case("never") => Some(1),
        None => {
            // Log reference: tickets/session-timeout | A user's session timeout cannot be read | Correct the attribute in its source
            tracing::warn!(
                "authenticationSessionTimeout is neither a number of seconds nor a duration such as PT2H; the session lasts one minute"
            );
            Some(FALLBACK_SESSION_SECS)
        }
    }
}

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> ServiceLifetimes {
    let (session, session_idle) = read_session_policy(fields);
    ServiceLifetimes {
        service_ticket: read_single_use_policy(fields, "serviceTicketExpirationPolicy"),
        proxy_ticket: read_single_use_policy(fields, "proxyTicketExpirationPolicy"),
        proxy_granting_ticket: read_pgt_policy(fields),
        session,
        session_idle,
    }
}

/// Parses a number of seconds, or an ISO 8601 duration such as `PT10S`. A day is 24 hours.
pub(super) fn parse_seconds(text: &str) -> Option<u32> {
    let text = text.trim();
    let plain = text.parse::<u32>().ok();
    plain.or_else(|| {
        let span: Span = text.parse().ok()?;
        let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        u32::try_from(duration.as_secs()).ok()
    })
}

/// Checks `numberOfUses` and returns `timeToLive`.
fn read_single_use_policy(fields: &mut FieldReader<'_, '_>, key: &str) -> Option<u32> {
    let mut policy = fields.object(key)?;
    let uses = policy.number("numberOfUses").unwrap_or(1);
    if !(0..=1).contains(&uses) {
        policy.error_at("numberOfUses", "must be 1: such a ticket can be used once");
    }
    let text = policy.scalar("timeToLive");
    let lifetime = text.as_deref().and_then(parse_seconds);
    let valid_lifetime = lifetime.filter(|s| (1..=300).contains(s));
    if text.is_some() && valid_lifetime.is_none() {
        policy.error_at(
            "timeToLive",
            "must be 1 to 300 seconds, such as 10 or PT10S",
        );
    }
    policy.finish(UnknownKeys::Reject);
    valid_lifetime
}

/// Returns the session's maximum lifetime and idle timeout.
fn read_session_policy(fields: &mut FieldReader<'_, '_>) -> (Option<u32>, Option<u32>) {
    let Some(mut policy) = fields.object("ticketGrantingTicketExpirationPolicy") else {
        return (None, None);
    };
    let lifetime = read_lifetime(&mut policy, "maxTimeToLiveInSeconds");
    let idle = read_lifetime(&mut policy, "timeToKillInSeconds");
    let message =
        "the lifetime is the same for all browsers and IP addresses: use maxTimeToLiveInSeconds";
    for key in ["userAgents", "ipAddresses"] {
        policy.reject_if_set(key, message);
    }
    policy.finish(UnknownKeys::Reject);
    (lifetime, idle)
}

fn read_pgt_policy(fields: &mut FieldReader<'_, '_>) -> Option<u32> {
    let mut policy = fields.object("proxyGrantingTicketExpirationPolicy")?;
    let lifetime = read_lifetime(&mut policy, "maxTimeToLiveInSeconds");
    policy.reject_if_set(
        "timeToKillInSeconds",
        "the ticket expires with its SSO session",
    );
    policy.finish(UnknownKeys::Reject);
    lifetime
}

/// Reads the lifetime of a reusable ticket, in seconds. Zero selects the cluster's setting.
fn read_lifetime(policy: &mut FieldReader<'_, '_>, key: &'static str) -> Option<u32> {
    let text = policy.scalar(key);
    let seconds = text.as_deref().and_then(parse_seconds);
    if text.is_some() && seconds.is_none() {
        policy.error_at(key, "must be seconds, such as 28800 or PT8H");
    }
    seconds.filter(|s| *s > 0)
}

/// Reads the time from which the definition is treated as disabled.
pub(super) fn read_expiry(fields: &mut FieldReader<'_, '_>) -> Option<WallMs> {
    let mut policy = fields.object("expirationPolicy")?;
    let text = policy.text("expirationDate");
    let expires = text
        .as_deref()
        .and_then(|text| datetime::parse(text, &TimeZone::UTC, DayBoundary::Start));
    if text.is_some() && expires.is_none() {
        let message = "is not a date and time such as 2026-09-01T08:00:00Z";
        policy.error_at("expirationDate", message);
    }
    for (key, message) in [
        (
            "deleteWhenExpired",
            "the service is refused after it expires, but you must delete the file yourself",
        ),
        ("notifyWhenDeleted", "no notification is sent"),
        ("notifyWhenExpired", "no notification is sent"),
    ] {
        if policy.flag(key, false) && text.is_some() {
            policy.warn_at(key, message);
        }
    }
    policy.finish(UnknownKeys::Reject);
    expires
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::stored_user;
    use castor_user::attributes::{UnknownAttribute, UnknownCause};

    const ONE_HOUR: ServiceLifetimes = ServiceLifetimes {
        service_ticket: None,
        proxy_ticket: None,
        proxy_granting_ticket: None,
        session: Some(3600),
        session_idle: None,
    };

    #[test]
    fn session_timeout_attribute_only_shortens_a_session() {
        for (values, expected) in [
            (&["PT3S"][..], 3),
            (&[" 90 "], 90),
            (&["PT10M", "120"], 120),
            (&["0"], 1),
            (&["NEVER"], 1),
            (&["P1D"], 3600),
            (&["-1"], 3600),
            (&["99999999999999"], 3600),
            (&["soon"], 60),
            (&["-PT1H"], 60),
            (&["soon", "5"], 5),
        ] {
            let values: Vec<String> = values.iter().map(|value| (*value).to_owned()).collect();
            let attribute = (SESSION_TIMEOUT_ATTRIBUTE.to_owned(), values.clone());
            let user = stored_user("jane", vec![attribute]);

            assert_eq!(
                ONE_HOUR.session_limit_secs(&user),
                Some(expected),
                "{values:?}"
            );
        }
    }

    #[test]
    fn outage_shortens_a_session_only_if_the_source_lists_the_attribute() {
        for (name, expected) in [
            (SESSION_TIMEOUT_ATTRIBUTE, 60),
            (UnknownAttribute::ABSENT, 3600),
        ] {
            let mut user = stored_user("jane", Vec::new());
            let unknown = UnknownAttribute::new(name, UnknownCause::SourceDown);
            user.attributes.add_unknown(unknown);

            assert_eq!(ONE_HOUR.session_limit_secs(&user), Some(expected), "{name}");
        }
    }
}
