//! Authen::CAS::Client, as Debian ships it, in a Mojolicious application.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::page::{blocks, filled};
use crate::support::demo::Demo;
use crate::support::program::{Program, free_ports};
use crate::support::visitor::CookieClient;

#[test]
fn authen_cas_client_signs_in_with_attributes_and_hears_of_the_logout() {
    let demo = Demo::start();
    let folder = tempfile::tempdir().expect("a folder");
    let [port] = free_ports();
    let origin = format!("http://127.0.0.1:{port}");
    let [application] = blocks("Authen::CAS::Client", "perl");
    let application = filled(application, &demo, &[("https://wiki.example.org", &origin)]);
    let file = folder.path().join("wiki.pl");
    fs::write(&file, application).expect("a script");
    let mut serve = Command::new("perl");
    serve
        .arg(file)
        .args(["daemon", "-l", &origin])
        .env("PERL_LWP_SSL_CA_FILE", &demo.cluster.ca_file);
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
