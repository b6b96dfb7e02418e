//! A node logs nobody in until it has its cluster's documents.

use std::fs::{self, File, Permissions};
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use castor_util::clock::Rng;
use serde_json::{Value, json};

use crate::support::{
    ClusterDir, CommandOutput, NodeBuilder, NodeProcess, build_login_request, castor, exchange, get,
};

/// What a node answers to the right password of `casuser`.
#[derive(Debug, PartialEq)]
enum PasswordOutcome {
    Unavailable,
    Session,
    Enrollment,
    CodePrompt,
}

fn submit_password(node: &NodeProcess) -> PasswordOutcome {
    if get(&node.http, "/cas/login").0 != 200 {
        return PasswordOutcome::Unavailable;
    }

    let response = exchange(&node.http, &build_login_request(node));
    if response.contains("TGC=") {
        PasswordOutcome::Session
    } else if response.contains("class=\"qr\"") {
        PasswordOutcome::Enrollment
    } else if response.contains("id=\"code\"") {
        PasswordOutcome::CodePrompt
    } else {
        PasswordOutcome::Unavailable
    }
}

fn run(node: &NodeProcess, command: &[&str]) -> CommandOutput {
    castor(&[command, &["--socket", node.socket()]].concat())
}

fn run_ok(node: &NodeProcess, command: &[&str]) -> String {
    let output = run(node, command);
    assert_eq!(output.code, 0, "{command:?}: {output:?}");
    output.stdout
}

fn status(node: &NodeProcess) -> Value {
    serde_json::from_str(&get(&node.ops, "/status").1).unwrap()
}

fn stop(mut node: NodeProcess) {
    node.signal("TERM");
    assert_eq!(node.exit_code(), 0);
}

/// Waits until the node reports that it lacks its documents, with `text` in the explanation.
fn expect_waiting(node: &NodeProcess, reason: &str, text: &str) {
    node.wait_until(text, || {
        let status = status(node);
        assert_ne!(status["state"], "ready", "{}", node.log());
        let missing = &status["missing_documents"];
        missing["reason"] == reason && missing["detail"].as_str().unwrap().contains(text)
    });

    assert_eq!(submit_password(node), PasswordOutcome::Unavailable);
}

/// Requires MFA by a stored setting, and gives `casuser` an authenticator app.
fn require_mfa(dir: &ClusterDir, node: &NodeProcess) {
    let app = json!({
        "username": "casuser",
        "name": "phone",
        "secretKey": "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP",
        "scratchCodes": [],
    });
    dir.write("app.json", &app.to_string());

    run_ok(
        node,
        &["settings", "set", "factors.required_for", "casuser"],
    );
    let import = ["factors", "import", &dir.path_string("app.json")];
    node.wait_until("the app is imported", || run(node, &import).code == 0);

    assert_eq!(submit_password(node), PasswordOutcome::CodePrompt);
}

fn start_with_mfa(dir: &ClusterDir) -> NodeProcess {
    let node = dir.node("cas1").start();
    node.wait_ready();
    require_mfa(dir, &node);
    node
}

fn backup(dir: &ClusterDir, node: &NodeProcess, command: &[&str]) -> CommandOutput {
    dir.write("passphrase", "a long passphrase");
    let file = dir.path_string("backup");
    let passphrase = dir.path_string("passphrase");
    run(
        node,
        &[
            &["backup"],
            command,
            &[&file, "--passphrase-file", &passphrase],
        ]
        .concat(),
    )
}

/// Three nodes with fixed addresses, which start without waiting for their seeds.
struct ThreeNodes {
    dir: ClusterDir,
    addresses: [String; 3],
}

impl ThreeNodes {
    fn new() -> Self {
        let sockets = [(); 3].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        Self {
            dir: ClusterDir::new(),
            addresses: sockets.map(|socket| socket.local_addr().unwrap().to_string()),
        }
    }

    /// Prepares `cas1`, `cas2` or `cas3`, with the given nodes as its seeds.
    fn node(&self, number: usize, seeds: &[usize]) -> NodeBuilder {
        let seeds: Vec<&str> = seeds
            .iter()
            .map(|seed| self.addresses[seed - 1].as_str())
            .collect();
        self.dir
            .node(&format!("cas{number}"))
            .set(&format!("cluster.listen={}", self.addresses[number - 1]))
            .set(&format!("cluster.seeds={}", seeds.join(",")))
            .set("cluster.bootstrap_wait=0s")
    }

    fn start(&self, number: usize) -> NodeProcess {
        self.node(number, &[1, 2, 3]).start()
    }
}

#[test]
fn empty_nodes_wait_for_the_node_that_has_the_documents() {
    let cluster = ThreeNodes::new();
    let cas1 = cluster.node(1, &[]).start();
    cas1.wait_ready();
    require_mfa(&cluster.dir, &cas1);
    drop(cas1);

    let cas3 = cluster.start(3);
    expect_waiting(&cas3, "never_had", &cluster.addresses[0]);
    let output = run(&cas3, &["status"]);
    assert!(
        output.code == 3 && output.stdout.contains("waiting: this node has never had"),
        "{output:?}"
    );
    assert!(
        get(&cas3.ops, "/metrics")
            .1
            .contains("castor_documents_missing 1")
    );

    // This node knows only of cas3, which has to tell it that a node is missing.
    let cas2 = cluster.node(2, &[3]).start();
    expect_waiting(&cas2, "never_had", "cas3 knows of a node");

    // A restart must not turn the empty store into a complete one.
    drop(cas3);
    let cas3 = cluster.start(3);
    expect_waiting(&cas3, "never_had", &cluster.addresses[0]);

    let _cas1 = cluster.start(1);
    for node in [&cas2, &cas3] {
        node.wait_ready();
        assert_eq!(submit_password(node), PasswordOutcome::CodePrompt);
    }
    assert!(
        get(&cas3.ops, "/metrics")
            .1
            .contains("castor_documents_missing 0")
    );
}

#[test]
fn new_cluster_starts_when_its_nodes_have_met_and_then_one_survivor_is_enough() {
    let cluster = ThreeNodes::new();
    let voters = "factors.voters=cas1,cas2,cas3";

    // Only the voters name the third node.
    let first_two = [1, 2].map(|number| cluster.node(number, &[1, 2]).set(voters).start());
    expect_waiting(&first_two[0], "never_had", "has not reached cas3");

    let cas3 = cluster.node(3, &[1]).set(voters).start();
    first_two
        .iter()
        .chain([&cas3])
        .for_each(NodeProcess::wait_ready);
    drop(first_two);
    drop(cas3);

    let survivor = cluster.node(2, &[1, 2]).set(voters).start();
    survivor.wait_ready();
    assert_eq!(submit_password(&survivor), PasswordOutcome::Session);
}

#[test]
fn only_pod_does_not_wait_for_the_name_of_its_own_service() {
    let cluster = ThreeNodes::new();
    let own_name = cluster.addresses[0].replace("127.0.0.1", "localhost");
    let node = cluster
        .node(1, &[])
        .set(&format!("cluster.seeds={own_name}"));

    let node = node.set("cluster.expect=1").start();

    node.wait_until("ready", || {
        let status = status(&node);
        assert_eq!(status["missing_documents"], Value::Null);
        status["state"] == "ready"
    });
}

#[test]
fn new_node_does_not_start_a_cluster_with_one_that_has_lost_its_documents() {
    let cluster = ThreeNodes::new();
    let cas1 = cluster.node(1, &[]).start();
    cas1.wait_ready();
    stop(cas1);
    fs::remove_file(cluster.dir.path("cas1/state/documents")).unwrap();

    let cas1 = cluster.node(1, &[2]).start();
    let cas2 = cluster.node(2, &[1]).start();
    expect_waiting(&cas1, "missing", "documents is missing");
    expect_waiting(&cas2, "never_had", "cas1 has lost them");

    assert_eq!(run(&cas2, &["start-alone"]).code, 3);
    run_ok(&cas1, &["start-alone", "--accept-data-loss"]);
    cas2.wait_ready();
}

#[test]
fn unreadable_store_names_its_owner_and_is_left_alone() {
    let cluster = ThreeNodes::new();
    let cas1 = cluster.node(1, &[]).start();
    cas1.wait_ready();
    require_mfa(&cluster.dir, &cas1);
    let cas2 = cluster.node(2, &[1]).start();
    cas2.wait_ready();
    stop(cas2);
    stop(cas1);

    let file = cluster.dir.path("cas2/state/documents");
    let before = fs::read(&file).unwrap();
    fs::set_permissions(&file, Permissions::from_mode(0o000)).unwrap();
    let cas2 = cluster.node(2, &[1]).unprivileged().start();
    expect_waiting(
        &cas2,
        "unreadable",
        "documents cannot be read: it belongs to ",
    );

    let _cas1 = cluster.node(1, &[2]).start();
    cas2.wait_ready();
    assert_eq!(submit_password(&cas2), PasswordOutcome::CodePrompt);
    assert!(run(&cas2, &["status"]).stdout.contains("cannot be written"));

    stop(cas2);
    fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    assert_eq!(fs::read(&file).unwrap(), before);
}

#[test]
fn damaged_store_waits_for_a_backup_of_this_cluster() {
    let dir = ClusterDir::new();
    let node = start_with_mfa(&dir);
    assert_eq!(backup(&dir, &node, &["create"]).code, 0);
    stop(node);
    dir.write("cas1/state/documents", "this is no database");

    let node = dir.node("cas1").start();
    expect_waiting(&node, "damaged", "documents is damaged");
    assert_eq!(run(&node, &["start-alone"]).code, 3);
    assert_eq!(run(&node, &["keys", "rotate"]).code, 1);
    assert_eq!(backup(&dir, &node, &["create", "--force"]).code, 1);
    assert_eq!(dir.read("cas1/state/documents"), "this is no database");

    let restored = backup(&dir, &node, &["restore"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    node.wait_ready();
    assert_eq!(submit_password(&node), PasswordOutcome::CodePrompt);

    drop(node);
    let node = dir.node("cas1").start();
    node.wait_ready();
    assert_eq!(submit_password(&node), PasswordOutcome::CodePrompt);
}

#[test]
fn rebuilt_cluster_keeps_users_out_until_the_whole_backup_is_restored() {
    let lost = ClusterDir::new();
    assert_eq!(backup(&lost, &start_with_mfa(&lost), &["create"]).code, 0);

    let dir = ClusterDir::new();
    let node = dir
        .node("cas1")
        .set("cluster.expect_documents=true")
        .start();
    expect_waiting(&node, "expected", "cluster.expect_documents");

    // The operator puts the old configuration file back.
    drop(node);
    let node = dir.node("cas1").start();
    expect_waiting(&node, "missing", "documents is missing");

    let refused = backup(&lost, &node, &["restore"]);
    assert!(
        refused.code == 1 && refused.stderr.contains("--secrets"),
        "{refused:?}"
    );
    assert_eq!(submit_password(&node), PasswordOutcome::Unavailable);

    assert_eq!(backup(&lost, &node, &["restore", "--secrets"]).code, 0);
    node.wait_ready();
    assert_eq!(submit_password(&node), PasswordOutcome::CodePrompt);
}

#[test]
fn restore_on_one_waiting_node_starts_the_whole_cluster() {
    let lost = ClusterDir::new();
    assert_eq!(backup(&lost, &start_with_mfa(&lost), &["create"]).code, 0);

    let cluster = ThreeNodes::new();
    let nodes = [1, 2, 3].map(|number| {
        cluster
            .node(number, &[1, 2, 3])
            .set("cluster.expect_documents=true")
            .start()
    });
    for node in &nodes {
        expect_waiting(node, "expected", "cluster.expect_documents");
    }

    let restored = backup(&lost, &nodes[0], &["restore", "--secrets"]);
    assert!(
        restored.code == 0 && restored.stderr.contains("check the MFA rules"),
        "{restored:?}"
    );
    for node in &nodes {
        node.wait_ready();
        assert_eq!(submit_password(node), PasswordOutcome::CodePrompt);
    }
}

#[test]
fn loss_is_accepted_by_one_audited_command() {
    let dir = ClusterDir::new();
    drop(start_with_mfa(&dir));
    fs::remove_file(dir.path("cas1/state/documents-wal")).unwrap();
    let node = dir.node("cas1").start();
    expect_waiting(&node, "outdated", "documents-wal");

    assert_eq!(
        run_ok(&node, &["start-alone", "--accept-data-loss"]),
        "ready\n"
    );

    assert_eq!(submit_password(&node), PasswordOutcome::Session);
    let is_audited = || {
        dir.read("cas1/audit.log")
            .contains("DOCUMENT_LOSS_ACCEPTED")
    };
    node.wait_until("the loss is audited", is_audited);
}

#[test]
fn stored_mfa_rule_holds_on_a_node_whose_file_lists_no_voters() {
    let dir = ClusterDir::new();
    let node = dir.node("cas1").start();
    node.wait_ready();
    run_ok(
        &node,
        &["settings", "set", "factors.required_for", "casuser"],
    );
    stop(node);

    let node = dir
        .node("cas1")
        .set("cluster.advertise=127.0.0.1:8445")
        .start();
    node.wait_ready();

    assert_ne!(submit_password(&node), PasswordOutcome::Session);
    node.wait_until("degraded", || {
        status(&node)["degraded"]
            .to_string()
            .contains("factors.voters")
    });
}

#[test]
fn secrets_that_an_old_key_file_cannot_decrypt_make_the_node_degraded() {
    let dir = ClusterDir::new();
    let node = start_with_mfa(&dir);
    let old_keys = dir.read("cas1/state/keys");
    run_ok(&node, &["keys", "rotate"]);
    stop(node);
    dir.write("cas1/state/keys", &old_keys);

    let node = dir.node("cas1").start();

    node.wait_until("degraded", || {
        status(&node)["degraded"]
            .to_string()
            .contains("cannot be decrypted")
    });
    node.wait_ready();
    assert_eq!(submit_password(&node), PasswordOutcome::Unavailable);
}

#[derive(Clone, Copy, Debug)]
enum FileFault {
    Delete,
    Truncate,
    FlipBit,
    DenyAccess,
    Lock,
}

impl FileFault {
    const ALL: [Self; 5] = [
        Self::Delete,
        Self::Truncate,
        Self::FlipBit,
        Self::DenyAccess,
        Self::Lock,
    ];

    /// Returns the open file that holds the lock, if the fault is one.
    fn apply(self, path: &Path, rng: &Rng) -> Option<File> {
        let mut bytes = fs::read(path).unwrap();
        let position = u32::from_le_bytes(rng.bytes()) as usize % bytes.len().max(1);

        match self {
            Self::Delete => fs::remove_file(path).unwrap(),
            Self::Truncate => fs::write(path, &bytes[..position]).unwrap(),
            Self::FlipBit => {
                if let Some(byte) = bytes.get_mut(position) {
                    *byte ^= 1 << (position % 8);
                }
                fs::write(path, bytes).unwrap();
            }
            Self::DenyAccess => fs::set_permissions(path, Permissions::from_mode(0o000)).unwrap(),
            Self::Lock => {
                // Castor and SQLite use different kinds of lock.
                let file = File::options().write(true).open(path).unwrap();
                file.lock().unwrap();
                rustix::fs::fcntl_lock(&file, rustix::fs::FlockOperation::LockExclusive).unwrap();
                return Some(file);
            }
        }
        None
    }
}

fn list_files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = entries.filter(|path| path.is_file()).collect();
    files.sort();
    files
}

fn copy_state(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in list_files(from) {
        fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}

/// Starts `cas1` on a copy of the state folder of `original`, in which that file has the fault.
fn try_with_fault(
    dir: &ClusterDir,
    original: &Path,
    fault: FileFault,
    seed: u64,
) -> PasswordOutcome {
    let name = format!("case-{seed}");
    let state = dir.path(&name).join("state");
    copy_state(original.parent().unwrap(), &state);
    let config = dir
        .read("cas1/castor.toml")
        .replace("\"node.", "\"../cas1/node.");
    dir.write(&format!("{name}/castor.toml"), &config);

    let _lock = fault.apply(
        &state.join(original.file_name().unwrap()),
        &Rng::seeded(seed),
    );
    let Ok(node) = dir.existing_node(&name).unprivileged().try_start() else {
        return PasswordOutcome::Unavailable;
    };

    node.wait_until("ready or waiting", || {
        let status = status(&node);
        status["state"] == "ready" || status["missing_documents"].is_object()
    });
    submit_password(&node)
}

#[test]
fn no_fault_in_one_state_file_lets_the_password_alone_pass() {
    let seed: u64 = std::env::var("SEED").map_or(22, |seed| seed.parse().unwrap());
    let dir = ClusterDir::new();
    let node = start_with_mfa(&dir);
    run_ok(&node, &["keys", "rotate"]);
    node.signal("STOP");
    copy_state(&dir.path("cas1/state"), &dir.path("crashed"));
    node.signal("CONT");
    stop(node);
    assert!(dir.path("crashed/documents-wal").exists());
    assert!(!dir.path("cas1/state/documents-wal").exists());

    let files = [
        list_files(&dir.path("crashed")),
        list_files(&dir.path("cas1/state")),
    ]
    .concat();
    let mut outcomes = Vec::new();
    for (index, file) in files.iter().enumerate() {
        // The nodes mostly wait, so the faults of a file are tried side by side.
        std::thread::scope(|scope| {
            let cases = FileFault::ALL.map(|fault| {
                let case_seed = seed * 10_000 + index as u64 * 10 + fault as u64;
                let dir = &dir;
                scope.spawn(move || (fault, try_with_fault(dir, file, fault, case_seed)))
            });

            for (fault, outcome) in cases.map(|case| case.join().unwrap()) {
                assert!(
                    matches!(
                        outcome,
                        PasswordOutcome::CodePrompt | PasswordOutcome::Unavailable
                    ),
                    "SEED={seed}: {fault:?} of {} gives {outcome:?}",
                    file.display()
                );
                outcomes.push(outcome);
            }
        });
    }

    assert!(outcomes.contains(&PasswordOutcome::CodePrompt));
    assert!(outcomes.contains(&PasswordOutcome::Unavailable));
}
