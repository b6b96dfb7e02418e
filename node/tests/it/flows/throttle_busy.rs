//! Tests failed logins while replication is busy and after it has stopped.

use std::net::IpAddr;
use std::task::{Context, Poll, Waker};

use castor_authn::throttle::ThrottleFilter;
use tokio::runtime::{Builder, Runtime};

use crate::util::cluster::TestNode;
use crate::util::operators::AdminCaller;
use crate::util::{ClusterOptions, TestCluster};

const CLIENT_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7));

fn lost_failures(node: &TestNode) -> f64 {
    let families = node.metrics.gather();
    let name = "castor_authn_failures_lost_total";
    let family = families.iter().find(|family| family.name() == name);
    family.unwrap().get_metric()[0].get_counter().get_value()
}

#[tokio::test]
async fn failure_is_counted_when_queue_is_full() {
    let cluster = TestCluster::single_node().await;
    let node = &cluster.nodes[0];
    let attempt = node
        .sso
        .throttle
        .begin_login_attempt("casuser", Some(CLIENT_IP))
        .unwrap();
    // The event loop is a task of the same thread, so it does nothing before the next await.
    let mut pending = Vec::new();
    loop {
        let mut request = Box::pin(node.handle.status());
        match request
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Pending => pending.push(request),
            Poll::Ready(response) => {
                assert!(response.is_err(), "{response:?}");
                break;
            }
        }
    }
    attempt.record_failure().await;
    let failures = node.sso.throttle.list_counters(&ThrottleFilter::default());
    assert_eq!(failures.len(), 2, "{failures:?}");
    assert_eq!(lost_failures(node), 0.0);
}

fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
}

/// Returns a node that has two failure counters and whose event loop has ended.
fn stopped_cluster() -> TestCluster {
    let runtime = runtime();
    let cluster = runtime.block_on(async {
        let cluster = TestCluster::start(1, ClusterOptions::default()).await;
        let throttle = &cluster.nodes[0].sso.throttle;
        let attempt = throttle
            .begin_login_attempt("casuser", Some(CLIENT_IP))
            .unwrap();
        attempt.record_failure().await;
        cluster
    });
    drop(runtime);
    cluster
}

#[test]
fn failure_after_shutdown_is_counted_as_lost() {
    let cluster = stopped_cluster();
    let node = &cluster.nodes[0];
    assert_eq!(lost_failures(node), 0.0);
    runtime().block_on(async {
        let attempt = node
            .sso
            .throttle
            .begin_login_attempt("casuser", Some(CLIENT_IP))
            .unwrap();
        attempt.record_failure().await;
    });
    assert_eq!(lost_failures(node), 1.0);
}

#[test]
fn failed_clear_is_audited_with_progress() {
    let cluster = stopped_cluster();
    runtime().block_on(async {
        let operators = &cluster.nodes[0].operators;
        let (code, response) = operators
            .actuator(AdminCaller::Socket, "DELETE", "/throttles", "")
            .await;
        assert_eq!(code, 503, "{response}");
    });
    let audit = cluster.audit_events(0);
    let event = audit
        .iter()
        .find(|event| event["action"] == "THROTTLES_CLEARED")
        .unwrap();
    let expected = "all: 0 of 2 cleared: replication has stopped";
    assert_eq!(event["what"], expected);
}
