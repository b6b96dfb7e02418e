//! The rules for MFA. The modules `mfa` and `duo` convert the properties that have settings.

use super::super::rule::Rule::{Dropped, DroppedUnless, Manual, ManualUnless};
use super::super::rule::{FALSE_VALUES, Rules, TRUE_VALUES};

pub(in crate::import) const BYPASS_NOTE: &str = "more users are asked for MFA than before: add a bypass to multifactorPolicy in the service \
     definitions";

pub(super) const RULES: Rules = &[
    // Triggers.
    (
        &[
            "cas.authn.mfa.triggers.principal.global-principal-attribute-name-triggers",
            "cas.authn.mfa.triggers.principal.global-principal-attribute-value-regex",
            "cas.authn.mfa.global-principal-attribute-name-triggers",
            "cas.authn.mfa.global-principal-attribute-value-regex",
        ],
        Manual(
            "the users with this attribute can now log in with the password alone: list them in \
             factors.required_for, such as memberOf=staff, and their factors in \
             factors.required_providers",
        ),
    ),
    (
        &["cas.authn.mfa.triggers.principal.deny-if-unmatched"],
        ManualUnless(
            FALSE_VALUES,
            "users without the triggering attribute can now log in: add it to requiredAttributes \
             in the accessStrategy of every service definition",
        ),
    ),
    (
        &[
            "cas.authn.mfa.triggers.http.request-parameter",
            "cas.authn.mfa.triggers.http.request-header",
            "cas.authn.mfa.request-parameter",
            "cas.authn.mfa.request-header",
        ],
        ManualUnless(
            &["authn_method"],
            "requests that ask for MFA under this name now get in with the password alone: change \
             the senders to authn_method",
        ),
    ),
    (
        &["cas.authn.mfa.triggers.*", "cas.authn.mfa.groovy-script.*"],
        Manual(
            "the users whom this trigger selects can now log in with the password alone: require \
             MFA with factors.required_for, in a service definition, or in the login hook \
             (hook.url)",
        ),
    ),
    // All providers.
    (
        &[
            "cas.authn.mfa.core.global-failure-mode",
            "cas.authn.mfa.global-failure-mode",
        ],
        ManualUnless(
            &["closed"],
            "only Duo has a failure mode: set factors.duo.failure_mode, whose default is closed",
        ),
    ),
    (
        &[
            "cas.authn.mfa.core.authentication-context-attribute",
            "cas.authn.mfa.authentication-context-attribute",
        ],
        ManualUnless(
            &["authncontextclass"],
            "services receive the provider in authnContextClass: change those that read another \
             attribute",
        ),
    ),
    (
        &[
            "cas.authn.mfa.core.provider-selection.provider-selection-enabled",
            "cas.authn.mfa.core.provider-selection-enabled",
            "cas.authn.mfa.provider-selection-enabled",
        ],
        ManualUnless(
            TRUE_VALUES,
            "users can now choose any of the providers that a rule lists: list only the one that \
             they must use",
        ),
    ),
    (
        &["cas.authn.mfa.core.provider-selection.provider-selection-optional"],
        DroppedUnless(FALSE_VALUES, "users cannot skip a required factor"),
    ),
    (
        &["cas.authn.mfa.core.provider-selection.cookie.*"],
        Dropped("the prompt always offers every accepted factor that the user has"),
    ),
    (
        &[
            "cas.authn.mfa.gauth.bypass.*",
            "cas.authn.mfa.web-authn.bypass.*",
        ],
        Dropped(BYPASS_NOTE),
    ),
    (
        &[
            "cas.authn.mfa.gauth.json.*",
            "cas.authn.mfa.gauth.jpa.*",
            "cas.authn.mfa.gauth.mongo.*",
            "cas.authn.mfa.gauth.redis.*",
            "cas.authn.mfa.gauth.ldap.*",
            "cas.authn.mfa.gauth.dynamo-db.*",
            "cas.authn.mfa.gauth.rest.*",
            "cas.authn.mfa.gauth.crypto.*",
            "cas.authn.mfa.web-authn.json.*",
            "cas.authn.mfa.web-authn.jpa.*",
            "cas.authn.mfa.web-authn.mongo.*",
            "cas.authn.mfa.web-authn.redis.*",
            "cas.authn.mfa.web-authn.ldap.*",
            "cas.authn.mfa.web-authn.dynamo-db.*",
            "cas.authn.mfa.web-authn.rest.*",
            "cas.authn.mfa.web-authn.crypto.*",
        ],
        Manual(
            "Castor keeps its own registrations: before users log in, import their TOTP secrets \
             and security keys with `castor factors import`",
        ),
    ),
    (
        &["cas.authn.mfa.gauth.id"],
        ManualUnless(
            &["mfa-gauth"],
            "TOTP is always called mfa-gauth: use that id in service definitions and in \
             authn_method",
        ),
    ),
    (
        &["cas.authn.mfa.web-authn.id"],
        ManualUnless(
            &["mfa-webauthn"],
            "security keys are always called mfa-webauthn: use that id in service definitions and \
             in authn_method",
        ),
    ),
    (
        &[
            "cas.authn.mfa.gauth.core.multiple-device-registration-enabled",
            "cas.authn.mfa.web-authn.core.multiple-device-registration-enabled",
        ],
        DroppedUnless(
            TRUE_VALUES,
            "a user who has passed MFA can always enroll further devices",
        ),
    ),
    (
        &["cas.authn.mfa.*"],
        Manual(
            "has no equivalent; Castor has TOTP, security keys and Duo: see \
             docs/operating/factors.md",
        ),
    ),
    // TOTP.
    (
        &["cas.authn.mfa.gauth.core.code-digits"],
        ManualUnless(&["6"], "TOTP codes have six digits"),
    ),
    (
        &["cas.authn.mfa.gauth.core.time-step-size"],
        ManualUnless(&["30"], "the TOTP time step is 30 seconds"),
    ),
    (
        &[
            "cas.authn.mfa.gauth.core.label",
            "cas.authn.mfa.gauth.label",
        ],
        Dropped("authenticator apps show factors.issuer and the user name"),
    ),
    (
        &["cas.authn.mfa.gauth.core.device-registration-enabled"],
        ManualUnless(
            TRUE_VALUES,
            "anyone with the password of a user who has no factor can now enroll one: limit that \
             to factors.setup_networks",
        ),
    ),
    (
        &["cas.authn.mfa.gauth.core.maximum-authentication-attempts"],
        Manual(
            "users may now get more attempts; Castor has its own limits on wrong codes: see \
             docs/reference/mfa.md",
        ),
    ),
    // Security keys.
    (
        &["cas.authn.mfa.web-authn.core.relying-party-name"],
        Dropped("browsers show web.title as the name of the site"),
    ),
    (
        &["cas.authn.mfa.web-authn.core.allowed-origins"],
        Manual(
            "keys work at the origin of http.public_url: list any others in factors.key_origins",
        ),
    ),
    (
        &["cas.authn.mfa.web-authn.core.allow-primary-authentication"],
        ManualUnless(
            FALSE_VALUES,
            "set passkeys.allowed to the users who may log in without a password",
        ),
    ),
    (
        &["cas.authn.mfa.web-authn.core.allow-untrusted-attestation"],
        ManualUnless(
            TRUE_VALUES,
            "users can now enroll any model of security key, because Castor does not check \
             attestations: limit enrollment to factors.setup_networks",
        ),
    ),
    (
        &["cas.authn.mfa.web-authn.core.trust-source.*"],
        Manual(
            "users can now enroll any model of security key, because Castor does not check \
             attestations: limit enrollment to factors.setup_networks",
        ),
    ),
    // Trusted devices.
    (
        &[
            "cas.authn.mfa.trusted.json.*",
            "cas.authn.mfa.trusted.jpa.*",
            "cas.authn.mfa.trusted.mongo.*",
            "cas.authn.mfa.trusted.redis.*",
            "cas.authn.mfa.trusted.dynamo-db.*",
            "cas.authn.mfa.trusted.rest.*",
            "cas.authn.mfa.trusted.crypto.*",
            "cas.authn.mfa.trusted.cleaner.*",
            "cas.authn.mfa.trusted.device-fingerprint.cookie.crypto.*",
        ],
        Dropped("trusted devices are not imported, so users are asked for MFA once more"),
    ),
    (
        &["cas.authn.mfa.trusted.*"],
        Manual(
            "has no equivalent: a browser with the cookie is trusted at any IP address for all of \
             factors.remember. Shorten that, or turn it off with 0s",
        ),
    ),
];
