//! Hosts whose clocks are wrong: all of them until they are corrected, or one from its start.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use crate::support::codes;
use crate::support::demo::Demo;
use crate::support::person::{Person, validate_url};
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/clocks";
const HOUR_MS: f64 = 3_600_000.0;
/// How long after the correction every node must report the right time.
const TOLD_WITHIN: Duration = Duration::from_secs(10);

/// The time of the sign-in that this node reports, in milliseconds.
fn signed_in_at(demo: &Demo, node: usize, person: &mut Person) -> f64 {
    let base = &demo.cluster.nodes[node].url;
    let ticket = person.next_ticket(base, APP);
    let answer = demo.person().get(&validate_url(base, APP, &ticket));
    assert_eq!(answer.verdict().as_ref(), Ok(&demo.cluster.username));
    let says: Value = serde_json::from_str(&answer.body).expect("JSON");
    let date =
        &says["serviceResponse"]["authenticationSuccess"]["attributes"]["authenticationDate"];
    let date = date.as_str().or_else(|| date[0].as_str()).expect("a date");
    let date: Timestamp = date.parse().expect("a moment");
    date.as_millisecond() as f64
}

#[test]
fn a_step_that_all_hosts_make_ends_no_session_and_every_node_tells_the_right_time() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("clock");
    // The nodes read the file all the time, so they must never find it empty.
    let set = |seconds: &str| {
        let next = file.with_extension("next");
        std::fs::write(&next, seconds).expect("a writable folder");
        std::fs::rename(&next, &file).expect("the clock is set");
    };
    set("-3600\n");
    let mut demo = Demo::start_by_clock(&file);
    let mut person = demo.person();
    person.sign_in(&demo.cluster, &demo.cluster.front, APP);
    let at = wait::wall_ms();
    let off = |said: f64| said - at;
    assert!((off(signed_in_at(&demo, 1, &mut person)) + HOUR_MS).abs() < 5_000.0);

    // The node that restarts first has the right clock, and serves the sessions of the others.
    demo.kill(0);
    demo.restart(0);
    demo.wait_ready(0);
    signed_in_at(&demo, 0, &mut person);

    set("+0\n");
    wait::until("every node tells the right time", TOLD_WITHIN, || {
        let mut right = |node| off(signed_in_at(&demo, node, &mut person)).abs() < 5_000.0;
        (0..3).all(&mut right).then_some(())
    });
    assert!((0..3).all(|node| demo.is_ready(node)));
}

#[test]
fn codes_work_at_every_node_when_the_clock_of_one_is_wrong_from_its_start() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("clock");
    let mut demo = Demo::start_with(&["--set", "http.rest=true"]);
    let began = codes::step();
    // By its name, this node is the first that is asked about each code.
    demo.kill(0);
    std::fs::write(&file, "+3600\n").expect("the clock is set");
    demo.restart_by_clock(0, &file);
    demo.wait_ready(0);
    // The demo has used a code to set up the app, and perhaps the one after it.
    codes::wait_after(began + 1);
    for (node, later) in [(1, 0), (0, 1)] {
        let answer = codes::sign_in(&demo, node, codes::step() + later);
        assert_eq!(answer.status, 201, "node {node}: {}", answer.body);
    }
    let says = String::from_utf8(demo.admin(1, &["doctor"]).stdout).expect("text");
    let wrong = format!("The clock of {} ", demo.cluster.nodes[0].name);
    assert!(says.contains(&wrong), "{says}");
    let status = demo.status(0);
    assert_eq!(status["clock_ok"], false, "{status}");
}
