//! The rules for signing in, for second factors and for SAML 2 applications.

use toml::Value;

use super::rules::What;
use super::values::{self, Mapped, text};
use castor_services::factors::Factor;

const PEOPLE: &str =
    "say whose second factor is demanded: factors.demanded_of, such as memberOf=staff";
const FACTORS: &str =
    "before people sign in, take over their apps and security keys with `castor factors import`";
const SAML_KEYS: &str = "before applications see Castor, take over key and entity id with `castor saml import` and their folder";
const OIDC: &str =
    "definitions say how each client is answered: see docs/operating/openid-connect.md";
const OIDC_KEYS: &str = "before applications see Castor, take over the keys with `castor oidc keys import` and their file";
pub(super) const BYPASS: &str = "more people are asked than before: write a bypass into the multifactorPolicy of the definitions";

const BY_PROXY: &str = "let your proxy check who it is, and tell Castor the name in a header: write a table [[authn.upstream]] \
    with header.proxies, as in docs/operating/upstream.md";
const NO_SCRIPTS: &str = "Castor runs no scripts: delegatedAuthenticationPolicy in a definition chooses the providers, and \
    oidc.parameters adds to requests";

pub(super) const RULES: &[(&str, What)] = &[
    (
        "cas.authn.accept.users",
        What::AnywayIf(
            &[""],
            "there are no built-in users; a users file (authn.file.path) has hashes of `castor password hash`",
        ),
    ),
    (
        "cas.authn.accept.*",
        What::Anyway("there are no built-in users"),
    ),
    (
        "cas.authn.ldap.*",
        What::Missing("LDAP is set up in tables of its own: see docs/operating/directory.md"),
    ),
    (
        "cas.authn.throttle.*",
        What::Anyway("failures are counted for the whole cluster by Castor itself"),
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
        What::Anyway("failures count by user and address, and by address alone"),
    ),
    (
        "cas.authn.throttle.bucket4j.*",
        What::Missing("only failures are throttled; limit requests in the proxy"),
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
        What::Anyway("userinfo has the claims in both places, unless a definition says FLAT"),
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
        "cas.authn.attribute-repository.core.*",
        What::Anyway("each source has its own rules: merge, cache and optional"),
    ),
    (
        "cas.authn.attribute-repository.stub.*",
        What::Missing(
            "this value is the same for everybody: release it as a static attribute in each definition that needs it",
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
            "people cannot sign in against a database: put them into a directory or the users file",
        ),
    ),
    (
        "cas.authn.pm.*",
        What::Missing(
            "nobody can reset a forgotten password here: link your own page in web.help.password. With change_password in \
             authn.ldap people can change one that has expired",
        ),
    ),
    (
        "cas.authn.pm.core.enabled",
        What::AnywayIf(
            &["false"],
            "nobody can reset a forgotten password here: link your own page in web.help.password",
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
        "cas.authn.*",
        What::Missing(
            "people come from directories (authn.ldap), the users file (authn.file.path) and other providers (authn.upstream)",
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
            "has no counterpart: each provider is a table [[authn.upstream]], as in docs/operating/upstream.md",
        ),
    ),
    (
        "cas.authn.pac4j.core.*",
        What::Anyway(
            "Castor has its own order and caches for providers, and people can return to any node",
        ),
    ),
    (
        "cas.authn.pac4j.core.name",
        What::Dropped(
            "the handler is always called DelegatedClientAuthenticationHandler: use that name in definitions",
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
            "Castor chooses no provider by the domain that people type: they choose from a list, or at saml.discovery_url",
        ),
    ),
    (
        "cas.authn.pac4j.core.discovery-selection.selection-type",
        What::AnywayIf(
            &["", "MENU", "menu"],
            "people choose a provider from a list, or at saml.discovery_url",
        ),
    ),
    (
        "cas.authn.pac4j.cookie.*",
        What::Anyway("the login page shows first the provider that this browser used last"),
    ),
    (
        "cas.authn.pac4j.provisioning.*",
        What::Missing(
            "Castor makes no accounts at a sign-in: make them before, or give the provider account = \"none\"",
        ),
    ),
    (
        "cas.authn.pac4j.profile-selection.*",
        What::Missing(
            "nobody chooses among several accounts: with account = \"required\", the attribute in user names one",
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
        What::AnywayIf(&["", "6"], "codes have six digits"),
    ),
    (
        "cas.authn.mfa.gauth.core.time-step-size",
        What::AnywayIf(&["", "30"], "a code is shown for 30 seconds"),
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
            "while Duo is down, factors.duo.failure_mode decides; it is closed by default",
        ),
    ),
    (
        "cas.authn.mfa.trusted.*",
        What::Dropped("factors.remember says how long a browser is remembered"),
    ),
    (
        "cas.authn.mfa.*",
        What::Missing("second factors are codes from apps, security keys and Duo"),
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
        What::Missing("definitions say how each SAML application is answered"),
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
            "Castor has codes from apps (mfa-gauth), security keys (mfa-webauthn) and Duo (mfa-duo); \
             factors.demanded_of = [\"*\"] asks everybody for one"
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
