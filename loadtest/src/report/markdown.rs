//! Renders runs as Markdown.
//!
//! Columns are aligned so that the text is readable in a terminal. Plots are omitted, and each time
//! series becomes a sparkline.

use std::fmt::Write as _;

use super::{escape, number, wording};
use crate::run::{RunRecord, TableCell, TimeSeries};

const SPARKLINE_WIDTH: usize = 48;

/// Renders a summary of each run.
pub fn render_markdown(runs: &[RunRecord]) -> String {
    let mut text = String::new();
    for (index, run) in runs.iter().enumerate() {
        if index > 0 {
            text.push('\n');
        }
        write_run(run, &mut text);
    }
    text
}

fn write_run(run: &RunRecord, text: &mut String) {
    let _ = writeln!(
        text,
        "# {}\n\n**{}.** {}",
        escape::markdown(&run.title),
        wording::badge(run),
        escape::markdown(&wording::describe_verdict(run))
    );
    write_list("", &run.verdict.failures, text);
    write_list("Examples:", &run.verdict.examples, text);
    if !run.figures.is_empty() {
        let rows = run.figures.iter().map(|figure| {
            let value = number::format_value(figure.value);
            let value = format!("{value} {}", figure.unit);
            vec![figure.name.clone(), value]
        });
        write_table("", &["figure", "value"], rows, text);
        // Notes go below the table, because a column of sentences would make it too wide.
        let annotated = run.figures.iter().filter(|figure| !figure.note.is_empty());
        let notes: Vec<String> = annotated
            .map(|figure| format!("{}: {}", figure.name, figure.note))
            .collect();
        write_list("", &notes, text);
    }
    if !run.latencies.is_empty() {
        let mut columns = vec!["latency", "answers"];
        columns.extend(wording::PERCENTILES.map(|(_, name)| name));
        let rows = run.latencies.iter().map(|latency| {
            let name = format!("{}, {}", wording::display_name(&latency.name), latency.unit);
            let mut row = vec![name, number::format_count(latency.count)];
            for (percentile, _) in wording::PERCENTILES {
                row.push(wording::format_cell(
                    &wording::percentile(latency, percentile).into(),
                ));
            }
            row
        });
        write_table("", &columns, rows, text);
        if let Some(reason) = wording::undersampled_note(run) {
            let _ = writeln!(text, "\n{}", escape::markdown(&reason));
        }
    }
    for table in &run.tables {
        let columns: Vec<&str> = table.columns.iter().map(String::as_str).collect();
        let rows = table
            .rows
            .iter()
            .map(|row| row.iter().map(wording::format_cell).collect());
        write_table(&table.title, &columns, rows, text);
    }
    let rows = run.series.iter().filter_map(sparkline_row);
    write_table("Over time", &["series", "", "highest"], rows, text);
    write_list("Notes:", &run.notes, text);
    let rows = wording::environment_rows(run).into_iter();
    let rows = rows.map(|(name, value)| vec![name.to_owned(), value]);
    write_table("", &["where and how", ""], rows, text);
    let _ = writeln!(text, "\n`{}`", escape::code(&run.command));
}

fn write_list(heading: &str, items: &[String], text: &mut String) {
    if items.is_empty() {
        return;
    }
    let _ = writeln!(text, "\n{heading}");
    if !heading.is_empty() {
        text.push('\n');
    }
    for item in items {
        let _ = writeln!(text, "- {}", escape::markdown(item));
    }
}

fn write_table(
    title: &str,
    columns: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
    text: &mut String,
) {
    let escape_row = |cells: Vec<String>| -> Vec<String> {
        let cells = cells.iter().map(|cell| escape::markdown(cell.trim()));
        cells.collect()
    };
    let heading = escape_row(columns.iter().map(|&column| column.to_owned()).collect());
    let rows: Vec<Vec<String>> = rows.map(escape_row).collect();
    if rows.is_empty() {
        return;
    }
    let widths: Vec<usize> = (0..heading.len())
        .map(|index| {
            let cells = rows
                .iter()
                .chain([&heading])
                .filter_map(|row| row.get(index));
            cells
                .map(|cell| cell.chars().count())
                .max()
                .unwrap_or(0)
                .max(3)
        })
        .collect();
    if !title.is_empty() {
        let _ = writeln!(text, "\n## {}", escape::markdown(title));
    }
    text.push('\n');
    write_row(&heading, &widths, text);
    let rule: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
    write_row(&rule, &widths, text);
    for row in &rows {
        write_row(row, &widths, text);
    }
}

fn write_row(cells: &[String], widths: &[usize], text: &mut String) {
    for (cell, width) in cells.iter().zip(widths) {
        let pad = width.saturating_sub(cell.chars().count());
        let is_number =
            cell.starts_with(|c: char| c.is_ascii_digit()) && !cell.contains([' ', ':']);
        let (before, after) = if is_number { (pad, 0) } else { (0, pad) };
        let _ = write!(text, "| {}{cell}{} ", " ".repeat(before), " ".repeat(after));
    }
    text.push_str("|\n");
}

/// Returns the name, sparkline and maximum of a series.
fn sparkline_row(series: &TimeSeries) -> Option<Vec<String>> {
    const LEVELS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let high = series.points.iter().map(|(_, y)| *y).fold(0.0, f64::max);
    if high <= 0.0 {
        return None;
    }
    let row: String = series
        .points
        .chunks(series.points.len().div_ceil(SPARKLINE_WIDTH))
        .map(|chunk| {
            let (sum, count) = chunk
                .iter()
                .fold((0.0, 0.0), |(sum, count), (_, y)| (sum + y, count + 1.0));
            let level = LEVELS
                .iter()
                .zip(1_u8..)
                .find(|(_, part)| sum / count / high <= f64::from(*part) / 8.0);
            level.map_or('█', |(block, _)| *block)
        })
        .collect();
    let name = match &series.panel {
        Some(panel) => format!("{panel}, {}", series.name),
        None => series.name.clone(),
    };
    let high = wording::format_cell(&TableCell::Number(high));
    Some(vec![
        wording::display_name(&name),
        row,
        format!("{high} {}", series.unit),
    ])
}
