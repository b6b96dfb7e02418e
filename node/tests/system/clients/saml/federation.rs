//! Runs the attribute release tests that the SWAMID federation offers to IdPs, as SPs in signed
//! metadata.
//!
//! One Shibboleth SP with Debian's attribute map and policy plays all of them. The attributes that
//! it accepts are compared with those that SWAMID expects. Their number is also compared with
//! Castor's audit event, because the SP drops unknown attributes.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use castor_authn::password::{DEFAULT_COST, hash};
use castor_saml::binding::POST;
use castor_saml::keys::{Certificate, SamlCredential};
use castor_saml::namespace::{ASSERTION, PROTOCOL, SIGNATURE};
use castor_saml::signature::sign;
use castor_saml::xml::{CanonicalXml, Namespace, XmlWriter};
use castor_util::clock::Rng;
use serde_json::{Value, json};

use super::TIMEOUT;
use super::service_providers::{run, start_apache, start_shibd, write_files};
use crate::support::demo::DemoCluster;
use crate::support::program::{ExternalProcess, client_file, free_ports};
use crate::support::visitor::Visitor;
use crate::support::wait;

const MD: Namespace = Namespace::new("md", "urn:oasis:names:tc:SAML:2.0:metadata");
const RPI: Namespace = Namespace::new("mdrpi", "urn:oasis:names:tc:SAML:metadata:rpi");
const ATTR: Namespace = Namespace::new("mdattr", "urn:oasis:names:tc:SAML:metadata:attribute");

const HOME_REGISTRAR: &str = "https://home.example.org/";
const FOREIGN_REGISTRAR: &str = "https://abroad.example.org/";
const COCO_1: &str = "http://www.geant.net/uri/dataprotection-code-of-conduct/v1";
const COCO_2: &str = "https://refeds.org/category/code-of-conduct/v2";
const RESEARCH: &str = "http://refeds.org/category/research-and-scholarship";

/// Attributes, by their ids in Debian's attribute map.
const PART_1: &str = "eppn eduPersonOrcid schacDateOfBirth displayName cn givenName sn assurance affiliation \
                      unscoped-affiliation schacHomeOrganizationType norEduPersonNIN personalIdentityNumber";
const PART_2: &str =
    "eppn mail displayName cn givenName sn o norEduOrgAcronym c co schacHomeOrganization";
const PART_3: &str = "eppn displayName cn givenName schacDateOfBirth sn mail";
const CIVIC_NUMBERS: &str = "norEduPersonNIN personalIdentityNumber";

/// The attributes that Debian's map lacks, with their OIDs.
const EXTRA_ATTRIBUTES: [(&str, &str); 8] = [
    ("eduPersonOrcid", "1.3.6.1.4.1.5923.1.1.1.16"),
    ("schacDateOfBirth", "1.3.6.1.4.1.25178.1.2.3"),
    ("norEduPersonNIN", "1.3.6.1.4.1.2428.90.1.5"),
    ("norEduOrgAcronym", "1.3.6.1.4.1.2428.90.1.6"),
    ("personalIdentityNumber", "1.2.752.29.4.13"),
    ("c", "2.5.4.6"),
    ("co", "0.9.2342.19200300.100.1.43"),
    ("eduPersonUniqueId", "1.3.6.1.4.1.5923.1.1.1.13"),
];

const PASSWORD: &str = "a password for the test";
const USER_ATTRIBUTES: &str = r#"
displayName = "Ada Test"
cn = "Ada Test"
givenName = "Ada"
sn = "Test"
mail = "ada@example.edu"
uid = "ada"
employeeNumber = "1815"
memberOf = ["cn=checked,dc=example"]
eduPersonAffiliation = ["member", "student", "guest"]
eduPersonEntitlement = "urn:example:private"
eduPersonOrcid = "https://orcid.org/0000-0000-0000-0000"
schacDateOfBirth = "20000101"
norEduPersonNIN = "200001010000"
personalIdentityNumber = "200001010000"
schacPersonalUniqueCode = ["urn:schac:personalUniqueCode:int:esi:example.edu:7", "urn:schac:personalUniqueCode:se:card:9"]
"#;
const VALUES: &str = r#"["o=Example University", "c=SE", "co=Sweden", "norEduOrgAcronym=EU",
    "schacHomeOrganizationType=urn:schac:homeOrganizationType:eu:higherEducationInstitution",
    "eduPersonAssurance=https://refeds.org/assurance/ID/unique",
    "eduPersonAssurance=https://refeds.org/assurance/IAP/medium if memberOf=cn=checked,dc=example"]"#;

struct FederationSp {
    name: &'static str,
    registrar: &'static str,
    categories: Vec<String>,
    /// Its `subject-id:req`.
    identifier: Option<&'static str>,
    required: String,
    expected: String,
}

/// Returns SWAMID's twelve SPs, its test of the European Student Identifier, and one SP that is not
/// in the signed metadata.
fn services() -> Vec<FederationSp> {
    let service = |name, categories: &[&str], required: &str, expected: &str| FederationSp {
        name,
        registrar: HOME_REGISTRAR,
        categories: categories
            .iter()
            .map(|category| (*category).to_owned())
            .collect(),
        identifier: None,
        required: required.to_owned(),
        expected: expected.to_owned(),
    };
    let access = |name, expected: &str| {
        let category = format!("https://refeds.org/category/{name}");
        service(
            name,
            &[&category],
            "",
            &format!("affiliation schacHomeOrganization {expected}"),
        )
    };
    let coco = |name, category, set| service(name, &[category], set, set);
    let abroad = |name, category| FederationSp {
        registrar: FOREIGN_REGISTRAR,
        ..service(
            name,
            &[category],
            &format!("{PART_3} {CIVIC_NUMBERS}"),
            PART_3,
        )
    };
    let with_subject_id = |requirement, identifier, service: FederationSp| FederationSp {
        identifier: Some(requirement),
        expected: format!("{} {identifier}", service.expected),
        ..service
    };
    let esi = "https://myacademicid.org/entity-categories/esi";
    vec![
        coco("assurance", COCO_1, "eppn assurance"),
        service("noec", &[], "eppn mail", ""),
        access("anonymous", ""),
        access("pseudonymous", "pairwise-id assurance"),
        access(
            "personalized",
            "subject-id displayName givenName sn mail assurance",
        ),
        with_subject_id(
            "pairwise-id",
            "pairwise-id",
            coco("cocov2-1", COCO_2, PART_1),
        ),
        with_subject_id("subject-id", "subject-id", coco("cocov2-2", COCO_2, PART_2)),
        with_subject_id("any", "pairwise-id", abroad("cocov2-3", COCO_2)),
        coco("cocov1-1", COCO_1, PART_1),
        coco("cocov1-2", COCO_1, PART_2),
        abroad("cocov1-3", COCO_1),
        service(
            "rands",
            &[RESEARCH],
            "",
            "eppn mail displayName givenName sn affiliation assurance",
        ),
        service(
            "esi",
            &[esi, COCO_2],
            "affiliation",
            "schacPersonalUniqueCode affiliation",
        ),
        service("unsigned", &[RESEARCH, COCO_2], "mail", ""),
    ]
}

/// Returns the policy of a SWAMID member. Civic numbers go only to SPs of the home federation, and
/// research SPs also receive assurance.
fn policy() -> Value {
    json!({ "@class": "org.apereo.cas.services.ChainingAttributeReleasePolicy", "policies": [
        { "@class": "FederationAttributeReleasePolicy", "requestable": ["schacDateOfBirth"] },
        { "@class": "FederationAttributeReleasePolicy", "registrars": [HOME_REGISTRAR], "categories": ["code-of-conduct"],
          "requestable": ["norEduPersonNIN", "personalIdentityNumber"] },
        { "@class": "org.apereo.cas.support.saml.services.MetadataEntityAttributesAttributeReleasePolicy",
          "entityAttribute": "http://macedir.org/entity-category", "entityAttributeValues": [RESEARCH],
          "allowedAttributes": ["eduPersonAssurance"] },
    ]})
}

#[test]
fn swamid_release_tests_receive_exactly_their_attributes() {
    let mut folder = tempfile::Builder::new();
    let folder = folder
        .permissions(fs::Permissions::from_mode(0o755))
        .tempdir();
    let folder = folder.expect("create a folder");
    let root = folder.path();
    let demo = start_castor(root);
    let ([port], services) = (free_ports(), services());
    let origin = format!("http://127.0.0.1:{port}");
    let map = attribute_map();
    let _processes = start_shibboleth(&demo, root, port, &map);
    join_federation(&demo, root, &origin, &map);

    let mut visitor = Visitor::with_credentials(&demo, "ada", PASSWORD);
    let mut received = BTreeMap::new();
    for service in &services {
        let handler = format!("{origin}/{}/Shibboleth.sso", service.name);
        let page = visitor.visit(&format!("{handler}/Login?target={handler}/Session"));
        let session: Value = serde_json::from_str(&page.body)
            .unwrap_or_else(|_| panic!("{}: {}", service.name, page.body));
        assert!(
            session["identity_provider"].is_string(),
            "{}: {session}",
            service.name
        );
        let attributes = session["attributes"].as_array().into_iter().flatten();
        let attributes: BTreeMap<String, Value> = attributes
            .map(|entry| {
                (
                    entry["name"].as_str().expect("a name").to_owned(),
                    entry["values"].clone(),
                )
            })
            .collect();
        let mut expected: Vec<&str> = service.expected.split_whitespace().collect();
        expected.sort_unstable();
        assert_eq!(
            attributes.keys().collect::<Vec<_>>(),
            expected,
            "{}",
            service.name
        );
        let decisions = decisions(&demo, service);
        let released = decisions.iter().filter(|entry| entry["released"] == true);
        assert_eq!(
            released.count(),
            expected.len(),
            "{}: {decisions:?}",
            service.name
        );
        received.insert(service.name, attributes);
    }
    assert_eq!(visitor.password_prompts, 1);
    let value = |service: &str, name: &str| received[service][name].to_string();
    assert_eq!(value("rands", "eppn"), r#"["ada@example.edu"]"#);
    assert_eq!(
        value("anonymous", "affiliation"),
        r#"["student@example.edu","member@example.edu"]"#
    );
    assert_eq!(
        value("assurance", "assurance")
            .matches("https://refeds.org/assurance")
            .count(),
        3
    );
    assert!(!value("esi", "schacPersonalUniqueCode").contains("card"));
    assert_eq!(
        value("personalized", "subject-id"),
        r#"["a1d61e69781f8a765f4734f1110ca8f3fbbfe7520bf5786cabb4f7d3d4fb9920@example.edu"]"#
    );
    assert_eq!(
        value("personalized", "subject-id"),
        value("cocov2-2", "subject-id")
    );
    assert_eq!(
        value("pseudonymous", "pairwise-id"),
        r#"["DXMQZHAPC5LCIDPTTNZ7XLQDAR5YEN2D@example.edu"]"#
    );
    assert_ne!(
        value("pseudonymous", "pairwise-id"),
        value("cocov2-1", "pairwise-id")
    );
    check_release_explanations(&demo);
}

fn entity_id(name: &str) -> String {
    format!("https://{name}.example.org/shibboleth")
}

fn run_for_stdout(demo: &DemoCluster, command: &[&str]) -> String {
    let output = demo.admin(1, command);
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns the release decisions that Castor audited for the login to `service`.
fn decisions(demo: &DemoCluster, service: &FederationSp) -> Vec<Value> {
    let entity_id = entity_id(service.name);
    wait::until("the login is audited", TIMEOUT, || {
        let output = run_for_stdout(
            demo,
            &[
                "audit",
                "why",
                "--attributes",
                "--application",
                &entity_id,
                "--json",
            ],
        );
        let output: Value = serde_json::from_str(&output).expect("JSON");
        output["refusals"][0]["decisions"].as_array().cloned()
    })
}

fn check_release_explanations(demo: &DemoCluster) {
    for (name, line) in [
        (
            "cocov2-3",
            "released mail: the SP requires it, and has the category code-of-conduct",
        ),
        (
            "cocov2-3",
            "released pairwise-id: the SP requests it with subject-id:req any",
        ),
        (
            "cocov2-3",
            "held back norEduPersonNIN: the SP requires it, but it is not among",
        ),
        (
            "unsigned",
            "held back mail: the SP claims code-of-conduct, but no federation",
        ),
    ] {
        let entity_id = entity_id(name);
        for command in [
            &["accounts", "test", "ada", "--saml", "--service", &entity_id],
            &["audit", "why", "--user", "ada", "--application", &entity_id],
        ] {
            let output = run_for_stdout(demo, command);
            assert!(output.contains(line), "{command:?}: {output}");
        }
    }
    assert!(
        !run_for_stdout(demo, &["audit", "why"]).contains("held back"),
        "withheld attributes are not listed as refusals"
    );
}

fn start_castor(root: &Path) -> DemoCluster {
    let hash = hash(PASSWORD, DEFAULT_COST, &Rng::system()).expect("a hash");
    let users = format!(
        "[[user]]\nname = \"ada\"\npassword = \"{hash}\"\n[user.attributes]{USER_ATTRIBUTES}"
    );
    let demo = DemoCluster::start_with(&["--users", &write(root, "users.toml", &users)]);
    for (key, value) in [
        ("saml.scopes", "example.edu"),
        ("saml.attribute_values", VALUES),
    ] {
        run(&demo, &["settings", "set", key, value]);
    }
    write_files(&demo, root);
    demo
}

/// Returns the path of the file.
fn write(root: &Path, name: &str, text: &str) -> String {
    let path = root.join(name);
    fs::write(&path, text).expect("write a file");
    path.display().to_string()
}

/// Returns Debian's attribute map with its commented-out attributes enabled.
fn attribute_map() -> String {
    let map = fs::read_to_string("/etc/shibboleth/attribute-map.xml").expect("Debian's map");
    let mut parts = map.split("<!--");
    let mut uncommented = parts.next().unwrap_or_default().to_owned();
    for (comment, rest) in parts.filter_map(|part| part.split_once("-->")) {
        if comment.trim_start().starts_with("<Attribute ") {
            uncommented.push_str(comment);
        }
        uncommented.push_str(rest);
    }
    let extra = EXTRA_ATTRIBUTES
        .map(|(id, oid)| format!("<Attribute name=\"urn:oid:{oid}\" id=\"{id}\"/>\n"));
    uncommented.replace("</Attributes>", &format!("{}</Attributes>", extra.concat()))
}

fn start_shibboleth(demo: &DemoCluster, root: &Path, port: u16, map: &str) -> [ExternalProcess; 2] {
    write(root, "attribute-map.xml", map);
    let for_each = |text: fn(&str) -> String| {
        services()
            .iter()
            .map(|sp| text(sp.name))
            .collect::<String>()
    };
    let applications = for_each(|name| {
        format!(
            r#"<ApplicationOverride id="{name}" entityID="{}"><Sessions handlerURL="/{name}/Shibboleth.sso" relayState="ss:mem"
            checkAddress="false" handlerSSL="false" cookieProps="http" redirectLimit="exact"/></ApplicationOverride>"#,
            entity_id(name)
        )
    });
    let locations = for_each(|name| {
        format!("<Location /{name}/>\nShibRequestSetting applicationId {name}\n</Location>\n")
    });
    let template = |name| fs::read_to_string(client_file(name)).expect("a template");
    let settings = template("saml/federation.xml").replace("@APPLICATIONS@", &applications);
    let config = template("saml/federation.conf").replace("@LOCATIONS@", &locations);
    [
        start_shibd(demo, root, &settings),
        start_apache(root, &config.replace("@PORT@", &port.to_string()), port),
    ]
}

/// Signs the federation's metadata and adds it as an operator would. The last SP supplies its own
/// unsigned metadata.
fn join_federation(demo: &DemoCluster, root: &Path, origin: &str, map: &str) {
    let certificate = fs::read_to_string(root.join("certificate.pem")).expect("a certificate");
    let certificate = Certificate::parse(&certificate)
        .expect("a certificate")
        .to_base64();
    let group = |services: &[FederationSp]| {
        CanonicalXml::write(MD, "EntitiesDescriptor", [("ID", "_all")], |group| {
            services
                .iter()
                .for_each(|sp| sp.write(group, origin, map, &certificate));
        })
    };
    let services = services();
    let (members, non_member) = services.split_at(services.len() - 1);
    let signer = include_str!("../../../../saml/testdata/idp.crt");
    let key = SamlCredential::from_pem(include_str!("../../../../saml/testdata/idp.key"), signer);
    let signed = sign(group(members), &key.expect("a key")).expect("a signature");
    let (all, signer) = (
        write(root, "all.xml", signed.text()),
        write(root, "federation.crt", signer),
    );
    let add = ["saml", "federation", "add", &all, "--certificate", &signer];
    let salt = write(root, "salt", "a salt of the old server\n");
    let migration_args = [
        "--salt-file",
        &salt,
        "--encoding",
        "BASE64",
        "--id-attribute",
        "employeeNumber",
    ];
    let added = run_for_stdout(demo, &[&add[..], &migration_args].concat());
    assert!(
        run_for_stdout(demo, &add).starts_with("unchanged"),
        "a second run keeps the salt"
    );

    let id = added
        .split([' ', ','])
        .find(|word| word.parse::<u64>().is_ok())
        .expect("an id");
    let mut definition: Value =
        serde_json::from_str(&run_for_stdout(demo, &["services", "get", id])).expect("JSON");
    definition["attributeReleasePolicy"] = policy();
    let mut unsigned = definition.clone();
    let members = unsigned.as_object_mut().expect("an object");
    members.shift_remove("storedVersion");
    unsigned["id"] = json!(7);
    unsigned["evaluationOrder"] = json!(9001);
    unsigned["metadataLocation"] = json!(write(root, "own.xml", group(non_member).text()));
    unsigned["metadataSignatureLocation"] = Value::Null;
    for definition in [definition, unsigned] {
        run(
            demo,
            &[
                "services",
                "put",
                &write(root, "definition.json", &definition.to_string()),
            ],
        );
    }
    wait::until("every node knows the services", TIMEOUT, || {
        let has_all = |node| {
            let listed = demo.admin(node, &["saml", "list"]).stdout;
            let listed = String::from_utf8_lossy(&listed);
            services
                .iter()
                .all(|sp| listed.contains(&entity_id(sp.name)))
        };
        (0..3).all(has_all).then_some(())
    });
}

impl FederationSp {
    /// Writes the SP's `EntityDescriptor`. The SAML names of its attributes come from `map`.
    fn write(&self, group: &mut XmlWriter, origin: &str, map: &str, certificate: &str) {
        let id = entity_id(self.name);
        group.element(MD, "EntityDescriptor", [("entityID", &*id)], |entity| {
            entity.element(MD, "Extensions", [], |extensions| {
                self.write_extensions(extensions)
            });
            let protocols = [("protocolSupportEnumeration", PROTOCOL.uri)];
            entity.element(MD, "SPSSODescriptor", protocols, |role| {
                role.element(MD, "KeyDescriptor", [], |key| {
                    key.element(SIGNATURE, "KeyInfo", [], |info| {
                        info.element(SIGNATURE, "X509Data", [], |data| {
                            data.leaf(SIGNATURE, "X509Certificate", [], certificate)
                        });
                    });
                });
                let location = format!("{origin}/{}/Shibboleth.sso/SAML2/POST", self.name);
                let acs = [("index", "0"), ("Binding", POST), ("Location", &*location)];
                role.leaf(MD, "AssertionConsumerService", acs, "");
                role.element(
                    MD,
                    "AttributeConsumingService",
                    [("index", "0")],
                    |requested| {
                        let required = self.required.split_whitespace().map(|id| (id, "true"));
                        for (id, is_required) in
                            required.chain([("eduPersonOrcid", "false"), ("entitlement", "false")])
                        {
                            let (before, _) = map
                                .split_once(&format!("\" id=\"{id}\""))
                                .expect("the attribute is in the map");
                            let name = before.rsplit('"').next().expect("the attribute's name");
                            requested.leaf(
                                MD,
                                "RequestedAttribute",
                                [("Name", name), ("isRequired", is_required)],
                                "",
                            );
                        }
                    },
                );
            });
        });
    }

    fn write_extensions(&self, extensions: &mut XmlWriter) {
        extensions.leaf(
            RPI,
            "RegistrationInfo",
            [("registrationAuthority", self.registrar)],
            "",
        );
        let categories = self
            .categories
            .iter()
            .map(|category| ("http://macedir.org/entity-category", &**category));
        let identifier = self.identifier.map(|requirement| {
            (
                "urn:oasis:names:tc:SAML:profiles:subject-id:req",
                requirement,
            )
        });
        extensions.element(ATTR, "EntityAttributes", [], |claims| {
            for (name, value) in categories.chain(identifier) {
                claims.element(ASSERTION, "Attribute", [("Name", name)], |claim| {
                    claim.leaf(ASSERTION, "AttributeValue", [], value)
                });
            }
        });
    }
}
