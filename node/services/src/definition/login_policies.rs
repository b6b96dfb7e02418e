//! Parses the authentication and MFA policies, and checks for login features that Castor lacks.
//!
//! An unsupported feature is an error if ignoring it could grant access or release attributes by
//! mistake, and a warning otherwise.

use super::super::duo::DuoOutageMode;
use super::super::factor_policy::{AttributeTrigger, FactorPolicy};
use super::super::factors::Factor;
use super::super::handlers::HandlerPolicy;
use super::super::pattern::{MatchMode, Pattern};
use super::reader::{FieldReader, UnknownKeys};
use castor_config::DuoConfig;

/// The settings of the login steps that Castor lacks.
const MODULE_SETTINGS: [&str; 5] = [
    "messageCode",
    "text",
    "attributeName",
    "attributeValue",
    "groovyScript",
];

/// Reads the accepted authentication handlers, and reports unsupported features.
pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> HandlerPolicy {
    let mut handlers = read_authentication_policy(fields);
    // Apereo CAS used this key up to version 6.1.
    handlers
        .required
        .extend(fields.text_list("requiredHandlers").unwrap_or_default());
    if let Some(mut policy) = fields.object("passwordlessPolicy") {
        handlers.requires_password = !policy.flag("enabled", true);
        policy.finish(UnknownKeys::Warn);
    }
    check_properties(fields);
    fields.reject_if_set(
        "environments",
        "keep one folder of definitions per environment",
    );
    if let Some(template) = fields.text("templateName") {
        let message = format!(
            "refers to the template {template}, which may control access and attribute release, \
             but Castor does not read templates: copy its fields here and remove it"
        );
        fields.error_at("templateName", &message);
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
        check_unsupported_module(fields, key);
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

/// Warns of the settings of an Apereo module that Castor lacks, unless they are empty or disabled.
fn check_unsupported_module(fields: &mut FieldReader<'_, '_>, key: &str) {
    let Some(mut policy) = fields.object(key) else {
        return;
    };
    let enabled = policy.flag("enabled", true);
    let is_configured = MODULE_SETTINGS.iter().any(|member| policy.is_set(member));
    let force_execution = policy.scalar("forceExecution");
    let is_configured =
        is_configured || force_execution.is_some_and(|f| f.eq_ignore_ascii_case("true"));
    policy.ignore(&MODULE_SETTINGS);
    policy.finish(UnknownKeys::Warn);
    if enabled && is_configured {
        fields.warn_at(key, "has no effect: Castor has no such login step");
    }
}

/// Reads `multifactorPolicy`.
pub(super) fn read_mfa_policy(fields: &mut FieldReader<'_, '_>) -> FactorPolicy {
    let mut mfa = FactorPolicy::default();
    let Some(mut policy) = fields.object("multifactorPolicy") else {
        return mfa;
    };
    let class = policy.short_class();
    if !["", "DefaultRegisteredServiceMultifactorPolicy"].contains(&class.as_str()) {
        policy.unsupported_class(&class, "write a DefaultRegisteredServiceMultifactorPolicy");
        policy.ignore_rest();
        return mfa;
    }
    read_providers(&mut policy, &mut mfa);
    mfa.trigger = read_trigger(
        &mut policy,
        [
            "principalAttributeNameTrigger",
            "principalAttributeValueToMatch",
        ],
    );
    mfa.bypass = read_trigger(
        &mut policy,
        [
            "bypassPrincipalAttributeName",
            "bypassPrincipalAttributeValue",
        ],
    );
    mfa.bypass_all = policy.flag("bypassEnabled", false);
    mfa.bypass_if_missing = policy.flag("bypassIfMissingPrincipalAttribute", false);
    mfa.force_login = policy.flag("forceExecution", false);
    // `forceExecution` requires MFA at every login, so a trusted browser must not skip it.
    mfa.ignore_trusted_browser =
        policy.flag("bypassTrustedDeviceEnabled", false) || mfa.force_login;
    mfa.duo.failure_mode = read_failure_mode(&mut policy, &mfa.factors);
    policy.warn_if_set(
        "bypassForRequestIpAddress",
        "has no effect: MFA is required from every IP address",
    );
    policy.reject_if_set("script", "is not supported; select users by an attribute");
    policy.finish(UnknownKeys::Reject);
    mfa
}

/// Reads the providers, of which users need one. An unsupported provider is an error only if no
/// other remains, because MFA would then not be required.
fn read_providers(policy: &mut FieldReader<'_, '_>, mfa: &mut FactorPolicy) {
    const KEY: &str = "multifactorAuthenticationProviders";

    let mut unsupported = Vec::new();
    for id in policy.text_list(KEY).unwrap_or_default() {
        match Factor::parse(&id) {
            _ if DuoConfig::is_valid_id(&id) => {
                if mfa.duo.ids.is_empty() {
                    mfa.factors.push(Factor::Duo);
                }
                mfa.duo.ids.push(id);
            }
            Some(factor) => mfa.factors.push(factor),
            None => unsupported.push(id),
        }
    }

    for id in unsupported {
        let message = format!(
            "{id} is not supported; Castor has mfa-gauth (TOTP), mfa-webauthn (security keys) and \
             mfa-duo"
        );
        if mfa.factors.is_empty() {
            policy.error_at(KEY, &message);
        } else {
            policy.warn_at(
                KEY,
                &format!("{message}. Users need one of the other providers in the list"),
            );
        }
    }
}

/// Reads the behavior during a Duo outage. It matters even if the definition lists no factors,
/// because the global rule may require Duo.
fn read_failure_mode(
    policy: &mut FieldReader<'_, '_>,
    factors: &[Factor],
) -> Option<DuoOutageMode> {
    const KEY: &str = "failureMode";
    let mode = match policy.text(KEY)?.to_uppercase().as_str() {
        "" | "UNDEFINED" | "NOT_SET" => return None,
        "CLOSED" => return Some(DuoOutageMode::Closed),
        "OPEN" => DuoOutageMode::Open,
        "PHANTOM" => DuoOutageMode::Phantom,
        "NONE" => DuoOutageMode::Unchecked,
        _ => {
            let message = "is treated as CLOSED; write CLOSED, OPEN, PHANTOM, NONE or UNDEFINED";
            policy.warn_at(KEY, message);
            return Some(DuoOutageMode::Closed);
        }
    };
    if !factors.contains(&Factor::Duo) {
        let message = "applies only to Duo: logins fail while TOTP codes and security keys cannot be verified";
        policy.warn_at(KEY, message);
    }
    Some(mode)
}

/// Reads a pair of keys: a list of attribute names, and a pattern for their values.
fn read_trigger(
    policy: &mut FieldReader<'_, '_>,
    [names_key, value_key]: [&'static str; 2],
) -> Option<AttributeTrigger> {
    let (names, pattern) = (policy.text(names_key), policy.text(value_key));
    match (names, pattern) {
        (None, None) => None,
        (Some(names), Some(pattern)) => {
            let compiled = Pattern::compile(&pattern, MatchMode::Partial, false);
            if let Err(error) = &compiled {
                policy.error_at(value_key, &error.to_string());
            }
            let names = names.split(',').map(|name| name.trim().to_owned());
            Some(AttributeTrigger {
                names: names.collect(),
                value: compiled.ok()?,
            })
        }
        // With only one of the keys, Apereo CAS disables the MFA requirement, which is never
        // intended.
        (Some(_), None) => {
            policy.error_at(
                names_key,
                &format!("has no effect without {value_key}; write both"),
            );
            None
        }
        (None, Some(_)) => {
            policy.error_at(
                value_key,
                &format!("has no effect without {names_key}; write both"),
            );
            None
        }
    }
}

fn read_authentication_policy(fields: &mut FieldReader<'_, '_>) -> HandlerPolicy {
    let Some(mut policy) = fields.object("authenticationPolicy") else {
        return HandlerPolicy::default();
    };
    let mut names = |key| policy.text_list(key).unwrap_or_default();
    let handlers = HandlerPolicy {
        required: names("requiredAuthenticationHandlers"),
        excluded: names("excludedAuthenticationHandlers"),
        ..HandlerPolicy::default()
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
            criteria.finish(UnknownKeys::Reject);
        } else {
            criteria.unsupported_class(
                &class,
                "Castor authenticates with one password at one handler",
            );
            criteria.ignore_rest();
        }
    }
    policy.finish(UnknownKeys::Reject);
    handlers
}

/// Reports the `properties` that would change the behavior of Apereo CAS.
fn check_properties(fields: &mut FieldReader<'_, '_>) {
    let line = fields.line("properties");
    let mut properties = Vec::new();
    fields.for_each_entry("properties", |name, mut property| {
        let values = property.text_list("values").unwrap_or_default();
        property.finish(UnknownKeys::Warn);
        properties.push((name.to_owned(), values));
    });
    for (name, values) in properties {
        let is_enabled = values
            .iter()
            .any(|value| value.eq_ignore_ascii_case("true"));
        if name == "jwtAsServiceTicket" && is_enabled {
            let message = "service tickets are not issued as JWTs; remove it";
            fields.error_at_line(line, &format!("properties.{name}"), message);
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
        .any(|prefix| name.starts_with(prefix))
        {
            let message = "has no effect in Castor";
            fields.warn_at_line(line, &format!("properties.{name}"), message);
        }
    }
}
