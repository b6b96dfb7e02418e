//! Tests the removal of a permanently failed node, and what a node refuses while others are missing.

use serde_json::Value;

use crate::util::cluster::{eventually, wait_until};
use crate::util::operators::AdminCaller;
use crate::util::{Browser, TestCluster};

const REMOVE: &str = "/admin/v1/members/remove";

async fn remove_member(cluster: &TestCluster, index: usize, form: &str) -> (u16, Value) {
    let operators = &cluster.nodes[index].operators;
    let (code, text) = operators
        .request(AdminCaller::Socket, "POST", REMOVE, form)
        .await;
    (code, serde_json::from_str(&text).unwrap_or_default())
}

async fn has_peer(cluster: &TestCluster, index: usize, peer_index: usize) -> bool {
    let status = cluster.nodes[index].handle.status().await.unwrap();
    let name = &cluster.nodes[peer_index].member.node;
    status.peers.iter().any(|peer| peer.node == *name)
}

#[tokio::test]
async fn removal_of_dead_node_propagates_and_is_audited() {
    let cluster = TestCluster::three_nodes().await;
    cluster.net.leave(&cluster.nodes[2].member);
    let try_remove =
        async || Some(remove_member(&cluster, 0, "node=n3").await).filter(|(code, _)| *code != 409);
    let (code, response) = eventually("the node is detected as dead", try_remove).await;
    let incarnation = cluster.nodes[2].member.incarnation.to_string();
    assert_eq!(
        (code, &response["removed"]),
        (200, &"n3".into()),
        "{response}"
    );
    assert_eq!(response["incarnation"], incarnation);
    assert!(!has_peer(&cluster, 0, 2).await);
    let has_propagated = async || (!has_peer(&cluster, 1, 2).await).then_some(());
    eventually("the removal reaches the other node", has_propagated).await;
    assert!(has_peer(&cluster, 0, 1).await && has_peer(&cluster, 1, 0).await);

    let (code, _) = remove_member(&cluster, 0, "node=n3").await;
    assert_eq!(code, 404, "the node is already removed");
    let events = cluster.audit_events(0);
    let removals: Vec<&Value> = events
        .iter()
        .filter(|line| line["action"] == "NODE_REMOVED")
        .collect();
    assert_eq!(
        removals.len(),
        1,
        "only the successful removal is audited: {events:?}"
    );
    assert_eq!(
        removals[0]["what"],
        format!("n3, incarnation {incarnation}")
    );
    assert!(removals[0]["who"].as_str().unwrap().starts_with("uid 0"));
    assert!(
        !cluster
            .audit_actions(1)
            .contains(&"NODE_REMOVED".to_owned())
    );
}

#[tokio::test]
async fn removal_of_live_unknown_or_invalid_node_is_refused() {
    let cluster = TestCluster::three_nodes().await;
    for (form, code, message) in [
        ("node=n2", 409, "n2 is still running"),
        ("node=n1", 409, "n1 is this node"),
        ("node=n7", 404, "there is no node n7"),
        ("node=N%2F1", 400, "not the name of a node"),
    ] {
        let (actual, response) = remove_member(&cluster, 0, form).await;
        assert_eq!(actual, code, "{form}: {response}");
        let error = response["error"].as_str().unwrap();
        assert!(error.contains(message), "{form}: {error}");
    }
    for form in ["node=n2&force=true", "name=n2"] {
        let (code, _) = remove_member(&cluster, 0, form).await;
        assert_eq!(code, 422, "{form}");
    }
    let tokenless = TestCluster::without_token().await;
    for (node, code) in [(&tokenless.nodes[0], 403), (&cluster.nodes[0], 401)] {
        let request = node
            .operators
            .request(AdminCaller::NoToken, "POST", REMOVE, "node=n2");
        assert_eq!(request.await.0, code);
    }
    assert!(has_peer(&cluster, 0, 1).await && has_peer(&cluster, 0, 2).await);
    assert!(
        !cluster
            .audit_actions(0)
            .contains(&"NODE_REMOVED".to_owned())
    );
}

#[tokio::test]
async fn isolated_node_confirms_no_logout_with_a_cookie_that_it_cannot_open() {
    let cluster = TestCluster::three_nodes().await;
    let isolated = &cluster.nodes[2];
    for node in &cluster.nodes[..2] {
        cluster.net.cut(&node.member, &isolated.member);
    }
    wait_until("the node is isolated", || {
        !isolated.tickets.reaches_majority()
    })
    .await;

    for (node, status) in [(isolated, 503), (&cluster.nodes[0], 200)] {
        let mut browser = Browser::new();
        browser
            .cookies
            .insert("TGC".to_owned(), "sealed-with-another-key".to_owned());

        let response = browser.get(&node.router, "/cas/logout").await;

        assert_eq!(response.status, status, "{response:?}");
        assert_eq!(response.tgc().is_some(), status == 200, "{response:?}");
    }
}
