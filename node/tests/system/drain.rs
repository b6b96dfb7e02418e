//! Takes a node out of service and back, and stops the whole demo.

use std::fs;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::process::Stdio;

use crate::support::client::{login_url, validate_url};
use crate::support::demo::{DemoCluster, READY_TIMEOUT, START_TIMEOUT, castor, signal};
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/drain";

#[test]
fn draining_node_finishes_validations_and_refuses_logins() {
    let demo = DemoCluster::start_with(&["--set", "http.drain_delay=6s"]);
    let cluster = &demo.cluster;
    let node = cluster.nodes[0].url.clone();
    let mut user = demo.client();
    let pending_ticket = user.log_in(cluster, &node, APP);
    // The health check fails first. Logins are still accepted until proxies have had time to
    // notice.
    let output = std::thread::scope(|scope| {
        let drain = scope.spawn(|| demo.admin(0, &["drain"]));
        let health = format!("{node}/actuator/health/readiness");
        wait::until("the health check fails", READY_TIMEOUT, || {
            (demo.client().get(&health).status == 503).then_some(())
        });
        let page = demo.client().get(&login_url(&node, APP));
        assert!(page.is_login_form(), "{} {}", page.status, page.body);
        assert_eq!(page.header("connection"), "close");
        drain.join().expect("castor drain ends")
    });
    assert!(output.status.success(), "{output:?}");

    let refused = demo.client().get(&login_url(&node, APP));
    assert_eq!(refused.status, 503, "{}", refused.body);
    assert_eq!(refused.header("connection"), "close");
    assert!(!demo.is_ready(0), "a draining node reports ready");
    let response = demo
        .client()
        .get(&validate_url(&node, APP, &pending_ticket));
    assert_eq!(
        response.validation_result().as_ref(),
        Ok(&cluster.username),
        "a validation while draining"
    );
    for _ in 0..12 {
        let ticket = user.next_ticket(&cluster.front, APP);
        let response = demo
            .client()
            .get(&validate_url(&cluster.front, APP, &ticket));
        assert_eq!(
            response.validation_result().as_ref(),
            Ok(&cluster.username),
            "through the proxy"
        );
    }

    let output = demo.admin(0, &["resume"]);
    assert!(output.status.success(), "{output:?}");
    wait::until("the node is ready again", READY_TIMEOUT, || {
        demo.is_ready(0).then_some(())
    });
    user.next_ticket(&node, APP);
}

#[test]
fn drain_can_be_canceled_during_delay() {
    let demo = DemoCluster::start_with(&["--set", "http.drain_delay=1m"]);
    std::thread::scope(|scope| {
        let drain = scope.spawn(|| demo.admin(0, &["drain"]));
        wait::until("the node is draining", READY_TIMEOUT, || {
            (!demo.is_ready(0)).then_some(())
        });
        let output = demo.admin(0, &["resume"]);
        assert!(output.status.success(), "{output:?}");
        let output = drain.join().expect("castor drain ends");
        assert_eq!(output.stdout, b"ready\n", "{output:?}");
    });
    assert!(demo.is_ready(0));
}

#[test]
fn admin_socket_is_restricted_to_owner_and_group() {
    let demo = DemoCluster::start();
    for node in &demo.cluster.nodes {
        let metadata = fs::metadata(&node.admin_socket).expect("the socket exists");
        assert!(
            metadata.file_type().is_socket(),
            "{}",
            node.admin_socket.display()
        );
        assert_eq!(metadata.permissions().mode() & 0o777, 0o660);
    }
    let manifest = fs::metadata(demo.folder().join("cluster.json")).expect("cluster.json");
    assert_eq!(
        manifest.permissions().mode() & 0o777,
        0o600,
        "cluster.json contains the password"
    );
}

#[test]
fn interrupted_demo_leaves_no_process() {
    let mut demo = DemoCluster::start();
    let nodes: Vec<u32> = demo.cluster.nodes.iter().map(|n| n.pid).collect();
    let status = demo.interrupt();
    assert!(status.success(), "{status}");
    for pid in nodes {
        wait::until("the node has exited", READY_TIMEOUT, || {
            (!std::path::Path::new(&format!("/proc/{pid}")).exists()).then_some(())
        });
    }
}

/// The child processes of `pid`.
fn children(pid: u32) -> Vec<u32> {
    let text = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
    let text = text.unwrap_or_default();
    text.split_whitespace()
        .filter_map(|pid| pid.parse().ok())
        .collect()
}

fn is_running(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn demo_interrupted_during_startup_leaves_no_process() {
    let directory = tempfile::tempdir().expect("create a folder");
    let folder = directory.path().join("demo");
    let mut process = castor()
        .args(["demo", "--fill", "200000", "--dir"])
        .arg(&folder)
        .stdout(Stdio::null())
        .spawn()
        .expect("castor demo starts");
    let workers = wait::until("nginx has workers", START_TIMEOUT, || {
        let pid = fs::read_to_string(folder.join("nginx/nginx.pid")).ok()?;
        let workers = children(pid.trim().parse().ok()?);
        (!workers.is_empty()).then_some(workers)
    });
    assert!(
        !folder.join("cluster.json").exists(),
        "startup finished before the interrupt"
    );
    let all = [children(process.id()), workers].concat();
    signal("INT", process.id());
    let status = wait::until("the demo stops", START_TIMEOUT, || {
        process.try_wait().ok().flatten()
    });
    assert!(status.success(), "{status}");
    let survivors: Vec<u32> = all.iter().copied().filter(|pid| is_running(*pid)).collect();
    assert!(
        all.len() >= 5 && survivors.is_empty(),
        "{survivors:?} of {all:?} still run"
    );
}
