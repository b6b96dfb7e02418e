//! Tests python-cas (PyPI) in a Flask application, and with every protocol that it supports.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::manual::{fill_placeholders, manual_blocks};
use crate::support::demo::DemoCluster;
use crate::support::program::{
    ExternalProcess, client_file, command_with_timeout, free_ports, installed_path,
};
use crate::support::visitor::Visitor;

#[test]
fn flask_with_python_cas_supports_login_and_logout() {
    let demo = DemoCluster::start();
    let folder = tempfile::tempdir().expect("create a folder");
    let [port] = free_ports();
    let origin = format!("http://127.0.0.1:{port}");
    let [source] = manual_blocks("python-cas", "python");
    let source = fill_placeholders(source, &demo, &[("https://wiki.example.org", &origin)]);
    let file = folder.path().join("wiki.py");
    fs::write(&file, source).expect("write the script");
    let mut serve = Command::new(installed_path("system-venv/bin/python"));
    serve.args(["-m", "flask", "--app"]).arg(file);
    serve.args(["run", "--port", &port.to_string()]);
    let _server = ExternalProcess::start(&serve, folder.path(), port);

    let home = format!("{origin}/");
    let mut visitor = Visitor::new(&demo);
    visitor.log_in();
    let profile = visitor.visit_json(&home);
    assert_eq!(profile["user"], json!(demo.cluster.username));
    assert_eq!(
        profile["attributes"]["memberOf"],
        json!(["library", "demo"])
    );
    assert_eq!(visitor.password_prompts, 1, "single sign-on");
    visitor.log_out();
    visitor.wait_for_logout(&home);
}

#[test]
fn python_cas_validates_with_every_protocol() {
    let demo = DemoCluster::start();
    let output = command_with_timeout(&installed_path("system-venv/bin/python"))
        .arg(client_file("python_cas.py"))
        .arg(demo.folder().join("cluster.json"))
        .output()
        .expect("python runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");
    for check in [
        "CAS 1",
        "CAS 2",
        "CAS 3",
        "SAML 1.1",
        "attributes",
        "second application",
        "used ticket",
        "logout request",
        "signed out",
    ] {
        assert!(
            stdout.contains(&format!("ok: {check}")),
            "{check}\n{stdout}"
        );
    }
}
