//! Methods for building a run record.
//!
//! Non-finite values are omitted or replaced with a note, so that the record can always be
//! serialized.

use super::{
    Figure, LatencySummary, LineStyle, LogAxes, Plot, PlotLine, PlotMark, RECORD_FORMAT,
    ReportTable, RunCompletion, RunKind, RunRecord, RunVerdict, SHORTFALL_PREFIX, TableCell,
    TimeSeries, UNKNOWN,
};
use crate::environment::RunEnvironment;
use crate::histogram::LatencyHistogram;
use crate::verify::ResponseTally;

impl RunRecord {
    /// Creates an empty record. The start time, command and seed come from `environment`.
    pub fn new(kind: RunKind, title: impl Into<String>, environment: RunEnvironment) -> Self {
        Self {
            format: RECORD_FORMAT,
            kind,
            title: title.into(),
            command: environment.command.clone(),
            seed: environment.seed,
            time_scale: 1.0,
            began: environment.time.clone(),
            duration_secs: 0.0,
            ended: RunCompletion::Complete,
            environment,
            figures: Vec::new(),
            tables: Vec::new(),
            plots: Vec::new(),
            latencies: Vec::new(),
            series: Vec::new(),
            marks: Vec::new(),
            verdict: RunVerdict::default(),
            notes: Vec::new(),
        }
    }

    /// Adds a figure, or a note if the value is not finite.
    pub fn add_figure(&mut self, name: &str, value: f64, unit: &str) -> &mut Self {
        self.add_figure_with_note(name, value, unit, "")
    }

    pub fn add_figure_with_note(
        &mut self,
        name: &str,
        value: f64,
        unit: &str,
        note: &str,
    ) -> &mut Self {
        if value.is_finite() {
            self.figures.push(Figure {
                name: name.to_owned(),
                value,
                unit: unit.to_owned(),
                note: note.to_owned(),
            });
        } else {
            self.notes.push(format!("{name} could not be measured"));
        }
        self
    }

    pub fn add_count(&mut self, name: &str, count: u64) -> &mut Self {
        self.add_figure(name, as_f64(count), "")
    }

    /// Adds the latencies of one kind of request, if there are any.
    pub fn add_latency(&mut self, name: &str, latencies: &LatencyHistogram) -> &mut Self {
        if latencies.count() > 0 {
            self.latencies.push(LatencySummary {
                name: name.to_owned(),
                count: latencies.count(),
                unit: "ms".to_owned(),
                percentiles: latencies.curve(),
            });
        }
        self
    }

    /// Adds a series in a frame of its own.
    pub fn add_series(&mut self, name: &str, unit: &str, points: Vec<(f64, f64)>) -> &mut Self {
        self.series.push(TimeSeries {
            name: name.to_owned(),
            unit: unit.to_owned(),
            panel: None,
            points,
        });
        self
    }

    /// Adds a series to the frame `panel`, which several series share.
    pub fn add_panel_series(
        &mut self,
        panel: &str,
        name: &str,
        unit: &str,
        points: Vec<(f64, f64)>,
    ) -> &mut Self {
        self.series.push(TimeSeries {
            name: name.to_owned(),
            unit: unit.to_owned(),
            panel: Some(panel.to_owned()),
            points,
        });
        self
    }

    pub fn add_note(&mut self, note: impl Into<String>) -> &mut Self {
        self.notes.push(note.into());
        self
    }

    /// Notes a missed target without failing the run. The footer repeats it.
    pub fn note_shortfall(&mut self, message: impl std::fmt::Display) -> &mut Self {
        self.add_note(format!("{SHORTFALL_PREFIX}{message}"))
    }

    /// Notes that an error ended the run; earlier measurements are kept.
    pub fn record_abort(&mut self, error: &anyhow::Error) -> &mut Self {
        self.ended = RunCompletion::Interrupted;
        self.fail(format!("ended by an error: {error:#}"))
    }

    /// Fails the run if it verified no response.
    pub fn require_verified_responses(&mut self) -> &mut Self {
        if self.verdict.verified == 0 && self.verdict.failures.is_empty() {
            self.fail("nothing was measured: no response was checked");
        }
        self
    }

    /// Marks the run as failed.
    pub fn fail(&mut self, reason: impl Into<String>) -> &mut Self {
        self.verdict.failures.push(reason.into());
        self
    }
}

impl ReportTable {
    pub fn new(title: impl Into<String>, columns: &[&str]) -> Self {
        Self {
            title: title.into(),
            columns: columns.iter().map(|&column| column.to_owned()).collect(),
            rows: Vec::new(),
        }
    }

    /// Builds a table with one row per item. `row` returns pairs of column heading and cell.
    pub fn from_items<T, const N: usize>(
        title: impl Into<String>,
        items: impl IntoIterator<Item = T>,
        row: impl Fn(T) -> [(&'static str, TableCell); N],
    ) -> Self {
        let mut table = Self::new(title, &[]);
        for item in items {
            let (headings, cells): (Vec<_>, Vec<_>) = row(item).into_iter().unzip();
            table.columns = headings.into_iter().map(str::to_owned).collect();
            table.rows.push(cells);
        }
        table
    }

    /// Adds a row, truncated or padded to the number of columns.
    pub fn add_row(&mut self, cells: impl IntoIterator<Item = TableCell>) -> &mut Self {
        let mut row: Vec<TableCell> = cells.into_iter().take(self.columns.len()).collect();
        row.resize(self.columns.len(), TableCell::Text(String::new()));
        self.rows.push(row);
        self
    }
}

impl Plot {
    /// Creates an empty plot with linear axes.
    pub fn new(title: impl Into<String>, x: &str, y: &str) -> Self {
        Self {
            title: title.into(),
            x: x.to_owned(),
            y: y.to_owned(),
            log: LogAxes::None,
            lines: Vec::new(),
            marks: Vec::new(),
        }
    }

    /// Makes axes logarithmic.
    pub fn with_log(mut self, log: LogAxes) -> Self {
        self.log = log;
        self
    }

    pub fn add_line(&mut self, name: &str, style: LineStyle, points: Vec<(f64, f64)>) -> &mut Self {
        self.lines.push(PlotLine {
            name: name.to_owned(),
            points,
            style,
        });
        self
    }
}

impl PlotMark {
    /// Creates a mark at a single position.
    pub fn new(x: f64, text: impl Into<String>) -> Self {
        Self {
            x,
            until: None,
            text: text.into(),
        }
    }
}

impl From<f64> for TableCell {
    fn from(number: f64) -> Self {
        if number.is_finite() {
            Self::Number(number)
        } else {
            Self::Text(UNKNOWN.to_owned())
        }
    }
}

impl From<u64> for TableCell {
    fn from(number: u64) -> Self {
        Self::Number(as_f64(number))
    }
}

impl From<usize> for TableCell {
    fn from(number: usize) -> Self {
        Self::Number(as_f64(number as u64))
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]
pub fn as_f64(count: u64) -> f64 {
    count as f64
}

/// Truncates toward zero and saturates.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "float-to-integer casts saturate"
)]
pub fn as_u64(number: f64) -> u64 {
    number as u64
}

/// Returns `count / time`, or zero if no time has passed.
pub fn rate_over(count: u64, time: f64) -> f64 {
    if time > 0.0 {
        as_f64(count) / time
    } else {
        0.0
    }
}

impl From<&str> for TableCell {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for TableCell {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl<T: Into<Self>> From<Option<T>> for TableCell {
    fn from(number: Option<T>) -> Self {
        number.map_or_else(|| Self::Text(UNKNOWN.to_owned()), Into::into)
    }
}

impl From<&ResponseTally> for RunVerdict {
    fn from(tally: &ResponseTally) -> Self {
        Self {
            verified: tally.correct + tally.failure_count(),
            wrong: tally.failure_count(),
            tolerated: 0,
            kinds: tally
                .failures
                .iter()
                .map(|(kind, count)| (kind.label().to_owned(), *count))
                .collect(),
            examples: tally.examples.clone(),
            failures: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::verify::FailureKind;

    #[test]
    fn non_finite_figure_becomes_a_note() {
        let mut run = RunRecord::new(RunKind::Bench, "a", RunEnvironment::default());
        run.add_figure("rate", f64::NAN, "1/s")
            .add_figure("count", 2.0, "");
        assert_eq!(run.figures.len(), 1);
        assert_eq!(run.notes, ["rate could not be measured"]);
    }

    #[test]
    fn latencies_keep_their_count_and_slowest() {
        let mut latencies = LatencyHistogram::new();
        for ms in 1..=1000 {
            latencies.record(Duration::from_millis(ms));
        }
        let mut run = RunRecord::new(RunKind::Bench, "a", RunEnvironment::default());
        run.add_latency("validate", &latencies)
            .add_latency("never", &LatencyHistogram::new());
        let [latency] = run.latencies.as_slice() else {
            panic!("{:?}", run.latencies);
        };
        assert_eq!(latency.count, 1000);
        let (percentile, slowest) = latency.percentiles.last().copied().unwrap();
        assert!((percentile, slowest) > (99.9, 999.0), "{slowest}");
    }

    #[test]
    fn verdict_includes_every_failure_kind() {
        let mut tally = ResponseTally::default();
        tally.record_correct();
        tally.record_failure(FailureKind::ValidatedTwice, || "ST-1".to_owned());
        let verdict = RunVerdict::from(&tally);
        assert_eq!((verdict.verified, verdict.wrong), (2, 1));
        assert_eq!(verdict.kinds, [("validated twice".to_owned(), 1)]);
        assert!(!verdict.passed());
    }

    #[test]
    fn rows_match_the_column_count() {
        let mut table = ReportTable::new("t", &["a", "b"]);
        table.add_row([1.0.into()]).add_row([
            TableCell::from("x"),
            TableCell::from(7_u64),
            TableCell::from(Some(1.0)),
        ]);
        assert!(table.rows.iter().all(|row| row.len() == 2));
    }
}
