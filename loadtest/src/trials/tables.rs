//! Reproduces the publication's two tables with the measured values added, and reports the nodes'
//! resource usage.

use super::published::{PREDICTED, TRIALS};
use super::regression::RegressionLine;
use super::{TrialResult, build_population};
use crate::environment::RunEnvironment;
use crate::histogram::LatencyHistogram;
use crate::run::{LineStyle, Plot, ReportTable, RunKind, RunRecord, TableCell};
use crate::swarm::curves::SeriesBuilder;
use crate::swarm::record::{add_latencies, add_verdict, deviation_percent, round};
use crate::swarm::{model, run::SwarmOutcome};

/// Builds the run record. `tolerance` is the allowed deviation of the event rate, in percent.
pub fn build_record(
    results: &[TrialResult],
    tolerance: f64,
    interrupted: bool,
    environment: RunEnvironment,
) -> RunRecord {
    let mut run = RunRecord::new(
        RunKind::Trials,
        "The Lafayette trials of 2017, again",
        environment,
    );
    let outcomes: Vec<&SwarmOutcome> = results.iter().map(|result| &result.outcome).collect();
    add_verdict(&mut run, &outcomes);
    if interrupted {
        run.ended = crate::run::RunCompletion::Interrupted;
    }
    let points: Vec<(f64, f64)> = results
        .iter()
        .map(|result| {
            (
                f64::from(result.trial.users),
                result.outcome.events_per_minute(),
            )
        })
        .collect();
    let line = RegressionLine::fit(&points);
    run.tables.push(events_table(results, line));
    run.tables.push(net_sessions_table(results, run.seed));
    run.tables.push(usage_table(results));
    run.plots.push(events_plot(&points, line, results));
    run.plots.push(net_sessions_plot(results));
    let mut curves = SeriesBuilder::default();
    let mut offset = 0.0;
    for result in results {
        curves.add_run(&result.outcome, offset);
        offset += result.outcome.seconds;
        add_latencies(
            &mut run,
            &result.outcome,
            &format!("{} ", result.outcome.plan.name),
        );
        check_event_rate(&mut run, result, tolerance);
    }
    curves.add_to_record(&mut run);
    if let Some(line) = line {
        run.add_figure("events_per_user_and_minute", line.slope, "1/min");
    }
    run.add_note("An event is a session that began, a ticket that was issued, or a ticket that was validated.");
    run.add_note("Trial 02: the publication's text says events per second; its table and 50 users say per minute.");
    run.add_note("Trial 06: headed 20 minutes in the publication; it lasted from 16:35 to 16:50, and does so here.");
    run.add_note(
        "Net sessions are new sessions minus logouts, per minute. They are not checked, because \
         the publication shows fewer than its own description predicts.",
    );
    run
}

/// Fails the run if a completed trial deviates too far from the published rate.
fn check_event_rate(run: &mut RunRecord, result: &TrialResult, tolerance: f64) {
    let deviation = deviation_percent(result.outcome.events_per_minute(), result.trial.events);
    let name = format!("trial_{}_events_off", result.trial.name);
    run.add_figure(&name, deviation, "%");
    if result.outcome.early_stop.is_none() && deviation.abs() > tolerance {
        run.fail(format!(
            "trial {}: events per minute are {deviation:.2} % off, the bound is {tolerance} %",
            result.trial.name
        ));
    }
}

/// "Observed and Predicted Mean Rates", with the measured values added.
fn events_table(results: &[TrialResult], line: Option<RegressionLine>) -> ReportTable {
    let title = "Events per minute, observed and predicted by regression";
    ReportTable::from_items(title, PREDICTED, |(users, predicted)| {
        let result = results.iter().find(|result| result.trial.users == users);
        let measured = result.map(|result| result.outcome.events_per_minute());
        let trial = TRIALS.iter().find(|trial| trial.users == users);
        let published = trial.map(|trial| trial.events);
        let both = measured.zip(published);
        let deviation =
            both.map(|(measured, published)| round(deviation_percent(measured, published)));
        let line = line.map(|line| line.predict(f64::from(users)));
        [
            ("users", u64::from(users).into()),
            ("published, predicted", two_decimals(Some(predicted))),
            ("published, observed", two_decimals(published)),
            ("measured, predicted", two_decimals(line)),
            ("measured, observed", two_decimals(measured)),
            ("off, %", deviation.into()),
        ]
    })
}

/// Formats a value with two decimal places, as the publication does, so that readers can compare
/// the digits.
fn two_decimals(value: Option<f64>) -> TableCell {
    match value {
        Some(value) => TableCell::from(format!("{value:.2}")),
        None => TableCell::from(value),
    }
}

/// "Effect of Number of Locusts on Increase in SSO Sessions".
fn net_sessions_table(results: &[TrialResult], seed: u64) -> ReportTable {
    ReportTable::from_items("Net SSO sessions per minute", results, |result| {
        let measured = result.outcome.net_per_minute();
        let published = result.trial.net_sessions;
        let users = f64::from(result.trial.users);
        let predicted =
            build_population(&result.trial, Some(result.outcome.plan.scenario.minutes()));
        let predicted = predicted.map(|scenario| {
            model::predict(&scenario, seed).total().net_sessions() / scenario.minutes
        });
        [
            ("trial", result.trial.name.into()),
            ("users", users.into()),
            ("minutes", round(result.outcome.minutes).into()),
            ("published", published.into()),
            ("measured", round(measured).into()),
            ("the description predicts", predicted.map(round).ok().into()),
            ("published, per user", round(published / users).into()),
            ("measured, per user", round(measured / users).into()),
        ]
    })
}

fn usage_table(results: &[TrialResult]) -> ReportTable {
    ReportTable::from_items("What the nodes used", results, |result| {
        let outcome = &result.outcome;
        let (total, hashing) = (outcome.cpu_seconds(), outcome.hashing_cpu);
        let rest = outcome.cpu_without_hashing();
        let share =
            |cpu_seconds| TableCell::from(outcome.percent_of_a_core(cpu_seconds).map(round));
        let p99 =
            |latencies: &LatencyHistogram| TableCell::from(round(latencies.percentile_ms(99.0)));
        [
            ("trial", result.trial.name.into()),
            ("users", u64::from(result.trial.users).into()),
            ("seconds on the clock", round(outcome.seconds).into()),
            ("CPU of all nodes, s", total.map(round).into()),
            ("of it hashing, s", hashing.map(round).into()),
            ("the rest, s", rest.map(round).into()),
            ("all, % of simulated time", share(total)),
            ("hashing, %", share(hashing)),
            ("the rest, %", share(rest)),
            ("ticket p99, ms", p99(&outcome.stats.ticket)),
            ("validate p99, ms", p99(&outcome.stats.validate)),
        ]
    })
}

fn events_plot(
    points: &[(f64, f64)],
    line: Option<RegressionLine>,
    results: &[TrialResult],
) -> Plot {
    let mut plot = Plot::new(
        "Events per minute by number of users",
        "users",
        "events/min",
    );
    plot.add_line("measured", LineStyle::Dots, points.to_vec());
    if let Some(line) = line {
        let point = |(users, _): (u32, f64)| (f64::from(users), line.predict(f64::from(users)));
        plot.add_line(
            "measured, regression",
            LineStyle::Line,
            PREDICTED.map(point).into(),
        );
    }
    let published = |result: &TrialResult| (f64::from(result.trial.users), result.trial.events);
    plot.add_line(
        "published",
        LineStyle::Dots,
        results.iter().map(published).collect(),
    );
    let predicted = PREDICTED.map(|(users, events)| (f64::from(users), events));
    plot.add_line("published, regression", LineStyle::Dashed, predicted.into());
    plot
}

fn net_sessions_plot(results: &[TrialResult]) -> Plot {
    let title = "Net SSO sessions per minute by number of users";
    let mut plot = Plot::new(title, "users", "sessions/min");
    let users = |result: &TrialResult| f64::from(result.trial.users);
    let measured = results
        .iter()
        .map(|result| (users(result), result.outcome.net_per_minute()));
    plot.add_line("measured", LineStyle::Dots, measured.collect());
    let published = results
        .iter()
        .map(|result| (users(result), result.trial.net_sessions));
    plot.add_line("published", LineStyle::Dots, published.collect());
    plot
}
