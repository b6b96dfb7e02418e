//! Tests the Java CAS client and pac4j (Maven) in Tomcat, and Spring Security in Spring Boot, in
//! one process.
//!
//! Each web application has its own copy of the Java CAS client, as in a real deployment, and
//! Spring Boot has another one.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::PROXY_DEFINITION;
use super::manual::{assert_documented, fill_placeholders, manual_blocks, write_definition};
use crate::support::demo::DemoCluster;
use crate::support::program::{ExternalProcess, client_file, free_ports, installed_path};
use crate::support::visitor::Visitor;

/// The filter in the manual's settings that depends on the protocol.
const VALIDATION_FILTER: &str = "Cas30ProxyReceivingTicketValidationFilter";

const VALIDATION_FILTER_END: &str = "Cas30ProxyReceivingTicketValidationFilter</filter-class>";

/// The example application of the manual.
const WIKI: &str = "https://wiki.example.org";

/// Compiles the code of the manual for Spring and pac4j, together with the pages of the test.
fn compile(folder: &Path, demo: &DemoCluster, spring: &str, pac4j: &str) {
    let sources = [
        ("Spring Security", "SecurityConfig.java", spring),
        ("pac4j", "CasSettings.java", pac4j),
    ];
    let sources = sources.map(|(client, name, application)| {
        let [source] = manual_blocks(client, "java");
        let file = folder.join(name);
        fs::write(
            &file,
            fill_placeholders(source, demo, &[(WIKI, application)]),
        )
        .expect("a source file");
        file
    });
    let pages = ["Clients.java", "Home.java", "Portal.java", "Profile.java"];
    let compiled = Command::new("javac")
        .args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp"])
        .arg(installed_path("system-java").join("*"))
        .arg("-d")
        .arg(folder.join("classes"))
        .args(sources)
        .args(pages.map(|name| client_file("java").join(name)))
        .output()
        .expect("javac runs");
    let stderr = String::from_utf8_lossy(&compiled.stderr);
    assert!(compiled.status.success(), "{stderr}");
}

/// Deploys a web application with these settings and this page.
fn deploy(folder: &Path, name: &str, config: &str, page: &str) {
    let web_inf = folder.join("apps").join(name).join("WEB-INF");
    let (classes, libraries) = (web_inf.join("classes"), web_inf.join("lib"));
    fs::create_dir_all(&classes).expect("create a folder");
    fs::create_dir_all(&libraries).expect("create a folder");
    fs::write(web_inf.join("web.xml"), config).expect("web.xml");
    fs::copy(folder.join("classes").join(page), classes.join(page)).expect("a class");
    for file in fs::read_dir(installed_path("system-java")).expect("the libraries") {
        let file = file.expect("a library");
        let name = file.file_name();
        if name.to_string_lossy().starts_with("cas-client-") {
            fs::copy(file.path(), libraries.join(name)).expect("a library");
        }
    }
}

/// Renames the session cookie, because one browser visits all applications.
fn with_cookie(config: &str, name: &str) -> String {
    let cookie = format!(
        "<session-config><cookie-config><name>{name}</name></cookie-config></session-config>\n"
    );
    config.replace("</web-app>", &format!("{cookie}</web-app>"))
}

fn parameter(element: &str, name: &str, value: &str) -> String {
    format!(
        "<{element}><param-name>{name}</param-name><param-value>{value}</param-value></{element}>\n"
    )
}

/// Returns the folder name and `web.xml` for each variant in the manual's table.
fn variants(config: &str, callback: &str) -> Vec<(&'static str, String)> {
    let context = |name, value| {
        assert_documented("Java CAS client", name);
        let added = parameter("context-param", name, value) + "<listener>";
        ("<listener>", added)
    };
    let filter = |class| {
        (
            VALIDATION_FILTER,
            assert_documented("Java CAS client", class).to_owned(),
        )
    };
    let in_filter = |name, value| {
        assert_documented("Java CAS client", name);
        let added = parameter("init-param", name, value);
        (
            VALIDATION_FILTER_END,
            VALIDATION_FILTER_END.to_owned() + &added,
        )
    };
    let mapping = |name| {
        format!(
            "<filter-mapping><filter-name>{name}</filter-name><url-pattern>/*</url-pattern></filter-mapping>"
        )
    };
    let (login, validation) = (mapping("cas-login"), mapping("cas-validation"));
    let moved = format!("{validation}\n  {login}");
    let authentication = "Saml11AuthenticationFilter</filter-class>".to_owned();
    let changes = [
        ("guests", vec![context("gateway", "true")]),
        ("cas10", vec![filter("Cas10TicketValidationFilter")]),
        (
            "cas20",
            vec![filter("Cas20ProxyReceivingTicketValidationFilter")],
        ),
        (
            "saml",
            vec![
                ("AuthenticationFilter</filter-class>", authentication),
                filter("Saml11TicketValidationFilter"),
                context("artifactParameterName", "SAMLart"),
            ],
        ),
        ("behind", vec![in_filter("acceptAnyProxy", "true")]),
        (
            "portal",
            vec![
                (validation.as_str(), String::new()),
                (login.as_str(), moved),
                in_filter("proxyReceptorUrl", "/pgt"),
                in_filter("proxyCallbackUrl", callback),
            ],
        ),
    ];
    let change = |(name, changes): (&'static str, Vec<(&str, String)>)| {
        let (from, to) = context("encodeServiceUrl", "false");
        let config = config.replacen(from, &to, 1);
        let config = changes.iter().fold(config, |config, (from, to)| {
            assert!(config.contains(from), "{from}:\n{config}");
            config.replacen(from, to, 1)
        });
        (name, with_cookie(&config, &name.to_uppercase()))
    };
    changes.into_iter().map(change).collect()
}

/// Writes the service definition of the manual for Spring, and one for the others, which may proxy.
fn write_definitions(folder: &Path, spring: &str) {
    write_definition(folder, spring);
    let others = PROXY_DEFINITION.replace("/pgt", "/portal/pgt");
    let others = others.replace("\"evaluationOrder\": 0", "\"evaluationOrder\": 20");
    fs::write(folder.join("Proxies-78.json"), others).expect("write the definition");
}

/// Starts all applications in one process, which trusts the demo as the manual describes.
fn start(root: &Path, demo: &DemoCluster, ports: [u16; 3]) -> ExternalProcess {
    let [trust] = manual_blocks("Java CAS client", "sh");
    let store = root.join("sso.p12").display().to_string();
    let ca_file = demo.cluster.ca_file.display().to_string();
    let replacements = [("/etc/ssl/sso.p12", &*store), ("sso-ca.pem", &*ca_file)];
    let classes = root.join("classes").display().to_string();
    let libraries = installed_path("system-java").display().to_string();
    let mut serve = Command::new("bash");
    serve
        .arg("-ec")
        .arg(fill_placeholders(trust, demo, &replacements) + "exec java \"$@\"")
        .args(["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"])
        .arg(format!("{classes}:{libraries}/*"))
        .arg("Clients")
        .arg(root)
        .arg(demo.folder().join("web"))
        .args(ports.map(|port| port.to_string()));
    ExternalProcess::start(&serve, root, ports[2])
}

#[test]
fn java_clients_support_login_attributes_and_logout() {
    let ports: [u16; 3] = free_ports();
    let [tomcat, _, spring] = ports.map(|port| format!("http://127.0.0.1:{port}"));
    let callback = format!("https://localhost:{}/portal/pgt", ports[1]);
    let pac4j = format!("{tomcat}/pac4j");
    let definitions = tempfile::tempdir().expect("create a folder");
    write_definitions(definitions.path(), &spring);
    let services = definitions.path().to_str().expect("UTF-8");
    let demo = DemoCluster::start_trusting_demo_ca(&["--services", services]);

    let folder = tempfile::tempdir().expect("create a folder");
    let root = folder.path();
    compile(root, &demo, &spring, &pac4j);
    let [_, config] = manual_blocks("Java CAS client", "xml");
    let config = fill_placeholders(config, &demo, &[(WIKI, &tomcat)]);
    deploy(root, "ROOT", &config, "Home.class");
    for (name, config) in variants(&config, &callback) {
        let page = if name == "portal" {
            "Portal.class"
        } else {
            "Home.class"
        };
        deploy(root, name, &config, page);
    }
    let [_, config] = manual_blocks("pac4j", "xml");
    deploy(
        root,
        "pac4j",
        &with_cookie(config, "PAC4J"),
        "Profile.class",
    );
    let _applications = start(root, &demo, ports);

    let guests = format!("{tomcat}/guests/");
    let mut guest = Visitor::new(&demo);
    assert_eq!(guest.visit_json(&guests)["user"], json!(null));
    assert_eq!(guest.password_prompts, 0, "no password prompt");

    let mut visitor = Visitor::new(&demo);
    // The portal calls `/behind` before the user opens it, because a service receives the logout
    // request only for its newest ticket.
    let paths = [
        "", "/guests", "/cas20", "/saml", "/portal", "/behind", "/pac4j",
    ];
    let mut homes = paths.map(|path| format!("{tomcat}{path}/")).to_vec();
    homes.push(format!("{spring}/"));
    for home in &homes {
        let profile = visitor.visit_json(home);
        assert_eq!(profile["user"], json!(demo.cluster.username), "{home}");
        let attributes = &profile["attributes"];
        assert_eq!(attributes["mail"], "casuser@example.org", "{home}");
        assert_eq!(attributes["memberOf"], json!(["library", "demo"]));
    }
    homes.push(format!("{tomcat}/cas10/"));
    let profile = visitor.visit_json(&homes[8]);
    assert_eq!(
        profile["user"],
        json!(demo.cluster.username),
        "CAS 1 has no attributes"
    );
    assert_eq!(visitor.password_prompts, 1, "single sign-on");
    let library = visitor.get(&format!("{spring}/library/"));
    assert_eq!(library.status, 200, "allowed by an attribute");

    visitor.log_out();
    for home in &homes {
        visitor.wait_for_logout(home);
    }
}
