//! Definitions and settings that the cluster keeps, as an operator meets them on the command line.

use serde_json::{Value, json};

use crate::support::{House, Node, Said, castor, castor_with_input};

const WIKI: &str = "https://wiki.example.org/start";
const LAST: i32 = i32::MAX;

/// A node that is alone in its cluster, and its operator.
struct Operator {
    house: House,
    node: Node,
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

impl Operator {
    fn open() -> Self {
        let house = House::new();
        let node = house.node("cas1").start();
        node.until_ready();
        house.write("passphrase", "correct horse battery\n");
        Self { house, node }
    }

    /// Runs a command that asks the node.
    fn run(&self, command: &[&str]) -> Said {
        castor(&[command, &["--socket", self.node.socket()]].concat())
    }

    /// The same for one that must succeed.
    fn get(&self, command: &[&str]) -> String {
        let said = self.run(command);
        assert_eq!(said.code, 0, "{command:?}: {said:?}");
        said.out
    }

    /// Runs a command that reads the configuration of the node.
    fn look(&self, command: &[&str]) -> Said {
        let config = self.house.shown("cas1/castor.toml");
        castor(&[command, &["--config", &config]].concat())
    }

    fn put(&self, definition: &Value) {
        self.house.write("put.json", &format!("{definition:#}\n"));
        let file = self.house.shown("put.json");
        self.get(&["services", "put", &file, "--yes"]);
    }

    fn backup(&self, command: &[&str]) -> Said {
        let passphrase = self.house.shown("passphrase");
        self.run(&[&["backup"], command, &["--passphrase-file", &passphrase]].concat())
    }
}

#[test]
fn an_address_is_found_as_the_node_finds_it() {
    let mut operator = Operator::open();
    operator.put(&definition(7001, "Wiki", "wiki"));
    let portal = definition(1, "Portal", "portal").to_string();
    operator.house.write("services/Portal-1.json", &portal);
    let found = operator.look(&["services", "find", WIKI]);
    assert!(found.code == 0 && found.out.contains("Wiki"), "{found:?}");
    assert!(found.err.contains("cas1"), "{found:?}");
    let person = operator.look(&["accounts", "test", "casuser", "--service", WIKI]);
    assert_eq!(person.code, 0, "{person:?}");
    let list = operator.look(&["services", "list"]);
    let of = |list: &Said, name: &str| {
        let line = list.out.lines().find(|line| line.contains(name));
        line.and_then(|line| line.split_whitespace().last())
            .map(str::to_owned)
    };
    assert_eq!(of(&list, "Wiki").as_deref(), Some("cluster"), "{list:?}");
    assert_eq!(of(&list, "Portal").as_deref(), Some("file"), "{list:?}");

    operator.node.signal("TERM");
    assert_eq!(operator.node.exit_code(), 0);
    let list = operator.look(&["services", "list"]);
    assert_eq!((list.code, of(&list, "Wiki")), (0, None), "{list:?}");
    let found = operator.look(&["services", "find", WIKI]);
    assert!(found.code == 1 && found.err.contains("files"), "{found:?}");
    let portal = operator.look(&["services", "find", "https://portal.example.org/"]);
    assert_eq!(portal.code, 0, "{portal:?}");
}

#[test]
fn a_restore_says_what_it_replaces_and_causes_no_conflict() {
    let (old, new) = (Operator::open(), Operator::open());
    for name in ["Wiki", "Handbook"] {
        old.put(&definition(7001, name, "wiki"));
    }
    old.get(&["settings", "set", "tickets.tgt.idle", "1h"]);
    old.get(&["settings", "set", "tickets.tgt.idle", "2h"]);
    let file = old.house.shown("castor.backup");
    assert_eq!(old.backup(&["create", &file]).code, 0);

    // An empty cluster, and the same definitions again.
    for _ in 0..2 {
        let restored = new.backup(&["restore", &file]);
        assert_eq!(restored.code, 0, "{restored:?}");
    }
    for list in [&["services", "list", "--stored"][..], &["settings", "list"]] {
        let said = new.run(list);
        assert!(!said.err.contains("at the same time"), "{said:?}");
    }

    new.put(&definition(7001, "Payroll", "payroll"));
    for more in [&["--dry-run"][..], &[]] {
        let said = new.backup(&[&["restore", &file], more].concat());
        assert_eq!(said.code == 0, !more.is_empty(), "{said:?}");
        let told = format!("{}{}", said.out, said.err);
        for part in ["7001", "Payroll", "payroll", "Handbook", "wiki"] {
            assert!(told.contains(part), "{part}: {said:?}");
        }
        assert!(new.get(&["services", "get", "7001"]).contains("Payroll"));
    }
    assert_eq!(new.backup(&["restore", &file, "--yes"]).code, 0);
    assert!(new.get(&["services", "get", "7001"]).contains("Handbook"));
}

/// A cluster for tests with the definition Wiki, a SAML key that signs, and an app of `casuser`.
const TEST_CLUSTER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/test-cluster.backup");

#[test]
fn a_test_cluster_brings_its_definitions_and_no_secret_unasked() {
    let operator = Operator::open();
    operator.house.write("passphrase", "only for tests 2026\n");
    let keys = || {
        let list: Value = serde_json::from_str(&operator.get(&["saml", "list", "--json"])).unwrap();
        let keys = list["keys"].as_array().unwrap().iter();
        let state = |key: &Value| (key["id"].clone(), key["state"].clone());
        keys.map(state).collect::<Vec<_>>()
    };
    let people = || operator.get(&["factors", "list"]);
    let restore = |more: &[&str]| operator.backup(&[&["restore", TEST_CLUSTER], more].concat());
    operator.get(&["saml", "keys", "init", "--bits", "2048"]);
    let own = keys();

    let trial = restore(&["--dry-run"]);
    assert_eq!(trial.code, 0, "{trial:?}");
    let left_out = |what: &str| {
        let mut lines = trial.out.lines();
        lines.any(|line| line.starts_with("left out") && line.contains(what))
    };
    assert!(left_out("second factors of casuser"), "{trial:?}");
    assert!(left_out("SAML key that signs"), "{trial:?}");
    assert!(trial.out.contains("Wiki") && trial.err.contains("--secrets"));
    let restored = restore(&[]);
    assert_eq!(restored.code, 0, "{restored:?}");
    assert!(restored.err.contains("--secrets"), "{restored:?}");
    assert!(
        operator
            .get(&["services", "list", "--stored"])
            .contains("Wiki")
    );
    assert_eq!(keys(), own);
    assert!(!people().contains("casuser"), "{}", people());
    // Nor does it take away what only this cluster has.
    assert_eq!(restore(&["--exact", "--yes"]).code, 0);
    assert_eq!(keys(), own);

    assert!(restore(&["--secrets", "--dry-run"]).out.contains("new "));
    let restored = restore(&["--secrets"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    assert!(restored.err.contains("castor saml keys activate"));
    assert!(people().contains("casuser"), "{}", people());
    let (before, other): (Vec<_>, Vec<_>) = keys().into_iter().partition(|key| own.contains(key));
    assert_eq!(before, own, "it goes on signing");
    assert!(other.len() == 1 && other[0].1 == "published", "{other:?}");

    // Where no key signs, as after the loss of all nodes, the restored one does.
    let new = Operator::open();
    new.house.write("passphrase", "only for tests 2026\n");
    let restored = new.backup(&["restore", TEST_CLUSTER, "--secrets"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    assert!(new.get(&["saml", "list", "--json"]).contains("\"active\""));
}

#[test]
fn an_own_backup_brings_everything_and_no_other_key_to_sign() {
    let operator = Operator::open();
    let key = |which: &str| {
        let list: Value = serde_json::from_str(&operator.get(&["saml", "list", "--json"])).unwrap();
        let keys = list["keys"].as_array().unwrap().iter();
        let mut ids = keys.filter(|key| key["state"] == which);
        ids.next().map(|key| key["id"].as_str().unwrap().to_owned())
    };
    operator.get(&["saml", "keys", "init", "--bits", "2048"]);
    let first = key("active").unwrap();
    operator.get(&[
        "settings",
        "set",
        "http.public_url",
        "https://sso.example.org/cas",
    ]);
    let file = operator.house.shown("castor.backup");
    assert_eq!(operator.backup(&["create", &file]).code, 0);

    operator.get(&["saml", "keys", "init", "--bits", "2048"]);
    let second = key("published").unwrap();
    operator.get(&["saml", "keys", "activate", &second]);
    operator.get(&["saml", "keys", "retire", &first]);
    operator.get(&["settings", "unset", "http.public_url"]);
    // It knows nothing of the second key, which signs.
    let restored = operator.backup(&["restore", &file, "--exact"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    assert!(!restored.err.contains("--secrets"), "{restored:?}");
    assert_eq!(
        (key("active"), key("published")),
        (Some(second), Some(first))
    );
    let address = operator.get(&["settings", "get", "http.public_url"]);
    assert!(address.contains("sso.example.org"), "{address}");
}

#[test]
fn an_import_replaces_no_other_definition_unasked() {
    let operator = Operator::open();
    operator.put(&definition(7001, "Wiki", "wiki"));
    let folder = operator.house.shown("exported");
    operator.get(&["services", "export", &folder]);
    let preview = operator.get(&["services", "import", &folder, "--dry-run"]);
    assert!(preview.contains("same"), "{preview}");
    let again = operator.run(&["services", "import", &folder]);
    assert!(again.out.contains("1 unchanged"), "{again:?}");
    assert!(!again.err.contains("away"), "no node uses it: {again:?}");
    // Another form of the same.
    let text = definition(7001, "Wiki", "wiki").to_string();
    operator.house.write("exported/Wiki-7001.json", &text);
    let again = operator.get(&["services", "import", &folder]);
    assert!(again.contains("1 unchanged"), "{again}");

    let other = definition(7001, "Payroll", "payroll").to_string();
    operator.house.write("exported/Wiki-7001.json", &other);
    let preview = operator.get(&["services", "import", &folder, "--dry-run"]);
    assert!(preview.contains("Wiki") && preview.contains("Payroll"));
    let refused = operator.run(&["services", "import", &folder]);
    assert!(
        refused.code == 1 && refused.err.contains("--yes"),
        "{refused:?}"
    );
    assert!(operator.get(&["services", "get", "7001"]).contains("Wiki"));
    operator.get(&["services", "import", &folder, "--yes"]);
    assert!(
        operator
            .get(&["services", "get", "7001"])
            .contains("Payroll")
    );
}

#[test]
fn an_import_names_all_refused_definitions_at_once_and_so_does_its_trial() {
    let operator = Operator::open();
    let provider = |id: u32, name: &str, host: &str| {
        json!({
            "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService",
            "serviceId": format!("https://{host}.example.org/sp"),
            "name": name,
            "id": id,
            "metadataLocation": "/etc/castor/saml",
        })
    };
    operator.put(&provider(1, "Moodle", "moodle"));
    std::fs::create_dir(operator.house.at("new")).unwrap();
    let write = |definition: &Value| {
        let file = format!("new/a-{}.json", definition["id"]);
        operator.house.write(&file, &definition.to_string());
    };
    write(&definition(7001, "Wiki", "wiki"));
    write(&provider(2, "Courses", "moodle"));
    write(&provider(3, "Grades", "grades"));
    write(&provider(4, "Marks", "grades"));
    let folder = operator.house.shown("new");
    let import = |more: &[&str]| operator.run(&[&["services", "import", &folder], more].concat());
    let twins = [
        "Courses (definition 2): Moodle (definition 1) already exists for https://moodle.example.org/sp",
        "Marks (definition 4): Grades (definition 3) already exists for https://grades.example.org/sp",
    ];
    let (real, trial) = (import(&[]), import(&["--dry-run"]));
    assert_eq!((real.code, trial.code), (1, 1), "{real:?} {trial:?}");
    assert_eq!(real.err, trial.err);
    assert!(twins.iter().all(|one| real.err.contains(one)), "{real:?}");

    // Files that no node could read are named with the others.
    let mut nameless = definition(5, "", "five");
    nameless["evaluationOrder"] = "first".into();
    write(&nameless);
    write(&json!({ "@class": "org.apereo.cas.services.CasRegisteredService", "id": 6 }));
    let (real, trial) = (import(&[]), import(&["--dry-run"]));
    assert_eq!((real.code, trial.code), (2, 2), "{real:?} {trial:?}");
    assert_eq!(real.err, trial.err);
    let mistakes = ["a-5.json: ", "evaluationOrder", "a-6.json: ", "serviceId"];
    for part in twins.iter().chain(&mistakes) {
        assert!(real.err.contains(part), "{part}: {}", real.err);
    }
    let stored = operator.get(&["services", "list", "--stored", "--json"]);
    let stored: Value = serde_json::from_str(&stored).unwrap();
    assert_eq!(stored, json!([provider(1, "Moodle", "moodle")]));
}

#[test]
fn a_trial_shows_the_name_that_an_application_really_gets() {
    let operator = Operator::open();
    operator.get(&[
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
    operator.house.write("wiki.xml", &metadata);
    operator.get(&[
        "saml",
        "add",
        &operator.house.shown("wiki.xml"),
        "--name",
        "Wiki",
    ]);
    let trial = || {
        let find = [
            "services", "find", "--saml", entity_id, "--user", "casuser", "--json",
        ];
        let said = operator.look(&find);
        let said: Value = serde_json::from_str(&said.out).unwrap_or_else(|_| panic!("{said:?}"));
        said["user"]["name_id"].clone()
    };
    let called = |name: &str| {
        let format = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
        json!({ "format": format, "value": name })
    };
    assert_eq!(trial(), called("casuser"));

    let rows: String = ["casuser", "gone", "left"]
        .iter()
        .map(|name| format!("idp,{entity_id},id-of-{name},{name},{name},,2020-01-01,\n"))
        .collect();
    operator.house.write("shibpid.csv", &rows);
    let file = operator.house.shown("shibpid.csv");
    for more in [&["--dry-run"][..], &[]] {
        let said = operator.run(&[&["saml", "import-ids", &file], more].concat());
        assert_eq!(said.code, 0, "{said:?}");
        assert!(said.err.contains("2 of 3 users"), "{said:?}");
    }
    assert_eq!(trial(), called("id-of-casuser"));
}

#[test]
fn the_second_of_two_editors_is_told_of_the_first() {
    let operator = Operator::open();
    operator.put(&definition(7001, "Wiki", "wiki"));
    let printed = operator.get(&["services", "get", "7001"]);
    let put = |text: &str, more: &[&str]| {
        let socket = ["services", "put", "-", "--socket", operator.node.socket()];
        castor_with_input(&[&socket, more].concat(), text)
    };
    let same = put(&printed, &[]);
    assert!(same.out.contains("1 unchanged"), "{same:?}");
    let first = put(&printed.replace("Wiki", "Handbook"), &[]);
    assert_eq!(first.code, 0, "{first:?}");
    // Whoever goes on editing the same text undoes nothing.
    let again = put(&printed.replace("Wiki", "Manual"), &[]);
    assert!(
        again.code == 0 && again.err.contains("has changed name"),
        "{again:?}"
    );
    let late = printed.replace("wiki", "docs");
    let second = put(&late, &[]);
    assert!(
        second.code == 1 && second.err.contains("undo") && second.err.contains(": name"),
        "{second:?}"
    );
    assert!(
        operator
            .get(&["services", "get", "7001"])
            .contains("Manual")
    );
    assert_eq!(put(&late, &["--yes"]).code, 0);
    // What tells the version is no part of the definition.
    let stored = operator.get(&["services", "list", "--stored", "--json"]);
    let stored: Value = serde_json::from_str(&stored).unwrap();
    assert_eq!(stored, json!([definition(7001, "Wiki", "docs")]));
}

#[test]
fn a_secret_of_a_definition_in_yaml_is_kept() {
    let operator = Operator::open();
    let text = "--- !<org.apereo.cas.services.CasRegisteredService>\nserviceId: \"^https://wiki.example.org/.*\"\n\
        name: \"Wiki\"\nid: 7001\nusernameAttributeProvider: \
        !<org.apereo.cas.services.AnonymousRegisteredServiceUsernameAttributeProvider>\n  \
        persistentIdGenerator: !<org.apereo.cas.authentication.principal.ShibbolethCompatiblePersistentIdGenerator>\n    \
        salt: \"aGVsbG93b3JsZA==\"\n";
    operator.house.write("Wiki-7001.yml", text);
    operator.get(&["services", "put", &operator.house.shown("Wiki-7001.yml")]);
    let stored = operator.get(&["services", "get", "7001"]);
    assert!(stored.contains("aGVsbG93b3JsZA=="), "{stored}");
}

#[test]
fn settings_are_told_by_value_restored_by_version_and_refused_by_name() {
    let operator = Operator::open();
    let key = "tickets.tgt.idle";
    operator.get(&["settings", "set", key, "1h"]);
    operator.get(&["settings", "set", key, "2h"]);
    let history = operator.get(&["settings", "history", key]);
    assert!(
        history.contains("1h") && history.contains("2h"),
        "{history}"
    );
    let first = history.lines().last().unwrap();
    let version = first.split_whitespace().next().unwrap();
    operator.get(&["settings", "restore", key, version]);
    assert!(operator.get(&["settings", "get", key]).contains("1h"));
    for command in ["unset", "get", "history"] {
        let said = operator.run(&["settings", command, "tickets.tgt.idel"]);
        assert_eq!(said.code, 2, "{said:?}");
        assert!(
            said.err.contains("did you mean tickets.tgt.idle"),
            "{said:?}"
        );
    }
}

#[test]
fn a_setup_never_opens_what_the_cluster_has_closed() {
    let operator = Operator::open();
    let at = |path: &str| operator.house.shown(path);
    let plan = castor(&["setup", "plan"]).out;
    let plan = plan.replace("https://app.example.org/", "https://wiki.example.org/");
    operator.house.write("cluster.toml", &plan);
    let (plan, program) = (at("cluster.toml"), at("put.json"));
    operator.house.write("put.json", "");
    let write = || castor(&["setup", "write", &plan, "--program", &program]);
    assert_eq!(write().code, 0);
    let made = || std::fs::read_dir(at("cluster/services")).unwrap();
    let file = made().next().unwrap().unwrap().path();
    let text = std::fs::read_to_string(&file).unwrap();
    let first: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(first["evaluationOrder"], LAST);

    // The same definition, moved to the cluster and closed there, and a node that still has the file.
    let mut closed = first.clone();
    closed["accessStrategy"] = json!({
        "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy", "enabled": false,
    });
    let name = file.file_name().unwrap().to_str().unwrap();
    operator.house.write(&format!("services/{name}"), &text);
    operator.put(&closed);
    let found = || operator.look(&["services", "find", WIKI]);
    assert!(found().err.contains("disabled"), "{:?}", found());
    let page = || {
        let login = format!("/cas/login?service={WIKI}");
        crate::support::get(&operator.node.http, &login).0
    };
    operator.node.until("closed", || page() == 403);

    // What was removed from the folder is not made again.
    std::fs::remove_file(&file).unwrap();
    assert_eq!(write().code, 0);
    assert!(made().next().is_none());

    // After the loss of everything but the backup.
    let backup = at("castor.backup");
    let saved = operator.backup(&["create", &backup, "--setup", &at("cluster")]);
    assert_eq!(saved.code, 0, "{saved:?}");
    std::fs::remove_dir_all(at("cluster")).unwrap();
    let restored = operator.backup(&["restore", &backup, "--setup", &at("cluster")]);
    assert_eq!(restored.code, 0, "{restored:?}");
    let written = write();
    assert_eq!(written.code, 0, "{written:?}");
    assert!(made().next().is_none());
    assert!(written.out.contains("wiki.example.org"), "{written:?}");
}

#[test]
fn a_file_that_hides_a_stored_definition_is_told() {
    let operator = Operator::open();
    let mut open = definition(1, "Everything", "wiki");
    open["evaluationOrder"] = 0.into();
    operator.put(&definition(7001, "Wiki", "wiki"));
    let status = || operator.get(&["status"]);
    assert!(!status().contains("uses files"), "{}", status());
    operator
        .house
        .write("services/Everything-1.json", &open.to_string());
    let says = "cas1 uses files instead of 1 stored definition";
    operator.node.until("told", || status().contains(says));
    let doctor = operator.run(&["doctor"]).out;
    assert!(doctor.contains("7001 (Everything-1.json)"), "{doctor}");
}

#[test]
fn what_is_there_is_replaced_as_the_message_says() {
    let operator = Operator::open();
    let file = operator.house.shown("castor.backup");
    std::fs::create_dir_all(operator.house.at("cluster/authority")).unwrap();
    operator.house.write("cluster/authority/ca.pem", "old");
    let folder = operator.house.shown("cluster");
    for command in [
        ["create", &file, "--setup", &folder],
        ["restore", &file, "--setup", &folder],
    ] {
        if command[0] == "create" {
            assert_eq!(operator.backup(&command).code, 0);
        }
        let refused = operator.backup(&command);
        assert!(
            refused.code == 1 && refused.err.contains("--force"),
            "{refused:?}"
        );
        let forced = operator.backup(&[&command[..], &["--force"]].concat());
        assert_eq!(forced.code, 0, "{forced:?}");
    }
}
