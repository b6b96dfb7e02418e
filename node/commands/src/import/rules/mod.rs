//! Finds the rule for a property of Apereo CAS.
//!
//! The names are those of Apereo CAS 7, followed by any different names in versions 5 and 6. A
//! pattern that ends in `.*` matches all names below it. The longest match wins.

mod authn;
mod mfa;
mod server;
mod sessions;

use std::sync::LazyLock;

use super::old_names::current_name;
use super::properties::canonical;
use super::rule::Rule;
use super::values::{self, MappingResult};

pub(super) use mfa::BYPASS_NOTE;

/// How to import a property.
#[derive(Clone, Copy)]
pub(super) enum ImportRule {
    /// Converts the value to settings. The flag is true if a failed conversion is
    /// security-relevant.
    Map(Conversion, bool),
    /// The property has no setting.
    Classify(Rule),
}

/// One name pattern and its rule.
pub(super) struct PatternRule {
    /// The position among all rules. The newer name of a property comes first.
    pub(super) rank: usize,
    pub(super) pattern: &'static str,
    canonical: String,
    pub(super) rule: ImportRule,
}

type Conversion = fn(&str) -> MappingResult;

/// The properties that become settings, with the fields of [`ImportRule::Map`].
const MAPPINGS: &[(&[&str], Conversion, bool)] = &[
    (&["cas.server.prefix"], values::server_prefix, true),
    (
        &["server.servlet.context-path", "server.context-path"],
        values::context_path,
        false,
    ),
    (&["server.port"], values::port, false),
    (
        &[
            "cas.ticket.tgt.primary.max-time-to-live-in-seconds",
            "cas.ticket.tgt.max-time-to-live-in-seconds",
        ],
        values::tgt_max_lifetime,
        true,
    ),
    (
        &[
            "cas.ticket.tgt.primary.time-to-kill-in-seconds",
            "cas.ticket.tgt.time-to-kill-in-seconds",
        ],
        values::tgt_idle,
        true,
    ),
    (
        &["cas.ticket.tgt.remember-me.enabled"],
        values::remember_me_enabled,
        true,
    ),
    (
        &["cas.ticket.tgt.remember-me.time-to-kill-in-seconds"],
        values::remember_me_lifetime,
        true,
    ),
    (
        &["cas.ticket.st.time-to-kill-in-seconds"],
        values::st_lifetime,
        true,
    ),
    (
        &["cas.ticket.pt.time-to-kill-in-seconds"],
        values::pt_lifetime,
        true,
    ),
    (&["cas.tgc.max-age"], values::cookie_max_age, true),
    (&["cas.tgc.same-site-policy"], values::same_site, true),
    (&["cas.tgc.pin-to-session"], values::pin_to_session, true),
    (
        &["cas.logout.follow-service-redirects"],
        values::follow_redirects,
        false,
    ),
    (
        &["cas.logout.confirm-logout"],
        values::confirm_logout,
        false,
    ),
    (&["cas.logout.redirect-url"], values::logout_url, false),
    (&["cas.slo.disabled"], values::slo_disabled, true),
    (
        &["cas.service-registry.json.location"],
        values::services_folder,
        true,
    ),
    (&["cas.saml-core.issuer"], values::saml_issuer, true),
    (
        &["cas.saml-core.attribute-namespace"],
        values::saml_namespace,
        false,
    ),
    (
        &["cas.http-client.connection-timeout"],
        values::connect_timeout,
        false,
    ),
    (
        &["cas.http-client.read-timeout"],
        values::read_timeout,
        false,
    ),
    (
        &[
            "cas.authn.json.name",
            "cas.authn.file.name",
            "cas.authn.accept.name",
        ],
        values::users_file_name,
        true,
    ),
    (
        &["cas.authn.policy.unique-principal.enabled"],
        values::unique_principal,
        true,
    ),
    (
        &["cas.authn.throttle.failure.threshold"],
        values::throttle_threshold,
        true,
    ),
    (
        &["cas.authn.throttle.failure.range-seconds"],
        values::throttle_range,
        true,
    ),
    (
        &["cas.authn.throttle.failure.throttle-window-seconds"],
        values::throttle_lockout,
        true,
    ),
    (
        &[
            "cas.authn.attribute-repository.core.default-attributes-to-release",
            "cas.authn.attribute-repository.default-attributes-to-release",
        ],
        values::default_released_attributes,
        true,
    ),
    (
        &["cas.authn.oauth.access-token.max-time-to-live-in-seconds"],
        values::access_token_lifetime,
        true,
    ),
    (
        &["cas.authn.oauth.refresh-token.time-to-kill-in-seconds"],
        values::refresh_token_lifetime,
        true,
    ),
    (
        &["cas.authn.oauth.core.bypass-approval-prompt"],
        values::bypass_approval,
        true,
    ),
    (
        &["cas.authn.oidc.core.issuer", "cas.authn.oidc.issuer"],
        values::oidc_issuer,
        true,
    ),
    (
        &[
            "cas.authn.mfa.gauth.core.issuer",
            "cas.authn.mfa.gauth.issuer",
        ],
        values::totp_issuer,
        false,
    ),
    (
        &["cas.authn.mfa.web-authn.core.relying-party-id"],
        values::key_host,
        true,
    ),
    (
        &[
            "cas.authn.saml-idp.core.entity-id",
            "cas.authn.saml-idp.entity-id",
        ],
        values::entity_id,
        true,
    ),
];

/// An unknown property is treated as security-relevant if its name contains one of these.
const SECURITY_KEYWORDS: [&str; 22] = [
    "auth",
    "access",
    "allow",
    "deny",
    "block",
    "crypto",
    "encrypt",
    "sign",
    "key",
    "secret",
    "password",
    "cert",
    "trust",
    "ssl",
    "tls",
    "secur",
    "policy",
    "pattern",
    "captcha",
    "consent",
    "surrogate",
    "risk",
];

pub(super) static ALL_RULES: LazyLock<Vec<PatternRule>> = LazyLock::new(|| {
    let mappings = MAPPINGS
        .iter()
        .map(|(patterns, convert, security)| (*patterns, ImportRule::Map(*convert, *security)));
    let others = [server::RULES, sessions::RULES, authn::RULES, mfa::RULES]
        .into_iter()
        .flatten()
        .map(|(patterns, rule)| (*patterns, ImportRule::Classify(*rule)));

    mappings
        .chain(others)
        .flat_map(|(patterns, rule)| patterns.iter().map(move |pattern| (*pattern, rule)))
        .enumerate()
        .map(|(rank, (pattern, rule))| PatternRule {
            rank,
            pattern,
            canonical: canonical(pattern),
            rule,
        })
        .collect()
});

impl PatternRule {
    fn matches(&self, name: &str) -> bool {
        match self.canonical.strip_suffix(".*") {
            Some(prefix) => name
                .strip_prefix(prefix)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '['])),
            // A list may be written with one line for each item.
            None => name.split('[').next() == Some(self.canonical.as_str()),
        }
    }

    /// An exact name takes precedence over a wildcard with the same prefix.
    fn specificity(&self) -> (usize, bool) {
        let prefix = self.canonical.trim_end_matches(".*");
        (prefix.len(), prefix == self.canonical)
    }
}

/// Returns the rule for a canonical property name from any CAS version.
pub(super) fn find_rule(name: &str) -> Option<&'static PatternRule> {
    let name = current_name(name);
    let matching = ALL_RULES.iter().filter(|rule| rule.matches(&name));
    matching.max_by_key(|rule| rule.specificity())
}

pub(super) fn looks_security_relevant(name: &str) -> bool {
    SECURITY_KEYWORDS
        .iter()
        .any(|keyword| name.contains(keyword))
}

/// Returns the pattern of the property's rule, or else the first two segments of its name.
pub(super) fn category(name: &str) -> String {
    match find_rule(&canonical(name)) {
        Some(found) => found.pattern.to_owned(),
        None => {
            let prefix: Vec<&str> = name.split('.').take(2).collect();
            format!("{}.*", prefix.join("."))
        }
    }
}
