//! Tests `swarm` and `trials` as programs: bad input, exit codes, files that cannot be written.

use std::path::Path;

use castor_loadtest::run::{Cell, Ended, Run, Series, Table};

use crate::fake_cas::{Defect, LOCKED, PASSWORD, USER};
use crate::setup::{Done, Setup, account, each, run};

const SMALL: &str = "swarm --users 5 --minutes 2 --time-scale 100 --seed 7 --cluster";

async fn swarm(code: i32, setup: &Setup, more: &[&str]) -> Done {
    let cluster = setup.path("cluster.json");
    run(code, SMALL, &[&[cluster.as_str()][..], more].concat()).await
}

fn table<'a>(run: &'a Run, title: &str) -> &'a Table {
    let mut tables = run.tables.iter();
    let found = tables.find(|table| table.title.starts_with(title));
    found.unwrap_or_else(|| panic!("{title}: {run:?}"))
}

fn figure(run: &Run, name: &str) -> Option<f64> {
    let found = run.figures.iter().find(|figure| figure.name == name);
    found.map(|figure| figure.value)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_leaves_record_and_history_and_its_exit_code_judges() {
    for (defect, code) in [(None, 0), (Some(Defect::WrongUser), 1)] {
        let setup = Setup::new(defect.as_slice()).await;
        let (record, history) = (setup.path("new/run.json"), setup.path("history.jsonl"));
        swarm(code, &setup, &["--json", &record, "--history", &history]).await;
        let record = Run::read(Path::new(&record)).unwrap();
        assert_eq!((record.seed, record.ended), (7, Ended::Whole));
        assert_eq!(record.verdict.passed(), code == 0);
        for (panel, name) in [("latency", "validate slowest"), ("replication lag", "aaaa")] {
            let of = |one: &&Series| one.name == name && one.panel.as_deref() == Some(panel);
            let series = record.series.iter().find(of);
            assert!(series.is_some_and(|one| !one.points.is_empty()), "{name}");
        }
        assert_eq!(table(&record, "Drift during").rows.len(), 4);
        let drift = figure(&record, "drift_of_validate_p50");
        assert!(drift.is_none(), "of so few answers: {drift:?}");
        run(code, "check", &[&history]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drift_is_told_when_there_are_answers_enough() {
    let setup = Setup::new(&[]).await;
    let (cluster, record) = (setup.path("cluster.json"), setup.path("run.json"));
    let line = "swarm --users 40 --minutes 4 --time-scale 40 --cluster";
    run(0, line, &[&cluster, "--json", &record]).await;
    let record = Run::read(Path::new(&record)).unwrap();
    for name in ["drift_of_validate_p50", "drift_of_validate_p99"] {
        assert!(figure(&record, name).is_some_and(|drift| drift > 0.0));
    }
    // The cost of passwords is next to that of everything else, and both together are the total.
    for names in [
        "cpu_of_nodes cpu_of_password_hashing cpu_without_hashing",
        "core_share_of_population_time core_share_of_hashing core_share_without_hashing",
    ] {
        let figures = names.split(' ').map(|name| figure(&record, name).unwrap());
        let figures: Vec<f64> = figures.collect();
        assert!(figures.iter().all(|figure| *figure > 0.0), "{figures:?}");
        let rest = figures[0] - figures[1] - figures[2];
        assert!(rest.abs() < 1e-6, "{figures:?}");
    }
}

/// Servers that a population, or a bench, cannot use, and the message before any user starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_missing_is_named_before_anybody_hatches() {
    let day = "swarm --scenario new_school --time-scale 10000 --cluster";
    let hasty = SMALL.replace("--cluster", "--timeout 1 --cluster");
    for (defect, line, words) in [
        (Defect::Broken, SMALL, ["500", "log"]),
        (Defect::NoForm, SMALL, ["no form", "context path"]),
        (
            Defect::PostsElsewhere,
            "bench pairs --cluster",
            ["another server", "nothing is sent"],
        ),
        (Defect::NoServices, SMALL, ["403", "--service"]),
        (Defect::BreaksSignIns, SMALL, ["the server says 500", "log"]),
        (
            Defect::HangsSignIns,
            &hasty,
            ["no answer in time", "--timeout"],
        ),
        (
            Defect::AsksForMore,
            SMALL,
            ["an SSO cookie", "second factor"],
        ),
        (Defect::NoRest, day, ["404", "http.rest = true"]),
        (
            Defect::RefusesNobody,
            day,
            ["did not deny", "--refused-service"],
        ),
    ] {
        let setup = Setup::new(&[defect]).await;
        let done = run(3, line, &[&setup.path("cluster.json")]).await;
        assert!(words.iter().all(|word| done.err.contains(word)), "{done:?}");
        assert!(!done.err.contains("or the password is wrong"), "{done:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn targets_and_options_that_cannot_be_are_named() {
    let setup = Setup::new(&[Defect::TicketsNeverDie]).await;
    // This port was free a moment ago.
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/cas", free.local_addr().unwrap());
    drop(free);
    let done = swarm(3, &setup, &["--url", &url]).await;
    let says = done.err;
    assert!(says.contains("no connection") && says.contains(&url));
    for (more, word) in [
        (["--url", "https://192.0.2.1/cas"], "--i-own-this-target"),
        (["--scenario", "nonsense"], "nonsense"),
        (
            ["--accounts", "/nonexistent/accounts.toml"],
            "accounts.toml",
        ),
        (["--replay", "2"], "--replay"),
    ] {
        let done = swarm(2, &setup, &more).await;
        assert!(done.err.contains(word), "{done:?}");
    }
    run(2, "swarm --time-scale 0 --model", &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accounts_that_cannot_sign_in_are_told_by_cause_and_without_passwords() {
    let refused = "or the password is wrong";
    let setup = Setup::new(&[Defect::Throttles]).await;
    let file = setup.path("accounts.toml");
    let told = async |accounts: String| {
        std::fs::write(&file, accounts).unwrap();
        let done = swarm(3, &setup, &["--accounts", &file]).await;
        done.err
    };
    let others = account("stranger", "secret-1") + &account("another", "secret-2");
    let says = told(account(USER, PASSWORD) + &others).await;
    for word in ["2 of 3 accounts", "another: ", "stranger: ", "--accounts"] {
        assert!(says.contains(word), "{word}: {says}");
    }
    for word in ["secret", "WrongPassword", USER] {
        assert!(!says.contains(word), "{word}: {says}");
    }
    // The accounts fail for two reasons: each message has its own accounts and its own advice.
    let says = told(account(LOCKED, "secret") + &account("stranger", "secret")).await;
    let causes: Vec<&str> = says.split("1 of 2 accounts").skip(1).collect();
    let cause = |user: &str| {
        let found = causes.iter().find(|cause| cause.contains(user));
        found.copied().unwrap_or_else(|| panic!("{user}: {says}"))
    };
    let (locked, stranger) = (cause("locked: "), cause("stranger: "));
    for word in ["423", "30 s", "authn.throttle.enabled = false"] {
        assert!(locked.contains(word), "{word}: {says}");
    }
    assert!(stranger.contains(refused) && stranger.contains("--accounts"));
    assert!(!locked.contains(refused) && !stranger.contains("423"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_of_a_stranger_is_refused() {
    let setup = Setup::new(&[Defect::TicketsNeverDie]).await;
    let authority = || rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let (served, other) = (authority(), setup.path("other.pem"));
    std::fs::write(&other, authority().cert.pem()).unwrap();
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
    let done = swarm(3, &setup, &["--url", &url, "--ca", &other]).await;
    let says = done.err;
    assert!(says.contains("not trusted") && says.contains("--ca"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_breaks_leaves_a_record() {
    let setup = Setup::new(&[Defect::BreaksLater]).await;
    let (cluster, record) = (setup.path("cluster.json"), setup.path("run.json"));
    let line = "swarm --users 5 --minutes 60 --time-scale 100 --seed 7 --cluster";
    run(1, line, &[&cluster, "--json", &record]).await;
    let run = Run::read(Path::new(&record)).unwrap();
    assert!(run.ended == Ended::Interrupted && run.verdict.judged > run.verdict.wrong);
    let why = run.verdict.failures.concat();
    assert!(why.contains("given up") && why.contains("500"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_fails_the_run_and_keeps_what_can_be_kept() {
    let setup = Setup::new(&[Defect::TicketsNeverDie]).await;
    let record = setup.path("run.json");
    let done = swarm(1, &setup, &["--history", "/dev/full", "--json", &record]).await;
    assert!(done.err.contains("/dev/full"), "{done:?}");
    assert!(Run::read(Path::new(&record)).unwrap().verdict.passed());

    let done = swarm(1, &setup, &["--json", "/dev/null/run.json"]).await;
    assert!(done.out.contains("SERVICE_TICKET_CREATED"), "{done:?}");
    let kept = done.err.split("the record is in ").nth(1).unwrap();
    let kept = kept.split(" instead").next().unwrap();
    assert!(Run::read(Path::new(kept)).unwrap().verdict.passed());
    std::fs::remove_file(kept).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trials_print_both_tables_and_fail_when_the_rate_is_off() {
    // Half a minute is short compared with the time that users take to start and to send their
    // first request.
    let cases = [("100", 0), ("0.001", 1)];
    each(cases, |(within, code)| async move {
        let setup = Setup::new(&[Defect::TicketsNeverDie]).await;
        let (cluster, record) = (setup.path("cluster.json"), setup.path("trials.json"));
        let line = "trials --only 02,05 --minutes-at-most 0.5 --time-scale 10 --seed 7 --cluster";
        let more = [cluster.as_str(), "--within", within, "--json", &record];
        let done = run(code, line, &more).await;
        for word in [
            "observed and predicted",
            "Net SSO sessions per minute",
            "1496.84",
            "27.4",
        ] {
            assert!(done.out.contains(word), "{word}: {done:?}");
        }
        let run = Run::read(Path::new(&record)).unwrap();
        assert_eq!(run.verdict.wrong, 0, "{:?}", run.verdict);
        assert_eq!(run.plots.len(), 2);
        let used = table(&run, "What the nodes used");
        let mut columns = used.columns.iter();
        let hashing = columns.position(|column| column == "hashing, %").unwrap();
        let number = |row: &Vec<Cell>| matches!(row[hashing], Cell::Number(_));
        assert!(used.rows.iter().all(number), "{used:?}");
    })
    .await;
    run(2, "trials --only 07", &[]).await;
}
