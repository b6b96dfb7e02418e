//! Renders runs as an HTML page.
//!
//! The page starts with the verdict, forbids scripts and network access, and is also well-formed
//! XML.

use minijinja::{Value, context};

use super::template::{render_template, trusted_markup};
use super::wording::VerdictClass;
use super::{number, plots, wording};
use crate::run::{Figure, ReportTable, RunRecord, TableCell};

const PAGE_TEMPLATE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
/// On a phone, a table with more columns than this shows its rows as cards. With more than
/// `MAX_CARD_ROWS` rows, it scrolls sideways instead.
const NARROW_COLUMNS: usize = 4;
const MAX_CARD_ROWS: usize = 200;
/// The maximum number of figures shown as tiles, and of rows in the comparison table.
const MAX_TILES: usize = 24;

/// Renders one page for all `runs`.
pub fn render_page(runs: &[RunRecord]) -> String {
    let title = match runs {
        [run] => run.title.as_str(),
        _ => "Runs of castor-loadtest",
    };
    let values = context! {
        title,
        style => trusted_markup(STYLE),
        side_by_side => comparison_table(runs),
        runs => runs.iter().map(run_context).collect::<Vec<_>>(),
        version => env!("CARGO_PKG_VERSION"),
    };
    render_template(PAGE_TEMPLATE, values)
}

/// The figures that several runs have in common.
fn comparison_table(runs: &[RunRecord]) -> Option<Value> {
    let mut names: Vec<(&str, &str)> = Vec::new();
    for figure in runs.iter().flat_map(|run| &run.figures) {
        let name = (figure.name.as_str(), figure.unit.as_str());
        let occurrences = runs
            .iter()
            .filter(|run| find_figure(run, &figure.name, &figure.unit).is_some())
            .count();
        if occurrences > 1 && !names.contains(&name) && names.len() < MAX_TILES {
            names.push(name);
        }
    }
    let mut columns = vec!["figure"];
    columns.extend(runs.iter().map(|run| run.title.as_str()));
    let mut table = ReportTable::new("Side by side", &columns);
    for (name, unit) in names {
        let label = match unit {
            "" => wording::display_name(name),
            unit => format!("{}, {unit}", wording::display_name(name)),
        };
        let values = runs
            .iter()
            .map(|run| TableCell::from(find_figure(run, name, unit)));
        table.add_row(std::iter::once(TableCell::Text(label)).chain(values));
    }
    (!table.rows.is_empty()).then(|| table_context(&table))
}

fn find_figure(run: &RunRecord, name: &str, unit: &str) -> Option<f64> {
    let mut figures = run.figures.iter();
    let found = figures.find(|figure| figure.name == name && figure.unit == unit);
    found.map(|figure| figure.value)
}

fn run_context(run: &RunRecord) -> Value {
    let (sight, sign) = match wording::classify(run) {
        VerdictClass::Passed => ("good", "M5 13l5 5 9-11"),
        VerdictClass::Failed => ("bad", "M6 6l12 12M18 6L6 18"),
        VerdictClass::Inconclusive => ("unsure", "M12 6v8M12 17.5v.5"),
    };
    context! {
        sight,
        sign,
        kind => run.kind.title(),
        title => run.title.clone(),
        badge => wording::badge(run),
        began => wording::format_timestamp(&run.began),
        verdict => wording::describe_verdict(run),
        failures => run.verdict.failures.clone(),
        examples => run.verdict.examples.clone(),
        figures => run.figures.iter().take(MAX_TILES).map(tile_context).collect::<Vec<_>>(),
        further => run.figures.get(MAX_TILES..).and_then(extra_figures_table),
        plots => capture_markup(|page| plots::draw_plots(run, page)),
        curves => capture_markup(|page| plots::draw_latencies(run, page)),
        latencies => latency_table(run),
        too_few => wording::undersampled_note(run),
        series => capture_markup(|page| plots::draw_series(run, page)),
        tables => run.tables.iter().map(table_context).collect::<Vec<_>>(),
        notes => run.notes.clone(),
        circumstances => wording::environment_rows(run),
        command => run.command.clone(),
    }
}

fn capture_markup(draw: impl FnOnce(&mut String)) -> Value {
    let mut page = String::new();
    draw(&mut page);
    trusted_markup(page)
}

fn tile_context(figure: &Figure) -> Value {
    context! {
        name => wording::display_name(&figure.name),
        value => number::format_value(figure.value),
        unit => figure.unit.clone(),
        note => figure.note.clone(),
    }
}

/// The figures that are not tiles.
fn extra_figures_table(figures: &[Figure]) -> Option<Value> {
    let mut table = ReportTable::new("Further figures", &["figure", "value", "unit", "remark"]);
    for figure in figures {
        table.add_row([
            wording::display_name(&figure.name).into(),
            figure.value.into(),
            figure.unit.clone().into(),
            figure.note.clone().into(),
        ]);
    }
    (!figures.is_empty()).then(|| table_context(&table))
}

fn latency_table(run: &RunRecord) -> Option<Value> {
    let mut columns = vec!["request", "answers"];
    columns.extend(wording::PERCENTILES.map(|(_, name)| name));
    columns.push("unit");
    let mut table = ReportTable::new("Latencies", &columns);
    for latency in &run.latencies {
        let mut row = vec![
            wording::display_name(&latency.name).into(),
            latency.count.into(),
        ];
        row.extend(
            wording::PERCENTILES
                .map(|(percentile, _)| wording::percentile(latency, percentile).into()),
        );
        row.push(latency.unit.as_str().into());
        table.add_row(row);
    }
    (!run.latencies.is_empty()).then(|| table_context(&table))
}

fn table_context(table: &ReportTable) -> Value {
    let headings = table.columns.iter().enumerate().map(|(column, name)| {
        // Columns with numbers are aligned to the right.
        let mut cells = table.rows.iter().filter_map(|row| row.get(column));
        context! { name, number => cells.any(|cell| matches!(cell, TableCell::Number(_))) }
    });
    let cells = |row: &Vec<TableCell>| -> Vec<String> {
        let cells = row.iter().take(table.columns.len());
        cells.map(wording::format_cell).collect()
    };
    context! {
        title => table.title.clone(),
        cards => table.columns.len() > NARROW_COLUMNS && table.rows.len() <= MAX_CARD_ROWS,
        heads => headings.collect::<Vec<_>>(),
        rows => table.rows.iter().map(cells).collect::<Vec<_>>(),
    }
}
