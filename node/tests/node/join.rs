//! `castor token` and `castor join` with real processes: joining, leaving, bans, and the settings of containers.

use super::support::{House, Node, Said, castor, castor_with_input, get, sign_in};

/// What every joined host gets with the token. The paths are relative to its own folder.
const CONFIG: &str = "[node]\nstate_folder = \"state\"\n\
    [http]\nlisten = \"127.0.0.1:0\"\ndrain_delay = \"0s\"\n\
    [ops]\nlisten = \"127.0.0.1:0\"\nadmin_socket = \"admin.sock\"\n\
    [cluster]\nleave_on_stop = true\nlisten = \"0.0.0.0:0\"\n\
    [factors]\nvoters = [\"cas1\"]\n\
    [authn.file]\npath = \"users.toml\"\n\
    [services]\nfolder = \"../services\"\n";

fn succeed(said: Said) -> String {
    assert_eq!(said.code, 0, "{}{}", said.out, said.err);
    said.out
}

fn new_token(house: &House, options: &[&str]) -> String {
    std::fs::create_dir_all(house.at("common")).unwrap();
    house.write("common/castor.toml", CONFIG);
    house.write("common/users.toml", &house.read("users.toml"));
    let files = house.shown("common");
    succeed(castor(
        &[&["token", "new", "--files", &files], options].concat(),
    ))
}

fn join(house: &House, name: &str, token: &str, options: &[&str]) -> Said {
    let (dir, config) = (
        house.shown(&format!("{name}/pki")),
        house.shown(&format!("{name}/castor.toml")),
    );
    let line = ["join", "--name", name, "--dir", &dir, "--config", &config];
    castor_with_input(&[&line, options].concat(), token)
}

fn start(house: &House, name: &str, seed: &Node) -> Node {
    house
        .configured(name)
        .set(&format!("cluster.seeds={}", seed.cluster))
        .set("cluster.expect=3")
        .start()
}

fn join_and_start(house: &House, name: &str, token: &str, seed: &Node) -> Node {
    succeed(join(house, name, token, &[]));
    let node = start(house, name, seed);
    node.until_ready();
    node
}

/// The first node of a new cluster, with one session.
fn found(house: &House, token: &str) -> Node {
    succeed(join(house, "cas1", token, &[]));
    let node = house.configured("cas1").start();
    node.until_ready();
    sign_in(&node);
    node
}

fn ask(node: &Node, line: &str) -> Said {
    let words: Vec<&str> = line.split(' ').chain(["--socket", node.socket()]).collect();
    castor(&words)
}

fn json(node: &Node, line: &str) -> serde_json::Value {
    serde_json::from_str(&ask(node, &format!("{line} --json")).out).unwrap()
}

fn has_session(node: &Node) -> bool {
    json(node, "status")["tickets"]["tgt"] == 1
}

fn until_healthy(node: &Node, peers: usize) {
    node.until("healthy", || {
        let status = json(node, "status");
        status["healthy"] == true && status["members"].as_array().unwrap().len() == peers
    });
}

fn stop(mut node: Node) {
    node.signal("TERM");
    assert_eq!(node.exit_code(), 0);
}

#[test]
fn a_host_joins_after_the_keys_of_the_token_are_removed_and_leaves_when_it_stops() {
    let house = House::new();
    let token = new_token(&house, &[]);
    let first = found(&house, &token);
    let oldest = json(&first, "keys list")["keys"][0]["id"]
        .as_str()
        .unwrap()
        .to_owned();
    succeed(ask(&first, "keys rotate"));
    succeed(ask(&first, &format!("keys remove {oldest} --force")));
    sign_in(&first);

    let second = join_and_start(&house, "cas2", &token, &first);
    until_healthy(&first, 1);

    assert_eq!(json(&second, "keys list"), json(&first, "keys list"));
    assert_eq!(
        json(&second, "sessions list")["sessions"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    succeed(ask(&second, "health"));
    let mut kept: Vec<_> = std::fs::read_dir(house.at("cas2/pki"))
        .unwrap()
        .map(|file| file.unwrap().file_name())
        .collect();
    kept.sort();
    assert_eq!(
        kept,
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
    until_healthy(&first, 0);
    succeed(ask(&first, "keys rotate"));
}

#[test]
fn a_voter_does_not_leave_and_health_ignores_a_dead_peer() {
    let house = House::new();
    let token = new_token(&house, &[]);
    let mut first = found(&house, &token);
    let second = join_and_start(&house, "cas2", &token, &first);
    until_healthy(&second, 1);

    first.signal("TERM");
    assert_eq!(first.exit_code(), 0);

    second.until("dead", || {
        json(&second, "status")["members"][0]["state"] == "dead"
    });
    assert!(!first.log().contains("leaving the cluster"));
    assert_eq!(
        (ask(&second, "status").code, ask(&second, "health").code),
        (3, 0)
    );
    succeed(ask(&second, "drain"));
    assert_eq!(ask(&second, "health").code, 1);
}

#[test]
fn a_ban_refuses_the_old_certificate_and_admits_the_next_one_of_that_name() {
    let house = House::new();
    let token = new_token(&house, &[]);
    let first = found(&house, &token);
    let mut stolen = join_and_start(&house, "cas2", &token, &first);
    until_healthy(&first, 1);
    let old = ["node.pem", "node.key"]
        .map(|name| format!("cas2/pki/{name}"))
        .map(|path| (house.read(&path), path));

    succeed(ask(&first, "members ban cas2"));
    assert_eq!(stolen.exit_code(), 1);
    let successor = join_and_start(&house, "cas2", &token, &first);
    until_healthy(&first, 1);
    assert!(has_session(&successor));
    succeed(ask(&first, "keys rotate"));
    assert_eq!(json(&successor, "keys list"), json(&first, "keys list"));
    stop(successor);

    for (text, path) in old {
        house.write(&path, &text);
    }
    let mut thief = start(&house, "cas2", &first);
    assert_eq!(thief.exit_code(), 1);
    assert!(thief.log().contains("banned"), "{}", thief.log());
}

#[test]
fn a_cluster_with_its_own_ca_takes_hosts_by_a_signing_token_and_by_a_token_for_one_host() {
    let house = House::new();
    let first = house.node("cas1").set("factors.voters=cas1").start();
    first.until_ready();
    sign_in(&first);
    let (pki, config) = (house.shown("pki"), house.shown("cas1/castor.toml"));
    let token = new_token(&house, &["--dir", &pki]);
    succeed(castor_with_input(
        &["join", "--trust-only", "--dir", &pki, "--config", &config],
        &token,
    ));

    let second = join_and_start(&house, "cas2", &token, &first);
    let for_one = new_token(&house, &["--dir", &pki, "--node", "cas3"]);
    let refused = join(&house, "cas4", &for_one, &[]);
    let third = join_and_start(&house, "cas3", &for_one, &second);

    until_healthy(&first, 2);
    assert!(has_session(&second) && has_session(&third));
    assert!(
        refused.code == 2 && refused.err.contains("cas3 alone"),
        "{}",
        refused.err
    );
    assert_eq!(castor(&["token", "new", "--dir", &pki]).code, 1);
}

#[test]
fn a_token_is_replaced_on_running_nodes_and_the_old_one_is_then_refused() {
    let house = House::new();
    let old = new_token(&house, &[]);
    let first = found(&house, &old);
    let second = join_and_start(&house, "cas2", &old, &first);
    let mut tokens = vec![old];
    for step in 1..=3 {
        let token = succeed(castor_with_input(&["token", "renew"], &tokens[step - 1]));
        for (name, node) in [("cas1", &first), ("cas2", &second)] {
            let reloads = || node.log().matches("with the new certificate").count();
            let before = reloads();
            succeed(join(&house, name, &token, &[]));
            node.until("reloaded", || reloads() > before);
            if name == "cas1" {
                second.until("the tokens differ", || {
                    let said = ask(&second, "status");
                    said.code == 3 && said.out.contains(&format!("(round {step}) on cas1"))
                });
            }
        }
        until_healthy(&first, 1);
        tokens.push(token);
    }

    let third = join_and_start(&house, "cas3", &tokens[3], &first);
    assert!(has_session(&third));
    for replaced in &tokens[..3] {
        let said = join(&house, "cas1", replaced, &[]);
        assert!(
            said.code == 2 && said.err.contains("replaced"),
            "{}",
            said.err
        );
    }
    succeed(join(&house, "cas4", &tokens[0], &[]));
    let late = start(&house, "cas4", &first);
    late.until("refused", || {
        late.log().contains("refused in the TLS handshake")
    });
    assert_eq!(get(&late.ops, "/ready").0, 503);
}

#[test]
fn a_lone_node_keeps_its_keys_and_bans_through_a_replacement_of_its_token() {
    // A pod gets all its files anew. A host keeps them.
    for options in [&["--force"][..], &[]] {
        let house = House::new();
        let mut token = new_token(&house, &[]);
        let first = found(&house, &token);
        succeed(ask(&first, "members ban stolen"));
        let rotated = json(&first, "keys list")["keys"][0]["id"]
            .as_str()
            .unwrap()
            .to_owned();
        stop(first);
        for round in 1..=3 {
            token = succeed(castor_with_input(&["token", "renew"], &token));
            succeed(join(&house, "cas1", &token, options));
            let node = house.configured("cas1").start();
            node.until_ready();
            assert!(
                round == 3 || json(&node, "keys list")["keys"][0]["id"] == rotated,
                "its peers may lack the new key"
            );
            assert!(
                ask(&node, "keys list").out.contains(&rotated)
                    && ask(&node, "members list").out.contains("stolen"),
                "{options:?}"
            );
            stop(node);
        }
    }
}

#[test]
fn a_bad_token_writes_nothing() {
    let house = House::new();
    let token = new_token(&house, &[]);
    for (bad, options, says) in [
        (&token[..token.len() / 2], &[][..], "truncated"),
        ("hunter2", &[], "not a join token"),
        (&token, &["--cluster", "other"], "cluster.name is other"),
    ] {
        let said = join(&house, "cas1", bad, options);
        assert!(said.code == 2 && said.err.contains(says), "{}", said.err);
        assert!(!house.at("cas1").exists());
    }
    succeed(join(&house, "cas1", &token, &[]));
    let certificate = house.read("cas1/pki/node.pem");
    let said = join(&house, "cas1", &new_token(&house, &[]), &[]);
    assert!(
        said.code == 2 && said.err.contains("another cluster"),
        "{}",
        said.err
    );
    assert_eq!(house.read("cas1/pki/node.pem"), certificate);
}

#[test]
fn plain_http_is_served_only_to_the_trusted_proxies() {
    let house = House::new();
    let refused = house.node("cas1").refused("http.plain_from_proxies=true");
    assert!(
        refused.code == 2 && refused.err.contains("http.trusted_proxies"),
        "{}",
        refused.err
    );
    for (proxy, status) in [("127.0.0.1", 200), ("192.0.2.1", 403)] {
        let node = house
            .node("cas1")
            .set("http.listen=0.0.0.0:0")
            .set("http.plain_from_proxies=true");
        let node = node.set(&format!("http.trusted_proxies={proxy}")).start();
        node.until_ready();
        assert_eq!(
            get(&node.http.replace("0.0.0.0", "127.0.0.1"), "/cas/login").0,
            status
        );
    }
}

#[test]
fn a_backup_passes_through_standard_output_and_input() {
    let house = House::new();
    let node = house.node("cas1").start();
    node.until_ready();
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
fn a_state_folder_of_another_token_is_refused_and_left_as_it_is() {
    // Release 0.2 wrote the file `keys` only after a rotation, and ignored that of another ring.
    for has_keys_file in [true, false] {
        let house = House::new();
        let token = new_token(&house, &[]);
        let first = found(&house, &token);
        succeed(ask(&first, "oidc keys init"));
        let before = json(&first, "oidc keys list");
        stop(first);
        if !has_keys_file {
            std::fs::remove_file(house.at("cas1/state/keys")).unwrap();
        }

        succeed(join(&house, "cas1", &new_token(&house, &[]), &["--force"]));
        let said = house.configured("cas1").refused("log.level=info");
        assert!(
            said.code == 2 && said.err.contains("belongs to another"),
            "{}",
            said.err
        );
        assert_eq!(house.at("cas1/state/keys").exists(), has_keys_file);

        if !has_keys_file {
            house.write("cas1/state/keys", "castor-keys-v1\norigin 00000001\n");
        }
        succeed(join(&house, "cas1", &token, &["--force"]));
        let again = house.configured("cas1").start();
        again.until_ready();
        assert_eq!(json(&again, "oidc keys list"), before);
    }
}

#[test]
fn a_state_folder_that_missed_the_replacement_of_the_token_is_still_its_own() {
    let house = House::new();
    let mut token = new_token(&house, &[]);
    let first = found(&house, &token);
    succeed(ask(&first, "members ban stolen"));
    stop(first);
    for _ in 0..6 {
        token = succeed(castor_with_input(&["token", "renew"], &token));
    }
    succeed(join(&house, "cas1", &token, &["--force"]));
    let node = house.configured("cas1").start();
    node.until_ready();
    assert!(ask(&node, "members list").out.contains("stolen"));
}

#[test]
fn two_installations_with_one_token_stay_apart() {
    let house = House::new();
    let token = new_token(&house, &[]);
    succeed(join(
        &house,
        "cas1",
        &token,
        &["--installation", "sso/prod"],
    ));
    let first = house.configured("cas1").start();
    first.until_ready();
    succeed(join(
        &house,
        "cas2",
        &token,
        &["--installation", "sso/test"],
    ));
    let other = start(&house, "cas2", &first);
    other.until("refused", || {
        other.log().contains("belongs to another cluster")
    });
    // A certificate of an earlier release names no installation.
    let _older = join_and_start(&house, "cas3", &token, &first);
    assert_eq!(
        json(&first, "status")["members"].as_array().unwrap().len(),
        1
    );
}

#[test]
fn an_updated_token_brings_new_files_and_seeds_to_the_same_cluster() {
    let house = House::new();
    let token = new_token(&house, &["--seed", "127.0.0.1:1"]);
    let first = found(&house, &token);
    house.write("common/users.toml", "# empty\n");
    let token = succeed(castor_with_input(
        &[
            "token",
            "update",
            "--files",
            &house.shown("common"),
            "--seed",
            &first.cluster,
        ],
        &token,
    ));
    succeed(join(&house, "cas2", &token, &[]));
    assert_eq!(house.read("cas2/users.toml"), "# empty\n");
    until_healthy(&house.configured("cas2").start(), 1);
}

#[test]
fn a_backup_does_not_bring_a_retired_signing_key_back() {
    let house = House::new();
    let node = found(&house, &new_token(&house, &[]));
    let list = || succeed(ask(&node, "oidc keys list"));
    let ids = || -> Vec<String> {
        json(&node, "oidc keys list")["keys"]
            .as_array()
            .unwrap()
            .iter()
            .map(|key| key["kid"].as_str().unwrap().to_owned())
            .collect()
    };
    house.write("passphrase", "correct horse battery");
    let file = format!(
        "{} --passphrase-file {}",
        house.shown("backup"),
        house.shown("passphrase")
    );
    succeed(ask(&node, "oidc keys init"));
    let old = ids().remove(0);
    succeed(ask(&node, &format!("backup create {file}")));
    succeed(ask(&node, "oidc keys init"));
    let new = ids().into_iter().find(|id| *id != old).unwrap();
    succeed(ask(&node, &format!("oidc keys activate {new}")));
    succeed(ask(&node, &format!("oidc keys retire {old}")));
    let rotated = list();

    succeed(ask(&node, &format!("backup restore {file}")));
    assert_eq!(list(), rotated);
    succeed(ask(&node, "keys rotate-data-key"));
    succeed(ask(
        &node,
        &format!("backup restore {file} --exact --secrets"),
    ));
    assert_eq!(list(), rotated);
}

#[test]
fn nodes_that_are_stopped_together_hand_over_to_the_first_when_it_returns() {
    let house = House::new();
    let token = new_token(&house, &[]);
    let start = |name: &str, voters: &str, seed: Option<&Node>| {
        succeed(join(&house, name, &token, &[]));
        let plan = house
            .configured(name)
            .set("cluster.handover_timeout=2m")
            .set(&format!("factors.voters={voters}"));
        let node = match seed {
            Some(seed) => plan.set(&format!("cluster.seeds={}", seed.cluster)),
            None => plan,
        }
        .start();
        node.until_ready();
        node
    };
    let first = start("cas1", "cas1,cas2,cas3", None);
    let mut others = ["cas2", "cas3"].map(|name| start(name, "cas1,cas2,cas3", Some(&first)));
    for node in others.iter().chain([&first]) {
        node.until("it has the list", || ask(node, "voters list").code == 0);
    }
    sign_in(&first);

    others.iter().for_each(|node| node.signal("TERM"));
    stop(first);
    let first = start("cas1", "cas1", Some(&others[1]));

    assert!(others.iter_mut().all(|node| node.exit_code() == 0));
    until_healthy(&first, 0);
    assert!(has_session(&first) && ask(&first, "voters list").code == 0);
}
