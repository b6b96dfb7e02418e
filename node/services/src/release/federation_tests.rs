//! Tests of attribute release to the SPs of a federation.

use castor_api::decisions::ReleaseRule;
use castor_config::{AttributeValueRule, Config, SubjectIdFormat};
use castor_proto::time::WallMs;
use castor_saml::metadata::ServiceProvider;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{ENTITY_CATEGORY, EntityCategory, ReleasedAttributes, RequestingSp};
use crate::definition::{DefinitionReport, RegisteredService};
use crate::uploaded;
use castor_user::attributes;
use castor_user::{User, UserAttributes};

const ENTITY_ID: &str = "https://sp.example.org/shibboleth";
const REGISTRAR: &str = "https://federation.example.org/";
const SUBJECT_ID_REQUEST: &str = "urn:oasis:names:tc:SAML:profiles:subject-id:req";
const RESEARCH: &str =
    "displayName eduPersonPrincipalName eduPersonScopedAffiliation givenName mail sn";
const ANONYMOUS: &str = "eduPersonScopedAffiliation schacHomeOrganization";

/// A definition, an SP's metadata and a user.
struct SpFixture {
    definition: Value,
    metadata: ServiceProvider,
    is_verified: bool,
    user: User,
    stored_name: Option<&'static str>,
    settings: castor_config::SamlConfig,
}

fn castor_policy(mut members: Value) -> Value {
    members["@class"] = json!("FederationAttributeReleasePolicy");
    members
}

fn apereo_policy(class: &str, mut members: Value) -> Value {
    members["@class"] = json!(format!(
        "org.apereo.cas.support.saml.services.{class}AttributeReleasePolicy"
    ));
    members
}

fn chain(policies: &[Value]) -> Value {
    json!({ "@class": "ChainingAttributeReleasePolicy", "policies": policies })
}

impl SpFixture {
    /// `requested` lists attribute names. A trailing `?` marks one as optional.
    fn new(policy: Value, categories: &str, requested: &str) -> Self {
        let requested = requested.split_whitespace().map(|name| {
            let is_required = !name.ends_with('?');
            let name = name.trim_end_matches('?');
            format!(r#"<RequestedAttribute Name="{name}" FriendlyName="mail" isRequired="{is_required}"/>"#)
        });
        let text = format!(
            r#"<EntityDescriptor xmlns="urn:oasis:names:tc:SAML:2.0:metadata" entityID="{ENTITY_ID}"><SPSSODescriptor>
            <AssertionConsumerService index="0" Binding="urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST" Location="{ENTITY_ID}"/>
            <AttributeConsumingService index="0">{}</AttributeConsumingService></SPSSODescriptor></EntityDescriptor>"#,
            requested.collect::<String>()
        );
        let mut metadata = uploaded::parse(&text, Timestamp::UNIX_EPOCH).unwrap();
        let uris = categories
            .split_whitespace()
            .map(|name| EntityCategory::parse(name)[0].uris()[0].to_owned());
        metadata
            .entity_attributes
            .insert(ENTITY_CATEGORY.to_owned(), uris.collect());
        metadata.registrar = Some(REGISTRAR.into());
        let mut settings = Config::defaults().unwrap().saml;
        settings.scopes = vec!["example.edu".to_owned()];
        let sp = Self {
            definition: json!({
                "@class": uploaded::SAML_SERVICE_CLASS, "id": 1, "name": "Federation", "serviceId": ".+",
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
            user: crate::testing::stored_user("ada", Vec::new()),
            stored_name: None,
            settings,
        };
        sp.with_attribute("mail", "ada@example.edu")
            .with_attribute("displayName", "Ada")
            .with_attribute("givenName", "Ada")
            .with_attribute("sn", "Lovelace")
            .with_attribute("employeeNumber", "1815")
            .with_attribute("eduPersonAffiliation", "Staff member guest")
            .with_attribute("eduPersonAssurance", "https://refeds.org/assurance/IAP/low")
    }

    fn with_attribute(mut self, name: &str, values: &str) -> Self {
        let values = values.split_whitespace().map(str::to_owned).collect();
        let mut stored = self.user.encode();
        attributes::set(&mut stored.attributes, name.to_owned(), values);
        self.user = User::decode(stored);
        self
    }

    fn with_entity_attribute(mut self, name: &str, value: &str) -> Self {
        self.metadata
            .entity_attributes
            .insert(name.to_owned(), vec![value.to_owned()]);
        self
    }

    fn parse(&self) -> (Option<RegisteredService>, DefinitionReport) {
        let mut report = DefinitionReport::default();
        (
            RegisteredService::parse(&self.definition.to_string(), &mut report),
            report,
        )
    }

    fn released(&self) -> ReleasedAttributes {
        let (service, report) = self.parse();
        let provider = RequestingSp {
            metadata: &self.metadata,
            requested: self.metadata.requested_attributes_for(None),
            is_verified: self.is_verified,
            requesters: &[],
            stored_name: self.stored_name,
            settings: &self.settings,
        };
        let service = service.unwrap_or_else(|| panic!("{report:?}"));
        service.release_to_sp(&self.user, &provider).unwrap()
    }

    /// Returns the sorted names of the released attributes.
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

    /// Returns the rules of all decisions about an attribute.
    fn rules(&self, name: &str) -> Vec<ReleaseRule> {
        let decisions = self.released().decisions.into_iter();
        decisions
            .filter(|entry| entry.attribute == name)
            .map(|entry| entry.rule)
            .collect()
    }
}

fn default_sp(categories: &str, requested: &str) -> SpFixture {
    SpFixture::new(castor_policy(json!({})), categories, requested)
}

fn always_releasing(names: &[&str]) -> SpFixture {
    SpFixture::new(castor_policy(json!({ "always": names })), "", "")
}

#[test]
fn strictest_access_category_wins_and_others_are_additive() {
    let all = default_sp("personalized anonymous pseudonymous", "");
    assert_eq!(all.names(), ANONYMOUS);
    assert_eq!(all.rules("mail"), [ReleaseRule::Stricter]);
    assert_eq!(
        default_sp("personalized pseudonymous", "").names(),
        "eduPersonAssurance eduPersonScopedAffiliation pairwise-id schacHomeOrganization"
    );
    let both = default_sp("anonymous research-and-scholarship", "");
    assert_eq!(
        both.names(),
        RESEARCH.replace(" sn", " schacHomeOrganization sn")
    );
    let disabled = SpFixture::new(
        castor_policy(json!({ "categories": ["access"] })),
        "research-and-scholarship",
        "",
    );
    assert_eq!(
        (&*disabled.names(), disabled.rules("sn")),
        ("", vec![ReleaseRule::CategoryOff])
    );
}

#[test]
fn disabled_strict_category_still_suppresses_broader_ones() {
    let policy = castor_policy(json!({ "categories": ["personalized"] }));
    let sp = SpFixture::new(policy, "anonymous personalized", "");
    assert_eq!(sp.names(), "");
    assert_eq!(sp.rules("mail"), [ReleaseRule::Stricter]);
}

#[test]
fn misspelled_withheld_name_causes_warning() {
    for (name, warnings) in [("email", 1), ("mail", 0), ("subject-id", 0)] {
        let sp = SpFixture::new(castor_policy(json!({ "withheld": [name] })), "", "");
        assert_eq!(sp.parse().1.warnings.len(), warnings, "{name}");
    }
}

#[test]
fn dry_run_without_metadata_denies_access() {
    let sp = default_sp("personalized", "");
    let snapshot = crate::registry::RegistrySnapshot::new(vec![sp.parse().0.unwrap()]);
    let user = crate::dry_run::DryRunUser {
        name: "ada".to_owned(),
        account: Some((sp.user, "file")),
        address: None,
        factors: Config::defaults().unwrap().factors,
    };
    let no_metadata = castor_api::saml::SamlPreview::default();
    let outcome =
        crate::dry_run::for_sp(&snapshot, ENTITY_ID, no_metadata, Some(user), WallMs::ZERO);
    let result = outcome.user.unwrap();
    assert!(result.denial.is_some() && result.released.is_none());
}

#[test]
fn sp_receives_only_requested_values() {
    const NAME: &str = "eduPersonEntitlement";
    for policy in [
        castor_policy(json!({ "categories": ["code-of-conduct"], "requestable": [NAME] })),
        apereo_policy("MetadataRequestedAttributes", json!({})),
    ] {
        for (requested, expected) in [
            (["urn:a", "urn:x"], &["urn:a"][..]),
            (["urn:a", "urn:b"], &["urn:a", "urn:b"]),
            (["urn:a", ""], &["urn:a", "urn:b", "urn:c"]),
            (["urn:x", "urn:y"], &[]),
        ] {
            let twice = format!("{NAME} {NAME}");
            let sp = SpFixture::new(policy.clone(), "code-of-conduct", &twice);
            let mut sp = sp.with_attribute(NAME, "urn:a urn:b urn:c");
            for (entry, values) in sp.metadata.requested_attributes.iter_mut().zip(requested) {
                entry.values = values.split_whitespace().map(str::to_owned).collect();
            }
            let released = sp.released();
            let values = attributes::get(&released.attributes, NAME);
            assert_eq!(values.unwrap_or_default(), expected, "{policy}");
            let mut rules = released.decisions.iter().map(|entry| entry.rule);
            assert_eq!(
                rules.any(|rule| rule == ReleaseRule::NoRequestedValue),
                expected.is_empty()
            );
        }
    }
}

#[test]
fn categories_do_not_release_mfa_attributes() {
    let sp = default_sp("anonymous", "").with_attribute("authnContextClass", "mfa-gauth");
    assert_eq!(sp.names(), ANONYMOUS);
}

#[test]
fn releasing_user_names_to_federation_causes_warning() {
    let persistent = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
    let default_provider = json!({ "@class": "DefaultRegisteredServiceUsernameProvider" });
    for (policy, format, message) in [
        (
            castor_policy(json!({})),
            Value::Null,
            "only transient NameIDs",
        ),
        (
            castor_policy(json!({})),
            json!(persistent),
            "can get the user name",
        ),
        (
            apereo_policy("RefedsRS", json!({})),
            Value::Null,
            "can get the user name",
        ),
    ] {
        let mut sp = SpFixture::new(policy, "", "");
        assert_eq!(sp.parse().1.warnings.len(), 0);
        sp.definition["usernameAttributeProvider"] = default_provider.clone();
        sp.definition["requiredNameIdFormat"] = format;
        let warnings = sp.parse().1.warnings;
        assert!(
            warnings
                .iter()
                .any(|warning| warning.message.contains(message)),
            "{warnings:?}"
        );
    }
}

#[test]
fn claims_in_unsigned_metadata_are_ignored() {
    let (sn, tag) = (json!(["sn"]), "https://federation.example.org/tag");
    for policy in [
        castor_policy(json!({ "categories": ["research-and-scholarship"] })),
        castor_policy(json!({ "categories": ["code-of-conduct"] })),
        castor_policy(json!({ "categories": [], "requestedFrom": [REGISTRAR] })),
        castor_policy(json!({ "categories": [], "registrars": [REGISTRAR], "always": sn })),
        apereo_policy("RefedsRS", json!({})),
        apereo_policy(
            "MetadataRegistrationAuthority",
            json!({ "registrationAuthority": "federation", "allowedAttributes": sn }),
        ),
        apereo_policy(
            "MetadataEntityAttributes",
            json!({ "entityAttribute": tag, "entityAttributeValues": ["a"], "allowedAttributes": sn }),
        ),
    ] {
        let categories = "research-and-scholarship code-of-conduct";
        let mut sp = SpFixture::new(policy.clone(), categories, "sn")
            .with_entity_attribute(tag, "a")
            .with_entity_attribute(SUBJECT_ID_REQUEST, "any");
        assert_eq!(sp.value("sn"), "Lovelace", "{policy}");
        sp.is_verified = false;
        assert_eq!(sp.names(), "", "{policy}");
        assert_eq!(sp.rules("sn"), [ReleaseRule::Unverified], "{policy}");
        sp.definition["metadataSignatureLocation"] = Value::Null;
        assert!(
            sp.parse().1.warnings[0]
                .message
                .contains("metadataSignatureLocation")
        );
    }
}

#[test]
fn sp_receives_required_and_requestable_attributes() {
    let requested = "urn:oid:2.5.4.4 urn:mace:dir:attribute-def:givenName displayName? urn:oid:2.16.840.1.113730.3.1.3 cn urn:x";
    let sp = default_sp("code-of-conduct", requested);
    assert_eq!(sp.names(), "givenName sn", "FriendlyName is ignored");
    for (name, rule) in [
        ("sn", ReleaseRule::Required),
        ("displayName", ReleaseRule::NotRequired),
        ("employeeNumber", ReleaseRule::NotRequestable),
        ("cn", ReleaseRule::NoValue),
    ] {
        assert_eq!(sp.rules(name), [rule], "{name}");
    }
    let uncategorized = default_sp("", requested);
    assert_eq!(
        (&*uncategorized.names(), uncategorized.rules("sn")),
        ("", vec![ReleaseRule::NotGranted])
    );
    let policy = json!({ "requestedFrom": [REGISTRAR], "requestable": ["employeeNumber"], "withheld": ["urn:oid:2.5.4.4"] });
    let mut registered_sp = SpFixture::new(castor_policy(policy), "", requested);
    assert_eq!(
        (&*registered_sp.names(), registered_sp.rules("sn")),
        ("employeeNumber givenName", vec![ReleaseRule::Withheld])
    );
    registered_sp.metadata.registrar = Some(format!("{REGISTRAR}other"));
    assert_eq!(registered_sp.names(), "");
}

#[test]
fn sp_receives_only_requested_identifier() {
    for (categories, requested, expected) in [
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
        let names = default_sp(categories, "")
            .with_entity_attribute(SUBJECT_ID_REQUEST, requested)
            .names();
        let ids: Vec<&str> = names
            .split(' ')
            .filter(|name| name.ends_with("-id"))
            .collect();
        assert_eq!(ids.join(" "), expected, "{categories}: {requested}");
    }
    let all = SpFixture::new(castor_policy(json!({ "identifierForAll": true })), "", "");
    assert_eq!(
        all.with_entity_attribute(SUBJECT_ID_REQUEST, "any").names(),
        "pairwise-id"
    );
}

#[test]
fn esi_category_releases_only_student_identifier() {
    let (name, esi) = (
        "schacPersonalUniqueCode",
        "urn:schac:personalUniqueCode:int:esi:example.edu:7",
    );
    let other = "urn:schac:personalUniqueCode:de:library:9";
    let sp = default_sp("european-student-identifier", "")
        .with_attribute(name, &format!("{other} {esi}"));
    assert_eq!((&*sp.names(), &*sp.value(name)), (name, esi));
    assert_eq!(
        sp.with_attribute(name, other).rules(name),
        [ReleaseRule::NoStudentIdentifier]
    );
}

#[test]
fn login_hook_cannot_influence_identifiers() {
    let mut sp = always_releasing(&["subject-id", "pairwise-id", "eduPersonPrincipalName"]);
    sp.user.attributes = UserAttributes::default();
    let without_hook = sp.released();
    for name in ["employeeNumber", "subject-id", "eduPersonPrincipalName"] {
        let value = ["rector@example.edu".to_owned()];
        crate::hook_attributes::add_hook_attribute(&mut sp.user, name, Some(&value));
    }

    let released = sp.released();

    assert_eq!(released.attributes, without_hook.attributes);
    let service = sp.parse().0.unwrap();
    let pseudonyms = service.username.generator().unwrap();
    assert_eq!(pseudonyms.generate(&sp.user, ENTITY_ID), without_hook.user);
}

#[test]
fn identifiers_match_shibboleth() {
    let ids = ["subject-id", "pairwise-id", "eduPersonTargetedID"];
    let mut sp = always_releasing(&ids);
    let computed = [
        "a1d61e69781f8a765f4734f1110ca8f3fbbfe7520bf5786cabb4f7d3d4fb9920@example.edu",
        "G6WBJJP532JQXHCX7NOVYQ33R5DD74FF@example.edu",
        "N6wUpf3ekwucV/tdXEN7j0Y/8KU=",
    ];
    assert_eq!(ids.map(|name| sp.value(name)), computed);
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
        sp.stored_name = Some(stored);
        assert_eq!(
            ids.map(|name| sp.value(name)),
            [computed[0], pairwise, stored]
        );
    }
    sp.settings.subject_id = SubjectIdFormat::Plain;
    assert_eq!(sp.value("subject-id"), "1815@example.edu");
    sp.settings.subject_id_attribute = Some("sn".to_owned());
    assert_eq!(sp.value("subject-id"), "Lovelace@example.edu");
    assert_eq!(
        sp.with_attribute("subject-id", "own@example.edu")
            .value("subject-id"),
        "own@example.edu"
    );
}

#[test]
fn uncomputable_identifier_is_withheld_with_reason() {
    let sp = || always_releasing(&["subject-id", "pairwise-id"]);
    let (mut unscoped, mut unsalted) = (sp(), sp());
    unscoped.settings.scopes.clear();
    unsalted.definition["usernameAttributeProvider"] = Value::Null;
    let malformed = sp()
        .with_attribute("subject-id", "a.b@example.edu")
        .with_attribute("pairwise-id", "a@example.edu b@example.edu");
    for (sp, rule) in [
        (
            sp().with_attribute("employeeNumber", ""),
            ReleaseRule::NoSource,
        ),
        (malformed, ReleaseRule::Malformed),
        (unscoped, ReleaseRule::NoScope),
        (unsalted, ReleaseRule::NoSalt),
    ] {
        assert_eq!(sp.names(), "", "{rule:?}");
        assert_eq!(
            [sp.rules("subject-id"), sp.rules("pairwise-id")],
            [[rule], [rule]]
        );
    }
}

#[test]
fn computes_scoped_values_and_warns_of_foreign_scopes() {
    let names = [
        "eduPersonPrincipalName",
        "eduPersonScopedAffiliation",
        "schacHomeOrganization",
    ];
    let sp = always_releasing(&names);
    assert_eq!(
        names.map(|name| sp.value(name)),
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
        assert_eq!(sp.rules(name), [ReleaseRule::Definition]);
        let foreign = always_releasing(&names).with_attribute(name, value);
        assert_eq!(
            foreign.rules(name),
            [ReleaseRule::Definition, ReleaseRule::ForeignScope]
        );
    }
}

#[test]
fn configured_values_are_added_by_condition() {
    let mut sp = always_releasing(&["eduPersonAssurance"])
        .with_attribute("eduPersonAssurance", "")
        .with_attribute("memberOf", "CN=Checked");
    assert_eq!(sp.names(), "", "nothing is released by default");
    for (level, group) in [
        ("low", None),
        ("medium", Some("cn=checked")),
        ("high", Some("cn=other")),
    ] {
        sp.settings.attribute_values.0.push(AttributeValueRule {
            attribute: "eduPersonAssurance".to_owned(),
            value: format!("https://refeds.org/assurance/IAP/{level}"),
            condition: group.map(|group| ("memberOf".to_owned(), group.to_owned())),
        });
    }
    let values = sp
        .value("eduPersonAssurance")
        .replace("https://refeds.org/", "");
    assert_eq!(values, "assurance/IAP/low assurance/IAP/medium assurance");
}

#[test]
fn ordinary_policies_release_no_computed_attributes() {
    let sp = SpFixture::new(
        json!({ "@class": "ReturnAllAttributeReleasePolicy" }),
        "personalized",
        "cn",
    );
    let released = sp.released();
    assert_eq!(
        (released.attributes, released.decisions),
        (sp.user.attributes.to_vec(), vec![])
    );
}

#[test]
fn apereo_policies_release_their_bundles() {
    let sp_with_policy =
        |class, categories| SpFixture::new(apereo_policy(class, json!({})), categories, "");
    assert_eq!(
        sp_with_policy("AnonymousAccess", "anonymous").names(),
        ANONYMOUS
    );
    assert_eq!(
        sp_with_policy("PseudonymousAccess", "pseudonymous").names(),
        format!("eduPersonAssurance {ANONYMOUS}")
    );
    assert_eq!(
        sp_with_policy("PersonalizedAccess", "personalized")
            .released()
            .attributes
            .len(),
        7
    );
    assert_eq!(
        sp_with_policy("PersonalizedAccess", "anonymous").names(),
        ""
    );
    assert_eq!(
        sp_with_policy("InCommonRS", "research-and-scholarship").names(),
        ""
    );
    let incommon = sp_with_policy("InCommonRS", "").with_entity_attribute(
        ENTITY_CATEGORY,
        "http://id.incommon.org/category/research-and-scholarship",
    );
    assert_eq!(
        incommon.with_attribute("surname", "L").value("surname"),
        "L"
    );
    let listed =
        json!({ "entityIds": ["https://sp\\.example\\.org/.*"], "useUniformResourceName": true });
    let listed = SpFixture::new(apereo_policy("RefedsRS", listed), "", "")
        .with_attribute("mail", "")
        .with_attribute("email", "a@b");
    assert_eq!(listed.value("urn:oid:0.9.2342.19200300.100.1.3"), "a@b");
    let requested = |members| {
        SpFixture::new(
            apereo_policy("MetadataRequestedAttributes", members),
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
}

#[test]
fn chained_policies_report_their_rules() {
    let filter =
        json!({ "@class": "RegisteredServiceRegexAttributeFilter", "pattern": "staff@.*" });
    let policies = chain(&[
        apereo_policy("AnonymousAccess", json!({ "attributeFilter": filter })),
        apereo_policy(
            "MetadataRegistrationAuthority",
            json!({ "registrationAuthority": "elsewhere", "allowedAttributes": ["sn"] }),
        ),
        castor_policy(json!({ "categories": ["code-of-conduct"] })),
    ]);
    let sp = SpFixture::new(policies, "anonymous code-of-conduct", "mail");
    assert_eq!(sp.names(), "eduPersonScopedAffiliation mail");
    assert_eq!(
        sp.rules("eduPersonScopedAffiliation"),
        [ReleaseRule::Category]
    );
    assert_eq!(sp.rules("schacHomeOrganization"), [ReleaseRule::Filtered]);
    let service = sp.parse().0.unwrap();
    let expected = [
        EntityCategory::CodeOfConduct.uris(),
        EntityCategory::Anonymous.uris(),
    ]
    .concat();
    assert_eq!(service.release.categories(), expected);
    let without_metadata = service.release(&sp.user, ENTITY_ID).unwrap();
    assert_eq!(
        (
            without_metadata.attributes,
            without_metadata.decisions[0].rule
        ),
        (vec![], ReleaseRule::NoMetadata)
    );
}

#[test]
fn invalid_policy_is_rejected() {
    for (policy, key) in [
        (
            castor_policy(json!({ "categories": ["research"] })),
            "categories",
        ),
        (castor_policy(json!({ "withhold": ["mail"] })), "withhold"),
        (
            apereo_policy("MetadataRegistrationAuthority", json!({})),
            "registrationAuthority",
        ),
        (
            apereo_policy(
                "AuthnRequestRequesterId",
                json!({ "requesterIdPattern": "(" }),
            ),
            "requesterIdPattern",
        ),
        (
            apereo_policy(
                "MetadataEntityAttributes",
                json!({ "entityAttribute": ENTITY_CATEGORY }),
            ),
            "entityAttributeValues",
        ),
    ] {
        let (service, report) = SpFixture::new(policy, "", "").parse();
        assert!(service.is_none(), "{key}");
        assert_eq!(
            report.errors[0].key,
            format!("attributeReleasePolicy.{key}")
        );
    }
}
