//! Parses `accessStrategy`.

use http::HeaderName;
use jiff::tz::TimeZone;

use super::RegisteredService;
use super::datetime::{self, DayBoundary};
use super::is_script;
use super::reader::{FieldReader, UnknownKeys};
use crate::access::{AccessRules, AccessStrategy, AttributeRule, RequestPart, RequestRule};
use crate::pattern::{MatchMode, Pattern};
use crate::upstream::UpstreamPolicy;

const SUPPORTED_CLASSES: &str = "supported are Default..., TimeBased..., HttpRequest... and \
                         ChainingRegisteredServiceAccessStrategy";

/// Reads `accessStrategy`. Without one, all users may use the service.
pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> AccessStrategy {
    match fields.object("accessStrategy") {
        Some(policy) => read_strategy(policy),
        None => AccessStrategy::default(),
    }
}

fn read_strategy(mut policy: FieldReader<'_, '_>) -> AccessStrategy {
    let mut rules = AccessRules::default();
    match policy.short_class().as_str() {
        "DefaultRegisteredServiceAccessStrategy" => {}
        "TimeBasedRegisteredServiceAccessStrategy" => read_time_rules(&mut policy, &mut rules),
        "HttpRequestRegisteredServiceAccessStrategy" => read_request_rules(&mut policy, &mut rules),
        "ChainingRegisteredServiceAccessStrategy" => return read_chain(policy),
        other => {
            policy.unsupported_class(other, SUPPORTED_CLASSES);
            policy.ignore_rest();
            return AccessStrategy::default();
        }
    }
    read_common_rules(&mut policy, &mut rules);
    // A disabled service denies all access, so unknown keys are harmless.
    policy.finish(if rules.enabled {
        UnknownKeys::Reject
    } else {
        UnknownKeys::Warn
    });
    AccessStrategy::Rules(Box::new(rules))
}

fn read_common_rules(policy: &mut FieldReader<'_, '_>, rules: &mut AccessRules) {
    rules.enabled = policy.flag("enabled", true);
    rules.sso_enabled = policy.flag("ssoEnabled", true);
    rules.unauthorized_redirect_url = policy.web_url("unauthorizedRedirectUrl");
    rules.require_all = policy.flag("requireAllAttributes", true);
    let ignore_case = policy.flag("caseInsensitive", false);
    rules.required = read_attribute_rules(policy, "requiredAttributes", ignore_case);
    rules.rejected = read_attribute_rules(policy, "rejectedAttributes", ignore_case);
    if let Some(delegated) = policy.object("delegatedAuthenticationPolicy") {
        rules.upstream = read_upstream_policy(delegated);
    }
    policy.ignore(&["order"]);
}

/// Reads `delegatedAuthenticationPolicy`.
fn read_upstream_policy(mut policy: FieldReader<'_, '_>) -> UpstreamPolicy {
    let providers = policy.text_list("allowedProviders").unwrap_or_default();
    let allows_all = policy.flag("permitUndefined", true) && providers.is_empty();
    let exclusive = policy.flag("exclusive", false);
    if exclusive && !allows_all && providers.iter().all(String::is_empty) {
        let message =
            "allows no password login, and allowedProviders allows no IdP: no user could log in";
        policy.error_at("exclusive", message);
    }
    if policy.text("selectionStrategy").is_some() {
        let message = "scripts are not run, so users choose among allowedProviders; to redirect them \
                    automatically, list one IdP there and set exclusive";
        policy.warn_at("selectionStrategy", message);
    }
    policy.finish(UnknownKeys::Warn);
    UpstreamPolicy {
        allowed: (!allows_all).then_some(providers),
        exclusive,
    }
}

/// Attributes of the login that rules can test in Apereo CAS, but not in Castor. `credentialType`
/// is supported, and so is not listed.
const AUTHENTICATION_ATTRIBUTES: [&str; 13] = [
    "authenticationDate",
    "authenticationMethod",
    "authnContextClass",
    "bypassMultifactorAuthentication",
    "clientIpAddress",
    "isFromNewLogin",
    "longTermAuthenticationRequestTokenUsed",
    "rememberMe",
    "samlAuthenticationStatementAuthMethod",
    "serverIpAddress",
    "successfulAuthenticationHandlers",
    "surrogateUser",
    "userAgent",
];

/// Rejects a rule on an authentication attribute. It would never match, and so would grant or deny
/// access by mistake.
pub(super) fn reject_authentication_attribute(
    policy: &mut FieldReader<'_, '_>,
    key: &str,
    attribute: &str,
) {
    if AUTHENTICATION_ATTRIBUTES
        .iter()
        .any(|name| name.eq_ignore_ascii_case(attribute))
    {
        let message = format!(
            "{attribute} is an authentication attribute, but rules see only the user's attributes \
             and credentialType"
        );
        policy.error_at(key, &message);
    }
}

fn read_attribute_rules(
    policy: &mut FieldReader<'_, '_>,
    key: &str,
    ignore_case: bool,
) -> Vec<AttributeRule> {
    let map = policy.text_map(key).unwrap_or_default();
    let mut rules = Vec::with_capacity(map.len());
    for (attribute, sources) in map {
        if sources.is_empty() {
            policy.error_at(key, &format!("attribute {attribute}: the list is empty"));
        }
        reject_authentication_attribute(policy, key, &attribute);
        let mut patterns = Vec::with_capacity(sources.len());
        for source in &sources {
            if source.trim() != source {
                let message = format!(
                    "attribute {attribute}: a pattern begins or ends with a space, which is part \
                     of the pattern"
                );
                policy.warn_at(key, &message);
            }
            if is_script(source) || is_script(&attribute) {
                policy.error_at(key, &format!("attribute {attribute}: scripts are not run"));
                continue;
            }
            match Pattern::compile(source, MatchMode::Partial, ignore_case) {
                Ok(pattern) => patterns.push(pattern),
                Err(e) => policy.error_at(key, &format!("attribute {attribute}: {e}")),
            }
        }
        rules.push(AttributeRule {
            attribute,
            patterns,
            derived: None,
        });
    }
    rules
}

/// Warns of each rule on an attribute whose released values are unknown when access is checked.
pub(super) fn warn_of_undecidable_rules(
    fields: &mut FieldReader<'_, '_>,
    service: &RegisteredService,
) {
    for rule in service.access.attribute_rules() {
        if rule
            .derived
            .as_ref()
            .is_some_and(|derived| derived.depends_on_recipient())
        {
            let message = format!(
                "tests {}, which attributeReleasePolicy makes differently for each recipient. Unlike \
                 in Apereo CAS, users are denied access if the decision depends on those values; test \
                 the attribute that they are made from",
                rule.attribute
            );
            fields.warn_at("accessStrategy", &message);
        }
    }
}

/// Reads a `TimeBasedRegisteredServiceAccessStrategy`.
fn read_time_rules(policy: &mut FieldReader<'_, '_>, rules: &mut AccessRules) {
    let zone = match policy.text("zoneId") {
        None => TimeZone::UTC,
        Some(name) => datetime::parse_zone(&name).unwrap_or_else(|| {
            policy.error_at(
                "zoneId",
                "is not a known time zone such as Europe/Berlin or UTC+2",
            );
            TimeZone::UTC
        }),
    };
    let mut read_time = |key: &str, boundary| {
        let text = policy.text(key)?;
        let time = datetime::parse(&text, &zone, boundary);
        if time.is_none() {
            policy.error_at(key, "is not a date and time such as 2026-09-01T08:00:00Z");
        }
        time
    };
    rules.not_before = read_time("startingDateTime", DayBoundary::Start);
    rules.not_after = read_time("endingDateTime", DayBoundary::End);
    if let (Some(from), Some(until)) = (rules.not_before, rules.not_after)
        && from > until
    {
        policy.error_at(
            "endingDateTime",
            "is before startingDateTime: no user could log in",
        );
    }
    if rules.not_before.is_none() && rules.not_after.is_none() {
        policy.warn_at("@class", "has neither startingDateTime nor endingDateTime");
    }
}

/// Reads an `HttpRequestRegisteredServiceAccessStrategy`.
fn read_request_rules(policy: &mut FieldReader<'_, '_>, rules: &mut AccessRules) {
    let mut add = |policy: &mut FieldReader<'_, '_>, key: &str, part: RequestPart, source: &str| {
        match Pattern::compile(source, MatchMode::Partial, true) {
            Ok(pattern) => rules.request.push(RequestRule { part, pattern }),
            Err(e) => policy.error_at(key, &e.to_string()),
        }
    };
    if let Some(source) = policy.text("ipAddress") {
        add(policy, "ipAddress", RequestPart::Address, &source);
    }
    if let Some(source) = policy.text("userAgent") {
        let part = RequestPart::Header("user-agent".to_owned());
        add(policy, "userAgent", part, &source);
    }
    let headers = policy.text_map("headers").unwrap_or_default();
    if !headers.is_empty() {
        policy.warn_at(
            "headers",
            "a request without one of these headers is refused; Apereo CAS allows it",
        );
    }
    for (name, sources) in headers {
        match (name.parse::<HeaderName>(), sources.as_slice()) {
            (Ok(header), [source]) => {
                let part = RequestPart::Header(header.as_str().to_owned());
                add(policy, "headers", part, source);
            }
            (Err(_), _) => {
                policy.error_at("headers", &format!("`{name}` is not the name of a header"))
            }
            (Ok(_), _) => policy.error_at("headers", &format!("`{name}` needs one pattern")),
        }
    }
    if rules.request.is_empty() {
        policy.warn_at(
            "@class",
            "has no ipAddress, userAgent or headers: it allows all requests",
        );
    }
}

/// Reads a `ChainingRegisteredServiceAccessStrategy`.
fn read_chain(mut policy: FieldReader<'_, '_>) -> AccessStrategy {
    let mut members = Vec::new();
    policy.for_each_object("strategies", |member| members.push(read_strategy(member)));
    if members.is_empty() {
        policy.error_at("strategies", "is empty; name at least one strategy");
    }
    let require_all = match policy.text("operator").as_deref() {
        None | Some("AND") => true,
        Some("OR") => false,
        Some(_) => {
            policy.error_at("operator", "must be AND or OR");
            true
        }
    };
    let unauthorized_redirect_url = policy.web_url("unauthorizedRedirectUrl");
    policy.ignore(&["order"]);
    policy.finish(UnknownKeys::Reject);
    AccessStrategy::Chain {
        require_all,
        members,
        unauthorized_redirect_url,
    }
}
