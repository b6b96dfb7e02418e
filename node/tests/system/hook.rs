//! Tests three nodes with a PHP login hook that hangs or returns invalid or oversized responses.
//! One node is killed during an interrupt.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use crate::support::client::{UserAgent, login_url, validate_url};
use crate::support::demo::DemoCluster;
use crate::support::program::{ExternalProcess, free_ports};
use crate::support::response::BufferedResponse;

/// The query of the service URL selects the hook's behavior.
const HOOK: &str = r#"<?php
if (($_SERVER["HTTP_AUTHORIZATION"] ?? "") != "Bearer a-secret-for-the-hook") exit(http_response_code(401));
$login = json_decode(file_get_contents("php://input"), true);
$verdict = ["result" => "allow"];
switch (parse_url($login["service"]["url"] ?? "", PHP_URL_QUERY)) {
  case "fail": exit(http_response_code(500));
  case "slow": usleep(3200000); break;
  case "return": if ($login["resumed"] || $login["event"] == "service") usleep(1700000);
    else $verdict = ["result" => "interrupt", "kind" => "redirect", "url" => "https://id.example.edu/"];
    break;
  case "hang": sleep(30); break;
  case "lie": $verdict["user"] = ["name" => "rector"]; break;
  case "large": $verdict["attributes"] = ["room" => [str_repeat("x", 10 << 20)]]; break;
  case "redirect": if (!$login["resumed"]) $verdict = ["result" => "interrupt", "kind" => "redirect", "url" => "https://id.example.edu/"];
}
echo json_encode($verdict);
"#;

fn log_in(demo: &DemoCluster, browser: &mut UserAgent, behavior: &str) -> BufferedResponse {
    let cluster = &demo.cluster;
    let service = format!("{}?{behavior}", cluster.app);
    browser.log_in_as(
        &cluster.nodes[0].url,
        &service,
        &cluster.username,
        &cluster.password,
    )
}

fn start(settings: &[&str]) -> (DemoCluster, ExternalProcess, tempfile::TempDir) {
    let (folder, [port]) = (tempfile::tempdir().expect("create a folder"), free_ports());
    let secret = folder.path().join("secret");
    std::fs::write(&secret, "a-secret-for-the-hook").expect("write a file");
    std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o600))
        .expect("set permissions");
    std::fs::write(folder.path().join("index.php"), HOOK).expect("write a file");
    let mut php = Command::new("php");
    php.args(["-S", &format!("127.0.0.1:{port}"), "-t"])
        .arg(folder.path());
    let hook = ExternalProcess::start(&php, folder.path(), port);
    let url = format!("hook.url=http://127.0.0.1:{port}/");
    let secret = format!("hook.secret_file={}", secret.display());
    let settings = [&[url.as_str(), &secret], settings].concat();
    let arguments: Vec<&str> = settings
        .into_iter()
        .flat_map(|setting| ["--set", setting])
        .collect();
    (DemoCluster::start_with(&arguments), hook, folder)
}

fn interrupt_id(page: &BufferedResponse) -> &str {
    let (_, id) = page
        .body
        .split_once("login%3Finterrupt%3D")
        .expect("a resume link");
    id.split('"').next().expect("an id")
}

#[test]
fn nginx_waits_for_slow_hook_and_does_not_repeat_failing_one() {
    let (demo, _hook, _folder) = start(&[
        "hook.services=*",
        "hook.timeout=10s",
        "http.request_timeout=3s",
        "http.rest=true",
    ]);
    let (cluster, front, app) = (&demo.cluster, &demo.cluster.front, &demo.cluster.app);
    let total = |result| {
        (0..3)
            .map(|node| demo.metric_with_label(node, "castor_hook_verdicts_total", result))
            .sum::<f64>()
    };
    // The demo has already made logins of its own.
    let before = total("allow");
    let calls = || [total("allow") - before, total("failed")];
    let field = |name: &str, value: &str| (name.to_owned(), value.to_owned());

    let mut browser = demo.client();
    let page = log_in(&demo, &mut browser, "return");
    browser
        .get(&format!("{front}/login?interrupt={}", interrupt_id(&page)))
        .ticket();
    assert_eq!(calls(), [2.0, 0.0]);

    let credentials = [
        field("username", &cluster.username),
        field("password", &cluster.password),
    ];
    let created = demo
        .client()
        .post(&format!("{front}/v1/tickets"), &credentials);
    let (_, id) = created.body.split_once("TGT-").expect("a session");
    let session = format!(
        "{front}/v1/tickets/TGT-{}",
        id.split('"').next().expect("an id")
    );
    for (behavior, status) in [("fail", 503), ("slow", 200)] {
        let response = demo
            .client()
            .post(&session, &[field("service", &format!("{app}?{behavior}"))]);
        assert_eq!(response.status, status, "{response:?}");
    }
    assert_eq!(calls(), [4.0, 3.0], "one failed call for each node");
}

#[test]
fn faulty_hook_denies_login_and_interrupt_survives_node_kill() {
    let (mut demo, _hook, _folder) = start(&[]);
    let (mut early, mut interrupted) = (demo.client(), demo.client());
    log_in(&demo, &mut early, "allow").ticket();
    let page = log_in(&demo, &mut interrupted, "redirect");
    let id = interrupt_id(&page);

    // PHP serves one request at a time, so the hanging call comes last.
    for behavior in ["lie", "large"] {
        let mut browser = demo.client();
        assert_eq!(
            log_in(&demo, &mut browser, behavior).status,
            424,
            "{behavior}"
        );
        assert!(!browser.cookies.contains_key("TGC"), "{behavior}");
    }
    let count = |result| demo.metric_with_label(0, "castor_hook_verdicts_total", result);
    assert_eq!(["deny", "interrupt", "failed"].map(count), [0.0, 1.0, 2.0]);
    demo.kill(0);
    let (front, app) = (&demo.cluster.front, &demo.cluster.app);
    let (resume_url, mut copy) = (format!("{front}/login?interrupt={id}"), interrupted.clone());
    let ticket = interrupted.get(&resume_url).ticket();
    let validation = validate_url(front, &format!("{app}?redirect"), &ticket);
    assert!(
        demo.client()
            .get(&validation)
            .body
            .contains("authenticationSuccess")
    );
    let replayed = copy.get(&resume_url);
    assert!(replayed.body.contains("type=\"password\""), "{replayed:?}");
    assert!(!copy.cookies.contains_key("TGC"));

    let (name, password) = (&demo.cluster.username, &demo.cluster.password);
    let refused = demo
        .client()
        .log_in_as(front, &format!("{app}?hang"), name, password);
    assert_eq!(refused.status, 424);
    early.get(&login_url(front, app)).ticket();
}
