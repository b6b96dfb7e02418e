//! `consentPolicy` of a release policy. Nobody is asked for consent, but people can be told what a SAML application learns.

use super::Protocol;
use super::reader::Fields;

/// Members by which Apereo CAS leaves something out of its question.
const EXCEPTIONS: [&str; 3] = [
    "excludedAttributes",
    "includeOnlyAttributes",
    "excludedServices",
];

/// Whether people are told; `None` if the policy leaves it to the settings.
pub(super) fn read(policy: &mut Fields<'_, '_>, protocol: Protocol) -> Option<bool> {
    let mut consent = policy.object("consentPolicy")?;
    let status = consent.text("status").unwrap_or_default();
    // Earlier releases of Apereo CAS have `enabled`, and write its default into every definition.
    let is_told = match status.to_ascii_uppercase().as_str() {
        "FALSE" => Some(false),
        _ if !consent.flag("enabled", true) => Some(false),
        "TRUE" => Some(true),
        _ => None,
    };
    if is_told == Some(true) && protocol != Protocol::Saml {
        let says = "asking for consent is not supported; set it to FALSE";
        consent.error_at("status", says);
    } else if is_told == Some(true) {
        for key in EXCEPTIONS {
            if consent.says(key) {
                let says = "has no effect: the notice lists all attributes that a service receives";
                consent.warn_at(key, says);
            }
        }
    }
    consent.abandon();
    is_told
}
