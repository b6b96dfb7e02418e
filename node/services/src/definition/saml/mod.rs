//! Parses the settings of a SAML 2 SP: Apereo CAS's `SamlRegisteredService`.
//!
//! An unsupported field is an error if ignoring it would weaken security or release more data. It
//! is a warning if the SP could notice the difference. Values that match Castor's behavior are
//! accepted silently, because exported definitions contain every field.

mod federation;
mod metadata;
mod naming;
mod protection;
mod release;
mod unsupported;

use super::is_script;
use super::lifetimes::parse_seconds;
use super::reader::FieldReader;
use crate::authn_context::AuthnContext;
use crate::factor_policy::FactorPolicy;
use crate::factors::Factor;
use crate::pattern::Pattern;
use crate::saml::{LogoutBinding, OmittedFields, SpLogoutSettings, SpSettings};

pub use federation::FEDERATION_POLICY;
pub(super) use federation::{check_release, read_policy as read_federation_policy};
pub(super) use release::{read_entity_ids, read_targeted_id};

/// The clock skew allowed for an SP, unless its definition sets another.
const DEFAULT_SKEW_SECS: u32 = 60;

/// Reads all fields of a service provider.
pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> SpSettings {
    let settings = SpSettings {
        metadata: metadata::read(fields),
        signing: protection::read_signing(fields),
        encryption: protection::read_encryption(fields),
        name_id: naming::read_name_id(fields),
        attributes: naming::read_attribute_formats(fields),
        logout: read_logout(fields),
        context_class: read_context_class(fields),
        audiences: read_audiences(fields),
        issuer: fields.text("issuerEntityId"),
        skew_secs: read_skew(fields),
        omitted: OmittedFields {
            response_in_response_to: fields.flag("isSkipGeneratingResponseInResponseTo", false),
            confirmation_in_response_to: fields
                .flag("skipGeneratingSubjectConfirmationInResponseTo", false),
            session_end: fields.flag("skipGeneratingSessionNotOnOrAfter", false),
        },
    };
    unsupported::check(fields);
    settings
}

/// Warns if `serviceId` is a literal entity id that does not match itself, because `?` or `+` is
/// not escaped.
pub(super) fn warn_of_unescaped_entity_id(fields: &mut FieldReader<'_, '_>, pattern: &Pattern) {
    let text = pattern.as_str();
    let is_pattern = text.contains(['\\', '^', '$', '*', '(', '[', '|', '{'])
        || [".+", "?:"].iter().any(|token| text.contains(token));
    if !is_pattern && pattern.matches(text) == Ok(false) {
        let message = "is a pattern that does not match the entity id as it is written: put \\\\ \
                    before each ? and +";
        fields.warn_at("serviceId", message);
    }
}

fn read_logout(fields: &mut FieldReader<'_, '_>) -> SpLogoutSettings {
    let binding = fields.text("logoutResponseBinding").and_then(|text| {
        let binding = match text.trim().rsplit(':').next() {
            Some("HTTP-Redirect") => Some(LogoutBinding::Redirect),
            Some("HTTP-POST") => Some(LogoutBinding::Post),
            _ => None,
        };
        if binding.is_none() {
            let message = "has no effect: logout responses use HTTP-Redirect or HTTP-POST, according \
                        to the SP's metadata";
            fields.warn_at("logoutResponseBinding", message);
        }
        binding
    });
    SpLogoutSettings {
        sends_response: fields.flag("logoutResponseEnabled", true),
        binding,
    }
}

const CONTEXT_CLASS_KEY: &str = "requiredAuthenticationContextClass";
const STANDARD_CLASS_PREFIX: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:";
/// A standard class that does not imply any login method.
const PREVIOUS_SESSION: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:PreviousSession";

fn read_context_class(fields: &mut FieldReader<'_, '_>) -> Option<String> {
    let class = fields.text(CONTEXT_CLASS_KEY)?.trim().to_owned();
    let is_known = AuthnContext::find(&class).is_some() || class == PREVIOUS_SESSION;
    if is_script(&class) || class.contains("${") || class.contains("#{") {
        fields.error_at(CONTEXT_CLASS_KEY, "scripts are not run; write the class");
    } else if class.starts_with(STANDARD_CLASS_PREFIX) && !is_known {
        let message = "would assert a method that Castor does not use: users log in with a password, \
                    and optionally a code or a security key; remove it";
        fields.error_at(CONTEXT_CLASS_KEY, message);
    }
    Some(class)
}

/// Returns whether the asserted context class implies a password, which rules out passkeys.
pub(super) fn requires_password(settings: &SpSettings) -> bool {
    let context = settings
        .context_class
        .as_deref()
        .and_then(AuthnContext::find);
    context.is_some_and(AuthnContext::requires_password)
}

/// Extends the MFA policy to require the second factor that the asserted context class implies.
pub(super) fn require_asserted_factors(
    fields: &mut FieldReader<'_, '_>,
    settings: &SpSettings,
    policy: FactorPolicy,
) -> FactorPolicy {
    let context = settings
        .context_class
        .as_deref()
        .and_then(AuthnContext::find);
    if context.is_none() && settings.context_class.is_some() {
        let message = "is a custom class: Castor asserts it without requiring MFA. To require MFA, \
                    write https://refeds.org/profile/mfa";
        fields.warn_at(CONTEXT_CLASS_KEY, message);
    }
    let Some(context) = context.filter(|context| context.requires_mfa()) else {
        return policy;
    };
    let satisfies = |factor: &Factor| context.factors.contains(factor);
    if policy.bypass_all || !(policy.factors.is_empty() || policy.factors.iter().any(satisfies)) {
        let message = "implies a second factor that multifactorPolicy does not require, so no user \
                    could log in; change one of them";
        fields.error_at(CONTEXT_CLASS_KEY, message);
    }
    policy.with_asserted_factors(context.factors)
}

fn read_audiences(fields: &mut FieldReader<'_, '_>) -> Vec<String> {
    let list = fields.text("assertionAudiences").unwrap_or_default();
    let list = list.split(',').map(str::trim);
    list.filter(|audience| !audience.is_empty())
        .map(str::to_owned)
        .collect()
}

fn read_skew(fields: &mut FieldReader<'_, '_>) -> u32 {
    let Some(text) = fields.scalar("skewAllowance") else {
        return DEFAULT_SKEW_SECS;
    };
    let skew = parse_seconds(&text);
    if skew.is_none() {
        fields.error_at("skewAllowance", "must be seconds, such as 30 or PT30S");
    }
    skew.filter(|seconds| *seconds > 0)
        .unwrap_or(DEFAULT_SKEW_SECS)
}
