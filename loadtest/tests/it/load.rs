//! Tests that the load of `bench saturate` passes a correct server, finds each mistake by its own
//! rule, and counts its operations; and that `bench ceiling` compares with a server that returns the
//! same answers.

use std::sync::Arc;
use std::time::Duration;

use castor_loadtest::bench::load::target::{Target, Way};
use castor_loadtest::bench::load::{self, Measured, Operation, Plan};
use castor_loadtest::clock;
use castor_loadtest::cluster::Cluster;
use castor_loadtest::judge::Mistake;
use castor_loadtest::lab::Lab;
use castor_loadtest::stop::Stop;
use clap::ValueEnum as _;

use crate::fake_cas::{Defect, PASSWORD, USER};
use crate::setup::{DEFECTS, Setup, account, each, run};

fn plan(operation: Operation, rate: Option<f64>) -> Plan {
    Plan {
        operation,
        connections: 3,
        rate,
        warm: Duration::ZERO,
        time: Duration::from_millis(400),
        replay_every: 3,
        progress: None,
    }
}

async fn start_target(defects: &[Defect], way: Way) -> (Setup, Arc<Target>) {
    let setup = Setup::new(defects).await;
    let target = Target::cluster(&setup.lab(), way, 3).await.unwrap();
    (setup, target)
}

/// Doubles the time of a load until it has a wrong answer or enough operations, so that a slow machine does the same work.
async fn measure(defects: &[Defect], operation: Operation, way: Way, enough: u64) -> Measured {
    let (_setup, target) = start_target(defects, way).await;
    let mut plan = plan(operation, None);
    loop {
        let measured = load::run(&target, &plan, &Stop::new()).await.unwrap();
        if measured.tally.wrong() > 0 || measured.operations >= enough {
            return measured;
        }
        plan.time *= 2;
        assert!(plan.time.as_secs() < 60, "{:?}", measured.tally);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_honest_server_passes_every_operation() {
    let all = Operation::value_variants().iter();
    let cases = all.flat_map(|operation| [(*operation, Way::Front), (*operation, Way::Nodes)]);
    each(cases, |(operation, way)| async move {
        // On a very busy machine tickets expire, which is no mistake of the server.
        let measured = measure(&[Defect::TicketsNeverDie], operation, way, 1).await;
        assert_eq!(measured.tally.wrong(), 0, "{:?}", measured.tally);
        assert!(measured.operations > 0, "{operation:?} {way:?}");
        assert!(measured.whole.count() >= measured.operations);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_sin_is_caught_by_its_rule() {
    each(DEFECTS, |(defect, verdict)| async move {
        let measured = measure(&[defect], Operation::Pair, Way::Nodes, 30).await;
        let count = measured.tally.count(verdict);
        assert!(count > 0, "{defect:?}: {:?}", measured.tally);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_a_rate_as_many_are_done_as_are_due() {
    let (_setup, target) = start_target(&[Defect::TicketsNeverDie], Way::Front).await;
    let mut plan = plan(Operation::Pair, Some(10.0));
    plan.time = Duration::from_secs(2);
    let measured = load::run(&target, &plan, &Stop::new()).await.unwrap();
    assert_eq!(measured.tally.wrong(), 0, "{:?}", measured.tally);
    // 20 are due within 2 s; on a busy machine many are answered later.
    assert!(
        (1..=20).contains(&measured.operations),
        "{}",
        measured.operations
    );
    assert_eq!(measured.whole.count(), 20);
}

/// A load with one connection and its own time-out.
async fn alone(defect: Defect, plan: Plan, patience: Duration, stop: &Stop) -> Measured {
    let setup = Setup::new(&[defect, Defect::TicketsNeverDie]).await;
    let service = "http://127.0.0.1/app{n}";
    let cluster = Cluster::read(&setup.cluster).unwrap();
    let lab = Lab::of(cluster, patience, service, 1).unwrap();
    let target = Target::cluster(&lab, Way::Front, 1).await.unwrap();
    load::run(&target, &plan, stop).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_due_and_waited_counts_as_long_as_it_waited() {
    let mut slow = plan(Operation::Pair, Some(50.0));
    slow.connections = 1;
    let patience = Duration::from_secs(20);
    let measured = alone(
        Defect::SlowValidations,
        slow.clone(),
        patience,
        &Stop::new(),
    )
    .await;
    assert_eq!(measured.tally.wrong(), 0, "{:?}", measured.tally);
    // 20 are due within 400 ms, and each takes at least 150 ms of the one connection.
    assert_eq!(
        (measured.whole.count(), measured.validate.count()),
        (20, 20)
    );
    assert!(measured.unsent >= 17 && measured.asked.count() <= 3);
    assert_eq!(measured.unsent + measured.asked.count(), 20);
    let patience = Duration::from_secs(1);
    let measured = alone(Defect::Hangs, slow, patience, &Stop::new()).await;
    assert_eq!(measured.validate.count(), 20);
    assert!(measured.tally.count(Mistake::Unanswered) > 0 || measured.unsent == 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_does_not_answer_holds_no_load_up() {
    each([None, Some(50.0)], |rate| async move {
        let plan = plan(Operation::Validate, rate);
        let patience = Duration::from_secs(1);
        let measured = alone(Defect::Hangs, plan.clone(), patience, &Stop::new()).await;
        assert_eq!(measured.operations, 0);
        assert!(measured.tally.count(Mistake::Unanswered) > 0, "{rate:?}");
        // When the run is ended, it does not wait for answers.
        let stop = Stop::new();
        let patience = Duration::from_secs(600);
        let load = alone(Defect::Hangs, plan, patience, &stop);
        let (measured, ()) = tokio::join!(load, async {
            clock::pause(Duration::from_millis(100)).await;
            stop.set();
        });
        assert_eq!(measured.operations, 0);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sign_outs_are_measured_without_the_sign_ins_before_them() {
    let began = clock::monotonic();
    let measured = measure(&[], Operation::Logout, Way::Front, 1).await;
    let all = clock::since(began);
    assert_eq!(measured.tally.wrong(), 0, "{:?}", measured.tally);
    assert!(measured.operations > 0);
    // Two rounds of sign-ins take a second and a half each.
    assert!(measured.seconds + 3.0 <= all.as_secs_f64());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_is_compared_with_constant_answers() {
    let setup = Setup::new(&[Defect::TicketsNeverDie]).await;
    let (record, folder) = (setup.path("record.json"), setup.path("constant"));
    let theirs = setup.folder.path().join("constant/letter");
    std::fs::create_dir_all(theirs.parent().unwrap()).unwrap();
    std::fs::write(&theirs, "dear").unwrap();
    let ceiling = "bench ceiling --time 1 --rounds 1 --connections 2 --cluster";
    let cluster = setup.path("cluster.json");
    let more = [cluster.as_str(), "--folder", &folder, "--json", &record];
    let done = run(0, ceiling, &more).await;
    let says = done.out;
    for name in ["issue_of_bare_axum: ", "validate_of_bare_axum: "] {
        let line = says.lines().find(|line| line.starts_with(name));
        let line = line.unwrap_or_else(|| panic!("{name}: {says}"));
        let ratio: f64 = line.rsplit(' ').next().unwrap().parse().unwrap();
        assert!(line.contains(" ratio ") && ratio > 0.0, "{line}");
    }
    let record: serde_json::Value =
        serde_json::from_str(&std::fs::read_to_string(&record).unwrap()).unwrap();
    assert_eq!(record["kind"], "bench");
    assert_eq!(record["verdict"]["wrong"], 0);
    let folder = std::fs::read_dir(folder).unwrap();
    let left: Vec<_> = folder.map(|entry| entry.unwrap().path()).collect();
    assert_eq!(left, [theirs], "what was there before stays, nothing else");
}

/// A server of which only URL and accounts are known.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_server_is_saturated_and_its_history_is_judged() {
    let cases = [
        (Defect::TicketsNeverDie, "pair", 0),
        (Defect::TicketsNeverDie, "issue", 0),
        (Defect::TicketsNeverDie, "validate", 0),
        (Defect::TicketsNeverDie, "logout", 0),
        (Defect::ValidatesTwice, "pair", 1),
    ];
    each(cases, |(defect, operation, code)| async move {
        let setup = Setup::new(&[defect]).await;
        let (history, accounts) = (setup.path("saturate.jsonl"), setup.path("accounts.toml"));
        std::fs::write(&accounts, account(USER, PASSWORD)).unwrap();
        let front = setup.lab().cluster.front.clone();
        let line = "bench saturate --time 1 --rate 30 --connections 3 --replay-every 5 --operation";
        let server = [operation, "--url", &front, "--accounts", &accounts];
        run(
            code,
            line,
            &[&server[..], &["--history", &history]].concat(),
        )
        .await;
        let checked = run(code, "check --json", &[&history]).await;
        let verdict: serde_json::Value = serde_json::from_str(&checked.out).unwrap();
        let call = operation.replace("pair", "validate");
        assert!(verdict["calls"][&call].as_u64() > Some(20), "{verdict}");
        assert_eq!(verdict["safety"]["S1"].as_u64() > Some(0), code == 1);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_most_alone_is_one_step() {
    let setup = Setup::new(&[Defect::TicketsNeverDie]).await;
    let (cluster, record) = (setup.path("cluster.json"), setup.path("most.json"));
    let line = "bench saturate --most --time 1 --connections 3 --cluster";
    let done = run(0, line, &[&cluster, "--json", &record]).await;
    assert!(done.out.contains("pair_rate"), "{}", done.out);
    let record: serde_json::Value =
        serde_json::from_str(&std::fs::read_to_string(&record).unwrap()).unwrap();
    assert_eq!(record["tables"][0]["rows"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_cannot_be_asked_is_wrong_usage() {
    let setup = Setup::new(&[]).await;
    let front = setup.lab().cluster.front.clone();
    let cluster = setup.path("cluster.json");
    for (more, word) in [
        (&["--url", &front][..], "--accounts"),
        (&["--url", &front, "--nodes"], "--nodes"),
        (
            &["--url", "https://192.0.2.1/cas", "--cluster", &cluster],
            "--i-own-this-target",
        ),
    ] {
        let done = run(2, "bench saturate", more).await;
        assert!(done.err.contains(word), "{done:?}");
    }
}
