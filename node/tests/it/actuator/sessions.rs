//! Tests the endpoints that list sessions and other tickets, without secrets, and end them on all
//! nodes.

use castor_proto::ticket::{Payload, Pgt, Principal, TicketKind};
use castor_replication::engine::NewReusableTicket;
use serde_json::Value;

use crate::util::cluster::TestNode;
use crate::util::{Browser, TestCluster};

const PORTAL: &str = "/cas/login?service=https://portal.example.edu/%3Fa=1";

fn active_sessions(node: &TestNode) -> usize {
    let mut count = 0;
    node.handle.store().visit(TicketKind::Tgt, &mut |entry| {
        count += usize::from(entry.destroyed.is_none());
        true
    });
    count
}

#[tokio::test]
async fn session_uses_apereo_format_without_id_or_attribute_values() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let mut browser = Browser::new();
    let ticket = browser.log_in(&node.router, PORTAL).await.ticket().unwrap();
    let operators = &node.operators;
    let (status, response) = operators
        .actuator_json("GET", "/ssoSessions?type=ALL", "")
        .await;
    assert_eq!(status, 200);
    for key in [
        "totalSsoSessions",
        "totalTicketGrantingTickets",
        "totalTickets",
        "totalPrincipals",
    ] {
        assert_eq!(response[key], 1, "{key}");
    }
    let session = &response["activeSsoSessions"][0];
    assert_eq!(session["authenticated_principal"], "casuser");
    assert_eq!(session["is_proxied"], false);
    assert_eq!(session["number_of_uses"], 1);
    assert_eq!(session["expiration_policy"]["timeToLive"], 8 * 3600);
    assert_eq!(session["expiration_policy"]["timeToIdle"], 2 * 3600);
    let names: Vec<_> = session["principal_attributes"]
        .as_object()
        .unwrap()
        .keys()
        .collect();
    assert_eq!(names, ["mail", "memberOf", "ssn"]);
    let (masked, service) = session["authenticated_services"]
        .as_object()
        .unwrap()
        .iter()
        .next()
        .unwrap();
    assert!(
        masked.starts_with("ST-") && masked.contains("*****"),
        "{masked}"
    );
    assert_eq!(service["id"], "https://portal.example.edu/?a=1");
    let handle = session["ticket_granting_ticket"].as_str().unwrap();
    assert!(handle.len() == 20 && handle.bytes().all(|b| b.is_ascii_hexdigit()));
    let text = response.to_string();
    let secret = ticket.rsplit('-').nth(1).unwrap();
    for hidden in ["casuser@example.edu", "secret", "R&D", "TGT-", secret] {
        assert!(!text.contains(hidden), "{hidden}: {text}");
    }
}

#[tokio::test]
async fn sessions_are_filtered_by_user_and_paginated() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    for _ in 0..3 {
        Browser::new().log_in(&node.router, "/cas/login").await;
    }
    let operators = &node.operators;
    for (path, expected) in [
        ("/ssoSessions", 3),
        ("/ssoSessions?type=direct&username=&from=", 3),
        ("/ssoSessions?username=casuser&count=2", 2),
        ("/ssoSessions?from=2", 1),
        ("/ssoSessions?from=2&count=5", 1),
        ("/ssoSessions?from=9", 0),
        ("/ssoSessions?username=CASUSER", 3),
        ("/ssoSessions/users/casuser", 3),
        ("/ssoSessions/users/nobody", 0),
    ] {
        let (status, response) = operators.actuator_json("GET", path, "").await;
        assert_eq!(status, 200, "{path}");
        let actual = response["activeSsoSessions"].as_array().unwrap().len();
        assert_eq!(actual, expected, "{path}");
        assert_eq!(response["more"], path.ends_with("count=2"), "{path}");
    }
    for path in [
        "/ssoSessions?type=PROXIED",
        "/ssoSessions?type=x",
        "/ssoSessions?count=0",
        "/ssoSessions?count=-1",
        "/ssoSessions?count=10001",
        "/ssoSessions?from=10000&count=1",
        "/ssoSessions?user=casuser",
        "/ssoSessions?username=a&username=b",
        "/ticketRegistry/query",
        "/ticketRegistry/query?type=ST",
        "/ticketRegistry/query?type=TGT&id=TGT-1-abcdefgh",
        "/ticketRegistry/query?type=TGT&decode=false",
        "/ticketRegistry/query?type=TGT&count=99999",
    ] {
        let (status, response) = operators.actuator_json("GET", path, "").await;
        assert_eq!(status, 400, "{path}");
        assert!(
            response["error"]
                .as_str()
                .is_some_and(|message| message.len() > 10),
            "{path}: {response}"
        );
    }
    assert_eq!(active_sessions(node), 3);
}

#[tokio::test]
async fn deleting_by_handle_ends_session_on_all_nodes() {
    let cluster = TestCluster::three_nodes().await;
    Browser::new()
        .log_in(&cluster.nodes[0].router, PORTAL)
        .await;
    Browser::new()
        .log_in(&cluster.nodes[0].router, "/cas/login")
        .await;
    let all_nodes_have = |count| {
        cluster
            .nodes
            .iter()
            .all(|node| active_sessions(node) == count)
    };
    cluster.wait_until("replicated", || all_nodes_have(2)).await;
    let operators = &cluster.nodes[1].operators;
    let (_, all) = operators.actuator_json("GET", "/ssoSessions", "").await;
    let sessions = all["activeSsoSessions"].as_array().unwrap();
    let visited = |session: &&Value| session["number_of_uses"] == 1;
    let session = sessions.iter().find(visited).unwrap();
    let handle = session["ticket_granting_ticket"].as_str().unwrap();
    let path = format!("/ssoSessions/{handle}");
    let (status, ended) = operators.actuator_json("DELETE", &path, "").await;
    assert_eq!(status, 200, "{ended}");
    assert_eq!(
        (&ended["status"], &ended["ticketGrantingTicket"]),
        (&200.into(), &handle.into())
    );
    assert_eq!(
        ended["singleLogoutRequests"][0]["service"],
        "https://portal.example.edu/?a=1"
    );
    cluster
        .wait_until("the session has ended on all nodes", || all_nodes_have(1))
        .await;
    let (status, _) = operators.actuator_json("DELETE", &path, "").await;
    assert_eq!(status, 404, "the session has already ended");
    let (status, _) = operators
        .actuator_json("DELETE", "/ssoSessions/TGT-1-abcdefghijk-n1", "")
        .await;
    assert_eq!(status, 400);
}

#[tokio::test]
async fn bulk_delete_requires_explicit_filter() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    for _ in 0..4 {
        Browser::new().log_in(&node.router, "/cas/login").await;
    }
    let operators = &node.operators;
    for path in [
        "/ssoSessions",
        "/ssoSessions?username=",
        "/ssoSessions?count=1",
        "/ssoSessions?type=PROXIED",
        "/ssoSessions?type=ALL&from=1",
        "/ssoSessions?type=ALL&count=0",
    ] {
        let (status, response) = operators.actuator_json("DELETE", path, "").await;
        assert_eq!(status, 400, "{path}: {response}");
    }
    assert_eq!(active_sessions(node), 4);
    for (path, ended, has_more) in [
        ("/ssoSessions/users/nobody", 0, false),
        ("/ssoSessions?username=casuser&count=1", 1, true),
        ("/ssoSessions/users/casuser", 3, false),
        ("/ssoSessions?type=ALL", 0, false),
    ] {
        let (status, response) = operators.actuator_json("DELETE", path, "").await;
        assert_eq!(status, 200, "{path}: {response}");
        let entries = response.as_object().unwrap();
        assert_eq!(entries.contains_key("more"), has_more, "{path}");
        assert_eq!(
            entries.len() - usize::from(has_more),
            ended,
            "{path}: {response}"
        );
    }
    assert_eq!(active_sessions(node), 0);
}

#[tokio::test]
async fn registry_lists_tickets_by_type_until_root_ends() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    Browser::new().log_in(&node.router, "/cas/login").await;
    let mut root = None;
    node.handle.store().visit(TicketKind::Tgt, &mut |entry| {
        root = Some(entry.key);
        true
    });
    let pgt = Pgt {
        principal: Principal {
            id: "casuser".to_owned(),
            attributes: Vec::new(),
        },
        callback: "https://portal.example.edu/callback".to_owned(),
        proxies: Vec::new(),
    };
    let new = NewReusableTicket {
        id: None,
        lifetime_ms: 3_600_000,
        idle_ms: 0,
        ancestors: vec![root.unwrap()],
        payload: Payload::Pgt(pgt),
        key_id: None,
        fields: Default::default(),
    };
    let created = node.handle.create(new).await.unwrap();
    let operators = &node.operators;
    let query = "/ticketRegistry/query?type=";
    let (_, tgts) = operators
        .actuator_json("GET", &format!("{query}TGT"), "")
        .await;
    let (status, pgts) = operators
        .actuator_json("GET", &format!("{query}pgt&count=5"), "")
        .await;
    assert_eq!(status, 200);
    assert_eq!(
        (&tgts[0]["prefix"], &tgts[0]["principal"]),
        (&"TGT".into(), &"casuser".into())
    );
    assert_eq!(pgts[0]["proxiedBy"], "https://portal.example.edu/callback");
    assert_eq!(
        (
            tgts.as_array().unwrap().len(),
            pgts.as_array().unwrap().len()
        ),
        (1, 1)
    );
    let secret = created.body.id.as_str().rsplit('-').nth(1).unwrap();
    assert!(!pgts.to_string().contains(secret));
    let handle = pgts[0]["id"].as_str().unwrap();
    let (_, by_handle) = operators
        .actuator_json("GET", &format!("{query}PGT&id={handle}"), "")
        .await;
    assert_eq!(by_handle, pgts);
    let (_, wrong_type) = operators
        .actuator_json("GET", &format!("{query}TGT&id={handle}"), "")
        .await;
    assert_eq!(wrong_type, serde_json::json!([]));
    operators
        .actuator_json("DELETE", "/ssoSessions?type=ALL", "")
        .await;
    let (_, pgts) = operators
        .actuator_json("GET", &format!("{query}PGT"), "")
        .await;
    assert_eq!(pgts, serde_json::json!([]), "the PGT ends with its TGT");
    let (status, response) = operators
        .actuator_json("DELETE", "/ticketRegistry/clean", "")
        .await;
    assert_eq!(status, 405);
    assert!(response["error"].as_str().unwrap().contains("by itself"));
}
