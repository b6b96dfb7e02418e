//! Tests one real node as a process: start, health, administration, reload, stop and exit codes.
//!
//! There is no proxy and no second machine, and the system chooses the ports. `tests/system` has the tests with nginx.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod actuator;
mod capacity;
mod failover;
mod federation;
mod help_desk;
mod join;
mod lists;
mod mistakes;
mod stored;
mod support;
mod upstream_commands;

use std::process::Command;

use support::{House, Node, castor, get, other_group};

#[test]
fn a_node_starts_alone_serves_and_stops_with_zero() {
    let house = House::new();
    let mut node = house.node("cas1").start();
    node.until_ready();
    assert_eq!(get(&node.http, "/cas/actuator/health/readiness").0, 200);
    let (code, page) = get(&node.http, "/cas/login");
    assert!(code == 200 && page.contains("<form"), "{code} {page}");
    assert_eq!(get(&node.ops, "/live").0, 200);
    assert_eq!(get(&node.ops, "/started").0, 200);
    let status = castor(&["status", "--json", "--socket", node.socket()]);
    assert_eq!(status.code, 0, "{}", status.err);
    let status: serde_json::Value = serde_json::from_str(&status.out).unwrap();
    assert_eq!(status["node"], "cas1");
    node.signal("TERM");
    assert_eq!(node.exit_code(), 0);
    assert!(!house.at("cas1/admin.sock").exists(), "the socket is gone");
}

#[test]
fn every_promised_metric_is_exposed_and_documented() {
    let house = House::new();
    let node = house.node("cas1").start();
    node.until_ready();
    let (_, text) = get(&node.ops, "/metrics");
    let page = include_str!("../../../docs/reference/metrics.md");
    for name in text
        .lines()
        .filter_map(|line| line.strip_prefix("# HELP ")?.split(' ').next())
        .filter(|name| !name.starts_with("process_"))
    {
        assert!(page.contains(&format!("`{name}")), "{name} has no row");
    }
    for name in [
        "castor_build_info",
        "castor_ready",
        "castor_claims_total",
        "castor_claim_duration_seconds",
        "castor_claim_fallback_total",
        "castor_claim_decided_conflict_total",
        "castor_view_degraded_total",
        "castor_logout_partial_total",
        "castor_bootstrap_duration_seconds",
        "castor_bootstrap_tickets_total",
        "castor_cluster_members",
        "castor_cluster_key_created_timestamp_seconds",
        "castor_certificate_expiry_timestamp_seconds",
        "castor_tickets",
        "castor_ticket_store_bytes",
        "castor_audit_events_total",
        "castor_audit_dropped_total",
        "castor_config_reload_success",
        "process_resident_memory_bytes",
    ] {
        assert!(text.contains(&format!("\n{name}")), "{name} is not there");
    }
}

#[test]
fn draining_and_resuming_over_the_socket() {
    let house = House::new();
    let node = house.node("cas1").start();
    node.until_ready();
    let socket = node.socket();
    assert_eq!(castor(&["drain", "--socket", socket]).code, 0);
    node.until("draining", || get(&node.ops, "/ready").1 == "draining\n");
    assert_eq!(get(&node.http, "/cas/login").0, 503);
    assert_eq!(castor(&["status", "--socket", socket]).code, 3);
    assert_eq!(castor(&["resume", "--socket", socket]).code, 0);
    node.until_ready();
    assert_eq!(castor(&["status", "--socket", socket]).code, 0);
    let keys = castor(&["keys", "list", "--json", "--socket", socket]);
    assert!(keys.out.contains("\"current\""), "{}", keys.out);
    assert_eq!(castor(&["sessions", "list", "--socket", socket]).code, 0);
    let end = castor(&["sessions", "end", "--socket", socket]);
    assert_eq!(end.code, 2, "a search must be given: {}", end.err);
    let record = house.read("cas1/audit.log");
    for action in ["NODE_DRAINED", "NODE_RESUMED", "SESSIONS_LISTED"] {
        assert!(record.contains(action), "{action} is not in {record}");
    }
}

#[test]
fn a_group_that_the_service_is_not_in_may_administer() {
    let group = format!("ops.admin_group={}", other_group());
    let house = House::new();
    let plan = house.node("cas1").set(&group).bare();
    let check = castor(&[
        "config",
        "check",
        "--config",
        plan.config(),
        "--set",
        &group,
    ]);
    assert_eq!(check.code, 0, "{}", check.err);
    let node = plan.start();
    node.until_ready();
    assert_eq!(castor(&["status", "--socket", node.socket()]).code, 0);
}

#[test]
fn a_socket_that_cannot_be_made_is_wrong_configuration() {
    let house = House::new();
    let too_long = format!("ops.admin_socket=/run/{}", "s".repeat(120));
    let refused = house.node("cas1").refused(&too_long);
    assert_eq!(refused.code, 2, "{}", refused.err);
}

/// Slim containers have no time zone files.
#[test]
fn a_machine_without_time_zones_reads_definitions_with_them() {
    let house = House::new();
    let definition = r#"{"@class": "org.apereo.cas.services.RegexRegisteredService", "id": 1, "name": "App",
        "serviceId": "^https://app\\.example\\.edu/.*", "accessStrategy": {
        "@class": "org.apereo.cas.services.TimeBasedRegisteredServiceAccessStrategy",
        "startingDateTime": "2026-09-01T08:00:00", "zoneId": "US/Pacific"}}"#;
    house.write("services/App-1.json", definition);
    let checked = Command::new(env!("CARGO_BIN_EXE_castor"))
        .args(["services", "check", &house.shown("services")])
        .env("TZDIR", house.at("pki"))
        .output()
        .unwrap();
    assert!(checked.status.success(), "{checked:?}");
}

fn reload_success(node: &Node) -> bool {
    let (_, text) = get(&node.ops, "/metrics");
    text.contains("\ncastor_config_reload_success 1\n")
}

#[test]
fn a_broken_file_leaves_the_old_one_in_force_until_it_is_mended() {
    let house = House::new();
    let node = house.node("cas1").start();
    node.until_ready();
    let good = house.read("cas1/castor.toml");
    house.write("cas1/castor.toml", &format!("{good}\n[log]\nlevel = 1\n"));
    node.until("refused", || !reload_success(&node));
    assert!(
        node.log().contains("castor.toml:") && node.log().contains("log.level: expected a level"),
        "{}",
        node.log()
    );
    house.write(
        "cas1/castor.toml",
        &format!("{good}\n[log]\nlevel = \"debug\"\n"),
    );
    node.until("taken", || reload_success(&node));
    house.write("users.toml", "[[user]]\nname = 1\n");
    node.until("refused", || !reload_success(&node));
    assert_eq!(get(&node.http, "/cas/login").0, 200);
}

#[test]
fn a_hangup_opens_the_rotated_record_again() {
    let house = House::new();
    let node = house.node("cas1").start();
    node.until_ready();
    let (file, old) = (house.at("cas1/audit.log"), house.at("cas1/audit.log.1"));
    std::fs::rename(&file, &old).unwrap();
    node.signal("HUP");
    node.until("opened", || file.exists());
    castor(&["sessions", "list", "--socket", node.socket()]);
    node.until("recorded", || {
        house.read("cas1/audit.log").contains("SESSIONS_LISTED")
    });
}

#[test]
fn a_second_signal_stops_at_once() {
    use std::io::Write as _;
    let house = House::new();
    let mut node = house.node("cas1").start();
    node.until_ready();
    // A request that never ends delays a soft stop for the whole grace period.
    let mut stuck = std::net::TcpStream::connect(&node.http).unwrap();
    let head = b"POST /cas/login HTTP/1.1\r\nHost: t\r\nContent-Length: 9\r\n\
        Content-Type: application/x-www-form-urlencoded\r\n\r\na=";
    stuck.write_all(head).unwrap();
    node.until("connected", || {
        let (_, text) = get(&node.ops, "/metrics");
        text.contains("\ncastor_http_connections{listener=\"http\"} 1\n")
    });
    node.signal("TERM");
    node.until("draining", || node.log().contains("\"draining\""));
    node.signal("TERM");
    assert_eq!(node.exit_code(), 0);
    assert!(node.log().contains("stopping at once"), "{}", node.log());
}

#[test]
fn a_request_under_way_is_answered_before_the_node_stops() {
    use std::io::{Read as _, Write as _};
    let house = House::new();
    let mut node = house.node("cas1").start();
    node.until_ready();
    let mut slow = std::net::TcpStream::connect(&node.http).unwrap();
    let head = b"POST /cas/login HTTP/1.1\r\nHost: t\r\nContent-Length: 9\r\n\
        Content-Type: application/x-www-form-urlencoded\r\n\r\na=";
    slow.write_all(head).unwrap();
    node.until("connected", || {
        let (_, text) = get(&node.ops, "/metrics");
        text.contains("\ncastor_http_connections{listener=\"http\"} 1\n")
    });
    node.signal("TERM");
    node.until("drained", || node.log().contains("\"drained\""));
    // On a busy machine, a sign-in may wait this long for its password check.
    let drained = castor_util::clock::monotonic();
    node.until("some seconds later", || drained.elapsed().as_secs() >= 5);
    slow.write_all(b"1234567").unwrap();
    let mut answer = String::new();
    slow.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 "), "{answer:?}");
    assert_eq!(node.exit_code(), 0);
    assert!(!node.log().contains("did not finish"), "{}", node.log());
}

#[test]
fn a_port_in_use_is_one_line_and_exit_code_one() {
    let house = House::new();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let udp = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let cluster = udp.local_addr().unwrap().to_string();
    let node = house.node("cas1");
    for (key, address) in [
        ("http.listen", &address),
        ("ops.listen", &address),
        ("cluster.listen", &cluster),
    ] {
        let said = node.refused(&format!("{key}={address}"));
        assert_eq!(said.code, 1, "{key}: {}", said.err);
        let lines = said.errors();
        assert!(
            lines.len() == 1 && lines[0].contains(address.as_str()),
            "{key}: {lines:?}"
        );
    }
}

#[test]
fn what_is_wrong_is_told_line_by_line_and_only_a_person_can_mend_exit_code_two() {
    let house = House::new();
    let node = house.node("cas1");
    house.node("cas2");
    house.write("empty", "");
    for (code, set, key, remedy) in [
        (2, "http.lisen=1", "http.lisen", "did you mean http.listen?"),
        (2, "http.listen=5", "http.listen", "expected an address"),
        (
            2,
            "http.listen=0.0.0.0:0",
            "http.listen",
            "http.tls.certificate",
        ),
        (2, "cluster.key=CAS2", "cluster.key", "not match its key"),
        (2, "cluster.name=other", "cluster.certificate", "other"),
        (
            2,
            "ops.admin_group=no-such-group",
            "ops.admin_group",
            "/etc/group",
        ),
        // A mount or a tool may bring them a moment later.
        (1, "cluster.key=/none", "cluster.key: /none", "castor pki"),
        (1, "cluster.key=EMPTY", "cluster.key", "PEM"),
        (
            1,
            "cluster.keyring_file=/none",
            "cluster.keyring_file",
            "castor pki",
        ),
        (
            1,
            "authn.file.path=/none",
            "authn.file.path: /none",
            "cannot read",
        ),
        (
            1,
            "services.folder=/none",
            "services.folder: /none",
            "cannot read",
        ),
        (
            2,
            "ops.help_desk_group=no-such-group",
            "ops.help_desk_group",
            "/etc/group",
        ),
        (1, "web.template_folder=/none", "/none", "cannot read"),
        (1, "outbound.ca_file=/none", "outbound.ca_file", "/none"),
        (1, "audit.file=/none/a", "audit.file: /none/a", "writable"),
    ] {
        let other = house.at("cas2/node.key");
        let set = set.replace("CAS2", other.to_str().unwrap());
        let set = set.replace("EMPTY", &house.shown("empty"));
        let said = node.refused(&set);
        assert_eq!(said.code, code, "{set}: {}", said.err);
        let lines = said.errors();
        assert!(
            lines.len() == 1 && lines[0].contains(key) && lines[0].contains(remedy),
            "{set}: {lines:?}"
        );
    }
    let check = castor(&["config", "check", "--config", node.config()]);
    assert_eq!(check.code, 0, "{}", check.err);
    let missing = ["--set", "cluster.key=/none"];
    let check = castor(
        &[
            &["config", "check", "--config", node.config()],
            &missing[..],
        ]
        .concat(),
    );
    assert_eq!(check.code, 2, "{}", check.err);
}

#[test]
fn a_name_in_use_is_refused_with_the_others_address() {
    let house = House::new();
    let first = house.node("cas1").start();
    first.until_ready();
    let again = house.node("cas1");
    let mut again = again
        .set(&format!("cluster.seeds={}", first.cluster))
        .set(&format!("ops.admin_socket={}", house.shown("again.sock")))
        .set(&format!("node.state_folder={}", house.shown("again")))
        .start();
    assert_eq!(again.exit_code(), 1);
    assert!(
        again.log().contains(&first.cluster) && again.log().contains("name is in use"),
        "{}",
        again.log()
    );
    assert_eq!(get(&first.ops, "/ready").0, 200, "the first goes on");
}

#[test]
fn two_nodes_share_a_session_and_one_ends_it_for_both() {
    let house = House::new();
    let first = house.node("cas1").start();
    first.until_ready();
    let second = house.node("cas2");
    let second = second
        .set(&format!("cluster.seeds={}", first.cluster))
        .start();
    second.until_ready();
    let both = |node: &Node| {
        castor(&["status", "--socket", node.socket()]).code == 0
            && castor(&["members", "list", "--socket", node.socket()])
                .out
                .contains("cas2")
    };
    first.until("joined", || both(&first));
    support::sign_in(&first);
    let list = |node: &Node| castor(&["sessions", "list", "--socket", node.socket()]).out;
    second.until("replicated", || list(&second).contains("casuser"));
    let ended = castor(&[
        "sessions",
        "end",
        "--user",
        "casuser",
        "--socket",
        second.socket(),
    ]);
    assert!(ended.out.contains("1 session ended"), "{ended:?}");
    assert!(!list(&first).contains("casuser"));
}

#[test]
fn a_password_is_read_from_standard_input_only() {
    let hash = support::castor_with_input(&["password", "hash"], "secret horse\n");
    assert!(hash.out.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"));
    let empty = support::castor_with_input(&["password", "hash"], "\n");
    assert_eq!(empty.code, 2);
    let argument = castor(&["password", "hash", "secret"]);
    assert_eq!(argument.code, 2);
}

#[test]
fn a_node_that_is_not_there_is_told_with_the_remedy() {
    let house = House::new();
    let socket = house.shown("none.sock");
    let said = castor(&["status", "--socket", &socket]);
    assert_eq!(said.code, 1);
    assert!(said.err.contains(&socket) && said.err.contains("--socket"));
    assert_eq!(castor(&["stauts"]).code, 2);
}
