//! The audit record in rsyslogd and systemd-journald.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::support::demo::Demo;
use crate::support::person::login_url;
use crate::support::program::{Program, free_ports};
use crate::support::wait;

const LIMIT: Duration = Duration::from_secs(20);
/// Number of refused requests. The name of their event is longer than the message id of syslog allows.
const REQUESTS: usize = 400;
const THREADS: usize = 4;

/// A node that writes its audit record to `target`.
fn writing_to(target: &str) -> Demo {
    let target = format!("audit.syslog={target}");
    Demo::start_with(&[
        "--nodes",
        "1",
        "--set",
        "audit.output=syslog",
        "--set",
        &target,
    ])
}

/// Causes many events at once, and returns their expected number.
fn burst(demo: &Demo) -> usize {
    let url = login_url(&demo.cluster.nodes[0].url, "http://unknown.example.org/");
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                let mut person = demo.person();
                (0..REQUESTS / THREADS).for_each(|_| assert_eq!(person.get(&url).status, 403));
            });
        }
    });
    assert!(demo.metric(0, "castor_audit_dropped_total") < 0.5);
    REQUESTS
}

/// Waits until `read` returns this many refusals, and checks that each event is complete.
fn all_arrive(count: usize, read: impl Fn() -> Vec<String>) {
    let refused = |json: &String| {
        let event: Value = serde_json::from_str(json).unwrap_or_else(|e| panic!("{e}: {json:?}"));
        event["action"] == "SERVICE_ACCESS_ENFORCEMENT_TRIGGERED"
    };
    let found = wait::poll(LIMIT, || {
        (read().iter().filter(|json| refused(json)).count() == count).then_some(())
    });
    assert!(found.is_some(), "{} of {count} events", read().len());
}

/// The program, process and text of each message, as rsyslogd parsed them.
fn lines(file: &Path) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let whole = text
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    let read = |line: &str| {
        let (head, json) = line.split_once('{').expect("an event");
        let head: Vec<&str> = head.split('|').collect();
        assert!(
            head[0] == "castor" && head[1].parse::<u32>().is_ok(),
            "{line}"
        );
        format!("{{{json}")
    };
    whole.map(read).collect()
}

#[test]
fn rsyslogd_reads_every_event_from_its_socket_and_from_the_network() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = |name: &str| folder.path().join(name).display().to_string();
    let [port, udp] = free_ports();
    let config = format!(
        "module(load=\"imuxsock\" SysSock.Use=\"off\")\nmodule(load=\"imudp\")\nmodule(load=\"imtcp\")\n\
         input(type=\"imuxsock\" Socket=\"{}\")\n\
         input(type=\"imudp\" address=\"127.0.0.1\" port=\"{udp}\")\n\
         input(type=\"imtcp\" address=\"127.0.0.1\" port=\"{port}\")\n\
         template(name=\"all\" type=\"string\" string=\"%app-name%|%procid%|%msg%\\n\")\n\
         *.* action(type=\"omfile\" file=\"{}\" template=\"all\")\n",
        at("log"),
        at("events"),
    );
    fs::write(at("rsyslog.conf"), config).expect("a writable folder");
    let mut command = Command::new("/usr/sbin/rsyslogd");
    command.args(["-n", "-i", &at("pid"), "-f", &at("rsyslog.conf")]);
    let _program = Program::start(&command, folder.path(), port);
    let events = PathBuf::from(at("events"));
    let demo = writing_to(&format!("unix:{}", at("log")));
    all_arrive(burst(&demo), || lines(&events));
    drop(demo);
    fs::write(&events, "").expect("a writable file");
    let demo = writing_to(&format!("udp:127.0.0.1:{udp}"));
    let url = login_url(&demo.cluster.nodes[0].url, "http://unknown.example.org/");
    demo.person().get(&url);
    all_arrive(1, || lines(&events));
}

/// Starts rsyslogd, which takes events over TLS on `port`.
fn collector(folder: &Path, demo: &Demo, port: u16) -> Program {
    let at = |name: &str| folder.join(name).display().to_string();
    let web = demo.folder().join("web");
    let config = format!(
        "global(defaultNetstreamDriver=\"gtls\" defaultNetstreamDriverCAFile=\"{}\"\n\
         defaultNetstreamDriverCertFile=\"{}\" defaultNetstreamDriverKeyFile=\"{}\")\n\
         module(load=\"imtcp\" streamDriver.name=\"gtls\" streamDriver.mode=\"1\" streamDriver.authMode=\"anon\")\n\
         input(type=\"imtcp\" address=\"127.0.0.1\" port=\"{port}\")\n\
         template(name=\"all\" type=\"string\" string=\"%app-name%|%procid%|%structured-data%|%msg%\\n\")\n\
         *.* action(type=\"omfile\" file=\"{}\" template=\"all\")\n",
        demo.cluster.ca_file.display(),
        web.join("front.pem").display(),
        web.join("front.key").display(),
        at("events"),
    );
    fs::write(at("rsyslog.conf"), config).expect("a writable folder");
    let mut command = Command::new("/usr/sbin/rsyslogd");
    command.args(["-n", "-i", &at("pid"), "-f", &at("rsyslog.conf")]);
    Program::start(&command, folder, port)
}

#[test]
fn no_event_is_lost_while_rsyslogd_restarts_and_a_node_changes_its_output_without_a_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let demo = Demo::start_with(&["--nodes", "1"]);
    let [port] = free_ports();
    let node = &demo.cluster.nodes[0];
    let known = fs::read_to_string(&node.config).expect("a configuration");
    let other = format!(
        "output = \"syslog\"\nsyslog = \"tls:localhost:{port}\"\nca_file = \"{}\"",
        demo.cluster.ca_file.display()
    );
    let changed = known.replacen("output = \"file\"", &other, 1);
    assert_ne!(known, changed);
    fs::write(&node.config, changed).expect("a writable configuration");
    let url = login_url(&node.url, "http://unknown.example.org/");
    let mut person = demo.person();
    // The collector is not there yet.
    wait::until("events wait for their collector", LIMIT, || {
        person.get(&url);
        (demo.metric(0, "castor_audit_waiting") > 0.5).then_some(())
    });
    let first = demo.metric(0, "castor_audit_waiting");
    let numbers = || {
        let text = fs::read_to_string(folder.path().join("events")).unwrap_or_default();
        let numbers = text.lines().filter_map(|line| {
            let (_, rest) = line.split_once("sequenceId=\"")?;
            rest.split_once('"')?.0.parse::<usize>().ok()
        });
        numbers.collect::<std::collections::BTreeSet<usize>>()
    };
    let mut sent = first as usize;
    for _ in 0..3 {
        let program = collector(folder.path(), &demo, port);
        wait::until("all events arrive", LIMIT, || {
            (numbers().len() >= sent).then_some(())
        });
        for _ in 0..50 {
            assert_eq!(person.get(&url).status, 403);
        }
        // In the middle of their way.
        drop(program);
        sent += 50;
    }
    let _program = collector(folder.path(), &demo, port);
    wait::until("all events arrive", LIMIT, || {
        (numbers().len() >= sent).then_some(())
    });
    let found = numbers();
    assert!(
        (1..=sent).all(|number| found.contains(&number)),
        "{found:?}"
    );
    assert!(demo.metric(0, "castor_audit_dropped_total") < 0.5);
}

/// A separate journal, which journald calls a namespace. It is removed when the test ends.
struct Journal(String);

impl Journal {
    fn folder(&self) -> PathBuf {
        PathBuf::from(format!("/run/systemd/journal.{}", self.0))
    }

    fn events(&self) -> Vec<String> {
        let output = Command::new("journalctl")
            .args([&format!("--namespace={}", self.0), "--output=json", "--all"])
            .arg("SYSLOG_IDENTIFIER=castor")
            .output()
            .expect("journalctl runs");
        let text = String::from_utf8(output.stdout).expect("JSON");
        let entries = text.lines().map(|line| {
            let entry: Value = serde_json::from_str(line).expect("JSON");
            assert_eq!(entry["SYSLOG_FACILITY"], "10", "{entry}");
            entry["MESSAGE"].as_str().expect("a text").to_owned()
        });
        entries.collect()
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(self.folder());
        let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
        for logs in ["/run/log/journal", "/var/log/journal"] {
            let _ = fs::remove_dir_all(format!("{logs}/{}.{}", machine.trim(), self.0));
        }
    }
}

#[test]
fn journald_reads_every_event() {
    let journal = Journal(format!("castor-test-{}", std::process::id()));
    let logs = tempfile::tempdir().expect("a folder");
    let socket = journal.folder().join("dev-log");
    let mut command = Command::new("/lib/systemd/systemd-journald");
    command.arg(&journal.0);
    let _program = Program::start_until(&command, logs.path(), || socket.exists());
    let demo = writing_to(&format!("unix:{}", socket.display()));
    all_arrive(burst(&demo), || journal.events());
}
