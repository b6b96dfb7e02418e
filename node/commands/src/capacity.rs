//! `castor capacity`: prints what a node makes of the peaks of all nodes.

use clap::Args;

use super::client::{Client, NodeArgs, read_answer};
use super::table::{self, Column, cell, harmless};
use super::{Done, Failure, print, print_json};
use castor_api::capacity::words::percent;
use castor_api::capacity::{Advice, Figure, NodePeaks, Peak, Source};

/// Reports whether the cluster has the right number of nodes. Exits with 3 if action is needed.
///
/// Each node keeps 90 days of hourly peaks. From the peaks of all nodes, the command reports
/// whether to add or remove a node, how the loss of a node or a zone would affect the cluster at
/// peak load, and which resource will run out first.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor capacity\n  castor capacity --json | jq -r .verdict\n\n\
    Exit codes: 0 capacity is sufficient, or there is too little history to tell; 1 the node \
    cannot be queried; 3 the cluster needs more nodes, CPUs or threads, or a resource will run \
    out within six weeks."
)]
pub(super) struct CapacityArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &CapacityArgs) -> Done {
    let answer = Client::new(&args.node)?.get("/admin/v1/capacity")?;
    let advice: Advice = read_answer(&answer)?;
    if args.json {
        print_json(&answer)?;
    } else {
        print(&describe(&advice))?;
    }
    match advice.needs_action {
        true => Err(Failure::NotHealthy),
        false => Ok(()),
    }
}

fn describe(advice: &Advice) -> String {
    let lines = |all: &[String]| all.iter().map(|line| harmless(line) + "\n").collect();
    let parts: [String; 4] = [
        lines(&advice.sentences),
        peaks(&advice.peaks),
        nodes(&advice.nodes),
        lines(&advice.basis),
    ];
    parts.join("\n")
}

fn peaks(peaks: &[Peak]) -> String {
    let columns: [Column<Peak>; 5] = [
        ("FIGURE", |one| label(one.figure).to_owned()),
        ("PEAK", |one| amount(one.figure, one.peak)),
        ("LIMIT", |one| {
            let is_estimate = matches!(one.figure, Figure::SignIns | Figure::Tickets);
            let about = if is_estimate { "about " } else { "" };
            cell(
                one.limit
                    .map(|limit| format!("{about}{}", amount(one.figure, limit))),
            )
        }),
        ("USED", |one| {
            cell(one.share.map(|share| format!("{} %", percent(share))))
        }),
        ("HOUR (UTC)", |one| cell(one.hour())),
    ];
    table::of(&columns, peaks)
}

fn nodes(nodes: &[NodePeaks]) -> String {
    let mut columns: Vec<Column<NodePeaks>> = vec![
        ("NODE", |one| harmless(&one.node)),
        ("HISTORY", |one| match (one.source, one.hours) {
            (Source::Measured, hours @ 0..48) => format!("{hours} h"),
            (Source::Measured, hours) => format!("{} d", (hours + 12) / 24),
            (Source::OlderRelease, _) => "older release".to_owned(),
            (Source::NoAnswer, _) => "no answer".to_owned(),
        }),
        ("PROCESSORS", |one| {
            part(Figure::Processor, one.processor.zip(one.processor_limit))
        }),
        ("MEMORY MiB", |one| {
            part(Figure::Memory, one.memory.zip(one.memory_limit))
        }),
    ];
    if nodes.iter().any(|one| one.zone.is_some()) {
        columns.insert(1, ("ZONE", |one| harmless(&cell(&one.zone))));
    }
    table::of(&columns, nodes)
}

fn label(figure: Figure) -> &'static str {
    match figure {
        Figure::SignIns => "logins per minute",
        Figure::Tickets => "tickets per minute",
        Figure::Sessions => "sessions",
        Figure::Processor => "CPUs of all nodes",
        Figure::Memory => "memory of a node, MiB",
        Figure::TicketMemory => "memory of all tickets, MiB",
        Figure::Unknown => "(of a later release)",
    }
}

fn amount(figure: Figure, value: f64) -> String {
    let digits = if figure == Figure::Processor { 2 } else { 0 };
    format!("{value:.digits$}")
}

fn part(figure: Figure, peak_and_limit: Option<(f64, f64)>) -> String {
    let text = |(peak, limit)| format!("{} of {}", amount(figure, peak), amount(figure, limit));
    cell(peak_and_limit.map(text))
}
