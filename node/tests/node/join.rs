//! Tests `castor token` and `castor join` with real processes: joining, leaving, bans, and the
//! settings of containers.

use super::support::{
    ClusterDir, CommandOutput, NodeProcess, castor, castor_with_input, get, log_in,
};

/// The configuration that the token delivers to every host. Paths are relative to the host's
/// folder.
const CONFIG: &str = "[node]\nstate_folder = \"state\"\n\
    [http]\nlisten = \"127.0.0.1:0\"\ndrain_delay = \"0s\"\n\
    [ops]\nlisten = \"127.0.0.1:0\"\nadmin_socket = \"admin.sock\"\n\
    [cluster]\nleave_on_stop = true\nlisten = \"0.0.0.0:0\"\n\
    [factors]\nvoters = [\"cas1\"]\n\
    [authn.file]\npath = \"users.toml\"\n\
    [services]\nfolder = \"../services\"\n";

fn expect_success(output: CommandOutput) -> String {
    assert_eq!(output.code, 0, "{}{}", output.stdout, output.stderr);
    output.stdout
}

fn new_token(dir: &ClusterDir, options: &[&str]) -> String {
    std::fs::create_dir_all(dir.path("common")).unwrap();
    dir.write("common/castor.toml", CONFIG);
    dir.write("common/users.toml", &dir.read("users.toml"));
    let files = dir.path_string("common");
    expect_success(castor(
        &[&["token", "new", "--files", &files], options].concat(),
    ))
}

fn join(dir: &ClusterDir, name: &str, token: &str, options: &[&str]) -> CommandOutput {
    let (pki_dir, config) = (
        dir.path_string(&format!("{name}/pki")),
        dir.path_string(&format!("{name}/castor.toml")),
    );
    let line = [
        "join", "--name", name, "--dir", &pki_dir, "--config", &config,
    ];
    castor_with_input(&[&line, options].concat(), token)
}

fn start(dir: &ClusterDir, name: &str, seed: &NodeProcess) -> NodeProcess {
    dir.existing_node(name)
        .set(&format!("cluster.seeds={}", seed.cluster))
        .set("cluster.expect=3")
        .start()
}

fn join_and_start(dir: &ClusterDir, name: &str, token: &str, seed: &NodeProcess) -> NodeProcess {
    expect_success(join(dir, name, token, &[]));
    let node = start(dir, name, seed);
    node.wait_ready();
    node
}

/// Starts the first node of a new cluster and creates one session.
fn start_first_node(dir: &ClusterDir, token: &str) -> NodeProcess {
    expect_success(join(dir, "cas1", token, &[]));
    let node = dir.existing_node("cas1").start();
    node.wait_ready();
    log_in(&node);
    node
}

fn run(node: &NodeProcess, line: &str) -> CommandOutput {
    let args: Vec<&str> = line.split(' ').chain(["--socket", node.socket()]).collect();
    castor(&args)
}

fn run_json(node: &NodeProcess, line: &str) -> serde_json::Value {
    serde_json::from_str(&run(node, &format!("{line} --json")).stdout).unwrap()
}

fn has_session(node: &NodeProcess) -> bool {
    run_json(node, "status")["tickets"]["tgt"] == 1
}

fn wait_healthy(node: &NodeProcess, peers: usize) {
    node.wait_until("healthy", || {
        let status = run_json(node, "status");
        status["healthy"] == true && status["members"].as_array().unwrap().len() == peers
    });
}

fn stop(mut node: NodeProcess) {
    node.signal("TERM");
    assert_eq!(node.exit_code(), 0);
}

#[test]
fn host_joins_after_key_rotation_and_leaves_on_stop() {
    let dir = ClusterDir::new();
    let token = new_token(&dir, &[]);
    let first = start_first_node(&dir, &token);
    let oldest = run_json(&first, "keys list")["keys"][0]["id"]
        .as_str()
        .unwrap()
        .to_owned();
    expect_success(run(&first, "keys rotate"));
    expect_success(run(&first, &format!("keys remove {oldest} --force")));
    log_in(&first);

    let second = join_and_start(&dir, "cas2", &token, &first);
    wait_healthy(&first, 1);

    assert_eq!(
        run_json(&second, "keys list"),
        run_json(&first, "keys list")
    );
    assert_eq!(
        run_json(&second, "sessions list")["sessions"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    expect_success(run(&second, "health"));
    let mut files: Vec<_> = std::fs::read_dir(dir.path("cas2/pki"))
        .unwrap()
        .map(|file| file.unwrap().file_name())
        .collect();
    files.sort();
    assert_eq!(
        files,
        [
            "ca.pem",
            "join-ca.pem",
            "join-keyring",
            "keyring",
            "node.key",
            "node.pem"
        ]
    );

    stop(second);
    wait_healthy(&first, 0);
    expect_success(run(&first, "keys rotate"));
}

#[test]
fn voter_does_not_leave_and_health_ignores_dead_peer() {
    let dir = ClusterDir::new();
    let token = new_token(&dir, &[]);
    let mut first = start_first_node(&dir, &token);
    let second = join_and_start(&dir, "cas2", &token, &first);
    wait_healthy(&second, 1);

    first.signal("TERM");
    assert_eq!(first.exit_code(), 0);

    second.wait_until("dead", || {
        run_json(&second, "status")["members"][0]["state"] == "dead"
    });
    assert!(!first.log().contains("leaving the cluster"));
    assert_eq!(
        (run(&second, "status").code, run(&second, "health").code),
        (3, 0)
    );
    expect_success(run(&second, "drain"));
    assert_eq!(run(&second, "health").code, 1);
}

#[test]
fn ban_rejects_old_certificate_but_admits_new_one() {
    let dir = ClusterDir::new();
    let token = new_token(&dir, &[]);
    let first = start_first_node(&dir, &token);
    let mut stolen = join_and_start(&dir, "cas2", &token, &first);
    wait_healthy(&first, 1);
    let old_files = ["node.pem", "node.key"]
        .map(|name| format!("cas2/pki/{name}"))
        .map(|path| (dir.read(&path), path));

    expect_success(run(&first, "members ban cas2"));
    assert_eq!(stolen.exit_code(), 1);
    let successor = join_and_start(&dir, "cas2", &token, &first);
    wait_healthy(&first, 1);
    assert!(has_session(&successor));
    expect_success(run(&first, "keys rotate"));
    assert_eq!(
        run_json(&successor, "keys list"),
        run_json(&first, "keys list")
    );
    stop(successor);

    for (text, path) in old_files {
        dir.write(&path, &text);
    }
    let mut attacker = start(&dir, "cas2", &first);
    assert_eq!(attacker.exit_code(), 1);
    assert!(attacker.log().contains("banned"), "{}", attacker.log());
}

#[test]
fn existing_ca_admits_hosts_by_signing_or_single_host_token() {
    let dir = ClusterDir::new();
    let first = dir.node("cas1").set("factors.voters=cas1").start();
    first.wait_ready();
    log_in(&first);
    let (pki, config) = (dir.path_string("pki"), dir.path_string("cas1/castor.toml"));
    let token = new_token(&dir, &["--dir", &pki]);
    expect_success(castor_with_input(
        &["join", "--trust-only", "--dir", &pki, "--config", &config],
        &token,
    ));

    let second = join_and_start(&dir, "cas2", &token, &first);
    let host_token = new_token(&dir, &["--dir", &pki, "--node", "cas3"]);
    let refused = join(&dir, "cas4", &host_token, &[]);
    let third = join_and_start(&dir, "cas3", &host_token, &second);

    wait_healthy(&first, 2);
    assert!(has_session(&second) && has_session(&third));
    assert!(
        refused.code == 2 && refused.stderr.contains("cas3 alone"),
        "{}",
        refused.stderr
    );
    assert_eq!(castor(&["token", "new", "--dir", &pki]).code, 1);
}

#[test]
fn token_is_renewed_live_and_old_token_is_rejected() {
    let dir = ClusterDir::new();
    let old = new_token(&dir, &[]);
    let first = start_first_node(&dir, &old);
    let second = join_and_start(&dir, "cas2", &old, &first);
    let mut tokens = vec![old];
    for step in 1..=3 {
        let token = expect_success(castor_with_input(&["token", "renew"], &tokens[step - 1]));
        for (name, node) in [("cas1", &first), ("cas2", &second)] {
            let reloads = || node.log().matches("with the new certificate").count();
            let before = reloads();
            expect_success(join(&dir, name, &token, &[]));
            node.wait_until("reloaded", || reloads() > before);
            if name == "cas1" {
                second.wait_until("the tokens differ", || {
                    let output = run(&second, "status");
                    output.code == 3 && output.stdout.contains(&format!("(round {step}) on cas1"))
                });
            }
        }
        wait_healthy(&first, 1);
        tokens.push(token);
    }

    let third = join_and_start(&dir, "cas3", &tokens[3], &first);
    assert!(has_session(&third));
    for replaced in &tokens[..3] {
        let output = join(&dir, "cas1", replaced, &[]);
        assert!(
            output.code == 2 && output.stderr.contains("replaced"),
            "{}",
            output.stderr
        );
    }
    expect_success(join(&dir, "cas4", &tokens[0], &[]));
    let late = start(&dir, "cas4", &first);
    late.wait_until("refused", || {
        late.log().contains("refused in the TLS handshake")
    });
    assert_eq!(get(&late.ops, "/ready").0, 503);
}

#[test]
fn single_node_keeps_keys_and_bans_across_token_renewal() {
    // A pod recreates all its files, while a host keeps them.
    for options in [&["--force"][..], &[]] {
        let dir = ClusterDir::new();
        let mut token = new_token(&dir, &[]);
        let first = start_first_node(&dir, &token);
        expect_success(run(&first, "members ban stolen"));
        let rotated = run_json(&first, "keys list")["keys"][0]["id"]
            .as_str()
            .unwrap()
            .to_owned();
        stop(first);
        for round in 1..=3 {
            token = expect_success(castor_with_input(&["token", "renew"], &token));
            expect_success(join(&dir, "cas1", &token, options));
            let node = dir.existing_node("cas1").start();
            node.wait_ready();
            assert!(
                round == 3 || run_json(&node, "keys list")["keys"][0]["id"] == rotated,
                "the current key must not change before the last round"
            );
            assert!(
                run(&node, "keys list").stdout.contains(&rotated)
                    && run(&node, "members list").stdout.contains("stolen"),
                "{options:?}"
            );
            stop(node);
        }
    }
}

#[test]
fn invalid_token_writes_nothing() {
    let dir = ClusterDir::new();
    let token = new_token(&dir, &[]);
    for (bad, options, message) in [
        (&token[..token.len() / 2], &[][..], "truncated"),
        ("hunter2", &[], "not a join token"),
        (&token, &["--cluster", "other"], "cluster.name is other"),
    ] {
        let output = join(&dir, "cas1", bad, options);
        assert!(
            output.code == 2 && output.stderr.contains(message),
            "{}",
            output.stderr
        );
        assert!(!dir.path("cas1").exists());
    }
    expect_success(join(&dir, "cas1", &token, &[]));
    let certificate = dir.read("cas1/pki/node.pem");
    let output = join(&dir, "cas1", &new_token(&dir, &[]), &[]);
    assert!(
        output.code == 2 && output.stderr.contains("another cluster"),
        "{}",
        output.stderr
    );

    // A clone of the host has the configuration of the original.
    let pki = dir.path_string("cas1/pki");
    let config = dir.path_string("cas1/castor.toml");
    let join_clone = ["join", "--name", "cas2", "--dir", &pki, "--config", &config];
    let output = castor_with_input(&join_clone, &token);
    assert!(
        output.code == 2 && output.stderr.contains("Change node.name"),
        "{}",
        output.stderr
    );
    assert_eq!(dir.read("cas1/pki/node.pem"), certificate);
}

#[test]
fn plain_http_is_served_only_to_trusted_proxies() {
    let dir = ClusterDir::new();
    let refused = dir
        .node("cas1")
        .run_until_exit("http.plain_from_proxies=true");
    assert!(
        refused.code == 2 && refused.stderr.contains("http.trusted_proxies"),
        "{}",
        refused.stderr
    );
    for (proxy, status) in [("127.0.0.1", 200), ("192.0.2.1", 403)] {
        let node = dir
            .node("cas1")
            .set("http.listen=0.0.0.0:0")
            .set("http.plain_from_proxies=true");
        let node = node.set(&format!("http.trusted_proxies={proxy}")).start();
        node.wait_ready();
        assert_eq!(
            get(&node.http.replace("0.0.0.0", "127.0.0.1"), "/cas/login").0,
            status
        );
    }
}

#[test]
fn backup_works_through_stdout_and_stdin() {
    let dir = ClusterDir::new();
    let node = dir.node("cas1").start();
    node.wait_ready();
    let script = "set -e; line() { echo 'a long passphrase'; }; \
        { line; line | \"$0\" backup create - --socket \"$1\"; } | \"$0\" backup verify - --json";
    let output = std::process::Command::new("sh")
        .args(["-c", script, env!("CARGO_BIN_EXE_castor"), node.socket()])
        .output()
        .unwrap();
    let listed: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert_eq!(listed["cluster"], "test", "{output:?}");
}

#[test]
fn foreign_state_folder_is_rejected_and_untouched() {
    // Release 0.2 wrote the file `keys` only after a rotation, and ignored one from another key
    // ring.
    for has_keys_file in [true, false] {
        let dir = ClusterDir::new();
        let token = new_token(&dir, &[]);
        let first = start_first_node(&dir, &token);
        expect_success(run(&first, "oidc keys init"));
        let before = run_json(&first, "oidc keys list");
        stop(first);
        if !has_keys_file {
            std::fs::remove_file(dir.path("cas1/state/keys")).unwrap();
        }

        expect_success(join(&dir, "cas1", &new_token(&dir, &[]), &["--force"]));
        let output = dir.existing_node("cas1").run_until_exit("log.level=info");
        assert!(
            output.code == 2 && output.stderr.contains("belongs to another"),
            "{}",
            output.stderr
        );
        assert_eq!(dir.path("cas1/state/keys").exists(), has_keys_file);

        if !has_keys_file {
            dir.write("cas1/state/keys", "castor-keys-v1\norigin 00000001\n");
        }
        expect_success(join(&dir, "cas1", &token, &["--force"]));
        let restarted = dir.existing_node("cas1").start();
        restarted.wait_ready();
        assert_eq!(run_json(&restarted, "oidc keys list"), before);
    }
}

#[test]
fn state_folder_is_accepted_after_missed_token_renewals() {
    let dir = ClusterDir::new();
    let mut token = new_token(&dir, &[]);
    let first = start_first_node(&dir, &token);
    expect_success(run(&first, "members ban stolen"));
    stop(first);
    for _ in 0..6 {
        token = expect_success(castor_with_input(&["token", "renew"], &token));
    }
    expect_success(join(&dir, "cas1", &token, &["--force"]));
    let node = dir.existing_node("cas1").start();
    node.wait_ready();
    assert!(run(&node, "members list").stdout.contains("stolen"));
}

#[test]
fn installations_sharing_a_token_stay_separate() {
    let dir = ClusterDir::new();
    let token = new_token(&dir, &[]);
    expect_success(join(&dir, "cas1", &token, &["--installation", "sso/prod"]));
    let first = dir.existing_node("cas1").start();
    first.wait_ready();
    expect_success(join(&dir, "cas2", &token, &["--installation", "sso/test"]));
    let other = start(&dir, "cas2", &first);
    other.wait_until("refused", || {
        other.log().contains("belongs to another cluster")
    });
    // A certificate of an earlier release names no installation.
    let _older = join_and_start(&dir, "cas3", &token, &first);
    assert_eq!(
        run_json(&first, "status")["members"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

#[test]
fn updated_token_delivers_new_files_and_seeds() {
    let dir = ClusterDir::new();
    let token = new_token(&dir, &["--seed", "127.0.0.1:1"]);
    expect_success(join(&dir, "cas1", &token, &[]));
    let first = dir.existing_node("cas1").set("cluster.seeds=[]").start();
    first.wait_ready();

    dir.write("common/users.toml", "# empty\n");
    let token = expect_success(castor_with_input(
        &[
            "token",
            "update",
            "--files",
            &dir.path_string("common"),
            "--seed",
            &first.cluster,
        ],
        &token,
    ));
    expect_success(join(&dir, "cas2", &token, &[]));
    assert_eq!(dir.read("cas2/users.toml"), "# empty\n");
    wait_healthy(&dir.existing_node("cas2").start(), 1);
}

#[test]
fn restore_does_not_revive_retired_signing_key() {
    let dir = ClusterDir::new();
    let node = start_first_node(&dir, &new_token(&dir, &[]));
    let list = || expect_success(run(&node, "oidc keys list"));
    let ids = || -> Vec<String> {
        run_json(&node, "oidc keys list")["keys"]
            .as_array()
            .unwrap()
            .iter()
            .map(|key| key["kid"].as_str().unwrap().to_owned())
            .collect()
    };
    dir.write("passphrase", "correct horse battery");
    let backup_args = format!(
        "{} --passphrase-file {}",
        dir.path_string("backup"),
        dir.path_string("passphrase")
    );
    expect_success(run(&node, "oidc keys init"));
    let old = ids().remove(0);
    expect_success(run(&node, &format!("backup create {backup_args}")));
    expect_success(run(&node, "oidc keys init"));
    let new = ids().into_iter().find(|id| *id != old).unwrap();
    expect_success(run(&node, &format!("oidc keys activate {new}")));
    expect_success(run(&node, &format!("oidc keys retire {old}")));
    let rotated = list();

    expect_success(run(&node, &format!("backup restore {backup_args}")));
    assert_eq!(list(), rotated);
    expect_success(run(&node, "keys rotate-data-key"));
    expect_success(run(
        &node,
        &format!("backup restore {backup_args} --exact --secrets"),
    ));
    assert_eq!(list(), rotated);
}

#[test]
fn nodes_stopped_together_hand_over_to_first_restarted_node() {
    let dir = ClusterDir::new();
    let token = new_token(&dir, &[]);
    let start = |name: &str, voters: &str, seed: Option<&NodeProcess>| {
        expect_success(join(&dir, name, &token, &[]));
        let builder = dir
            .existing_node(name)
            .set("cluster.handover_timeout=2m")
            .set(&format!("factors.voters={voters}"));
        match seed {
            Some(seed) => builder.set(&format!("cluster.seeds={}", seed.cluster)),
            None => builder,
        }
        .start()
    };
    let first = start("cas1", "cas1,cas2,cas3", None);
    let mut others = ["cas2", "cas3"].map(|name| start(name, "cas1,cas2,cas3", Some(&first)));
    for node in others.iter().chain([&first]) {
        node.wait_ready();
        node.wait_until("the node has the voter list", || {
            run(node, "voters list").code == 0
        });
    }
    log_in(&first);

    others.iter().for_each(|node| node.signal("TERM"));
    stop(first);
    let first = start("cas1", "cas1", Some(&others[1]));
    first.wait_ready();

    assert!(others.iter_mut().all(|node| node.exit_code() == 0));
    wait_healthy(&first, 0);
    assert!(has_session(&first) && run(&first, "voters list").code == 0);
}
