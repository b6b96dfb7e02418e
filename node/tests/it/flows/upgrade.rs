//! Tests finishing a rolling upgrade.

use castor_proto::version::CURRENT;
use castor_replication::driver::NetEvent;
use castor_replication::engine::{GossipMember, UpgradeState};
use serde_json::Value;

use crate::util::TestCluster;
use crate::util::operators::AdminCaller;

/// Asks the first node to finish the upgrade. Returns the previous upgrade state, and the status
/// and body of the response.
async fn finish_upgrade(cluster: &TestCluster) -> (String, u16, Value) {
    let operators = &cluster.nodes[0].operators;
    let status = operators.request(AdminCaller::Socket, "GET", "/admin/v1/status", "");
    let (_, status) = status.await;
    let status: Value = serde_json::from_str(&status).unwrap();
    let path = "/admin/v1/upgrade/finish";
    let (code, response) = operators
        .request(AdminCaller::Socket, "POST", path, "")
        .await;
    let state = status["upgrade"].as_str().unwrap().to_owned();
    (state, code, serde_json::from_str(&response).unwrap())
}

/// Reports the wire versions of its peers to the first node.
async fn gossip_wire_versions(cluster: &TestCluster, wire: [u16; 2]) {
    let others = cluster.nodes[1..].iter().zip(wire);
    let others = others.map(|(node, wire)| GossipMember {
        member: node.member.clone(),
        alive: true,
        clock: None,
        zone: None,
        wire: Some(wire),
        upgrade: UpgradeState::Open,
        has_journal: false,
    });
    let gossip = NetEvent::Gossip(others.collect());
    cluster.nodes[0].inject.send(gossip).await.unwrap();
    let store = cluster.nodes[0].handle.store();
    cluster
        .wait_until("the node has processed the gossip", || {
            store.upgrade() != UpgradeState::None
        })
        .await;
}

#[tokio::test]
async fn upgrade_finishes_only_when_all_nodes_are_upgraded() {
    let cluster = TestCluster::three_nodes().await;
    let newest = CURRENT.number();
    gossip_wire_versions(&cluster, [newest, newest - 1]).await;
    let (state, code, response) = finish_upgrade(&cluster).await;
    assert_eq!((state.as_str(), code), ("open", 409), "{response}");
    assert!(
        response["error"].as_str().unwrap().contains("n3"),
        "{response}"
    );
    gossip_wire_versions(&cluster, [newest, newest]).await;
    let (_, code, response) = finish_upgrade(&cluster).await;
    assert_eq!((code, &response["upgrade"]), (200, &"finished".into()));
    let (state, ..) = finish_upgrade(&cluster).await;
    assert_eq!(state, "finished");
    let finished = cluster.audit_actions(0).into_iter();
    assert_eq!(finished.filter(|a| a == "UPGRADE_FINISHED").count(), 2);
}
