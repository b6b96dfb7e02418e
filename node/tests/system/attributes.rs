//! Attributes of people from real databases and from a file.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::database::{Database, USER};
use crate::support::demo::{Demo, READY_LIMIT, castor};
use crate::support::person::validate_url;
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/attributes";
/// The application gets all attributes.
const DEFINITION: &str = r#"{
  "@class": "org.apereo.cas.services.CasRegisteredService",
  "serviceId": "http://127.0.0.1:8001/attributes",
  "name": "Attributes",
  "id": 7001,
  "attributeReleasePolicy": { "@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy" }
}"#;

/// The attributes that an application gets about the user of the demo.
fn learnt(demo: &Demo) -> Value {
    let cluster = &demo.cluster;
    let (name, password) = (&cluster.username, &cluster.password);
    let ticket = demo
        .person()
        .sign_in_as(&cluster.front, APP, name, password)
        .ticket();
    let url = validate_url(&cluster.nodes[1].url, APP, &ticket);
    let mut told: Value = serde_json::from_str(&demo.person().get(&url).body).expect("JSON");
    told["serviceResponse"]["authenticationSuccess"]["attributes"].take()
}

fn source(database: &Database, name: &str, url: &str, more: &str) -> String {
    format!(
        "{{ name = \"{name}\", url = \"{url}\", ca_file = \"{}\", password_file = \"{}\", answer_time = \"3s\", \
         cache = \"0s\", {more} }}",
        database.ca_file().display(),
        database.password_file().display(),
    )
}

#[test]
fn applications_learn_what_databases_and_files_know() {
    let people = Database::postgres(
        "CREATE TABLE person (uid text, unit text, rooms text[], pay numeric, since date, staff bool, gone text);\n\
         INSERT INTO person VALUES ('casuser', 'Physics', '{A1,B2}', 12.50, '2020-02-01', true, NULL), \
         ('other', 'Law', NULL, 1, NULL, false, NULL);\n",
    );
    let roles = Database::mariadb(
        "CREATE TABLE role (unit VARCHAR(40), name VARCHAR(40), value VARCHAR(40));\n\
         INSERT INTO role VALUES ('Physics', 'role', 'reader'), ('Physics', 'role', 'writer'), \
         ('Physics', 'unit', 'Science'), ('Law', 'role', 'judge'), ('PHYSICS', 'role', 'another unit');\n",
    );
    let folder = tempfile::tempdir().expect("a folder");
    let services = folder.path().join("services");
    std::fs::create_dir(&services).expect("a folder");
    std::fs::write(services.join("Attributes-7001.json"), DEFINITION).expect("written");
    let services = services.display().to_string();
    let file = folder.path().join("people.json");
    std::fs::write(
        &file,
        r#"{"casuser": {"unit": "none", "badge": 7}, "CasUser": {"badge": 8}}"#,
    )
    .expect("written");
    let sources = [
        source(
            &people,
            "people",
            &format!("postgresql://{USER}@localhost:{}/postgres", people.port),
            "query = 'SELECT unit, rooms, pay, since, staff AS \"isStaff\", gone FROM person WHERE uid = {user};'",
        ),
        source(
            &roles,
            "roles",
            &format!("mysql://{USER}@localhost:{}/hr", roles.port),
            "query = 'SELECT name, value FROM role WHERE unit = {unit}', name_column = 'name', \
             value_column = 'value', merge = 'append', optional = true",
        ),
        format!(
            "{{ name = \"badges\", file = \"{}\", merge = \"first\" }}",
            file.display()
        ),
    ];
    let sources = format!("authn.attributes=[{}]", sources.join(", "));
    let demo = Demo::start_with(&["--services", &services, "--set", &sources]);
    let told = learnt(&demo);
    for (name, values) in [
        ("unit", json!(["Physics", "Science"])),
        ("rooms", json!(["A1", "B2"])),
        ("pay", json!(["12.50"])),
        ("since", json!(["2020-02-01"])),
        ("isStaff", json!(["true"])),
        ("gone", Value::Null),
        ("role", json!(["reader", "writer"])),
        ("badge", json!(["7"])),
    ] {
        assert_eq!(told[name], values, "{name}: {told}");
    }

    let output = castor()
        .args([
            "accounts",
            "test",
            &demo.cluster.username,
            "--service",
            APP,
            "--json",
            "--config",
        ])
        .arg(&demo.cluster.nodes[0].config)
        .output()
        .expect("it runs");
    let said: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(said["sources"][1]["outcome"], "has 2 attributes", "{said}");
    let there = &said["application"]["user"]["attributes"];
    assert_eq!(there["role"], told["role"], "{said}");

    // While a source does not answer, sign-ins go on without it if it is optional, and fail if it is not.
    roles.program.signal_group("STOP");
    assert_eq!(learnt(&demo)["role"], Value::Null);
    people.program.signal_group("STOP");
    let cluster = &demo.cluster;
    let sign_in = || {
        let (name, password) = (&cluster.username, &cluster.password);
        demo.person()
            .sign_in_as(&cluster.front, APP, name, password)
            .status
    };
    let began = wait::now();
    assert_eq!(sign_in(), 503);
    // After 10 s it would be the timeout of the request, not that of the source.
    assert!(
        began.elapsed() < Duration::from_secs(9),
        "{:?}",
        began.elapsed()
    );
    people.program.signal_group("CONT");
    roles.program.signal_group("CONT");
    wait::until("people sign in again", READY_LIMIT, || {
        (sign_in() == 302).then_some(())
    });
    // The node asks an optional source again after a while.
    wait::until("roles are there again", READY_LIMIT, || {
        (learnt(&demo)["role"] == json!(["reader", "writer"])).then_some(())
    });
}

/// What the sources know about a user of a users file, without a running node.
fn known(name: &str, sources: &str) -> Value {
    let folder = tempfile::tempdir().expect("a folder");
    let hash = "$argon2id$v=19$m=8,t=1,p=1$2OOjQh3X6nYNpffb3z2E8g$xSVKLjHgwyfQE3Cey5VPtJYGdO/Vo/zkRmS17V5R+ug";
    let users = format!("[[user]]\nname = \"{name}\"\npassword = \"{hash}\"\n");
    let config = format!("authn.file.path = \"users.toml\"\nauthn.attributes = [{sources}]\n");
    for (file, text) in [("users.toml", users), ("castor.toml", config)] {
        std::fs::write(folder.path().join(file), text).expect("written");
    }
    let output = castor()
        .args(["accounts", "test", name, "--json", "--config"])
        .arg(folder.path().join("castor.toml"))
        .output()
        .expect("it runs");
    let error = String::from_utf8_lossy(&output.stderr);
    let mut said: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{name}: {error}"));
    assert!(output.status.success(), "{name}: {said} {error}");
    said["person"]["attributes"].take()
}

#[test]
fn names_are_found_in_a_table_with_an_old_encoding() {
    let staff = Database::mariadb(
        "SET NAMES utf8mb4;\n\
         CREATE TABLE staff (uid VARCHAR(40) CHARACTER SET latin1 PRIMARY KEY, unit VARCHAR(40));\n\
         INSERT INTO staff VALUES (CONVERT(X'6AC3B67267' USING utf8mb4), 'Archive'), ('eva', 'Press');\n",
    );
    let url = format!("mysql://{USER}@localhost:{}/hr", staff.port);
    for (name, condition, unit) in [
        ("jörg", "uid = {user}", json!(["Archive"])),
        ("Eva", "uid = LOWER({user})", json!(["Press"])),
        ("JÖRG", "uid = LOWER({user})", json!(["Archive"])),
        // These are other people, although MariaDB's usual comparison does not tell them apart.
        ("Eva", "uid = {user}", Value::Null),
        ("jorg", "uid = {user}", Value::Null),
    ] {
        let query =
            format!("query = \"SELECT unit -- the person's unit\\nFROM staff WHERE {condition}\"");
        let found = known(name, &source(&staff, "staff", &url, &query));
        assert_eq!(found["unit"], unit, "{name}: {condition}");
    }
}

#[test]
fn a_database_is_asked_through_a_pooler() {
    let people = Database::postgres(
        "CREATE TABLE person (uid text, unit text);\nINSERT INTO person VALUES ('ada', 'Physics');\n",
    );
    let (_pooler, port) = people.pooled();
    let url = format!("postgresql://{USER}@localhost:{port}/postgres");
    let query = "query = \"SELECT unit, current_setting('statement_timeout') AS most FROM person WHERE uid = {user}\"";
    // The next one gets the connection to the database that the one before has used.
    for _ in 0..3 {
        let found = known("ada", &source(&people, "people", &url, query));
        assert_eq!(found, json!({ "unit": ["Physics"], "most": ["3s"] }));
    }
}
