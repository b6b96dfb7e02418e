//! Tests that services receive logout requests from the logout owner, from a surviving node, or
//! through the browser.

use std::process::Command;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use crate::support::client::login_url;
use crate::support::demo::DemoCluster;
use crate::support::listener::LogoutListener;
use crate::support::wait;
use crate::support::webdriver::{BrowserOptions, Chromium};

/// Long enough for a surviving node to detect a failure and send the request.
const TIMEOUT: Duration = Duration::from_secs(30);

const FRONT_CHANNEL_SERVICE: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 77,
    "name": "Front", "serviceId": "^http://127\\.0\\.0\\.1:\\d+/front.*", "evaluationOrder": 0,
    "logoutType": "FRONT_CHANNEL"}"#;

/// Returns the decoded back-channel logout requests.
fn logout_requests(listener: &LogoutListener) -> Vec<String> {
    let requests = listener.requests("POST ");
    let requests = requests.iter().map(|(text, reads)| {
        assert_eq!(*reads, 1, "head and body must arrive in one read: {text}");
        let (_, body) = text.split_once("\r\n\r\n").expect("a whole request");
        assert!(body.len() <= 1023, "{} bytes", body.len());
        let value = body.strip_prefix("logoutRequest=").expect("the parameter");
        let decoded = percent_decode_str(value).decode_utf8();
        decoded.expect("UTF-8").into_owned()
    });
    requests.collect()
}

/// Starts a cluster and waits for the two logout requests that the demo's own startup logins cause.
fn start_settled() -> DemoCluster {
    let demo = DemoCluster::start();
    wait::until(
        "the demo's own logout requests are delivered",
        TIMEOUT,
        || (notified_count(&demo, 0..3) == 2.0).then_some(()),
    );
    demo
}

/// Returns the number of services that these nodes have notified.
fn notified_count(demo: &DemoCluster, nodes: std::ops::Range<usize>) -> f64 {
    nodes
        .map(|node| demo.metric_with_label(node, "castor_slo_requests_total", "told"))
        .sum()
}

fn names_ticket(request: &str, ticket: &str) -> bool {
    request.contains(&format!(
        "<samlp:SessionIndex>{ticket}</samlp:SessionIndex>"
    ))
}

#[test]
fn services_are_notified_after_logout_or_operator_action() {
    let demo = start_settled();
    let cluster = &demo.cluster;
    let listener = LogoutListener::start();
    let service = listener.url("/app");
    let before = notified_count(&demo, 0..3);
    let mut user = demo.client();
    let ticket = user.log_in(cluster, &cluster.front, &service);
    let page = user.get(&format!("{}/logout", cluster.front));
    assert_eq!(page.status, 200);
    wait::until("the service is notified", TIMEOUT, || {
        (logout_requests(&listener).len() == 1).then_some(())
    });
    assert!(names_ticket(&logout_requests(&listener)[0], &ticket));

    let second = user.log_in(cluster, &cluster.front, &service);
    let ended = demo.admin(1, &["sessions", "end", "--user", &cluster.username]);
    assert!(ended.status.success(), "{ended:?}");
    wait::until("the service is notified", TIMEOUT, || {
        (logout_requests(&listener).len() == 2).then_some(())
    });
    assert!(names_ticket(&logout_requests(&listener)[1], &second));
    wait::until("both requests are counted", TIMEOUT, || {
        (notified_count(&demo, 0..3) - before == 2.0).then_some(())
    });
}

#[test]
fn survivor_takes_over_from_killed_logout_owner() {
    let mut demo = start_settled();
    let node = demo.cluster.nodes[0].url.clone();
    let before = notified_count(&demo, 1..3);
    let listener = LogoutListener::unbound();
    let mut user = demo.client();
    let ticket = user.log_in(&demo.cluster, &node, &listener.url("/app"));
    let page = user.get(&format!("{node}/logout"));
    assert_eq!(page.status, 200);
    demo.kill(0);
    listener.listen();
    wait::until("a surviving node notifies the service", TIMEOUT, || {
        (!logout_requests(&listener).is_empty()).then_some(())
    });
    assert!(names_ticket(&logout_requests(&listener)[0], &ticket));
    let takeovers = || -> f64 {
        (1..3)
            .map(|node| demo.metric_with_label(node, "castor_slo_sessions_total", "taken_over"))
            .sum()
    };
    assert_eq!(takeovers(), 1.0, "exactly one survivor takes over");
    wait::until("the request is counted", TIMEOUT, || {
        (notified_count(&demo, 1..3) - before == 1.0).then_some(())
    });
    assert_eq!(logout_requests(&listener).len(), 1);
}

#[test]
fn front_channel_logout_works_with_and_without_scripts() {
    let folder = tempfile::tempdir().expect("create a folder");
    std::fs::write(folder.path().join("Front-77.json"), FRONT_CHANNEL_SERVICE)
        .expect("write the definition");
    let listener = LogoutListener::start();
    let next = listener.url("/bye");
    let redirect = format!("logout.redirect_url={next}");
    let services = folder.path().to_str().expect("UTF-8").to_owned();
    let demo = DemoCluster::start_with(&["--services", &services, "--set", &redirect]);
    let cluster = &demo.cluster;
    for scripts in [true, false] {
        let browser = Chromium::open(&BrowserOptions {
            width: 1000,
            height: 800,
            scripts,
        });
        let path = format!("/front/{scripts}");
        browser.navigate(&login_url(&cluster.front, &listener.url(&path)));
        browser.type_into("input[name=username]", &cluster.username);
        browser.type_into("input[name=password]", &cluster.password);
        browser.click("button[type=submit]");
        let login_request = wait::until("logged in", TIMEOUT, || {
            let requests = listener.requests(&format!("GET {path}?ticket="));
            requests.into_iter().next()
        });
        let (_, rest) = login_request.0.split_once("ticket=").expect("a ticket");
        let ticket = rest.split(' ').next().expect("a ticket");
        browser.navigate(&format!("{}/logout", cluster.front));
        let (received, _) = wait::until("the browser delivers the logout request", TIMEOUT, || {
            let head = format!("GET {path}?callback=castor&logoutRequest=");
            listener.requests(&head).into_iter().next()
        });
        let line = received.lines().next().expect("a line");
        let (_, encoded) = line.split_once("logoutRequest=").expect("the parameter");
        let encoded = encoded.split('&').next().expect("a value");
        let encoded = percent_decode_str(encoded).decode_utf8_lossy().into_owned();
        let request = inflate(&encoded);
        assert!(names_ticket(&request, ticket), "{request}");
        wait::until("the browser follows the redirect", TIMEOUT, || {
            browser.url().starts_with(&next).then_some(())
        });
        let messages = browser.console_messages();
        let csp_violation = messages
            .iter()
            .find(|c| c.contains("Content Security Policy"));
        assert!(csp_violation.is_none(), "{messages:#?}");
    }
    assert!(listener.requests("POST ").is_empty());
}

/// Decompresses a front-channel request with zlib, as the Java client does.
fn inflate(encoded: &str) -> String {
    let script = "import base64, sys, zlib\n\
                   sys.stdout.buffer.write(zlib.decompress(base64.b64decode(sys.argv[1], validate=True)))";
    let output = Command::new("python3")
        .args(["-c", script, encoded])
        .output();
    let output = output.expect("python3");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}
