//! Tests that an import does not undo what was revoked, disabled or deleted in the meantime.

use serde_json::{Value, json};

use crate::documents::OperatorCli;
use crate::support::{CommandOutput, castor_with_input};

const OLD_SECRET: &str = "the-first-secret-0123456789abcdef";
const NEW_SECRET: &str = "the-second-secret-0123456789abcdef";
const FILE: &str = "git/Wiki-7001.json";

/// Returns an OIDC client with these members in place of its own.
fn client(changes: &Value) -> Value {
    let mut client = json!({
        "@class": "org.apereo.cas.services.OidcRegisteredService",
        "id": 7001,
        "name": "Wiki",
        "serviceId": "https://wiki\\.example\\.org/callback",
        "clientId": "wiki",
        "clientSecret": OLD_SECRET,
        "scopes": ["java.util.HashSet", ["openid", "email"]],
    });
    for (name, value) in changes.as_object().unwrap() {
        client[name] = value.clone();
    }
    client
}

fn access(name: &str, value: Value) -> Value {
    let class = "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy";
    json!({ "accessStrategy": { "@class": class, name: value } })
}

/// Writes the client to the operator's folder, and imports the folder.
fn import(cli: &OperatorCli, changes: &Value, options: &[&str]) -> CommandOutput {
    std::fs::create_dir_all(cli.dir.path("git")).unwrap();
    cli.dir.write(FILE, &client(changes).to_string());
    cli.run(
        &[
            &["services", "import", &cli.dir.path_string("git")],
            options,
        ]
        .concat(),
    )
}

fn stored(cli: &OperatorCli) -> Value {
    let list = cli.run_ok(&["services", "list", "--stored", "--json"]);
    serde_json::from_str::<Value>(&list).unwrap()[0].take()
}

fn assert_refused(output: &CommandOutput, parts: &[&str]) {
    assert_eq!(output.code, 1, "{output:?}");
    for part in parts.iter().chain(&["uid ", "--yes"]) {
        assert!(output.stderr.contains(part), "{part}: {output:?}");
    }
    assert!(!output.stderr.contains("secret-0123"), "{output:?}");
}

#[test]
fn outdated_folder_does_not_undo_a_revocation() {
    let cli = OperatorCli::start();
    let original = json!({});
    assert_eq!(import(&cli, &original, &[]).code, 0);

    for (change, field) in [
        (json!({ "clientSecret": NEW_SECRET }), "clientSecret"),
        (access("enabled", false.into()), "accessStrategy.enabled"),
        (
            access("requiredAttributes", json!({ "memberOf": ["staff"] })),
            "accessStrategy.requiredAttributes",
        ),
        (json!({ "scopes": ["openid"] }), "scopes"),
    ] {
        cli.put(&client(&change));

        // An unrelated edit of the file does not make it current.
        assert_refused(
            &import(&cli, &json!({ "description": "edited" }), &[]),
            &["7001", field],
        );
        assert_refused(&import(&cli, &original, &[]), &["put.json", field]);
        assert_refused(
            &cli.run(&["services", "put", &cli.dir.path_string(FILE)]),
            &[field],
        );
        assert!(
            import(&cli, &original, &["--dry-run"])
                .stderr
                .contains(field)
        );
        assert_eq!(stored(&cli), client(&change));

        let forced = import(&cli, &original, &["--yes"]);
        assert!(
            forced.code == 0 && forced.stderr.contains(field),
            "{forced:?}"
        );
        assert_eq!(stored(&cli), client(&original));
    }

    cli.run_ok(&["services", "delete", "7001"]);
    assert_refused(
        &import(&cli, &original, &[]),
        &["bring back definition 7001"],
    );
    assert_eq!(import(&cli, &original, &["--yes"]).code, 0);
}

#[test]
fn revoked_secret_stays_revoked_after_later_changes() {
    let cli = OperatorCli::start();
    import(&cli, &json!({}), &[]);
    cli.put(&client(&json!({ "clientSecret": NEW_SECRET })));
    let updated = import(
        &cli,
        &json!({ "clientSecret": NEW_SECRET, "description": "a" }),
        &[],
    );
    assert_eq!(updated.code, 0, "{updated:?}");

    let as_second_secret =
        json!({ "clientSecret": NEW_SECRET, "clientSecrets": [{ "value": OLD_SECRET }] });
    assert_refused(&import(&cli, &as_second_secret, &[]), &["clientSecret"]);
    assert_refused(&import(&cli, &json!({}), &[]), &["clientSecret"]);
}

#[test]
fn own_edits_need_no_confirmation() {
    let cli = OperatorCli::start();
    let disabled = access("enabled", false.into());
    let rotated = json!({ "clientSecret": NEW_SECRET });
    for change in [&json!({}), &disabled, &json!({}), &rotated, &json!({})] {
        let output = import(&cli, change, &[]);
        assert_eq!(output.code, 0, "{change}: {output:?}");
        assert_eq!(stored(&cli), client(change));
    }

    // Neither overwriting a description nor disabling a service grants anything.
    cli.put(&client(&json!({ "description": "by a colleague" })));
    assert_eq!(import(&cli, &disabled, &[]).code, 0);

    // Whoever edits the current version has seen that the service is disabled.
    let edited = cli
        .run_ok(&["services", "get", "7001"])
        .replace("false", "true");
    let output = castor_with_input(
        &["services", "put", "-", "--socket", cli.node.socket()],
        &edited,
    );
    assert_eq!(output.code, 0, "{output:?}");
}

#[test]
fn file_with_a_stored_version_can_be_imported_repeatedly() {
    let cli = OperatorCli::start();
    cli.put(&client(&json!({})));
    let fetched: Value = serde_json::from_str(&cli.run_ok(&["services", "get", "7001"])).unwrap();

    for description in ["first", "second"] {
        let changes =
            json!({ "storedVersion": fetched["storedVersion"], "description": description });
        let output = import(&cli, &changes, &[]);
        assert_eq!(output.code, 0, "{output:?}");
        assert!(!output.stderr.contains("since you fetched"), "{output:?}");
    }
}

#[test]
fn outdated_settings_do_not_undo_a_restriction() {
    let cli = OperatorCli::start();
    let file = cli.dir.path_string("settings.json");
    let import = |options: &[&str]| cli.run(&[&["settings", "import", &file], options].concat());
    for rest in ["true", "false", "true"] {
        let settings = json!({ "http.rest": rest, "tickets.tgt.idle": "\"1h\"" });
        cli.dir.write("settings.json", &settings.to_string());
        assert_eq!(import(&[]).code, 0);
    }

    cli.run_ok(&["settings", "set", "tickets.tgt.idle", "2h"]);
    assert_eq!(import(&[]).code, 0);

    cli.run_ok(&["settings", "set", "http.rest", "false"]);
    assert_refused(&import(&[]), &["http.rest"]);
    assert_eq!(cli.run_ok(&["settings", "get", "http.rest"]), "false\n");
    assert_eq!(import(&["--yes"]).code, 0);
}
