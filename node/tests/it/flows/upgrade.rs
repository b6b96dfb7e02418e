//! Tests finishing a rolling upgrade.

use castor_proto::version::MIN_UNRESTRICTED;
use castor_replication::engine::UpgradeState;
use serde_json::Value;

use crate::util::operators::AdminCaller;
use crate::util::{ClusterOptions, TestCluster};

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

#[tokio::test]
async fn upgrade_finishes_only_when_all_nodes_are_upgraded() {
    let mut cluster = TestCluster::start(2, ClusterOptions::default()).await;
    let older = (MIN_UNRESTRICTED.number() - 1).to_string();
    cluster.add_node(&[("cluster.wire_max", &older)]).await;
    let is_open = || cluster.nodes[0].handle.store().upgrade() == UpgradeState::Open;
    cluster
        .wait_until("the older node has joined", is_open)
        .await;

    let (state, code, response) = finish_upgrade(&cluster).await;
    assert_eq!((state.as_str(), code), ("open", 409), "{response}");
    assert!(
        response["error"].as_str().unwrap().contains("n3"),
        "{response}"
    );

    let mut outdated = cluster.nodes.pop().unwrap();
    cluster.net.leave(&outdated.member);
    outdated.wait_for_exit().await.unwrap_err();
    drop(outdated);
    cluster.add_node(&[]).await;
    cluster.wait_until_formed().await;

    let (_, code, response) = finish_upgrade(&cluster).await;
    assert_eq!((code, &response["upgrade"]), (200, &"finished".into()));
    let (state, ..) = finish_upgrade(&cluster).await;
    assert_eq!(state, "finished");
    let finished = cluster.audit_actions(0).into_iter();
    assert_eq!(finished.filter(|a| a == "UPGRADE_FINISHED").count(), 2);
}
