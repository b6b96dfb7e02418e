//! An operator prepares the metadata for a federation, sends it, and keeps it right.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use castor_saml::keys::Credential;
use castor_saml::metadata::METADATA;
use castor_saml::signature::sign;
use castor_saml::xml::Draft;
use serde_json::Value;

use crate::support::{House, Node, Said, castor, get};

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

/// A node with a key, and an MDQ server. That server is also the node's public address, where it speaks no TLS.
struct Member {
    house: House,
    node: Node,
    mdq: String,
    /// What the server has of the node.
    published: Arc<Mutex<Option<String>>>,
}

impl Member {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let published = Arc::new(Mutex::new(None));
        let served = Arc::clone(&published);
        std::thread::spawn(move || serve(&listener, &served));
        let house = House::new();
        let plan = house
            .node("cas1")
            .set("outbound.private_networks=127.0.0.1/32");
        let plan = plan.set(&format!("http.public_url=https://{address}/cas"));
        let node = plan.set(&format!("saml.entity_id={ENTITY_ID}")).start();
        node.until_ready();
        let mdq = format!("http://{address}/entities/{{0}}");
        let member = Self {
            house,
            node,
            mdq,
            published,
        };
        let none = member.run(&["saml", "metadata", "check"]);
        assert!(
            none.code == 1 && none.err.contains("saml keys init"),
            "{none:?}"
        );
        member.must(&[
            "saml",
            "keys",
            "add",
            &sample("idp.key"),
            &sample("idp.crt"),
        ]);
        let has_key = || get(&member.node.http, "/cas/idp/metadata").0 == 200;
        member.node.until("signing", has_key);
        member
    }

    fn run(&self, command: &[&str]) -> Said {
        castor(&[command, &["--socket", self.node.socket()]].concat())
    }

    fn must(&self, command: &[&str]) -> String {
        let said = self.run(command);
        assert_eq!(said.code, 0, "{command:?}: {said:?}");
        said.out
    }

    /// The numbers of the points with this result.
    fn points(&self, options: &[&str], result: &str) -> Vec<u64> {
        let said = self.run(&[&["saml", "metadata", "check", "--json"], options].concat());
        let report: Value = serde_json::from_str(&said.out).expect(&said.err);
        let points = report["points"].as_array().unwrap();
        let is_wrong = points.iter().any(|point| point["result"] == "wrong");
        assert_eq!(
            (points.len(), said.code),
            (16, if is_wrong { 3 } else { 0 })
        );
        let found = points.iter().filter(|point| point["result"] == result);
        found
            .map(|point| point["number"].as_u64().unwrap())
            .collect()
    }

    fn doctor(&self) -> String {
        self.run(&["doctor"]).out
    }
}

fn sample(name: &str) -> String {
    format!("{SAMPLES}/{name}")
}

fn serve(listener: &TcpListener, published: &Mutex<Option<String>>) {
    let wanted = b"GET /entities/https%3A%2F%2Fsso%2Eexample%2Eorg%2Fidp ";
    for mut stream in listener.incoming().flatten() {
        let mut request = [0; 4_096];
        let is_wanted = stream.read(&mut request).is_ok() && request.starts_with(wanted);
        let text = published.lock().unwrap().clone().filter(|_| is_wanted);
        let (status, text) = text.map_or((404, String::new()), |text| (200, text));
        let head = format!(
            "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n",
            text.len()
        );
        let _ = stream.write_all((head + &text).as_bytes());
    }
}

/// A copy without keys and addresses, signed with one of the sample keys.
fn empty_copy(signer: &str) -> String {
    let read = |kind| std::fs::read_to_string(sample(&format!("{signer}.{kind}"))).unwrap();
    let attributes = [("ID", "_copy"), ("entityID", ENTITY_ID)];
    let draft = Draft::write(METADATA, "EntityDescriptor", attributes, |entity| {
        entity.leaf(METADATA, "IDPSSODescriptor", [], "");
    });
    let key = Credential::read(&read("key"), &read("crt")).unwrap();
    sign(draft, &key).unwrap().into_text()
}

#[test]
fn the_check_leads_from_no_settings_to_metadata_that_a_federation_takes() {
    let member = Member::start();
    assert_eq!(member.points(&[], "wrong"), [2, 3, 6, 7, 8]);
    assert!(!member.doctor().contains("federation"));
    for (key, value) in SETTINGS {
        member.must(&["settings", "set", key, value]);
    }
    assert_eq!(member.points(&[], "wrong"), [0; 0]);
    assert_eq!(member.points(&[], "untested"), [10, 14, 16]);
    let own = member.must(&["saml", "metadata", "show"]);
    assert_eq!(
        own.trim_end(),
        get(&member.node.http, "/cas/idp/metadata").1
    );

    let (other, file) = (
        own.replace(ENTITY_ID, "urn:other"),
        member.house.shown("all.xml"),
    );
    let publish = |entities: &[&str]| {
        let group = format!("<EntitiesDescriptor xmlns=\"{}\">", METADATA.uri);
        let all = format!("{group}{}</EntitiesDescriptor>", entities.concat());
        member.house.write("all.xml", &all);
    };
    publish(&[&other, &own]);
    assert!(member.points(&["--copy", &file], "good").contains(&16));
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
        unsigned.code == 1 && unsigned.err.contains("sign"),
        "{unsigned:?}"
    );
    member.must(&["settings", "set", "saml.scopes", "example.org,example.com"]);
    assert_eq!(member.points(&["--copy", &file], "wrong"), [16]);
    publish(&[&other]);
    assert_eq!(member.points(&["--copy", &file], "wrong"), [16]);
}

#[test]
fn the_doctor_asks_the_federation_of_a_member() {
    let member = Member::start();
    let certificate = sample("sp.crt");
    let category = "http://refeds.org/category/research-and-scholarship";
    member.must(&["settings", "set", "federation.categories", category]);
    assert!(member.doctor().contains("\nfederation-categories\n"));
    member.must(&[
        "saml",
        "federation",
        "add",
        &member.mdq,
        "--certificate",
        &certificate,
    ]);
    let found = member.doctor();
    assert!(!found.contains("federation-categories"), "{found}");
    assert!(
        found.contains("\nfederation-copy\n") && found.contains("does not have"),
        "{found}"
    );
    assert!(member.points(&[], "advice").contains(&16));

    member.must(&[
        "saml",
        "federation",
        "add",
        &member.mdq,
        "--certificate",
        &certificate,
        "--withheld",
        "mail",
    ]);
    assert!(member.points(&[], "wrong").contains(&11));

    *member.published.lock().unwrap() = Some(empty_copy("sp"));
    assert!(member.doctor().contains("Services refuse every login"));
    let named = ["--copy", &member.mdq, "--certificate", &certificate];
    assert!(member.points(&named, "wrong").contains(&16));
    // With this certificate no service of the federation would be known.
    *member.published.lock().unwrap() = Some(empty_copy("ec"));
    assert!(member.points(&[], "wrong").contains(&16));
}
