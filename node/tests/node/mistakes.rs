//! Files with mistakes: only the wrong entries are ignored, and disabled people lose access.

use crate::support::{House, Node, castor, get, sign_in, try_sign_in};

const BROKEN: &str = "[[user]]\nname = \"x\npassword = 7\n";

fn sessions(node: &Node) -> usize {
    let said = castor(&["sessions", "list", "--json", "--socket", node.socket()]);
    let list: serde_json::Value = serde_json::from_str(&said.out).unwrap_or_default();
    list["sessions"].as_array().map_or(usize::MAX, Vec::len)
}

#[test]
fn who_is_disabled_beside_a_mistake_is_out_on_every_node() {
    let house = House::new();
    let first = house.node("cas1").start();
    first.until_ready();
    // The users file of the second node does not change, so only the other node can end its sessions.
    let good = house.read("users.toml");
    house.write("others.toml", &good);
    let seed = format!("cluster.seeds={}", first.cluster);
    let users = format!("authn.file.path={}", house.shown("others.toml"));
    let second = house.node("cas2").set(&seed).set(&users).start();
    second.until_ready();
    sign_in(&second);
    first.until("filled", || sessions(&first) == 1);

    house.write("users.toml", &format!("{BROKEN}{good}disabled = true\n"));
    for node in [&first, &second] {
        node.until("without sessions", || sessions(node) == 0);
    }
    assert_eq!(try_sign_in(&first).0, 401);
    assert!(
        first.log().contains("users.toml: line 2: "),
        "{}",
        first.log()
    );

    house.write("users.toml", &good);
    first.until("let in again", || try_sign_in(&first).0 == 200);
}

#[test]
fn a_node_starts_with_what_is_good() {
    let house = House::new();
    let good = house.read("users.toml");
    house.write("users.toml", &format!("{good}{BROKEN}"));
    house.write("services/app-1.json", "{ \"id\": 1, ]");
    let plan = house.node("cas1");
    let check = castor(&["config", "check", "--config", plan.config()]);
    assert_eq!(check.code, 2, "{}", check.out);
    let said = check.errors().join("\n");
    for part in ["users.toml: line 5: ", "app-1.json: line 1: ", "degraded"] {
        assert!(check.err.contains(part), "{part}: {said}");
    }
    let node = plan.start();
    node.until_ready();
    sign_in(&node);
    let status = castor(&["status", "--socket", node.socket()]);
    assert_eq!(status.code, 0, "{}", status.err);
    for part in [
        "cas1 is ready, degraded",
        "degraded: users: ",
        "degraded: services: ",
    ] {
        assert!(status.out.contains(part), "{part}: {}", status.out);
    }
    let metric = |value: u8| {
        let (_, text) = get(&node.ops, "/metrics");
        text.contains(&format!("\ncastor_degraded {value}\n"))
    };
    assert!(metric(1));
    house.write("users.toml", &good);
    std::fs::remove_file(house.at("services/app-1.json")).unwrap();
    node.until("mended", || metric(0));
}

#[test]
fn an_application_without_its_metadata_is_named_and_keeps_no_node_from_starting() {
    let house = House::new();
    let definition = format!(
        r#"{{"@class": "org.apereo.cas.support.saml.services.SamlRegisteredService", "id": 2, "name": "Library",
        "serviceId": "https://library.example.edu/saml", "metadataLocation": "{}"}}"#,
        house.shown("library.xml")
    );
    house.write("services/library-2.json", &definition);
    let plan = house.node("cas1");
    let check = castor(&["config", "check", "--config", plan.config()]);
    assert_eq!(check.code, 0, "{}", check.err);
    assert!(
        check.out.contains("logins to 1 service are refused"),
        "{}",
        check.out
    );
    for part in ["library-2.json: ", "library.xml: No such file"] {
        assert!(check.err.contains(part), "{part}: {}", check.err);
    }
}
