//! Tests that a ticket is accepted once, even with concurrent validations at several nodes or a
//! forged request id.

use std::sync::Barrier;

use crate::support::client::validate_url;
use crate::support::demo::DemoCluster;

const APP: &str = "http://127.0.0.1:8001/once";
const ROUNDS: usize = 50;

#[test]
fn concurrent_validations_on_all_nodes_succeed_once() {
    let demo = DemoCluster::start();
    let cluster = &demo.cluster;
    let mut user = demo.client();
    user.log_in(cluster, &cluster.front, APP);
    for round in 0..ROUNDS {
        let ticket = user.next_ticket(&cluster.front, APP);
        let barrier = Barrier::new(cluster.nodes.len());
        let validate = |url: &str| {
            let mut service = demo.client();
            let url = validate_url(url, APP, &ticket);
            barrier.wait();
            service.get(&url).validation_result()
        };
        let validate = &validate;
        let results: Vec<_> = std::thread::scope(|scope| {
            let threads = cluster
                .nodes
                .iter()
                .map(|node| scope.spawn(|| validate(&node.url)));
            let threads: Vec<_> = threads.collect();
            threads
                .into_iter()
                .map(|thread| thread.join().expect("a response"))
                .collect()
        });
        let accepted = results.iter().filter(|v| v.is_ok()).count();
        assert_eq!(accepted, 1, "round {round}: {results:?}");
    }
    for index in 0..cluster.nodes.len() {
        assert!(
            demo.metric(index, "castor_claims_total") > 0.0,
            "node {index} recorded no claim"
        );
        assert_eq!(
            demo.metric(index, "castor_claim_decided_conflict_total"),
            0.0
        );
    }
}

#[test]
fn client_request_id_is_ignored_behind_proxy() {
    let demo = DemoCluster::start();
    let cluster = &demo.cluster;
    let mut user = demo.client();
    let ticket = user.log_in(cluster, &cluster.front, APP);
    let url = validate_url(&cluster.front, APP, &ticket);
    let forged = [("Castor-Request-Id", "00000000000000000000000000000001")];
    let validate = || {
        demo.client()
            .get_with_headers(&url, &forged)
            .expect("a response")
            .validation_result()
    };
    assert_eq!(validate().as_ref(), Ok(&cluster.username));
    assert_eq!(
        validate(),
        Err("INVALID_TICKET".to_owned()),
        "the forged id was trusted"
    );
}
