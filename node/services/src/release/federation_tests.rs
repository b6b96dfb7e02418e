//! What the services of a federation get, and the reasons.

use castor_api::decisions::Rule;
use castor_config::{AttributeValue, Config, SubjectId};
use castor_saml::metadata::ServiceProvider;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{CATEGORY, Category, Provider, Released};
use crate::definition::{RegisteredService, Report};
use crate::uploaded;
use castor_user::attributes;
use castor_user::{User, UserAttributes};

const SERVICE: &str = "https://sp.example.org/shibboleth";
const REGISTRAR: &str = "https://federation.example.org/";
const ASKS: &str = "urn:oasis:names:tc:SAML:profiles:subject-id:req";
const RESEARCH: &str =
    "displayName eduPersonPrincipalName eduPersonScopedAffiliation givenName mail sn";
const ANONYMOUS: &str = "eduPersonScopedAffiliation schacHomeOrganization";

/// A person at a service.
struct ServiceAtHand {
    definition: Value,
    metadata: ServiceProvider,
    is_verified: bool,
    person: User,
    stored_name: Option<&'static str>,
    settings: castor_config::Saml,
}

fn own(mut members: Value) -> Value {
    members["@class"] = json!("FederationAttributeReleasePolicy");
    members
}

fn apereo(class: &str, mut members: Value) -> Value {
    members["@class"] = json!(format!(
        "org.apereo.cas.support.saml.services.{class}AttributeReleasePolicy"
    ));
    members
}

fn chain(policies: &[Value]) -> Value {
    json!({ "@class": "ChainingAttributeReleasePolicy", "policies": policies })
}

impl ServiceAtHand {
    /// `requested` has `Name`s, each with `?` behind it unless it is required.
    fn new(policy: Value, categories: &str, requested: &str) -> Self {
        let requested = requested.split_whitespace().map(|name| {
            let is_required = !name.ends_with('?');
            let name = name.trim_end_matches('?');
            format!(r#"<RequestedAttribute Name="{name}" FriendlyName="mail" isRequired="{is_required}"/>"#)
        });
        let text = format!(
            r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="{SERVICE}"><SPSSODescriptor>
            <AssertionConsumerService index="0" Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST" Location="{SERVICE}"/>
            <AttributeConsumingService index="0">{}</AttributeConsumingService></SPSSODescriptor></EntityDescriptor>"#,
            requested.collect::<String>()
        );
        let mut metadata = uploaded::read(&text, Timestamp::UNIX_EPOCH).unwrap();
        let uris = categories
            .split_whitespace()
            .map(|name| Category::named(name)[0].uris()[0].to_owned());
        metadata
            .entity_attributes
            .insert(CATEGORY.to_owned(), uris.collect());
        metadata.registrar = Some(REGISTRAR.into());
        let mut settings = Config::defaults().unwrap().saml;
        settings.scopes = vec!["example.edu".to_owned()];
        let visit = Self {
            definition: json!({
                "@class": uploaded::CLASS, "id": 1, "name": "Federation", "serviceId": ".+",
                "metadataLocation": "/all.xml", "metadataSignatureLocation": "/federation.crt",
                "attributeReleasePolicy": policy,
                "usernameAttributeProvider": {
                    "@class": "AnonymousRegisteredServiceUsernameAttributeProvider",
                    "persistentIdGenerator": {
                        "@class": "ShibbolethCompatiblePersistentIdGenerator", "salt": "a salt of the old server",
                        "attribute": "employeeNumber",
                    },
                },
            }),
            metadata,
            is_verified: true,
            person: crate::testing::stored_user("ada", Vec::new()),
            stored_name: None,
            settings,
        };
        visit
            .with("mail", "ada@example.edu")
            .with("displayName", "Ada")
            .with("givenName", "Ada")
            .with("sn", "Lovelace")
            .with("employeeNumber", "1815")
            .with("eduPersonAffiliation", "Staff member guest")
            .with("eduPersonAssurance", "https://refeds.org/assurance/IAP/low")
    }

    fn with(mut self, name: &str, values: &str) -> Self {
        let values = values.split_whitespace().map(str::to_owned).collect();
        let mut stored = self.person.encode();
        attributes::set(&mut stored.attributes, name.to_owned(), values);
        self.person = User::decode(stored);
        self
    }

    fn claiming(mut self, name: &str, value: &str) -> Self {
        self.metadata
            .entity_attributes
            .insert(name.to_owned(), vec![value.to_owned()]);
        self
    }

    fn read(&self) -> (Option<RegisteredService>, Report) {
        let mut report = Report::default();
        (
            RegisteredService::read(&self.definition.to_string(), &mut report),
            report,
        )
    }

    fn released(&self) -> Released {
        let (service, report) = self.read();
        let provider = Provider {
            metadata: &self.metadata,
            requested: self.metadata.requested(None),
            is_verified: self.is_verified,
            requesters: &[],
            stored_name: self.stored_name,
            settings: &self.settings,
        };
        let service = service.unwrap_or_else(|| panic!("{report:?}"));
        service.release_to(&self.person, &provider).unwrap()
    }

    /// The released attributes, sorted.
    fn names(&self) -> String {
        let mut names: Vec<String> = self
            .released()
            .attributes
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        names.sort();
        names.join(" ")
    }

    fn value(&self, name: &str) -> String {
        attributes::get(&self.released().attributes, name)
            .unwrap_or_default()
            .join(" ")
    }

    /// The rules of all decisions about an attribute.
    fn rules(&self, name: &str) -> Vec<Rule> {
        let decisions = self.released().decisions.into_iter();
        decisions
            .filter(|one| one.attribute == name)
            .map(|one| one.rule)
            .collect()
    }
}

fn of(categories: &str, requested: &str) -> ServiceAtHand {
    ServiceAtHand::new(own(json!({})), categories, requested)
}

/// Gets these, whatever it is.
fn getting(names: &[&str]) -> ServiceAtHand {
    ServiceAtHand::new(own(json!({ "always": names })), "", "")
}

#[test]
fn the_strictest_access_category_counts_and_others_add_up() {
    let all = of("personalized anonymous pseudonymous", "");
    assert_eq!(all.names(), ANONYMOUS);
    assert_eq!(all.rules("mail"), [Rule::Stricter]);
    assert_eq!(
        of("personalized pseudonymous", "").names(),
        "eduPersonAssurance eduPersonScopedAffiliation pairwise-id schacHomeOrganization"
    );
    let both = of("anonymous research-and-scholarship", "");
    assert_eq!(
        both.names(),
        RESEARCH.replace(" sn", " schacHomeOrganization sn")
    );
    let off = ServiceAtHand::new(
        own(json!({ "categories": ["access"] })),
        "research-and-scholarship",
        "",
    );
    assert_eq!(
        (&*off.names(), off.rules("sn")),
        ("", vec![Rule::CategoryOff])
    );
}

#[test]
fn a_strict_category_counts_also_when_it_is_not_served() {
    let policy = own(json!({ "categories": ["personalized"] }));
    let service = ServiceAtHand::new(policy, "anonymous personalized", "");
    assert_eq!(service.names(), "");
    assert_eq!(service.rules("mail"), [Rule::Stricter]);
}

#[test]
fn a_misspelt_name_among_the_withheld_gets_a_warning() {
    for (name, warnings) in [("email", 1), ("mail", 0), ("subject-id", 0)] {
        let service = ServiceAtHand::new(own(json!({ "withheld": [name] })), "", "");
        assert_eq!(service.read().1.warnings.len(), warnings, "{name}");
    }
}

#[test]
fn a_trial_without_metadata_admits_nobody_and_shows_no_name() {
    let service = of("personalized", "");
    let snapshot = crate::registry::Snapshot::new(vec![service.read().0.unwrap()]);
    let user = crate::trial::TrialPerson {
        name: "ada".to_owned(),
        known: Some((service.person, "file")),
        address: None,
        factors: Config::defaults().unwrap().factors,
    };
    let nothing = castor_api::saml::SamlTrial::default();
    let found = crate::trial::at_provider(&snapshot, (SERVICE, nothing), Some(user), 0);
    let person = found.person.unwrap();
    assert!(person.refused.is_some() && person.released.is_none());
}

#[test]
fn a_service_gets_only_the_values_that_it_requests() {
    const NAME: &str = "eduPersonEntitlement";
    for policy in [
        own(json!({ "categories": ["code-of-conduct"], "requestable": [NAME] })),
        apereo("MetadataRequestedAttributes", json!({})),
    ] {
        for (requested, expected) in [
            (["urn:a", "urn:x"], &["urn:a"][..]),
            (["urn:a", "urn:b"], &["urn:a", "urn:b"]),
            (["urn:a", ""], &["urn:a", "urn:b", "urn:c"]),
            (["urn:x", "urn:y"], &[]),
        ] {
            let twice = format!("{NAME} {NAME}");
            let service = ServiceAtHand::new(policy.clone(), "code-of-conduct", &twice);
            let mut service = service.with(NAME, "urn:a urn:b urn:c");
            for (one, values) in service
                .metadata
                .requested_attributes
                .iter_mut()
                .zip(requested)
            {
                one.values = values.split_whitespace().map(str::to_owned).collect();
            }
            let released = service.released();
            let values = attributes::get(&released.attributes, NAME);
            assert_eq!(values.unwrap_or_default(), expected, "{policy}");
            let mut rules = released.decisions.iter().map(|one| one.rule);
            assert_eq!(
                rules.any(|rule| rule == Rule::NoRequestedValue),
                expected.is_empty()
            );
        }
    }
}

#[test]
fn the_second_factor_is_no_attribute_of_a_category() {
    let service = of("anonymous", "").with("authnContextClass", "mfa-gauth");
    assert_eq!(service.names(), ANONYMOUS);
}

#[test]
fn a_definition_that_gives_user_names_to_a_whole_federation_gets_a_warning() {
    let persistent = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
    let plain = json!({ "@class": "DefaultRegisteredServiceUsernameProvider" });
    for (policy, format, says) in [
        (own(json!({})), Value::Null, "only transient NameIDs"),
        (own(json!({})), json!(persistent), "can get the user name"),
        (
            apereo("RefedsRS", json!({})),
            Value::Null,
            "can get the user name",
        ),
    ] {
        let mut service = ServiceAtHand::new(policy, "", "");
        assert_eq!(service.read().1.warnings.len(), 0);
        service.definition["usernameAttributeProvider"] = plain.clone();
        service.definition["requiredNameIdFormat"] = format;
        let warnings = service.read().1.warnings;
        assert!(
            warnings.iter().any(|one| one.says.contains(says)),
            "{warnings:?}"
        );
    }
}

#[test]
fn nothing_counts_that_a_service_claims_in_unsigned_metadata() {
    let (sn, tag) = (json!(["sn"]), "https://federation.example.org/tag");
    for policy in [
        own(json!({ "categories": ["research-and-scholarship"] })),
        own(json!({ "categories": ["code-of-conduct"] })),
        own(json!({ "categories": [], "requestedFrom": [REGISTRAR] })),
        own(json!({ "categories": [], "registrars": [REGISTRAR], "always": sn })),
        apereo("RefedsRS", json!({})),
        apereo(
            "MetadataRegistrationAuthority",
            json!({ "registrationAuthority": "federation", "allowedAttributes": sn }),
        ),
        apereo(
            "MetadataEntityAttributes",
            json!({ "entityAttribute": tag, "entityAttributeValues": ["a"], "allowedAttributes": sn }),
        ),
    ] {
        let categories = "research-and-scholarship code-of-conduct";
        let mut visit = ServiceAtHand::new(policy.clone(), categories, "sn")
            .claiming(tag, "a")
            .claiming(ASKS, "any");
        assert_eq!(visit.value("sn"), "Lovelace", "{policy}");
        visit.is_verified = false;
        assert_eq!(visit.names(), "", "{policy}");
        assert_eq!(visit.rules("sn"), [Rule::Unverified], "{policy}");
        visit.definition["metadataSignatureLocation"] = Value::Null;
        assert!(
            visit.read().1.warnings[0]
                .says
                .contains("metadataSignatureLocation")
        );
    }
}

#[test]
fn a_service_gets_what_it_requires_and_may_have() {
    let requested = "urn:oid:2.5.4.4 urn:mace:dir:attribute-def:givenName displayName? urn:oid:2.16.840.1.113730.3.1.3 cn urn:x";
    let visit = of("code-of-conduct", requested);
    assert_eq!(visit.names(), "givenName sn", "FriendlyName says nothing");
    for (name, rule) in [
        ("sn", Rule::Required),
        ("displayName", Rule::NotRequired),
        ("employeeNumber", Rule::NotRequestable),
        ("cn", Rule::NoValue),
    ] {
        assert_eq!(visit.rules(name), [rule], "{name}");
    }
    let nobody = of("", requested);
    assert_eq!(
        (&*nobody.names(), nobody.rules("sn")),
        ("", vec![Rule::NotGranted])
    );
    let policy = json!({ "requestedFrom": [REGISTRAR], "requestable": ["employeeNumber"], "withheld": ["urn:oid:2.5.4.4"] });
    let mut home = ServiceAtHand::new(own(policy), "", requested);
    assert_eq!(
        (&*home.names(), home.rules("sn")),
        ("employeeNumber givenName", vec![Rule::Withheld])
    );
    home.metadata.registrar = Some(format!("{REGISTRAR}other"));
    assert_eq!(home.names(), "");
}

#[test]
fn a_service_gets_the_one_identifier_that_it_asks_for() {
    for (categories, wish, expected) in [
        ("code-of-conduct", "any", "pairwise-id"),
        ("code-of-conduct", "pairwise-id", "pairwise-id"),
        ("code-of-conduct", "subject-id", "subject-id"),
        ("code-of-conduct", "none", ""),
        ("code-of-conduct personalized", "any", "subject-id"),
        ("research-and-scholarship", "subject-id", "subject-id"),
        ("pseudonymous", "subject-id", "pairwise-id"),
        ("anonymous", "any", ""),
        ("", "subject-id", ""),
    ] {
        let names = of(categories, "").claiming(ASKS, wish).names();
        let ids: Vec<&str> = names
            .split(' ')
            .filter(|name| name.ends_with("-id"))
            .collect();
        assert_eq!(ids.join(" "), expected, "{categories}: {wish}");
    }
    let all = ServiceAtHand::new(own(json!({ "identifierForAll": true })), "", "");
    assert_eq!(all.claiming(ASKS, "any").names(), "pairwise-id");
}

#[test]
fn only_the_student_identifier_leaves_of_all_codes() {
    let (name, esi) = (
        "schacPersonalUniqueCode",
        "urn:schac:personalUniqueCode:int:esi:example.edu:7",
    );
    let other = "urn:schac:personalUniqueCode:de:library:9";
    let visit = of("european-student-identifier", "").with(name, &format!("{other} {esi}"));
    assert_eq!((&*visit.names(), &*visit.value(name)), (name, esi));
    assert_eq!(
        visit.with(name, other).rules(name),
        [Rule::NoStudentIdentifier]
    );
}

/// The values are those of `openssl dgst`, `base32` and `base64` for the texts that Shibboleth digests.
#[test]
fn the_login_hook_gives_no_identifier_and_no_source_of_one() {
    let mut visit = getting(&["subject-id", "pairwise-id", "eduPersonPrincipalName"]);
    visit.person.attributes = UserAttributes::default();
    let without_hook = visit.released();
    for name in ["employeeNumber", "subject-id", "eduPersonPrincipalName"] {
        let value = ["rector@example.edu".to_owned()];
        crate::hook_attributes::add_hook_attribute(&mut visit.person, name, Some(&value));
    }

    let released = visit.released();

    assert_eq!(released.attributes, without_hook.attributes);
    let service = visit.read().0.unwrap();
    let pseudonyms = service.username.generator().unwrap();
    assert_eq!(pseudonyms.of(&visit.person, SERVICE), without_hook.user);
}

#[test]
fn identifiers_are_those_that_shibboleth_computed_or_stored() {
    let ids = ["subject-id", "pairwise-id", "eduPersonTargetedID"];
    let mut visit = getting(&ids);
    let computed = [
        "a1d61e69781f8a765f4734f1110ca8f3fbbfe7520bf5786cabb4f7d3d4fb9920@example.edu",
        "G6WBJJP532JQXHCX7NOVYQ33R5DD74FF@example.edu",
        "N6wUpf3ekwucV/tdXEN7j0Y/8KU=",
    ];
    assert_eq!(ids.map(|name| visit.value(name)), computed);
    for (stored, pairwise) in [
        (
            "AAECAwQFBgcICQoLDA0ODxAREhM=",
            "AAAQEAYEAUDAOCAJBIFQYDIOB4IBCEQT@example.edu",
        ),
        (
            "AAAQEAYEAUDAOCAJBIFQYDIOB4IBCEQT",
            "AAAQEAYEAUDAOCAJBIFQYDIOB4IBCEQT@example.edu",
        ),
        (
            "3f1c0a52-7d0e-4c57-9a44-0b1f6f0e2d11",
            "3f1c0a52-7d0e-4c57-9a44-0b1f6f0e2d11@example.edu",
        ),
        ("Mixed-Case", computed[1]),
    ] {
        visit.stored_name = Some(stored);
        assert_eq!(
            ids.map(|name| visit.value(name)),
            [computed[0], pairwise, stored]
        );
    }
    visit.settings.subject_id = SubjectId::Plain;
    assert_eq!(visit.value("subject-id"), "1815@example.edu");
    visit.settings.subject_id_attribute = Some("sn".to_owned());
    assert_eq!(visit.value("subject-id"), "Lovelace@example.edu");
    assert_eq!(
        visit
            .with("subject-id", "own@example.edu")
            .value("subject-id"),
        "own@example.edu"
    );
}

#[test]
fn an_identifier_that_cannot_be_made_stays_back_with_its_reason() {
    let visit = || getting(&["subject-id", "pairwise-id"]);
    let (mut unscoped, mut unsalted) = (visit(), visit());
    unscoped.settings.scopes.clear();
    unsalted.definition["usernameAttributeProvider"] = Value::Null;
    let malformed = visit()
        .with("subject-id", "a.b@example.edu")
        .with("pairwise-id", "a@example.edu b@example.edu");
    for (visit, rule) in [
        (visit().with("employeeNumber", ""), Rule::NoSource),
        (malformed, Rule::Malformed),
        (unscoped, Rule::NoScope),
        (unsalted, Rule::NoSalt),
    ] {
        assert_eq!(visit.names(), "", "{rule:?}");
        assert_eq!(
            [visit.rules("subject-id"), visit.rules("pairwise-id")],
            [[rule], [rule]]
        );
    }
}

#[test]
fn scoped_values_are_computed_and_foreign_scopes_are_noticed() {
    let names = [
        "eduPersonPrincipalName",
        "eduPersonScopedAffiliation",
        "schacHomeOrganization",
    ];
    let visit = getting(&names);
    assert_eq!(
        names.map(|name| visit.value(name)),
        [
            "ada@example.edu",
            "staff@example.edu member@example.edu",
            "example.edu"
        ]
    );
    for (name, value) in
        names
            .into_iter()
            .zip(["ada@edu", "staff@example.edu staff", "Example.edu"])
    {
        assert_eq!(visit.rules(name), [Rule::Definition]);
        let foreign = getting(&names).with(name, value);
        assert_eq!(foreign.rules(name), [Rule::Definition, Rule::ForeignScope]);
    }
}

#[test]
fn settings_add_values_for_everybody_or_by_attribute() {
    let mut visit = getting(&["eduPersonAssurance"])
        .with("eduPersonAssurance", "")
        .with("memberOf", "CN=Checked");
    assert_eq!(visit.names(), "", "nothing is promised by itself");
    for (level, group) in [
        ("low", None),
        ("medium", Some("cn=checked")),
        ("high", Some("cn=other")),
    ] {
        visit.settings.attribute_values.0.push(AttributeValue {
            attribute: "eduPersonAssurance".to_owned(),
            value: format!("https://refeds.org/assurance/IAP/{level}"),
            condition: group.map(|group| ("memberOf".to_owned(), group.to_owned())),
        });
    }
    let values = visit
        .value("eduPersonAssurance")
        .replace("https://refeds.org/", "");
    assert_eq!(values, "assurance/IAP/low assurance/IAP/medium assurance");
}

#[test]
fn other_definitions_release_nothing_that_is_computed() {
    let visit = ServiceAtHand::new(
        json!({ "@class": "ReturnAllAttributeReleasePolicy" }),
        "personalized",
        "cn",
    );
    let released = visit.released();
    assert_eq!(
        (released.attributes, released.decisions),
        (visit.person.attributes.to_vec(), vec![])
    );
}

#[test]
fn policies_of_apereo_release_their_sets_alone_and_in_chains() {
    let plain = |class, categories| ServiceAtHand::new(apereo(class, json!({})), categories, "");
    assert_eq!(plain("AnonymousAccess", "anonymous").names(), ANONYMOUS);
    assert_eq!(
        plain("PseudonymousAccess", "pseudonymous").names(),
        format!("eduPersonAssurance {ANONYMOUS}")
    );
    assert_eq!(
        plain("PersonalizedAccess", "personalized")
            .released()
            .attributes
            .len(),
        7
    );
    assert_eq!(plain("PersonalizedAccess", "anonymous").names(), "");
    assert_eq!(plain("InCommonRS", "research-and-scholarship").names(), "");
    let incommon = plain("InCommonRS", "").claiming(
        CATEGORY,
        "http://id.incommon.org/category/research-and-scholarship",
    );
    assert_eq!(incommon.with("surname", "L").value("surname"), "L");
    let listed =
        json!({ "entityIds": ["https://sp\\.example\\.org/.*"], "useUniformResourceName": true });
    let listed = ServiceAtHand::new(apereo("RefedsRS", listed), "", "")
        .with("mail", "")
        .with("email", "a@b");
    assert_eq!(listed.value("urn:oid:0.9.2342.19200300.100.1.3"), "a@b");
    let requested = |members| {
        ServiceAtHand::new(
            apereo("MetadataRequestedAttributes", members),
            "",
            "sn? givenName urn:oid:2.5.4.3",
        )
    };
    assert_eq!(requested(json!({})).names(), "givenName sn");
    assert_eq!(
        requested(json!({ "allowedAttributes": ["sn"] })).names(),
        "sn"
    );
    assert_eq!(
        requested(json!({ "useFriendlyName": true })).names(),
        "mail"
    );
    let filter =
        json!({ "@class": "RegisteredServiceRegexAttributeFilter", "pattern": "staff@.*" });
    let policies = chain(&[
        apereo("AnonymousAccess", json!({ "attributeFilter": filter })),
        apereo(
            "MetadataRegistrationAuthority",
            json!({ "registrationAuthority": "elsewhere", "allowedAttributes": ["sn"] }),
        ),
        own(json!({ "categories": ["code-of-conduct"] })),
    ]);
    let visit = ServiceAtHand::new(policies, "anonymous code-of-conduct", "mail");
    assert_eq!(visit.names(), "eduPersonScopedAffiliation mail");
    assert_eq!(visit.rules("eduPersonScopedAffiliation"), [Rule::Category]);
    assert_eq!(visit.rules("schacHomeOrganization"), [Rule::Filtered]);
    let service = visit.read().0.unwrap();
    let expected = [Category::CodeOfConduct.uris(), Category::Anonymous.uris()].concat();
    assert_eq!(service.release.categories(), expected);
    let blind = service.release(&visit.person, SERVICE).unwrap();
    assert_eq!(
        (blind.attributes, blind.decisions[0].rule),
        (vec![], Rule::NoMetadata)
    );
}

#[test]
fn a_policy_with_a_mistake_is_refused() {
    for (policy, key) in [
        (own(json!({ "categories": ["research"] })), "categories"),
        (own(json!({ "withhold": ["mail"] })), "withhold"),
        (
            apereo("MetadataRegistrationAuthority", json!({})),
            "registrationAuthority",
        ),
        (
            apereo(
                "AuthnRequestRequesterId",
                json!({ "requesterIdPattern": "(" }),
            ),
            "requesterIdPattern",
        ),
        (
            apereo(
                "MetadataEntityAttributes",
                json!({ "entityAttribute": CATEGORY }),
            ),
            "entityAttributeValues",
        ),
    ] {
        let (service, report) = ServiceAtHand::new(policy, "", "").read();
        assert!(service.is_none(), "{key}");
        assert_eq!(
            report.errors[0].key,
            format!("attributeReleasePolicy.{key}")
        );
    }
}
