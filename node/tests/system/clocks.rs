//! Tests wrong host clocks: on all hosts until they are corrected, or on one host from its start.

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use crate::support::client::{UserAgent, validate_url};
use crate::support::codes;
use crate::support::demo::DemoCluster;
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/clocks";
const HOUR_MS: f64 = 3_600_000.0;
/// How long after the correction every node must report the right time.
const CORRECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the login time that this node reports at validation.
fn authentication_date_ms(demo: &DemoCluster, node: usize, user: &mut UserAgent) -> f64 {
    let base = &demo.cluster.nodes[node].url;
    let ticket = user.next_ticket(base, APP);
    let response = demo.client().get(&validate_url(base, APP, &ticket));
    assert_eq!(
        response.validation_result().as_ref(),
        Ok(&demo.cluster.username)
    );
    let validation: Value = serde_json::from_str(&response.body).expect("JSON");
    let date =
        &validation["serviceResponse"]["authenticationSuccess"]["attributes"]["authenticationDate"];
    let date = date.as_str().or_else(|| date[0].as_str()).expect("a date");
    let date: Timestamp = date.parse().expect("a valid timestamp");
    date.as_millisecond() as f64
}

/// Sets the offset of the nodes' clocks. They read the file all the time, so it must never be empty.
fn set_offset(file: &Path, offset: &str) {
    let next = file.with_extension("next");
    std::fs::write(&next, offset).expect("write a file");
    std::fs::rename(&next, file).expect("the clock is set");
}

#[test]
fn clock_step_does_not_expire_key_of_live_session() {
    let folder = tempfile::tempdir().expect("create a folder");
    let file = folder.path().join("clock");
    set_offset(&file, "+0\n");
    let demo = DemoCluster::start_with_clock_offset(&file);
    let rotate = || {
        let output = demo.admin(0, &["keys", "rotate"]);
        assert!(output.status.success(), "{output:?}");
    };
    let (mut user, mut probe) = (demo.client(), demo.client());
    user.log_in(&demo.cluster, &demo.cluster.front, APP);
    rotate();
    probe.log_in(&demo.cluster, &demo.cluster.front, APP);

    set_offset(&file, "+100d\n");
    let is_ahead =
        |user: &mut UserAgent| authentication_date_ms(&demo, 0, user) > wait::wall_ms() + HOUR_MS;
    wait::until("the node follows the step", CORRECTION_TIMEOUT, || {
        is_ahead(&mut probe).then_some(())
    });
    // A rotation also removes the expired keys.
    rotate();
    assert!(is_ahead(&mut user));
}

#[test]
fn clock_step_on_all_hosts_keeps_sessions_and_corrects_dates() {
    let folder = tempfile::tempdir().expect("create a folder");
    let file = folder.path().join("clock");

    set_offset(&file, "-3600\n");
    let mut demo = DemoCluster::start_with_clock_offset(&file);
    let mut user = demo.client();
    user.log_in(&demo.cluster, &demo.cluster.front, APP);
    let login_time = wait::wall_ms();
    let error_ms = |reported: f64| reported - login_time;
    assert!((error_ms(authentication_date_ms(&demo, 1, &mut user)) + HOUR_MS).abs() < 5_000.0);

    // The node that restarts first has the right clock, and serves the sessions of the others.
    demo.kill(0);
    demo.restart(0);
    demo.wait_ready(0);
    authentication_date_ms(&demo, 0, &mut user);

    set_offset(&file, "+0\n");
    wait::until(
        "every node reports the correct time",
        CORRECTION_TIMEOUT,
        || {
            let mut is_correct =
                |node| error_ms(authentication_date_ms(&demo, node, &mut user)).abs() < 5_000.0;
            (0..3).all(&mut is_correct).then_some(())
        },
    );
    assert!((0..3).all(|node| demo.is_ready(node)));
}

#[test]
fn totp_works_when_one_node_starts_with_wrong_clock() {
    let folder = tempfile::tempdir().expect("create a folder");
    let file = folder.path().join("clock");
    let mut demo = DemoCluster::start_with(&["--set", "http.rest=true"]);
    let first_step = codes::current_step();
    // Because of its name, this node is the first to be asked about each code.
    demo.kill(0);
    std::fs::write(&file, "+3600\n").expect("the clock is set");
    demo.restart_with_clock_offset(0, &file);
    demo.wait_ready(0);
    // The demo has used one code for enrollment, and possibly the next one.
    codes::wait_for_step_after(first_step + 1);
    for (node, step_offset) in [(1, 0), (0, 1)] {
        let response = codes::log_in(&demo, node, codes::current_step() + step_offset);
        assert_eq!(response.status, 201, "node {node}: {}", response.body);
    }
    let report = String::from_utf8(demo.admin(1, &["doctor"]).stdout).expect("valid UTF-8");
    let finding = format!("The clock of {} ", demo.cluster.nodes[0].name);
    assert!(report.contains(&finding), "{report}");
    let status = demo.status(0);
    assert_eq!(status["clock_ok"], false, "{status}");
}
