//! Tests passport-cas (npm) in an Express application.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::manual::{fill_placeholders, manual_blocks};
use crate::support::demo::DemoCluster;
use crate::support::program::{ExternalProcess, free_ports, installed_path};
use crate::support::visitor::Visitor;

#[test]
fn passport_cas_supports_login_and_attributes() {
    let demo = DemoCluster::start();
    let folder = tempfile::tempdir().expect("create a folder");
    let [port] = free_ports();
    let origin = format!("http://127.0.0.1:{port}");
    let [source] = manual_blocks("passport-cas", "js");
    let source = fill_placeholders(source, &demo, &[("https://wiki.example.org", &origin)]);
    let file = folder.path().join("wiki.js");
    fs::write(&file, source).expect("write the script");
    let mut serve = Command::new("node");
    serve
        .arg(file)
        .env("NODE_PATH", installed_path("system-node/node_modules"))
        .env("NODE_EXTRA_CA_CERTS", &demo.cluster.ca_file)
        .env("PORT", port.to_string());
    let _server = ExternalProcess::start(&serve, folder.path(), port);

    let mut visitor = Visitor::new(&demo);
    visitor.log_in();
    let profile = visitor.visit_json(&format!("{origin}/"));
    assert_eq!(profile["user"], json!(demo.cluster.username));
    assert_eq!(
        profile["attributes"]["memberof"],
        json!(["library", "demo"])
    );
    assert_eq!(visitor.password_prompts, 1, "single sign-on");
}
