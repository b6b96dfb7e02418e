//! http-cas-client (npm), as an application, as a proxy, and as an application that the proxy calls.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use serde_json::json;

use super::PROXIES;
use super::page::{blocks, filled};
use crate::support::demo::Demo;
use crate::support::program::{Program, client_file, free_ports, installed};
use crate::support::visitor::CookieClient;

/// Both applications of the manual, with the additions of the test.
fn script_with_settings(demo: &Demo, port: &str, portal: &str, callback: &str) -> String {
    let [application, proxy] = blocks("http-cas-client", "js");
    let added = fs::read_to_string(client_file("http_cas_client.js")).expect("the script");
    let names = [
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
    let names: Vec<_> = names
        .iter()
        .map(|(from, to)| (*from, to.as_str()))
        .collect();
    filled(&[application, proxy, &added].join("\n"), demo, &names)
}

#[test]
fn http_cas_client_signs_in_proxies_and_hears_of_the_logout() {
    let definitions = tempfile::tempdir().expect("a folder");
    fs::write(definitions.path().join("Proxies-78.json"), PROXIES).expect("a definition");
    let demo =
        Demo::start_trusting_itself(&["--services", definitions.path().to_str().expect("UTF-8")]);
    let folder = tempfile::tempdir().expect("a folder");
    let ports: [u16; 4] = free_ports();
    let [port, portal, back_end, callback] = ports.map(|port| port.to_string());
    let script = folder.path().join("clients.js");
    fs::write(
        &script,
        script_with_settings(&demo, &port, &portal, &callback),
    )
    .expect("a script");
    let web = demo.folder().join("web");
    let mut serve = Command::new("node");
    serve
        .arg(script)
        .env("NODE_PATH", installed("system-node/node_modules"))
        .env("NODE_EXTRA_CA_CERTS", &demo.cluster.ca_file)
        .env("PORT", &port)
        .env("APP_PORTAL", &portal)
        .env("APP_BACK_END", back_end)
        .env("APP_CALLBACK", callback)
        .env("APP_CERTIFICATE", web.join("front.pem"))
        .env("APP_KEY", web.join("front.key"));
    let _server = Program::start_until(&serve, folder.path(), || {
        let mut addresses = ports.iter().map(|port| ("127.0.0.1", *port));
        addresses.all(|address| TcpStream::connect(address).is_ok())
    });
    let home = format!("http://127.0.0.1:{port}/home");

    let mut visitor = CookieClient::new(&demo);
    let told = visitor.read(&home);
    assert_eq!(told["user"], json!(demo.cluster.username));
    assert_eq!(told["attributes"]["mail"], "casuser@example.org");
    let groups = json!(["library", "demo"]);
    assert_eq!(told["attributes"]["memberOf"], groups);

    // The portal calls another application on behalf of the person.
    let told = visitor.read(&format!("http://127.0.0.1:{portal}/"));
    assert_eq!(told["user"], json!(demo.cluster.username));
    assert_eq!(told["attributes"]["memberOf"], groups);
    assert_eq!(visitor.typed, 1);

    visitor.sign_out();
    visitor.until_forgotten(&home);
    visitor.sign_in();
    visitor.read(&home);
    assert_eq!(visitor.typed, 2, "single sign-on");
}
