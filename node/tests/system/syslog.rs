//! Tests sending the audit log to rsyslogd and systemd-journald.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::support::client::login_url;
use crate::support::demo::DemoCluster;
use crate::support::program::{ExternalProcess, free_ports};
use crate::support::wait;

const TIMEOUT: Duration = Duration::from_secs(20);
/// The number of refused requests. Their event name is longer than syslog allows for a message id.
const REQUESTS: usize = 400;
const THREADS: usize = 4;

/// Starts a node that sends its audit log to `target`.
fn start_with_syslog(target: &str) -> DemoCluster {
    let target = format!("audit.syslog={target}");
    DemoCluster::start_with(&[
        "--nodes",
        "1",
        "--set",
        "audit.output=syslog",
        "--set",
        &target,
    ])
}

/// Causes many events at once, and returns their expected number.
fn generate_events(demo: &DemoCluster) -> usize {
    let url = login_url(&demo.cluster.nodes[0].url, "http://unknown.example.org/");
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                let mut user = demo.client();
                (0..REQUESTS / THREADS).for_each(|_| assert_eq!(user.get(&url).status, 403));
            });
        }
    });
    assert!(demo.metric(0, "castor_audit_dropped_total") < 0.5);
    REQUESTS
}

/// Waits until `read` returns this many refusals, and checks that each event is complete.
fn wait_for_events(count: usize, read: impl Fn() -> Vec<String>) {
    let is_refusal = |json: &String| {
        let event: Value = serde_json::from_str(json).unwrap_or_else(|e| panic!("{e}: {json:?}"));
        event["action"] == "SERVICE_ACCESS_ENFORCEMENT_TRIGGERED"
    };
    let received = wait::poll(TIMEOUT, || {
        (read().iter().filter(|json| is_refusal(json)).count() == count).then_some(())
    });
    assert!(received.is_some(), "{} of {count} events", read().len());
}

/// Returns the JSON of each message, after checking the program name and process id that rsyslogd
/// parsed.
fn read_events(file: &Path) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let complete = text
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
    complete.map(read).collect()
}

#[test]
fn rsyslogd_receives_every_event_by_socket_and_udp() {
    let folder = tempfile::tempdir().expect("create a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let [port, udp] = free_ports();
    let config = format!(
        "module(load=\"imuxsock\" SysSock.Use=\"off\")\nmodule(load=\"imudp\")\nmodule(load=\"imtcp\")\n\
         input(type=\"imuxsock\" Socket=\"{}\")\n\
         input(type=\"imudp\" address=\"127.0.0.1\" port=\"{udp}\")\n\
         input(type=\"imtcp\" address=\"127.0.0.1\" port=\"{port}\")\n\
         template(name=\"all\" type=\"string\" string=\"%app-name%|%procid%|%msg%\\n\")\n\
         *.* action(type=\"omfile\" file=\"{}\" template=\"all\")\n",
        path("log"),
        path("events"),
    );
    fs::write(path("rsyslog.conf"), config).expect("write a file");
    let mut command = Command::new("/usr/sbin/rsyslogd");
    command.args(["-n", "-i", &path("pid"), "-f", &path("rsyslog.conf")]);
    let _process = ExternalProcess::start(&command, folder.path(), port);
    let events = PathBuf::from(path("events"));
    let demo = start_with_syslog(&format!("unix:{}", path("log")));
    wait_for_events(generate_events(&demo), || read_events(&events));
    drop(demo);
    fs::write(&events, "").expect("a writable file");
    let demo = start_with_syslog(&format!("udp:127.0.0.1:{udp}"));
    let url = login_url(&demo.cluster.nodes[0].url, "http://unknown.example.org/");
    demo.client().get(&url);
    wait_for_events(1, || read_events(&events));
}

/// Starts rsyslogd with a TLS listener on `port`.
fn start_tls_collector(folder: &Path, demo: &DemoCluster, port: u16) -> ExternalProcess {
    let path = |name: &str| folder.join(name).display().to_string();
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
        path("events"),
    );
    fs::write(path("rsyslog.conf"), config).expect("write a file");
    let mut command = Command::new("/usr/sbin/rsyslogd");
    command.args(["-n", "-i", &path("pid"), "-f", &path("rsyslog.conf")]);
    ExternalProcess::start(&command, folder, port)
}

#[test]
fn no_event_is_lost_across_output_reload_and_rsyslogd_restarts() {
    let folder = tempfile::tempdir().expect("create a folder");
    let demo = DemoCluster::start_with(&["--nodes", "1"]);
    let [port] = free_ports();
    let node = &demo.cluster.nodes[0];
    let original = fs::read_to_string(&node.config).expect("a configuration");
    let syslog_output = format!(
        "output = \"syslog\"\nsyslog = \"tls:localhost:{port}\"\nca_file = \"{}\"",
        demo.cluster.ca_file.display()
    );
    let changed = original.replacen("output = \"file\"", &syslog_output, 1);
    assert_ne!(original, changed);
    fs::write(&node.config, changed).expect("a writable configuration");
    let url = login_url(&node.url, "http://unknown.example.org/");
    let mut user = demo.client();
    // The collector is not running yet.
    wait::until("events are queued", TIMEOUT, || {
        user.get(&url);
        (demo.metric(0, "castor_audit_waiting") > 0.5).then_some(())
    });
    let queued = demo.metric(0, "castor_audit_waiting");
    let sequence_ids = || {
        let text = fs::read_to_string(folder.path().join("events")).unwrap_or_default();
        let sequence_ids = text.lines().filter_map(|line| {
            let (_, rest) = line.split_once("sequenceId=\"")?;
            rest.split_once('"')?.0.parse::<usize>().ok()
        });
        sequence_ids.collect::<std::collections::BTreeSet<usize>>()
    };
    let mut sent = queued as usize;
    for _ in 0..3 {
        let process = start_tls_collector(folder.path(), &demo, port);
        wait::until("all events arrive", TIMEOUT, || {
            (sequence_ids().len() >= sent).then_some(())
        });
        for _ in 0..50 {
            assert_eq!(user.get(&url).status, 403);
        }
        // Stop the collector while events are in flight.
        drop(process);
        sent += 50;
    }
    let _process = start_tls_collector(folder.path(), &demo, port);
    wait::until("all events arrive", TIMEOUT, || {
        (sequence_ids().len() >= sent).then_some(())
    });
    let received = sequence_ids();
    assert!(
        (1..=sent).all(|number| received.contains(&number)),
        "{received:?}"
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
            entry["MESSAGE"].as_str().expect("a string").to_owned()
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
    let logs = tempfile::tempdir().expect("create a folder");
    let socket = journal.folder().join("dev-log");
    let mut command = Command::new("/lib/systemd/systemd-journald");
    command.arg(&journal.0);
    let _process = ExternalProcess::start_until(&command, logs.path(), || socket.exists());
    let demo = start_with_syslog(&format!("unix:{}", socket.display()));
    wait_for_events(generate_events(&demo), || journal.events());
}
