//! The two tables of the publication, with the measured values next to the published ones, and what
//! the nodes used.
//!
//! Promises: the run fails when the events per minute of a trial deviate by more than the limit; net
//! sessions are shown next to the prediction, and not judged. Does not: hide a trial that ended early.

use super::published::{PREDICTED, TRIALS};
use super::regression::Line;
use super::{Tried, population};
use crate::environment::Environment;
use crate::histogram::Latencies;
use crate::run::{Cell, Kind, Plot, Run, Style, Table};
use crate::swarm::curves::Curves;
use crate::swarm::record::{head, latencies, off, round};
use crate::swarm::{model, run::Outcome};

/// The record of the trials; `within` is the limit in per cent.
pub fn record(tried: &[Tried], within: f64, interrupted: bool, environment: Environment) -> Run {
    let mut run = Run::new(
        Kind::Trials,
        "The Lafayette trials of 2017, again",
        environment,
    );
    let outcomes: Vec<&Outcome> = tried.iter().map(|one| &one.outcome).collect();
    head(&mut run, &outcomes);
    if interrupted {
        run.ended = crate::run::Ended::Interrupted;
    }
    let points: Vec<(f64, f64)> = tried
        .iter()
        .map(|one| (f64::from(one.trial.users), one.outcome.events_per_minute()))
        .collect();
    let line = Line::through(&points);
    run.tables.push(events(tried, line));
    run.tables.push(net_sessions(tried, run.seed));
    run.tables.push(usage(tried));
    run.plots.push(events_plot(&points, line, tried));
    run.plots.push(net_plot(tried));
    let mut curves = Curves::default();
    let mut offset = 0.0;
    for one in tried {
        curves.add(&one.outcome, offset);
        offset += one.outcome.seconds;
        latencies(
            &mut run,
            &one.outcome,
            &format!("{} ", one.outcome.plan.name),
        );
        judge(&mut run, one, within);
    }
    curves.put(&mut run);
    if let Some(line) = line {
        run.figure("events_per_user_and_minute", line.slope, "1/min");
    }
    run.note("An event is a session that began, a ticket that was issued, or a ticket that was validated.");
    run.note("Trial 02: the publication's text says events per second; its table and 50 users say per minute.");
    run.note("Trial 06: headed 20 minutes in the publication; it lasted from 16:35 to 16:50, and does so here.");
    run.note(
        "Net sessions are new sessions minus logouts, per minute. They are not checked, because \
         the publication shows fewer than its own description predicts.",
    );
    run
}

/// Whether events per minute match the published ones; only for complete trials.
fn judge(run: &mut Run, tried: &Tried, within: f64) {
    let off = off(tried.outcome.events_per_minute(), tried.trial.events);
    let name = format!("trial_{}_events_off", tried.trial.name);
    run.figure(&name, off, "%");
    if tried.outcome.early.is_none() && off.abs() > within {
        run.failed(format!(
            "trial {}: events per minute are {off:.2} % off, the bound is {within} %",
            tried.trial.name
        ));
    }
}

/// "Observed and Predicted Mean Rates", with our values.
fn events(tried: &[Tried], line: Option<Line>) -> Table {
    let title = "Events per minute, observed and predicted by regression";
    Table::of(title, PREDICTED, |(users, predicted)| {
        let one = tried.iter().find(|one| one.trial.users == users);
        let measured = one.map(|one| one.outcome.events_per_minute());
        let trial = TRIALS.iter().find(|trial| trial.users == users);
        let published = trial.map(|trial| trial.events);
        let both = measured.zip(published);
        let off = both.map(|(measured, published)| round(off(measured, published)));
        let line = line.map(|line| line.at(f64::from(users)));
        [
            ("users", u64::from(users).into()),
            ("published, predicted", exact(Some(predicted))),
            ("published, observed", exact(published)),
            ("measured, predicted", exact(line)),
            ("measured, observed", exact(measured)),
            ("off, %", off.into()),
        ]
    })
}

/// With the two decimal places of the publication, so that readers can compare the digits.
fn exact(value: Option<f64>) -> Cell {
    match value {
        Some(value) => Cell::from(format!("{value:.2}")),
        None => Cell::from(value),
    }
}

/// "Effect of Number of Locusts on Increase in SSO Sessions".
fn net_sessions(tried: &[Tried], seed: u64) -> Table {
    Table::of("Net SSO sessions per minute", tried, |one| {
        let measured = one.outcome.net_per_minute();
        let published = one.trial.net_sessions;
        let users = f64::from(one.trial.users);
        let predicted = population(&one.trial, Some(one.outcome.plan.scenario.minutes()));
        let predicted =
            predicted.map(|p| model::predict(&p, seed).total().net_sessions() / p.minutes);
        [
            ("trial", one.trial.name.into()),
            ("users", users.into()),
            ("minutes", round(one.outcome.minutes).into()),
            ("published", published.into()),
            ("measured", round(measured).into()),
            ("the description predicts", predicted.map(round).ok().into()),
            ("published, per user", round(published / users).into()),
            ("measured, per user", round(measured / users).into()),
        ]
    })
}

/// What the nodes used, and their latencies.
fn usage(tried: &[Tried]) -> Table {
    Table::of("What the nodes used", tried, |one| {
        let outcome = &one.outcome;
        let (all, hashing) = (outcome.cpu_seconds(), outcome.hashing);
        let rest = outcome.cpu_without_hashing();
        let share = |used| Cell::from(outcome.percent_of_a_core(used).map(round));
        let p99 = |latencies: &Latencies| Cell::from(round(latencies.percentile_ms(99.0)));
        [
            ("trial", one.trial.name.into()),
            ("users", u64::from(one.trial.users).into()),
            ("seconds on the clock", round(outcome.seconds).into()),
            ("CPU of all nodes, s", all.map(round).into()),
            ("of it hashing, s", hashing.map(round).into()),
            ("the rest, s", rest.map(round).into()),
            ("all, % of simulated time", share(all)),
            ("hashing, %", share(hashing)),
            ("the rest, %", share(rest)),
            ("ticket p99, ms", p99(&outcome.seen.ticket)),
            ("validate p99, ms", p99(&outcome.seen.validate)),
        ]
    })
}

fn events_plot(points: &[(f64, f64)], line: Option<Line>, tried: &[Tried]) -> Plot {
    let mut plot = Plot::new(
        "Events per minute by number of users",
        "users",
        "events/min",
    );
    plot.line("measured", Style::Dots, points.to_vec());
    if let Some(line) = line {
        let at = |(users, _): (u32, f64)| (f64::from(users), line.at(f64::from(users)));
        plot.line(
            "measured, regression",
            Style::Line,
            PREDICTED.map(at).into(),
        );
    }
    let published = |one: &Tried| (f64::from(one.trial.users), one.trial.events);
    plot.line(
        "published",
        Style::Dots,
        tried.iter().map(published).collect(),
    );
    let predicted = PREDICTED.map(|(users, events)| (f64::from(users), events));
    plot.line("published, regression", Style::Dashed, predicted.into());
    plot
}

fn net_plot(tried: &[Tried]) -> Plot {
    let title = "Net SSO sessions per minute by number of users";
    let mut plot = Plot::new(title, "users", "sessions/min");
    let users = |one: &Tried| f64::from(one.trial.users);
    let measured = tried
        .iter()
        .map(|one| (users(one), one.outcome.net_per_minute()));
    plot.line("measured", Style::Dots, measured.collect());
    let published = tried.iter().map(|one| (users(one), one.trial.net_sessions));
    plot.line("published", Style::Dots, published.collect());
    plot
}
