//! People of a real directory: OpenLDAP, as started by `castor demo --ldap`.

use std::time::Duration;

use serde_json::Value;

use crate::support::answer::Answer;
use crate::support::demo::{Demo, READY_LIMIT, castor, signal};
use crate::support::person::validate_url;
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/directory";

fn sign_in(demo: &Demo, name: &str, password: &str) -> Answer {
    demo.person()
        .sign_in_as(&demo.cluster.front, APP, name, password)
}

fn slapd(demo: &Demo) -> u32 {
    let pid = std::fs::read_to_string(demo.folder().join("directory/slapd.pid"));
    pid.expect("slapd runs").trim().parse().expect("a number")
}

#[test]
fn people_of_a_directory_sign_in_and_learn_what_is_wrong_with_their_account() {
    let demo = Demo::start_with(&["--ldap"]);
    let ldap = demo.cluster.ldap.clone().expect("a directory");
    let answer = sign_in(&demo, &ldap.username.to_uppercase(), &ldap.password);
    let url = validate_url(&demo.cluster.nodes[1].url, APP, &answer.ticket());
    let told: Value = serde_json::from_str(&demo.person().get(&url).body).expect("JSON");
    let success = &told["serviceResponse"]["authenticationSuccess"];
    assert_eq!(success["user"], ldap.username.as_str());
    assert_eq!(success["attributes"]["mail"][0], "ada@example.edu");
    let groups = &success["attributes"]["memberOf"];
    assert_eq!(
        groups,
        &serde_json::json!(["faculty", "mathematics"]),
        "one in the other"
    );

    let refused = |name: &str, password: &str| {
        let answer = sign_in(&demo, name, password);
        assert_eq!(answer.status, 401, "{name}");
        answer.body
    };
    assert!(refused(&ldap.expired_username, &ldap.password).contains("password has expired"));
    // Without the password, the page says nothing about the account. A locked account cannot prove a password.
    let unknown = "user name or password is not right";
    for (name, password) in [
        (ldap.expired_username.as_str(), "wrong"),
        (&ldap.locked_username, &ldap.password),
        (&ldap.username, "wrong"),
        ("*", &ldap.password),
        ("ada)(uid=*", &ldap.password),
    ] {
        assert!(refused(name, password).contains(unknown), "{name}");
    }

    let output = castor()
        .args(["accounts", "test", &ldap.username, "--json", "--config"])
        .arg(&demo.cluster.nodes[0].config)
        .output()
        .expect("it runs");
    let said: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(
        said["person"]["attributes"]["commonName"][0],
        "Ada Lovelace"
    );
}

#[test]
fn nobody_signs_in_as_the_entry_of_another() {
    let demo = Demo::start_with(&["--ldap"]);
    let ldap = demo.cluster.ldap.clone().expect("a directory");
    let config = std::fs::read_to_string(&demo.cluster.nodes[0].config).expect("a configuration");
    let mut config: toml::Table = config.parse().expect("TOML");
    let password = demo.folder().join("password");
    std::fs::write(&password, &ldap.password).expect("written");
    let mut try_with = |filter: &str| {
        let directory = &mut config["authn"]["ldap"][0];
        let directory = directory.as_table_mut().expect("a table");
        let name = "uid={user},ou=people,dc=example,dc=edu";
        directory.insert("bind_as".to_owned(), name.into());
        directory.insert("filter".to_owned(), filter.into());
        let path = demo.folder().join("direct.toml");
        std::fs::write(&path, config.to_string()).expect("written");
        let output = castor()
            .args(["accounts", "test", &ldap.username, "--password", "--json"])
            .arg("--config")
            .arg(&path)
            .stdin(std::fs::File::open(&password).expect("it is there"))
            .output()
            .expect("it runs");
        let said: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        said["handlers"][1]["outcome"]
            .as_str()
            .expect("a text")
            .to_owned()
    };
    assert_eq!(try_with("(uid={user})"), "the password is right");
    // This filter finds another user than the one whose name was typed.
    let other = format!("(&(uid={})(!(uid={{user}})))", ldap.locked_username);
    assert!(try_with(&other).starts_with("several entries"));
}

#[test]
fn a_directory_that_is_away_ends_no_session_and_is_found_again() {
    let demo = Demo::start_with(&["--ldap"]);
    let ldap = demo.cluster.ldap.clone().expect("a directory");
    let mut person = demo.person();
    person
        .sign_in_as(&demo.cluster.front, APP, &ldap.username, &ldap.password)
        .ticket();
    let pid = slapd(&demo);
    signal("KILL", pid);
    wait::until("slapd has ended", READY_LIMIT, || {
        let status = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        (status.is_empty() || status.contains(") Z")).then_some(())
    });
    let began = wait::now();
    assert_eq!(sign_in(&demo, &ldap.username, &ldap.password).status, 503);
    assert!(
        began.elapsed() < Duration::from_secs(4),
        "a refused connection must not wait for answer_time"
    );
    person.next_ticket(&demo.cluster.front, APP);

    let folder = demo.folder().join("directory");
    let mut again = std::process::Command::new("/usr/sbin/slapd")
        .arg("-f")
        .arg(folder.join("slapd.conf"))
        .args(["-h", &ldap.url, "-d", "0"])
        .stderr(std::process::Stdio::null())
        .spawn()
        .expect("slapd starts");
    wait::until("people sign in again", READY_LIMIT, || {
        (sign_in(&demo, &ldap.username, &ldap.password).status == 302).then_some(())
    });
    again.kill().expect("it runs");
    again.wait().expect("it ends");
}

#[test]
fn a_changed_directory_is_taken_without_a_restart() {
    let demo = Demo::start_with(&["--ldap"]);
    let ldap = demo.cluster.ldap.clone().expect("a directory");
    let node = &demo.cluster.nodes[0];
    let change = |key: &str, value: toml::Value| {
        let mut config = demo.config(0);
        let directory = config["authn"]["ldap"][0].as_table_mut();
        directory.expect("a table").insert(key.to_owned(), value);
        std::fs::write(&node.config, config.to_string()).expect("written");
    };
    let learnt = || {
        let answer = demo
            .person()
            .sign_in_as(&node.url, APP, &ldap.username, &ldap.password);
        let url = validate_url(&node.url, APP, &answer.ticket());
        let told: Value = serde_json::from_str(&demo.person().get(&url).body).expect("JSON");
        told["serviceResponse"]["authenticationSuccess"]["attributes"].clone()
    };
    assert_eq!(learnt()["mail"][0], "ada@example.edu");
    change("attributes", vec!["uid:mail"].into());
    wait::until("the new value is there", Duration::from_secs(10), || {
        (learnt()["mail"][0] == "ada").then_some(())
    });
    // The connections of the new table appear in the metrics, once.
    assert!(demo.metric(0, "castor_ldap_connections") >= 1.0);

    // After a mistake the earlier table stays in force, and the node says so.
    for (key, wrong) in [
        ("base", "ou=nowhere,dc=example,dc=edu"),
        ("bind_password_file", "/nowhere"),
    ] {
        let good = demo.config(0)["authn"]["ldap"][0][key].clone();
        change(key, wrong.into());
        let told = |is_wrong: f64| (demo.metric(0, "castor_degraded") == is_wrong).then_some(());
        wait::until("the mistake is told", Duration::from_secs(10), || told(1.0));
        assert_eq!(learnt()["mail"][0], "ada");
        change(key, good);
        wait::until("it is mended", Duration::from_secs(10), || told(0.0));
    }
}
