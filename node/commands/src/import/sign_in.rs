//! The rules for signing in, for second factors and for SAML 2 applications.

use toml::Value;

use super::rules::What;
use super::values::{self, Mapped, text};
use castor_services::factors::Factor;

const PEOPLE: &str = "set factors.demanded_of to the users who need MFA, such as memberOf=staff";
const FACTORS: &str =
    "before users log in, import their TOTP secrets and security keys with `castor factors import`";
const SAML_KEYS: &str = "before services switch to Castor, import the key and entity ID: run `castor saml import` \
     with their folder";
const OIDC: &str =
    "each client is configured in its service definition: see docs/operating/openid-connect.md";
const OIDC_KEYS: &str = "before services switch to Castor, import the keys: run `castor oidc keys import` with their \
     file";
pub(super) const BYPASS: &str = "more users are asked for MFA than before: add a bypass to multifactorPolicy in the service \
     definitions";

const BY_PROXY: &str = "let your reverse proxy authenticate users and pass the name in a header: add a table \
     [[authn.upstream]] with header.proxies, as in docs/operating/upstream.md";
const NO_SCRIPTS: &str = "Castor runs no scripts: delegatedAuthenticationPolicy in a service definition selects the \
     IdPs, and oidc.parameters adds request parameters";

pub(super) const RULES: &[(&str, What)] = &[
    (
        "cas.authn.accept.users",
        What::AnywayIf(
            &[""],
            "there are no built-in users; use a users file (authn.file.path) with hashes from \
             `castor password hash`",
        ),
    ),
    (
        "cas.authn.accept.*",
        What::Anyway("there are no built-in users"),
    ),
    (
        "cas.authn.ldap.*",
        What::Missing("LDAP is configured in [[authn.ldap]]: see docs/operating/directory.md"),
    ),
    (
        "cas.authn.throttle.*",
        What::Anyway("Castor counts failed logins across the cluster"),
    ),
    (
        "cas.authn.throttle.failure.threshold",
        What::Map(values::throttle_threshold, true),
    ),
    (
        "cas.authn.throttle.failure.range-seconds",
        What::Map(values::throttle_range, true),
    ),
    (
        "cas.authn.throttle.failure.throttle-window-seconds",
        What::Map(values::throttle_pause, true),
    ),
    (
        "cas.authn.throttle.core.username-parameter",
        What::Anyway("failed logins are counted per user and IP address, and per IP address"),
    ),
    (
        "cas.authn.throttle.bucket4j.*",
        What::Missing("only failed logins are throttled; set rate limits in the reverse proxy"),
    ),
    ("cas.authn.oauth.*", What::Missing(OIDC)),
    (
        "cas.authn.oauth.access-token.max-time-to-live-in-seconds",
        What::Map(values::access_token_life, true),
    ),
    (
        "cas.authn.oauth.refresh-token.time-to-kill-in-seconds",
        What::Map(values::refresh_token_life, true),
    ),
    (
        "cas.authn.oauth.core.user-profile-view-type",
        What::Anyway(
            "userinfo returns the claims both flat and nested, unless a service definition sets \
             FLAT",
        ),
    ),
    (
        "cas.authn.oauth.core.bypass-approval-prompt",
        What::Map(values::no_consent, true),
    ),
    ("cas.authn.oidc.core.issuer", What::Map(oidc_issuer, true)),
    ("cas.authn.oidc.issuer", What::Map(oidc_issuer, true)),
    ("cas.authn.oidc.jwks.*", What::Missing(OIDC_KEYS)),
    ("cas.authn.oidc.*", What::Missing(OIDC)),
    (
        "cas.authn.attribute-repository.core.default-attributes-to-release",
        What::Map(values::released_to_all, true),
    ),
    (
        "cas.authn.attribute-repository.default-attributes-to-release",
        What::Map(values::released_to_all, true),
    ),
    (
        "cas.authn.attribute-repository.stub.*",
        What::Missing(
            "this value is the same for all users: release it as a static attribute in each \
             service definition that needs it",
        ),
    ),
    (
        "cas.authn.attribute-repository.*",
        What::Missing(
            "attributes come from directories, databases and files: see authn.attributes",
        ),
    ),
    (
        "cas.authn.jdbc.*",
        What::Missing(
            "only cas.authn.jdbc.query is imported: write a query for [[authn.sql]], as in docs/operating/passwords.md",
        ),
    ),
    (
        "cas.authn.rest.*",
        What::Missing(
            "Castor sends the password as it was typed, to one URL: see docs/operating/passwords.md",
        ),
    ),
    (
        "cas.authn.pm.*",
        What::Missing(
            "Castor has no password reset: link to your own page with web.help.password. With \
             change_password in authn.ldap, users can change an expired password",
        ),
    ),
    (
        "cas.authn.pm.core.enabled",
        What::AnywayIf(
            &["false"],
            "Castor has no password reset: link to your own page with web.help.password",
        ),
    ),
    (
        "cas.authn.attribute-repository.core.expiration-time",
        What::Dropped("set cache in each table [[authn.attributes]]"),
    ),
    (
        "cas.authn.policy.unique-principal.enabled",
        What::Map(values::unique_principal, true),
    ),
    (
        "cas.authn.policy.unique-principal.maximum-allowed-sessions",
        What::AnywayIf(&["1"], "set tickets.max_sessions_per_user to this number"),
    ),
    (
        "cas.authn.policy.unique-principal.*",
        What::Dropped("see tickets.max_sessions_per_user and tickets.at_user_limit"),
    ),
    (
        "cas.authn.policy.*",
        What::Missing(
            "the first source that has a user decides alone: see docs/operating/passwords.md",
        ),
    ),
    (
        "cas.authn.*",
        What::Missing(
            "users come from LDAP (authn.ldap), SQL (authn.sql), REST (authn.rest), the users file (authn.file.path) and external \
             IdPs (authn.upstream)",
        ),
    ),
    (
        "cas.person-directory.*",
        What::Missing(
            "attributes come from directories, databases and files: see authn.attributes",
        ),
    ),
    // Other providers. `upstream` reads the properties of each.
    (
        "cas.authn.pac4j.*",
        What::Missing(
            "has no equivalent: each external IdP is a table [[authn.upstream]], as in \
             docs/operating/upstream.md",
        ),
    ),
    (
        "cas.authn.pac4j.core.*",
        What::Anyway(
            "Castor uses its own order and caches for external IdPs, and users can return to any \
             node",
        ),
    ),
    (
        "cas.authn.pac4j.core.name",
        What::Dropped(
            "the handler is always called DelegatedClientAuthenticationHandler: use that name in \
             service definitions",
        ),
    ),
    (
        "cas.authn.pac4j.core.groovy-authentication-request-customizer.*",
        What::Missing(NO_SCRIPTS),
    ),
    (
        "cas.authn.pac4j.core.groovy-provider-post-processor.*",
        What::Missing(NO_SCRIPTS),
    ),
    (
        "cas.authn.pac4j.core.groovy-redirection-strategy.*",
        What::Missing(NO_SCRIPTS),
    ),
    (
        "cas.authn.pac4j.core.discovery-selection.*",
        What::Missing(
            "Castor does not select an IdP by the user's domain: users choose from a list, or at \
             saml.discovery_url",
        ),
    ),
    (
        "cas.authn.pac4j.core.discovery-selection.selection-type",
        What::AnywayIf(
            &["", "MENU", "menu"],
            "users choose an IdP from a list, or at saml.discovery_url",
        ),
    ),
    (
        "cas.authn.pac4j.cookie.*",
        What::Anyway("the login page lists the browser's last used IdP first"),
    ),
    (
        "cas.authn.pac4j.provisioning.*",
        What::Missing(
            "Castor does not provision accounts at login: create them beforehand, or set account \
             = \"none\" for the IdP",
        ),
    ),
    (
        "cas.authn.pac4j.profile-selection.*",
        What::Missing(
            "users cannot choose among several accounts: with account = \"required\", the \
             attribute in `user` selects one",
        ),
    ),
    ("cas.authn.trusted.*", What::Missing(BY_PROXY)),
    ("cas.authn.spnego.*", What::Missing(BY_PROXY)),
    ("cas.authn.x509.*", What::Missing(BY_PROXY)),
    // Second factors.
    (
        "cas.authn.mfa.triggers.global.global-provider-id",
        What::Map(of_everybody, true),
    ),
    (
        "cas.authn.mfa.global-provider-id",
        What::Map(of_everybody, true),
    ),
    ("cas.authn.mfa.triggers.principal.*", What::Missing(PEOPLE)),
    (
        "cas.authn.mfa.global-principal-attribute-name-triggers",
        What::Missing(PEOPLE),
    ),
    (
        "cas.authn.mfa.global-principal-attribute-value-regex",
        What::Missing(PEOPLE),
    ),
    ("cas.authn.mfa.gauth.*", What::Missing(FACTORS)),
    ("cas.authn.mfa.gauth.core.issuer", What::Map(issuer, false)),
    ("cas.authn.mfa.gauth.issuer", What::Map(issuer, false)),
    (
        "cas.authn.mfa.gauth.core.code-digits",
        What::AnywayIf(&["", "6"], "TOTP codes have six digits"),
    ),
    (
        "cas.authn.mfa.gauth.core.time-step-size",
        What::AnywayIf(&["", "30"], "the TOTP time step is 30 seconds"),
    ),
    ("cas.authn.mfa.gauth.bypass.*", What::Dropped(BYPASS)),
    ("cas.authn.mfa.web-authn.*", What::Missing(FACTORS)),
    ("cas.authn.mfa.web-authn.bypass.*", What::Dropped(BYPASS)),
    (
        "cas.authn.mfa.web-authn.core.relying-party-id",
        What::Map(key_host, false),
    ),
    (
        "cas.authn.mfa.duo.*",
        What::Missing("see docs/operating/factors.md#duo"),
    ),
    (
        "cas.authn.mfa.core.global-failure-mode",
        What::AnywayIf(
            &["", "CLOSED", "closed"],
            "factors.duo.failure_mode applies while Duo is down; the default is closed",
        ),
    ),
    (
        "cas.authn.mfa.trusted.*",
        What::Dropped("factors.remember says how long a browser is remembered"),
    ),
    (
        "cas.authn.mfa.*",
        What::Missing("the supported factors are TOTP, security keys and Duo"),
    ),
    // SAML 2 applications.
    (
        "cas.authn.saml-idp.core.entity-id",
        What::Map(entity_id, true),
    ),
    ("cas.authn.saml-idp.entity-id", What::Map(entity_id, true)),
    ("cas.authn.saml-idp.metadata.*", What::Missing(SAML_KEYS)),
    (
        "cas.authn.saml-idp.*",
        What::Missing("each SAML SP is configured in its service definition"),
    ),
];

/// The kinds that everybody needs one of.
fn of_everybody(value: &str) -> Mapped {
    let kinds = value.split(',').map(str::trim);
    let mut kinds = kinds.filter(|kind| !kind.is_empty()).peekable();
    if kinds.peek().is_none() {
        return Ok(Vec::new());
    }
    if kinds.any(|kind| Factor::parse(kind).is_none() && !kind.contains("duo")) {
        return Err(
            "Castor supports TOTP (mfa-gauth), security keys (mfa-webauthn) and Duo (mfa-duo); \
             factors.demanded_of = [\"*\"] requires MFA for all users"
                .to_owned(),
        );
    }
    Ok(vec![(
        "factors.demanded_of",
        Value::Array(vec!["*".into()]),
    )])
}

fn issuer(value: &str) -> Mapped {
    Ok(text("factors.issuer", value))
}

fn key_host(value: &str) -> Mapped {
    Ok(text("factors.key_host", value))
}

fn oidc_issuer(value: &str) -> Mapped {
    Ok(text("oidc.issuer", value))
}

fn entity_id(value: &str) -> Mapped {
    Ok(text("saml.entity_id", value))
}
