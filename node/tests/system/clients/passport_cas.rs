//! passport-cas (npm) in an Express application.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::page::{blocks, filled};
use crate::support::demo::Demo;
use crate::support::program::{Program, free_ports, installed};
use crate::support::visitor::CookieClient;

#[test]
fn passport_cas_signs_in_with_attributes() {
    let demo = Demo::start();
    let folder = tempfile::tempdir().expect("a folder");
    let [port] = free_ports();
    let origin = format!("http://127.0.0.1:{port}");
    let [application] = blocks("passport-cas", "js");
    let application = filled(application, &demo, &[("https://wiki.example.org", &origin)]);
    let file = folder.path().join("wiki.js");
    fs::write(&file, application).expect("a script");
    let mut serve = Command::new("node");
    serve
        .arg(file)
        .env("NODE_PATH", installed("system-node/node_modules"))
        .env("NODE_EXTRA_CA_CERTS", &demo.cluster.ca_file)
        .env("PORT", port.to_string());
    let _application = Program::start(&serve, folder.path(), port);

    let mut visitor = CookieClient::new(&demo);
    visitor.sign_in();
    let told = visitor.read(&format!("{origin}/"));
    assert_eq!(told["user"], json!(demo.cluster.username));
    assert_eq!(told["attributes"]["memberof"], json!(["library", "demo"]));
    assert_eq!(visitor.typed, 1, "single sign-on");
}
