//! Renders the audit report: the nine standard CAS actions that operators compare, the other
//! actions, and the nodes.

use serde_json::{Map, Value, json};

use super::super::table::format_table;
use super::interval::format_time;
use super::tally::{AuditTally, EventGap, NodeTally};
use castor_audit::AuditAction;
use castor_util::formatting::pluralize;

const MAX_GAPS_PER_NODE: usize = 5;

pub(super) fn format_thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Rounds to a whole number, but never shows a nonzero average as 0.
fn format_average(per_day: f64) -> String {
    if per_day > 0.0 && per_day < 0.5 {
        return "<1".to_owned();
    }
    let rounded = per_day.round() as u64;
    format_thousands(rounded)
}

fn align_right(rows: &mut [Vec<String>], column: usize) {
    let cells = rows.iter().filter_map(|row| row.get(column));
    let width = cells.map(|c| c.chars().count()).max().unwrap_or(0);
    for cell in rows.iter_mut().filter_map(|row| row.get_mut(column)) {
        *cell = format!("{cell:>width$}");
    }
}

fn event_row(tally: &AuditTally, name: String, total: u64) -> Vec<String> {
    let per_day = format_average(tally.interval.per_day(total));
    vec![name, format_thousands(total), per_day]
}

fn header_row(cells: &[&str]) -> Vec<String> {
    cells.iter().map(|cell| (*cell).to_owned()).collect()
}

/// Returns the nonzero totals of actions other than the nine standard ones.
fn other_action_totals(tally: &AuditTally) -> Vec<(AuditAction, u64)> {
    let actions = AuditAction::ALL.iter().map(|(action, _)| *action);
    let others = actions.filter(|action| !AuditAction::REPORTED.contains(action));
    let totals = others.map(|action| (action, tally.total(action)));
    totals.filter(|(_, total)| *total > 0).collect()
}

pub(super) fn render_text(tally: &AuditTally) -> String {
    let mut rows = vec![header_row(&["EVENT", "TOTAL", "PER DAY"])];
    rows.extend(
        AuditAction::REPORTED.map(|action| event_row(tally, action.title(), tally.total(action))),
    );
    for (action, total) in other_action_totals(tally) {
        rows.push(event_row(tally, action.title(), total));
    }
    for (name, total) in &tally.unknown {
        rows.push(event_row(
            tally,
            format!("unknown: {}", name.escape_default()),
            *total,
        ));
    }
    if tally.unknown_overflow > 0 {
        rows.push(event_row(
            tally,
            "unknown: others".to_owned(),
            tally.unknown_overflow,
        ));
    }
    rows.push(event_row(tally, "Sum".to_owned(), tally.event_count()));
    align_right(&mut rows, 1);
    align_right(&mut rows, 2);

    let mut nodes = vec![header_row(&["NODE", "EVENTS", "FIRST", "LAST"])];
    for (name, node) in &tally.nodes {
        let time_cell = |ms: Option<i64>| ms.map_or_else(|| "-".to_owned(), format_time);
        nodes.push(vec![
            name.clone(),
            format_thousands(node.events),
            time_cell(node.first_last_ms.map(|(first, _)| first)),
            time_cell(node.first_last_ms.map(|(_, last)| last)),
        ]);
    }
    align_right(&mut nodes, 1);
    let interval = tally.interval;
    format!(
        "From {} to {} ({}), {}\n\n{}\n{}\n{} outside the interval, {} broken\n",
        format_time(interval.from_ms),
        format_time(interval.to_ms),
        with_day_unit(&interval.format_days()),
        pluralize(tally.nodes.len(), "node", "nodes"),
        format_table(&rows),
        format_table(&nodes),
        format_count(tally.out_of_range, "line", "lines"),
        format_thousands(tally.malformed),
    )
}

/// Formats a count with thousands separators, followed by the matching noun.
fn format_count(count: u64, singular: &str, plural: &str) -> String {
    format!(
        "{} {}",
        format_thousands(count),
        if count == 1 { singular } else { plural }
    )
}

fn with_day_unit(number: &str) -> String {
    format!("{number} {}", if number == "1" { "day" } else { "days" })
}

/// Returns signs that the counts are incomplete, such as nodes with gaps or no events, and
/// malformed lines.
pub(super) fn collect_warnings(tally: &AuditTally) -> Vec<String> {
    let mut warnings = Vec::new();
    if tally.nodes.is_empty() {
        warnings.push("there are no events".to_owned());
    }
    for (name, node) in &tally.nodes {
        if node.events == 0 {
            warnings.push(format!("{name} has no lines in the interval"));
            continue;
        }
        let gaps = tally.find_gaps(node);
        for gap in gaps.iter().take(MAX_GAPS_PER_NODE) {
            warnings.push(format!("{name} {}", describe_gap(tally, node, gap)));
        }
        if gaps.len() > MAX_GAPS_PER_NODE {
            let more = gaps.len() - MAX_GAPS_PER_NODE;
            let times = pluralize(more, "time", "times");
            warnings.push(format!("{name} was silent {times} more"));
        }
    }
    if tally.malformed > 0 {
        warnings.push(format_count(
            tally.malformed,
            "line is not an event",
            "lines are not events",
        ));
    }
    if !tally.unknown.is_empty() {
        let unknown: u64 = tally.unknown.values().sum();
        warnings.push(format_count(
            unknown + tally.unknown_overflow,
            "event has an unknown action",
            "events have unknown actions",
        ));
    }
    if tally.node_overflow > 0 {
        warnings.push(format_count(
            tally.node_overflow,
            "event is from a node beyond the first 64",
            "events are from nodes beyond the first 64",
        ));
    }
    warnings
}

fn describe_gap(tally: &AuditTally, node: &NodeTally, gap: &EventGap) -> String {
    let peer_activity = format!(
        "while the other nodes recorded {}",
        format_count(gap.peer_events, "event", "events")
    );
    let (first, last) = node.first_last_ms.unwrap_or_default();
    if gap.to_ms == tally.interval.to_ms {
        format!("stops at {} {peer_activity}", format_time(last))
    } else if gap.from_ms == tally.interval.from_ms {
        format!("begins at {} {peer_activity}", format_time(first))
    } else {
        let (from, to) = (format_time(gap.from_ms), format_time(gap.to_ms));
        format!("is silent from {from} to {to} {peer_activity}")
    }
}

pub(super) fn render_json(tally: &AuditTally) -> Value {
    let event = |action: AuditAction, total: u64| {
        json!({
            "name": action.title(),
            "action": action.name(),
            "total": total,
            "per_day": round_to_hundredths(tally.interval.per_day(total)),
        })
    };
    let rows = AuditAction::REPORTED.map(|action| event(action, tally.total(action)));
    let others: Vec<Value> = other_action_totals(tally)
        .into_iter()
        .map(|(a, n)| event(a, n))
        .collect();
    let nodes: Vec<Value> = tally
        .nodes
        .iter()
        .map(|(name, node)| node_json(tally, name, node))
        .collect();
    json!({
        "from": format_time(tally.interval.from_ms),
        "to": format_time(tally.interval.to_ms),
        "events": rows,
        "other_events": others,
        "unknown_actions": tally.unknown,
        "unknown_more": tally.unknown_overflow,
        "sum": tally.event_count(),
        "nodes": nodes,
        "outside": tally.out_of_range,
        "broken": tally.malformed,
        "warnings": collect_warnings(tally),
    })
}

fn node_json(tally: &AuditTally, name: &str, node: &NodeTally) -> Value {
    let counts = AuditAction::ALL.iter().zip(&node.counts);
    let counts = counts.filter(|(_, count)| **count > 0);
    let actions: Map<String, Value> = counts
        .map(|((action, _), count)| (action.name().to_owned(), (*count).into()))
        .collect();
    let gaps = tally.find_gaps(node).into_iter().map(|gap| {
        json!({
            "from": format_time(gap.from_ms),
            "to": format_time(gap.to_ms),
            "events_elsewhere": gap.peer_events,
        })
    });
    json!({
        "node": name,
        "events": node.events,
        "first": node.first_last_ms.map(|(first, _)| format_time(first)),
        "last": node.first_last_ms.map(|(_, last)| format_time(last)),
        "actions": actions,
        "silences": gaps.collect::<Vec<_>>(),
    })
}

fn round_to_hundredths(number: f64) -> f64 {
    (number * 100.0).round() / 100.0
}
