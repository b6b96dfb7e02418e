//! Tests that a request can be traced through the logs and audit events of all nodes that it
//! reached.

use castor_proto::ticket::TicketId;
use tracing_subscriber::filter::LevelFilter;

use crate::util::log::CapturedLog;
use crate::util::{Browser, ClusterOptions, TestCluster};

#[tokio::test]
async fn each_request_logs_one_line_with_proxy_request_id() {
    let cluster = TestCluster::three_nodes().await;
    let [issuer, validator, _] = cluster.nodes.as_slice() else {
        panic!("three nodes")
    };
    let mut browser = Browser::new();
    browser.log_in(&issuer.router, "/cas/login").await;
    browser = {
        let mut proxied = Browser::new().with_header("castor-request-id", "f00dfeed01");
        proxied.cookies = browser.cookies;
        proxied
    };
    let log = CapturedLog::default();
    let logging = log.capture(LevelFilter::DEBUG);
    let service = "https://portal.example.edu/home";
    let login = format!("/cas/login?service={service}");
    let ticket = browser.get(&issuer.router, &login).await.ticket().unwrap();
    let path = format!("/cas/serviceValidate?service={service}&ticket={ticket}");
    let valid = browser.get(&validator.router, &path).await;
    assert!(valid.body.contains("<cas:authenticationSuccess>"));
    browser.get(&validator.router, "/cas/nothing").await;
    drop(logging);

    let lines = log.request_lines();
    let masked = TicketId::parse(&ticket).unwrap().masked();
    let actual: Vec<_> = lines
        .iter()
        .map(|line| {
            let span = &line["span"];
            assert_eq!(span["request_id"], "f00dfeed01", "{line}");
            assert_eq!(span["method"], "GET");
            assert!(line["milliseconds"].as_f64().unwrap() > 0.0);
            (
                span["endpoint"].as_str().unwrap(),
                line["status"].as_u64().unwrap(),
                span["ticket"].as_str().unwrap_or_default(),
            )
        })
        .collect();
    let expected = [
        ("/cas/login", 302, masked.as_str()),
        ("/cas/serviceValidate", 200, masked.as_str()),
        ("other", 404, ""),
    ];
    assert_eq!(actual, expected);
    assert!(
        !log.text().contains(&ticket),
        "ticket ids must be masked in the log"
    );

    for (node, action) in [
        (0, "SERVICE_TICKET_CREATED"),
        (1, "SERVICE_TICKET_VALIDATED"),
    ] {
        let events = cluster.audit_events(node);
        let event = events.iter().find(|event| event["action"] == action);
        assert_eq!(event.unwrap()["requestId"], "f00dfeed01");
    }
}

#[tokio::test]
async fn warning_has_request_id_at_warn_level() {
    let options = ClusterOptions {
        tune: Some(|engine| engine.max_entries = 0),
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let router = &cluster.nodes[0].router;
    let log = CapturedLog::default();
    let logging = log.capture(LevelFilter::WARN);
    let mut browser = Browser::new().with_header("castor-request-id", "f00dfeed02");
    browser.log_in(router, "/cas/login").await;
    drop(logging);
    let text = log.text();
    let line: serde_json::Value = serde_json::from_str(text.trim()).unwrap();
    assert_eq!(line["message"], "no ticket", "only the warning is logged");
    assert_eq!(line["span"]["request_id"], "f00dfeed02");
}
