//! Parses `singleSignOnParticipationPolicy`.

use super::is_script;
use super::reader::{FieldReader, UnknownKeys};
use crate::participation::SsoParticipation;
use crate::pattern::{MatchMode, Pattern};

/// Reads the policy. Without one, the service accepts any session.
pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> SsoParticipation {
    match fields.object("singleSignOnParticipationPolicy") {
        Some(policy) => read_policy(policy),
        None => SsoParticipation::Always,
    }
}

fn read_policy(mut policy: FieldReader<'_, '_>) -> SsoParticipation {
    let class = policy.short_class();
    let kind = class.strip_suffix("RegisteredServiceSingleSignOnParticipationPolicy");
    let participation = match kind {
        Some("Default") => SsoParticipation::Always,
        Some("Never") => SsoParticipation::Never,
        Some("AuthenticationDate") => read_max_age_ms(&mut policy)
            .map_or(SsoParticipation::Always, SsoParticipation::MaxLoginAge),
        Some("LastUsedTime") => read_max_age_ms(&mut policy)
            .map_or(SsoParticipation::Always, SsoParticipation::MaxIdleTime),
        Some("AttributeBased") => read_attribute_policy(&mut policy),
        Some("Chaining") => {
            let mut members = Vec::new();
            policy.for_each_object("policies", |member| members.push(read_policy(member)));
            SsoParticipation::All(members)
        }
        _ => {
            policy.unsupported_class(
                &class,
                "supported are Default, Never, AuthenticationDate, LastUsedTime, AttributeBased \
                 and Chaining; accessStrategy.ssoEnabled=false asks for credentials every time",
            );
            policy.ignore_rest();
            return SsoParticipation::Never;
        }
    };
    let cookie = policy.scalar("createCookieOnRenewedAuthentication");
    if cookie.is_some_and(|value| value.eq_ignore_ascii_case("FALSE")) {
        policy.error_at(
            "createCookieOnRenewedAuthentication",
            "a login with credentials always creates an SSO session; remove it or set it to \
             UNDEFINED",
        );
    }
    policy.ignore(&["order"]);
    // `Never` accepts no session, so unknown keys are harmless.
    let is_strictest = matches!(participation, SsoParticipation::Never);
    policy.finish(if is_strictest {
        UnknownKeys::Warn
    } else {
        UnknownKeys::Reject
    });
    participation
}

/// Reads `timeUnit` and `timeValue`. Returns `None` unless the value is positive.
fn read_max_age_ms(policy: &mut FieldReader<'_, '_>) -> Option<u64> {
    let unit = match policy.text("timeUnit").as_deref() {
        None | Some("SECONDS") => 1000,
        Some("MILLISECONDS") => 1,
        Some("MINUTES") => 60_000,
        Some("HOURS") => 3_600_000,
        Some("DAYS") => 86_400_000,
        Some(_) => {
            let message = "must be MILLISECONDS, SECONDS, MINUTES, HOURS or DAYS";
            policy.error_at("timeUnit", message);
            1000
        }
    };
    let value = policy.number("timeValue").unwrap_or(0);
    let value = u64::try_from(value).ok().filter(|value| *value > 0);
    if value.is_none() {
        policy.warn_at(
            "timeValue",
            "is not positive, so sessions of any age are accepted",
        );
    }
    value.map(|value| value.saturating_mul(unit))
}

fn read_attribute_policy(policy: &mut FieldReader<'_, '_>) -> SsoParticipation {
    let require_all = policy.flag("requireAllAttributes", false);
    let mut rules = Vec::new();
    for (name, sources) in policy.text_map("attributes").unwrap_or_default() {
        super::access::reject_authentication_attribute(policy, "attributes", &name);
        let mut patterns = Vec::new();
        for source in &sources {
            if is_script(source) || source.contains("#{") {
                policy.error_at("attributes", "scripts and expressions are not run");
                continue;
            }
            match Pattern::compile(source, MatchMode::Partial, true) {
                Ok(pattern) => patterns.push(pattern),
                Err(e) => policy.error_at("attributes", &format!("attribute {name}: {e}")),
            }
        }
        rules.push((name, patterns));
    }
    if rules.is_empty() {
        policy.error_at("attributes", "is empty; name at least one attribute");
    }
    SsoParticipation::Attributes { require_all, rules }
}
