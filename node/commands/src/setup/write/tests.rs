//! Tests that the generated files are valid, survive later runs, and match the examples in the
//! manual.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use super::super::plan::PLAN_TEMPLATE;
use super::*;
use crate::CommandError;
use castor_config::{self as config, ConfigSources};
use castor_util::clock::Clock;

struct SetupFixture {
    dir: tempfile::TempDir,
}

impl SetupFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { dir }
    }

    fn plan(&self, text: &str) -> SetupPlan {
        let file = self.dir.path().join("cluster.toml");
        std::fs::write(&file, text).unwrap();
        SetupPlan::read(&file, Clock::system().wall_ms()).unwrap()
    }

    fn write(&self, text: &str) -> anyhow::Result<SetupSummary> {
        self.write_at(text, Clock::system().wall_ms())
    }

    fn write_at(&self, text: &str, now_ms: WallMs) -> anyhow::Result<SetupSummary> {
        let writer = SetupWriter {
            plan: &self.plan(text),
            dir: &self.folder(),
            now_ms,
            rng: &Rng::system(),
        };
        writer.write(b"the program", None, None)
    }

    fn folder(&self) -> PathBuf {
        self.dir.path().join("cluster")
    }

    /// Reads all files in the setup directory except the archives.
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
fn node_archive_passes_preflight() {
    let setup = SetupFixture::new();
    let summary = setup.write(PLAN_TEMPLATE).unwrap();
    assert_eq!(summary.hosts.len(), 4);
    let node = setup.unpack("cas2");
    let mut text = std::fs::read_to_string(node.join("castor.toml")).unwrap();
    text = text.replace("/etc/castor/pki", node.join("pki").to_str().unwrap());
    text = text.replace("/var/log/castor", setup.dir.path().to_str().unwrap());
    let file = node.join("here.toml");
    std::fs::write(&file, text).unwrap();
    let set_path = |key: &str, path: &str| format!("{key}={}", node.join(path).display());
    let sources = ConfigSources {
        file: Some(file),
        env: Vec::new(),
        set: vec![
            set_path("cluster.ca_file", "pki/ca.pem"),
            set_path("cluster.certificate", "pki/node.pem"),
            set_path("cluster.key", "pki/node.key"),
            set_path("cluster.keyring_file", "pki/keyring"),
            set_path("authn.file.path", "users.toml"),
            set_path("services.folder", "services"),
            set_path("ops.admin_socket", "admin.sock"),
        ],
    };
    let loaded = config::load(&sources).unwrap();
    let config = &loaded.config;
    assert_eq!(config.cluster.seeds.len(), 3);
    assert!(config.ops.allow[0].contains("10.0.0.20".parse().unwrap()));
    let inputs = castor_preflight::check(loaded, &Clock::system(), &Rng::system()).unwrap();
    assert!(inputs.skipped_entries().is_empty());
    assert_eq!(inputs.node.as_str(), "cas2");
    assert_eq!(inputs.services.registry().snapshot().len(), 1);
}

#[test]
fn only_nodes_of_a_restored_cluster_expect_documents() {
    let setup = SetupFixture::new();
    let write_node_file = || {
        setup.write(PLAN_TEMPLATE).unwrap();
        let text = std::fs::read_to_string(setup.unpack("cas1").join("castor.toml")).unwrap();
        text.parse::<toml::Table>().unwrap()
    };
    assert_eq!(write_node_file()["cluster"].get("expect_documents"), None);

    crate::setup::mark_restored(&setup.folder()).unwrap();

    let file = write_node_file();
    assert_eq!(file["cluster"]["expect_documents"].as_bool(), Some(true));
}

#[test]
fn only_new_plans_turn_the_journal_on() {
    let setup = SetupFixture::new();
    for (line, expected) in [
        ("journal = true", Some("snapshot = \"journal\"")),
        ("journal = false", Some("snapshot = \"off\"")),
        ("", None),
    ] {
        setup
            .write(&PLAN_TEMPLATE.replace("journal = true", line))
            .unwrap();
        let text = std::fs::read_to_string(setup.unpack("cas1").join("castor.toml")).unwrap();
        assert_eq!(
            text.lines().find(|line| line.starts_with("snapshot")),
            expected
        );
    }
}

#[test]
fn adding_node_keeps_existing_files() {
    let setup = SetupFixture::new();
    let first = setup.write(PLAN_TEMPLATE).unwrap();
    assert!(first.password.is_some());
    let users = setup.folder().join("users.toml");
    let edited = std::fs::read_to_string(&users).unwrap() + "# mine\n";
    std::fs::write(&users, &edited).unwrap();
    let before = setup.files();
    let four_node_plan = format!("{PLAN_TEMPLATE}cas4 = \"10.0.0.4\"\n");
    let second = setup.write(&four_node_plan).unwrap();
    assert_eq!((second.password, second.hosts.len()), (None, 5));
    let node_dir = setup.folder().join("authority/cas4");
    assert_eq!(
        second.created,
        [node_dir.join("node.pem"), node_dir.join("http.pem")]
    );
    let after = setup.files();
    for (path, bytes) in before {
        let is_unchanged = after[&path] == bytes || path.ends_with("prometheus.yml");
        assert!(is_unchanged, "{}", path.display());
    }
    let node = setup.unpack("cas4");
    assert_eq!(
        std::fs::read_to_string(node.join("users.toml")).unwrap(),
        edited
    );
}

#[test]
fn other_cluster_name_and_missing_ca_key_are_rejected() {
    let setup = SetupFixture::new();
    setup.write(PLAN_TEMPLATE).unwrap();
    let other = PLAN_TEMPLATE.replace("name = \"example\"", "name = \"other\"");
    let message = setup.write(&other).unwrap_err().to_string();
    assert!(message.contains("--dir"), "{message}");
    std::fs::remove_file(setup.folder().join("authority/ca.key")).unwrap();
    let message = setup.write(PLAN_TEMPLATE).unwrap_err().to_string();
    assert!(message.contains("restore it"), "{message}");
}

#[test]
fn lost_keyring_or_ca_is_detected() {
    let setup = SetupFixture::new();
    setup.write(PLAN_TEMPLATE).unwrap();
    let ca_dir = setup.folder().join("authority");
    let remove = |name: &str| std::fs::remove_file(ca_dir.join(name)).unwrap();
    // The nodes still have the old key ring, so a new one must not be generated.
    let ring = std::fs::read(ca_dir.join("keyring")).unwrap();
    remove("keyring");
    let message = setup.write(PLAN_TEMPLATE).unwrap_err().to_string();
    assert!(message.contains("/etc/castor/pki"), "{message}");
    std::fs::write(ca_dir.join("keyring"), ring).unwrap();
    remove("ca.pem");
    let message = setup.write(PLAN_TEMPLATE).unwrap_err().to_string();
    assert!(message.contains("restore it"), "{message}");
    remove("ca.key");
    let created = setup.write(PLAN_TEMPLATE).unwrap().created;
    let issued = created.iter().filter(|path| path.ends_with("node.pem"));
    assert_eq!(issued.count(), 3, "{created:?}");
}

/// The operator may have had the key certified by another CA.
#[test]
fn renewal_keeps_private_keys() {
    let setup = SetupFixture::new();
    setup.write(PLAN_TEMPLATE).unwrap();
    let before = setup.files();
    let later = Clock::system().wall_ms() + 800 * 86_400_000;
    let second = setup.write_at(PLAN_TEMPLATE, later).unwrap();
    // Two certificates for each node, and one for the proxy.
    assert_eq!(second.created.len(), 7, "{:?}", second.created);
    let after = setup.files();
    for certificate in &second.created {
        assert_ne!(after[certificate], before[certificate]);
        let key = certificate.with_extension("key");
        assert_eq!(after[&key], before[&key], "{}", key.display());
        castor_server::tls::load(certificate, &key, later).unwrap();
    }
}

#[test]
fn certificate_from_other_ca_is_not_replaced() {
    let setup = SetupFixture::new();
    setup.write(PLAN_TEMPLATE).unwrap();
    let now_ms = Clock::system().wall_ms();
    let other = CertificateAuthority::create_web("other", now_ms, 90).unwrap();
    let front = CertificateFiles::new(&setup.folder().join("authority"), "front");
    let key = std::fs::read_to_string(&front.key).unwrap();
    let hosts = ["sso.example.org".to_owned()];
    for (days, is_accepted) in [(90, true), (30, false)] {
        let signed = other.renew_web(&key, &hosts, now_ms, days).unwrap();
        std::fs::write(&front.certificate, &signed.certificate).unwrap();
        let summary = setup.write(PLAN_TEMPLATE);
        assert_eq!(summary.is_ok(), is_accepted, "{summary:?}");
        let kept = std::fs::read_to_string(&front.certificate).unwrap();
        assert_eq!(kept, signed.certificate);
    }
}

#[test]
fn password_option_is_rejected_when_users_file_exists() {
    let setup = SetupFixture::new();
    let first = setup.write(PLAN_TEMPLATE).unwrap();
    assert!(super::super::render_summary(&first).contains("/login as testuser with"));
    let second = setup.write(PLAN_TEMPLATE).unwrap();
    let message = super::super::render_summary(&second);
    assert!(!message.contains("testuser"), "{message}");
    let args = super::super::SetupWriteArgs {
        plan: setup.dir.path().join("cluster.toml"),
        dir: None,
        program: None,
        password: true,
        from: None,
        json: false,
    };
    let result = super::super::run_write(&args, &Clock::system(), &Rng::system());
    let Err(CommandError::Usage(message)) = result else {
        panic!("{result:?}");
    };
    assert!(message.contains("castor password hash"), "{message}");
}

/// Otherwise the generated password would never be shown.
#[test]
fn failed_run_creates_no_users_file() {
    let setup = SetupFixture::new();
    let services = setup.folder().join("services");
    std::fs::create_dir_all(&services).unwrap();
    std::fs::write(services.join("broken-1.json"), "{").unwrap();
    assert!(setup.write(PLAN_TEMPLATE).is_err());
    std::fs::remove_file(services.join("broken-1.json")).unwrap();
    assert!(setup.write(PLAN_TEMPLATE).unwrap().password.is_some());
}

#[test]
fn service_public_key_need_not_exist_locally() {
    let setup = SetupFixture::new();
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
    setup.write(PLAN_TEMPLATE).unwrap();
}

#[test]
fn generated_definition_matches_only_its_service() {
    let (name, text) = initial_definition("https://app.example.org/");
    assert!(
        name.starts_with("app.example.org-") && name.ends_with(".json"),
        "{name}"
    );
    let definition: serde_json::Value = serde_json::from_str(&text).unwrap();
    let pattern = regex::Regex::new(definition["serviceId"].as_str().unwrap()).unwrap();
    for (url, matches) in [
        ("https://app.example.org", true),
        ("https://app.example.org/home?a=b", true),
        ("https://app.example.org.example.net/", false),
        ("https://appXexample.org/", false),
        ("http://app.example.org/", false),
    ] {
        assert_eq!(pattern.is_match(url), matches, "{url}");
    }
}

/// A setting in a node's file would override the cluster-wide value.
#[test]
fn node_config_omits_default_values() {
    let plan = PLAN_TEMPLATE.replace("monitoring = [\"10.0.0.20\"]", "");
    let plan = SetupFixture::new().plan(&plan);
    let (name, address) = plan.nodes.first_key_value().unwrap();
    let text = node_params(
        &plan,
        &voters::choose(&plan, &VoterSet::default()),
        name,
        *address,
    )
    .render()
    .unwrap();
    let generated: toml::Table = toml::from_str(&text).unwrap();
    let defaults = config::load(&ConfigSources::default()).unwrap().resolved;
    let mut count = 0;
    for default in defaults {
        let mut parts = default.key.split('.');
        let generated = toml::Value::Table(generated.clone());
        let configured = parts.try_fold(generated, |value, part| value.get(part).cloned());
        if let Some(configured) = configured {
            assert_ne!(Some(configured), default.value, "{}", default.key);
            count += 1;
        }
    }
    assert!(count > 8, "{text}");
}

#[test]
fn documented_two_site_plan_is_valid() {
    let page = include_str!("../../../../../docs/concepts/availability.md");
    let plan = SetupFixture::new().plan(code_block(page, "```toml\n"));
    let render = |name: &str| {
        let (name, address) = plan
            .nodes
            .get_key_value(&NodeName::parse(name).unwrap())
            .unwrap();
        node_params(
            &plan,
            &voters::choose(&plan, &VoterSet::default()),
            name,
            *address,
        )
        .render()
        .unwrap()
    };
    assert!(render("cas2").contains("name = \"cas2\"\nzone = \"north\"\n"));
    assert!(render("cas3").contains("zone = \"south\"\n"));
    assert!(render("cas3").contains("trusted_proxies = [\"10.0.0.10\", \"10.1.0.10\"]\n"));
}

/// Returns the code block that starts with `opening`.
fn code_block<'a>(page: &'a str, opening: &str) -> &'a str {
    let block = page.split(opening).nth(1).unwrap();
    block.split("```").next().unwrap()
}

#[test]
fn documented_configs_match_generated_ones() {
    let plan = SetupFixture::new().plan(PLAN_TEMPLATE);
    let (name, address) = plan.nodes.first_key_value().unwrap();
    let node = node_params(
        &plan,
        &voters::choose(&plan, &VoterSet::default()),
        name,
        *address,
    )
    .render()
    .unwrap();
    let cluster = include_str!("../../../../../docs/operating/cluster.md");
    let (_, section) = cluster.split_once("\n## Configuration\n").unwrap();
    assert_eq!(code_block(section, "```toml\n"), node);
    let page = include_str!("../../../../../docs/reference/proxies.md");
    assert_eq!(
        code_block(page, "```nginx\n"),
        nginx_params(&plan).render().unwrap()
    );
    let first = include_str!("../../../../../docs/operating/first-cluster.md");
    assert_eq!(code_block(first, "```toml\n"), PLAN_TEMPLATE);
}

/// The operator configures a directory on the running nodes, and then adds a fourth node.
#[test]
fn added_node_gets_exported_configuration() {
    let setup = SetupFixture::new();
    setup.write(PLAN_TEMPLATE).unwrap();
    // Simulate the host of cas1 after `install` and some manual edits.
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
    let extra = "\n[authn.file]\npath = \"HOST/users.toml\"\n[services]\nfolder = \"HOST/services\"\n\
        [[authn.ldap]]\nurls = [\"ldaps://ldap.example.org\"]\nbind_dn = \"cn=castor\"\n\
        bind_password_file = \"HOST/ldap-password\"\nbase = \"dc=example\"\n";
    let text = std::fs::read_to_string(&file).unwrap();
    let text = text.replace("[cluster]", "[cluster]\nca_file = \"HOST/pki/ca.pem\"");
    let host_dir = host.display().to_string();
    std::fs::write(
        &file,
        (text + extra)
            .replace("HOST", &host_dir)
            .replace("/etc/castor", &host_dir),
    )
    .unwrap();
    std::fs::write(host.join("ldap-password"), "secret").unwrap();
    for name in [JOIN_CA, JOIN_KEYRING] {
        std::fs::write(setup.folder().join("authority").join(name), "replaced").unwrap();
        std::fs::write(host.join("pki").join(name), name).unwrap();
    }
    for entry in std::fs::read_dir(host.join("services")).unwrap() {
        std::fs::remove_file(entry.unwrap().path()).unwrap();
    }
    std::fs::write(
        host.join("services/new.json"),
        initial_definition("https://new.example.org/").1,
    )
    .unwrap();
    let ring = std::fs::read_to_string(setup.folder().join("authority/keyring")).unwrap();
    let export = common::export(&file, format!("{ring}# rotated\n")).unwrap();

    let plan = setup.plan(&format!("{PLAN_TEMPLATE}cas4 = \"10.0.0.4\"\n"));
    let writer = SetupWriter {
        plan: &plan,
        dir: &setup.folder(),
        now_ms: Clock::system().wall_ms(),
        rng: &Rng::system(),
    };
    let notes = writer
        .write(b"the program", None, Some(&export))
        .unwrap()
        .notes;
    assert!(
        notes.iter().any(|note| note.contains("services.old/")),
        "{notes:?}"
    );
    let node = setup.unpack("cas4");
    let text = std::fs::read_to_string(node.join("castor.toml")).unwrap();
    for expected in [
        "name = \"cas4\"",
        "listen = \"10.0.0.4:8443\"",
        "urls = [\"ldaps://ldap.example.org\"]",
    ] {
        assert!(text.contains(expected), "{expected} is missing from {text}");
    }
    let read = |name: &str| std::fs::read_to_string(node.join(name)).unwrap();
    assert_eq!(read("ldap-password"), "secret");
    assert!(
        read("files").contains("\nldap-password\n") && read("files").contains("services/new.json")
    );
    assert_eq!(read("files").matches("services/").count(), 1);
    assert!(read("pki/keyring").ends_with("# rotated\n"));
    for name in [JOIN_CA, JOIN_KEYRING] {
        assert_eq!(read(&format!("pki/{name}")), name);
        assert!(read("files").contains(&format!("\npki/{name}\n")));
    }

    // An export from another cluster is rejected.
    let other = SetupFixture::new();
    other.write(PLAN_TEMPLATE).unwrap();
    let writer = SetupWriter {
        dir: &other.folder(),
        ..writer
    };
    let message = writer
        .write(b"the program", None, Some(&export))
        .unwrap_err()
        .to_string();
    assert!(message.contains("a different CA"), "{message}");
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
            PLAN_TEMPLATE.split("[nodes]").next().unwrap(),
            lines.collect::<String>()
        )
    };
    let setup = SetupFixture::new();
    let write = |text: &str| {
        let summary = setup.write(text).unwrap();
        (
            summary.voters.join(" "),
            summary
                .notes
                .iter()
                .any(|note| note.contains("joined hosts")),
        )
    };
    let five_node_plan = plan(&["n1", "n2", "s1", "s2", "w"]);
    assert_eq!(write(&five_node_plan), ("n1 s1 w".to_owned(), false));
    std::fs::remove_file(setup.folder().join("authority/voters")).unwrap();
    assert_eq!(
        write(&five_node_plan),
        ("n1 n2 s1".to_owned(), false),
        "the same choice as in release 0.2"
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
        write(&format!(
            "voters = ['n1', 's1', 'joined']\n{five_node_plan}"
        )),
        ("joined n1 s1".to_owned(), true)
    );
}
