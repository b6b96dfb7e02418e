//! Reading `accessStrategy`.

use http::HeaderName;
use jiff::tz::TimeZone;

use super::moment::{self, Edge};
use super::reader::{Fields, Unknown};
use super::scripted;
use crate::access::{AccessStrategy, AttributeRule, RequestPart, RequestRule, Rules};
use crate::pattern::{Extent, Pattern};
use crate::upstream::UpstreamPolicy;

const SUPPORTED: &str = "supported are Default..., TimeBased..., HttpRequest... and \
                         ChainingRegisteredServiceAccessStrategy";

/// `accessStrategy`; when absent, everybody may use the application.
pub(super) fn read(fields: &mut Fields<'_, '_>) -> AccessStrategy {
    match fields.object("accessStrategy") {
        Some(policy) => strategy(policy),
        None => AccessStrategy::default(),
    }
}

fn strategy(mut policy: Fields<'_, '_>) -> AccessStrategy {
    let mut rules = Rules::default();
    match policy.short_class().as_str() {
        "DefaultRegisteredServiceAccessStrategy" => {}
        "TimeBasedRegisteredServiceAccessStrategy" => period(&mut policy, &mut rules),
        "HttpRequestRegisteredServiceAccessStrategy" => request(&mut policy, &mut rules),
        "ChainingRegisteredServiceAccessStrategy" => return chain(policy),
        other => {
            policy.unsupported_class(other, SUPPORTED);
            policy.abandon();
            return AccessStrategy::default();
        }
    }
    common(&mut policy, &mut rules);
    // A disabled application admits nobody, whatever the other keys say.
    policy.finish(if rules.enabled {
        Unknown::Refuse
    } else {
        Unknown::Tell
    });
    AccessStrategy::Rules(Box::new(rules))
}

fn common(policy: &mut Fields<'_, '_>, rules: &mut Rules) {
    rules.enabled = policy.flag("enabled", true);
    rules.sso_enabled = policy.flag("ssoEnabled", true);
    rules.unauthorized_redirect_url = policy.web_url("unauthorizedRedirectUrl");
    rules.require_all = policy.flag("requireAllAttributes", true);
    let ignore_case = policy.flag("caseInsensitive", false);
    rules.required = attributes(policy, "requiredAttributes", ignore_case);
    rules.rejected = attributes(policy, "rejectedAttributes", ignore_case);
    if let Some(delegated) = policy.object("delegatedAuthenticationPolicy") {
        rules.upstream = upstream(delegated);
    }
    policy.ignore(&["order"]);
}

/// `delegatedAuthenticationPolicy`
fn upstream(mut policy: Fields<'_, '_>) -> UpstreamPolicy {
    let named = policy.texts("allowedProviders").unwrap_or_default();
    let allows_all = policy.flag("permitUndefined", true) && named.is_empty();
    let exclusive = policy.flag("exclusive", false);
    if exclusive && !allows_all && named.iter().all(String::is_empty) {
        let says =
            "allows no password login, and allowedProviders allows no IdP: no user could log in";
        policy.error_at("exclusive", says);
    }
    if policy.text("selectionStrategy").is_some() {
        let says = "scripts are not run, so users choose among allowedProviders; to redirect them \
                    automatically, list one IdP there and set exclusive";
        policy.warn_at("selectionStrategy", says);
    }
    policy.abandon();
    UpstreamPolicy {
        allowed: (!allows_all).then_some(named),
        exclusive,
    }
}

/// Facts about a sign-in that rules in Apereo CAS see besides a person's attributes. The kind of
/// credential is missing here, because Castor knows it, too.
const FACTS: [&str; 13] = [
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

/// Refuses a rule about a fact of the sign-in: it would never match, and so admit people or keep them
/// out by mistake.
pub(super) fn refuse_fact(policy: &mut Fields<'_, '_>, key: &str, attribute: &str) {
    if FACTS
        .iter()
        .any(|fact| fact.eq_ignore_ascii_case(attribute))
    {
        let says = format!(
            "{attribute} is an authentication attribute, but rules see only the user's attributes \
             and credentialType"
        );
        policy.error_at(key, &says);
    }
}

fn attributes(policy: &mut Fields<'_, '_>, key: &str, ignore_case: bool) -> Vec<AttributeRule> {
    let map = policy.text_map(key).unwrap_or_default();
    let mut rules = Vec::with_capacity(map.len());
    for (attribute, sources) in map {
        if sources.is_empty() {
            policy.error_at(key, &format!("attribute {attribute}: the list is empty"));
        }
        refuse_fact(policy, key, &attribute);
        let mut patterns = Vec::with_capacity(sources.len());
        for source in &sources {
            if source.trim() != source {
                let says = format!(
                    "attribute {attribute}: a pattern begins or ends with a space, which is part \
                     of the pattern"
                );
                policy.warn_at(key, &says);
            }
            if scripted(source) || scripted(&attribute) {
                policy.error_at(key, &format!("attribute {attribute}: scripts are not run"));
                continue;
            }
            match Pattern::compile(source, Extent::Part, ignore_case) {
                Ok(pattern) => patterns.push(pattern),
                Err(e) => policy.error_at(key, &format!("attribute {attribute}: {e}")),
            }
        }
        rules.push(AttributeRule {
            attribute,
            patterns,
        });
    }
    rules
}

/// `TimeBasedRegisteredServiceAccessStrategy`
fn period(policy: &mut Fields<'_, '_>, rules: &mut Rules) {
    let zone = match policy.text("zoneId") {
        None => TimeZone::UTC,
        Some(name) => moment::zone(&name).unwrap_or_else(|| {
            policy.error_at(
                "zoneId",
                "is not a known time zone such as Europe/Berlin or UTC+2",
            );
            TimeZone::UTC
        }),
    };
    let mut moment = |key: &str, edge| {
        let text = policy.text(key)?;
        let read = moment::read(&text, &zone, edge);
        if read.is_none() {
            policy.error_at(key, "is not a date and time such as 2026-09-01T08:00:00Z");
        }
        read
    };
    rules.from = moment("startingDateTime", Edge::Begin);
    rules.until = moment("endingDateTime", Edge::End);
    if let (Some(from), Some(until)) = (rules.from, rules.until)
        && from > until
    {
        policy.error_at(
            "endingDateTime",
            "is before startingDateTime: no user could log in",
        );
    }
    if rules.from.is_none() && rules.until.is_none() {
        policy.warn_at("@class", "has neither startingDateTime nor endingDateTime");
    }
}

/// `HttpRequestRegisteredServiceAccessStrategy`
fn request(policy: &mut Fields<'_, '_>, rules: &mut Rules) {
    let mut add = |policy: &mut Fields<'_, '_>, key: &str, part: RequestPart, source: &str| {
        match Pattern::compile(source, Extent::Part, true) {
            Ok(pattern) => rules.request.push(RequestRule { part, pattern }),
            Err(e) => policy.error_at(key, &e.0),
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

/// `ChainingRegisteredServiceAccessStrategy`
fn chain(mut policy: Fields<'_, '_>) -> AccessStrategy {
    let mut members = Vec::new();
    policy.each("strategies", |member| members.push(strategy(member)));
    if members.is_empty() {
        policy.error_at("strategies", "is empty; name at least one strategy");
    }
    let all = match policy.text("operator").as_deref() {
        None | Some("AND") => true,
        Some("OR") => false,
        Some(_) => {
            policy.error_at("operator", "must be AND or OR");
            true
        }
    };
    let unauthorized_redirect_url = policy.web_url("unauthorizedRedirectUrl");
    policy.ignore(&["order"]);
    policy.finish(Unknown::Refuse);
    AccessStrategy::Chain {
        all,
        members,
        unauthorized_redirect_url,
    }
}
