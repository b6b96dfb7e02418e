//! Lists that are cut off or empty for a while, as by a copy that failed: nobody loses a session or an application.

use std::fmt::Write as _;

use serde_json::Value;

use crate::support::{House, Node, castor, get, sign_in};

/// People beside the one that signs in.
fn crowd(good: &str, size: usize) -> String {
    let hash = good.split('"').nth(3).unwrap();
    let mut text = String::new();
    for number in 0..size {
        write!(
            text,
            "[[user]]\nname = \"u{number}\"\npassword = \"{hash}\"\n"
        )
        .unwrap();
    }
    text
}

fn status(node: &Node) -> String {
    castor(&["status", "--socket", node.socket()]).out
}

fn sessions(node: &Node) -> usize {
    let said = castor(&["sessions", "list", "--json", "--socket", node.socket()]);
    let list: Value = serde_json::from_str(&said.out).unwrap_or_default();
    list["sessions"].as_array().map_or(usize::MAX, Vec::len)
}

#[test]
fn half_a_users_file_signs_nobody_out_until_an_operator_confirms_it() {
    let house = House::new();
    let good = house.read("users.toml");
    house.write("users.toml", &format!("{}{good}", crowd(&good, 12)));
    let first = house.node("cas1").start();
    first.until_ready();
    let seed = format!("cluster.seeds={}", first.cluster);
    let second = house.node("cas2").set(&seed).start();
    second.until_ready();
    sign_in(&second);

    house.write("users.toml", &crowd(&good, 6));
    for node in [&first, &second] {
        let says = "7 of 13 people are missing";
        node.until("degraded", || status(node).contains(says));
    }
    let (_, metrics) = get(&first.ops, "/metrics");
    assert!(metrics.contains("\ncastor_degraded 1\n"));
    let confirm = |more: &[&str]| {
        let command = ["config", "confirm", "--socket", first.socket()];
        castor(&[&command, more].concat())
    };
    let unasked = confirm(&[]);
    assert!(
        unasked.code == 1 && unasked.err.contains("casuser") && unasked.err.contains("--yes"),
        "{unasked:?}"
    );
    assert_eq!(sessions(&first), 1);
    let confirmed = confirm(&["--yes"]);
    assert!(confirmed.out.contains("cas1, cas2"), "{confirmed:?}");
    second.until("signed out", || sessions(&second) == 0);
    first.until("well", || !status(&first).contains("degraded"));
    assert!(confirm(&[]).out.contains("nothing is missing"));
    let audit = house.read("cas1/audit.log");
    assert!(audit.contains("confirmed as removed: 7 people"), "{audit}");
}

#[test]
fn an_empty_folder_of_definitions_closes_no_application() {
    let house = House::new();
    let path = |number: usize| format!("services/app-{number}.json");
    let fill = || {
        for number in 1..=3 {
            let text = format!(
                r#"{{"@class": "org.apereo.cas.services.CasRegisteredService", "name": "n{number}", "id": {number},
                "serviceId": "^https://app{number}\\.example\\.org/.*"}}"#
            );
            house.write(&path(number), &text);
        }
    };
    fill();
    let node = house.node("cas1").start();
    node.until_ready();
    let is_open = |number: usize| {
        let login = format!("/cas/login?service=https://app{number}.example.org/");
        get(&node.http, &login).0 == 200
    };
    assert!((1..=3).all(is_open));
    std::fs::remove_file(house.at(&path(1))).unwrap();
    node.until("closed", || !is_open(1));

    std::fs::rename(house.at("services"), house.at("away")).unwrap();
    std::fs::create_dir(house.at("services")).unwrap();
    node.until("told", || {
        status(&node).contains("2 of 2 definitions are missing")
    });
    assert!(is_open(2) && is_open(3));
    // The folder that is there now is watched, too.
    fill();
    node.until("back", || is_open(1) && !status(&node).contains("degraded"));
}

#[test]
fn the_sessions_of_a_user_end_when_the_name_gets_another_id() {
    let house = House::new();
    let good = house.read("users.toml");
    let with_id = |id: &str| good.replacen("[[user]]\n", &format!("[[user]]\nid = \"{id}\"\n"), 1);
    house.write("users.toml", &with_id("first"));
    let node = house.node("cas1").start();
    node.until_ready();
    sign_in(&node);
    assert_eq!(sessions(&node), 1);
    house.write("users.toml", &with_id("second"));
    node.until("logged out", || sessions(&node) == 0);
}
