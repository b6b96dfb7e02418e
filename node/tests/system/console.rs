//! The console for operators in a real browser: on a large and a small screen, by keyboard, and without scripts.

use std::time::Duration;

use crate::support::demo::{Demo, Node};
use crate::support::person::login_url;
use crate::support::wait;
use crate::support::webdriver::{Browser, ENTER, Look, TAB};

const NOWHERE: &str = "https://nowhere.example/";
const END_ALL: &str = "form[action$='/sessions/end'] .button-danger";

#[test]
fn an_operator_finds_somebody_and_signs_them_out() {
    let demo = Demo::start();
    let cluster = &demo.cluster;
    // Every node refuses something, and any of them knows about it.
    for node in &cluster.nodes {
        demo.person().get(&login_url(&node.url, NOWHERE));
    }
    let why = ["audit", "why", "--application", NOWHERE, "--json"];
    let told = || {
        let output = demo.admin(0, &why).stdout;
        let text = String::from_utf8(output).expect("text");
        let is_told = |node: &Node| text.contains(&format!("\"node\": \"{}\"", node.name));
        cluster.nodes.iter().all(is_told).then_some(())
    };
    wait::until("the refusals of all nodes", Duration::from_secs(10), told);
    for (width, scripts) in [(1280, true), (320, false)] {
        let look = |width| Look {
            width,
            height: 900,
            scripts,
        };
        let person = Browser::open(&look(1280));
        person.go(&format!("{}/login", cluster.front));
        person.type_into("input[name=username]", &cluster.username);
        person.type_into("input[name=password]", &cluster.password);
        person.click("button[type=submit]");

        let operator = Browser::open(&look(width));
        operator.go(&format!("{}/sessions", cluster.console));
        operator.type_into("input[name=username]", &cluster.admin_username);
        operator.keys(TAB);
        operator.keys(&format!("{}{ENTER}", cluster.admin_password));
        let arrived = || operator.url().ends_with("/console/sessions").then_some(());
        wait::until("the console", Duration::from_secs(10), arrived);
        operator.type_into("input[name=user]", &format!("{}{ENTER}", cluster.username));
        let found = || operator.source().contains("1 session of").then_some(());
        wait::until("the session", Duration::from_secs(10), found);
        let refusals = format!("/refusals?application={NOWHERE}");
        for page in [
            "",
            "/applications/new",
            "/applications/new?kind=saml",
            &format!("/user?user={}", cluster.username),
            "/sessions",
            "/throttled?all=true",
            &refusals,
            "/events",
            "/capacity",
            "/settings/notice",
        ] {
            operator.go(&format!("{}{page}", cluster.console));
            let shown = operator.layout()["cssContentSize"]["width"].as_f64();
            assert!(
                shown <= Some(f64::from(width)),
                "{page} on {width}: {shown:?}"
            );
        }
        connects_a_saml_application(&operator, &cluster.console, width);
        operator.go(&format!(
            "{}/sessions?user={}",
            cluster.console, cluster.username
        ));
        operator.click(END_ALL);
        let ended = || {
            operator
                .source()
                .contains("The session has ended.")
                .then_some(())
        };
        wait::until("the end", Duration::from_secs(10), ended);
        let complaints = operator.complaints();
        assert!(complaints.is_empty(), "{complaints:#?}");

        person.go(&format!("{}/login", cluster.front));
        assert!(
            person.source().contains("id=\"password\""),
            "still signed in"
        );
    }
}

/// Chooses the file with its metadata, and saves what Castor reads there.
fn connects_a_saml_application(operator: &Browser, console: &str, width: u32) {
    let entity_id = format!("https://wiki-{width}.example.org/sp");
    let metadata = format!(
        "<EntityDescriptor xmlns='urn:oasis:names:tc:SAML:2.0:metadata' entityID='{entity_id}'><SPSSODescriptor \
         protocolSupportEnumeration='urn:oasis:names:tc:SAML:2.0:protocol'><AssertionConsumerService index='0' \
         Binding='urn:oasis:names:tc:SAML:2.0:bindings:HTTP-POST' Location='{entity_id}/acs'/></SPSSODescriptor>\
         </EntityDescriptor>"
    );
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("metadata.xml");
    std::fs::write(&file, metadata).expect("a file");
    operator.go(&format!("{console}/applications/new?kind=saml"));
    operator.type_into("#metadata_file", &file.display().to_string());
    for (button, says) in [("read", "id=\"name\""), ("save", "is saved")] {
        operator.click(&format!("p.actions button[value={button}]"));
        let is_there = || operator.source().contains(says).then_some(());
        wait::until(says, Duration::from_secs(10), is_there);
        let shown = operator.layout()["cssContentSize"]["width"].as_f64();
        assert!(shown <= Some(f64::from(width)), "{button}: {shown:?}");
    }
    assert!(operator.source().contains(&entity_id));
}
