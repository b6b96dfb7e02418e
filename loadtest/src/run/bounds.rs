//! Limits the size of a record and removes non-finite numbers.
//!
//! Long series are downsampled evenly and keep their first and last points. Other lists are
//! truncated with a note.

use super::{PlotMark, RunRecord, TableCell, UNKNOWN};

pub const MAX_FIGURES: usize = 1_000;
/// The limit for each of tables, plots, latencies, series and notes.
pub const MAX_SECTIONS: usize = 200;
/// The limit for table columns, plot lines, and the lists of a verdict.
pub const MAX_SECTION_ITEMS: usize = 64;
pub const MAX_ROWS: usize = 5_000;
/// The limit for each series or plot line.
pub const MAX_POINTS: usize = 50_000;
pub const MAX_MARKS: usize = 500;
pub const MAX_TEXT_BYTES: usize = 4_096;

impl RunRecord {
    /// Cuts off what exceeds the limits, and removes numbers that are not finite.
    pub fn enforce_limits(&mut self) {
        let mut notes = Vec::new();
        self.figures.retain(|figure| figure.value.is_finite());
        truncate_list(&mut self.figures, MAX_FIGURES, "figures", &mut notes);
        truncate_list(&mut self.tables, MAX_SECTIONS, "tables", &mut notes);
        truncate_list(&mut self.plots, MAX_SECTIONS, "plots", &mut notes);
        truncate_list(&mut self.latencies, MAX_SECTIONS, "latencies", &mut notes);
        truncate_list(&mut self.series, MAX_SECTIONS, "series", &mut notes);
        self.limit_tables(&mut notes);
        for plot in &mut self.plots {
            truncate_list(
                &mut plot.lines,
                MAX_SECTION_ITEMS,
                "lines of a plot",
                &mut notes,
            );
            for line in &mut plot.lines {
                limit_points(&mut line.points);
            }
            limit_marks(&mut plot.marks, &mut notes);
        }
        for latency in &mut self.latencies {
            latency
                .percentiles
                .retain(|(p, _)| (0.0..=100.0).contains(p));
            limit_points(&mut latency.percentiles);
            latency.percentiles.truncate(MAX_SECTION_ITEMS);
        }
        for series in &mut self.series {
            limit_points(&mut series.points);
        }
        limit_marks(&mut self.marks, &mut notes);
        for number in [&mut self.time_scale, &mut self.duration_secs] {
            if !number.is_finite() {
                *number = 0.0;
            }
        }
        let verdict = &mut self.verdict;
        truncate_list(&mut verdict.kinds, MAX_SECTION_ITEMS, "kinds", &mut notes);
        truncate_list(
            &mut verdict.examples,
            MAX_SECTION_ITEMS,
            "examples",
            &mut notes,
        );
        truncate_list(
            &mut verdict.failures,
            MAX_SECTION_ITEMS,
            "failures",
            &mut notes,
        );
        self.notes.truncate(MAX_SECTIONS);
        self.notes.extend(notes);
        self.notes.truncate(MAX_SECTIONS + MAX_SECTION_ITEMS);
        self.limit_texts();
    }

    fn limit_tables(&mut self, notes: &mut Vec<String>) {
        for table in &mut self.tables {
            truncate_list(
                &mut table.columns,
                MAX_SECTION_ITEMS,
                "columns of a table",
                notes,
            );
            truncate_list(&mut table.rows, MAX_ROWS, "rows of a table", notes);
            for row in &mut table.rows {
                row.resize(table.columns.len(), TableCell::Text(String::new()));
                for cell in row {
                    if matches!(cell, TableCell::Number(number) if !number.is_finite()) {
                        *cell = TableCell::Text(UNKNOWN.to_owned());
                    }
                }
            }
        }
    }

    fn limit_texts(&mut self) {
        let head = [&mut self.title, &mut self.command, &mut self.began];
        head.into_iter().for_each(truncate_text);
        self.notes.iter_mut().for_each(truncate_text);
        for figure in &mut self.figures {
            [&mut figure.name, &mut figure.unit, &mut figure.note]
                .into_iter()
                .for_each(truncate_text);
        }
        for table in &mut self.tables {
            truncate_text(&mut table.title);
            table.columns.iter_mut().for_each(truncate_text);
            for cell in table.rows.iter_mut().flatten() {
                if let TableCell::Text(content) = cell {
                    truncate_text(content);
                }
            }
        }
        for plot in &mut self.plots {
            [&mut plot.title, &mut plot.x, &mut plot.y]
                .into_iter()
                .for_each(truncate_text);
            plot.lines
                .iter_mut()
                .for_each(|line| truncate_text(&mut line.name));
            plot.marks
                .iter_mut()
                .for_each(|mark| truncate_text(&mut mark.text));
        }
        for latency in &mut self.latencies {
            [&mut latency.name, &mut latency.unit]
                .into_iter()
                .for_each(truncate_text);
        }
        for series in &mut self.series {
            [&mut series.name, &mut series.unit]
                .into_iter()
                .for_each(truncate_text);
            series.panel.iter_mut().for_each(truncate_text);
        }
        self.marks
            .iter_mut()
            .for_each(|mark| truncate_text(&mut mark.text));
        let verdict = &mut self.verdict;
        verdict
            .kinds
            .iter_mut()
            .for_each(|(kind, _)| truncate_text(kind));
        verdict.examples.iter_mut().for_each(truncate_text);
        verdict.failures.iter_mut().for_each(truncate_text);
    }
}

fn truncate_list<T>(list: &mut Vec<T>, max: usize, label: &str, notes: &mut Vec<String>) {
    if list.len() > max {
        notes.push(format!("only {max} of {} {label} are kept", list.len()));
        list.truncate(max);
    }
}

fn truncate_text(text: &mut String) {
    if text.len() > MAX_TEXT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        text.push('…');
    }
}

fn limit_marks(marks: &mut Vec<PlotMark>, notes: &mut Vec<String>) {
    marks.retain(|mark| mark.x.is_finite() && mark.until.is_none_or(f64::is_finite));
    truncate_list(marks, MAX_MARKS, "marks", notes);
}

/// Removes points that are not finite, and every second point as long as there are too many.
fn limit_points(points: &mut Vec<(f64, f64)>) {
    points.retain(|(x, y)| x.is_finite() && y.is_finite());
    while points.len() > MAX_POINTS {
        let last = points.len() - 1;
        let mut index = 0;
        points.retain(|_| {
            let keep = index % 2 == 0 || index == last;
            index += 1;
            keep
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::RunEnvironment;
    use crate::run::{ReportTable, RunKind};

    #[test]
    fn long_series_is_downsampled_and_keeps_its_ends() {
        let mut run = RunRecord::new(RunKind::Soak, "long", RunEnvironment::default());
        let long = (0..180_000_u32).map(|s| (f64::from(s), f64::NAN.max(f64::from(s))));
        run.add_series("requests", "1/s", long.collect());
        run.enforce_limits();
        let points = &run.series[0].points;
        assert!((MAX_POINTS / 2..=MAX_POINTS).contains(&points.len()));
        assert!(points.first() == Some(&(0.0, 0.0)));
        assert!(points.last() == Some(&(179_999.0, 179_999.0)));
    }

    #[test]
    fn non_finite_numbers_are_removed() {
        let mut run = RunRecord::new(
            RunKind::Bench,
            "x".repeat(10_000),
            RunEnvironment::default(),
        );
        run.add_series("s", "", vec![(0.0, f64::INFINITY), (1.0, 1.0)]);
        run.marks.push(PlotMark::new(f64::NAN, "never"));
        let mut table = ReportTable::new("t", &["a", "b"]);
        table.rows.push(vec![TableCell::Number(f64::NAN)]);
        run.tables.push(table);
        run.notes = vec![String::new(); 1_000];
        run.enforce_limits();
        assert_eq!(run.series[0].points, [(1.0, 1.0)]);
        assert!(run.marks.is_empty() && run.title.len() < 5_000);
        assert_eq!(run.tables[0].rows[0].len(), 2);
        assert!(run.notes.len() <= MAX_SECTIONS);
        let text = serde_json::to_string(&run).unwrap();
        assert!(!text.contains("null"), "{text}");
        assert_eq!(serde_json::from_str::<RunRecord>(&text).unwrap(), run);
    }
}
