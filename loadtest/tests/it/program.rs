//! Tests the program itself: exit codes, and what goes to which stream.

use std::path::Path;

use serde_json::Value;

use crate::fake_cas::{Defect, PASSWORD};
use crate::setup::{Done, Setup, run, write_cluster};

async fn pairs(code: i32, cluster: &str) -> Done {
    let line = "bench pairs --json --count 20 --concurrency 2 --cluster";
    run(code, line, &[cluster]).await
}

fn read(file: &Path) -> Value {
    serde_json::from_str(&std::fs::read_to_string(file).unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_code_tells_what_happened() {
    let honest = Setup::new(&[]).await;
    let cluster = honest.path("cluster.json");
    let done = pairs(0, &cluster).await;
    let report: Value = serde_json::from_str(&done.out).unwrap();
    assert_eq!(report["passed"], true);
    assert_eq!(report["details"]["pairs"], 20);
    let command = report["environment"]["command"].as_str().unwrap();
    assert!(command.contains("bench pairs"));

    // Any CAS server can be used, even one without a known operations listener.
    let known = read(&honest.cluster);
    let front = known["front"].as_str().unwrap();
    let mut nodes = known["nodes"].as_array().unwrap().clone();
    for node in &mut nodes {
        node.as_object_mut().unwrap().remove("ops_url");
    }
    let (plain, history) = (honest.path("plain.json"), honest.path("pairs.jsonl"));
    write_cluster(Path::new(&plain), front, PASSWORD, &nodes);
    let line = "bench pairs --count 20 --concurrency 2 --cluster";
    run(0, line, &[&plain, "--history", &history]).await;
    run(0, "check", &[&history]).await;

    let missing = pairs(2, &honest.path("none.json")).await;
    assert!(missing.err.contains("none.json"), "{missing:?}");

    // The server works but the password is wrong: nothing could be measured.
    let nodes = known["nodes"].as_array().unwrap();
    write_cluster(&honest.cluster, front, "stale", nodes);
    let unhealthy = pairs(3, &cluster).await;
    let says = unhealthy.err;
    assert!(
        !says.contains("stale") && !says.contains("WrongPassword"),
        "{says}"
    );
    assert!(says.contains("the user name or the password is wrong"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_race_writes_a_history_that_check_judges() {
    for (defect, code) in [(None, 0), (Some(Defect::ValidatesTwice), 1)] {
        let setup = Setup::new(defect.as_slice()).await;
        let (cluster, history) = (setup.path("cluster.json"), setup.path("made/race.jsonl"));
        let race = "bench race --count 20 --cluster";
        run(code, race, &[&cluster, "--history", &history]).await;
        let checked = run(code, "check --json", &[&history]).await;
        let verdict: Value = serde_json::from_str(&checked.out).unwrap();
        assert_eq!(verdict["calls"]["validate"], 60);
        assert_eq!(verdict["safety"]["S1"].as_u64() > Some(0), code == 1);
        std::fs::write(&history, "{}\n").unwrap();
        let bad = run(2, "check --json", &[&history]).await;
        assert!(bad.err.contains("race.jsonl:1: "), "{bad:?}");
    }
}

/// Checks that need no root must refuse before anything is created; `make faults` tests the rest.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faults_refuse_what_they_do_not_know() {
    let unknown = run(2, "faults nonsense", &[]).await;
    let says = unknown.err;
    assert!(says.contains("nonsense") && says.contains("isolate"));
    run(2, "faults", &[]).await;
}

/// These measurements need real clusters; this tests that a cluster that does not start is reported.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_does_not_come_up_is_told_with_what_it_said() {
    let folder = tempfile::tempdir().unwrap();
    let inside = |name: &str| folder.path().join(name).display().to_string();
    // The second program ends without a cluster, and prints its arguments.
    for (program, words) in [
        (inside("none"), &["cannot start"][..]),
        (
            "/bin/echo".to_owned(),
            &["3 nodes did not start", "--nodes 3"],
        ),
    ] {
        for bench in ["bench growth --nodes 3", "bench factors"] {
            let done = run(
                1,
                bench,
                &["--castor", &program, "--folder", &inside("own")],
            )
            .await;
            let told = words.iter().all(|word| done.err.contains(word));
            assert!(told, "{done:?}");
        }
    }
    let left = std::fs::read_dir(inside("own")).map(Iterator::count);
    assert_eq!(left.unwrap_or(0), 0, "the folders are gone");
}
