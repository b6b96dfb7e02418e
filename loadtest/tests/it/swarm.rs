//! Tests that a simulation against the fake server matches the model and detects each defect.

use std::process::Command;
use std::sync::Arc;

use castor_loadtest::stop::StopSignal;
use castor_loadtest::swarm::EarlyStop;
use castor_loadtest::swarm::day::AuditEventCounts;
use castor_loadtest::swarm::gauge::NodeGauges;
use castor_loadtest::swarm::model;
use castor_loadtest::swarm::run::{SwarmOutcome, SwarmPlan, run};
use castor_loadtest::swarm::scenario::{Population, SwarmScenario};
use castor_loadtest::swarm::target::{SwarmTarget, SwarmTargetArgs};
use castor_loadtest::verify::FailureKind;
use clap::{Args as _, FromArgMatches as _};

use crate::fake_cas::ServerDefect;
use crate::setup::{FakeCluster, environment, for_each_case, wait_for_files};

/// A small Lafayette population with short sessions and more wrong passwords.
fn population() -> Population {
    let mut population = SwarmScenario::load("lafayette")
        .unwrap()
        .into_population()
        .unwrap();
    population.users = 12;
    population.minutes = 4.0;
    population.log_out = 0.5;
    population.wrong_password = 0.2;
    population.classes.truncate(1);
    population
}

fn plan(replay_share: f64) -> SwarmPlan {
    SwarmPlan {
        name: "small".to_owned(),
        scenario: SwarmScenario::Population(population()),
        seed: 7,
        time_scale: 120.0,
        replay_share,
    }
}

fn target(setup: &FakeCluster) -> SwarmTarget {
    let (cluster, own_pid) = (setup.path("cluster.json"), std::process::id());
    let line = format!(
        "swarm --cluster {cluster} --service http://127.0.0.1/app{{n}}?a=1 --timeout 120 \
         --refused-service http://127.0.0.1/refused --pid {own_pid}"
    );
    let options = SwarmTargetArgs::augment_args(clap::Command::new("swarm"));
    let options = options.get_matches_from(line.split(' '));
    SwarmTarget::open(&SwarmTargetArgs::from_arg_matches(&options).unwrap(), 3).unwrap()
}

async fn run_with_defects(defects: &[ServerDefect], replay_share: f64) -> SwarmOutcome {
    let setup = FakeCluster::new(defects).await;
    let target = target(&setup);
    run(plan(replay_share), target, &StopSignal::new())
        .await
        .unwrap()
        .1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_is_still_measured() {
    let setup = FakeCluster::new(&[]).await;
    let mut process = Command::new("sleep").arg("60").spawn().unwrap();
    let mut harness = setup.harness();
    for node in &mut Arc::make_mut(&mut harness.cluster).nodes {
        node.pid = process.id();
    }
    let gauges = NodeGauges::new(&harness, &[], &[]);
    process.kill().unwrap();
    process.wait().unwrap();
    let readings = gauges.read().await;
    assert!(readings.iter().all(Option::is_some), "{readings:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn correct_server_matches_the_model() {
    // Legitimate differences between CAS servers must be accepted.
    for quirks in [
        &[][..],
        &[ServerDefect::RefusesWithForm, ServerDefect::RedirectsLogins],
    ] {
        let outcome = run_with_defects(quirks, 0.3).await;
        let stats = &outcome.stats;
        assert_eq!(stats.tally.failure_count(), 0, "{:?}", stats.tally);
        let model = model::predict(&population(), 7);
        let mut total = stats.minutes.total();
        total += stats.after_end;
        assert_eq!(total.replays, stats.replayed);
        total.replays = 0;
        assert_eq!(total, model.total());
        assert!(model.total().failed_logins > 0 && model.total().logouts > 0);
        assert!(stats.replayed > 20, "{}", stats.replayed);
        assert_eq!(
            (outcome.early_stop.as_ref(), stats.aborted_sessions),
            (None, 0)
        );
        assert!(outcome.cpu_seconds().unwrap() > 0.0);
        let record = castor_loadtest::swarm::record::build(&outcome, environment());
        assert!(record.verdict.passed() && record.verdict.verified > 500);
        let text = serde_json::to_string(&record).unwrap();
        assert!(!text.contains("ST-"), "the record contains a ticket");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_defect_is_detected() {
    let cases = [
        (ServerDefect::WrongUser, FailureKind::WrongUser),
        (ServerDefect::WrongAttributes, FailureKind::WrongAttributes),
        (ServerDefect::RefusesLiveTickets, FailureKind::Refused),
        (ServerDefect::LosesSessions, FailureKind::SessionLost),
        (ServerDefect::IssuesTwice, FailureKind::IssuedTwice),
        (ServerDefect::NoNamespace, FailureKind::Malformed),
        (ServerDefect::Unavailable, FailureKind::Unavailable),
        (
            ServerDefect::AcceptsAnyPassword,
            FailureKind::PasswordAccepted,
        ),
    ];
    for_each_case(cases, |(defect, expected)| async move {
        let setup = FakeCluster::new(&[defect]).await;
        let target = target(&setup);
        let stop = StopSignal::new();
        let Ok((_, outcome)) = run(plan(0.3), target, &stop).await else {
            // These defects can already fail the preflight check.
            assert!(
                matches!(
                    defect,
                    ServerDefect::NoNamespace | ServerDefect::Unavailable
                ),
                "{defect:?}"
            );
            return;
        };
        let tally = &outcome.stats.tally;
        assert!(tally.count(expected) > 0, "{defect:?}: {tally:?}");
        let stats = &outcome.stats;
        let timed = [&stats.login, &stats.ticket, &stats.validate, &stats.logout];
        let requests = timed.iter().map(|times| times.count()).sum::<u64>() + stats.replayed;
        assert_eq!(tally.total(), requests, "{defect:?} is counted once");
        let record = castor_loadtest::swarm::record::build(&outcome, environment());
        assert!(!record.verdict.passed(), "{defect:?} passed");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preflight_reports_a_ticket_without_a_login() {
    let setup = FakeCluster::new(&[ServerDefect::IssuesWithoutLogin]).await;
    let error = setup.harness().preflight().await.unwrap_err().to_string();
    assert!(error.contains("issued a ticket without a login"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accepted_replay_is_detected() {
    let outcome = run_with_defects(
        &[
            ServerDefect::ValidatesTwice,
            ServerDefect::TicketsNeverExpire,
        ],
        0.5,
    )
    .await;
    let tally = &outcome.stats.tally;
    assert!(tally.count(FailureKind::ValidatedTwice) > 0, "{tally:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupt_keeps_the_results_so_far() {
    let setup = FakeCluster::new(&[ServerDefect::TicketsNeverExpire]).await;
    let target = target(&setup);
    let stop = StopSignal::new();
    let mut plan = plan(0.1);
    let mut long = population();
    long.minutes = 400.0;
    plan.scenario = SwarmScenario::Population(long);
    let (outcome, ()) = tokio::join!(run(plan, target, &stop), async {
        wait_for_files(&setup.folder.path().join("state/tickets"), 20).await;
        stop.set();
    });
    let (_, outcome) = outcome.unwrap();
    assert_eq!(outcome.early_stop, Some(EarlyStop::Interrupted));
    assert_eq!(
        outcome.stats.tally.failure_count(),
        0,
        "{:?}",
        outcome.stats.tally
    );
    assert!(outcome.minutes > 0.05 && outcome.minutes < 300.0);
    assert!(outcome.stats.minutes.total().events() > 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn day_produces_exactly_its_events() {
    let SwarmScenario::Day(mut day) = SwarmScenario::load("new_school").unwrap() else {
        panic!("expected a day scenario");
    };
    let events = &mut day.events;
    events.authentication_success = 60;
    events.ticket_granting_ticket_created = 50;
    events.authentication_failed = 9;
    events.service_ticket_created = 80;
    events.service_ticket_not_created = 4;
    events.service_ticket_validated = 55;
    events.service_ticket_validate_failed = 7;
    events.ticket_granting_ticket_destroyed = 23;
    day.validate().unwrap();
    let expected = day.events;
    let setup = FakeCluster::new(&[ServerDefect::TicketsNeverExpire]).await;
    let plan = SwarmPlan {
        scenario: SwarmScenario::Day(day),
        time_scale: 30_000.0,
        ..plan(0.0)
    };
    let target = target(&setup);
    let (_, outcome) = run(plan, target, &StopSignal::new()).await.unwrap();
    assert_eq!(
        outcome.stats.tally.failure_count(),
        0,
        "{:?}",
        outcome.stats.tally
    );
    let mut observed = AuditEventCounts::from(outcome.total_counts());
    assert_eq!(observed.authentication_triggered, 60 + 9);
    observed.authentication_triggered = expected.authentication_triggered;
    assert_eq!(observed, expected);
    // The preflight adds one login per account, one for the denied service, and a password check at
    // each of three URLs.
    let mut total = outcome.total_counts();
    total += outcome.preflight;
    let total = AuditEventCounts::from(total);
    assert_eq!(total.service_ticket_validate_failed, 7 + 1);
    assert_eq!(total.service_ticket_not_created, 4 + 1);
    assert_eq!(total.ticket_granting_ticket_created, 50 + 1 + 1);
    assert_eq!(total.authentication_success, 60 + 1 + 1 + 3);
    let record = castor_loadtest::swarm::record::build(&outcome, environment());
    assert!(record.verdict.passed());
    assert_eq!(record.tables[0].rows.len(), 9);
}
