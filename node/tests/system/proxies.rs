//! The proxies in the manual, with real nodes that are killed: people do not notice, and no log contains a credential.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::support::answer::Answer;
use crate::support::demo::{Demo, signal};
use crate::support::person::{Person, encode, login_url, validate_url};
use crate::support::program::{Program, free_ports};
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/proxies";
/// The tickets must not expire while a busy machine uses them.
const SETTINGS: [&str; 4] = ["--set", "http.rest=true", "--set", "tickets.st.life=60s"];
/// Longer than a proxy waits for a stopped node.
const LIMIT: Duration = Duration::from_secs(30);

/// Starts HAProxy with the configuration in the manual and the addresses of this demo. Returns its address, too.
pub(crate) fn haproxy(demo: &Demo) -> (Program, String) {
    haproxy_with(demo, str::to_owned)
}

/// The same with a changed configuration.
pub(crate) fn haproxy_with(demo: &Demo, change: impl Fn(&str) -> String) -> (Program, String) {
    let page = include_str!("../../../docs/reference/proxies.md");
    let text = page.split("```haproxy\n").nth(1).expect("a configuration");
    let text = text.split("```").next().expect("its end");
    let [port] = free_ports();
    let web = demo.folder().join("web");
    let read = |name: &str| fs::read_to_string(web.join(name)).expect("a file of the demo");
    let both = web.join("both.pem");
    fs::write(&both, read("front.pem") + &read("front.key")).expect("a writable folder");
    let mut text = change(text)
        .replace(
            "/etc/haproxy/tls/sso.example.org.pem",
            &both.display().to_string(),
        )
        .replace(
            "/etc/haproxy/tls/http-ca.pem",
            &demo.cluster.ca_file.display().to_string(),
        )
        .replace("sso.example.org", "localhost")
        .replace(":443", &format!("127.0.0.1:{port}"));
    for (index, node) in demo.cluster.nodes.iter().enumerate() {
        let address = node.url.split('/').nth(2).expect("an address");
        text = text.replace(&format!("10.0.0.{}:8443", index + 1), address);
    }
    let folder = demo.folder().join("haproxy");
    fs::create_dir(&folder).expect("a writable folder");
    let file = folder.join("haproxy.cfg");
    fs::write(&file, text).expect("a writable folder");
    let mut command = Command::new("/usr/sbin/haproxy");
    command.arg("-f").arg(&file);
    let program = Program::start(&command, &folder, port);
    (program, format!("https://localhost:{port}/cas"))
}

/// A validation whose body arrives after its head, as from many SOAP clients.
fn validate_saml(demo: &Demo, front: &str, ticket: &str) -> Answer {
    let request = format!(
        "<SOAP-ENV:Envelope xmlns:SOAP-ENV=\"http://schemas.xmlsoap.org/soap/envelope/\"><SOAP-ENV:Header/>\
         <SOAP-ENV:Body><samlp:Request xmlns:samlp=\"urn:oasis:names:tc:SAML:1.0:protocol\" MajorVersion=\"1\" \
         MinorVersion=\"1\" RequestID=\"_1\" IssueInstant=\"2026-12-01T12:00:00Z\"><samlp:AssertionArtifact>\
         {ticket}</samlp:AssertionArtifact></samlp:Request></SOAP-ENV:Body></SOAP-ENV:Envelope>"
    );
    let url = format!("{front}/samlValidate?TARGET={}", encode(APP));
    demo.person().post_late(&url, "text/xml", request)
}

fn single_sign_on_works(demo: &Demo, front: &str, person: &mut Person) {
    let ticket = person.next_ticket(front, APP);
    let answer = demo.person().get(&validate_url(front, APP, &ticket));
    assert_eq!(answer.verdict().as_ref(), Ok(&demo.cluster.username));
    let ticket = person.next_ticket(front, APP);
    let answer = validate_saml(demo, front, &ticket);
    assert!(
        answer.body.contains(":Success"),
        "{} {}",
        answer.status,
        answer.body
    );
}

/// Kills one node after the other and suspends one, while people and applications go on.
fn nobody_notices_a_node_that_goes(demo: &mut Demo, front: &str) {
    let mut person = demo.person();
    person.sign_in(&demo.cluster, front, APP);
    for node in 0..demo.cluster.nodes.len() {
        // Sends requests to every node, so that the proxy has open connections to all.
        (0..3).for_each(|_| single_sign_on_works(demo, front, &mut person));
        demo.kill(node);
        (0..6).for_each(|_| single_sign_on_works(demo, front, &mut person));
        demo.restart(node);
        demo.wait_ready(node);
    }
    let tickets: Vec<String> = (0..6).map(|_| person.next_ticket(front, APP)).collect();
    let stopped = demo.cluster.nodes[1].pid;
    signal("STOP", stopped);
    let here = &*demo;
    let answers: Vec<Answer> = std::thread::scope(|scope| {
        let ask = |ticket| scope.spawn(move || validate_saml(here, front, ticket));
        let asked: Vec<_> = tickets.iter().map(String::as_str).map(ask).collect();
        let answers = asked
            .into_iter()
            .map(|asked| asked.join().expect("an answer"));
        answers.collect()
    });
    signal("CONT", stopped);
    for answer in answers {
        assert!(
            answer.body.contains(":Success"),
            "{} {}",
            answer.status,
            answer.body
        );
    }
    demo.wait_ready(1);
}

/// Tickets that the last node cannot decide must not take it out of service. Returns all tickets.
fn the_last_node_serves(demo: &mut Demo, front: &str) -> Vec<String> {
    let mut person = demo.person();
    person.sign_in(&demo.cluster, front, APP);
    let (name, password) = (&demo.cluster.username, &demo.cluster.password);
    let form = [("username", name), ("password", password)].map(|(k, v)| (k.to_owned(), v.clone()));
    let session = person.post(&format!("{front}/v1/tickets"), &form);
    // Its address is that of the demo's own proxy.
    let session = session.header("location").rsplit('/').next();
    let session = format!("{front}/v1/tickets/{}", session.expect("a session"));
    let mut tickets: Vec<String> = (0..12).map(|_| person.next_ticket(front, APP)).collect();
    // Otherwise the last two nodes could take over the tickets between the kills.
    (0..2).for_each(|node| signal("STOP", demo.cluster.nodes[node].pid));
    demo.kill(0);
    demo.kill(1);
    let here = &*demo;
    std::thread::scope(|scope| {
        let ask = |ticket| {
            let url = validate_url(front, APP, ticket);
            scope.spawn(move || here.person().get(&url))
        };
        let asked: Vec<_> = tickets.iter().map(String::as_str).map(ask).collect();
        wait::until("all are answered", LIMIT, || {
            let page = here.person().get(&login_url(front, APP));
            assert!(page.asks_for_password(), "{} {}", page.status, page.body);
            let answer = here.person().get(&session);
            assert_ne!(answer.status, 502, "{}", answer.body);
            asked.iter().all(|asked| asked.is_finished()).then_some(())
        });
        let answers = asked
            .into_iter()
            .map(|asked| asked.join().expect("an answer"));
        let undecided = answers.filter(|answer| answer.status != 200);
        let undecided: Vec<u16> = undecided.map(|answer| answer.status.as_u16()).collect();
        assert!(
            undecided.len() >= 10,
            "a few were undecidable: {undecided:?}"
        );
        assert!(
            undecided.iter().all(|status| *status == 503),
            "{undecided:?}"
        );
    });
    tickets.extend(session.rsplit('/').next().map(str::to_owned));
    tickets
}

/// Searches the logs of a proxy for tickets, after the last requests have been written.
fn no_log_holds(tickets: &[String], logs: &[PathBuf]) {
    let read = |path: &PathBuf| fs::read_to_string(path).expect("a log");
    wait::until("the log tells of the session's address", LIMIT, || {
        let found = logs
            .iter()
            .any(|log| read(log).contains("/cas/v1/tickets/***"));
        found.then_some(())
    });
    for log in logs {
        let text = read(log);
        for ticket in tickets {
            assert!(
                !text.contains(ticket),
                "{ticket} is in {}:\n{text}",
                log.display()
            );
        }
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("a folder of logs");
    entries.map(|entry| entry.expect("a file").path()).collect()
}

#[test]
fn nginx_hides_nodes_that_go_and_keeps_credentials_to_itself() {
    let mut demo = Demo::start_with(&SETTINGS);
    let front = demo.cluster.front.clone();
    nobody_notices_a_node_that_goes(&mut demo, &front);
    let tickets = the_last_node_serves(&mut demo, &front);
    no_log_holds(&tickets, &files(&demo.folder().join("nginx/logs")));
}

#[test]
fn haproxy_hides_nodes_that_go_and_keeps_credentials_to_itself() {
    let mut demo = Demo::start_with(&[&SETTINGS[..], &["--tls"]].concat());
    let (_program, front) = haproxy(&demo);
    nobody_notices_a_node_that_goes(&mut demo, &front);
    let tickets = the_last_node_serves(&mut demo, &front);
    no_log_holds(&tickets, &[demo.folder().join("haproxy/output.log")]);
}
