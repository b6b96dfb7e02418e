//! Tests the commands for the service definitions and settings that the cluster stores.

use serde_json::{Value, json};
use std::os::unix::fs::MetadataExt as _;

use crate::support::{ClusterDir, CommandOutput, NodeProcess, castor, castor_with_input};

const WIKI: &str = "https://wiki.example.org/start";
const LAST_ORDER: i32 = i32::MAX;

/// Runs commands against a single-node cluster.
pub(crate) struct OperatorCli {
    pub(crate) dir: ClusterDir,
    pub(crate) node: NodeProcess,
}

fn definition(id: u32, name: &str, host: &str) -> Value {
    json!({
        "@class": "org.apereo.cas.services.CasRegisteredService",
        "serviceId": format!("^https://{host}\\.example\\.org/.*"),
        "name": name,
        "id": id,
        "evaluationOrder": 100,
    })
}

impl OperatorCli {
    pub(crate) fn start() -> Self {
        let dir = ClusterDir::new();
        let node = dir.node("cas1").start();
        node.wait_ready();
        dir.write("passphrase", "correct horse battery\n");
        Self { dir, node }
    }

    /// Runs a command with the node's admin socket.
    pub(crate) fn run(&self, command: &[&str]) -> CommandOutput {
        castor(&[command, &["--socket", self.node.socket()]].concat())
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub(crate) fn run_ok(&self, command: &[&str]) -> String {
        let output = self.run(command);
        assert_eq!(output.code, 0, "{command:?}: {output:?}");
        output.stdout
    }

    fn run_with_config(&self, command: &[&str]) -> CommandOutput {
        let config = self.dir.path_string("cas1/castor.toml");
        castor(&[command, &["--config", &config]].concat())
    }

    pub(crate) fn put(&self, definition: &Value) {
        self.dir.write("put.json", &format!("{definition:#}\n"));
        let file = self.dir.path_string("put.json");
        self.run_ok(&["services", "put", &file, "--yes"]);
    }

    fn backup(&self, command: &[&str]) -> CommandOutput {
        let passphrase = self.dir.path_string("passphrase");
        self.run(&[&["backup"], command, &["--passphrase-file", &passphrase]].concat())
    }
}

#[test]
fn services_commands_explain_mistakes_and_need_only_the_socket() {
    let cli = OperatorCli::start();
    let mut wiki = definition(7001, "Wiki", "wiki");
    wiki["serviceId"] = "https://wiki.example.org/*".into();
    cli.dir.write("wiki.json", &wiki.to_string());
    let file = cli.dir.path_string("wiki.json");
    let warning = "did you mean `/.*`?";
    for (command, code, text) in [
        (&["services", "put", &file][..], 0, warning),
        (&["doctor"], 3, warning),
        (&["services", "list"], 0, "Wiki"),
        (&["oidc", "list"], 0, "no clients"),
        (&["services", "get", "Wiki"], 2, "did you mean 7001?"),
        (&["services", "delete", "999"], 1, "no service has the ID"),
    ] {
        let output = cli.run(command);
        let has_text = output.stdout.contains(text) || output.stderr.contains(text);
        assert!(output.code == code && has_text, "{command:?}: {output:?}");
    }
}

#[test]
fn services_find_includes_stored_definitions() {
    let mut cli = OperatorCli::start();
    cli.put(&definition(7001, "Wiki", "wiki"));
    let portal = definition(1, "Portal", "portal").to_string();
    cli.dir.write("services/Portal-1.json", &portal);
    let result = cli.run_with_config(&["services", "find", WIKI]);
    assert!(
        result.code == 0 && result.stdout.contains("Wiki"),
        "{result:?}"
    );
    let account = cli.run_with_config(&["accounts", "test", "casuser", "--service", WIKI]);
    assert_eq!(account.code, 0, "{account:?}");
    let list = cli.run_with_config(&["services", "list"]);
    let source_of = |list: &CommandOutput, name: &str| {
        let line = list.stdout.lines().find(|line| line.contains(name));
        line.and_then(|line| line.split_whitespace().last())
            .map(str::to_owned)
    };
    assert_eq!(
        source_of(&list, "Wiki").as_deref(),
        Some("cluster"),
        "{list:?}"
    );
    assert_eq!(
        source_of(&list, "Portal").as_deref(),
        Some("file"),
        "{list:?}"
    );

    cli.node.signal("TERM");
    assert_eq!(cli.node.exit_code(), 0);
    let list = cli.run_with_config(&["services", "list"]);
    assert_eq!((list.code, source_of(&list, "Wiki")), (0, None), "{list:?}");
    let result = cli.run_with_config(&["services", "find", WIKI]);
    assert!(
        result.code == 1 && result.stderr.contains("files"),
        "{result:?}"
    );
    let portal = cli.run_with_config(&["services", "find", "https://portal.example.org/"]);
    assert_eq!(portal.code, 0, "{portal:?}");
}

#[test]
fn restore_previews_replacements_and_causes_no_conflict() {
    let (old, new) = (OperatorCli::start(), OperatorCli::start());
    for name in ["Wiki", "Handbook"] {
        old.put(&definition(7001, name, "wiki"));
    }
    old.run_ok(&["settings", "set", "tickets.tgt.idle", "1h"]);
    old.run_ok(&["settings", "set", "tickets.tgt.idle", "2h"]);
    let file = old.dir.path_string("castor.backup");
    assert_eq!(old.backup(&["create", &file]).code, 0);

    // Restore into an empty cluster, and then over the same definitions.
    for _ in 0..2 {
        let restored = new.backup(&["restore", &file]);
        assert_eq!(restored.code, 0, "{restored:?}");
    }
    for list in [&["services", "list", "--stored"][..], &["settings", "list"]] {
        let output = new.run(list);
        assert!(!output.stderr.contains("at the same time"), "{output:?}");
    }

    new.put(&definition(7001, "Payroll", "payroll"));
    for extra in [&["--dry-run"][..], &[]] {
        let output = new.backup(&[&["restore", &file], extra].concat());
        assert_eq!(output.code == 0, !extra.is_empty(), "{output:?}");
        let text = format!("{}{}", output.stdout, output.stderr);
        for part in ["7001", "Payroll", "payroll", "Handbook", "wiki"] {
            assert!(text.contains(part), "{part}: {output:?}");
        }
        assert!(new.run_ok(&["services", "get", "7001"]).contains("Payroll"));
    }
    assert_eq!(new.backup(&["restore", &file, "--yes"]).code, 0);
    assert!(
        new.run_ok(&["services", "get", "7001"])
            .contains("Handbook")
    );
}

/// The backup of another cluster, with the service Wiki, an active SAML key, and a TOTP
/// authenticator of `casuser`.
const TEST_CLUSTER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/test-cluster.backup");

#[test]
fn foreign_backup_restores_secrets_only_on_request() {
    let cli = OperatorCli::start();
    cli.dir.write("passphrase", "only for tests 2026\n");
    let keys = || {
        let list: Value = serde_json::from_str(&cli.run_ok(&["saml", "list", "--json"])).unwrap();
        let keys = list["keys"].as_array().unwrap().iter();
        let state = |key: &Value| (key["id"].clone(), key["state"].clone());
        keys.map(state).collect::<Vec<_>>()
    };
    let users = || cli.run_ok(&["factors", "list"]);
    let restore = |extra: &[&str]| cli.backup(&[&["restore", TEST_CLUSTER], extra].concat());
    cli.run_ok(&["saml", "keys", "init", "--bits", "2048"]);
    let own_keys = keys();

    let dry_run = restore(&["--dry-run"]);
    assert_eq!(dry_run.code, 0, "{dry_run:?}");
    let is_skipped = |label: &str| {
        let mut lines = dry_run.stdout.lines();
        lines.any(|line| line.starts_with("left out") && line.contains(label))
    };
    assert!(is_skipped("second factors of casuser"), "{dry_run:?}");
    assert!(is_skipped("SAML key that signs"), "{dry_run:?}");
    assert!(dry_run.stdout.contains("Wiki") && dry_run.stderr.contains("--secrets"));
    let restored = restore(&[]);
    assert_eq!(restored.code, 0, "{restored:?}");
    assert!(restored.stderr.contains("--secrets"), "{restored:?}");
    assert!(
        cli.run_ok(&["services", "list", "--stored"])
            .contains("Wiki")
    );
    assert_eq!(keys(), own_keys);
    assert!(!users().contains("casuser"), "{}", users());
    // An exact restore does not remove this cluster's own keys either.
    assert_eq!(restore(&["--exact", "--yes"]).code, 0);
    assert_eq!(keys(), own_keys);

    assert!(restore(&["--secrets", "--dry-run"]).stdout.contains("new "));
    let restored = restore(&["--secrets"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    assert!(restored.stderr.contains("castor saml keys activate"));
    assert!(users().contains("casuser"), "{}", users());
    let (before, other): (Vec<_>, Vec<_>) =
        keys().into_iter().partition(|key| own_keys.contains(key));
    assert_eq!(before, own_keys, "the signing keys are unchanged");
    assert!(other.len() == 1 && other[0].1 == "published", "{other:?}");

    // If there is no active key, as after the loss of all nodes, the restored key becomes active.
    let new = OperatorCli::start();
    new.dir.write("passphrase", "only for tests 2026\n");
    let restored = new.backup(&["restore", TEST_CLUSTER, "--secrets"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    assert!(
        new.run_ok(&["saml", "list", "--json"])
            .contains("\"active\"")
    );
}

#[test]
fn own_backup_restores_everything_but_keeps_active_key() {
    let cli = OperatorCli::start();
    let key = |state: &str| {
        let list: Value = serde_json::from_str(&cli.run_ok(&["saml", "list", "--json"])).unwrap();
        let keys = list["keys"].as_array().unwrap().iter();
        let mut ids = keys.filter(|key| key["state"] == state);
        ids.next().map(|key| key["id"].as_str().unwrap().to_owned())
    };
    cli.run_ok(&["saml", "keys", "init", "--bits", "2048"]);
    let first = key("active").unwrap();
    cli.run_ok(&[
        "settings",
        "set",
        "http.public_url",
        "https://sso.example.org/cas",
    ]);
    let file = cli.dir.path_string("castor.backup");
    assert_eq!(cli.backup(&["create", &file]).code, 0);

    cli.run_ok(&["saml", "keys", "init", "--bits", "2048"]);
    let second = key("published").unwrap();
    cli.run_ok(&["saml", "keys", "activate", &second]);
    cli.run_ok(&["saml", "keys", "retire", &first]);
    cli.run_ok(&["settings", "unset", "http.public_url"]);
    // The backup lacks the second key, which is now active.
    let restored = cli.backup(&["restore", &file, "--exact"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    assert!(!restored.stderr.contains("--secrets"), "{restored:?}");
    assert_eq!(
        (key("active"), key("published")),
        (Some(second), Some(first))
    );
    let address = cli.run_ok(&["settings", "get", "http.public_url"]);
    assert!(address.contains("sso.example.org"), "{address}");
}

#[test]
fn import_needs_confirmation_to_replace_definition() {
    let cli = OperatorCli::start();
    cli.put(&definition(7001, "Wiki", "wiki"));
    let folder = cli.dir.path_string("exported");
    cli.run_ok(&["services", "export", &folder]);
    assert_eq!(std::fs::metadata(&folder).unwrap().mode() & 0o777, 0o700);
    let preview = cli.run_ok(&["services", "import", &folder, "--dry-run"]);
    assert!(preview.contains("same"), "{preview}");
    let repeated = cli.run(&["services", "import", &folder]);
    assert!(repeated.stdout.contains("1 unchanged"), "{repeated:?}");
    assert!(
        !repeated.stderr.contains("away"),
        "no node reads this folder: {repeated:?}"
    );
    // The same definition with different formatting.
    let text = definition(7001, "Wiki", "wiki").to_string();
    cli.dir.write("exported/Wiki-7001.json", &text);
    let repeated = cli.run_ok(&["services", "import", &folder]);
    assert!(repeated.contains("1 unchanged"), "{repeated}");

    let other = definition(7001, "Payroll", "payroll").to_string();
    cli.dir.write("exported/Wiki-7001.json", &other);
    let preview = cli.run_ok(&["services", "import", &folder, "--dry-run"]);
    assert!(preview.contains("Wiki") && preview.contains("Payroll"));
    let refused = cli.run(&["services", "import", &folder]);
    assert!(
        refused.code == 1 && refused.stderr.contains("--yes"),
        "{refused:?}"
    );
    assert!(cli.run_ok(&["services", "get", "7001"]).contains("Wiki"));
    cli.run_ok(&["services", "import", &folder, "--yes"]);
    assert!(cli.run_ok(&["services", "get", "7001"]).contains("Payroll"));
}

#[test]
fn import_and_dry_run_list_all_rejected_definitions() {
    let cli = OperatorCli::start();
    let provider = |id: u32, name: &str, host: &str| {
        json!({
            "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService",
            "serviceId": format!("https://{host}.example.org/sp"),
            "name": name,
            "id": id,
            "metadataLocation": "/etc/castor/saml",
        })
    };
    cli.put(&provider(1, "Moodle", "moodle"));
    std::fs::create_dir(cli.dir.path("new")).unwrap();
    let write = |definition: &Value| {
        let file = format!("new/a-{}.json", definition["id"]);
        cli.dir.write(&file, &definition.to_string());
    };
    write(&definition(7001, "Wiki", "wiki"));
    write(&provider(2, "Courses", "moodle"));
    write(&provider(3, "Grades", "grades"));
    write(&provider(4, "Marks", "grades"));
    let folder = cli.dir.path_string("new");
    let import = |extra: &[&str]| cli.run(&[&["services", "import", &folder], extra].concat());
    let duplicates = [
        "Courses (definition 2): Moodle (definition 1) already exists for https://moodle.example.org/sp",
        "Marks (definition 4): Grades (definition 3) already exists for https://grades.example.org/sp",
    ];
    let (real, dry_run) = (import(&[]), import(&["--dry-run"]));
    assert_eq!((real.code, dry_run.code), (1, 1), "{real:?} {dry_run:?}");
    assert_eq!(real.stderr, dry_run.stderr);
    assert!(
        duplicates
            .iter()
            .all(|message| real.stderr.contains(message)),
        "{real:?}"
    );

    // Invalid files are listed together with the duplicates.
    let mut nameless = definition(5, "", "five");
    nameless["evaluationOrder"] = "first".into();
    write(&nameless);
    write(&json!({ "@class": "org.apereo.cas.services.CasRegisteredService", "id": 6 }));
    let (real, dry_run) = (import(&[]), import(&["--dry-run"]));
    assert_eq!((real.code, dry_run.code), (2, 2), "{real:?} {dry_run:?}");
    assert_eq!(real.stderr, dry_run.stderr);
    let errors = ["a-5.json: ", "evaluationOrder", "a-6.json: ", "serviceId"];
    for part in duplicates.iter().chain(&errors) {
        assert!(real.stderr.contains(part), "{part}: {}", real.stderr);
    }
    let stored = cli.run_ok(&["services", "list", "--stored", "--json"]);
    let stored: Value = serde_json::from_str(&stored).unwrap();
    assert_eq!(stored, json!([provider(1, "Moodle", "moodle")]));
}

#[test]
fn preview_shows_imported_name_id() {
    let cli = OperatorCli::start();
    cli.run_ok(&[
        "settings",
        "set",
        "http.public_url",
        "https://sso.example.org/cas",
    ]);
    let entity_id = "https://wiki.example.org/sp";
    let metadata = format!(
        "<EntityDescriptor xmlns='urn:oasis:names:tc:SAML:2.0:metadata' entityID='{entity_id}'><SPSSODescriptor \
         protocolSupportEnumeration='urn:oasis:names:tc:SAML:2.0:protocol'>\
         <NameIDFormat>urn:oasis:names:tc:SAML:2.0:nameid-format:persistent</NameIDFormat>\
         <AssertionConsumerService index='0' Binding='urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST' \
         Location='https://wiki.example.org/acs'/></SPSSODescriptor></EntityDescriptor>"
    );
    cli.dir.write("wiki.xml", &metadata);
    cli.run_ok(&[
        "saml",
        "add",
        &cli.dir.path_string("wiki.xml"),
        "--name",
        "Wiki",
    ]);
    let preview = || {
        let find = [
            "services", "find", "--saml", entity_id, "--user", "casuser", "--json",
        ];
        let output = cli.run_with_config(&find);
        let output: Value =
            serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        output["user"]["name_id"].clone()
    };
    let name_id = |name: &str| {
        let format = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
        json!({ "format": format, "value": name })
    };
    assert_eq!(preview(), name_id("casuser"));

    let rows: String = ["casuser", "gone", "left"]
        .iter()
        .map(|name| format!("idp,{entity_id},id-of-{name},{name},{name},,2020-01-01,\n"))
        .collect();
    cli.dir.write("shibpid.csv", &rows);
    let file = cli.dir.path_string("shibpid.csv");
    for extra in [&["--dry-run"][..], &[]] {
        let output = cli.run(&[&["saml", "import-ids", &file], extra].concat());
        assert_eq!(output.code, 0, "{output:?}");
        assert!(output.stderr.contains("2 of 3 users"), "{output:?}");
    }
    assert_eq!(preview(), name_id("id-of-casuser"));
}

#[test]
fn concurrent_edit_is_detected() {
    let cli = OperatorCli::start();
    cli.put(&definition(7001, "Wiki", "wiki"));
    let printed = cli.run_ok(&["services", "get", "7001"]);
    let put = |text: &str, extra: &[&str]| {
        let socket = ["services", "put", "-", "--socket", cli.node.socket()];
        castor_with_input(&[&socket, extra].concat(), text)
    };
    let same = put(&printed, &[]);
    assert!(same.stdout.contains("1 unchanged"), "{same:?}");
    let first = put(&printed.replace("Wiki", "Handbook"), &[]);
    assert_eq!(first.code, 0, "{first:?}");
    // A further edit of the same field reverts nothing, so it is accepted.
    let repeated = put(&printed.replace("Wiki", "Manual"), &[]);
    assert!(
        repeated.code == 0 && repeated.stderr.contains("has changed name"),
        "{repeated:?}"
    );
    let stale = printed.replace("wiki", "docs");
    let second = put(&stale, &[]);
    assert!(
        second.code == 1 && second.stderr.contains("undo") && second.stderr.contains(": name"),
        "{second:?}"
    );
    assert!(cli.run_ok(&["services", "get", "7001"]).contains("Manual"));
    assert_eq!(put(&stale, &["--yes"]).code, 0);
    // The version marker is not stored in the definition.
    let stored = cli.run_ok(&["services", "list", "--stored", "--json"]);
    let stored: Value = serde_json::from_str(&stored).unwrap();
    assert_eq!(stored, json!([definition(7001, "Wiki", "docs")]));
}

#[test]
fn yaml_definition_keeps_its_secret() {
    let cli = OperatorCli::start();
    let text = "--- !<org.apereo.cas.services.CasRegisteredService>\nserviceId: \"^https://wiki.example.org/.*\"\n\
        name: \"Wiki\"\nid: 7001\nusernameAttributeProvider: \
        !<org.apereo.cas.services.AnonymousRegisteredServiceUsernameAttributeProvider>\n  \
        persistentIdGenerator: !<org.apereo.cas.authentication.principal.ShibbolethCompatiblePersistentIdGenerator>\n    \
        salt: \"aGVsbG93b3JsZA==\"\n";
    cli.dir.write("Wiki-7001.yml", text);
    cli.run_ok(&["services", "put", &cli.dir.path_string("Wiki-7001.yml")]);
    let stored = cli.run_ok(&["services", "get", "7001"]);
    assert!(stored.contains("aGVsbG93b3JsZA=="), "{stored}");
}

#[test]
fn settings_have_history_restore_and_name_suggestions() {
    let cli = OperatorCli::start();
    let key = "tickets.tgt.idle";
    cli.run_ok(&["settings", "set", key, "1h"]);
    cli.run_ok(&["settings", "set", key, "2h"]);
    let history = cli.run_ok(&["settings", "history", key]);
    assert!(
        history.contains("1h") && history.contains("2h"),
        "{history}"
    );
    let first = history.lines().last().unwrap();
    let version = first.split_whitespace().next().unwrap();
    cli.run_ok(&["settings", "restore", key, version]);
    assert!(cli.run_ok(&["settings", "get", key]).contains("1h"));
    for command in ["unset", "get", "history"] {
        let output = cli.run(&["settings", command, "tickets.tgt.idel"]);
        assert_eq!(output.code, 2, "{output:?}");
        assert!(
            output.stderr.contains("did you mean tickets.tgt.idle"),
            "{output:?}"
        );
    }
}

#[test]
fn setup_never_reenables_disabled_service() {
    let cli = OperatorCli::start();
    let path_of = |path: &str| cli.dir.path_string(path);
    let plan = castor(&["setup", "plan"]).stdout;
    let plan = plan.replace("https://app.example.org/", "https://wiki.example.org/");
    cli.dir.write("cluster.toml", &plan);
    let (plan, program) = (path_of("cluster.toml"), path_of("put.json"));
    cli.dir.write("put.json", "");
    let write = || castor(&["setup", "write", &plan, "--program", &program]);
    assert_eq!(write().code, 0);
    let generated = || std::fs::read_dir(path_of("cluster/services")).unwrap();
    let file = generated().next().unwrap().unwrap().path();
    let text = std::fs::read_to_string(&file).unwrap();
    let first: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(first["evaluationOrder"], LAST_ORDER);

    // The definition is moved to the cluster and disabled there, while the node still has the file.
    let mut disabled = first.clone();
    disabled["accessStrategy"] = json!({
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy", "enabled": false,
    });
    let name = file.file_name().unwrap().to_str().unwrap();
    cli.dir.write(&format!("services/{name}"), &text);
    cli.put(&disabled);
    let find = || cli.run_with_config(&["services", "find", WIKI]);
    assert!(find().stderr.contains("disabled"), "{:?}", find());
    let login_status = || {
        let login = format!("/cas/login?service={WIKI}");
        crate::support::get(&cli.node.http, &login).0
    };
    cli.node
        .wait_until("the service is disabled", || login_status() == 403);

    // A file that was removed from the folder is not generated again.
    std::fs::remove_file(&file).unwrap();
    assert_eq!(write().code, 0);
    assert!(generated().next().is_none());

    // Recover from the backup alone.
    let backup = path_of("castor.backup");
    let saved = cli.backup(&["create", &backup, "--setup", &path_of("cluster")]);
    assert_eq!(saved.code, 0, "{saved:?}");
    std::fs::remove_dir_all(path_of("cluster")).unwrap();
    let restored = cli.backup(&["restore", &backup, "--setup", &path_of("cluster")]);
    assert_eq!(restored.code, 0, "{restored:?}");
    let written = write();
    assert_eq!(written.code, 0, "{written:?}");
    assert!(generated().next().is_none());
    assert!(written.stdout.contains("wiki.example.org"), "{written:?}");
}

#[test]
fn file_shadowing_stored_definition_is_reported() {
    let cli = OperatorCli::start();
    let mut shadowing = definition(1, "Everything", "wiki");
    shadowing["evaluationOrder"] = 0.into();
    cli.put(&definition(7001, "Wiki", "wiki"));
    let status = || cli.run_ok(&["status"]);
    assert!(!status().contains("uses files"), "{}", status());
    cli.dir
        .write("services/Everything-1.json", &shadowing.to_string());
    let message = "cas1 uses files instead of 1 stored definition";
    cli.node
        .wait_until("the status reports the file", || status().contains(message));
    let doctor = cli.run(&["doctor"]).stdout;
    assert!(doctor.contains("7001 (Everything-1.json)"), "{doctor}");
}

#[test]
fn overwriting_backup_or_setup_requires_force() {
    let cli = OperatorCli::start();
    let file = cli.dir.path_string("castor.backup");
    std::fs::create_dir_all(cli.dir.path("cluster/authority")).unwrap();
    let authority = cli.dir.path_string("cluster/authority");
    assert_eq!(
        castor(&["pki", "init", "--cluster", "test", "--dir", &authority]).code,
        0
    );
    let folder = cli.dir.path_string("cluster");
    for command in [
        ["create", &file, "--setup", &folder],
        ["restore", &file, "--setup", &folder],
    ] {
        if command[0] == "create" {
            assert_eq!(cli.backup(&command).code, 0);
        }
        let refused = cli.backup(&command);
        assert!(
            refused.code == 1 && refused.stderr.contains("--force"),
            "{refused:?}"
        );
        let forced = cli.backup(&[&command[..], &["--force"]].concat());
        assert_eq!(forced.code, 0, "{forced:?}");
    }
}

#[test]
fn restore_reports_changes_and_leaves_one_active_oidc_key() {
    let (old, new) = (OperatorCli::start(), OperatorCli::start());
    let active_keys = || {
        let list = new.run_ok(&["oidc", "keys", "list"]);
        let active = list.lines().filter(|line| line.contains("active"));
        active.map(|line| line.replace(' ', "")).collect::<Vec<_>>()
    };
    for cli in [&old, &new] {
        cli.run_ok(&["oidc", "keys", "init"]);
    }
    old.put(&definition(7001, "Wiki", "wiki"));
    new.run_ok(&["settings", "set", "tickets.tgt.idle", "1h"]);
    let file = old.dir.path_string("castor.backup");
    assert!(
        old.run(&["backup", "create", &file])
            .stderr
            .contains("--passphrase-file")
    );
    let created = old.backup(&["create", &file]);
    assert!(
        created.stdout.contains("1 service, 1 OIDC key"),
        "{created:?}"
    );
    let before = active_keys();

    let restored = new.backup(&["restore", &file, "--secrets"]);

    assert_eq!((before.len(), &active_keys()), (1, &before));
    for line in [
        "restored service 7001 (Wiki)",
        "restored OIDC key",
        "kept 1 setting",
    ] {
        assert!(restored.stdout.contains(line), "{restored:?}");
    }
    assert!(restored.stderr.contains("castor oidc keys activate"));
    let exact = new.backup(&["restore", &file, "--secrets", "--exact"]);
    assert_eq!(exact.stdout, "deleted setting tickets.tgt.idle\n");
    assert_eq!(active_keys(), before);
}

#[test]
fn backup_with_mismatched_ca_key_fails_verification() {
    let cli = OperatorCli::start();
    for folder in ["cluster/authority", "other"] {
        let folder = cli.dir.path_string(folder);
        assert_eq!(
            castor(&["pki", "init", "--cluster", "test", "--dir", &folder]).code,
            0
        );
    }
    cli.dir
        .write("cluster/authority/ca.key", &cli.dir.read("other/ca.key"));
    let file = cli.dir.path_string("castor.backup");

    let created = cli.backup(&["create", &file, "--setup", &cli.dir.path_string("cluster")]);
    let verified = castor_with_input(&["backup", "verify", &file], &cli.dir.read("passphrase"));

    for output in [created, verified] {
        assert!(
            output.code == 1 && output.stderr.contains("no certificate for ca.key"),
            "{output:?}"
        );
    }
}

#[test]
fn restore_warns_of_old_client_secret_and_retired_signing_key() {
    let (old, new) = (OperatorCli::start(), OperatorCli::start());
    let mut client = definition(7001, "Wiki", "wiki");
    client["@class"] = "org.apereo.cas.services.OidcRegisteredService".into();
    client["clientId"] = "wiki".into();
    let file = old.dir.path_string("castor.backup");
    let mut copy_with_secret = |secret: &str| {
        client["clientSecret"] = secret.repeat(32).into();
        old.put(&client);
        assert_eq!(old.backup(&["create", &file, "--force"]).code, 0);
        new.backup(&["restore", &file, "--secrets"]).stderr
    };
    for _ in 0..2 {
        old.run_ok(&["saml", "keys", "init", "--bits", "2048"]);
    }
    copy_with_secret("a");
    let list: Value = serde_json::from_str(&old.run_ok(&["saml", "list", "--json"])).unwrap();
    for (command, state) in [("activate", "published"), ("retire", "active")] {
        let mut keys = list["keys"].as_array().unwrap().iter();
        let key = keys.find(|key| key["state"] == state).unwrap();
        old.run_ok(&["saml", "keys", command, key["id"].as_str().unwrap()]);
    }

    let warnings = copy_with_secret("b");

    for warning in [
        "client secret from the backup",
        "retired in the backup, but still signs",
    ] {
        assert!(warnings.contains(warning), "{warnings}");
    }
}
