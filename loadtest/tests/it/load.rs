//! Tests the load generator behind `bench saturate` and `bench ceiling`.

use std::sync::Arc;
use std::time::Duration;

use castor_loadtest::bench::load::target::{LoadTarget, RequestRoute};
use castor_loadtest::bench::load::{self, LoadOperation, LoadPlan, LoadResult};
use castor_loadtest::clock;
use castor_loadtest::cluster::ClusterInfo;
use castor_loadtest::harness::Harness;
use castor_loadtest::stop::StopSignal;
use castor_loadtest::verify::FailureKind;
use clap::ValueEnum as _;

use crate::fake_cas::{PASSWORD, ServerDefect, USER};
use crate::setup::{DEADLINE, DEFECTS, FakeCluster, account_entry, for_each_case, run};

fn plan(operation: LoadOperation, rate: Option<f64>) -> LoadPlan {
    LoadPlan {
        operation,
        connections: 3,
        rate,
        warmup: Duration::ZERO,
        duration: Duration::from_millis(400),
        replay_every: 3,
        progress: None,
    }
}

pub async fn start_target(
    defects: &[ServerDefect],
    route: RequestRoute,
) -> (FakeCluster, Arc<LoadTarget>) {
    let setup = FakeCluster::new(defects).await;
    let target = LoadTarget::for_cluster(&setup.harness(), route, 3)
        .await
        .unwrap();
    (setup, target)
}

/// Doubles the duration until there is a failure or enough operations, so that slow machines do the
/// same work.
async fn measure(
    defects: &[ServerDefect],
    operation: LoadOperation,
    route: RequestRoute,
    min_operations: u64,
) -> LoadResult {
    let (_setup, target) = start_target(defects, route).await;
    let mut plan = plan(operation, None);
    loop {
        let result = load::run(&target, &plan, &StopSignal::new()).await.unwrap();
        if result.tally.failure_count() > 0 || result.operations >= min_operations {
            return result;
        }
        plan.duration *= 2;
        assert!(plan.duration.as_secs() < 60, "{:?}", result.tally);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn correct_server_passes_every_operation() {
    let operations = LoadOperation::value_variants().iter();
    let cases = operations.flat_map(|operation| {
        [
            (*operation, RequestRoute::Proxy),
            (*operation, RequestRoute::Nodes),
        ]
    });
    for_each_case(cases, |(operation, route)| async move {
        // On a very busy machine, tickets could expire through no fault of the server.
        let result = measure(&[ServerDefect::TicketsNeverExpire], operation, route, 1).await;
        assert_eq!(result.tally.failure_count(), 0, "{:?}", result.tally);
        assert!(result.operations > 0, "{operation:?} {route:?}");
        assert!(result.total.count() >= result.operations);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_defect_is_detected() {
    for_each_case(DEFECTS, |(defect, expected)| async move {
        let result = measure(&[defect], LoadOperation::Pair, RequestRoute::Nodes, 30).await;
        let count = result.tally.count(expected);
        assert!(count > 0, "{defect:?}: {:?}", result.tally);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fixed_rate_runs_every_scheduled_operation() {
    let (_setup, target) =
        start_target(&[ServerDefect::TicketsNeverExpire], RequestRoute::Proxy).await;
    let mut plan = plan(LoadOperation::Pair, Some(10.0));
    plan.duration = Duration::from_secs(2);
    let result = load::run(&target, &plan, &StopSignal::new()).await.unwrap();
    assert_eq!(result.tally.failure_count(), 0, "{:?}", result.tally);
    // 20 are due within 2 s, but on a busy machine many complete later.
    assert!(
        (1..=20).contains(&result.operations),
        "{}",
        result.operations
    );
    assert_eq!(result.total.count(), 20);
}

async fn run_with_timeout(
    defect: ServerDefect,
    plan: LoadPlan,
    timeout: Duration,
    stop: &StopSignal,
) -> LoadResult {
    let setup = FakeCluster::new(&[defect, ServerDefect::TicketsNeverExpire]).await;
    let service = "http://127.0.0.1/app{n}";
    let cluster = ClusterInfo::read(&setup.cluster).unwrap();
    let harness = Harness::new(cluster, timeout, service, 1).unwrap();
    let target = LoadTarget::for_cluster(&harness, RequestRoute::Proxy, 1)
        .await
        .unwrap();
    load::run(&target, &plan, stop).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsent_operations_are_recorded_with_their_wait() {
    let mut slow = plan(LoadOperation::Pair, Some(50.0));
    slow.connections = 1;
    let result = run_with_timeout(
        ServerDefect::SlowValidations,
        slow.clone(),
        DEADLINE,
        &StopSignal::new(),
    )
    .await;
    assert_eq!(result.tally.failure_count(), 0, "{:?}", result.tally);
    // 20 are due within 400 ms, and each occupies the only connection for at least 150 ms.
    assert_eq!((result.total.count(), result.validate.count()), (20, 20));
    assert!(result.unsent >= 17 && result.validate_uncorrected.count() <= 3);
    assert_eq!(result.unsent + result.validate_uncorrected.count(), 20);
    let timeout = Duration::from_secs(1);
    let result = run_with_timeout(ServerDefect::Hangs, slow, timeout, &StopSignal::new()).await;
    assert_eq!(result.validate.count(), 20);
    assert!(result.tally.count(FailureKind::NoResponse) > 0 || result.unsent == 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unresponsive_server_does_not_block_the_load() {
    for_each_case([None, Some(50.0)], |rate| async move {
        let plan = plan(LoadOperation::Validate, rate);
        let timeout = Duration::from_secs(1);
        let result = run_with_timeout(
            ServerDefect::Hangs,
            plan.clone(),
            timeout,
            &StopSignal::new(),
        )
        .await;
        assert_eq!(result.operations, 0);
        assert!(result.tally.count(FailureKind::NoResponse) > 0, "{rate:?}");
        // A stopped run does not wait for responses.
        let stop = StopSignal::new();
        let timeout = Duration::from_secs(600);
        let load = run_with_timeout(ServerDefect::Hangs, plan, timeout, &stop);
        let (result, ()) = tokio::join!(load, async {
            clock::sleep(Duration::from_millis(100)).await;
            stop.set();
        });
        assert_eq!(result.operations, 0);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logout_measurement_excludes_logins() {
    let started = clock::monotonic();
    let result = measure(&[], LoadOperation::Logout, RequestRoute::Proxy, 1).await;
    let elapsed = clock::since(started);
    assert_eq!(result.tally.failure_count(), 0, "{:?}", result.tally);
    assert!(result.operations > 0);
    // Two rounds of logins take 1.5 s each.
    assert!(result.seconds + 3.0 <= elapsed.as_secs_f64());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ceiling_compares_with_a_baseline_server() {
    let setup = FakeCluster::new(&[ServerDefect::TicketsNeverExpire]).await;
    let (record, folder) = (setup.path("record.json"), setup.path("constant"));
    let existing = setup.folder.path().join("constant/letter");
    std::fs::create_dir_all(existing.parent().unwrap()).unwrap();
    std::fs::write(&existing, "dear").unwrap();
    let ceiling = "bench ceiling --time 1 --rounds 1 --connections 2 --cluster";
    let cluster = setup.path("cluster.json");
    let extra_args = [cluster.as_str(), "--folder", &folder, "--json", &record];
    let output = run(0, ceiling, &extra_args).await;
    let stdout = output.stdout;
    for name in ["issue_of_bare_axum: ", "validate_of_bare_axum: "] {
        let line = stdout.lines().find(|line| line.starts_with(name));
        let line = line.unwrap_or_else(|| panic!("{name}: {stdout}"));
        let ratio: f64 = line.rsplit(' ').next().unwrap().parse().unwrap();
        assert!(line.contains(" ratio ") && ratio > 0.0, "{line}");
    }
    let record: serde_json::Value =
        serde_json::from_str(&std::fs::read_to_string(&record).unwrap()).unwrap();
    assert_eq!(record["kind"], "bench");
    assert_eq!(record["verdict"]["wrong"], 0);
    let folder = std::fs::read_dir(folder).unwrap();
    let remaining: Vec<_> = folder.map(|entry| entry.unwrap().path()).collect();
    assert_eq!(remaining, [existing], "only the existing file must remain");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saturate_by_url_writes_a_checkable_history() {
    let cases = [
        (ServerDefect::TicketsNeverExpire, "pair", 0),
        (ServerDefect::TicketsNeverExpire, "issue", 0),
        (ServerDefect::TicketsNeverExpire, "validate", 0),
        (ServerDefect::TicketsNeverExpire, "logout", 0),
        (ServerDefect::ValidatesTwice, "pair", 1),
    ];
    for_each_case(cases, |(defect, operation, code)| async move {
        let setup = FakeCluster::new(&[defect]).await;
        let (history, accounts) = (setup.path("saturate.jsonl"), setup.path("accounts.toml"));
        std::fs::write(&accounts, account_entry(USER, PASSWORD)).unwrap();
        let proxy_url = setup.harness().cluster.proxy_url.clone();
        let line = "bench saturate --time 1 --rate 30 --connections 3 --replay-every 5 --operation";
        let server = [operation, "--url", &proxy_url, "--accounts", &accounts];
        run(
            code,
            line,
            &[&server[..], &["--history", &history]].concat(),
        )
        .await;
        let output = run(code, "check --json", &[&history]).await;
        let verdict: serde_json::Value = serde_json::from_str(&output.stdout).unwrap();
        let call = operation.replace("pair", "validate");
        assert!(verdict["calls"][&call].as_u64() > Some(20), "{verdict}");
        assert_eq!(verdict["safety"]["S1"].as_u64() > Some(0), code == 1);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn most_flag_runs_a_single_step() {
    let setup = FakeCluster::new(&[ServerDefect::TicketsNeverExpire]).await;
    let (cluster, record) = (setup.path("cluster.json"), setup.path("most.json"));
    let line = "bench saturate --most --time 1 --connections 3 --cluster";
    let output = run(0, line, &[&cluster, "--json", &record]).await;
    assert!(output.stdout.contains("pair_rate"), "{}", output.stdout);
    let record: serde_json::Value =
        serde_json::from_str(&std::fs::read_to_string(&record).unwrap()).unwrap();
    assert_eq!(record["tables"][0]["rows"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incomplete_target_is_a_usage_error() {
    let setup = FakeCluster::new(&[]).await;
    let proxy_url = setup.harness().cluster.proxy_url.clone();
    let cluster = setup.path("cluster.json");
    for (extra_args, expected) in [
        (&["--url", &proxy_url][..], "--accounts"),
        (&["--url", &proxy_url, "--nodes"], "--nodes"),
        (
            &["--url", "https://192.0.2.1/cas", "--cluster", &cluster],
            "--i-own-this-target",
        ),
    ] {
        let output = run(2, "bench saturate", extra_args).await;
        assert!(output.stderr.contains(expected), "{output:?}");
    }
}
