//! Tests the exit codes and output streams of the binary.

use std::path::Path;

use serde_json::Value;

use crate::fake_cas::{PASSWORD, ServerDefect};
use crate::setup::{CommandOutput, FakeCluster, run, write_cluster};

async fn run_pairs(code: i32, cluster: &str) -> CommandOutput {
    let line = "bench pairs --json --count 20 --concurrency 2 --cluster";
    run(code, line, &[cluster]).await
}

fn read_json(file: &Path) -> Value {
    serde_json::from_str(&std::fs::read_to_string(file).unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_code_reflects_the_result() {
    let healthy = FakeCluster::new(&[]).await;
    let cluster = healthy.path("cluster.json");
    let output = run_pairs(0, &cluster).await;
    let report: Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!(report["passed"], true);
    assert_eq!(report["details"]["pairs"], 20);
    let command = report["environment"]["command"].as_str().unwrap();
    assert!(command.contains("bench pairs"));

    // Any CAS server can be used, even one without a known operations listener.
    let description = read_json(&healthy.cluster);
    let proxy_url = description["front"].as_str().unwrap();
    let mut nodes = description["nodes"].as_array().unwrap().clone();
    for node in &mut nodes {
        node.as_object_mut().unwrap().remove("ops_url");
    }
    let (plain, history) = (healthy.path("plain.json"), healthy.path("pairs.jsonl"));
    write_cluster(Path::new(&plain), proxy_url, PASSWORD, &nodes);
    let line = "bench pairs --count 20 --concurrency 2 --cluster";
    run(0, line, &[&plain, "--history", &history]).await;
    run(0, "check", &[&history]).await;

    let missing = run_pairs(2, &healthy.path("none.json")).await;
    assert!(missing.stderr.contains("none.json"), "{missing:?}");

    // The server works but the password is wrong: nothing could be measured.
    let nodes = description["nodes"].as_array().unwrap();
    write_cluster(&healthy.cluster, proxy_url, "stale", nodes);
    let unhealthy = run_pairs(3, &cluster).await;
    let stderr = unhealthy.stderr;
    assert!(
        !stderr.contains("stale") && !stderr.contains("WrongPassword"),
        "{stderr}"
    );
    assert!(stderr.contains("the user name or the password is wrong"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn race_writes_a_checkable_history() {
    for (defect, code) in [(None, 0), (Some(ServerDefect::ValidatesTwice), 1)] {
        let setup = FakeCluster::new(defect.as_slice()).await;
        let (cluster, history) = (setup.path("cluster.json"), setup.path("made/race.jsonl"));
        let race = "bench race --count 20 --cluster";
        run(code, race, &[&cluster, "--history", &history]).await;
        let output = run(code, "check --json", &[&history]).await;
        let verdict: Value = serde_json::from_str(&output.stdout).unwrap();
        assert_eq!(verdict["calls"]["validate"], 60);
        assert_eq!(verdict["safety"]["S1"].as_u64() > Some(0), code == 1);
        std::fs::write(&history, "{}\n").unwrap();
        let bad = run(2, "check --json", &[&history]).await;
        assert!(bad.stderr.contains("race.jsonl:1: "), "{bad:?}");
    }
}

/// Invalid arguments must be rejected before anything is created. `make faults` tests the parts
/// that need root.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_fault_is_a_usage_error() {
    let unknown = run(2, "faults nonsense", &[]).await;
    let stderr = unknown.stderr;
    assert!(stderr.contains("nonsense") && stderr.contains("isolate"));
    run(2, "faults", &[]).await;
}

/// These benchmarks need a real cluster, so only the startup failure is tested here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_startup_failure_includes_its_output() {
    let folder = tempfile::tempdir().unwrap();
    let path_to = |name: &str| folder.path().join(name).display().to_string();
    // The second program ends without a cluster, and prints its arguments.
    for (program, expected) in [
        (path_to("none"), &["cannot start"][..]),
        (
            "/bin/echo".to_owned(),
            &["3 nodes did not start", "--nodes 3"],
        ),
    ] {
        for bench in ["bench growth --nodes 3", "bench factors"] {
            let output = run(
                1,
                bench,
                &["--castor", &program, "--folder", &path_to("own")],
            )
            .await;
            let is_reported = expected.iter().all(|part| output.stderr.contains(part));
            assert!(is_reported, "{output:?}");
        }
    }
    let remaining = std::fs::read_dir(path_to("own")).map(Iterator::count);
    assert_eq!(
        remaining.unwrap_or(0),
        0,
        "the temporary directories must be removed"
    );
}
