//! Tests Authen::CAS::Client, as Debian ships it, in a Mojolicious application.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::manual::{fill_placeholders, manual_blocks};
use crate::support::demo::DemoCluster;
use crate::support::program::{ExternalProcess, free_ports};
use crate::support::visitor::Visitor;

#[test]
fn authen_cas_client_supports_login_attributes_and_logout() {
    let demo = DemoCluster::start();
    let folder = tempfile::tempdir().expect("create a folder");
    let [port] = free_ports();
    let origin = format!("http://127.0.0.1:{port}");
    let [source] = manual_blocks("Authen::CAS::Client", "perl");
    let source = fill_placeholders(source, &demo, &[("https://wiki.example.org", &origin)]);
    let file = folder.path().join("wiki.pl");
    fs::write(&file, source).expect("write the script");
    let mut serve = Command::new("perl");
    serve
        .arg(file)
        .args(["daemon", "-l", &origin])
        .env("PERL_LWP_SSL_CA_FILE", &demo.cluster.ca_file);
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
