//! python-cas (PyPI): in a Flask application, and with every protocol that it supports.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::page::{blocks, filled};
use crate::support::demo::Demo;
use crate::support::program::{Program, bounded, client_file, free_ports, installed};
use crate::support::visitor::CookieClient;

#[test]
fn flask_with_python_cas_signs_in_and_hears_of_the_logout() {
    let demo = Demo::start();
    let folder = tempfile::tempdir().expect("a folder");
    let [port] = free_ports();
    let origin = format!("http://127.0.0.1:{port}");
    let [application] = blocks("python-cas", "python");
    let application = filled(application, &demo, &[("https://wiki.example.org", &origin)]);
    let file = folder.path().join("wiki.py");
    fs::write(&file, application).expect("a script");
    let mut serve = Command::new(installed("system-venv/bin/python"));
    serve.args(["-m", "flask", "--app"]).arg(file);
    serve.args(["run", "--port", &port.to_string()]);
    let _application = Program::start(&serve, folder.path(), port);

    let home = format!("{origin}/");
    let mut visitor = CookieClient::new(&demo);
    visitor.sign_in();
    let told = visitor.read(&home);
    assert_eq!(told["user"], json!(demo.cluster.username));
    assert_eq!(told["attributes"]["memberOf"], json!(["library", "demo"]));
    assert_eq!(visitor.typed, 1, "single sign-on");
    visitor.sign_out();
    visitor.until_forgotten(&home);
}

#[test]
fn python_cas_signs_in_and_validates_through_the_front() {
    let demo = Demo::start();
    let output = bounded(&installed("system-venv/bin/python"))
        .arg(client_file("python_cas.py"))
        .arg(demo.folder().join("cluster.json"))
        .output()
        .expect("python runs");
    let said = String::from_utf8_lossy(&output.stdout);
    let complained = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}{complained}");
    for promise in [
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
            said.contains(&format!("ok: {promise}")),
            "{promise}\n{said}"
        );
    }
}
