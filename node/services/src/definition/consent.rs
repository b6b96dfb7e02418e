//! Parses the `consentPolicy` of a release policy. Castor does not ask for consent, but can show
//! users which attributes an SP receives.

use super::ServiceProtocol;
use super::reader::{FieldReader, UnknownKeys};

/// Keys that exclude something from the consent prompt in Apereo CAS.
const EXCLUSION_KEYS: [&str; 3] = [
    "excludedAttributes",
    "includeOnlyAttributes",
    "excludedServices",
];

/// Returns whether to show the release notice, or `None` if the global setting applies.
pub(super) fn read(policy: &mut FieldReader<'_, '_>, protocol: ServiceProtocol) -> Option<bool> {
    let mut consent = policy.object("consentPolicy")?;
    let status = consent.text("status").unwrap_or_default();
    // Earlier releases of Apereo CAS have `enabled`, and write its default into every definition.
    let show_notice = match status.to_ascii_uppercase().as_str() {
        "FALSE" => Some(false),
        _ if !consent.flag("enabled", true) => Some(false),
        "TRUE" => Some(true),
        _ => None,
    };
    if show_notice == Some(true) && protocol != ServiceProtocol::Saml {
        let message = "asking for consent is not supported; set it to FALSE";
        consent.error_at("status", message);
    } else if show_notice == Some(true) {
        for key in EXCLUSION_KEYS {
            if consent.is_set(key) {
                let message =
                    "has no effect: the notice lists all attributes that a service receives";
                consent.warn_at(key, message);
            }
        }
    } else if consent.is_set("excludedAttributes") {
        let message = "withholds nothing here; to keep attributes from the service, move it up into a \
                       ReturnAllAttributeReleasePolicy";
        consent.warn_at("excludedAttributes", message);
    }

    consent.ignore(&EXCLUSION_KEYS);
    consent.ignore(&["enabled", "order"]);
    consent.finish(UnknownKeys::Warn);
    show_notice
}
