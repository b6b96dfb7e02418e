//! Tests for local metadata and changes to it.

use std::path::Path;

use castor_documents::{DocumentId, DocumentVersion, VersionSet, VersionStamp};
use castor_proto::ids::NodeName;
use castor_proto::time::WallMs;
use castor_saml::keys::SamlCredential;
use castor_saml::metadata::MetadataError;
use castor_saml::signature::sign;
use castor_saml::xml::{CanonicalXml, Namespace, XmlWriter};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::*;
use castor_cluster::documents::SERVICE;
use castor_cluster::testing::{TestCluster, TestClusterNode};
use castor_config::{Config, LiveConfig};
use castor_ops::metrics::Metrics;
use castor_outbound::{OutboundClient, OutboundMetrics, OutboundTrust};
use castor_services::definition::DefinitionReport;
use castor_services::registry::RegistrySnapshot;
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

/// The key and certificate of a federation's publisher.
pub(crate) const SIGNER: (&str, &str) = (sample!("idp.key"), sample!("idp.crt"));
pub(crate) const OTHER_SIGNER: (&str, &str) = (sample!("sp.key"), sample!("sp.crt"));

pub(crate) fn now() -> Timestamp {
    Clock::system().timestamp()
}

/// Builds a service definition for the entity ids that match a pattern.
pub(crate) fn definition(id: i64, pattern: &str, location: &str, extra: Value) -> Value {
    let mut document = json!({
        "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService",
        "id": id, "name": format!("s{id}"), "evaluationOrder": id, "serviceId": pattern, "metadataLocation": location,
    });
    let extra = extra.as_object().cloned().unwrap_or_default();
    document.as_object_mut().unwrap().extend(extra);
    document
}

pub(crate) fn snapshot(definitions: &[Value]) -> RegistrySnapshot {
    let parse = |document: &Value| {
        let mut report = DefinitionReport::default();
        RegisteredService::parse(&document.to_string(), &mut report)
            .unwrap_or_else(|| panic!("{report:?}"))
    };
    RegistrySnapshot::new(definitions.iter().map(parse).collect())
}

fn write_sp(writer: &mut XmlWriter, id: &str, acs: &str) {
    writer.element(METADATA, "EntityDescriptor", [("entityID", id)], |entity| {
        write_role(entity, acs);
    });
}

fn write_role(entity: &mut XmlWriter, acs: &str) {
    let protocol = [(
        "protocolSupportEnumeration",
        "urn:oasis:names:tc:SAML:2.0:protocol",
    )];
    entity.element(METADATA, "SPSSODescriptor", protocol, |role| {
        let post = "urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST";
        let attributes = [("Binding", post), ("Location", acs), ("index", "0")];
        role.leaf(METADATA, "AssertionConsumerService", attributes, "");
    });
}

/// Builds the metadata of one SP, valid for `days`.
pub(crate) fn sp_metadata(id: &str, acs: &str, days: i64) -> CanonicalXml {
    let until = (now() + SignedDuration::from_hours(24 * days)).to_string();
    let attributes = [("ID", "_1"), ("entityID", id), ("validUntil", &*until)];
    CanonicalXml::write(METADATA, "EntityDescriptor", attributes, |entity| {
        write_role(entity, acs);
    })
}

/// Builds the metadata of several SPs, valid for `days`.
pub(crate) fn federation_metadata(ids: &[&str], acs: &str, days: i64) -> CanonicalXml {
    let until = (now() + SignedDuration::from_hours(24 * days)).to_string();
    let attributes = [("ID", "_1"), ("validUntil", &*until)];
    CanonicalXml::write(METADATA, "EntitiesDescriptor", attributes, |group| {
        ids.iter().for_each(|id| write_sp(group, id, acs));
    })
}

pub(crate) fn sign_metadata(xml: CanonicalXml, (key, certificate): (&str, &str)) -> String {
    let credential = SamlCredential::from_pem(key, certificate).unwrap();
    sign(xml, &credential).unwrap().into_text()
}

/// Builds a resolver on `node`. `ca_file` has the CAs to trust.
pub(crate) fn build_resolver(
    node: &TestClusterNode,
    config: Config,
    ca_file: Option<&Path>,
) -> MetadataResolver {
    let metrics = Metrics::new(1).unwrap();
    let outbound = OutboundClient::new(
        LiveConfig::new(config),
        OutboundTrust::load(ca_file).unwrap(),
        OutboundMetrics::register(metrics.registry()).unwrap(),
    );

    MetadataResolver::new(MetadataFetcher {
        outbound,
        documents: node.documents.clone(),
        peers: node.queries.clone(),
        node: node.cluster.handle().node().clone(),
        fetches: metrics.saml_metadata_fetches,
    })
}

/// A cluster of one node that has no documents yet.
struct SingleNode {
    node: TestClusterNode,
    _folder: tempfile::TempDir,
}

impl SingleNode {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self {
            node: TestCluster::new("test", 1).start("n1", folder.path()).await,
            _folder: folder,
        }
    }

    fn new_resolver(&self) -> MetadataResolver {
        build_resolver(&self.node, Config::defaults().unwrap(), None)
    }
}

fn acs_url(
    resolver: &MetadataResolver,
    services: &ServiceRegistry,
    id: &str,
) -> Result<String, SpLookupError> {
    let sp = resolver.resolve_fresh(services, id, now());
    sp.map(|sp| sp.metadata.consumers[0].location.clone())
}

fn registry_for_file(path: &Path, extra: Value) -> ServiceRegistry {
    let location = format!("file:{}", path.display());
    ServiceRegistry::new(snapshot(&[definition(1, "https://.*", &location, extra)]))
}

#[tokio::test]
async fn replacing_signer_invalidates_metadata() {
    let node = SingleNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let [file, certificate] = ["all.xml", "signer.crt"].map(|name| folder.path().join(name));
    let signer = format!("file:{}", certificate.display());
    let services = registry_for_file(&file, json!({ "metadataSignatureLocation": signer }));
    let resolver = node.new_resolver();
    let text = sign_metadata(
        federation_metadata(&[WIKI], "https://a.example.org/", 5),
        SIGNER,
    );
    std::fs::write(&file, &text).unwrap();
    resolver.refresh(&services, now());
    assert!(
        acs_url(&resolver, &services, WIKI).is_err(),
        "metadata is not trusted until the certificate file exists"
    );
    std::fs::write(&certificate, SIGNER.1).unwrap();
    resolver.refresh(&services, now());
    assert!(acs_url(&resolver, &services, WIKI).is_ok());
    // The certificate file is briefly empty while it is replaced.
    std::fs::write(&certificate, "").unwrap();
    resolver.refresh(&services, now());
    assert!(acs_url(&resolver, &services, WIKI).is_ok());
    std::fs::write(&certificate, OTHER_SIGNER.1).unwrap();
    resolver.refresh(&services, now());
    assert!(acs_url(&resolver, &services, WIKI).is_err());
}

#[tokio::test]
async fn metadata_is_verified_only_with_configured_certificate() {
    let node = SingleNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let [file, certificate] = ["all.xml", "signer.crt"].map(|name| folder.path().join(name));
    let text = sign_metadata(
        federation_metadata(&[WIKI], "https://a.example.org/", 5),
        SIGNER,
    );
    std::fs::write(&file, text).unwrap();
    std::fs::write(&certificate, SIGNER.1).unwrap();
    let signer = json!({ "metadataSignatureLocation": format!("file:{}", certificate.display()) });
    for (settings, expected) in [(signer, true), (json!({}), false)] {
        let services = registry_for_file(&file, settings);
        let resolver = node.new_resolver();
        let draft = resolver.resolve_draft(&services.by_id(1).unwrap(), WIKI, now());
        assert_eq!(draft.unwrap().is_verified, expected);
        resolver.refresh(&services, now());
        let result = resolver.resolve(&services, WIKI, now());
        assert_eq!(result.unwrap().is_verified, expected);
    }
}

#[tokio::test]
async fn key_rotation_with_overlap() {
    let node = SingleNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let [file, certificate] = ["all.xml", "signer.crt"].map(|name| folder.path().join(name));
    let signer = format!("file:{}", certificate.display());
    let services = registry_for_file(&file, json!({ "metadataSignatureLocation": signer }));
    let resolver = node.new_resolver();
    let both = [SIGNER.1, OTHER_SIGNER.1].concat();
    let (old, new) = ("https://old.example.org/", "https://new.example.org/");
    for (certificates, acs, key, expected) in [
        (SIGNER.1, old, SIGNER, Ok(old)),
        (&both, old, SIGNER, Ok(old)),
        (&both, new, OTHER_SIGNER, Ok(new)),
        (OTHER_SIGNER.1, new, OTHER_SIGNER, Ok(new)),
        (SIGNER.1, new, OTHER_SIGNER, Err(())),
    ] {
        std::fs::write(&certificate, certificates).unwrap();
        std::fs::write(
            &file,
            sign_metadata(federation_metadata(&[WIKI], acs, 5), key),
        )
        .unwrap();
        resolver.refresh(&services, now());
        let result = acs_url(&resolver, &services, WIKI);
        assert_eq!(result.as_deref().map_err(|_| ()), expected);
    }
}

#[tokio::test]
async fn compressed_sps_equal_uncompressed_ones() {
    let node = SingleNode::start().await;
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
    let small = federation_metadata(&ids, "https://a.example.org/?a&b", 5).into_text();
    let small = small.replacen('>', &format!(">{registrar}"), 1);
    let large = format!("{small}{}", " ".repeat(feed::LARGE_METADATA_BYTES));
    let [small, large] = [("short.xml", small), ("long.xml", large)].map(|(name, text)| {
        let file = folder.path().join(name);
        std::fs::write(&file, text).unwrap();
        let services = registry_for_file(&file, json!({}));
        let resolver = node.new_resolver();
        resolver.refresh(&services, now());
        move |id: &str| resolver.resolve(&services, id, now()).unwrap().metadata
    });
    // Some of these share a cache slot.
    for number in [0, 256, 512, 0, 599, 343] {
        assert_eq!(large(ids[number]), small(ids[number]));
    }
    assert!(large(ids[1]).registrar.is_some());
    assert_eq!(large(ids[1]).entity_attribute("category").count(), 1);
    let first = large(ids[0]);
    assert!(
        Arc::ptr_eq(&first, &large(ids[0])),
        "the entity is parsed only once"
    );
    large(ids[256]);
    assert_eq!(Arc::strong_count(&first), 1, "the cache is bounded");
}

#[tokio::test]
async fn invalid_federation_sp_is_a_problem_only_with_own_definition() {
    let node = SingleNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.xml");
    let ids = [WIKI, "https://b.example.org/", "https://c.example.org/"];
    let text = federation_metadata(&ids, "https://a.example.org/", 5).into_text();
    std::fs::write(&file, text.replacen("HTTP-POST", "HTTP-Artifact", 1)).unwrap();
    let location = format!("file:{}", file.display());
    let define = |pattern: &str| {
        definition(
            1,
            pattern,
            &location,
            json!({ "metadataMaxValidity": 1_000_000 }),
        )
    };
    let services = ServiceRegistry::new(snapshot(&[define(".+")]));
    let resolver = node.new_resolver();
    resolver.refresh(&services, now());
    assert_eq!(resolver.problems(now()), [""; 0]);
    let report = resolver.report(now());
    assert_eq!(report.iter().filter(|row| row.problem.is_some()).count(), 1);
    let expired = resolver.problems(now() + SignedDuration::from_hours(24 * 6));
    assert!(
        expired.len() == 1 && expired[0].contains("all.xml: the metadata has expired"),
        "{expired:?}"
    );
    let mut dedicated = define(WIKI);
    dedicated["id"] = 2.into();
    dedicated["name"] = "own".into();
    services.replace(snapshot(&[define(".+"), dedicated]));
    resolver.refresh(&services, now());
    let problems = resolver.problems(now());
    assert!(
        problems.len() == 1 && problems[0].starts_with(WIKI),
        "{problems:?}"
    );
}

#[tokio::test]
async fn bad_federation_file_does_not_block_other_federations() {
    let node = SingleNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let files = ["bad.xml", "good.xml"].map(|name| folder.path().join(name));
    std::fs::write(&files[0], "<html>").unwrap();
    std::fs::write(
        &files[1],
        federation_metadata(&[WIKI], "https://a.example.org/", 5).text(),
    )
    .unwrap();
    let [bad, good] = files.map(|file| format!("file:{}", file.display()));
    let define = |id, pattern: &str, location: &str| definition(id, pattern, location, json!({}));
    for (definitions, resolves) in [
        (vec![define(1, ".+", &bad), define(2, ".+", &good)], true),
        (vec![define(1, ".+", &format!("{bad},{good}"))], true),
        // The SP's own definition may be stricter than the federation's.
        (vec![define(1, WIKI, &bad), define(2, ".+", &good)], false),
    ] {
        let services = ServiceRegistry::new(snapshot(&definitions));
        let resolver = node.new_resolver();
        resolver.refresh(&services, now());
        assert_eq!(
            acs_url(&resolver, &services, WIKI).is_ok(),
            resolves,
            "{definitions:?}"
        );
        let other = acs_url(&resolver, &services, "https://other.example.org/").unwrap_err();
        assert_eq!(other.to_string().contains("bad.xml"), resolves, "{other}");
    }
}

#[tokio::test]
async fn report_warns_about_unusable_encryption_key() {
    let node = SingleNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.xml");
    let certificate = SamlCredential::from_pem(SIGNER.0, SIGNER.1)
        .unwrap()
        .certificate()
        .to_base64();
    for (cipher, is_optional, padding, expected) in [
        ("aes128-cbc", true, 0, ""),
        ("tripledes-cbc", true, 0, "assertions are sent unencrypted"),
        (
            "tripledes-cbc",
            true,
            feed::LARGE_METADATA_BYTES,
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
        let text = federation_metadata(&[WIKI], "https://a.example.org/", 500).into_text();
        let text = text.replace("</md:SPSSODescriptor>", &key) + &" ".repeat(padding);
        std::fs::write(&file, text).unwrap();
        let settings = json!({ "encryptAssertions": true, "encryptionOptional": is_optional });
        let resolver = node.new_resolver();
        resolver.refresh(&registry_for_file(&file, settings), now());
        let warning = resolver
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
fn large_metadata_is_parsed_at_low_priority() {
    let nice = || rustix::process::getpriority_process(None).unwrap();
    let base = nice();
    assert_eq!(
        feed::run_deprioritized(feed::LARGE_METADATA_BYTES, nice),
        base.max(10)
    );
    assert_eq!((feed::run_deprioritized(1_000, nice), nice()), (base, base));
}

#[tokio::test]
async fn corrected_definition_resolves_its_sp() {
    let node = SingleNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.xml");
    std::fs::write(
        &file,
        federation_metadata(&[WIKI], "https://a.example.org/", 5).text(),
    )
    .unwrap();
    let location = format!("file:{}", file.display());
    let define = |pattern: &str| snapshot(&[definition(1, pattern, &location, json!({}))]);
    let services = ServiceRegistry::new(define("https://wikki.example.org/saml"));
    let resolver = node.new_resolver();
    resolver.refresh(&services, now());
    assert_eq!(
        acs_url(&resolver, &services, WIKI),
        Err(SpLookupError::NoDefinition)
    );
    services.replace(define(WIKI));
    resolver.refresh(&services, now());
    assert!(acs_url(&resolver, &services, WIKI).is_ok());
}

#[tokio::test]
async fn duplicate_id_across_files_does_not_affect_others() {
    let node = SingleNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, ids: &[&str]| {
        let text = federation_metadata(ids, &format!("https://{name}.example.org/"), 5);
        std::fs::write(folder.path().join(name).with_extension("xml"), text.text()).unwrap();
    };
    let other = "https://other.example.org/";
    write("a", &[WIKI, other]);
    write("b", &[WIKI]);
    let services = registry_for_file(folder.path(), json!({}));
    let resolver = node.new_resolver();
    resolver.refresh(&services, now());
    let result = acs_url(&resolver, &services, WIKI);
    assert_eq!(
        result,
        Err(SpLookupError::InvalidMetadata(
            MetadataError::DuplicateEntity.to_string()
        ))
    );
    assert!(acs_url(&resolver, &services, other).is_ok());
    std::fs::remove_file(folder.path().join("b.xml")).unwrap();
    resolver.refresh(&services, now());
    assert_eq!(
        acs_url(&resolver, &services, WIKI).as_deref(),
        Ok("https://a.example.org/")
    );
}

#[tokio::test]
async fn oldest_duplicate_definition_takes_precedence() {
    let node = SingleNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let mut versions = VersionSet::new(|_| 50);
    // The newer definition would sort first by both id and name.
    let definitions = [(9, 1000, "older"), (7, 2000, "newer")].map(|(id, ms, name)| {
        let file = folder.path().join(name);
        let acs = format!("https://{name}.example.org/");
        std::fs::write(&file, sp_metadata(WIKI, &acs, 5).text()).unwrap();
        let extra = json!({ "name": name, "evaluationOrder": 0 });
        let definition = definition(id, WIKI, &format!("file:{}", file.display()), extra);
        let stamp = VersionStamp {
            epoch: 0,
            ms: WallMs::from_millis(ms),
            counter: 0,
            node: NodeName::parse(name).unwrap(),
        };
        let (key, text) = (
            DocumentId::new(SERVICE, id.to_string()),
            definition.to_string(),
        );
        versions.join(DocumentVersion::new(key, stamp, None, "jane", Some(text)).unwrap());
        definition
    });
    let services = ServiceRegistry::new(snapshot(&definitions));
    let resolver = node.new_resolver();
    resolver.refresh(&services, now());
    let duplicates = DuplicateDefinitions::find(&services.snapshot(), &versions);
    resolver.0.duplicates.store(Arc::new(duplicates));
    assert_eq!(
        acs_url(&resolver, &services, WIKI).as_deref(),
        Ok("https://older.example.org/")
    );
    let report = resolver.report(now());
    let mut problems = report.iter().filter_map(|row| row.problem.as_deref());
    let message = problems.next().unwrap();
    assert!(
        message.contains("the oldest, older (definition 9), is used: delete newer (definition 7)"),
        "{message}"
    );
}

#[tokio::test]
async fn expired_embedded_metadata_is_used_with_warning() {
    let node = SingleNode::start().await;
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
    let services = ServiceRegistry::new(snapshot(&[definition]));
    let [now, later] =
        ["2026-12-21T00:00:00Z", "2026-12-23T00:00:00Z"].map(|time| time.parse().unwrap());
    let resolver = node.new_resolver();
    resolver.refresh(&services, now);
    assert!(resolver.resolve_fresh(&services, WIKI, now).is_ok());
    let report = resolver.report(now);
    assert_eq!(
        (&report[0].source, &report[0].definitions),
        (&Some("uploaded".to_owned()), &Some(vec![7]))
    );
    let warning = report[0].warning.clone().flatten().unwrap();
    assert!(warning.contains("ends on 2026-12-22"), "{warning}");
    for resolver in [&resolver, &node.new_resolver()] {
        resolver.refresh(&services, later);
        let result = resolver.resolve_fresh(&services, WIKI, later);
        assert!(result.is_ok(), "{result:?}");
        let report = resolver.report(later);
        assert_eq!(report[0].entity_id.as_deref(), Some(WIKI));
        assert_eq!(report[0].problem, None);
        let warning = report[0].warning.clone().flatten().unwrap();
        assert!(warning.contains("ended on 2026-12-22"), "{warning}");
    }
}

#[tokio::test]
async fn check_metadata_agrees_with_report() {
    let node = SingleNode::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("sp.xml");
    let location = format!("file:{}", file.display());
    let services = ServiceRegistry::new(snapshot(&[definition(1, WIKI, &location, json!({}))]));
    let service = services.service_provider(WIKI, &[]).unwrap();
    let check = |text: Option<&str>| {
        text.iter()
            .for_each(|text| std::fs::write(&file, text).unwrap());
        check_metadata(&service, WIKI, now()).unwrap_or_default()
    };
    assert!(check(None).contains("No such file"));
    let acs = "https://wiki.example.org/acs";
    for (id, days, expected) in [
        (WIKI, -1, ""),
        (
            "https://other.example.org",
            1,
            "does not have this entity id",
        ),
        (WIKI, 1, ""),
    ] {
        let problem = check(Some(sp_metadata(id, acs, days).text()));
        let resolver = node.new_resolver();
        resolver.refresh(&services, now());
        let report = resolver.report(now());
        let reported = report[0].problem.as_deref().unwrap_or_default();
        assert_eq!(reported, problem, "the report shows the same problem");
        assert!(problem.contains(expected), "{expected}: {problem}");
        assert_eq!(expected.is_empty(), problem.is_empty(), "{problem}");
    }
}
