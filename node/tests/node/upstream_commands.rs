//! Other providers on the command line, with two nodes: the browser uses one, and the operator asks the other.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::{House, LIMIT, Node, Said, castor};

const HOST: &str = "https://sso.example.edu";
const SECRET: &str = "0123456789abcdef0123456789abcdef";
const WIKI: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 1, "name": "Wiki",
    "serviceId": "^https://wiki\\.example\\.edu/.*",
    "attributeReleasePolicy": {"@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy"}}"#;

fn start(house: &House, name: &str, seed: Option<&Node>) -> Node {
    let table = format!(
        r#"authn.upstream=[{{ name = "kerberos", header.proxies = ["127.0.0.1"], header.secret_file = "{}", user = "Remote-User", user_pattern = '([a-z]+)@EXAMPLE', account = "required", attributes = {{ Remote-User = "principal" }} }}]"#,
        house.shown("secret")
    );
    let mut plan = house
        .node(name)
        .set(&table)
        .set(&format!("http.public_url={HOST}/cas"));
    if let Some(seed) = seed {
        plan = plan.set(&format!("cluster.seeds={}", seed.cluster));
    }
    let node = plan.start();
    node.until_ready();
    node
}

/// Opens a link through the proxy that names this person, and follows it once.
fn open(node: &Node, link: &str, user: &str) {
    let get = |url: &str, cookie: &str| {
        let mut stream = TcpStream::connect(&node.http).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let request = format!(
            "GET {} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nCookie: {cookie}\r\n\
             Castor-Proxy-Secret: {SECRET}\r\nRemote-User: {user}\r\n\r\n",
            url.strip_prefix(HOST).unwrap()
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    };
    let answer = get(link, "");
    let header = |name: &str| {
        let value = answer.lines().find_map(|line| line.strip_prefix(name));
        value
            .unwrap_or_else(|| panic!("{name}{answer}"))
            .split(';')
            .next()
            .unwrap()
    };
    get(header("location: "), header("set-cookie: "));
}

/// Runs a trial at the first node, and signs in through this one.
fn trial(house: &House, (node, user): (&Node, &str), more: &[&str]) -> Said {
    let mut child = Command::new(env!("CARGO_BIN_EXE_castor"))
        .args(["accounts", "test", "--upstream", "Kerberos", "--config"])
        .arg(house.at("cas1/castor.toml"))
        .args(more)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap())
        .lines()
        .map(Result::unwrap);
    let mut before = Vec::new();
    let link = lines.find_map(|line| {
        before.push(line.clone());
        let rest = line.strip_prefix(&format!("castor: {HOST}"))?;
        Some(format!("{HOST}{rest}"))
    });
    open(node, &link.unwrap_or_else(|| panic!("{before:?}")), user);
    let err = lines.collect::<Vec<_>>().join("\n");
    let output = child.wait_with_output().unwrap();
    Said {
        code: output.status.code().unwrap(),
        out: String::from_utf8(output.stdout).unwrap(),
        err,
    }
}

#[test]
fn what_a_provider_sends_to_one_node_is_shown_at_another() {
    let house = House::new();
    house.write("secret", SECRET);
    house.write("services/Wiki-1.json", WIKI);
    let first = start(&house, "cas1", None);
    let second = start(&house, "cas2", Some(&first));
    for node in [&first, &second] {
        node.until("joined", || {
            let said = castor(&["members", "list", "--socket", node.socket()]).out;
            said.matches("ready").count() == 2
        });
    }

    let more = ["--json", "--service", "https://wiki.example.edu/"];
    let said = trial(&house, (&second, "casuser@EXAMPLE"), &more);
    assert_eq!(said.code, 0, "{said:?}");
    let found: Value = serde_json::from_str(&said.out).unwrap();
    assert_eq!(found["sent"], json!({ "Remote-User": ["casuser@EXAMPLE"] }));
    assert_eq!(found["person"]["user"], "casuser");
    assert_eq!(found["person"]["account"], "file");
    let released = &found["application"]["user"]["attributes"];
    assert_eq!(released["principal"], json!(["casuser@EXAMPLE"]));
    assert!(!said.out.contains("castorUpstream"), "{}", said.out);

    let said = trial(&house, (&first, "casuser@OTHER"), &[]);
    assert_eq!(said.code, 1, "{said:?}");
    assert!(
        said.out.contains("Remote-User: casuser@OTHER") && said.err.contains("user_pattern"),
        "{said:?}"
    );

    let config = house.shown("cas1/castor.toml");
    let said = castor(&[
        "accounts",
        "test",
        "--upstream",
        "entra",
        "--config",
        &config,
    ]);
    assert!(
        said.code == 2 && said.err.contains("the node has kerberos"),
        "{said:?}"
    );

    let link = format!("{HOST}/cas/clientredirect?client_name=kerberos");
    open(&second, &link, "casuser@EXAMPLE");
    let list = || castor(&["sessions", "list", "--socket", first.socket()]).out;
    first.until("replicated", || list().contains("casuser"));
    assert_eq!(
        list().matches("kerberos").count(),
        1,
        "trials begin no session"
    );
}
