//! Tests of the names that definitions refer to.

use castor_config::ConfigSources;

use super::*;
use crate::access::AccessDecision;
use crate::file::ServiceFolder;
use crate::testing::{default_names, definition_text, request_at, stored_user, valid_service};

const NAMED_SOURCES: &str = "[authn.file]\nname = \"Desk\"\n[authn.rest]\nname = \"Portal\"\nurl = \"https://users.example.edu/check\"\n";

fn directory(name: &str) -> String {
    format!(
        "[[authn.ldap]]\nname = \"{name}\"\nurls = [\"ldaps://{name}.example.edu\"]\nbase = \"dc=edu\"\n"
    )
}

fn names_for(settings: &str) -> ConfiguredNames {
    let sources = ConfigSources {
        file: Some("castor.toml".into()),
        ..ConfigSources::default()
    };
    ConfiguredNames::new(&castor_config::load_text(&sources, settings).unwrap().config)
}

fn resolve(names: &ConfiguredNames, extra: &str) -> (Arc<RegisteredService>, DefinitionReport) {
    let mut service = Arc::new(valid_service(extra));
    let mut report = DefinitionReport::default();
    names.resolve(&mut service, &mut report);
    (service, report)
}

fn handler_policy(list: &str, name: &str) -> String {
    format!(r#""authenticationPolicy": {{"{list}AuthenticationHandlers": ["{name}"]}}"#)
}

#[test]
fn sources_answer_to_their_names_in_apereo_cas() {
    let names = names_for(&[NAMED_SOURCES, &directory("ldap"), &directory("guests")].concat());
    let handlers = ["file", "ldap", "guests", "rest", "removed"];

    for (list, name, admitted) in [
        (
            "excluded",
            "RestAuthenticationHandler",
            &["file", "ldap", "guests"][..],
        ),
        (
            "excluded",
            "AcceptUsersAuthenticationHandler",
            &["ldap", "guests", "rest"],
        ),
        ("excluded", "LdapAuthenticationHandler", &["file", "rest"]),
        ("excluded", "Desk", &["ldap", "guests", "rest"]),
        ("required", "Portal", &["rest"]),
        ("excluded", "Guests", &["file", "ldap", "rest"]),
        ("required", "LdapAuthenticationHandler", &["ldap"]),
        ("required", "ldapauthenticationhandler", &["ldap"]),
        ("required", "RestAuthenticationHandler", &[]),
    ] {
        let (service, report) = resolve(&names, &handler_policy(list, name));

        assert_eq!(report.errors, [], "{list} {name}");
        let allowed: Vec<&str> = handlers
            .into_iter()
            .filter(|handler| service.handlers.allows(handler))
            .collect();
        assert_eq!(allowed, admitted, "{list} {name}");
    }
}

#[test]
fn unmatched_name_blocks_only_where_ignoring_it_admits_more() {
    let mfa = |rest: &str| {
        format!(r#""multifactorPolicy": {{"multifactorAuthenticationProviders": {rest}}}"#)
    };
    let idps = r#""accessStrategy": {"@class": "PDefaultRegisteredServiceAccessStrategy",
        "delegatedAuthenticationPolicy": {"allowedProviders": ["Campus"]}}"#;

    for (extra, name, is_blocked) in [
        (handler_policy("excluded", "LOCAL"), "LOCAL", true),
        (
            handler_policy("excluded", "RestAuthenticationHandler"),
            "RestAuthenticationHandler",
            true,
        ),
        (mfa(r#"["mfa-duo"]"#), "mfa-duo", true),
        (
            r#""requiredHandlers": ["file", "LOCAL"]"#.to_owned(),
            "LOCAL",
            false,
        ),
        (mfa(r#"["mfa-duo", "mfa-gauth"]"#), "mfa-duo", false),
        (idps.to_owned(), "Campus", false),
    ] {
        let (service, report) = resolve(&default_names(), &extra);

        let findings = if is_blocked {
            &report.errors
        } else {
            &report.warnings
        };
        assert!(findings[0].message.contains(name), "{extra}: {report:?}");
        assert_eq!(
            service.status == DefinitionStatus::Rejected,
            is_blocked,
            "{extra}"
        );
    }
}

#[test]
fn names_are_resolved_again_when_the_settings_change() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(
        dir.path().join("App-7.json"),
        definition_text(&handler_policy("excluded", "guests")),
    )
    .unwrap();
    let folder =
        ServiceFolder::open(dir.path().to_owned(), names_for(&directory("guests"))).unwrap();
    let status = || folder.registry().find("https://app.edu/").unwrap().status;
    assert_eq!(status(), DefinitionStatus::Valid);

    folder.set_names(names_for(&directory("visitors")));
    let error = folder.reload().unwrap_err().to_string();
    assert!(
        error.contains("App-7.json") && error.contains("file, visitors"),
        "{error}"
    );
    assert_eq!(status(), DefinitionStatus::Rejected);

    folder.set_names(names_for(&directory("guests")));
    assert_eq!(folder.reload(), Ok(1));
}

#[test]
fn access_rules_see_the_claims_that_the_settings_map() {
    let client = definition_text(
        r#""clientId": "app", "clientSecret": "a-long-random-secret", "scopes": ["openid", "email"],
        "accessStrategy": {"@class": "PDefaultRegisteredServiceAccessStrategy", "rejectedAttributes": {"email": ["@guest"]}}"#,
    );
    let mut report = DefinitionReport::default();
    let client = RegisteredService::parse(
        &client.replace("CasRegistered", "OidcRegistered"),
        &mut report,
    );
    let mut client = Arc::new(client.unwrap());
    let user = stored_user(
        "kim",
        vec![("contact".to_owned(), vec!["kim@guest.edu".to_owned()])],
    );

    names_for("[oidc]\nclaims = [\"email=contact\"]\n").resolve(&mut client, &mut report);

    let access = client.check_access(&user, "file", &request_at(0, &http::HeaderMap::new()));
    assert_eq!(access, AccessDecision::Denied);
}

#[test]
fn required_class_does_not_match_a_sole_source_with_its_own_name() {
    for (name, is_admitted) in [("ldap", true), ("guests", false)] {
        let policy = handler_policy("required", "LdapAuthenticationHandler");
        let (service, _) = resolve(&names_for(&directory(name)), &policy);

        assert_eq!(service.handlers.allows(name), is_admitted, "{name}");
    }
}

#[test]
fn unchecked_name_is_a_warning_if_it_could_disable_the_service() {
    let duo = r#""multifactorPolicy": {"multifactorAuthenticationProviders": ["mfa-duo"]}"#;

    for (extra, count) in [
        (handler_policy("excluded", "guests"), 1),
        (handler_policy("excluded", "file"), 0),
        (handler_policy("required", "guests"), 0),
        (duo.to_owned(), 1),
        (duo.replace(']', r#", "mfa-gauth"]"#), 0),
    ] {
        let mut report = DefinitionReport::default();
        warn_of_unchecked_names(&valid_service(&extra), &mut report);

        assert_eq!(report.warnings.len(), count, "{extra}");
    }
}
