//! Tests http-cas-client (npm) as a service, as a proxy, and as the back end that the proxy calls.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use serde_json::json;

use super::PROXY_DEFINITION;
use super::manual::{fill_placeholders, manual_blocks};
use crate::support::demo::DemoCluster;
use crate::support::program::{ExternalProcess, client_file, free_ports, installed_path};
use crate::support::visitor::Visitor;

/// Combines both examples from the manual with the test's own code.
fn script_with_settings(demo: &DemoCluster, port: &str, portal: &str, callback: &str) -> String {
    let [application, proxy] = manual_blocks("http-cas-client", "js");
    let added = fs::read_to_string(client_file("http_cas_client.js")).expect("the script");
    let replacements = [
        (
            "https://wiki.example.org",
            format!("http://127.0.0.1:{port}"),
        ),
        (
            "https://portal.example.org/pgt",
            format!("https://localhost:{callback}/pgt"),
        ),
        (
            "https://portal.example.org",
            format!("http://127.0.0.1:{portal}"),
        ),
    ];
    let replacements: Vec<_> = replacements
        .iter()
        .map(|(from, to)| (*from, to.as_str()))
        .collect();
    fill_placeholders(
        &[application, proxy, &added].join("\n"),
        demo,
        &replacements,
    )
}

#[test]
fn http_cas_client_supports_login_proxying_and_logout() {
    let definitions = tempfile::tempdir().expect("create a folder");
    fs::write(definitions.path().join("Proxies-78.json"), PROXY_DEFINITION)
        .expect("write the definition");
    let demo = DemoCluster::start_trusting_demo_ca(&[
        "--services",
        definitions.path().to_str().expect("UTF-8"),
    ]);
    let folder = tempfile::tempdir().expect("create a folder");
    let ports: [u16; 4] = free_ports();
    let [port, portal, back_end, callback] = ports.map(|port| port.to_string());
    let script = folder.path().join("clients.js");
    fs::write(
        &script,
        script_with_settings(&demo, &port, &portal, &callback),
    )
    .expect("write the script");
    let web = demo.folder().join("web");
    let mut serve = Command::new("node");
    serve
        .arg(script)
        .env("NODE_PATH", installed_path("system-node/node_modules"))
        .env("NODE_EXTRA_CA_CERTS", &demo.cluster.ca_file)
        .env("PORT", &port)
        .env("APP_PORTAL", &portal)
        .env("APP_BACK_END", back_end)
        .env("APP_CALLBACK", callback)
        .env("APP_CERTIFICATE", web.join("front.pem"))
        .env("APP_KEY", web.join("front.key"));
    let _server = ExternalProcess::start_until(&serve, folder.path(), || {
        let mut addresses = ports.iter().map(|port| ("127.0.0.1", *port));
        addresses.all(|address| TcpStream::connect(address).is_ok())
    });
    let home = format!("http://127.0.0.1:{port}/home");

    let mut visitor = Visitor::new(&demo);
    let profile = visitor.visit_json(&home);
    assert_eq!(profile["user"], json!(demo.cluster.username));
    assert_eq!(profile["attributes"]["mail"], "casuser@example.org");
    let groups = json!(["library", "demo"]);
    assert_eq!(profile["attributes"]["memberOf"], groups);

    // The portal calls the back end on behalf of the user.
    let profile = visitor.visit_json(&format!("http://127.0.0.1:{portal}/"));
    assert_eq!(profile["user"], json!(demo.cluster.username));
    assert_eq!(profile["attributes"]["memberOf"], groups);
    assert_eq!(visitor.password_prompts, 1);

    visitor.log_out();
    visitor.wait_for_logout(&home);
    visitor.log_in();
    visitor.visit_json(&home);
    assert_eq!(visitor.password_prompts, 2, "single sign-on");
}
