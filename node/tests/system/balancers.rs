//! Nodes that are killed and restarted behind a balancer, while people sign in and use an application.
//!
//! `-- --nocapture` prints how many requests failed.

use std::fs;
use std::time::Duration;

use crate::proxies::{haproxy, haproxy_with};
use crate::support::crowd::{Seen, USERS, watch};
use crate::support::demo::Demo;
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/balancers";
const SETTINGS: [&str; 5] = [
    "--tls",
    "--users",
    USERS,
    // The tickets must not expire while a busy machine uses them.
    "--set",
    "tickets.st.life=60s",
];
/// Longer than a balancer that asks every 5 s needs to notice that a node is gone.
const LIMIT: Duration = Duration::from_secs(30);

fn keeps_its_promises(seen: &Seen) {
    assert_eq!((seen.lost, seen.doubled), (0, 0), "{seen:?}");
}

fn wait_for_haproxy(demo: &Demo, message: &str) {
    let log = demo.folder().join("haproxy/output.log");
    wait::until(message, LIMIT, || {
        let text = fs::read_to_string(&log).ok()?;
        text.contains(message).then_some(())
    });
}

/// The configuration of the manual, without everything that sends a request again or reacts to more than the checks.
fn that_sends_nothing_again(text: &str) -> String {
    let kept = text.lines().filter(|line| {
        let line = line.trim_start();
        ![
            "retry-on",
            "option redispatch",
            "http-request disable-l7-retry",
        ]
        .iter()
        .any(|again| line.starts_with(again))
    });
    let text: String = kept.flat_map(|line| [line, "\n"]).collect();
    let checks = "check inter 1s fall 2 rise 1 observe layer4 error-limit 1 on-error mark-down";
    assert!(text.contains(checks), "the page has other checks");
    text.replace(checks, "check inter 5s fall 1 rise 1")
        .replace("retries 3", "retries 0")
        .replace("retries 2", "retries 0")
        // A busy machine must not look like a dead node.
        .replace("timeout connect 1s", "timeout connect 5s")
}

#[test]
fn behind_haproxy_nobody_notices_a_killed_node_or_a_rolling_restart() {
    let mut demo = Demo::start_with(&SETTINGS);
    let (_program, front) = haproxy(&demo);
    let seen = watch(&mut demo, &front, APP, |demo| {
        demo.kill(0);
        demo.restart(0);
        demo.wait_ready(0);
    });
    println!("killed: {seen:?}");
    keeps_its_promises(&seen);
    // The dead node may just have checked a password.
    assert_eq!(seen.failed, seen.passwords, "{seen:?}");
    let seen = watch(&mut demo, &front, APP, |demo| {
        for node in 0..demo.cluster.nodes.len() {
            demo.stop(node);
            demo.restart(node);
            demo.wait_ready(node);
        }
    });
    println!("restarted: {seen:?}");
    keeps_its_promises(&seen);
    assert_eq!(seen.failed, 0, "{seen:?}");
}

#[test]
fn without_repeated_requests_a_killed_node_costs_no_session_and_a_restart_nothing() {
    // The checks are 5 s apart, plus the time that a check takes on a busy machine.
    let mut demo = Demo::start_with(&[&SETTINGS[..], &["--set", "http.drain_delay=10s"]].concat());
    let (_program, front) = haproxy_with(&demo, that_sends_nothing_again);
    let seen = watch(&mut demo, &front, APP, |demo| {
        demo.kill(1);
        wait_for_haproxy(demo, "pages/cas2 is DOWN");
    });
    println!("killed: {seen:?}");
    keeps_its_promises(&seen);
    demo.restart(1);
    wait_for_haproxy(&demo, "pages/cas2 is UP");
    let seen = watch(&mut demo, &front, APP, |demo| {
        demo.stop(0);
        demo.restart(0);
        demo.wait_ready(0);
    });
    println!("restarted: {seen:?}");
    keeps_its_promises(&seen);
    assert_eq!(seen.failed, 0, "{seen:?}");
}
