//! Tests the commands that need no node, as a shell would call them.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use clap::CommandFactory as _;

use super::*;

fn pki(args: &[&str]) -> Done {
    let mut line = vec!["castor", "pki"];
    line.extend(args);
    match Castor::try_parse_from(line).unwrap().command {
        Command::Pki(args) => pki::run(&args),
        other => panic!("{other:?}"),
    }
}

fn says(done: Done) -> String {
    match done {
        Err(Failure::Failed(error)) => format!("{error:#}"),
        Err(Failure::Usage(says)) => says,
        other => panic!("{other:?}"),
    }
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn the_commands_are_consistent_and_have_examples() {
    fn walk(command: &clap::Command) {
        if command.has_subcommands() {
            command.get_subcommands().for_each(walk);
        } else if command.get_name() != "help" {
            let help = command.get_after_help().map(ToString::to_string);
            let help = help.unwrap_or_default();
            assert!(help.contains("Example"), "{}", command.get_name());
        }
    }
    Castor::command().debug_assert();
    walk(&Castor::command());
}

#[test]
fn an_authority_a_ring_and_a_certificate_make_a_node() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let folder = dir.path().to_str().unwrap();
    pki(&["init", "--cluster", "example", "--dir", folder]).unwrap();
    pki(&["issue", "cas1", "--dir", folder]).unwrap();
    for (name, expected) in [
        ("ca.pem", 0o644),
        ("ca.key", 0o600),
        ("keyring", 0o600),
        ("cas1/node.pem", 0o644),
        ("cas1/node.key", 0o600),
    ] {
        assert_eq!(mode(&at(name)), expected, "{name}");
    }
    let read = |name: &str| std::fs::read(at(name)).unwrap();
    let (certificate, key, authority) =
        (read("cas1/node.pem"), read("cas1/node.key"), read("ca.pem"));
    let pem = castor_replication::driver::tls::IdentityPem {
        certificate: &certificate,
        key: &key,
        authority: &authority,
    };
    let node = castor_proto::ids::NodeName::parse("cas1").unwrap();
    let now = castor_util::clock::Clock::system().wall_ms();
    castor_replication::driver::tls::NodeIdentity::from_pem(&pem, "example", &node, now).unwrap();
    let ring = String::from_utf8(read("keyring")).unwrap();
    castor_proto::seal::keyring::KeyRing::parse(&ring).unwrap();
}

#[test]
fn files_are_never_replaced_unasked() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().to_str().unwrap();
    pki(&["init", "--cluster", "example", "--dir", folder]).unwrap();
    pki(&["issue", "cas1", "--dir", folder]).unwrap();
    let read = |name: &str| std::fs::read(dir.path().join(name)).unwrap();
    let before = (read("ca.key"), read("keyring"), read("cas1/node.key"));
    let refused = says(pki(&["init", "--cluster", "example", "--dir", folder]));
    assert!(refused.contains("--force"), "{refused}");
    let refused = says(pki(&["issue", "cas1", "--dir", folder]));
    assert!(refused.contains("--force"), "{refused}");
    assert_eq!(
        before,
        (read("ca.key"), read("keyring"), read("cas1/node.key"))
    );
    pki(&["renew", "cas1", "--dir", folder]).unwrap();
    assert_ne!(before.2, read("cas1/node.key"));
    assert_eq!(before.0, read("ca.key"));
}

#[test]
fn a_mistyped_node_gets_no_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().to_str().unwrap();
    let elsewhere = dir.path().join("elsewhere/host");
    let elsewhere = elsewhere.to_str().unwrap();
    pki(&["init", "--cluster", "example", "--dir", folder]).unwrap();
    let none = says(pki(&["renew", "cas1", "--dir", folder]));
    assert!(none.contains("castor pki issue cas1"), "{none}");
    pki(&["renew", "cas7", "--dir", folder, "--out", elsewhere]).unwrap();
    pki(&["issue", "cas1", "--dir", folder]).unwrap();
    pki(&["issue", "cas2", "--dir", folder]).unwrap();
    for out in [&[][..], &["--out", elsewhere]] {
        let wrong = [&["renew", "csa1", "--dir", folder], out].concat();
        let refused = says(pki(&wrong));
        assert!(refused.contains("cas1, cas2"), "{refused}");
    }
    assert!(!dir.path().join("csa1").exists());
    pki(&["renew", "cas7", "--dir", folder, "--out", elsewhere]).unwrap();
}

#[test]
fn wrong_names_and_missing_files_are_told_with_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().to_str().unwrap();
    let missing = says(pki(&["issue", "cas1", "--dir", folder]));
    assert!(missing.contains("castor pki init"), "{missing}");
    let name = says(pki(&["init", "--cluster", "A B", "--dir", folder]));
    assert!(name.contains("not a cluster name"), "{name}");
    let node = Castor::try_parse_from(["castor", "pki", "issue", "CAS 1"]).unwrap_err();
    assert_eq!(node.exit_code(), 2);
}

fn services(args: &[&str]) -> Done {
    let all = ["castor", "services"].iter().chain(args);
    match Castor::try_parse_from(all).unwrap().command {
        Command::Services(args) => services::run(&args),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_folder_with_a_refused_definition_fails_the_check() {
    let testdata =
        |name: &str| format!("{}/../services/testdata/{name}", env!("CARGO_MANIFEST_DIR"));
    for json in [&[][..], &["--json"]] {
        let check = |folder: &str| services(&[&["check", folder], json].concat());
        check(&testdata("definitions")).unwrap();
        let refused = check(&testdata("refused")).unwrap_err();
        let Failure::Failed(error) = refused else {
            panic!("{refused:?}");
        };
        assert_eq!(error.to_string(), "5 of 6 definitions refused");
        let nowhere = says(check(&testdata("nowhere")));
        assert_eq!(nowhere, "the folder is refused");
    }
    let folder = format!("services.folder=\"{}\"", testdata("refused"));
    let missing = "/nonexistent/castor.toml";
    let nowhere = "/nonexistent/admin.sock";
    let list = [
        &["list", "--config", missing, "--socket", nowhere],
        &["--set", &*folder][..],
    ];
    let list = services(&list.concat());
    assert!(matches!(list, Err(Failure::Usage(_))), "{list:?}");
}

#[test]
fn an_account_is_tested_from_an_address() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let hash = castor_authn::password::hash(
        "x",
        castor_authn::password::DEFAULT_COST,
        &castor_util::clock::Rng::seeded(1),
    );
    let user = format!(
        "[[user]]\nname = \"lee\"\npassword = \"{}\"\n",
        hash.unwrap()
    );
    std::fs::write(at("users.toml"), user).unwrap();
    std::fs::create_dir(at("services")).unwrap();
    let definition = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 1, "name": "Wiki",
        "serviceId": "^https://wiki\\.edu/.*", "accessStrategy": {
        "@class": "org.apereo.cas.services.HttpRequestRegisteredServiceAccessStrategy", "ipAddress": "^10\\."}}"#;
    std::fs::write(at("services/Wiki-1.json"), definition).unwrap();
    let config = "[authn.file]\npath = \"users.toml\"\n[services]\nfolder = \"services\"\n\
                  [ops]\nadmin_socket = \"admin.sock\"\n";
    std::fs::write(at("castor.toml"), config).unwrap();
    let file = at("castor.toml");
    let line = ["castor", "accounts", "test", "lee", "--config"].map(str::to_owned);
    let test = |more: &[&str]| {
        let more = more.iter().map(|one| (*one).to_owned());
        let line = line.iter().cloned().chain([file.display().to_string()]);
        match Castor::try_parse_from(line.chain(more))?.command {
            Command::Accounts(args) => Ok::<_, clap::Error>(accounts::run(&args)),
            other => panic!("{other:?}"),
        }
    };
    let wiki = ["--service", "https://wiki.edu/"];
    let from = |address| test(&[&wiki[..], &["--address", address]].concat()).unwrap();
    from("10.1.2.3").unwrap();
    let refused = says(from("192.0.2.1"));
    assert!(refused.contains("certain IP addresses"), "{refused}");
    assert!(
        test(&["--address", "10.1.2.3"]).is_err(),
        "without an application"
    );
}

#[test]
fn accounts_are_tested_before_there_is_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let config = "[authn.file]\npath = \"none.toml\"\n[ops]\nadmin_socket = \"admin.sock\"\n\
                  [[authn.ldap]]\nurls = [\"ldaps://127.0.0.1:1\"]\nbase = \"dc=x\"\nbind_dn = \"cn=y\"\n\
                  bind_password_file = \"none\"\n";
    let file = dir.path().join("castor.toml");
    std::fs::write(&file, config).unwrap();
    let line = [
        "castor",
        "accounts",
        "test",
        "ada",
        "--config",
        file.to_str().unwrap(),
    ];
    let Command::Accounts(args) = Castor::try_parse_from(line).unwrap().command else {
        panic!("another command");
    };
    let refused = accounts::run(&args);
    assert!(matches!(refused, Err(Failure::Failed(_))), "{refused:?}");
    assert_eq!(says(refused), "ada cannot log in");
}

#[test]
fn the_configuration_of_a_node_gets_what_it_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name).display().to_string();
    let own = "# Made by hand.\n[http]\npublic_url = \"https://new.example.edu/cas\"\n\n[http.tls]\n\
               certificate = \"a.pem\"\nkey = \"a.key\"\n";
    let old = "cas.server.prefix=https://sso.example.edu/cas\ncas.logout.follow-service-redirects=true\n\
               cas.tgc.same-site-policy=lax\nserver.port=8443\n\
               cas.service-registry.json.location=file:/etc/cas/services\n\
               cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\ncas.authn.ldap[0].base-dn=dc=example\n";
    std::fs::write(at("castor.toml"), own).unwrap();
    std::fs::write(at("cas.properties"), old).unwrap();
    let add = || {
        let line = [
            "castor",
            "config",
            "import",
            &at("cas.properties"),
            "--into",
            &at("castor.toml"),
        ];
        match Castor::try_parse_from(line).unwrap().command {
            Command::Config(args) => config::run(args),
            other => panic!("{other:?}"),
        }
    };
    add().unwrap();
    let once = std::fs::read_to_string(at("castor.toml")).unwrap();
    let read: toml::Table = once.parse().unwrap();
    assert!(
        once.starts_with("# Made by hand.\n[http]\nprefix = \"/cas\""),
        "{once}"
    );
    assert_eq!(
        read["http"]["public_url"].as_str(),
        Some("https://new.example.edu/cas")
    );
    assert_eq!(
        read["logout"]["follow_service_redirects"].as_bool(),
        Some(true)
    );
    assert_eq!(read["web"]["cookie"]["same_site"].as_str(), Some("lax"));
    assert_eq!(
        read["authn"]["ldap"][0]["base"].as_str(),
        Some("dc=example")
    );
    assert!(
        read["http"].get("listen").is_none() && read.get("services").is_none(),
        "{once}"
    );
    assert_eq!(
        std::fs::read_to_string(at("castor.toml.before")).unwrap(),
        own
    );
    add().unwrap();
    assert_eq!(std::fs::read_to_string(at("castor.toml")).unwrap(), once);
    let before = std::fs::read_to_string(at("castor.toml.before")).unwrap();
    assert_eq!(before, own, "nothing was added the second time");

    std::fs::write(at("castor.toml"), "[ http ]\n").unwrap();
    add().unwrap();
    let added = std::fs::read_to_string(at("castor.toml")).unwrap();
    assert!(added.starts_with("[ http ]\npublic_url = "), "{added}");

    std::fs::write(at("castor.toml"), "http = {}\n").unwrap();
    let refused = says(add());
    assert!(refused.contains("with --out"), "{refused}");

    std::fs::write(at("castor.toml"), "[http]\n[http]\n").unwrap();
    let refused = says(add());
    assert!(refused.contains("line 1 has [http] already"), "{refused}");
}

/// Compares a page of the documentation with its expected text; `CASTOR_BLESS=1` writes the page.
fn is_current(page: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs")
        .join(page);
    if std::env::var_os("CASTOR_BLESS").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
    }
    let kept = std::fs::read_to_string(&path).unwrap_or_default();
    let differs = kept.lines().zip(text.lines()).find(|(a, b)| a != b);
    assert!(
        kept == text,
        "docs/{page} is not current, first difference: {differs:?}; CASTOR_BLESS=1 writes it"
    );
}

#[test]
fn the_configuration_page_is_current() {
    let text = castor_config::reference::as_markdown();
    is_current("reference/configuration.md", &text);
}

#[test]
fn the_commands_page_is_current() {
    is_current("reference/cli.md", &reference::as_markdown());
}

/// Every configuration in the documentation is accepted.
#[test]
fn configurations_in_the_documents_are_accepted() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let mut seen = 0;
    for page in ["operating/cluster.md", "operating/install.md"] {
        let text = std::fs::read_to_string(docs.join(page)).unwrap();
        for block in text.split("```toml\n").skip(1) {
            let toml = block.split("```").next().unwrap();
            // This is a users file, which the test next to its reader checks.
            if toml.starts_with("[[user]]") {
                continue;
            }
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("castor.toml");
            std::fs::write(&file, toml).unwrap();
            let sources = Sources {
                file: Some(file),
                ..Default::default()
            };
            castor_config::load(&sources).unwrap_or_else(|error| panic!("{page}: {error}"));
            seen += 1;
        }
    }
    assert!(seen > 0, "no configuration found in any page");
}
