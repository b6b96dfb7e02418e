//! Builds the run record of a simulation, with the model's predictions next to the measurements.

use super::context::EarlyStop;
use super::counts::{EventCounts, MinuteCounts};
use super::curves::SeriesBuilder;
use super::day::AuditEventCounts;
use super::run::SwarmOutcome;
use super::scenario::{Population, SwarmScenario};
use super::{day_record, drift, model};
use crate::environment::RunEnvironment;
use crate::run::build::{as_f64, rate_over};
use crate::run::{LineStyle, Plot, ReportTable, RunCompletion, RunKind, RunRecord, RunVerdict};

/// Builds the record, even for a run that ended early.
pub fn build(outcome: &SwarmOutcome, environment: RunEnvironment) -> RunRecord {
    match &outcome.plan.scenario {
        SwarmScenario::Population(population) => {
            build_for_population(outcome, population, environment)
        }
        SwarmScenario::Day(day) => day_record::build(outcome, day, environment),
    }
}

fn build_for_population(
    outcome: &SwarmOutcome,
    population: &Population,
    environment: RunEnvironment,
) -> RunRecord {
    let title = format!(
        "{}: {} users, {} minutes at time scale {}",
        outcome.plan.name, population.users, population.minutes, outcome.plan.time_scale
    );
    let mut run = RunRecord::new(RunKind::Swarm, title, environment);
    run.add_note(population.about.clone());
    let model = model::predict(population, outcome.plan.seed);
    add_event_table(&mut run, outcome, &model);
    run.add_figure("events_per_minute", outcome.events_per_minute(), "1/min");
    run.add_figure("net_sessions_per_minute", outcome.net_per_minute(), "1/min");
    add_published_comparison(&mut run, outcome, population);
    add_common_results(&mut run, outcome);
    add_event_plot(&mut run, outcome, &model);
    run
}

/// Adds the results that all scenarios share.
pub(super) fn add_common_results(run: &mut RunRecord, outcome: &SwarmOutcome) {
    add_verdict(run, &[outcome]);
    let requests = outcome.total_counts().requests;
    run.add_figure("requests", rate_over(requests, outcome.seconds), "1/s");
    add_cpu_usage(run, outcome);
    let preflight = outcome.preflight;
    run.add_note(format!(
        "The preflight check made {} logins with {} logouts, {} password checks, {} refused \
         ticket requests and {} refused validations. They appear in the audit log and in the \
         counts by audit action, but in no other figure.",
        preflight.logins,
        preflight.logouts,
        preflight.password_checks,
        preflight.denied_tickets,
        preflight.replays
    ));
    let mut total = outcome.total_counts();
    total += preflight;
    for (name, count) in AuditEventCounts::from(total).rows() {
        run.add_figure(name, as_f64(count), "");
    }
    add_latencies(run, outcome, "");
    drift::add_to_record(run, outcome);
    let mut curves = SeriesBuilder::default();
    curves.add_run(outcome, 0.0);
    curves.add_to_record(run);
}

/// Sets the duration, completion status and verdict from one or more outcomes.
pub fn add_verdict(run: &mut RunRecord, outcomes: &[&SwarmOutcome]) {
    let mut tally = crate::verify::ResponseTally::default();
    let (mut replayed, mut aborted) = (0, 0);
    for outcome in outcomes {
        run.time_scale = outcome.plan.time_scale;
        run.duration_secs += outcome.seconds;
        replayed += outcome.stats.replayed;
        aborted += outcome.stats.aborted_sessions;
        tally.merge(outcome.stats.tally.clone());
        note_generator_lag(run, outcome);
    }
    run.verdict = RunVerdict::from(&tally);
    note_missing_accounts(run, outcomes);
    run.require_verified_responses();
    for outcome in outcomes {
        match &outcome.early_stop {
            None => continue,
            Some(EarlyStop::Interrupted) => {
                run.add_note("interrupted: the figures are of the part that ran")
            }
            Some(EarlyStop::Aborted(reason)) => run.fail(format!("given up: {reason}")),
        };
        run.ended = RunCompletion::Interrupted;
    }
    run.add_figure("tickets_tried_again", as_f64(replayed), "");
    run.add_figure("lives_cut_short", as_f64(aborted), "");
    run.add_figure(
        "sessions_lost",
        as_f64(tally.count(crate::verify::FailureKind::SessionLost)),
        "",
    );
}

/// Adds a note and amends the title if there are fewer accounts than the scenario requires.
fn note_missing_accounts(run: &mut RunRecord, outcomes: &[&SwarmOutcome]) {
    let required = |outcome: &SwarmOutcome| usize::from(outcome.plan.scenario.accounts());
    if let Some(lacking) = outcomes
        .iter()
        .find(|outcome| outcome.accounts < required(outcome))
    {
        let summary = format!(
            "{} of the scenario's {} accounts",
            lacking.accounts,
            required(lacking)
        );
        run.title = format!("{}, {summary}", run.title);
        run.add_note(format!("{summary}: --accounts gives the others"));
    }
}

/// Reports steps that started late. A slow load generator reduces the load and makes the server
/// look slow.
fn note_generator_lag(run: &mut RunRecord, outcome: &SwarmOutcome) {
    let missed = outcome.stats.after_end.events();
    if missed > 0 {
        run.add_figure(
            &format!(
                "events_after_the_end_{}",
                outcome.plan.name.replace(' ', "_")
            ),
            as_f64(missed),
            "",
        );
    }
    let p99 = outcome.stats.start_delay.percentile_ms(99.0) / 1000.0 * outcome.plan.time_scale;
    if p99 > outcome.plan.scenario.max_step_delay() {
        run.note_shortfall(format!(
            "{}: 1 % of the steps began {p99:.1} s late in simulated time: the server or this \
             machine is too slow for this time scale",
            outcome.plan.name
        ));
    }
}

fn add_event_table(run: &mut RunRecord, outcome: &SwarmOutcome, model: &MinuteCounts) {
    let (observed, model) = (outcome.stats.minutes.total(), model.total());
    let planned_minutes = outcome.plan.scenario.minutes();
    let rows = event_rows(&observed, &model);
    run.tables.push(ReportTable::from_items(
        "What happened",
        rows,
        |(name, count, model)| {
            [
                ("event", name.into()),
                ("count", count.into()),
                (
                    "per minute",
                    round(rate_over(count, outcome.minutes)).into(),
                ),
                (
                    "model, per minute",
                    round(rate_over(model, planned_minutes)).into(),
                ),
            ]
        },
    ));
}

/// Returns the name, observed count and predicted count of each kind of event.
pub fn event_rows(observed: &EventCounts, model: &EventCounts) -> [(&'static str, u64, u64); 6] {
    [
        (
            "TICKET_GRANTING_TICKET_CREATED",
            observed.logins,
            model.logins,
        ),
        ("SERVICE_TICKET_CREATED", observed.tickets, model.tickets),
        (
            "SERVICE_TICKET_VALIDATED",
            observed.validations,
            model.validations,
        ),
        (
            "TICKET_GRANTING_TICKET_DESTROYED",
            observed.logouts,
            model.logouts,
        ),
        (
            "AUTHENTICATION_FAILED",
            observed.failed_logins,
            model.failed_logins,
        ),
        ("HTTP requests", observed.requests, model.requests),
    ]
}

fn add_published_comparison(run: &mut RunRecord, outcome: &SwarmOutcome, population: &Population) {
    let Some(expect) = population.expect else {
        return;
    };
    let total = outcome.stats.minutes.total();
    let rows = [
        (
            "requests per second",
            expect.requests_per_second,
            rate_over(total.requests, outcome.minutes) / 60.0,
        ),
        (
            "authentications per hour",
            expect.authentications_per_hour,
            rate_over(total.validations, outcome.minutes) * 60.0,
        ),
    ];
    let title = "Compared with the published figures, in simulated time";
    run.tables.push(ReportTable::from_items(
        title,
        rows,
        |(name, published, measured)| {
            [
                ("", name.into()),
                ("source", published.into()),
                ("measured", round(measured).into()),
                (
                    "off, %",
                    round(deviation_percent(measured, published)).into(),
                ),
            ]
        },
    ));
}

pub fn deviation_percent(measured: f64, published: f64) -> f64 {
    (measured / published - 1.0) * 100.0
}

fn add_cpu_usage(run: &mut RunRecord, outcome: &SwarmOutcome) {
    let cpu_seconds = outcome.cpu_seconds();
    let (Some(cpu_seconds), Some(share)) = (cpu_seconds, outcome.percent_of_a_core(cpu_seconds))
    else {
        run.add_note(
            "the CPU time of the nodes is not known: name them with --cluster, --pid or --metrics",
        );
        return;
    };
    run.add_figure("cpu_of_nodes", cpu_seconds, "s");
    run.add_figure_with_note(
        "core_share_of_population_time",
        share,
        "%",
        "CPU time of all nodes, divided by simulated time. In compressed time, concurrent work is cheaper and idle use is lower: measure at scale 1 for the share of a core in real time",
    );
    add_hashing_usage(run, outcome);
}

/// Reports password hashing separately, because its cost depends on a server setting.
fn add_hashing_usage(run: &mut RunRecord, outcome: &SwarmOutcome) {
    let (Some(hashing), Some(without_hashing)) =
        (outcome.hashing_cpu, outcome.cpu_without_hashing())
    else {
        run.add_note("the share of password hashing is not known: no page of --metrics has it");
        return;
    };
    run.add_figure("cpu_of_password_hashing", hashing, "s");
    run.add_figure("cpu_without_hashing", without_hashing, "s");
    for (name, cpu_seconds) in [
        ("core_share_of_hashing", hashing),
        ("core_share_without_hashing", without_hashing),
    ] {
        if let Some(share) = outcome.percent_of_a_core(Some(cpu_seconds)) {
            run.add_figure(name, share, "%");
        }
    }
}

/// Adds the latencies, prefixing their names.
pub fn add_latencies(run: &mut RunRecord, outcome: &SwarmOutcome, prefix: &str) {
    let observed = &outcome.stats;
    for (name, latencies) in [
        ("log in (page and form)", &observed.login),
        ("ticket", &observed.ticket),
        ("validate", &observed.validate),
        ("log out", &observed.logout),
        ("lateness of the generator", &observed.start_delay),
    ] {
        run.add_latency(&format!("{prefix}{name}"), latencies);
    }
}

fn add_event_plot(run: &mut RunRecord, outcome: &SwarmOutcome, model: &MinuteCounts) {
    let title = "Events per simulated minute";
    let mut plot = Plot::new(title, "minute", "events");
    let points = |minutes: &MinuteCounts| -> Vec<(f64, f64)> {
        let events = minutes
            .as_slice()
            .iter()
            .map(|counts| as_f64(counts.events()));
        (0..).map(f64::from).zip(events).collect()
    };
    plot.add_line("measured", LineStyle::Line, points(&outcome.stats.minutes));
    plot.add_line("model", LineStyle::Dashed, points(model));
    run.plots.push(plot);
}

/// Builds a record that contains only the model's prediction.
pub fn build_for_model(
    population: &Population,
    seed: u64,
    environment: RunEnvironment,
) -> RunRecord {
    let title = format!(
        "model of {} users for {} minutes, no server asked",
        population.users, population.minutes
    );
    let mut run = RunRecord::new(RunKind::Swarm, title, environment);
    run.add_note(population.about.clone());
    let model = model::predict(population, seed);
    let total = model.total();
    let user_minutes = f64::from(population.users) * population.minutes;
    let (minutes, rows) = (population.minutes, event_rows(&total, &total));
    run.tables.push(ReportTable::from_items(
        "What the model says",
        rows,
        |(name, count, _)| {
            let per_user = round(rate_over(count, user_minutes));
            [
                ("event", name.into()),
                ("count", count.into()),
                ("per minute", round(rate_over(count, minutes)).into()),
                ("per user and minute", per_user.into()),
            ]
        },
    ));
    run.add_figure(
        "events_per_minute",
        rate_over(total.events(), population.minutes),
        "1/min",
    );
    run.add_figure(
        "events_per_user_and_minute",
        rate_over(total.events(), user_minutes),
        "1/min",
    );
    let net = total.net_sessions() / population.minutes;
    run.add_figure("net_sessions_per_minute", net, "1/min");
    run
}

/// Rounds to two decimal places.
pub fn round(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}
