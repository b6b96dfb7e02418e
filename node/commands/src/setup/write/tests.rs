//! What a plan becomes: files that nodes accept, kept over runs, and shown alike in the documents.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use super::super::plan::EXAMPLE;
use super::*;
use crate::Failure;
use castor_config::{self as config, Sources};
use castor_util::clock::Clock;

struct Setup {
    dir: tempfile::TempDir,
}

impl Setup {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { dir }
    }

    fn plan(&self, text: &str) -> Plan {
        let file = self.dir.path().join("cluster.toml");
        std::fs::write(&file, text).unwrap();
        Plan::read(&file, Clock::system().wall_ms()).unwrap()
    }

    fn write(&self, text: &str) -> anyhow::Result<Written> {
        self.write_at(text, Clock::system().wall_ms())
    }

    fn write_at(&self, text: &str, now_ms: u64) -> anyhow::Result<Written> {
        let folder = Folder {
            plan: &self.plan(text),
            dir: &self.folder(),
            now_ms,
            rng: &Rng::system(),
        };
        folder.write(b"the program", None, None)
    }

    fn folder(&self) -> PathBuf {
        self.dir.path().join("cluster")
    }

    /// Everything below the folder but archives.
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        let mut folders = vec![self.folder()];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                } else if path.extension().is_none_or(|e| e != "tar") {
                    files.insert(path.clone(), std::fs::read(path).unwrap());
                }
            }
        }
        files
    }

    fn unpack(&self, host: &str) -> PathBuf {
        let archive = self.folder().join(format!("{host}.tar"));
        let tar = Command::new("tar")
            .arg("-xf")
            .arg(archive)
            .arg("-C")
            .arg(self.dir.path())
            .stdin(Stdio::null())
            .status();
        assert!(tar.unwrap().success());
        self.dir.path().join(host)
    }
}

#[test]
fn a_node_accepts_what_it_gets() {
    let setup = Setup::new();
    let written = setup.write(EXAMPLE).unwrap();
    assert_eq!(written.hosts.len(), 4);
    let node = setup.unpack("cas2");
    let mut text = std::fs::read_to_string(node.join("castor.toml")).unwrap();
    text = text.replace("/etc/castor/pki", node.join("pki").to_str().unwrap());
    text = text.replace("/var/log/castor", setup.dir.path().to_str().unwrap());
    let file = node.join("here.toml");
    std::fs::write(&file, text).unwrap();
    let at = |key: &str, path: &str| format!("{key}={}", node.join(path).display());
    let sources = Sources {
        file: Some(file),
        env: Vec::new(),
        set: vec![
            at("cluster.ca_file", "pki/ca.pem"),
            at("cluster.certificate", "pki/node.pem"),
            at("cluster.key", "pki/node.key"),
            at("cluster.keyring_file", "pki/keyring"),
            at("authn.file.path", "users.toml"),
            at("services.folder", "services"),
            at("ops.admin_socket", "admin.sock"),
        ],
    };
    let loaded = config::load(&sources).unwrap();
    let config = &loaded.config;
    assert_eq!(config.cluster.seeds.len(), 3);
    assert!(config.ops.allow[0].contains("10.0.0.20".parse().unwrap()));
    let checked = castor_preflight::check(loaded, &Clock::system(), &Rng::system()).unwrap();
    assert!(checked.left_out().is_empty());
    assert_eq!(checked.node.as_str(), "cas2");
    assert_eq!(checked.services.registry().snapshot().len(), 1);
}

#[test]
fn a_node_that_is_added_changes_nothing_that_exists() {
    let setup = Setup::new();
    let first = setup.write(EXAMPLE).unwrap();
    assert!(first.password.is_some());
    let users = setup.folder().join("users.toml");
    let edited = std::fs::read_to_string(&users).unwrap() + "# mine\n";
    std::fs::write(&users, &edited).unwrap();
    let before = setup.files();
    let fourth = format!("{EXAMPLE}cas4 = \"10.0.0.4\"\n");
    let second = setup.write(&fourth).unwrap();
    assert_eq!((second.password, second.hosts.len()), (None, 5));
    let own = setup.folder().join("authority/cas4");
    assert_eq!(second.made, [own.join("node.pem"), own.join("http.pem")]);
    let after = setup.files();
    for (path, bytes) in before {
        let alike = after[&path] == bytes || path.ends_with("prometheus.yml");
        assert!(alike, "{}", path.display());
    }
    let node = setup.unpack("cas4");
    assert_eq!(
        std::fs::read_to_string(node.join("users.toml")).unwrap(),
        edited
    );
}

#[test]
fn another_cluster_and_a_missing_key_are_refused() {
    let setup = Setup::new();
    setup.write(EXAMPLE).unwrap();
    let other = EXAMPLE.replace("name = \"example\"", "name = \"other\"");
    let says = setup.write(&other).unwrap_err().to_string();
    assert!(says.contains("--dir"), "{says}");
    std::fs::remove_file(setup.folder().join("authority/ca.key")).unwrap();
    let says = setup.write(EXAMPLE).unwrap_err().to_string();
    assert!(says.contains("restore it"), "{says}");
}

#[test]
fn what_belongs_to_a_lost_file_is_not_left_as_it_is() {
    let setup = Setup::new();
    setup.write(EXAMPLE).unwrap();
    let authority = setup.folder().join("authority");
    let remove = |name: &str| std::fs::remove_file(authority.join(name)).unwrap();
    // The nodes have the old one.
    let ring = std::fs::read(authority.join("keyring")).unwrap();
    remove("keyring");
    let says = setup.write(EXAMPLE).unwrap_err().to_string();
    assert!(says.contains("/etc/castor/pki"), "{says}");
    std::fs::write(authority.join("keyring"), ring).unwrap();
    remove("ca.pem");
    let says = setup.write(EXAMPLE).unwrap_err().to_string();
    assert!(says.contains("restore it"), "{says}");
    remove("ca.key");
    let made = setup.write(EXAMPLE).unwrap().made;
    let issued = made.iter().filter(|path| path.ends_with("node.pem"));
    assert_eq!(issued.count(), 3, "{made:?}");
}

/// Somebody may have had a key signed by another authority.
#[test]
fn a_certificate_is_renewed_for_its_key() {
    let setup = Setup::new();
    setup.write(EXAMPLE).unwrap();
    let before = setup.files();
    let later = Clock::system().wall_ms() + 800 * 86_400_000;
    let second = setup.write_at(EXAMPLE, later).unwrap();
    // Two for each node, and the proxy's.
    assert_eq!(second.made.len(), 7, "{:?}", second.made);
    let after = setup.files();
    for certificate in &second.made {
        assert_ne!(after[certificate], before[certificate]);
        let key = certificate.with_extension("key");
        assert_eq!(after[&key], before[&key], "{}", key.display());
        castor_ops::server::tls::load(certificate, &key, later).unwrap();
    }
}

#[test]
fn a_certificate_of_another_authority_is_not_replaced() {
    let setup = Setup::new();
    setup.write(EXAMPLE).unwrap();
    let now_ms = Clock::system().wall_ms();
    let other = Authority::create_web("other", now_ms, 90).unwrap();
    let front = Identity::at(&setup.folder().join("authority"), "front");
    let key = std::fs::read_to_string(&front.key).unwrap();
    let hosts = ["sso.example.org".to_owned()];
    for (days, taken) in [(90, true), (30, false)] {
        let signed = other.renew_web(&key, &hosts, now_ms, days).unwrap();
        std::fs::write(&front.certificate, &signed.certificate).unwrap();
        let written = setup.write(EXAMPLE);
        assert_eq!(written.is_ok(), taken, "{written:?}");
        let kept = std::fs::read_to_string(&front.certificate).unwrap();
        assert_eq!(kept, signed.certificate);
    }
}

#[test]
fn a_password_for_a_user_who_is_not_made_is_refused() {
    let setup = Setup::new();
    let first = setup.write(EXAMPLE).unwrap();
    assert!(super::super::describe(&first).contains("/login as testuser with"));
    let second = setup.write(EXAMPLE).unwrap();
    let says = super::super::describe(&second);
    assert!(!says.contains("testuser"), "{says}");
    let args = super::super::WriteArgs {
        plan: setup.dir.path().join("cluster.toml"),
        dir: None,
        program: None,
        password: true,
        from: None,
        json: false,
    };
    let refused = super::super::write(&args, &Clock::system(), &Rng::system());
    let Err(Failure::Usage(says)) = refused else {
        panic!("{refused:?}");
    };
    assert!(says.contains("castor password hash"), "{says}");
}

/// Otherwise nobody would ever see the password that was made.
#[test]
fn a_run_that_fails_makes_no_users() {
    let setup = Setup::new();
    let services = setup.folder().join("services");
    std::fs::create_dir_all(&services).unwrap();
    std::fs::write(services.join("broken-1.json"), "{").unwrap();
    assert!(setup.write(EXAMPLE).is_err());
    std::fs::remove_file(services.join("broken-1.json")).unwrap();
    assert!(setup.write(EXAMPLE).unwrap().password.is_some());
}

#[test]
fn the_key_of_an_application_may_lie_on_the_nodes_alone() {
    let setup = Setup::new();
    let services = setup.folder().join("services");
    std::fs::create_dir_all(&services).unwrap();
    let definition = json!({
        "@class": "org.apereo.cas.services.CasRegisteredService",
        "serviceId": "^https://wiki\\.example\\.org/.*",
        "name": "wiki",
        "id": 7,
        "usernameAttributeProvider": {
            "@class": "org.apereo.cas.services.DefaultRegisteredServiceUsernameProvider",
            "encryptUsername": true,
        },
        "publicKey": {
            "@class": "org.apereo.cas.services.RegisteredServicePublicKeyImpl",
            "location": "file:/etc/castor/keys/wiki.pem",
            "algorithm": "RSA",
        },
    });
    std::fs::write(services.join("wiki-7.json"), definition.to_string()).unwrap();
    setup.write(EXAMPLE).unwrap();
}

#[test]
fn the_definition_covers_the_application_and_nothing_else() {
    let (name, text) = definition("https://app.example.org/");
    assert!(
        name.starts_with("app.example.org-") && name.ends_with(".json"),
        "{name}"
    );
    let definition: serde_json::Value = serde_json::from_str(&text).unwrap();
    let pattern = regex::Regex::new(definition["serviceId"].as_str().unwrap()).unwrap();
    for (url, covered) in [
        ("https://app.example.org", true),
        ("https://app.example.org/home?a=b", true),
        ("https://app.example.org.example.net/", false),
        ("https://appXexample.org/", false),
        ("http://app.example.org/", false),
    ] {
        assert_eq!(pattern.is_match(url), covered, "{url}");
    }
}

/// A key in the file of a node keeps the cluster from setting it.
#[test]
fn a_node_gets_no_key_that_has_its_default() {
    let plan = EXAMPLE.replace("monitoring = [\"10.0.0.20\"]", "");
    let plan = Setup::new().plan(&plan);
    let (name, address) = plan.nodes.first_key_value().unwrap();
    let text = configuration(
        &plan,
        &voters::choose(&plan, &VoterSet::default()),
        name,
        *address,
    )
    .render()
    .unwrap();
    let set: toml::Table = toml::from_str(&text).unwrap();
    let defaults = config::load(&Sources::default()).unwrap().resolved;
    let mut seen = 0;
    for default in defaults {
        let mut parts = default.key.split('.');
        let set = toml::Value::Table(set.clone());
        let found = parts.try_fold(set, |value, part| value.get(part).cloned());
        if let Some(found) = found {
            assert_ne!(Some(found), default.value, "{}", default.key);
            seen += 1;
        }
    }
    assert!(seen > 8, "{text}");
}

/// The section about two sites has a plan that gives each node its zone and both proxies.
#[test]
fn the_documented_plan_for_two_sites_is_one() {
    let page = include_str!("../../../../../docs/concepts/availability.md");
    let plan = Setup::new().plan(shown(page, "```toml\n"));
    let shown = |name: &str| {
        let (name, address) = plan
            .nodes
            .get_key_value(&NodeName::parse(name).unwrap())
            .unwrap();
        configuration(
            &plan,
            &voters::choose(&plan, &VoterSet::default()),
            name,
            *address,
        )
        .render()
        .unwrap()
    };
    assert!(shown("cas2").contains("name = \"cas2\"\nzone = \"north\"\n"));
    assert!(shown("cas3").contains("zone = \"south\"\n"));
    assert!(shown("cas3").contains("trusted_proxies = [\"10.0.0.10\", \"10.1.0.10\"]\n"));
}

/// The block that `page` shows after `opening`.
fn shown<'a>(page: &'a str, opening: &str) -> &'a str {
    let block = page.split(opening).nth(1).unwrap();
    block.split("```").next().unwrap()
}

/// The pages show what the plan that is printed comes to.
#[test]
fn the_documented_configurations_are_these() {
    let plan = Setup::new().plan(EXAMPLE);
    let (name, address) = plan.nodes.first_key_value().unwrap();
    let node = configuration(
        &plan,
        &voters::choose(&plan, &VoterSet::default()),
        name,
        *address,
    )
    .render()
    .unwrap();
    let cluster = include_str!("../../../../../docs/operating/cluster.md");
    let (_, section) = cluster.split_once("\n## Configuration\n").unwrap();
    assert_eq!(shown(section, "```toml\n"), node);
    let page = include_str!("../../../../../docs/reference/proxies.md");
    assert_eq!(shown(page, "```nginx\n"), nginx(&plan).render().unwrap());
    let first = include_str!("../../../../../docs/operating/first-cluster.md");
    assert_eq!(shown(first, "```toml\n"), EXAMPLE);
}

/// Somebody connected a directory on the nodes, and then adds a fourth one.
#[test]
fn a_node_that_is_added_gets_what_the_others_have() {
    let setup = Setup::new();
    setup.write(EXAMPLE).unwrap();
    // The host of cas1, as `install` left it and somebody changed it.
    let host = setup.unpack("cas1");
    for name in [
        "install",
        "castor",
        "castor.service",
        "60-castor.conf",
        "files",
    ] {
        std::fs::remove_file(host.join(name)).unwrap();
    }
    let file = host.join("castor.toml");
    let more = "\n[authn.file]\npath = \"HOST/users.toml\"\n[services]\nfolder = \"HOST/services\"\n\
        [[authn.ldap]]\nurls = [\"ldaps://ldap.example.org\"]\nbind_dn = \"cn=castor\"\n\
        bind_password_file = \"HOST/ldap-password\"\nbase = \"dc=example\"\n";
    let text = std::fs::read_to_string(&file).unwrap();
    let text = text.replace("[cluster]", "[cluster]\nca_file = \"HOST/pki/ca.pem\"");
    let here = host.display().to_string();
    std::fs::write(
        &file,
        (text + more)
            .replace("HOST", &here)
            .replace("/etc/castor", &here),
    )
    .unwrap();
    std::fs::write(host.join("ldap-password"), "secret").unwrap();
    for entry in std::fs::read_dir(host.join("services")).unwrap() {
        std::fs::remove_file(entry.unwrap().path()).unwrap();
    }
    std::fs::write(
        host.join("services/new.json"),
        definition("https://new.example.org/").1,
    )
    .unwrap();
    let ring = std::fs::read_to_string(setup.folder().join("authority/keyring")).unwrap();
    let common = common::export(&file, format!("{ring}# rotated\n")).unwrap();

    let plan = setup.plan(&format!("{EXAMPLE}cas4 = \"10.0.0.4\"\n"));
    let folder = Folder {
        plan: &plan,
        dir: &setup.folder(),
        now_ms: Clock::system().wall_ms(),
        rng: &Rng::system(),
    };
    let notes = folder
        .write(b"the program", None, Some(&common))
        .unwrap()
        .notes;
    assert!(
        notes.iter().any(|note| note.contains("services.old/")),
        "{notes:?}"
    );
    let node = setup.unpack("cas4");
    let text = std::fs::read_to_string(node.join("castor.toml")).unwrap();
    for wanted in [
        "name = \"cas4\"",
        "listen = \"10.0.0.4:8443\"",
        "urls = [\"ldaps://ldap.example.org\"]",
    ] {
        assert!(text.contains(wanted), "{wanted} in {text}");
    }
    let read = |name: &str| std::fs::read_to_string(node.join(name)).unwrap();
    assert_eq!(read("ldap-password"), "secret");
    assert!(
        read("files").contains("\nldap-password\n") && read("files").contains("services/new.json")
    );
    assert_eq!(read("files").matches("services/").count(), 1);
    assert!(read("pki/keyring").ends_with("# rotated\n"));

    // A node of another cluster gives nothing.
    let other = Setup::new();
    other.write(EXAMPLE).unwrap();
    let folder = Folder {
        dir: &other.folder(),
        ..folder
    };
    let says = folder
        .write(b"the program", None, Some(&common))
        .unwrap_err()
        .to_string();
    assert!(says.contains("a different CA"), "{says}");
}

#[test]
fn new_voters_are_spread_over_zones_and_existing_ones_stay() {
    let plan = |nodes: &[&str]| {
        let lines = nodes.iter().zip(1..).map(|(name, n)| {
            format!(
                "{name} = {{ address = \"10.0.1.{n}\", zone = \"{}\" }}\n",
                &name[..1]
            )
        });
        format!(
            "{}[nodes]\n{}",
            EXAMPLE.split("[nodes]").next().unwrap(),
            lines.collect::<String>()
        )
    };
    let setup = Setup::new();
    let write = |text: &str| {
        let written = setup.write(text).unwrap();
        (
            written.voters.join(" "),
            written
                .notes
                .iter()
                .any(|note| note.contains("joined hosts")),
        )
    };
    let five = plan(&["n1", "n2", "s1", "s2", "w"]);
    assert_eq!(write(&five), ("n1 s1 w".to_owned(), false));
    std::fs::remove_file(setup.folder().join("authority/voters")).unwrap();
    assert_eq!(
        write(&five),
        ("n1 n2 s1".to_owned(), false),
        "as release 0.2 chose them"
    );
    assert_eq!(
        write(&plan(&["a", "n1", "n2", "s1"])),
        ("n1 n2 s1".to_owned(), false)
    );
    assert_eq!(
        write(&plan(&["n1", "s1", "s2", "w"])),
        ("n1 s1 w".to_owned(), true)
    );
    assert_eq!(
        write(&format!("voters = ['n1', 's1', 'joined']\n{five}")),
        ("joined n1 s1".to_owned(), true)
    );
}
