//! `castor services find`: shows what happens to a URL or a SAML 2 service provider, and to a person there.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use serde_json::{Value, json};

use super::{at_node, cells, heading, outline};
use crate::accounts;
use crate::client::{Client, NodeArgs};
use crate::source::SourceArgs;
use crate::table::{harmless, table};
use crate::{Done, Failure, print, print_json, say};
use castor_api::saml::SamlTrial;
use castor_authn::file::FileAuthenticator;
use castor_config::{self as config, Config};
use castor_services::RegisteredService;
use castor_services::oidc::names;
use castor_services::registry::Snapshot;
use castor_services::service_url::ServiceUrl;
use castor_services::trial::{self, Found, TrialAddress, TrialPerson};
use castor_user::User;
use castor_util::clock::Clock;

#[derive(Debug, Args)]
pub(super) struct FindArgs {
    /// Service URL, as sent in the `service` parameter.
    url: String,
    /// Treats the URL as the entity ID of a SAML 2 SP.
    #[arg(long)]
    saml: bool,
    /// Name of a user in the users file. Shows the attributes that the service receives and the
    /// second factor that the user needs for it.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The user's IP address, for rules that depend on it.
    #[arg(long, value_name = "IP", requires = "user")]
    address: Option<IpAddr>,
    #[command(flatten)]
    source: SourceArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &FindArgs) -> Done {
    let loaded = config::load(&args.source.clone().sources())
        .map_err(|error| Failure::Usage(error.to_string()))?;
    let config = &loaded.config;
    let user = args.user.as_deref();
    let in_file = || {
        let asked = |user| {
            let in_force = at_node::in_force(&loaded, true)?;
            in_users_file(&in_force, user)
        };
        let asked = user.map(asked).transpose()?;
        Ok::<_, Failure>(asked.map(|asked| TrialPerson {
            address: args.address,
            ..asked
        }))
    };
    let found = if args.saml {
        find_provider(config, &args.url, in_file()?)?
    } else {
        let url = ServiceUrl::parse(&args.url);
        let url = url.map_err(|error| Failure::Usage(error.to_string()))?;
        find(config, &url, in_file()?)?
    };
    if args.json {
        print_json(&as_json(&args.url, &found))?;
    } else {
        print(&as_text(&found))?;
    }
    match refusal(&found) {
        None => Ok(()),
        Some(says) => Err(anyhow::anyhow!(says).into()),
    }
}

/// Finds the definition for a URL, and what it means for a person.
pub(crate) fn find(
    config: &Config,
    url: &ServiceUrl,
    user: Option<TrialPerson>,
) -> Result<Found, Failure> {
    let snapshot = definitions(config)?;
    let (matchable, plain) = (url.matchable(), url.plain());
    let place = TrialAddress {
        url: &matchable,
        plain: plain.as_deref(),
    };
    let now = Clock::system().wall_ms();
    let names = names(&config.oidc);
    Ok(trial::at(&snapshot, (place, &names), user, now))
}

/// The same for the entity id of a SAML 2 service provider.
pub(crate) fn find_provider(
    config: &Config,
    entity_id: &str,
    user: Option<TrialPerson>,
) -> Result<Found, Failure> {
    let clock = Clock::system();
    let snapshot = definitions(config)?;
    let is_covered = snapshot.service_provider(entity_id, &[]).is_ok();
    let mut told = SamlTrial::default();
    if let Some((person, _)) = user
        .as_ref()
        .and_then(|user| user.known.as_ref())
        .filter(|_| is_covered)
    {
        let socket = Some(config.ops.admin_socket.clone());
        let client = Client::new(&NodeArgs::new(socket, PathBuf::new()))?;
        match at_node::name_at(&client, entity_id, person) {
            Ok(answer) => told = answer,
            Err(error) => say(&format!(
                "{entity_id} may have a stored NameID for {}, which only a running node can show: \
                 {error:#}",
                person.name
            )),
        }
    }
    let mut found = trial::at_provider(&snapshot, (entity_id, told), user, clock.wall_ms());
    let service = found.definition.as_ref().ok();
    found.problem =
        service.and_then(|one| castor_metadata::problem(one, entity_id, clock.timestamp()));
    Ok(found)
}

/// The definitions as the node has them; says which are refused.
fn definitions(config: &Config) -> Result<Snapshot, Failure> {
    let loaded = at_node::read(config, None)?;
    for problem in &loaded.problems {
        say(&format!("refused: {}", harmless(&problem.to_string())));
    }
    Ok(loaded.into_snapshot())
}

fn in_users_file(config: &Config, user: &str) -> Result<TrialPerson, Failure> {
    let users = accounts::users(config)?;
    if let Some(problems) = users.as_ref().and_then(FileAuthenticator::problems) {
        say(&format!("refused: {}", harmless(&problems)));
    }
    let person = users
        .and_then(|users| users.person(config.authn.parse_typed_name(user).as_str()))
        .map(User::from);
    Ok(TrialPerson {
        name: user.to_owned(),
        known: person.map(|person| (person, "file")),
        address: None,
        factors: config.factors.clone(),
    })
}

/// Why the URL or the person is refused.
pub(crate) fn refusal(found: &Found) -> Option<String> {
    let service = match &found.definition {
        Ok(service) => service,
        Err(why) => return Some(format!("refused: {why}")),
    };
    let refused = found.person.as_ref().and_then(|person| {
        let why = person.refused.as_ref()?;
        Some(format!("{} is refused: {why}", person.name))
    });
    let closed = || trial::closed(service).map(|why| format!("refused: {why}"));
    let problem = || Some(format!("refused: {}", found.problem.as_ref()?));
    refused.or_else(closed).or_else(problem)
}

pub(crate) fn as_text(found: &Found) -> String {
    let mut out = String::new();
    let counting = found.definition.as_ref().ok();
    if !found.covering.is_empty() {
        let mut rows = vec![heading(&[
            "COUNTS", "PROTOCOL", "ID", "NAME", "ORDER", "PATTERN",
        ])];
        rows.extend(found.covering.iter().map(|service| {
            let counts = counting.is_some_and(|counting| Arc::ptr_eq(counting, service));
            let counts = if counts { "yes" } else { "no" };
            let mut row = vec![counts.to_owned(), service.protocol.as_str().to_owned()];
            row.extend(cells(&outline(service)));
            row
        }));
        out.push_str(&table(&rows));
    }
    if let Some(service) = counting {
        let names = releases(service);
        out.push('\n');
        if let Some(ways) = ways(service) {
            let _ = writeln!(out, "login: {}", harmless(&ways));
        }
        // The scopes of an OIDC client release claims without a policy.
        if service.oidc.is_none() || !trial::releases(&service.release).is_empty() {
            let _ = writeln!(out, "releases: {}", harmless(&names));
        }
    }
    if let Some(released) = found
        .person
        .as_ref()
        .and_then(|person| person.released.as_ref())
    {
        let name_id = found.person.as_ref().and_then(|one| one.name_id.as_ref());
        match name_id {
            None => {
                let _ = writeln!(out, "released user name: {}", harmless(&released.user));
            }
            Some(name) => {
                let value = name
                    .value
                    .as_deref()
                    .unwrap_or("different for each session");
                let format = harmless(name.short_format());
                let _ = writeln!(out, "NameID: {} ({format})", harmless(value));
            }
        }
        if let Some(stored) = name_id.and_then(|name| name.stored.as_ref()) {
            let stored = harmless(stored);
            let _ = writeln!(out, "NameID, if the SP asks for a persistent one: {stored}");
        }
        for (name, values) in &released.attributes {
            let _ = writeln!(out, "{}: {}", harmless(name), harmless(&values.join(", ")));
        }
        for decision in &released.decisions {
            let _ = writeln!(out, "{}", harmless(&decision.to_string()));
        }
    }
    if let Some(warning) = found.person.as_ref().and_then(|one| one.warning.as_ref()) {
        let _ = writeln!(out, "warning: {}", harmless(warning));
    }
    if let Some(demand) = found.person.as_ref().and_then(|one| one.demand.as_ref()) {
        let _ = writeln!(out, "second factor: {demand}");
    }
    out
}

pub(crate) fn as_json(url: &str, found: &Found) -> Value {
    let service = |service: &Arc<RegisteredService>| {
        json!({
            "id": service.id,
            "protocol": service.protocol.as_str(),
            "name": service.name,
            "order": service.evaluation_order,
            "pattern": service.service_id,
        })
    };
    let counting = found.definition.as_ref().ok();
    json!({
        "url": url,
        "definition": counting.map(service),
        "covering": found.covering.iter().map(service).collect::<Vec<_>>(),
        "releases": counting.map(|service| releases(service)),
        "takes_password": counting.map(|service| service.takes_way(None)),
        "refused": refusal(found),
        "user": found.person.as_ref().map(|person| json!({
            "name": person.name,
            "second_factor": person.demand.as_ref().map(|demand| json!({
                "wanted": demand.wanted.iter().map(|factor| factor.id()).collect::<Vec<_>>(),
                "rule": demand.why.as_str(),
                "says": demand.to_string(),
            })),
            "name_id": person.name_id,
            "warning": person.warning,
            "decisions": person.released.as_ref().map(|released| &released.decisions),
            "user_name_there": person.released.as_ref().map(|released| &released.user),
            "attributes": person.released.as_ref().map(|released| {
                let attributes = released.attributes.iter();
                let attributes = attributes.map(|(name, values)| (name.clone(), json!(values)));
                attributes.collect::<serde_json::Map<_, _>>()
            }),
        })),
    })
}

/// How people sign in there, in words; `None` unless its `delegatedAuthenticationPolicy` names providers or takes no password.
fn ways(service: &RegisteredService) -> Option<String> {
    let mut named = service.access.named_providers();
    named.retain(|name| service.takes_way(Some(name)));
    match (service.takes_way(None), named.join(" or ")) {
        (true, names) if names.is_empty() => None,
        (true, names) => Some(format!("with a password, or at {names}")),
        (false, names) if names.is_empty() => {
            Some("not with a password, only at an external IdP".to_owned())
        }
        (false, names) => Some(format!("not with a password, only at {names}")),
    }
}

/// Which attributes an application may learn, in words.
fn releases(service: &RegisteredService) -> String {
    match trial::releases(&service.release) {
        none if none.is_empty() => "no attribute".to_owned(),
        names => names,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output for a URL and a person there, with these definitions.
    fn said(definitions: &[&str], url: &str, user: Option<&str>) -> (String, Option<String>) {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::defaults().unwrap();
        config.services.folder = dir.path().join("services");
        config.ops.admin_socket = dir.path().join("admin.sock");
        config.authn.file.path = dir.path().join("users.toml");
        std::fs::create_dir(&config.services.folder).unwrap();
        for (id, rest) in (1..).zip(definitions) {
            let text = format!(
                r#"{{"@class": "org.apereo.cas.services.CasRegisteredService", "id": {id},
                "name": "n{id}", "evaluationOrder": {id}, {rest}}}"#
            );
            std::fs::write(config.services.folder.join(format!("n-{id}.json")), text).unwrap();
        }
        let hash = castor_authn::password::hash(
            "x",
            castor_authn::password::DEFAULT_COST,
            &castor_util::clock::Rng::seeded(1),
        );
        let users = format!(
            "[[user]]\nname = \"lee\"\npassword = \"{}\"\nattributes = {{ role = \"staff\", mail = \"l@x\" }}\n",
            hash.unwrap()
        );
        std::fs::write(&config.authn.file.path, users).unwrap();
        let url = ServiceUrl::parse(url).unwrap();
        let user = user.map(|user| in_users_file(&config, user));
        let Ok(Ok(found)) = user.transpose().map(|user| find(&config, &url, user)) else {
            panic!("the files cannot be read");
        };
        assert_eq!(as_json("", &found)["refused"], json!(refusal(&found)));
        (as_text(&found), refusal(&found))
    }

    const A: &str = r#""serviceId": "^https://a\\.edu/.*", "attributeReleasePolicy": {
        "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy", "allowedAttributes": ["mail"]}"#;
    const STUDENTS: &str = r#""serviceId": "^https://a\\.edu/.*", "accessStrategy": {
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
        "requiredAttributes": {"role": ["student"]}}"#;
    const WIDE: &str = r#""serviceId": "^https://.*""#;

    #[test]
    fn an_address_has_one_definition_and_may_have_others_behind() {
        let (text, refused) = said(&[A, WIDE], "https://a.edu/x", Some("lee"));
        assert_eq!(refused, None);
        let counts: Vec<&str> = text.lines().skip(1).take(2).map(|l| &l[..3]).collect();
        assert_eq!(counts, ["yes", "no "], "{text}");
        assert!(
            text.contains("releases: mail\nreleased user name: lee\nmail: l@x\n"),
            "{text}"
        );
    }

    #[test]
    fn the_second_factor_is_named_with_its_rule() {
        let bank = format!(
            r#"{A}, "multifactorPolicy": {{
            "@class": "org.apereo.cas.services.DefaultRegisteredServiceMultifactorPolicy",
            "multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-gauth"]]}}"#
        );
        for (definition, says) in [
            (&*bank, "mfa-gauth, because the definition requires it"),
            (A, "none, because no rule matches this user"),
            (STUDENTS, ""),
        ] {
            let (text, _) = said(&[definition], "https://a.edu/x", Some("lee"));
            let line = text.lines().find_map(|l| l.strip_prefix("second factor: "));
            assert_eq!(line.unwrap_or_default(), says, "{text}");
        }
    }

    #[test]
    fn a_definition_that_takes_no_password_says_so() {
        let exclusive = r#""serviceId": "^https://a\\.edu/.*", "accessStrategy": {
            "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
            "delegatedAuthenticationPolicy": {"allowedProviders": ["entra"], "exclusive": true,
                "@class": "org.apereo.cas.services.DefaultRegisteredServiceDelegatedAuthenticationPolicy"}}"#;
        let (text, refused) = said(&[exclusive], "https://a.edu/x", None);
        assert!(
            text.contains("login: not with a password, only at entra\n"),
            "{text}"
        );
        assert_eq!(refused, None);
        let refused = said(&[exclusive], "https://a.edu/x", Some("lee"))
            .1
            .unwrap();
        assert!(
            refused.starts_with("lee is refused: it allows only external IdPs"),
            "{refused}"
        );
    }

    #[test]
    fn a_service_provider_is_found_by_its_entity_id() {
        let text = r#"{"@class": "org.apereo.cas.support.saml.services.SamlRegisteredService", "id": 1, "name": "Wiki",
            "serviceId": "urn:mace:wiki", "metadataLocation": "/sp.xml"}"#;
        let service = RegisteredService::read(text, &mut Default::default());
        let snapshot = Snapshot::new(vec![service.unwrap()]);
        let user = TrialPerson {
            name: "lee".to_owned(),
            known: None,
            address: None,
            factors: Config::defaults().unwrap().factors,
        };
        let found = trial::at_provider(
            &snapshot,
            ("urn:mace:wiki", SamlTrial::default()),
            Some(user),
            0,
        );
        assert!(as_text(&found).contains("Wiki"), "{found:?}");
        assert!(refusal(&found).unwrap().starts_with("lee is refused"));
        let found =
            trial::at_provider(&snapshot, ("urn:mace:other", SamlTrial::default()), None, 0);
        assert_eq!(
            refusal(&found).unwrap(),
            "refused: no service definition matches"
        );
    }

    #[test]
    fn only_one_of_two_definitions_with_the_same_id_counts() {
        let (text, _) = said(&[A, &format!("{WIDE}, \"id\": 1")], "https://a.edu/x", None);
        let counts: Vec<&str> = text.lines().skip(1).take(2).map(|l| &l[..3]).collect();
        assert_eq!(counts, ["yes", "no "], "{text}");
    }

    #[test]
    fn a_refusal_has_its_reason() {
        for (definitions, url, user, part) in [
            (
                &[A][..],
                "https://b.edu/",
                None,
                "no service definition matches",
            ),
            (
                &[A],
                "https://a.edu/",
                Some("nobody"),
                "no user of this name in the users file can log in",
            ),
            (
                &[STUDENTS],
                "https://a.edu/",
                Some("lee"),
                "role does not match student",
            ),
            (
                &[r#""serviceId": "^https://a.*", "logoutType": 1"#],
                "https://a.edu/",
                None,
                "its definition is invalid",
            ),
            (&[A, WIDE], "https://a.edu:443/", None, "normalized form"),
        ] {
            let refused = said(definitions, url, user).1.unwrap_or_default();
            assert!(refused.contains(part), "{url}: {refused}");
        }
    }
}
