//! Tests phpCAS from Debian.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::manual::{assert_documented, fill_placeholders, manual_blocks};
use crate::support::demo::DemoCluster;
use crate::support::program::{ExternalProcess, client_file, free_ports};
use crate::support::visitor::Visitor;

/// Starts a page that uses `version` of the protocol and accepts tickets from `proxy`. Returns its URL.
pub(crate) fn start_page(
    demo: &DemoCluster,
    version: &str,
    proxy: &str,
    folder: &Path,
) -> (ExternalProcess, String) {
    let [port] = free_ports();
    let address = format!("127.0.0.1:{port}");
    let script = folder.join("page.php");
    let text = script_with_settings(demo, version, proxy, &format!("http://{address}"));
    fs::write(&script, text).expect("write the script");
    let sessions = format!("session.save_path={}", folder.display());
    let mut serve = Command::new("php");
    serve
        .args(["-d", &sessions, "-d", "include_path=/usr/share/php"])
        .args(["-S", &address])
        .arg(script);
    let process = ExternalProcess::start(&serve, folder, port);
    (process, format!("http://{address}/"))
}

fn script_with_settings(demo: &DemoCluster, version: &str, proxy: &str, origin: &str) -> String {
    let [settings] = manual_blocks("phpCAS", "php");
    let front = demo.cluster.front.strip_prefix("https://");
    let front = front.and_then(|front| front.strip_suffix("/cas"));
    let (host, port) = front
        .and_then(|front| front.split_once(':'))
        .expect("host and port of the proxy");
    let server = format!("'{host}', {port}");
    let version = match version {
        "2.0" => "CAS_VERSION_2_0",
        "3.0" => "CAS_VERSION_3_0",
        _ => "SAML_VERSION_1_1",
    };
    let replacements = [
        ("'sso.example.org', 443", server.as_str()),
        ("CAS_VERSION_3_0", version),
        ("['10.0.2.1', '10.0.2.2', '10.0.2.3']", "['127.0.0.1']"),
        ("https://wiki.example.org", origin),
    ];
    assert!(replacements.iter().all(|(name, _)| settings.contains(name)));
    assert_documented("phpCAS", version);
    let settings = fill_placeholders(settings, demo, &replacements);
    let login = settings.find("phpCAS::forceAuthentication();");
    let (settings, login) =
        settings.split_at(login.expect("the example calls forceAuthentication"));
    let proxies = match proxy {
        "" => String::new(),
        proxy => {
            let allow =
                "phpCAS::allowProxyChain(new CAS_ProxyChain(['https://portal.example.org/pgt']));";
            assert_documented("phpCAS", allow).replace("https://portal.example.org/pgt", proxy)
        }
    };
    let script = fs::read_to_string(client_file("phpcas.php")).expect("the script");
    script
        .replace("@SETTINGS@", settings)
        .replace("@PROXIES@", &proxies)
        .replace(
            "@GUESTS@",
            assert_documented("phpCAS", "$known = phpCAS::checkAuthentication();"),
        )
        .replace("@SIGN_IN@", login)
}

#[test]
fn phpcas_supports_login_attributes_and_logout() {
    let demo = DemoCluster::start();
    let mut visitor = Visitor::new(&demo);
    let mut pages = Vec::new();
    for version in ["2.0", "3.0", "S1"] {
        let folder = tempfile::tempdir().expect("create a folder");
        let (process, home) = start_page(&demo, version, "", folder.path());
        let profile = visitor.visit_json(&home);
        assert_eq!(profile["user"], json!(demo.cluster.username), "{version}");
        let attributes = &profile["attributes"];
        assert_eq!(attributes["mail"], "casuser@example.org", "{version}");
        assert_eq!(attributes["memberOf"], json!(["library", "demo"]));
        assert_eq!(visitor.get(&home).status, 200, "{version}");
        pages.push((process, home, folder));
    }
    assert_eq!(visitor.password_prompts, 1, "single sign-on");
    visitor.log_out();
    for (_, home, _) in &pages {
        visitor.wait_for_logout(home);
    }
}

#[test]
fn phpcas_supports_gateway() {
    let demo = DemoCluster::start();
    let folder = tempfile::tempdir().expect("create a folder");
    let (_process, home) = start_page(&demo, "3.0", "", folder.path());
    let guests = format!("{home}guests");
    let mut guest = Visitor::new(&demo);
    assert_eq!(guest.visit_json(&guests)["user"], json!(null));
    assert_eq!(guest.password_prompts, 0, "no password prompt");
    let mut user = Visitor::new(&demo);
    user.log_in();
    let profile = user.visit_json(&guests);
    assert_eq!(profile["user"], json!(demo.cluster.username));
    assert_eq!(user.password_prompts, 1);
}
