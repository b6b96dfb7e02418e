//! Snapshot tests for `/proxy`.

use super::{
    SERVICE, assert_snapshot, clear_services, encode, send_get, start_fixture, start_unready_node,
};
use crate::util::TestCluster;

const FORMATS: [(&str, &str); 2] = [("xml", ""), ("json", "&format=JSON")];

/// Sends the request in both formats and compares each response with its snapshot.
async fn assert_case(cluster: &TestCluster, case: &str, query: &str) {
    for (extension, format) in FORMATS {
        let response = send_get(cluster, &format!("/proxy?{query}{format}")).await;
        assert_snapshot(&format!("proxy.{case}.{extension}"), &response);
    }
}

#[tokio::test]
async fn success_and_errors_match_snapshots() {
    let mut fixture = start_fixture().await;
    let pgt = fixture.pgt(SERVICE).await.0;
    let valid_query = format!("pgt={pgt}&targetService={}", encode(SERVICE));
    let cluster = &fixture.cluster;
    assert_case(cluster, "success", &valid_query).await;
    assert_case(cluster, "INVALID_REQUEST", &format!("pgt={pgt}")).await;
    let unknown_pgt = format!("pgt=PGT-1-x&targetService={}", encode(SERVICE));
    assert_case(cluster, "INVALID_TICKET", &unknown_pgt).await;
    let unknown_service = format!("pgt={pgt}&targetService=https://nowhere.example/");
    assert_case(cluster, "UNAUTHORIZED_SERVICE", &unknown_service).await;
    clear_services(&fixture);
    assert_case(&fixture.cluster, "UNAUTHORIZED_SERVICE_PROXY", &valid_query).await;
    let unready = start_unready_node().await;
    assert_case(&unready, "INTERNAL_ERROR", &valid_query).await;
}
