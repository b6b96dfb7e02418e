//! Checks the dependencies in the manifests against the layering of the workspace.

use toml::{Table, Value};

use crate::source::{Repository, SourceFile};

/// The crates under `node/`, lowest layer first. Each may depend on the earlier ones, on
/// `castor-proto` and on `castor-replication`.
const NODE_CRATES: [&str; 33] = [
    "castor-macros",
    "castor-url",
    "castor-util",
    "castor-user",
    "castor-documents",
    "castor-factors",
    "castor-ldap-syntax",
    "castor-ldap",
    "castor-signing",
    "castor-saml",
    "castor-oidc",
    "castor-config",
    "castor-api",
    "castor-services",
    "castor-outbound",
    "castor-authn",
    "castor-server",
    "castor-audit",
    "castor-ops",
    "castor-web",
    "castor-cluster",
    "castor-journal",
    "castor-metadata",
    "castor-upstream",
    "castor-preflight",
    "castor-commands",
    "castor-demo",
    "castor-sso",
    "castor-cas",
    "castor-oidc-provider",
    "castor-saml-idp",
    "castor-operators",
    "castor-node",
];
/// These may not depend on each other.
const PROTOCOL_CRATES: [&str; 3] = ["castor-cas", "castor-oidc-provider", "castor-saml-idp"];

/// This many crates at the start of `NODE_CRATES` may depend only on `castor-proto` and
/// `BASE_CRATES`.
const LEAF_CRATE_COUNT: usize = 11;

/// The workspace crates that leaf crates may use.
const BASE_CRATES: [&str; 5] = [
    "castor-ldap-syntax",
    "castor-macros",
    "castor-signing",
    "castor-url",
    "castor-util",
];

/// The crates that may use the LDAP client. Each addition makes a change to the client rebuild more
/// of the workspace.
const LDAP_USERS: [&str; 3] = ["castor-authn", "castor-commands", "castor-node"];

/// The remaining crates, each with the workspace crates that it may depend on.
const OTHER_CRATES: [(&str, &[&str]); 10] = [
    ("castor-proto", &[]),
    ("castor-engine", &["castor-proto"]),
    ("castor-replication", &["castor-engine", "castor-proto"]),
    // Only the simulator may use the mutants.
    ("castor-mutants", &["castor-proto"]),
    ("castor-sim", &["castor-mutants", "castor-proto"]),
    ("castor-loadtest", &[]),
    ("castor-tidy", &[]),
    (
        "castor-turmoil",
        &[
            "castor-authn",
            "castor-config",
            "castor-documents",
            "castor-loadtest",
            "castor-node",
            "castor-ops",
            "castor-preflight",
            "castor-proto",
            "castor-replication",
            "castor-server",
            "castor-user",
            "castor-util",
        ],
    ),
    (
        "castor-features",
        &["castor-loadtest", "castor-node", "castor-sim"],
    ),
    ("castor-proto-fuzz", &["castor-proto"]),
];

/// Libraries, each with the only crates that may depend on it.
const RESTRICTED_DEPENDENCIES: [(&str, &[&str]); 7] = [
    ("castor-ldap", &LDAP_USERS),
    ("wincode", &["castor-proto"]),
    ("bincode", &["castor-proto"]),
    ("quinn", &["castor-replication"]),
    ("chitchat", &["castor-replication"]),
    // The mutants crate is a copy of the engine.
    ("dashmap", &["castor-engine", "castor-mutants"]),
    (
        "axum",
        &[
            "castor-server",
            "castor-ops",
            "castor-web",
            "castor-demo",
            "castor-sso",
            "castor-cas",
            "castor-oidc-provider",
            "castor-saml-idp",
            "castor-operators",
            "castor-node",
            // The bare server that the node is measured against.
            "castor-loadtest",
        ],
    ),
];

/// The wire format must not depend on a runtime, a clock or a random source.
const NOT_IN_PROTO: [&str; 7] = [
    "tokio",
    "quinn",
    "axum",
    "hyper",
    "jiff",
    "getrandom",
    "tracing-subscriber",
];

/// The engine must not depend on the network, a clock or the operating system.
const NOT_IN_ENGINE: [&str; 7] = [
    "tokio",
    "quinn",
    "quinn-proto",
    "chitchat",
    "getrandom",
    "rustls",
    "socket2",
];

pub(crate) fn check(repository: &Repository) -> Vec<String> {
    let manifests = repository.files(|f| f.path.ends_with("/Cargo.toml"));
    assert!(manifests.len() >= 4, "fewer manifests than crates");
    manifests
        .iter()
        .flat_map(|file| check_manifest(file))
        .collect()
}

/// Returns whether `name` is a workspace crate, spelled with hyphens or underscores.
pub(crate) fn is_crate(name: &str) -> bool {
    allowed_dependencies(&name.replace('_', "-")).is_some()
}

/// Returns the workspace crates that a crate may depend on, or `None` if it is not listed.
fn allowed_dependencies(name: &str) -> Option<Vec<&'static str>> {
    if let Some(index) = NODE_CRATES.iter().position(|candidate| *candidate == name) {
        let mut allowed = NODE_CRATES[..index].to_vec();
        if index < LEAF_CRATE_COUNT {
            allowed.retain(|candidate| BASE_CRATES.contains(candidate));
        } else {
            allowed.push("castor-replication");
        }
        if PROTOCOL_CRATES.contains(&name) {
            allowed.retain(|candidate| !PROTOCOL_CRATES.contains(candidate));
        }
        allowed.push("castor-proto");
        return Some(allowed);
    }
    if name == "castor-node-fuzz" {
        return allowed_dependencies("castor-node")
            .map(|others| [others, vec!["castor-node"]].concat());
    }
    let (_, allowed) = OTHER_CRATES
        .iter()
        .find(|(candidate, _)| *candidate == name)?;
    Some(allowed.to_vec())
}

fn check_manifest(file: &SourceFile) -> Vec<String> {
    let table: Table = match file.text.parse() {
        Ok(table) => table,
        Err(error) => return vec![format!("{}: {error}", file.path)],
    };
    let name = table
        .get("package")
        .and_then(|p| p.get("name"))
        .and_then(Value::as_str);
    let Some(name) = name else {
        return vec![format!("{}: no package name", file.path)];
    };
    let Some(allowed) = allowed_dependencies(name) else {
        return vec![format!(
            "{}: {name} is not listed in node/tidy/tests/layers.rs",
            file.path
        )];
    };
    let mut findings = Vec::new();
    for (section, dependency, value) in dependencies(&table) {
        let mut report = |reason: &str| {
            findings.push(format!("{}: [{section}] {dependency}: {reason}", file.path));
        };
        let is_runtime_dependency = section == "dependencies";
        if dependency.starts_with("castor-") && !allowed.contains(&dependency) {
            report("not allowed in this layer");
        }
        let owners = RESTRICTED_DEPENDENCIES
            .iter()
            .find(|(owned, _)| *owned == dependency);
        if owners.is_some_and(|(_, owners)| !owners.contains(&name)) {
            report("restricted to other crates");
        }
        if dependency == "bincode" && is_runtime_dependency {
            report("allowed only in tests, as a reference implementation");
        }
        if name == "castor-proto" && is_runtime_dependency && NOT_IN_PROTO.contains(&dependency) {
            report("the wire format must not depend on a runtime, a clock or randomness");
        }
        if name == "castor-engine" && is_runtime_dependency && NOT_IN_ENGINE.contains(&dependency) {
            report("the engine must not depend on the network, a clock or randomness");
        }
        if value.get("workspace").and_then(Value::as_bool) != Some(true) {
            report("take the version from [workspace.dependencies]");
        }
    }
    findings
}

fn dependencies(table: &Table) -> Vec<(&'static str, &str, &Value)> {
    let sections = ["dependencies", "dev-dependencies", "build-dependencies"];
    let mut dependencies = Vec::new();
    for section in sections {
        let entries = table.get(section).and_then(Value::as_table);
        for (name, value) in entries.into_iter().flatten() {
            dependencies.push((section, name.as_str(), value));
        }
    }
    dependencies
}

#[test]
fn layer_violations_are_reported() {
    let text = "[package]\nname = \"castor-proto\"\n[dependencies]\ncastor-node.workspace = true\n\
                tokio.workspace = true\nquinn = \"1\"\nbincode.workspace = true\n";
    let file = SourceFile {
        path: "proto/Cargo.toml".to_owned(),
        text: text.to_owned(),
    };
    let findings = check_manifest(&file);
    assert_eq!(findings.len(), 6, "{findings:#?}");
}

#[test]
fn server_cannot_depend_on_mutants() {
    let text = "[package]\nname = \"castor-node\"\n[dependencies]\ncastor-mutants.workspace = true\n\
                castor-sim.workspace = true\n";
    let file = SourceFile {
        path: "node/Cargo.toml".to_owned(),
        text: text.to_owned(),
    };
    let findings = check_manifest(&file);
    assert_eq!(findings.len(), 2, "{findings:#?}");
}
