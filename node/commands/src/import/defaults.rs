//! The defaults of Apereo CAS that differ from Castor's behavior.
//!
//! A file that does not set a property relies on its default. The import writes that default where
//! Castor has a setting for it, and otherwise reports the difference.

use toml::Value;

use super::old_names::current_name;
use super::properties::{Property, canonical};
use super::values::ImportedSettings;

/// The comment at a setting that comes from a default.
const ORIGIN: &str = "the default of Apereo CAS";

/// A default that differs.
#[derive(Debug)]
pub(super) struct ApereoDefault {
    /// The property that has the default. `[n]` stands for any index.
    pub(super) property: &'static str,
    /// The default matters only if the file has a property that starts with this.
    scope: &'static str,
    /// The settings that reproduce it. A value is a Boolean or a string.
    settings: &'static [(&'static str, &'static str)],
    pub(super) note: &'static str,
}

const DEFAULTS: &[ApereoDefault] = &[
    ApereoDefault {
        property: "cas.tgc.pin-to-session",
        scope: "",
        settings: &[
            ("web.cookie.pin_to_address", "true"),
            ("web.cookie.pin_to_user_agent", "true"),
        ],
        note: "the session cookie works only at its IP address and in its browser",
    },
    ApereoDefault {
        property: "cas.authn.mfa.*.trusted-device-enabled",
        scope: "",
        settings: &[("factors.remember", "0s")],
        note: "users cannot skip MFA in a trusted browser",
    },
    ApereoDefault {
        property: "cas.authn.oidc.core.claims-map.preferred_username",
        scope: "",
        settings: &[("oidc.preferred_username", "user_name")],
        note: "unless the claim is mapped, it is the user name from the client's definition",
    },
    ApereoDefault {
        property: "cas.http-client.connection-timeout",
        scope: "",
        settings: &[("outbound.connect_timeout", "5s")],
        note: "services have five seconds to accept a connection",
    },
    ApereoDefault {
        property: "cas.authn.pm.reset.expiration",
        scope: "cas.authn.pm.reset",
        settings: &[("authn.reset.link_lifetime", "1m")],
        note: "a reset link is valid for one minute",
    },
    ApereoDefault {
        property: "cas.authn.throttle.failure.threshold",
        scope: "",
        settings: &[],
        note: "Apereo CAS does not throttle failed logins, but Castor does: see [authn.throttle]",
    },
    ApereoDefault {
        property: "cas.ticket.registry.cleaner.schedule.enabled",
        scope: "",
        settings: &[],
        note: "the cleaner of Apereo CAS notifies services of an expired session; Castor does so \
             only with logout.on_expiry",
    },
    ApereoDefault {
        property: "cas.ticket.track-descendant-tickets",
        scope: "",
        settings: &[],
        note: "in Apereo CAS, OAuth tokens outlast their session; in Castor, only those with \
             offline_access do",
    },
    ApereoDefault {
        property: "cas.authn.oauth.access-token.time-to-kill-in-seconds",
        scope: "",
        settings: &[],
        note: "in Apereo CAS, an unused access token expires after two hours; in Castor, it lasts \
             for oidc.access_token_life",
    },
    ApereoDefault {
        property: "cas.authn.authentication-attribute-release.enabled",
        scope: "",
        settings: &[],
        note: "Castor does not send clientIpAddress, serverIpAddress, userAgent or geoLocation, and \
             sends the other authentication attributes only to CAS services",
    },
    ApereoDefault {
        property: "cas.rest.*",
        scope: "",
        settings: &[],
        note: "the REST protocol needs http.rest, and GET /v1/tickets reports only on sessions, not \
             on service tickets",
    },
    ApereoDefault {
        property: "cas.authn.oidc.discovery.claims",
        scope: "cas.authn.oidc",
        settings: &[],
        note: "Apereo CAS puts only the listed claims into ID tokens; Castor sends all that a \
             client's scopes and release policy select",
    },
    ApereoDefault {
        property: "cas.authn.mfa.core.provider-selection.provider-selection-enabled",
        scope: "cas.authn.mfa",
        settings: &[],
        note: "if a rule lists several providers, Apereo CAS asks for the one with the highest \
             rank; Castor accepts any of them",
    },
    ApereoDefault {
        property: "cas.authn.mfa.web-authn.core.allow-untrusted-attestation",
        scope: "cas.authn.mfa.web-authn",
        settings: &[],
        note: "Apereo CAS enrolls only security keys with a trusted attestation; Castor enrolls any \
             model",
    },
    ApereoDefault {
        property: "cas.authn.ldap[n].follow-referrals",
        scope: "cas.authn.ldap",
        settings: &[],
        note: "Castor follows no referrals: add a directory for the users behind them",
    },
    ApereoDefault {
        property: "cas.authn.ldap[n].allow-missing-principal-attribute-value",
        scope: "cas.authn.ldap",
        settings: &[],
        note: "in Castor, a user without the attribute in user_name cannot log in",
    },
    ApereoDefault {
        property: "cas.authn.pm.reset.security-questions-enabled",
        scope: "cas.authn.pm.reset",
        settings: &[],
        note: "Apereo CAS asks security questions and Castor has none, so reset stays off. If a \
             link and the user's second factor are enough, set recovery_address",
    },
    ApereoDefault {
        property: "cas.authn.pm.reset.include-client-ip-address",
        scope: "cas.authn.pm.reset",
        settings: &[],
        note: "in Apereo CAS, a reset link works only at the IP address that requested it; in \
             Castor, it works at any",
    },
    ApereoDefault {
        property: "cas.authn.pm.core.password-policy-pattern",
        scope: "cas.authn.pm",
        settings: &[],
        note: "Castor does not require character classes in a new password: use the directory's own \
             policy, or min_password_length for SQL",
    },
    ApereoDefault {
        property: "cas.authn.pac4j.saml[n].maximum-authentication-lifetime",
        scope: "cas.authn.pac4j.saml",
        settings: &[],
        note: "Apereo CAS refuses a login at the IdP that is older than an hour; Castor does so \
             only if a service requires a new login",
    },
];

impl ApereoDefault {
    /// Returns the settings that reproduce the default.
    pub(super) fn settings(&self) -> Vec<(&'static str, Value)> {
        let parse = |text: &str| text.parse().map_or_else(|_| text.into(), Value::Boolean);
        let settings = self.settings.iter();
        settings.map(|(key, text)| (*key, parse(text))).collect()
    }
}

/// Adds the defaults that the file relies on to `settings`, and returns them for the report.
pub(super) fn import(
    properties: &[Property],
    settings: &mut ImportedSettings,
) -> Vec<&'static ApereoDefault> {
    let with_value = properties
        .iter()
        .filter(|property| !property.value.is_empty());
    let names: Vec<String> = with_value
        .map(|property| without_indexes(&current_name(&property.canonical())))
        .collect();

    // A default with settings also replaces a value that could not be imported.
    let applies = |default: &&ApereoDefault| {
        let scope = canonical(default.scope);
        let is_set = match default.settings {
            [] => names.contains(&without_indexes(&canonical(default.property))),
            [(key, _), ..] => settings.contains_key(key),
        };
        !is_set && names.iter().any(|name| name.starts_with(&scope))
    };
    let applied: Vec<&ApereoDefault> = DEFAULTS.iter().filter(applies).collect();

    for (key, value) in applied.iter().flat_map(|default| default.settings()) {
        settings.insert(key, (value, ORIGIN.to_owned()));
    }
    applied
}

/// Turns `ldap[0].name` into `ldap.name`.
fn without_indexes(name: &str) -> String {
    name.split(['[', ']']).step_by(2).collect()
}
