//! Tests the commands for external IdPs with two nodes: the browser uses one, and the operator the
//! other.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::{ClusterDir, CommandOutput, NodeProcess, TIMEOUT, castor};

const HOST: &str = "https://sso.example.edu";
const SECRET: &str = "0123456789abcdef0123456789abcdef";
const WIKI: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 1, "name": "Wiki",
    "serviceId": "^https://wiki\\.example\\.edu/.*",
    "attributeReleasePolicy": {"@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy"}}"#;

fn start(dir: &ClusterDir, name: &str, seed: Option<&NodeProcess>) -> NodeProcess {
    let table = format!(
        r#"authn.upstream=[{{ name = "kerberos", header.proxies = ["127.0.0.1"], header.secret_file = "{}", user = "Remote-User", user_pattern = '([a-z]+)@EXAMPLE', account = "required", attributes = {{ Remote-User = "principal" }} }}]"#,
        dir.path_string("secret")
    );
    let mut builder = dir
        .node(name)
        .set(&table)
        .set(&format!("http.public_url={HOST}/cas"));
    if let Some(seed) = seed {
        builder = builder.set(&format!("cluster.seeds={}", seed.cluster));
    }
    let node = builder.start();
    node.wait_ready();
    node
}

/// Opens `link` as a proxy that asserts `user`, and follows one redirect.
fn open_via_proxy(node: &NodeProcess, link: &str, user: &str) {
    let get = |url: &str, cookie: &str| {
        let mut stream = TcpStream::connect(&node.http).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let request = format!(
            "GET {} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nCookie: {cookie}\r\n\
             Castor-Proxy-Secret: {SECRET}\r\nRemote-User: {user}\r\n\r\n",
            url.strip_prefix(HOST).unwrap()
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    let response = get(link, "");
    let header = |name: &str| {
        let value = response.lines().find_map(|line| line.strip_prefix(name));
        value
            .unwrap_or_else(|| panic!("{name}{response}"))
            .split(';')
            .next()
            .unwrap()
    };
    get(header("location: "), header("set-cookie: "));
}

/// Runs `accounts test --upstream` at the first node, and logs in through `node`.
fn run_test_login(
    dir: &ClusterDir,
    (node, user): (&NodeProcess, &str),
    extra: &[&str],
) -> CommandOutput {
    let mut child = Command::new(env!("CARGO_BIN_EXE_castor"))
        .args(["accounts", "test", "--upstream", "Kerberos", "--config"])
        .arg(dir.path("cas1/castor.toml"))
        .args(extra)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap())
        .lines()
        .map(Result::unwrap);
    let mut seen_lines = Vec::new();
    let link = lines.find_map(|line| {
        seen_lines.push(line.clone());
        let rest = line.strip_prefix(&format!("castor: {HOST}"))?;
        Some(format!("{HOST}{rest}"))
    });
    open_via_proxy(
        node,
        &link.unwrap_or_else(|| panic!("{seen_lines:?}")),
        user,
    );
    let stderr = lines.collect::<Vec<_>>().join("\n");
    let output = child.wait_with_output().unwrap();
    CommandOutput {
        code: output.status.code().unwrap(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr,
    }
}

#[test]
fn test_login_at_one_node_is_shown_at_another() {
    let dir = ClusterDir::new();
    dir.write("secret", SECRET);
    dir.write("services/Wiki-1.json", WIKI);
    let first = start(&dir, "cas1", None);
    let second = start(&dir, "cas2", Some(&first));
    for node in [&first, &second] {
        node.wait_until("joined", || {
            let output = castor(&["members", "list", "--socket", node.socket()]).stdout;
            output.matches("ready").count() == 2
        });
    }

    let extra = ["--json", "--service", "https://wiki.example.edu/"];
    let output = run_test_login(&dir, (&second, "casuser@EXAMPLE"), &extra);
    assert_eq!(output.code, 0, "{output:?}");
    let report: Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!(
        report["sent"],
        json!({ "Remote-User": ["casuser@EXAMPLE"] })
    );
    assert_eq!(report["person"]["user"], "casuser");
    assert_eq!(report["person"]["account"], "file");
    let released = &report["application"]["user"]["attributes"];
    assert_eq!(released["principal"], json!(["casuser@EXAMPLE"]));
    assert!(
        !output.stdout.contains("castorUpstream"),
        "{}",
        output.stdout
    );

    let output = run_test_login(&dir, (&first, "casuser@OTHER"), &[]);
    assert_eq!(output.code, 1, "{output:?}");
    assert!(
        output.stdout.contains("Remote-User: casuser@OTHER")
            && output.stderr.contains("user_pattern"),
        "{output:?}"
    );

    let config = dir.path_string("cas1/castor.toml");
    let output = castor(&[
        "accounts",
        "test",
        "--upstream",
        "entra",
        "--config",
        &config,
    ]);
    assert!(
        output.code == 2 && output.stderr.contains("the node has kerberos"),
        "{output:?}"
    );

    let link = format!("{HOST}/cas/clientredirect?client_name=kerberos");
    open_via_proxy(&second, &link, "casuser@EXAMPLE");
    let list = || castor(&["sessions", "list", "--socket", first.socket()]).stdout;
    first.wait_until("replicated", || list().contains("casuser"));
    assert_eq!(
        list().matches("kerberos").count(),
        1,
        "test logins create no session"
    );
}
