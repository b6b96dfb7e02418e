//! Compares the nine CAS audit event counts as published, as observed by the load, and as reported
//! by `castor audit report --json`.

use anyhow::Context;
use serde::Deserialize;

use super::counts::EventCounts;
use super::day::{AuditEventCounts, DayScenario, HOURS};
use super::record::{add_common_results, deviation_percent, round};
use super::run::SwarmOutcome;
use crate::environment::RunEnvironment;
use crate::run::build::as_f64;
use crate::run::{LineStyle, Plot, ReportTable, RunKind, RunRecord, TableCell};

/// Derives the audit events from the responses that the load observed.
impl From<EventCounts> for AuditEventCounts {
    fn from(observed: EventCounts) -> Self {
        Self {
            authentication_triggered: observed.logins
                + observed.failed_logins
                + observed.password_checks,
            authentication_success: observed.logins + observed.password_checks,
            authentication_failed: observed.failed_logins,
            service_ticket_created: observed.tickets,
            service_ticket_not_created: observed.denied_tickets,
            service_ticket_validated: observed.validations,
            service_ticket_validate_failed: observed.replays,
            ticket_granting_ticket_created: observed.logins,
            ticket_granting_ticket_destroyed: observed.logouts,
        }
    }
}

/// Builds the run record for a day scenario.
pub fn build(outcome: &SwarmOutcome, day: &DayScenario, environment: RunEnvironment) -> RunRecord {
    let title = format!(
        "{}: a day at time scale {}",
        outcome.plan.name, outcome.plan.time_scale
    );
    let mut run = RunRecord::new(RunKind::Swarm, title, environment);
    run.add_note(day.about.clone());
    run.add_note(
        "AUTHENTICATION_EVENT_TRIGGERED is one for each form or password that was sent; Apereo \
         CAS, whose count is published, records about three for each login.",
    );
    let observed = AuditEventCounts::from(outcome.total_counts());
    let rows = day.events.rows().into_iter().zip(observed.rows());
    let rows = rows.map(|((name, published), (_, observed))| (name, published, observed));
    run.tables.push(ReportTable::from_items(
        "A day's events",
        rows,
        |(name, published, observed)| {
            [
                ("event", name.into()),
                ("published, per day", published.into()),
                ("seen by the load", observed.into()),
                (
                    "off, %",
                    round(deviation_percent(as_f64(observed), as_f64(published))).into(),
                ),
            ]
        },
    ));
    add_common_results(&mut run, outcome);
    run.plots.push(hourly_plot(outcome, day));
    run
}

fn hourly_plot(outcome: &SwarmOutcome, day: &DayScenario) -> Plot {
    let mut plot = Plot::new("Logins in each hour of the day", "hour", "logins");
    let mut by_hour = [0; HOURS];
    for (minute, counts) in outcome.stats.minutes.as_slice().iter().enumerate() {
        if let Some(hour) = by_hour.get_mut(minute / 60) {
            *hour += counts.logins;
        }
    }
    let sum: f64 = day.curve.iter().sum();
    let total = as_f64(day.events.ticket_granting_ticket_created);
    let expected = day.curve.iter().map(|share| share / sum * total);
    let axis = || (0..).map(f64::from);
    plot.add_line(
        "measured",
        LineStyle::Dots,
        axis().zip(by_hour.map(as_f64)).collect(),
    );
    plot.add_line(
        "curve of the scenario",
        LineStyle::Dashed,
        axis().zip(expected).collect(),
    );
    plot
}

/// The parts of the output of `castor audit report --json` that are needed.
#[derive(Deserialize)]
struct AuditReport {
    events: Vec<AuditRow>,
    #[serde(default)]
    warnings: Vec<serde_json::Value>,
}

#[derive(Deserialize)]
struct AuditRow {
    action: String,
    total: u64,
}

/// Compares a run's event counts with an audit report. Returns a table, the report's warnings, and
/// whether all counts match.
///
/// # Errors
/// Fails if either side lacks a count.
pub fn compare(run: &RunRecord, audit: &str) -> anyhow::Result<(ReportTable, Vec<String>, bool)> {
    let audit: AuditReport = serde_json::from_str(audit)
        .context("this is not what castor audit report --json writes")?;
    let columns = ["event", "seen by the load", "audit log", "difference"];
    let mut table = ReportTable::new("The load's events in the server's audit log", &columns);
    let mut counts_match = true;
    for (name, _) in AuditEventCounts::default().rows() {
        let observed = run.figures.iter().find(|figure| figure.name == name);
        let observed =
            observed.with_context(|| format!("the record of the run has no figure {name}"))?;
        let audited = audit.events.iter().find(|row| row.action == name);
        let audited = audited.with_context(|| format!("the audit report has no {name}"))?;
        let difference = as_f64(audited.total) - observed.value;
        counts_match &= difference.abs() < 0.5;
        table.add_row([
            TableCell::from(name),
            TableCell::from(observed.value),
            TableCell::from(audited.total),
            TableCell::from(difference),
        ]);
    }
    let warnings = audit.warnings.iter().map(|warning| match warning {
        serde_json::Value::String(text) => text.clone(),
        other => other.to_string(),
    });
    Ok((table, warnings.collect(), counts_match))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn audit_report(total: u64) -> String {
        let rows: Vec<_> = AuditEventCounts::default()
            .rows()
            .iter()
            .map(|(name, _)| serde_json::json!({"name": "n", "action": name, "total": total, "per_day": 1.5}))
            .collect();
        serde_json::json!({"from": "a", "events": rows, "warnings": ["n2 was silent"]}).to_string()
    }

    #[test]
    fn differences_from_the_audit_report_are_detected() {
        let mut run = RunRecord::new(RunKind::Swarm, "a day", RunEnvironment::default());
        for (name, _) in AuditEventCounts::default().rows() {
            run.add_figure(name, 7.0, "");
        }
        let (table, warnings, counts_match) = compare(&run, &audit_report(7)).unwrap();
        assert!(counts_match && table.rows.len() == 9);
        assert_eq!(warnings, ["n2 was silent"]);
        assert!(!compare(&run, &audit_report(8)).unwrap().2);
        assert!(compare(&run, "{}").is_err());
        run.figures.pop();
        let error = compare(&run, &audit_report(7)).unwrap_err().to_string();
        assert!(
            error.contains("TICKET_GRANTING_TICKET_DESTROYED"),
            "{error}"
        );
    }
}
