//! Tests that a node applies the restrictions of a service definition, or refuses the definition.

use serde_json::{Value, json};

use crate::support::{ClusterDir, CommandOutput, NodeProcess, castor, get};

const REST: &str = "[authn.rest]\nurl = \"https://users.example.org/check\"\n";

/// Returns a definition for the URLs below `path`, with further `fields`.
fn definition(id: u32, path: &str, fields: Value) -> String {
    let mut definition = json!({
        "@class": "org.apereo.cas.services.CasRegisteredService",
        "serviceId": format!("^https://app\\.example\\.org/{path}.*"),
        "name": format!("App{id}"),
        "id": id,
        "evaluationOrder": id,
    });
    for (key, value) in fields.as_object().unwrap() {
        definition[key] = value.clone();
    }
    definition.to_string()
}

fn without_rest_users() -> Value {
    json!({"authenticationPolicy": {"excludedAuthenticationHandlers": ["RestAuthenticationHandler"]}})
}

fn is_served(node: &NodeProcess, path: &str) -> bool {
    let (code, _) = get(
        &node.http,
        &format!("/cas/login?service=https://app.example.org/{path}"),
    );
    code == 200
}

#[track_caller]
fn assert_output(output: &CommandOutput, code: i32, text: &str) {
    let has_text = output.stdout.contains(text) || output.stderr.contains(text);
    assert!(output.code == code && has_text, "{text}: {output:?}");
}

#[test]
fn faulty_definition_disables_only_its_own_service() {
    let dir = ClusterDir::new();
    dir.write(
        "services/App-1.json",
        &definition(1, "indent", json!({"enabled": false})),
    );
    dir.write(
        "services/App-2.json",
        &definition(2, "excluded", without_rest_users()),
    );
    dir.write(
        "services/App-3.json",
        &definition(
            3,
            "required",
            json!({"requiredHandlers": ["file", "LOCAL"]}),
        ),
    );
    dir.write("services/App-9.json", &definition(9, "", json!({})));
    let node = dir.node("cas1").start();
    node.wait_ready();

    let served = ["indent", "excluded", "required", "other"].map(|path| is_served(&node, path));
    assert_eq!(served, [false, false, true, true]);

    let config = dir.path_string("cas1/castor.toml");
    let folder = dir.path_string("services");
    let status = castor(&["status", "--socket", node.socket()]);
    assert!(status.stdout.contains("degraded"), "{status:?}");
    for name in ["RestAuthenticationHandler", "LOCAL"] {
        assert!(node.log().contains(name), "{name}");
        assert_output(&castor(&["doctor", "--socket", node.socket()]), 3, name);
        assert_output(&castor(&["config", "check", "--config", &config]), 2, name);
        assert_output(
            &castor(&["services", "check", &folder, "--config", &config]),
            1,
            name,
        );
    }

    for (file, text) in [
        ("App-1.json", "belongs in `accessStrategy`"),
        ("App-2.json", "matches no source"),
    ] {
        let file = dir.path_string(&format!("services/{file}"));
        let output = castor(&["services", "put", &file, "--socket", node.socket()]);
        assert!(
            output.code != 0 && output.stderr.contains(text),
            "{output:?}"
        );
    }
}

#[test]
fn strict_check_fails_on_a_warning() {
    let dir = ClusterDir::new();
    let folder = dir.path_string("services");

    dir.write("services/App-1.json", &definition(1, "", json!({})));
    assert_output(
        &castor(&["services", "check", &folder, "--strict"]),
        0,
        "good",
    );

    dir.write(
        "services/App-1.json",
        &definition(1, "", json!({"owner": "desk"})),
    );
    assert_output(&castor(&["services", "check", &folder]), 0, "is unknown");
    assert_output(
        &castor(&["services", "check", &folder, "--strict"]),
        1,
        "1 definition has warnings",
    );
}

#[test]
fn backup_with_a_faulty_definition_can_be_restored() {
    let dir = ClusterDir::new();
    let first = dir.node("cas1");
    dir.write("cas1/castor.toml", &(dir.read("cas1/castor.toml") + REST));
    let first = first.start();
    first.wait_ready();

    dir.write("passphrase", "correct horse battery\n");
    dir.write("one.json", &definition(1, "excluded", without_rest_users()));
    dir.write("all.json", &definition(9, "", json!({})));
    let [passphrase, backup, one, all] =
        ["passphrase", "backup", "one.json", "all.json"].map(|name| dir.path_string(name));
    let run = |node: &NodeProcess, command: &[&str]| {
        castor(&[command, &["--socket", node.socket()]].concat())
    };
    assert_output(&run(&first, &["services", "put", &one, &all]), 0, "");
    assert_output(
        &run(
            &first,
            &[
                "backup",
                "create",
                &backup,
                "--passphrase-file",
                &passphrase,
            ],
        ),
        0,
        "",
    );

    let second = dir.node("cas2").start();
    second.wait_ready();
    let restored = run(
        &second,
        &[
            "backup",
            "restore",
            &backup,
            "--passphrase-file",
            &passphrase,
            "--yes",
        ],
    );

    assert_output(&restored, 0, "RestAuthenticationHandler");
    second.wait_until("the definitions are applied", || {
        is_served(&second, "other")
    });
    assert!(!is_served(&second, "excluded"));
}
