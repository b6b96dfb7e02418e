//! Keys that demand a certain way to sign in, or a feature that Castor does not have. The latter are refused when
//! ignoring them would admit people or release attributes by mistake; otherwise they lead to a warning.

use super::super::duo::FailureMode;
use super::super::factor_policy::{FactorPolicy, Trigger};
use super::super::factors::Factor;
use super::super::handlers::Handlers;
use super::super::pattern::{Extent, Pattern};
use super::reader::{Fields, Unknown};
use castor_config::FactorsDuo;

/// Refuses such keys or warns of them; returns the handlers that are demanded.
pub(super) fn read(fields: &mut Fields<'_, '_>) -> Handlers {
    let mut handlers = authentication(fields);
    // The name of this key up to version 6.1.
    handlers
        .required
        .extend(fields.texts("requiredHandlers").unwrap_or_default());
    if let Some(mut policy) = fields.object("passwordlessPolicy") {
        handlers.wants_password = !policy.flag("enabled", true);
        policy.abandon();
    }
    properties(fields);
    fields.refuse_if_set(
        "environments",
        "keep one folder of definitions per environment",
    );
    if let Some(template) = fields.text("templateName") {
        let says = format!(
            "refers to the template {template}, which may control access and attribute release, \
             but Castor does not read templates: copy its fields here and remove it"
        );
        fields.error_at("templateName", &says);
    }
    fields.warn_if_set(
        "locale",
        "has no effect: pages are in the language of the browser",
    );
    fields.warn_if_set(
        "supportedProtocols",
        "has no effect: every service may use every protocol that Castor serves",
    );
    for key in [
        "acceptableUsagePolicy",
        "surrogatePolicy",
        "webflowInterruptPolicy",
    ] {
        module(fields, key);
    }
    // Contacts, and keys that only tools read.
    fields.ignore(&[
        "contacts",
        "tags",
        "friendlyName",
        "evaluationPriority",
        "storedVersion",
    ]);
    handlers
}

/// Settings of modules that Castor does not have: an empty or disabled one changes nothing.
fn module(fields: &mut Fields<'_, '_>, key: &str) {
    let Some(mut policy) = fields.object(key) else {
        return;
    };
    let enabled = policy.flag("enabled", true);
    let says_more = [
        "messageCode",
        "text",
        "attributeName",
        "attributeValue",
        "groovyScript",
    ]
    .iter()
    .any(|member| policy.says(member));
    let forced = policy.scalar("forceExecution");
    let says_more = says_more || forced.is_some_and(|f| f.eq_ignore_ascii_case("true"));
    policy.abandon();
    if enabled && says_more {
        fields.warn_at(key, "has no effect: Castor has no such login step");
    }
}

/// `multifactorPolicy`: the second factors that the application wants.
pub(super) fn factors(fields: &mut Fields<'_, '_>) -> FactorPolicy {
    let mut wanted = FactorPolicy::default();
    let Some(mut policy) = fields.object("multifactorPolicy") else {
        return wanted;
    };
    let class = policy.short_class();
    if !["", "DefaultRegisteredServiceMultifactorPolicy"].contains(&class.as_str()) {
        policy.unsupported_class(&class, "write a DefaultRegisteredServiceMultifactorPolicy");
        policy.abandon();
        return wanted;
    }
    let ids = policy.texts("multifactorAuthenticationProviders");
    for id in ids.unwrap_or_default() {
        match Factor::parse(&id) {
            _ if FactorsDuo::can_be_id(&id) => {
                if wanted.duo.ids.is_empty() {
                    wanted.factors.push(Factor::Duo);
                }
                wanted.duo.ids.push(id);
            }
            Some(factor) => wanted.factors.push(factor),
            None => {
                let says = format!(
                    "{id} is not supported; Castor has mfa-gauth (TOTP), mfa-webauthn (security \
                     keys) and mfa-duo"
                );
                policy.error_at("multifactorAuthenticationProviders", &says);
            }
        }
    }
    wanted.trigger = trigger(
        &mut policy,
        [
            "principalAttributeNameTrigger",
            "principalAttributeValueToMatch",
        ],
    );
    wanted.bypass = trigger(
        &mut policy,
        [
            "bypassPrincipalAttributeName",
            "bypassPrincipalAttributeValue",
        ],
    );
    wanted.bypassed = policy.flag("bypassEnabled", false);
    wanted.bypass_if_missing = policy.flag("bypassIfMissingPrincipalAttribute", false);
    wanted.force = policy.flag("forceExecution", false);
    // A remembered browser is asked for nothing, and this definition wants people to be asked each time.
    wanted.no_remembered = policy.flag("bypassTrustedDeviceEnabled", false) || wanted.force;
    wanted.duo.failure_mode = failure_mode(&mut policy, &wanted.factors);
    policy.warn_if_set(
        "bypassForRequestIpAddress",
        "has no effect: MFA is required from every IP address",
    );
    policy.refuse_if_set("script", "is not supported; select users by an attribute");
    policy.finish(Unknown::Refuse);
    wanted
}

/// What happens while Duo does not answer. A definition without factors gets Duo from the rule for all applications.
fn failure_mode(policy: &mut Fields<'_, '_>, factors: &[Factor]) -> Option<FailureMode> {
    const KEY: &str = "failureMode";
    let mode = match policy.text(KEY)?.to_uppercase().as_str() {
        "" | "UNDEFINED" | "NOT_SET" => return None,
        "CLOSED" => return Some(FailureMode::Closed),
        "OPEN" => FailureMode::Open,
        "PHANTOM" => FailureMode::Phantom,
        "NONE" => FailureMode::Unchecked,
        _ => {
            let says = "is treated as CLOSED; write CLOSED, OPEN, PHANTOM, NONE or UNDEFINED";
            policy.warn_at(KEY, says);
            return Some(FailureMode::Closed);
        }
    };
    if !factors.contains(&Factor::Duo) {
        let says = "applies only to Duo: logins fail while TOTP codes and security keys cannot be verified";
        policy.warn_at(KEY, says);
    }
    Some(mode)
}

/// Two keys that only count together: names of attributes, and what a value must contain.
fn trigger(policy: &mut Fields<'_, '_>, [names, value]: [&'static str; 2]) -> Option<Trigger> {
    let (listed, pattern) = (policy.text(names), policy.text(value));
    match (listed, pattern) {
        (None, None) => None,
        (Some(listed), Some(pattern)) => {
            let compiled = Pattern::compile(&pattern, Extent::Part, false);
            if let Err(error) = &compiled {
                policy.error_at(value, &error.0);
            }
            let listed = listed.split(',').map(|name| name.trim().to_owned());
            Some(Trigger {
                names: listed.collect(),
                value: compiled.ok()?,
            })
        }
        // Apereo CAS switches the whole demand off then, which nobody means.
        (Some(_), None) => {
            policy.error_at(names, &format!("has no effect without {value}; write both"));
            None
        }
        (None, Some(_)) => {
            policy.error_at(value, &format!("has no effect without {names}; write both"));
            None
        }
    }
}

/// `authenticationPolicy`: the handlers whose people may use the application.
fn authentication(fields: &mut Fields<'_, '_>) -> Handlers {
    let Some(mut policy) = fields.object("authenticationPolicy") else {
        return Handlers::default();
    };
    let mut names = |key| policy.texts(key).unwrap_or_default();
    let handlers = Handlers {
        wants_password: false,
        required: names("requiredAuthenticationHandlers"),
        excluded: names("excludedAuthenticationHandlers"),
    };
    if let Some(mut criteria) = policy.object("criteria") {
        let class = criteria.short_class();
        let kind = class.strip_suffix("RegisteredServiceAuthenticationPolicyCriteria");
        let is_known = [
            "AnyAuthenticationHandler",
            "AllowedAuthenticationHandlers",
            "ExcludedAuthenticationHandlers",
        ]
        .contains(&kind.unwrap_or_default());
        if is_known || class.is_empty() {
            criteria.ignore(&["tryAll"]);
            criteria.finish(Unknown::Refuse);
        } else {
            criteria.unsupported_class(
                &class,
                "Castor authenticates with one password at one handler",
            );
            criteria.abandon();
        }
    }
    policy.finish(Unknown::Refuse);
    handlers
}

/// `properties` are kept. Some of them change how Apereo CAS behaves.
fn properties(fields: &mut Fields<'_, '_>) {
    let line = fields.line("properties");
    let mut found = Vec::new();
    fields.each_named("properties", |name, mut property| {
        let values = property.texts("values").unwrap_or_default();
        property.abandon();
        found.push((name.to_owned(), values));
    });
    for (name, values) in found {
        let on = values
            .iter()
            .any(|value| value.eq_ignore_ascii_case("true"));
        if name == "jwtAsServiceTicket" && on {
            let says = "service tickets are not issued as JWTs; remove it";
            fields.error_on(line, &format!("properties.{name}"), says);
        } else if [
            "jwt",
            "wsfed.",
            "cors",
            "httpHeader",
            "skip",
            "scim",
            "oidc",
            "delegated",
        ]
        .iter()
        .any(|start| name.starts_with(start))
        {
            let says = "has no effect in Castor";
            fields.warn_on(line, &format!("properties.{name}"), says);
        }
    }
}
