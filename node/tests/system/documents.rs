//! Tests that service definitions stored in the cluster reach all nodes and survive failures.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::client::login_url;
use crate::support::demo::{DemoCluster, READY_TIMEOUT};
use crate::support::relay::Relays;
use crate::support::wait;

const WIKI: &str = "https://wiki.example.org/start";
const JOURNALS: &str = "https://journals.example.org/saml";

fn definition(id: u32, name: &str, pattern: &str) -> String {
    let class = "org.apereo.cas.services.CasRegisteredService";
    json!({ "@class": class, "id": id, "name": name, "serviceId": pattern }).to_string()
}

/// Runs a command that must succeed.
fn run(demo: &DemoCluster, node: usize, command: &[&str]) -> String {
    let output = demo.admin(node, command);
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("valid UTF-8")
}

fn wiki_is_registered(demo: &DemoCluster, node: usize) -> bool {
    let url = login_url(&demo.cluster.nodes[node].url, WIKI);
    demo.client().get(&url).is_login_form()
}

fn wait_for_wiki(demo: &DemoCluster, expected: bool) {
    wait::until("the change has reached all nodes", READY_TIMEOUT, || {
        (0..3)
            .all(|node| wiki_is_registered(demo, node) == expected)
            .then_some(())
    });
}

fn state_folder(demo: &DemoCluster, node: usize) -> PathBuf {
    demo.cluster.nodes[node].config.with_file_name("state")
}

#[test]
fn definition_replicates_and_survives_restart_of_all_nodes() {
    let mut demo = DemoCluster::start();
    assert!(!wiki_is_registered(&demo, 0));
    let file = demo.folder().join("wiki-7001.json");
    let text = definition(7001, "Wiki", "^https://wiki\\.example\\.org/.*");
    fs::write(&file, &text).expect("write a file");
    let file = file.display().to_string();
    run(&demo, 0, &["services", "put", &file]);
    wait_for_wiki(&demo, true);

    // Kill all nodes, and wipe the disks of two.
    for node in 0..3 {
        demo.kill(node);
    }
    for node in [0, 2] {
        fs::remove_dir_all(state_folder(&demo, node)).expect("remove the state folder");
    }
    (0..3).for_each(|node| demo.restart(node));
    (0..3).for_each(|node| demo.wait_ready(node));
    assert!(
        (0..3).all(|node| wiki_is_registered(&demo, node)),
        "ready nodes must have the definition"
    );

    // A node that was down must not resurrect a deleted definition.
    demo.kill(2);
    run(&demo, 1, &["services", "delete", "7001"]);
    demo.restart(2);
    demo.wait_ready(2);
    wait_for_wiki(&demo, false);
    let history: Value =
        serde_json::from_str(&run(&demo, 2, &["services", "history", "7001", "--json"]))
            .expect("JSON");
    let first = history["versions"][1]["version"]
        .as_str()
        .expect("a version")
        .to_owned();
    run(&demo, 2, &["services", "restore", "7001", &first]);
    wait_for_wiki(&demo, true);

    // A file takes precedence.
    let other_definition = definition(7001, "Wiki", "^https://elsewhere\\.example\\.org/.*");
    let override_file = demo.folder().join("services/Wiki-7001.json");
    fs::write(&override_file, other_definition).expect("write the definition file");
    wait_for_wiki(&demo, false);
    wait::until("the status reports the file", READY_TIMEOUT, || {
        let status = run(&demo, 1, &["status"]);
        status
            .contains("node3 uses files instead of 1 stored definition")
            .then_some(())
    });
    let doctor = demo.admin(0, &["doctor"]);
    let output = String::from_utf8_lossy(&doctor.stdout);
    assert!(
        output.contains("definition-hidden") && output.contains("7001 (Wiki-7001.json)"),
        "{output}"
    );
    fs::remove_file(override_file).expect("remove the definition file");
    wait_for_wiki(&demo, true);
}

#[test]
fn conflicting_edits_in_partition_converge_and_are_reported() {
    let mut demo = DemoCluster::start();
    let nodes: Vec<_> = (0..3).map(|node| demo.cluster_address(node)).collect();
    let relays = Relays::start(&nodes);
    demo.restart_behind(&relays.addresses);
    store(&demo, 0, 7001, "Wiki").expect("stored");
    relays.set_cut(true);
    for (node, name) in [(0, "Here"), (1, "There")] {
        store(&demo, node, 7001, name).expect("each side accepts changes");
    }
    let duplicates =
        [(0, "Older"), (1, "Newer")].map(|(node, name)| add_saml_sp(&demo, node, name));
    relays.set_cut(false);
    let versions = |node: usize| {
        let history = run(&demo, node, &["services", "history", "7001", "--json"]);
        let history: Value = serde_json::from_str(&history).expect("JSON");
        let versions = history["versions"].as_array().expect("versions").iter();
        versions
            .map(|entry| entry["version"].to_string())
            .collect::<Vec<_>>()
    };
    wait::until("the histories have converged", READY_TIMEOUT, || {
        let first = versions(0);
        let has_converged = first.len() == 3 && (1..3).all(|node| versions(node) == first);
        has_converged.then_some(())
    });
    for node in 0..3 {
        let listed = demo.admin(node, &["services", "list", "--stored"]);
        let (names, stderr) = (
            String::from_utf8_lossy(&listed.stdout),
            String::from_utf8_lossy(&listed.stderr),
        );
        let history = run(&demo, node, &["services", "history", "7001"]);
        assert!(
            names.contains("There"),
            "the later edit must win: {history}"
        );
        assert!(stderr.contains("was overwritten"), "{stderr}");
    }
    wait_for_duplicate_warning(&demo, &duplicates);
}

/// Registers an SP that uses mail addresses as NameIDs, and returns the id of its definition.
fn add_saml_sp(demo: &DemoCluster, node: usize, name: &str) -> String {
    let metadata = format!(
        "<EntityDescriptor xmlns='urn:oasis:names:tc:SAML:2.0:metadata' entityID='{JOURNALS}'><SPSSODescriptor \
         protocolSupportEnumeration='urn:oasis:names:tc:SAML:2.0:protocol'>\
         <NameIDFormat>urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress</NameIDFormat><AssertionConsumerService \
         Binding='urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST' Location='{JOURNALS}/acs'/></SPSSODescriptor>\
         </EntityDescriptor>"
    );
    let file = demo.folder().join("journals.xml");
    fs::write(&file, metadata).expect("write a file");
    let file = file.display().to_string();
    let output = run(demo, node, &["saml", "add", &file, "--name", name]);
    let id = output.split_once("definition ").expect("a definition id").1;
    let id = id.split(',').next().expect("a definition id").to_owned();
    let stored = run(demo, node, &["services", "get", &id]);
    let stored: Value = serde_json::from_str(&stored).expect("JSON");
    let attribute = &stored["usernameAttributeProvider"]["usernameAttribute"];
    assert_eq!(attribute, "mail", "{stored}");
    id
}

/// Waits until every node reports both definitions of the SP and uses the older one.
fn wait_for_duplicate_warning(demo: &DemoCluster, [older, newer]: &[String; 2]) {
    let expected = format!(
        "the oldest, Older (definition {older}), is used: delete Newer (definition {newer})"
    );
    wait::until(&expected, READY_TIMEOUT, || {
        let is_reported = |node| run(demo, node, &["saml", "list", "--json"]).contains(&expected);
        (0..3).all(is_reported).then_some(())
    });
}

/// Stores a definition, and returns whether a node has acknowledged it.
fn store(demo: &DemoCluster, node: usize, id: u32, name: &str) -> Option<()> {
    let body = json!([{ "key": id.to_string(), "content": definition(id, name, "^https://x/") }])
        .to_string();
    let mut stream = UnixStream::connect(&demo.cluster.nodes[node].admin_socket).ok()?;
    let request = format!(
        "POST /admin/v1/documents/services HTTP/1.1\r\nhost: castor\r\nconnection: close\r\ncontent-type: \
         application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    response.starts_with("HTTP/1.1 200").then_some(())
}

/// Compiles the preload library that keeps a copy of the document files at each flush.
fn build_power_loss_library(demo: &DemoCluster) -> PathBuf {
    let library = demo.folder().join("forgetful.so");
    let source = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/system/support/forgetful.c"
    );
    let compiled = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .arg(&library)
        .arg(source)
        .arg("-ldl")
        .status();
    assert!(compiled.is_ok_and(|status| status.success()), "cc");
    library
}

/// Reverts the document files to their state at the last flush.
fn discard_unflushed_writes(demo: &DemoCluster, node: usize) {
    for part in ["documents", "documents-wal"] {
        let file = state_folder(demo, node).join(part);
        let flushed = file.with_file_name(format!("{part}.flushed"));
        if flushed.exists() {
            fs::copy(flushed, file).expect("restore the flushed copy");
        } else if file.exists() {
            fs::remove_file(file).expect("remove the unflushed file");
        }
    }
}

/// Returns the number of changes to make, which `DOCUMENT_CHANGES` overrides.
fn change_count() -> u32 {
    let value = std::env::var("DOCUMENT_CHANGES").ok();
    value.map_or(120, |value| value.parse().expect("a number"))
}

#[test]
fn acknowledged_change_survives_power_loss() {
    let mut demo = DemoCluster::start();
    let library = build_power_loss_library(&demo).display().to_string();
    for node in 0..3 {
        demo.kill(node);
        fs::remove_dir_all(state_folder(&demo, node)).expect("remove the state folder");
    }
    (0..3).for_each(|node| demo.restart_with(node, &[("LD_PRELOAD", &library)]));
    (0..3).for_each(|node| demo.wait_ready(node));

    // The last acknowledged change of each definition. A later one may have been stored without an
    // acknowledgment.
    let mut acknowledged: BTreeMap<u32, u32> = BTreeMap::new();
    let total = change_count();
    let mut down = None;
    for number in 0..total {
        let (node, id) = (number as usize % 3, 9_000 + number % 20);
        if store(&demo, node, id, &number.to_string()).is_some() {
            acknowledged.insert(id, number);
        }
        // The nodes lose power in turn, and restart.
        match number % 40 {
            10 => {
                let victim = (number / 40) as usize % 3;
                demo.kill(victim);
                discard_unflushed_writes(&demo, victim);
                down = Some(victim);
            }
            25 => {
                if let Some(victim) = down.take() {
                    demo.restart_with(victim, &[("LD_PRELOAD", &library)]);
                }
            }
            _ => {}
        }
    }
    assert!(acknowledged.len() == 20, "{acknowledged:?}");
    // All nodes lose power at once.
    for node in (0..3).filter(|node| down != Some(*node)) {
        demo.kill(node);
        discard_unflushed_writes(&demo, node);
    }
    (0..3).for_each(|node| demo.restart(node));
    (0..3).for_each(|node| demo.wait_ready(node));
    for node in 0..3 {
        let stored = run(&demo, node, &["services", "list", "--stored", "--json"]);
        let stored: Vec<Value> = serde_json::from_str(&stored).expect("a list");
        for (id, minimum) in &acknowledged {
            let found = stored.iter().find(|entry| entry["id"] == *id);
            let name = found.and_then(|entry| entry["name"].as_str()?.parse::<u32>().ok());
            assert!(
                name.is_some_and(|name| name >= *minimum),
                "node {node}: {id} is {name:?}, not {minimum}"
            );
        }
    }
}
