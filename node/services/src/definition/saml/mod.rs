//! Reads what a definition says about a SAML 2 service provider, with the fields of Apereo CAS's `SamlRegisteredService`.
//!
//! A field without effect here is an error when ignoring it would trust, release or admit more than its author meant, and a
//! warning when the provider could notice a difference. Values that ask for what Castor does anyway are read without a word,
//! because exported definitions have every field.

mod federation;
mod metadata;
mod naming;
mod others;
mod protection;
mod release;

use super::lifetimes::seconds;
use super::reader::Fields;
use super::scripted;
use crate::contexts::Context;
use crate::factor_policy::FactorPolicy;
use crate::factors::Factor;
use crate::pattern::Pattern;
use crate::saml::{LogoutBinding, LogoutTerms, Omitted, SamlTerms};

pub use federation::FEDERATION_POLICY;
pub(super) use federation::{policy as federation_policy, review};
pub(super) use release::{entity_ids, targeted_id};

/// By how many seconds the clock of a provider may be wrong, unless the definition says something else.
const SKEW_S: u32 = 60;

/// Reads all fields of a service provider.
pub(super) fn read(fields: &mut Fields<'_, '_>) -> SamlTerms {
    let terms = SamlTerms {
        metadata: metadata::read(fields),
        signing: protection::signing(fields),
        encryption: protection::encryption(fields),
        name_id: naming::name_id(fields),
        attributes: naming::attributes(fields),
        logout: logout(fields),
        context_class: context_class(fields),
        audiences: audiences(fields),
        issuer: fields.text("issuerEntityId"),
        skew_s: skew(fields),
        omitted: Omitted {
            response_in_response_to: fields.flag("isSkipGeneratingResponseInResponseTo", false),
            confirmation_in_response_to: fields
                .flag("skipGeneratingSubjectConfirmationInResponseTo", false),
            session_end: fields.flag("skipGeneratingSessionNotOnOrAfter", false),
        },
    };
    others::read(fields);
    terms
}

/// Warns of an entity id whose author forgot that `serviceId` is a pattern: `?` and `+` then do not stand for themselves.
pub(super) fn warn_of_plain_text(fields: &mut Fields<'_, '_>, pattern: &Pattern) {
    let text = pattern.as_str();
    let is_pattern = text.contains(['\\', '^', '$', '*', '(', '[', '|', '{'])
        || [".+", "?:"].iter().any(|sign| text.contains(sign));
    if !is_pattern && pattern.matches(text) == Ok(false) {
        let says = "is a pattern that does not match the entity id as it is written: put \\\\ \
                    before each ? and +";
        fields.warn_at("serviceId", says);
    }
}

fn logout(fields: &mut Fields<'_, '_>) -> LogoutTerms {
    let binding = fields.text("logoutResponseBinding").and_then(|text| {
        let binding = match text.trim().rsplit(':').next() {
            Some("HTTP-Redirect") => Some(LogoutBinding::Redirect),
            Some("HTTP-POST") => Some(LogoutBinding::Post),
            _ => None,
        };
        if binding.is_none() {
            let says = "has no effect: logout responses use HTTP-Redirect or HTTP-POST, according \
                        to the SP's metadata";
            fields.warn_at("logoutResponseBinding", says);
        }
        binding
    });
    LogoutTerms {
        answered: fields.flag("logoutResponseEnabled", true),
        binding,
    }
}

const CONTEXT_CLASS: &str = "requiredAuthenticationContextClass";
/// What the classes of the standard begin with.
const STANDARD: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:";
/// The one that says nothing about the way of signing in.
const PREVIOUS_SESSION: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:PreviousSession";

fn context_class(fields: &mut Fields<'_, '_>) -> Option<String> {
    let class = fields.text(CONTEXT_CLASS)?.trim().to_owned();
    let is_known = Context::find(&class).is_some() || class == PREVIOUS_SESSION;
    if scripted(&class) || class.contains("${") || class.contains("#{") {
        fields.error_at(CONTEXT_CLASS, "scripts are not run; write the class");
    } else if class.starts_with(STANDARD) && !is_known {
        let says = "would assert a method that Castor does not use: users log in with a password, \
                    and optionally a code or a security key; remove it";
        fields.error_at(CONTEXT_CLASS, says);
    }
    Some(class)
}

/// Whether the provider is told of a password, for which a passkey cannot stand.
pub(super) fn wants_password(terms: &SamlTerms) -> bool {
    let context = terms.context_class.as_deref().and_then(Context::find);
    context.is_some_and(Context::wants_password)
}

/// Demands the second factor that the provider is told of.
pub(super) fn insist(
    fields: &mut Fields<'_, '_>,
    terms: &SamlTerms,
    factors: FactorPolicy,
) -> FactorPolicy {
    let context = terms.context_class.as_deref().and_then(Context::find);
    if context.is_none() && terms.context_class.is_some() {
        let says = "is a custom class: Castor asserts it without requiring MFA. To require MFA, \
                    write https://refeds.org/profile/mfa";
        fields.warn_at(CONTEXT_CLASS, says);
    }
    let Some(context) = context.filter(|context| context.wants_factor()) else {
        return factors;
    };
    let counts = |factor: &Factor| context.factors.contains(factor);
    if factors.bypassed || !(factors.factors.is_empty() || factors.factors.iter().any(counts)) {
        let says = "implies a second factor that multifactorPolicy does not require, so no user \
                    could log in; change one of them";
        fields.error_at(CONTEXT_CLASS, says);
    }
    factors.insisting(context.factors)
}

fn audiences(fields: &mut Fields<'_, '_>) -> Vec<String> {
    let list = fields.text("assertionAudiences").unwrap_or_default();
    let list = list.split(',').map(str::trim);
    list.filter(|one| !one.is_empty())
        .map(str::to_owned)
        .collect()
}

fn skew(fields: &mut Fields<'_, '_>) -> u32 {
    let Some(text) = fields.scalar("skewAllowance") else {
        return SKEW_S;
    };
    let read = seconds(&text);
    if read.is_none() {
        fields.error_at("skewAllowance", "must be seconds, such as 30 or PT30S");
    }
    read.filter(|seconds| *seconds > 0).unwrap_or(SKEW_S)
}
