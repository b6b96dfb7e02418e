//! Tests that the imported configuration does what the original did, including its defaults.

use castor_config::Config;
use castor_config::types::MfaProvider::{Duo, SecurityKey, Totp};
use castor_config::types::PreferredUsername;

use super::super::report::{render_json, render_text, status_label};
use super::{ConfigImport, import, load_config, outcome_for};

const GLOBAL_TRIGGER: &str = "cas.authn.mfa.triggers.global.global-provider-id";
const TRUST: &str = "cas.authn.mfa.gauth.core.trusted-device-enabled";
const TRUST_PERIOD: &str = "cas.authn.mfa.trusted.device-fingerprint.cookie.max-age";
const SQL: &str = "cas.authn.jdbc.query[0].url=jdbc:mysql://db/idm\n\
    cas.authn.jdbc.query[0].sql=SELECT * FROM account WHERE username=?\n";
const LDAP: &str =
    "cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\ncas.authn.ldap[0].base-dn=dc=example\n";
const DAY_SECS: u64 = 86_400;

fn import_and_load(text: &str) -> (ConfigImport, Config) {
    let import = import(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
    let config = load_config(&import.to_toml(""));
    (import, config)
}

#[test]
fn global_trigger_keeps_its_providers_and_never_lapses() {
    let choice = "\ncas.authn.mfa.core.provider-selection.provider-selection-enabled=true";
    for (value, extra, providers, label) in [
        ("mfa-webauthn", "", vec![SecurityKey], "mapped"),
        (
            "mfa-gauth, mfa-u2f",
            choice,
            vec![SecurityKey, Totp],
            "mapped",
        ),
        (
            "mfa-gauth,mfa-webauthn",
            "",
            vec![SecurityKey, Totp],
            "to check",
        ),
        ("mfa-gauth,mfa-yubikey", choice, vec![Totp], "to check"),
        ("mfa-duo", "", vec![Duo], "to check"),
        ("mfa-yubikey", "", vec![], "to check"),
        ("${PROVIDER}", "", vec![], "to check"),
    ] {
        let (import, config) = import_and_load(&format!("{GLOBAL_TRIGGER}={value}{extra}"));

        assert_eq!(config.factors.demanded_of.len(), 1, "{value}");
        assert_eq!(config.factors.required_providers, providers, "{value}");
        assert_eq!(status_label(&import.outcomes[0]), label, "{value}");
    }

    let (import, config) = import_and_load(&format!("{GLOBAL_TRIGGER}="));
    assert!(config.factors.demanded_of.is_empty() && import.attention_count() == 0);
}

#[test]
fn browsers_are_trusted_only_if_the_file_enables_it() {
    for (text, days) in [
        (format!("{GLOBAL_TRIGGER}=mfa-gauth"), 0),
        (format!("{TRUST}=false"), 0),
        (format!("{TRUST}=${{UNSET}}"), 0),
        (format!("{TRUST_PERIOD}=P7D"), 0),
        (format!("{TRUST}=true"), 30),
        (format!("{TRUST}=true\n{TRUST_PERIOD}=P7D"), 7),
        (format!("{TRUST}=true\n{TRUST_PERIOD}=soon"), 0),
        (
            "cas.authn.mfa.duo[0].trusted-device-enabled=on".to_owned(),
            30,
        ),
        (
            "cas.authn.mfa.yubikey.trusted-device-enabled=true".to_owned(),
            0,
        ),
    ] {
        let (_, config) = import_and_load(&text);
        assert_eq!(config.factors.remember.as_secs(), days * DAY_SECS, "{text}");
    }
}

#[test]
fn defaults_are_written_or_reported_unless_the_file_overrides_them() {
    let (silent, config) = import_and_load(LDAP);
    let cookie = config.web.cookie;
    assert!(cookie.pin_to_address && cookie.pin_to_user_agent);
    assert_eq!(config.oidc.preferred_username, PreferredUsername::UserName);
    assert_eq!(config.authn.ldap.0[0].warn_before, "30d");
    let report = render_text(&silent);
    assert!(report.contains("does not throttle") && report.contains("no referrals"));
    assert!(report.contains("clientIpAddress") && report.contains("GET /v1/tickets"));
    assert!(!report.contains("attestation"), "{report}");
    let first = &render_json(&silent, "")["defaults"][0];
    assert_eq!(first["keys"][0], "web.cookie.pin_to_address");

    let (explicit, config) = import_and_load(&format!(
        "{LDAP}cas.authn.ldap[0].follow-referrals=false\ncas.tgc.pinToSession=false"
    ));
    assert!(!config.web.cookie.pin_to_address);
    assert!(!render_text(&explicit).contains("no referrals"));
}

#[test]
fn remember_me_ends_with_its_cookie() {
    for (ticket, cookie, days, needs_attention) in [
        ("P30D", "", 14, false),
        ("P30D", "P60D", 30, false),
        ("P30D", "86400", 1, false),
        ("", "P2D", 2, false),
        ("", "PT5M", 14, true),
        ("", "-1", 14, true),
    ] {
        let (import, config) = import_and_load(&format!(
            "cas.ticket.tgt.remember-me.time-to-kill-in-seconds={ticket}\n\
             cas.tgc.remember-me-max-age={cookie}"
        ));

        let lifetime = config.tickets.remember_me.max_life.as_secs();
        assert_eq!(lifetime, days * DAY_SECS, "{ticket} {cookie}");
        assert_eq!(import.attention_count() > 0, needs_attention, "{cookie}");
    }
}

#[test]
fn lockout_keeps_its_duration_within_the_window() {
    for (lockout, seconds) in [("PT5S", 5), ("PT30S", 30), ("PT5M", 60)] {
        let (import, config) = import_and_load(&format!(
            "cas.authn.throttle.failure.range-seconds=10\n\
             cas.authn.throttle.failure.throttle-window-seconds={lockout}"
        ));

        let throttle = config.authn.throttle;
        assert_eq!(throttle.first_delay.as_secs(), seconds, "{lockout}");
        assert_eq!(throttle.max_delay.as_secs(), seconds, "{lockout}");
        assert_eq!(import.attention_count(), 0, "{lockout}");
    }
}

#[test]
fn handlers_keep_their_names() {
    let (_, config) = import_and_load(&format!(
        "{SQL}{LDAP}cas.authn.jdbc.query[0].name=GUESTS\ncas.authn.ldap[0].name=STAFF\n\
         cas.authn.accept.name=Local users\n\
         cas.authn.rest[0].uri=https://id.example.edu/\ncas.authn.rest[0].name=ALUMNI"
    ));

    let authn = config.authn;
    assert_eq!(authn.external_handler_names(), ["GUESTS", "STAFF", "rest"]);
    assert_eq!(authn.file.name.as_deref(), Some("Local users"));
    assert_eq!(authn.rest.name.as_deref(), Some("ALUMNI"));
}

#[test]
fn name_that_cannot_be_kept_needs_attention() {
    for name in ["ldap", "file", "rest", "sql1", "All guests"] {
        let (import, config) =
            import_and_load(&format!("{SQL}{LDAP}cas.authn.jdbc.query[0].name={name}"));

        assert!(outcome_for(&import, ".name").needs_attention(), "{name}");
        assert_eq!(config.authn.sql.0[0].name, "sql0");
    }

    let (import, _) = import_and_load("cas.authn.accept.name=A\ncas.authn.json.name=B");
    assert!(outcome_for(&import, "accept.name").needs_attention());
}

#[test]
fn handler_on_standby_is_not_enabled() {
    for state in ["STANDBY", "${STATE}"] {
        let (_, config) = import_and_load(&format!(
            "{SQL}{LDAP}cas.authn.jdbc.query[0].state={state}\ncas.authn.ldap[0].state={state}"
        ));
        assert!(config.authn.external_handler_names().is_empty(), "{state}");
    }
}

#[test]
fn lost_restriction_says_who_can_now_log_in() {
    for (property, remedy) in [
        (
            "authn.policy.required-attributes.enabled=true",
            "requiredAttributes",
        ),
        (
            "authn.policy.required-attributes.attributes.web=true",
            "filter",
        ),
        (
            "authn.policy.req.handler-name=STAFF",
            "requiredAuthenticationHandlers",
        ),
        ("authn.policy.groovy[0].script=file:/a.groovy", "hook.url"),
        ("authn.reject.users=eve", "disable their accounts"),
        ("authn.ldap[0].credential-criteria=.+@example.edu", "filter"),
        (
            "authn.ldap[0].principal-transformation.blocking-pattern=^root$",
            "filter",
        ),
        ("authn.adaptive.policy.reject-countries=AQ", "hook.url"),
        (
            "authn.mfa.triggers.principal.deny-if-unmatched=true",
            "requiredAttributes",
        ),
        (
            "authn.mfa.triggers.rest.url=https://a.example.edu/",
            "factors.required_for",
        ),
        (
            "access-strategy.groovy.location=file:/a.groovy",
            "accessStrategy",
        ),
        ("webflow.groovy.location=file:/a.groovy", "hook.url"),
        (
            "server.tomcat.remote-addr.allowed-client-ip-address-regex=10.*",
            "reverse proxy",
        ),
    ] {
        let import = import(&format!("cas.{property}")).unwrap();

        let row = &import.outcomes[0];
        assert!(row.needs_attention(), "{row:?}");
        assert!(
            row.note.contains("can now") && row.note.contains(remedy),
            "{row:?}"
        );
    }
}

#[test]
fn only_the_value_that_describes_castor_is_default_anyway() {
    for (name, same, different) in [
        ("tgc.max-age", "-1", "900"),
        ("tgc.secure", "TRUE", "false"),
        ("tgc.http-only", "yes", "false"),
        ("slo.asynchronous", "true", "false"),
        ("ticket.track-descendant-tickets", "true", "false"),
        ("service-registry.json.watcher-enabled", "true", "false"),
        ("authn.accept.enabled", "false", "true"),
        (
            "authn.throttle.core.username-parameter",
            "username",
            "login",
        ),
        (
            "authn.policy.unique-principal.maximum-allowed-sessions",
            "0",
            "1",
        ),
        ("authn.pac4j.core.principal-transformation.suffix", "", "@x"),
        ("authn.ldap[0].password-policy.type", "AD", "EDirectory"),
    ] {
        for value in [same, different, "${UNSET}"] {
            let import = import(&format!("cas.{name}={value}")).unwrap();

            let label = status_label(&import.outcomes[0]);
            assert_eq!(label == "default anyway", value == same, "{name}={value}");
            assert_ne!(label, "not needed", "{name}={value}");
        }
    }
}
