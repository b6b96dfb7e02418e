//! Tests the commands that need no node, as a shell would call them.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use clap::CommandFactory as _;

use super::*;

fn run_pki(args: &[&str]) -> CommandResult {
    let mut argv = vec!["castor", "pki"];
    argv.extend(args);
    match Cli::try_parse_from(argv).unwrap().command {
        Command::Pki(args) => pki::run(&args),
        other => panic!("{other:?}"),
    }
}

fn error_message(result: CommandResult) -> String {
    match result {
        Err(CommandError::Failed(error)) => format!("{error:#}"),
        Err(CommandError::Usage(message)) => message,
        other => panic!("{other:?}"),
    }
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn commands_are_consistent_and_have_examples() {
    fn walk(command: &clap::Command) {
        if command.has_subcommands() {
            command.get_subcommands().for_each(walk);
        } else if command.get_name() != "help" {
            let help = command.get_after_help().map(ToString::to_string);
            let help = help.unwrap_or_default();
            assert!(help.contains("Example"), "{}", command.get_name());
        }
    }
    Cli::command().debug_assert();
    walk(&Cli::command());
}

/// The commands that end, delete or change nothing that exists in a cluster, with their subcommands.
const COMMANDS_THAT_SELECT_NO_CHANGE: [&str; 29] = [
    "accounts test",
    "audit",
    "config check",
    "config import",
    "config show",
    "demo",
    "doctor",
    "factors show",
    "health",
    "join",
    "mail test",
    "oidc add",
    "oidc show",
    "pki",
    "saml add",
    "saml federation add",
    "saml metadata",
    "serve",
    "services check",
    "services find",
    "services list",
    "sessions list",
    "sessions show",
    "setup",
    "throttle list",
    "token",
    "password",
    "manual",
    "capacity",
];

/// The arguments of other commands that are values, and select nothing.
const ARGUMENTS_THAT_SELECT_NOTHING: [&str; 3] = [
    "factors import key_host",
    "journal discard set",
    "settings set value",
];

/// A new argument fails here unless it is a `Selector`, or is in one of the lists above.
#[test]
fn blank_selector_is_a_usage_error_in_every_command() {
    fn find_lenient(path: &str, command: &clap::Command, lenient: &mut Vec<String>) {
        if COMMANDS_THAT_SELECT_NO_CHANGE.contains(&path) {
            return;
        }

        let with_values = command
            .get_arguments()
            .filter(|argument| argument.get_action().takes_values());
        for argument in with_values {
            let parser = argument.get_value_parser();
            let accepts = |text: &str| {
                let only_value = clap::Arg::new("value").value_parser(parser.clone());
                let alone = clap::Command::new("castor").arg(only_value);
                alone.try_get_matches_from(["castor", text]).is_ok()
            };
            let is_path = parser.type_id() == clap::builder::ValueParser::path_buf().type_id();
            if accepts("") || accepts(" ") && !is_path {
                lenient.push(format!("{path} {}", argument.get_id()));
            }
        }

        for child in command
            .get_subcommands()
            .filter(|child| child.get_name() != "help")
        {
            find_lenient(
                format!("{path} {}", child.get_name()).trim(),
                child,
                lenient,
            );
        }
    }

    let mut command = Cli::command();
    command.build();
    let mut lenient = Vec::new();
    find_lenient("", &command, &mut lenient);
    lenient.sort();
    assert_eq!(lenient, ARGUMENTS_THAT_SELECT_NOTHING);

    let error = Cli::try_parse_from(["castor", "sessions", "end", "--service", ""]).unwrap_err();
    assert_eq!(error.exit_code(), 2);
    assert!(error.to_string().contains("must not be empty"), "{error}");
}

#[test]
fn pki_init_and_issue_create_valid_node_identity() {
    let dir = tempfile::tempdir().unwrap();
    let path_to = |name: &str| dir.path().join(name);
    let folder = dir.path().to_str().unwrap();
    run_pki(&["init", "--cluster", "example", "--dir", folder]).unwrap();
    run_pki(&["issue", "cas1", "--dir", folder]).unwrap();
    for (name, expected) in [
        ("ca.pem", 0o644),
        ("ca.key", 0o600),
        ("keyring", 0o600),
        ("cas1/node.pem", 0o644),
        ("cas1/node.key", 0o600),
    ] {
        assert_eq!(mode(&path_to(name)), expected, "{name}");
    }
    let read = |name: &str| std::fs::read(path_to(name)).unwrap();
    let (certificate, key, ca_pem) = (read("cas1/node.pem"), read("cas1/node.key"), read("ca.pem"));
    let pem = castor_replication::driver::tls::IdentityPem {
        certificate: &certificate,
        key: &key,
        ca: &ca_pem,
    };
    let node = castor_proto::ids::NodeName::parse("cas1").unwrap();
    let now = castor_util::clock::Clock::system().wall_ms();
    castor_replication::driver::tls::NodeIdentity::from_pem(&pem, "example", &node, now).unwrap();
    let ring = String::from_utf8(read("keyring")).unwrap();
    castor_proto::seal::keyring::KeyRing::parse(&ring).unwrap();
}

#[test]
fn pki_does_not_overwrite_without_force() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().to_str().unwrap();
    run_pki(&["init", "--cluster", "example", "--dir", folder]).unwrap();
    run_pki(&["issue", "cas1", "--dir", folder]).unwrap();
    let read = |name: &str| std::fs::read(dir.path().join(name)).unwrap();
    let before = (read("ca.key"), read("keyring"), read("cas1/node.key"));
    let failure = error_message(run_pki(&["init", "--cluster", "example", "--dir", folder]));
    assert!(failure.contains("--force"), "{failure}");
    let failure = error_message(run_pki(&["issue", "cas1", "--dir", folder]));
    assert!(failure.contains("--force"), "{failure}");
    assert_eq!(
        before,
        (read("ca.key"), read("keyring"), read("cas1/node.key"))
    );
    run_pki(&["renew", "cas1", "--dir", folder]).unwrap();
    assert_ne!(before.2, read("cas1/node.key"));
    assert_eq!(before.0, read("ca.key"));
}

#[test]
fn renew_rejects_unknown_node() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().to_str().unwrap();
    let out_dir = dir.path().join("elsewhere/host");
    let out_dir = out_dir.to_str().unwrap();
    run_pki(&["init", "--cluster", "example", "--dir", folder]).unwrap();
    let failure = error_message(run_pki(&["renew", "cas1", "--dir", folder]));
    assert!(failure.contains("castor pki issue cas1"), "{failure}");
    run_pki(&["renew", "cas7", "--dir", folder, "--out", out_dir]).unwrap();
    run_pki(&["issue", "cas1", "--dir", folder]).unwrap();
    run_pki(&["issue", "cas2", "--dir", folder]).unwrap();
    for out in [&[][..], &["--out", out_dir]] {
        let mistyped = [&["renew", "csa1", "--dir", folder], out].concat();
        let failure = error_message(run_pki(&mistyped));
        assert!(failure.contains("cas1, cas2"), "{failure}");
    }
    assert!(!dir.path().join("csa1").exists());
    run_pki(&["renew", "cas7", "--dir", folder, "--out", out_dir]).unwrap();
}

#[test]
fn pki_errors_suggest_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().to_str().unwrap();
    let missing = error_message(run_pki(&["issue", "cas1", "--dir", folder]));
    assert!(missing.contains("castor pki init"), "{missing}");
    let name = error_message(run_pki(&["init", "--cluster", "A B", "--dir", folder]));
    assert!(name.contains("not a cluster name"), "{name}");
    let node = Cli::try_parse_from(["castor", "pki", "issue", "CAS 1"]).unwrap_err();
    assert_eq!(node.exit_code(), 2);
}

fn run_services(args: &[&str]) -> CommandResult {
    let argv = ["castor", "services"].iter().chain(args);
    match Cli::try_parse_from(argv).unwrap().command {
        Command::Services(args) => services::run(&args),
        other => panic!("{other:?}"),
    }
}

#[test]
fn services_check_fails_on_invalid_definition() {
    let testdata =
        |name: &str| format!("{}/../services/testdata/{name}", env!("CARGO_MANIFEST_DIR"));
    for json in [&[][..], &["--json"]] {
        let check = |folder: &str| run_services(&[&["check", folder], json].concat());
        check(&testdata("definitions")).unwrap();
        let failure = check(&testdata("refused")).unwrap_err();
        let CommandError::Failed(error) = failure else {
            panic!("{failure:?}");
        };
        assert_eq!(error.to_string(), "5 of 6 definitions refused");
        let nowhere = error_message(check(&testdata("nowhere")));
        assert_eq!(nowhere, "the folder is refused");
    }
    let folder = format!("services.folder=\"{}\"", testdata("refused"));
    let missing = "/nonexistent/castor.toml";
    let nowhere = "/nonexistent/admin.sock";
    let list = [
        &["list", "--config", missing, "--socket", nowhere],
        &["--set", &*folder][..],
    ];
    let list = run_services(&list.concat());
    assert!(matches!(list, Err(CommandError::Usage(_))), "{list:?}");
}

#[test]
fn accounts_test_honors_address() {
    let dir = tempfile::tempdir().unwrap();
    let path_to = |name: &str| dir.path().join(name);
    let hash = castor_authn::password::hash(
        "x",
        castor_authn::password::DEFAULT_COST,
        &castor_util::clock::Rng::seeded(1),
    );
    let user = format!(
        "[[user]]\nname = \"lee\"\npassword = \"{}\"\n",
        hash.unwrap()
    );
    std::fs::write(path_to("users.toml"), user).unwrap();
    std::fs::create_dir(path_to("services")).unwrap();
    let definition = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 1, "name": "Wiki",
        "serviceId": "^https://wiki\\.edu/.*", "accessStrategy": {
        "@class": "org.apereo.cas.services.HttpRequestRegisteredServiceAccessStrategy", "ipAddress": "^10\\."}}"#;
    std::fs::write(path_to("services/Wiki-1.json"), definition).unwrap();
    let config = "[authn.file]\npath = \"users.toml\"\n[services]\nfolder = \"services\"\n\
                  [ops]\nadmin_socket = \"admin.sock\"\n";
    std::fs::write(path_to("castor.toml"), config).unwrap();
    let file = path_to("castor.toml");
    let argv = ["castor", "accounts", "test", "lee", "--config"].map(str::to_owned);
    let test = |extra: &[&str]| {
        let extra = extra.iter().map(|arg| (*arg).to_owned());
        let argv = argv.iter().cloned().chain([file.display().to_string()]);
        match Cli::try_parse_from(argv.chain(extra))?.command {
            Command::Accounts(args) => Ok::<_, clap::Error>(accounts::run(&args)),
            other => panic!("{other:?}"),
        }
    };
    let wiki = ["--service", "https://wiki.edu/"];
    let from = |address| test(&[&wiki[..], &["--address", address]].concat()).unwrap();
    from("10.1.2.3").unwrap();
    let failure = error_message(from("192.0.2.1"));
    assert!(failure.contains("certain IP addresses"), "{failure}");
    assert!(
        test(&["--address", "10.1.2.3"]).is_err(),
        "--address requires --service"
    );
}

#[test]
fn accounts_test_works_without_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let config = "[authn.file]\npath = \"none.toml\"\n[ops]\nadmin_socket = \"admin.sock\"\n\
                  [[authn.ldap]]\nurls = [\"ldaps://127.0.0.1:1\"]\nbase = \"dc=x\"\nbind_dn = \"cn=y\"\n\
                  bind_password_file = \"none\"\n";
    let file = dir.path().join("castor.toml");
    std::fs::write(&file, config).unwrap();
    let argv = [
        "castor",
        "accounts",
        "test",
        "ada",
        "--config",
        file.to_str().unwrap(),
    ];
    let Command::Accounts(args) = Cli::try_parse_from(argv).unwrap().command else {
        panic!("expected the accounts command");
    };
    let failure = accounts::run(&args);
    assert!(
        matches!(failure, Err(CommandError::Failed(_))),
        "{failure:?}"
    );
    assert!(error_message(failure).starts_with("ada cannot log in: an account source"));
}

#[test]
fn import_into_adds_only_missing_settings() {
    let dir = tempfile::tempdir().unwrap();
    let path_to = |name: &str| dir.path().join(name).display().to_string();
    let original = "# Made by hand.\n[http]\npublic_url = \"https://new.example.edu/cas\"\n\n[http.tls]\n\
               certificate = \"a.pem\"\nkey = \"a.key\"\n";
    let properties = "cas.server.prefix=https://sso.example.edu/cas\ncas.logout.follow-service-redirects=true\n\
               cas.tgc.same-site-policy=lax\nserver.port=8443\n\
               cas.service-registry.json.location=file:/etc/cas/services\n\
               cas.authn.ldap[0].ldap-url=ldaps://ldap.example.edu\ncas.authn.ldap[0].base-dn=dc=example\n";
    std::fs::write(path_to("castor.toml"), original).unwrap();
    std::fs::write(path_to("cas.properties"), properties).unwrap();
    let merge = || {
        let argv = [
            "castor",
            "config",
            "import",
            &path_to("cas.properties"),
            "--into",
            &path_to("castor.toml"),
        ];
        match Cli::try_parse_from(argv).unwrap().command {
            Command::Config(args) => config::run(args),
            other => panic!("{other:?}"),
        }
    };
    merge().unwrap();
    let once = std::fs::read_to_string(path_to("castor.toml")).unwrap();
    let parsed: toml::Table = once.parse().unwrap();
    assert!(
        once.starts_with("# Made by hand.\n[http]\nprefix = \"/cas\""),
        "{once}"
    );
    assert_eq!(
        parsed["http"]["public_url"].as_str(),
        Some("https://new.example.edu/cas")
    );
    assert_eq!(
        parsed["logout"]["follow_service_redirects"].as_bool(),
        Some(true)
    );
    assert_eq!(parsed["web"]["cookie"]["same_site"].as_str(), Some("lax"));
    assert_eq!(
        parsed["authn"]["ldap"][0]["base"].as_str(),
        Some("dc=example")
    );
    assert!(
        parsed["http"].get("listen").is_none() && parsed.get("services").is_none(),
        "{once}"
    );
    assert_eq!(
        std::fs::read_to_string(path_to("castor.toml.before")).unwrap(),
        original
    );
    merge().unwrap();
    assert_eq!(
        std::fs::read_to_string(path_to("castor.toml")).unwrap(),
        once
    );
    let before = std::fs::read_to_string(path_to("castor.toml.before")).unwrap();
    assert_eq!(
        before, original,
        "a merge that adds nothing must keep the backup"
    );

    std::fs::write(path_to("castor.toml"), "[ http ]\n").unwrap();
    merge().unwrap();
    let added = std::fs::read_to_string(path_to("castor.toml")).unwrap();
    assert!(added.starts_with("[ http ]\npublic_url = "), "{added}");

    std::fs::write(path_to("castor.toml"), "http = {}\n").unwrap();
    let failure = error_message(merge());
    assert!(failure.contains("with --out"), "{failure}");

    std::fs::write(path_to("castor.toml"), "[http]\n[http]\n").unwrap();
    let failure = error_message(merge());
    assert!(failure.contains("line 1 has [http] already"), "{failure}");
}

/// Compares a page of the documentation with its expected text; `CASTOR_BLESS=1` writes the page.
fn assert_page_is_current(page: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../docs")
        .join(page);
    if std::env::var_os("CASTOR_BLESS").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
    }
    let current = std::fs::read_to_string(&path).unwrap_or_default();
    let first_difference = current.lines().zip(text.lines()).find(|(a, b)| a != b);
    assert!(
        current == text,
        "docs/{page} is not current, first difference: {first_difference:?}; CASTOR_BLESS=1 writes it"
    );
}

#[test]
fn configuration_page_is_current() {
    let text = castor_config::reference::render_markdown();
    assert_page_is_current("reference/configuration.md", &text);
}

#[test]
fn commands_page_is_current() {
    assert_page_is_current("reference/cli.md", &reference::render_markdown());
}

#[test]
fn documented_configurations_are_valid() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let mut count = 0;
    for page in ["operating/cluster.md", "operating/install.md"] {
        let text = std::fs::read_to_string(docs.join(page)).unwrap();
        for block in text.split("```toml\n").skip(1) {
            let toml = block.split("```").next().unwrap();
            // This is a users file, which has its own test next to its parser.
            if toml.starts_with("[[user]]") {
                continue;
            }
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("castor.toml");
            std::fs::write(&file, toml).unwrap();
            let sources = ConfigSources {
                file: Some(file),
                ..Default::default()
            };
            castor_config::load(&sources).unwrap_or_else(|error| panic!("{page}: {error}"));
            count += 1;
        }
    }
    assert!(count > 0, "no configuration found in any page");
}
