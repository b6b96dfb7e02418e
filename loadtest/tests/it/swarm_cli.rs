//! Tests the `swarm` and `trials` commands: invalid input, exit codes and write errors.

use std::path::Path;

use castor_loadtest::run::{ReportTable, RunCompletion, RunRecord, TableCell, TimeSeries};

use crate::fake_cas::{LOCKED_USER, PASSWORD, ServerDefect, USER};
use crate::setup::{CommandOutput, FakeCluster, account_entry, for_each_case, run};

const SMALL_SWARM: &str = "swarm --users 5 --minutes 2 --time-scale 100 --seed 7 --cluster";

async fn run_swarm(code: i32, setup: &FakeCluster, extra_args: &[&str]) -> CommandOutput {
    let cluster = setup.path("cluster.json");
    run(
        code,
        SMALL_SWARM,
        &[&[cluster.as_str()][..], extra_args].concat(),
    )
    .await
}

fn find_table<'a>(run: &'a RunRecord, title: &str) -> &'a ReportTable {
    let mut tables = run.tables.iter();
    let found = tables.find(|table| table.title.starts_with(title));
    found.unwrap_or_else(|| panic!("{title}: {run:?}"))
}

fn find_figure(run: &RunRecord, name: &str) -> Option<f64> {
    let found = run.figures.iter().find(|figure| figure.name == name);
    found.map(|figure| figure.value)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swarm_writes_record_and_history() {
    for (defect, code) in [(None, 0), (Some(ServerDefect::WrongUser), 1)] {
        let setup = FakeCluster::new(defect.as_slice()).await;
        let (record, history) = (setup.path("new/run.json"), setup.path("history.jsonl"));
        run_swarm(code, &setup, &["--json", &record, "--history", &history]).await;
        let record = RunRecord::read(Path::new(&record)).unwrap();
        assert_eq!((record.seed, record.ended), (7, RunCompletion::Complete));
        assert_eq!(record.verdict.passed(), code == 0);
        for (panel, name) in [("latency", "validate slowest"), ("replication lag", "aaaa")] {
            let matches = |series: &&TimeSeries| {
                series.name == name && series.panel.as_deref() == Some(panel)
            };
            let series = record.series.iter().find(matches);
            assert!(
                series.is_some_and(|series| !series.points.is_empty()),
                "{name}"
            );
        }
        assert_eq!(find_table(&record, "Drift during").rows.len(), 4);
        let drift = find_figure(&record, "drift_of_validate_p50");
        assert!(
            drift.is_none(),
            "too few responses to compute a drift: {drift:?}"
        );
        run(code, "check", &[&history]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drift_is_reported_with_enough_samples() {
    let setup = FakeCluster::new(&[]).await;
    let (cluster, record) = (setup.path("cluster.json"), setup.path("run.json"));
    let line = "swarm --users 40 --minutes 4 --time-scale 40 --cluster";
    run(0, line, &[&cluster, "--json", &record]).await;
    let record = RunRecord::read(Path::new(&record)).unwrap();
    for name in ["drift_of_validate_p50", "drift_of_validate_p99"] {
        assert!(find_figure(&record, name).is_some_and(|drift| drift > 0.0));
    }
    // Hashing and the remaining CPU time add up to the total.
    for names in [
        "cpu_of_nodes cpu_of_password_hashing cpu_without_hashing",
        "core_share_of_population_time core_share_of_hashing core_share_without_hashing",
    ] {
        let figures = names
            .split(' ')
            .map(|name| find_figure(&record, name).unwrap());
        let figures: Vec<f64> = figures.collect();
        assert!(figures.iter().all(|figure| *figure > 0.0), "{figures:?}");
        let rest = figures[0] - figures[1] - figures[2];
        assert!(rest.abs() < 1e-6, "{figures:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preflight_names_what_the_server_lacks() {
    let day = "swarm --scenario new_school --time-scale 10000 --cluster";
    let short_timeout = SMALL_SWARM.replace("--cluster", "--timeout 1 --cluster");
    for (defect, line, expected) in [
        (ServerDefect::Broken, SMALL_SWARM, ["500", "log"]),
        (
            ServerDefect::NoForm,
            SMALL_SWARM,
            ["no form", "context path"],
        ),
        (
            ServerDefect::PostsElsewhere,
            "bench pairs --cluster",
            ["another server", "nothing is sent"],
        ),
        (ServerDefect::NoServices, SMALL_SWARM, ["403", "--service"]),
        (
            ServerDefect::BreaksLogins,
            SMALL_SWARM,
            ["the server says 500", "log"],
        ),
        (
            ServerDefect::HangsLogins,
            &short_timeout,
            ["no answer in time", "--timeout"],
        ),
        (
            ServerDefect::RequiresMfa,
            SMALL_SWARM,
            ["an SSO cookie", "second factor"],
        ),
        (ServerDefect::NoRest, day, ["404", "http.rest = true"]),
        (
            ServerDefect::NeverDeniesAccess,
            day,
            ["did not deny", "--refused-service"],
        ),
    ] {
        let setup = FakeCluster::new(&[defect]).await;
        let output = run(3, line, &[&setup.path("cluster.json")]).await;
        assert!(
            expected.iter().all(|part| output.stderr.contains(part)),
            "{output:?}"
        );
        assert!(
            !output.stderr.contains("or the password is wrong"),
            "{output:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_targets_and_options_are_reported() {
    let setup = FakeCluster::new(&[ServerDefect::TicketsNeverExpire]).await;
    // This port was free a moment ago.
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/cas", free.local_addr().unwrap());
    drop(free);
    let output = run_swarm(3, &setup, &["--url", &url]).await;
    let stderr = output.stderr;
    assert!(stderr.contains("no connection") && stderr.contains(&url));
    for (extra_args, part) in [
        (["--url", "https://192.0.2.1/cas"], "--i-own-this-target"),
        (["--scenario", "nonsense"], "nonsense"),
        (
            ["--accounts", "/nonexistent/accounts.toml"],
            "accounts.toml",
        ),
        (["--replay", "2"], "--replay"),
    ] {
        let output = run_swarm(2, &setup, &extra_args).await;
        assert!(output.stderr.contains(part), "{output:?}");
    }
    run(2, "swarm --time-scale 0 --model", &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_failures_are_grouped_by_cause_without_passwords() {
    let refused = "or the password is wrong";
    let setup = FakeCluster::new(&[ServerDefect::Throttles]).await;
    let file = setup.path("accounts.toml");
    let stderr_for = async |accounts: String| {
        std::fs::write(&file, accounts).unwrap();
        let output = run_swarm(3, &setup, &["--accounts", &file]).await;
        output.stderr
    };
    let others = account_entry("stranger", "secret-1") + &account_entry("another", "secret-2");
    let stderr = stderr_for(account_entry(USER, PASSWORD) + &others).await;
    for part in ["2 of 3 accounts", "another: ", "stranger: ", "--accounts"] {
        assert!(stderr.contains(part), "{part}: {stderr}");
    }
    for part in ["secret", "WrongPassword", USER] {
        assert!(!stderr.contains(part), "{part}: {stderr}");
    }
    // The accounts fail for two reasons: each message has its own accounts and its own advice.
    let stderr =
        stderr_for(account_entry(LOCKED_USER, "secret") + &account_entry("stranger", "secret"))
            .await;
    let causes: Vec<&str> = stderr.split("1 of 2 accounts").skip(1).collect();
    let cause = |user: &str| {
        let found = causes.iter().find(|cause| cause.contains(user));
        found.copied().unwrap_or_else(|| panic!("{user}: {stderr}"))
    };
    let (locked, stranger) = (cause("locked: "), cause("stranger: "));
    for part in ["423", "30 s", "authn.throttle.enabled = false"] {
        assert!(locked.contains(part), "{part}: {stderr}");
    }
    assert!(stranger.contains(refused) && stranger.contains("--accounts"));
    assert!(!locked.contains(refused) && !stranger.contains("423"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untrusted_certificate_is_refused() {
    let setup = FakeCluster::new(&[ServerDefect::TicketsNeverExpire]).await;
    let self_signed = || rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let (served, other) = (self_signed(), setup.path("other.pem"));
    std::fs::write(&other, self_signed().cert.pem()).unwrap();
    let key =
        rustls_pki_types::PrivateKeyDer::try_from(served.signing_key.serialize_der()).unwrap();
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let config = rustls::ServerConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![served.cert.der().clone()], key)
        .unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = acceptor.accept(stream).await;
        }
    });
    let url = format!("https://localhost:{port}/cas");
    let output = run_swarm(3, &setup, &["--url", &url, "--ca", &other]).await;
    let stderr = output.stderr;
    assert!(stderr.contains("not trusted") && stderr.contains("--ca"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_run_still_writes_its_record() {
    let setup = FakeCluster::new(&[ServerDefect::BreaksLater]).await;
    let (cluster, record) = (setup.path("cluster.json"), setup.path("run.json"));
    let line = "swarm --users 5 --minutes 60 --time-scale 100 --seed 7 --cluster";
    run(1, line, &[&cluster, "--json", &record]).await;
    let run = RunRecord::read(Path::new(&record)).unwrap();
    assert!(run.ended == RunCompletion::Interrupted && run.verdict.verified > run.verdict.wrong);
    let reason = run.verdict.failures.concat();
    assert!(
        reason.contains("given up") && reason.contains("500"),
        "{reason}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_error_fails_the_run_but_keeps_other_output() {
    let setup = FakeCluster::new(&[ServerDefect::TicketsNeverExpire]).await;
    let record = setup.path("run.json");
    let output = run_swarm(1, &setup, &["--history", "/dev/full", "--json", &record]).await;
    assert!(output.stderr.contains("/dev/full"), "{output:?}");
    assert!(
        RunRecord::read(Path::new(&record))
            .unwrap()
            .verdict
            .passed()
    );

    let output = run_swarm(1, &setup, &["--json", "/dev/null/run.json"]).await;
    assert!(
        output.stdout.contains("SERVICE_TICKET_CREATED"),
        "{output:?}"
    );
    let fallback = output.stderr.split("the record is in ").nth(1).unwrap();
    let fallback = fallback.split(" instead").next().unwrap();
    assert!(
        RunRecord::read(Path::new(fallback))
            .unwrap()
            .verdict
            .passed()
    );
    std::fs::remove_file(fallback).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trials_print_both_tables_and_fail_when_the_rate_is_off() {
    // Half a minute is short compared with the time that users take to start and to send their
    // first request.
    let cases = [("100", 0), ("0.001", 1)];
    for_each_case(cases, |(tolerance, code)| async move {
        let setup = FakeCluster::new(&[ServerDefect::TicketsNeverExpire]).await;
        let (cluster, record) = (setup.path("cluster.json"), setup.path("trials.json"));
        let line = "trials --only 02,05 --minutes-at-most 0.5 --time-scale 10 --seed 7 --cluster";
        let extra_args = [cluster.as_str(), "--within", tolerance, "--json", &record];
        let output = run(code, line, &extra_args).await;
        for part in [
            "observed and predicted",
            "Net SSO sessions per minute",
            "1496.84",
            "27.4",
        ] {
            assert!(output.stdout.contains(part), "{part}: {output:?}");
        }
        let run = RunRecord::read(Path::new(&record)).unwrap();
        assert_eq!(run.verdict.wrong, 0, "{:?}", run.verdict);
        assert_eq!(run.plots.len(), 2);
        let usage = find_table(&run, "What the nodes used");
        let mut columns = usage.columns.iter();
        let hashing = columns.position(|column| column == "hashing, %").unwrap();
        let is_number = |row: &Vec<TableCell>| matches!(row[hashing], TableCell::Number(_));
        assert!(usage.rows.iter().all(is_number), "{usage:?}");
    })
    .await;
    run(2, "trials --only 07", &[]).await;
}
