//! Tests the commands that prepare IdP metadata for a federation and check the published copy.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use castor_saml::keys::SamlCredential;
use castor_saml::metadata::METADATA;
use castor_saml::signature::sign;
use castor_saml::xml::CanonicalXml;
use serde_json::Value;

use crate::support::{ClusterDir, CommandOutput, NodeProcess, castor, get};

const ENTITY_ID: &str = "https://sso.example.org/idp";
const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/saml/testdata");

#[rustfmt::skip]
const SETTINGS: [(&str, &str); 13] = [
    ("saml.scopes", "example.org"),
    ("federation.name", r#"{ en = "Example & Co", de = "Beispiel" }"#),
    ("federation.description", r#"{ en = "For all", de = "Für alle" }"#),
    ("federation.information_url", "https://example.org/about"),
    ("federation.privacy_url", "https://example.org/privacy"),
    ("federation.logos", r#"[{ url = "https://example.org/l.png", width = 80, height = 60, language = "de" }]"#),
    ("federation.organization.name", r#"{ en = "Example Ltd", de = "Beispiel AG" }"#),
    ("federation.organization.url", "https://example.org/"),
    ("federation.contacts.technical", "it@example.org"),
    ("federation.contacts.support", "help@example.org"),
    ("federation.contacts.administrative", "office@example.org"),
    ("federation.contacts.security", "CERT <cert@example.org>"),
    ("federation.sirtfi", "2"),
];

/// A node with a signing key, and a mock MDQ server. The server is also at the node's public URL,
/// but has no TLS.
struct FederationMember {
    dir: ClusterDir,
    node: NodeProcess,
    mdq: String,
    /// The node's metadata as the MDQ server publishes it.
    published: Arc<Mutex<Option<String>>>,
}

impl FederationMember {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let published = Arc::new(Mutex::new(None));
        let served = Arc::clone(&published);
        std::thread::spawn(move || serve(&listener, &served));
        let dir = ClusterDir::new();
        let builder = dir
            .node("cas1")
            .set("outbound.private_networks=127.0.0.1/32");
        let builder = builder.set(&format!("http.public_url=https://{address}/cas"));
        let node = builder.set(&format!("saml.entity_id={ENTITY_ID}")).start();
        node.wait_ready();
        let mdq = format!("http://{address}/entities/{{0}}");
        let member = Self {
            dir,
            node,
            mdq,
            published,
        };
        let without_key = member.run(&["saml", "metadata", "check"]);
        assert!(
            without_key.code == 1 && without_key.stderr.contains("saml keys init"),
            "{without_key:?}"
        );
        member.run_ok(&[
            "saml",
            "keys",
            "add",
            &sample("idp.key"),
            &sample("idp.crt"),
        ]);
        let has_key = || get(&member.node.http, "/cas/idp/metadata").0 == 200;
        member.node.wait_until("the signing key is loaded", has_key);
        member
    }

    fn run(&self, command: &[&str]) -> CommandOutput {
        castor(&[command, &["--socket", self.node.socket()]].concat())
    }

    fn run_ok(&self, command: &[&str]) -> String {
        let output = self.run(command);
        assert_eq!(output.code, 0, "{command:?}: {output:?}");
        output.stdout
    }

    /// Runs `saml metadata check` and returns the numbers of the checks with this result.
    fn checks_with_result(&self, options: &[&str], result: &str) -> Vec<u64> {
        let output = self.run(&[&["saml", "metadata", "check", "--json"], options].concat());
        let report: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
        let points = report["points"].as_array().unwrap();
        let is_wrong = points.iter().any(|point| point["result"] == "wrong");
        assert_eq!(
            (points.len(), output.code),
            (16, if is_wrong { 3 } else { 0 })
        );
        let matching = points.iter().filter(|point| point["result"] == result);
        matching
            .map(|point| point["number"].as_u64().unwrap())
            .collect()
    }

    fn doctor(&self) -> String {
        self.run(&["doctor"]).stdout
    }
}

fn sample(name: &str) -> String {
    format!("{SAMPLES}/{name}")
}

fn serve(listener: &TcpListener, published: &Mutex<Option<String>>) {
    let expected = b"GET /entities/https%3A%2F%2Fsso%2Eexample%2Eorg%2Fidp ";
    for mut stream in listener.incoming().flatten() {
        let mut request = [0; 4_096];
        let matches = stream.read(&mut request).is_ok() && request.starts_with(expected);
        let text = published.lock().unwrap().clone().filter(|_| matches);
        let (status, text) = text.map_or((404, String::new()), |text| (200, text));
        let head = format!(
            "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n",
            text.len()
        );
        let _ = stream.write_all((head + &text).as_bytes());
    }
}

/// Returns metadata without keys or endpoints, signed with one of the sample keys.
fn empty_metadata(signer: &str) -> String {
    let read = |kind| std::fs::read_to_string(sample(&format!("{signer}.{kind}"))).unwrap();
    let attributes = [("ID", "_copy"), ("entityID", ENTITY_ID)];
    let unsigned = CanonicalXml::write(METADATA, "EntityDescriptor", attributes, |entity| {
        entity.leaf(METADATA, "IDPSSODescriptor", [], "");
    });
    let key = SamlCredential::from_pem(&read("key"), &read("crt")).unwrap();
    sign(unsigned, &key).unwrap().into_text()
}

#[test]
fn metadata_check_reports_missing_settings_and_stale_copy() {
    let member = FederationMember::start();
    assert_eq!(member.checks_with_result(&[], "wrong"), [2, 3, 6, 7, 8]);
    assert!(!member.doctor().contains("federation"));
    for (key, value) in SETTINGS {
        member.run_ok(&["settings", "set", key, value]);
    }
    assert_eq!(member.checks_with_result(&[], "wrong"), [0; 0]);
    assert_eq!(member.checks_with_result(&[], "untested"), [10, 14, 16]);
    let metadata = member.run_ok(&["saml", "metadata", "show"]);
    assert_eq!(
        metadata.trim_end(),
        get(&member.node.http, "/cas/idp/metadata").1
    );

    let (other, file) = (
        metadata.replace(ENTITY_ID, "urn:other"),
        member.dir.path_string("all.xml"),
    );
    let publish = |entities: &[&str]| {
        let group = format!("<EntitiesDescriptor xmlns=\"{}\">", METADATA.uri);
        let all = format!("{group}{}</EntitiesDescriptor>", entities.concat());
        member.dir.write("all.xml", &all);
    };
    publish(&[&other, &metadata]);
    assert!(
        member
            .checks_with_result(&["--copy", &file], "good")
            .contains(&16)
    );
    let certificate = sample("sp.crt");
    let unsigned = member.run(&[
        "saml",
        "metadata",
        "check",
        "--copy",
        &file,
        "--certificate",
        &certificate,
    ]);
    assert!(
        unsigned.code == 1 && unsigned.stderr.contains("sign"),
        "{unsigned:?}"
    );
    member.run_ok(&["settings", "set", "saml.scopes", "example.org,example.com"]);
    assert_eq!(member.checks_with_result(&["--copy", &file], "wrong"), [16]);
    publish(&[&other]);
    assert_eq!(member.checks_with_result(&["--copy", &file], "wrong"), [16]);
}

#[test]
fn doctor_checks_metadata_published_by_federation() {
    let member = FederationMember::start();
    let certificate = sample("sp.crt");
    let category = "http://refeds.org/category/research-and-scholarship";
    member.run_ok(&["settings", "set", "federation.categories", category]);
    assert!(member.doctor().contains("\nfederation-categories\n"));
    member.run_ok(&[
        "saml",
        "federation",
        "add",
        &member.mdq,
        "--certificate",
        &certificate,
    ]);
    let report = member.doctor();
    assert!(!report.contains("federation-categories"), "{report}");
    assert!(
        report.contains("\nfederation-copy\n") && report.contains("does not have"),
        "{report}"
    );
    assert!(member.checks_with_result(&[], "advice").contains(&16));

    member.run_ok(&[
        "saml",
        "federation",
        "add",
        &member.mdq,
        "--certificate",
        &certificate,
        "--withheld",
        "mail",
    ]);
    assert!(member.checks_with_result(&[], "wrong").contains(&11));

    *member.published.lock().unwrap() = Some(empty_metadata("sp"));
    assert!(member.doctor().contains("Services refuse every login"));
    let copy_args = ["--copy", &member.mdq, "--certificate", &certificate];
    assert!(member.checks_with_result(&copy_args, "wrong").contains(&16));
    // If the signature does not match the configured certificate, no SP of the federation can be
    // loaded.
    *member.published.lock().unwrap() = Some(empty_metadata("ec"));
    assert!(member.checks_with_result(&[], "wrong").contains(&16));
}
