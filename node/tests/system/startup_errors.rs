//! Tests errors that prevent startup. Each prints one line with the file, the setting and a remedy,
//! and sets an exit code.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Output;

use crate::support::demo::{DemoCluster, FAKETIME, castor};

/// Writes a modified copy of the first node's configuration. It is in the same folder, so that
/// relative paths still work.
fn write_modified_config(demo: &DemoCluster, change: impl Fn(&str) -> String) -> PathBuf {
    let original = &demo.cluster.nodes[0].config;
    let text = fs::read_to_string(original).expect("the node's configuration");
    let modified = change(&text);
    assert_ne!(text, modified, "the configuration was not modified");
    let path = original.with_file_name("changed.toml");
    fs::write(&path, modified).expect("write a file");
    path
}

fn serve(config: &Path) -> Output {
    castor()
        .args(["serve", "--config"])
        .arg(config)
        .output()
        .expect("castor runs")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The line number of the first line that contains `text`.
fn line_of(path: &Path, text: &str) -> usize {
    let content = fs::read_to_string(path).expect("the changed configuration");
    1 + content
        .lines()
        .position(|l| l.contains(text))
        .expect("the changed line")
}

#[test]
fn invalid_configuration_is_refused_before_binding() {
    let mut demo = DemoCluster::start();
    demo.interrupt();

    let unknown = write_modified_config(&demo, |text| {
        text.replacen("[http]", "[http]\nlisten_on = \"x\"", 1)
    });
    let output = serve(&unknown);
    let line = line_of(&unknown, "listen_on");
    assert_eq!(output.status.code(), Some(2), "{}", stderr(&output));
    let message = stderr(&output);
    let location = format!("changed.toml:{line}");
    assert!(message.contains(&location), "no {location} in {message}");
    assert!(
        message.contains("listen_on") && message.contains("http.listen"),
        "{message}"
    );
    let check = castor()
        .args(["config", "check", "--config"])
        .arg(&unknown)
        .output();
    assert_eq!(check.expect("castor runs").status.code(), Some(2));

    let plain = castor()
        .args(["serve", "--config"])
        .arg(&demo.cluster.nodes[0].config)
        .args(["--set", "http.listen=0.0.0.0:0"])
        .output()
        .expect("castor runs");
    assert_eq!(plain.status.code(), Some(2), "{}", stderr(&plain));
    assert!(
        stderr(&plain).contains("http.tls.certificate"),
        "{}",
        stderr(&plain)
    );

    let missing = castor()
        .args(["serve", "--config"])
        .arg(&demo.cluster.nodes[0].config)
        .args(["--set", "cluster.key=/nonexistent/node.key"])
        .output()
        .expect("castor runs");
    // The error may be temporary, because a mount can provide the file later.
    assert_eq!(missing.status.code(), Some(1), "{}", stderr(&missing));
    assert!(
        stderr(&missing).contains("/nonexistent/node.key"),
        "{}",
        stderr(&missing)
    );

    // A machine without a battery-backed clock has such a date until it has synchronized.
    let early = castor()
        .args(["serve", "--config"])
        .arg(&demo.cluster.nodes[0].config)
        .envs([
            ("LD_PRELOAD", FAKETIME),
            ("FAKETIME", "2001-01-01 00:00:00"),
        ])
        .output()
        .expect("castor runs");
    assert_eq!(early.status.code(), Some(1), "{}", stderr(&early));
    assert!(
        stderr(&early).contains("not valid for another"),
        "{}",
        stderr(&early)
    );
}

#[test]
fn port_in_use_is_reported() {
    let mut demo = DemoCluster::start();
    demo.interrupt();
    let occupied = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = occupied.local_addr().expect("a local address");
    let output = castor()
        .args(["serve", "--config"])
        .arg(&demo.cluster.nodes[0].config)
        .args(["--set", &format!("http.listen={address}")])
        .output()
        .expect("castor runs");
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert!(
        stderr(&output).contains(&address.to_string()),
        "{}",
        stderr(&output)
    );
}

#[test]
fn usage_error_exits_with_two() {
    let output = castor()
        .arg("no-such-command")
        .output()
        .expect("castor runs");
    assert_eq!(output.status.code(), Some(2), "{}", stderr(&output));
}
