//! The log, `castor doctor` and `castor accounts test` report a user name that two sources have.

use serde_json::{Value, json};

use super::process::{House, castor, try_sign_in};
use super::sources::{Account, start_ldap, start_postgres};

const WARNING: &str = "several account sources have the same user name";

#[tokio::test]
async fn the_first_source_with_a_name_decides_and_the_conflict_is_reported() {
    // `try_sign_in` uses this name and password.
    let mut row = Account::new(1, "casuser");
    row.key = "secret horse".to_owned();
    let (_database, sql) = start_postgres(&[row, Account::new(2, "ada")]);
    let (_slapd, ldap) = start_ldap(&[Account::new(3, "casuser")]).await;
    let [sql, ldap] = [sql, ldap].map(|(key, value)| format!("{key}={value}"));
    let house = House::new();
    house.write(
        "users.toml",
        &house.read("users.toml").replace("casuser", "other"),
    );
    let node = house.node("cas1").set(&sql).set(&ldap).start();
    node.until_ready();

    node.until("logged in", || try_sign_in(&node).0 == 200);

    node.until("warned", || node.log().contains(WARNING));
    assert!(!node.log().contains("casuser"), "{}", node.log());

    let doctor = run(&["doctor", "--json", "--socket", node.socket()]);
    let mut findings = doctor["findings"].as_array().unwrap().iter();
    let finding = findings.find(|one| one["code"] == "user-name-conflict");
    let says = finding.unwrap_or_else(|| panic!("{doctor:#}"))["says"].to_string();
    for part in ["casuser", "staff", "ldap"] {
        assert!(says.contains(part), "{part}: {says}");
    }

    let config = house.shown("cas1/castor.toml");
    for (name, conflicts) in [("casuser", json!(["ldap"])), ("ada", json!([]))] {
        let report = run(&[
            "accounts", "test", name, "--json", "--config", &config, "--set", &sql, "--set", &ldap,
        ]);
        assert_eq!(report["person"]["handler"], "staff", "{report:#}");
        assert_eq!(report["conflicts"], conflicts, "{report:#}");
    }
}

fn run(arguments: &[&str]) -> Value {
    let output = castor(arguments);
    serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{output:?}"))
}
