//! phpCAS from Debian.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::page::{blocks, filled, printed};
use crate::support::demo::Demo;
use crate::support::program::{Program, client_file, free_ports};
use crate::support::visitor::CookieClient;

/// Starts a page that uses `version` of the protocol and accepts tickets from `proxy`. Returns its URL.
pub(crate) fn page(demo: &Demo, version: &str, proxy: &str, folder: &Path) -> (Program, String) {
    let [port] = free_ports();
    let address = format!("127.0.0.1:{port}");
    let script = folder.join("page.php");
    let text = script_with_settings(demo, version, proxy, &format!("http://{address}"));
    fs::write(&script, text).expect("a script");
    let sessions = format!("session.save_path={}", folder.display());
    let mut serve = Command::new("php");
    serve
        .args(["-d", &sessions, "-d", "include_path=/usr/share/php"])
        .args(["-S", &address])
        .arg(script);
    let program = Program::start(&serve, folder, port);
    (program, format!("http://{address}/"))
}

fn script_with_settings(demo: &Demo, version: &str, proxy: &str, origin: &str) -> String {
    let [settings] = blocks("phpCAS", "php");
    let front = demo.cluster.front.strip_prefix("https://");
    let front = front.and_then(|front| front.strip_suffix("/cas"));
    let (host, port) = front
        .and_then(|front| front.split_once(':'))
        .expect("host and port of the front");
    let server = format!("'{host}', {port}");
    let version = match version {
        "2.0" => "CAS_VERSION_2_0",
        "3.0" => "CAS_VERSION_3_0",
        _ => "SAML_VERSION_1_1",
    };
    let names = [
        ("'sso.example.org', 443", server.as_str()),
        ("CAS_VERSION_3_0", version),
        ("['10.0.2.1', '10.0.2.2', '10.0.2.3']", "['127.0.0.1']"),
        ("https://wiki.example.org", origin),
    ];
    assert!(names.iter().all(|(name, _)| settings.contains(name)));
    printed("phpCAS", version);
    let settings = filled(settings, demo, &names);
    let sign_in = settings.find("phpCAS::forceAuthentication();");
    let (settings, sign_in) = settings.split_at(sign_in.expect("the page signs in"));
    let proxies = match proxy {
        "" => String::new(),
        proxy => {
            let allow =
                "phpCAS::allowProxyChain(new CAS_ProxyChain(['https://portal.example.org/pgt']));";
            printed("phpCAS", allow).replace("https://portal.example.org/pgt", proxy)
        }
    };
    let script = fs::read_to_string(client_file("phpcas.php")).expect("the script");
    script
        .replace("@SETTINGS@", settings)
        .replace("@PROXIES@", &proxies)
        .replace(
            "@GUESTS@",
            printed("phpCAS", "$known = phpCAS::checkAuthentication();"),
        )
        .replace("@SIGN_IN@", sign_in)
}

#[test]
fn phpcas_signs_in_with_attributes_and_hears_of_the_logout() {
    let demo = Demo::start();
    let mut visitor = CookieClient::new(&demo);
    let mut pages = Vec::new();
    for version in ["2.0", "3.0", "S1"] {
        let folder = tempfile::tempdir().expect("a folder");
        let (program, home) = page(&demo, version, "", folder.path());
        let told = visitor.read(&home);
        assert_eq!(told["user"], json!(demo.cluster.username), "{version}");
        let attributes = &told["attributes"];
        assert_eq!(attributes["mail"], "casuser@example.org", "{version}");
        assert_eq!(attributes["memberOf"], json!(["library", "demo"]));
        assert_eq!(visitor.get(&home).status, 200, "{version}");
        pages.push((program, home, folder));
    }
    assert_eq!(visitor.typed, 1, "single sign-on");
    visitor.sign_out();
    for (_, home, _) in &pages {
        visitor.until_forgotten(home);
    }
}

#[test]
fn phpcas_knows_guests_and_people_by_gateway() {
    let demo = Demo::start();
    let folder = tempfile::tempdir().expect("a folder");
    let (_program, home) = page(&demo, "3.0", "", folder.path());
    let guests = format!("{home}guests");
    let mut guest = CookieClient::new(&demo);
    assert_eq!(guest.read(&guests)["user"], json!(null));
    assert_eq!(guest.typed, 0, "nobody is asked");
    let mut person = CookieClient::new(&demo);
    person.sign_in();
    let told = person.read(&guests);
    assert_eq!(told["user"], json!(demo.cluster.username));
    assert_eq!(person.typed, 1);
}
