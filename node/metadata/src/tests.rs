//! Metadata in files, as operators change it.

use std::path::Path;

use castor_documents::{Id, Stamp, Version, Versions};
use castor_proto::ids::NodeName;
use castor_saml::keys::Credential;
use castor_saml::metadata::Error;
use castor_saml::signature::sign;
use castor_saml::xml::{Draft, Namespace, Writer};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::*;
use castor_cluster::documents::SERVICE;
use castor_services::definition::Report;
use castor_services::registry::Snapshot;
use castor_util::clock::Clock;

const METADATA: Namespace = Namespace::new("md", "urn:oasis:names:tc:SAML:2.0:metadata");
const WIKI: &str = "https://wiki.example.org/saml";

macro_rules! sample {
    ($name:literal) => {
        include_str!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../saml/testdata/",
            $name
        ))
    };
}

/// The publisher of a federation, and another one.
pub(crate) const SIGNER: (&str, &str) = (sample!("idp.key"), sample!("idp.crt"));
pub(crate) const OTHER_SIGNER: (&str, &str) = (sample!("sp.key"), sample!("sp.crt"));

pub(crate) fn now() -> Timestamp {
    Clock::system().timestamp()
}

/// A definition for the entity ids that a pattern covers.
pub(crate) fn definition(id: i64, covers: &str, place: &str, more: Value) -> Value {
    let mut text = json!({
        "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService",
        "id": id, "name": format!("s{id}"), "evaluationOrder": id, "serviceId": covers, "metadataLocation": place,
    });
    let more = more.as_object().cloned().unwrap_or_default();
    text.as_object_mut().unwrap().extend(more);
    text
}

pub(crate) fn snapshot(definitions: &[Value]) -> Snapshot {
    let read = |text: &Value| {
        let mut report = Report::default();
        RegisteredService::read(&text.to_string(), &mut report)
            .unwrap_or_else(|| panic!("{report:?}"))
    };
    Snapshot::new(definitions.iter().map(read).collect())
}

/// An application whose responses go to `consumer`.
fn write(writer: &mut Writer, id: &str, consumer: &str) {
    writer.element(METADATA, "EntityDescriptor", [("entityID", id)], |entity| {
        write_role(entity, consumer);
    });
}

fn write_role(entity: &mut Writer, consumer: &str) {
    let protocol = [(
        "protocolSupportEnumeration",
        "urn:oasis:names:tc:SAML:2.0:protocol",
    )];
    entity.element(METADATA, "SPSSODescriptor", protocol, |role| {
        let post = "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST";
        let attributes = [("Binding", post), ("Location", consumer), ("index", "0")];
        role.leaf(METADATA, "AssertionConsumerService", attributes, "");
    });
}

/// The metadata of one application.
pub(crate) fn entity(id: &str, consumer: &str, days: i64) -> Draft {
    let until = (now() + SignedDuration::from_hours(24 * days)).to_string();
    let attributes = [("ID", "_1"), ("entityID", id), ("validUntil", &*until)];
    Draft::write(METADATA, "EntityDescriptor", attributes, |entity| {
        write_role(entity, consumer);
    })
}

/// The metadata of several applications, valid for some days.
pub(crate) fn group(ids: &[&str], consumer: &str, days: i64) -> Draft {
    let until = (now() + SignedDuration::from_hours(24 * days)).to_string();
    let attributes = [("ID", "_1"), ("validUntil", &*until)];
    Draft::write(METADATA, "EntitiesDescriptor", attributes, |group| {
        ids.iter().for_each(|id| write(group, id, consumer));
    })
}

pub(crate) fn signed(draft: Draft, (key, certificate): (&str, &str)) -> String {
    let credential = Credential::read(key, certificate).unwrap();
    sign(draft, &credential).unwrap().into_text()
}

fn found(providers: &Providers, services: &Registry, id: &str) -> Result<String, Unknown> {
    let found = providers.find(services, id, now());
    found.map(|found| found.provider.consumers[0].location.clone())
}

fn in_file(path: &Path, more: Value) -> Registry {
    let place = format!("file:{}", path.display());
    Registry::new(snapshot(&[definition(1, "https://.*", &place, more)]))
}

#[test]
fn what_a_replaced_key_signed_no_longer_counts() {
    let folder = tempfile::tempdir().unwrap();
    let [file, certificate] = ["all.xml", "signer.crt"].map(|name| folder.path().join(name));
    let signer = format!("file:{}", certificate.display());
    let services = in_file(&file, json!({ "metadataSignatureLocation": signer }));
    let providers = Providers::default();
    let text = signed(group(&[WIKI], "https://a.example.org/", 5), SIGNER);
    std::fs::write(&file, &text).unwrap();
    providers.refresh(&services, now());
    assert!(
        found(&providers, &services, WIKI).is_err(),
        "no certificate yet"
    );
    std::fs::write(&certificate, SIGNER.1).unwrap();
    providers.refresh(&services, now());
    assert!(found(&providers, &services, WIKI).is_ok());
    // Somebody is just replacing it.
    std::fs::write(&certificate, "").unwrap();
    providers.refresh(&services, now());
    assert!(found(&providers, &services, WIKI).is_ok());
    std::fs::write(&certificate, OTHER_SIGNER.1).unwrap();
    providers.refresh(&services, now());
    assert!(found(&providers, &services, WIKI).is_err());
}

#[test]
fn metadata_is_verified_only_where_the_definition_names_a_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let [file, certificate] = ["all.xml", "signer.crt"].map(|name| folder.path().join(name));
    let text = signed(group(&[WIKI], "https://a.example.org/", 5), SIGNER);
    std::fs::write(&file, text).unwrap();
    std::fs::write(&certificate, SIGNER.1).unwrap();
    let signer = json!({ "metadataSignatureLocation": format!("file:{}", certificate.display()) });
    for (terms, expected) in [(signer, true), (json!({}), false)] {
        let (services, providers) = (in_file(&file, terms), Providers::default());
        let draft = providers.tried(&services.by_id(1).unwrap(), WIKI, now());
        assert_eq!(draft.unwrap().is_verified, expected);
        providers.refresh(&services, now());
        let found = providers.known(&services, WIKI, now());
        assert_eq!(found.unwrap().is_verified, expected);
    }
}

#[test]
fn a_publisher_changes_its_key_while_both_count() {
    let folder = tempfile::tempdir().unwrap();
    let [file, certificate] = ["all.xml", "signer.crt"].map(|name| folder.path().join(name));
    let signer = format!("file:{}", certificate.display());
    let services = in_file(&file, json!({ "metadataSignatureLocation": signer }));
    let providers = Providers::default();
    let both = [SIGNER.1, OTHER_SIGNER.1].concat();
    let (old, new) = ("https://old.example.org/", "https://new.example.org/");
    for (certificates, consumer, key, expected) in [
        (SIGNER.1, old, SIGNER, Ok(old)),
        (&both, old, SIGNER, Ok(old)),
        (&both, new, OTHER_SIGNER, Ok(new)),
        (OTHER_SIGNER.1, new, OTHER_SIGNER, Ok(new)),
        (SIGNER.1, new, OTHER_SIGNER, Err(())),
    ] {
        std::fs::write(&certificate, certificates).unwrap();
        std::fs::write(&file, signed(group(&[WIKI], consumer, 5), key)).unwrap();
        providers.refresh(&services, now());
        let found = found(&providers, &services, WIKI);
        assert_eq!(found.as_deref().map_err(|_| ()), expected);
    }
}

#[test]
fn services_of_a_long_text_are_the_same_as_those_of_a_short_one() {
    let folder = tempfile::tempdir().unwrap();
    let ids: Vec<String> = (0..600)
        .map(|n| format!("https://{n}.example.org/"))
        .collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    let registrar = "<md:Extensions><RegistrationInfo xmlns='urn:oasis:names:tc:SAML:metadata:rpi' \
                     registrationAuthority='https://federation.example.org/'/>\
                     <EntityAttributes xmlns='urn:oasis:names:tc:SAML:metadata:attribute'>\
                     <Attribute xmlns='urn:oasis:names:tc:SAML:2.0:assertion' Name='category'>\
                     <AttributeValue>a</AttributeValue></Attribute></EntityAttributes></md:Extensions>";
    let short = group(&ids, "https://a.example.org/?a&b", 5).into_text();
    let short = short.replacen('>', &format!(">{registrar}"), 1);
    let long = format!("{short}{}", " ".repeat(feed::LONG));
    let [short, long] = [("short.xml", short), ("long.xml", long)].map(|(name, text)| {
        let file = folder.path().join(name);
        std::fs::write(&file, text).unwrap();
        let (services, providers) = (in_file(&file, json!({})), Providers::default());
        providers.refresh(&services, now());
        move |id: &str| providers.known(&services, id, now()).unwrap().provider
    });
    // Some of them share a place in the cache.
    for number in [0, 256, 512, 0, 599, 343] {
        assert_eq!(long(ids[number]), short(ids[number]));
    }
    assert!(long(ids[1]).registrar.is_some());
    assert_eq!(long(ids[1]).entity_attribute("category").count(), 1);
    let first = long(ids[0]);
    assert!(Arc::ptr_eq(&first, &long(ids[0])), "it is read once");
    long(ids[256]);
    assert_eq!(Arc::strong_count(&first), 1, "the cache is bounded");
}

#[test]
fn a_broken_service_of_a_federation_is_a_problem_only_if_a_definition_names_it() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.xml");
    let ids = [WIKI, "https://b.example.org/", "https://c.example.org/"];
    let text = group(&ids, "https://a.example.org/", 5).into_text();
    std::fs::write(&file, text.replacen("HTTP-POST", "HTTP-Artifact", 1)).unwrap();
    let place = format!("file:{}", file.display());
    let of = |covers: &str| {
        definition(
            1,
            covers,
            &place,
            json!({ "metadataMaxValidity": 1_000_000 }),
        )
    };
    let (services, providers) = (Registry::new(snapshot(&[of(".+")])), Providers::default());
    providers.refresh(&services, now());
    assert_eq!(providers.problems(now()), [""; 0]);
    let report = providers.report(now());
    assert_eq!(report.iter().filter(|one| one.problem.is_some()).count(), 1);
    let ended = providers.problems(now() + SignedDuration::from_hours(24 * 6));
    assert!(
        ended.len() == 1 && ended[0].contains("all.xml: the metadata has expired"),
        "{ended:?}"
    );
    let mut own = of(WIKI);
    own["id"] = 2.into();
    own["name"] = "own".into();
    services.replace(snapshot(&[of(".+"), own]));
    providers.refresh(&services, now());
    let problems = providers.problems(now());
    assert!(
        problems.len() == 1 && problems[0].starts_with(WIKI),
        "{problems:?}"
    );
}

#[test]
fn the_bad_file_of_one_federation_closes_no_service_of_another() {
    let folder = tempfile::tempdir().unwrap();
    let files = ["bad.xml", "good.xml"].map(|name| folder.path().join(name));
    std::fs::write(&files[0], "<html>").unwrap();
    std::fs::write(
        &files[1],
        group(&[WIKI], "https://a.example.org/", 5).text(),
    )
    .unwrap();
    let [bad, good] = files.map(|file| format!("file:{}", file.display()));
    let of = |id, covers: &str, place: &str| definition(id, covers, place, json!({}));
    for (definitions, is_served) in [
        (vec![of(1, ".+", &bad), of(2, ".+", &good)], true),
        (vec![of(1, ".+", &format!("{bad},{good}"))], true),
        // Its own definition may have stricter rules than that of the federation.
        (vec![of(1, WIKI, &bad), of(2, ".+", &good)], false),
    ] {
        let (services, providers) = (Registry::new(snapshot(&definitions)), Providers::default());
        providers.refresh(&services, now());
        assert_eq!(
            found(&providers, &services, WIKI).is_ok(),
            is_served,
            "{definitions:?}"
        );
        let other = found(&providers, &services, "https://other.example.org/").unwrap_err();
        assert_eq!(other.to_string().contains("bad.xml"), is_served, "{other}");
    }
}

#[test]
fn the_list_names_a_service_whose_key_cannot_be_used() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.xml");
    let certificate = Credential::read(SIGNER.0, SIGNER.1)
        .unwrap()
        .certificate()
        .base64();
    for (cipher, is_optional, padding, expected) in [
        ("aes128-cbc", true, 0, ""),
        ("tripledes-cbc", true, 0, "assertions are sent unencrypted"),
        (
            "tripledes-cbc",
            true,
            feed::LONG,
            "assertions are sent unencrypted",
        ),
        ("tripledes-cbc", false, 0, "no assertion is sent"),
    ] {
        let key = format!(
            "<md:KeyDescriptor><KeyInfo xmlns='http://www.w3.org/2000/09/xmldsig#'><X509Data>\
             <X509Certificate>{certificate}</X509Certificate></X509Data></KeyInfo>\
             <md:EncryptionMethod Algorithm='http://www.w3.org/2001/04/xmlenc#{cipher}'/>\
             </md:KeyDescriptor></md:SPSSODescriptor>"
        );
        let text = group(&[WIKI], "https://a.example.org/", 500).into_text();
        let text = text.replace("</md:SPSSODescriptor>", &key) + &" ".repeat(padding);
        std::fs::write(&file, text).unwrap();
        let terms = json!({ "encryptAssertions": true, "encryptionOptional": is_optional });
        let providers = Providers::default();
        providers.refresh(&in_file(&file, terms), now());
        let warning = providers
            .report(now())
            .remove(0)
            .warning
            .flatten()
            .unwrap_or_default();
        assert!(warning.starts_with(expected), "{warning}");
        assert_eq!(warning.is_empty(), expected.is_empty(), "{warning}");
    }
}

#[test]
fn long_texts_are_read_at_low_priority() {
    let nice = || rustix::process::getpriority_process(None).unwrap();
    let own = nice();
    assert_eq!(feed::after_requests(feed::LONG, nice), own.max(10));
    assert_eq!((feed::after_requests(1_000, nice), nice()), (own, own));
}

#[test]
fn a_corrected_definition_finds_its_application() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.xml");
    std::fs::write(&file, group(&[WIKI], "https://a.example.org/", 5).text()).unwrap();
    let place = format!("file:{}", file.display());
    let of = |covers: &str| snapshot(&[definition(1, covers, &place, json!({}))]);
    let services = Registry::new(of("https://wikki.example.org/saml"));
    let providers = Providers::default();
    providers.refresh(&services, now());
    assert_eq!(found(&providers, &services, WIKI), Err(Unknown::Definition));
    services.replace(of(WIKI));
    providers.refresh(&services, now());
    assert!(found(&providers, &services, WIKI).is_ok());
}

#[test]
fn an_entity_id_in_two_files_is_refused_alone() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, ids: &[&str]| {
        let text = group(ids, &format!("https://{name}.example.org/"), 5);
        std::fs::write(folder.path().join(name).with_extension("xml"), text.text()).unwrap();
    };
    let other = "https://other.example.org/";
    write("a", &[WIKI, other]);
    write("b", &[WIKI]);
    let services = in_file(folder.path(), json!({}));
    let providers = Providers::default();
    providers.refresh(&services, now());
    let refused = found(&providers, &services, WIKI);
    assert_eq!(refused, Err(Unknown::Metadata(Error::Repeated.to_string())));
    assert!(found(&providers, &services, other).is_ok());
    std::fs::remove_file(folder.path().join("b.xml")).unwrap();
    providers.refresh(&services, now());
    assert_eq!(
        found(&providers, &services, WIKI).as_deref(),
        Ok("https://a.example.org/")
    );
}

#[test]
fn of_two_definitions_from_a_divided_cluster_the_older_counts() {
    let folder = tempfile::tempdir().unwrap();
    let mut versions = Versions::new(|_| 50);
    // The newer one would be the first by its id and its name.
    let definitions = [(9, 1000, "older"), (7, 2000, "newer")].map(|(id, ms, name)| {
        let file = folder.path().join(name);
        let consumer = format!("https://{name}.example.org/");
        std::fs::write(&file, entity(WIKI, &consumer, 5).text()).unwrap();
        let more = json!({ "name": name, "evaluationOrder": 0 });
        let definition = definition(id, WIKI, &format!("file:{}", file.display()), more);
        let stamp = Stamp {
            epoch: 0,
            ms,
            counter: 0,
            node: NodeName::parse(name).unwrap(),
        };
        let (place, text) = (Id::new(SERVICE, id.to_string()), definition.to_string());
        versions.join(Version::new(place, stamp, None, "jane", Some(text)).unwrap());
        definition
    });
    let services = Registry::new(snapshot(&definitions));
    let providers = Providers::default();
    providers.refresh(&services, now());
    let twins = Twins::find(&services.snapshot(), &versions);
    providers.0.twins.store(Arc::new(twins));
    assert_eq!(
        found(&providers, &services, WIKI).as_deref(),
        Ok("https://older.example.org/")
    );
    let report = providers.report(now());
    let mut problems = report.iter().filter_map(|one| one.problem.as_deref());
    let says = problems.next().unwrap();
    assert!(
        says.contains("the oldest, older (definition 9), is used: delete newer (definition 7)"),
        "{says}"
    );
}

#[test]
fn metadata_in_a_definition_is_served_after_its_end_with_a_warning() {
    let text = format!(
        "<EntityDescriptor xmlns='urn:oasis:names:tc:SAML:2.0:metadata' entityID='{WIKI}' validUntil='2026-12-22T00:00:00Z'>\
         <SPSSODescriptor protocolSupportEnumeration='urn:oasis:names:tc:SAML:2.0:protocol'><AssertionConsumerService \
         index='0' Binding='urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST' Location='https://wiki.edu/acs'/>\
         </SPSSODescriptor></EntityDescriptor>"
    );
    let mut definition = definition(7, WIKI, "", json!({ "metadata": text }));
    definition
        .as_object_mut()
        .unwrap()
        .remove("metadataLocation");
    let services = Registry::new(snapshot(&[definition]));
    let [now, later] =
        ["2026-12-21T00:00:00Z", "2026-12-23T00:00:00Z"].map(|time| time.parse().unwrap());
    let providers = Providers::default();
    providers.refresh(&services, now);
    assert!(providers.find(&services, WIKI, now).is_ok());
    let report = providers.report(now);
    assert_eq!(
        (&report[0].source, &report[0].definitions),
        (&Some("uploaded".to_owned()), &Some(vec![7]))
    );
    let warning = report[0].warning.clone().flatten().unwrap();
    assert!(warning.contains("ends on 2026-12-22"), "{warning}");
    for providers in [&providers, &Providers::default()] {
        providers.refresh(&services, later);
        let found = providers.find(&services, WIKI, later);
        assert!(found.is_ok(), "{found:?}");
        let report = providers.report(later);
        assert_eq!(report[0].entity_id.as_deref(), Some(WIKI));
        assert_eq!(report[0].problem, None);
        let warning = report[0].warning.clone().flatten().unwrap();
        assert!(warning.contains("ended on 2026-12-22"), "{warning}");
    }
}

#[test]
fn a_trial_notices_metadata_that_no_sign_in_can_use() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("sp.xml");
    let place = format!("file:{}", file.display());
    let services = Registry::new(snapshot(&[definition(1, WIKI, &place, json!({}))]));
    let service = services.service_provider(WIKI, &[]).unwrap();
    let says = |text: Option<&str>| {
        text.iter()
            .for_each(|text| std::fs::write(&file, text).unwrap());
        problem(&service, WIKI, now()).unwrap_or_default()
    };
    assert!(says(None).contains("No such file"));
    let consumer = "https://wiki.example.org/acs";
    for (id, days, part) in [
        (WIKI, -1, ""),
        (
            "https://other.example.org",
            1,
            "does not have this entity id",
        ),
        (WIKI, 1, ""),
    ] {
        let problem = says(Some(entity(id, consumer, days).text()));
        let providers = Providers::default();
        providers.refresh(&services, now());
        let report = providers.report(now());
        let told = report[0].problem.as_deref().unwrap_or_default();
        assert_eq!(told, problem, "the list says the same");
        assert!(problem.contains(part), "{part}: {problem}");
        assert_eq!(part.is_empty(), problem.is_empty(), "{problem}");
    }
}
