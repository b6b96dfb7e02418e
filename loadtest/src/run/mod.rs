//! The run record: the JSON format that all measuring commands write and `report` reads.
//!
//! Its fields are a public interface, and readers ignore unknown ones. [`bounds`] limits every list
//! and removes non-finite numbers, so that any record that is written can be read back.

pub mod bounds;
pub mod build;
pub mod file;
pub mod rates;

use serde::{Deserialize, Serialize};

use crate::environment::RunEnvironment;

/// The format that this program writes and reads.
pub const RECORD_FORMAT: u32 = 1;

/// Starts the note of a figure that was compared with a baseline.
pub const RATIO_PREFIX: &str = "ratio ";
/// Text in place of an unknown number.
pub const UNKNOWN: &str = "–";
/// Starts a note about a missed rate or threshold.
pub const SHORTFALL_PREFIX: &str = "short: ";

/// The kind of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunKind {
    /// A simulated user population.
    Swarm,
    /// The six published trials.
    Trials,
    /// A measurement of a healthy cluster.
    Bench,
    /// The same load at several numbers of nodes.
    Growth,
    /// A long run that looks for leaks and drift.
    Soak,
    /// A run with faults.
    Faults,
}

impl RunKind {
    /// Returns the name shown in reports.
    pub fn title(self) -> &'static str {
        match self {
            Self::Swarm => "population",
            Self::Trials => "trials",
            Self::Bench => "bench",
            Self::Growth => "growth",
            Self::Soak => "soak",
            Self::Faults => "faults",
        }
    }
}

/// How a run ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunCompletion {
    /// As planned.
    #[default]
    #[serde(rename = "whole")]
    Complete,
    /// Stopped by Ctrl-C or an error. The figures cover the part that ran.
    Interrupted,
}

/// The results of one run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunRecord {
    /// [`RECORD_FORMAT`].
    pub format: u32,
    pub kind: RunKind,
    pub title: String,
    /// The command line.
    pub command: String,
    /// Seed of random choices.
    pub seed: u64,
    /// The speed of simulated time, where 1 is real time.
    #[serde(default = "default_time_scale")]
    pub time_scale: f64,
    /// The start time, as RFC 3339 in UTC.
    pub began: String,
    #[serde(rename = "lasted_s")]
    pub duration_secs: f64,
    #[serde(default)]
    pub ended: RunCompletion,
    /// Machine, commit and versions.
    pub environment: RunEnvironment,
    /// The most important results.
    #[serde(default)]
    pub figures: Vec<Figure>,
    #[serde(default)]
    pub tables: Vec<ReportTable>,
    #[serde(default)]
    pub plots: Vec<Plot>,
    #[serde(default)]
    pub latencies: Vec<LatencySummary>,
    /// Values sampled over time.
    #[serde(default)]
    pub series: Vec<TimeSeries>,
    /// Timed events, drawn in all series.
    #[serde(default)]
    pub marks: Vec<PlotMark>,
    pub verdict: RunVerdict,
    #[serde(default)]
    pub notes: Vec<String>,
}

fn default_time_scale() -> f64 {
    1.0
}

/// A named numeric result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Figure {
    /// Name, as in `issue_validate_of_ceiling`.
    pub name: String,
    pub value: f64,
    /// Unit; empty for a ratio or a count.
    #[serde(default)]
    pub unit: String,
    #[serde(default)]
    pub note: String,
}

/// A table of results.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReportTable {
    pub title: String,
    /// Headings of the columns, with their units.
    pub columns: Vec<String>,
    /// Rows, each with one cell per column.
    pub rows: Vec<Vec<TableCell>>,
}

/// A cell of a table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum TableCell {
    Number(f64),
    Text(String),
}

/// A line or scatter plot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Plot {
    pub title: String,
    /// Name and unit of the horizontal axis.
    pub x: String,
    /// Name and unit of the vertical axis.
    pub y: String,
    /// Whether each axis is logarithmic.
    #[serde(default)]
    pub log: LogAxes,
    pub lines: Vec<PlotLine>,
    /// Marked moments or positions on the horizontal axis.
    #[serde(default)]
    pub marks: Vec<PlotMark>,
}

/// Which axes are logarithmic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogAxes {
    #[default]
    None,
    X,
    Y,
    Both,
}

/// A line of a plot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlotLine {
    /// Name in the legend.
    pub name: String,
    /// Points, x and y.
    pub points: Vec<(f64, f64)>,
    #[serde(default)]
    pub style: LineStyle,
}

/// How a line is drawn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LineStyle {
    /// A solid line.
    #[default]
    Line,
    /// Single points, for measurements.
    Dots,
    /// Connected with dashes, for predictions.
    Dashed,
}

/// A position or an interval on the horizontal axis.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlotMark {
    pub x: f64,
    /// The end of the interval; absent for a single moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<f64>,
    pub text: String,
}

/// Latencies of one kind of request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LatencySummary {
    /// Kind of request.
    pub name: String,
    /// Number of samples.
    pub count: u64,
    /// Unit of the values.
    pub unit: String,
    /// Pairs of percentile and value in ascending order. Percentile 100 is the maximum.
    pub percentiles: Vec<(f64, f64)>,
}

/// A value sampled during the run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TimeSeries {
    pub name: String,
    #[serde(default)]
    pub unit: String,
    /// Series with the same panel are drawn in one frame. Defaults to `name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub panel: Option<String>,
    /// Seconds since the beginning, and value.
    pub points: Vec<(f64, f64)>,
}

/// Whether a run passed, and why not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunVerdict {
    /// Responses that were verified.
    #[serde(rename = "judged")]
    pub verified: u64,
    /// Responses that were incorrect or missing.
    pub wrong: u64,
    /// How many wrong responses are allowed, for example while nodes are down.
    #[serde(rename = "forgiven", default)]
    pub tolerated: u64,
    /// Failure counts by kind.
    #[serde(default)]
    pub kinds: Vec<(String, u64)>,
    /// Descriptions of some failures.
    #[serde(default)]
    pub examples: Vec<String>,
    /// Reasons for failing other than wrong responses, such as an exceeded limit.
    #[serde(default)]
    pub failures: Vec<String>,
}

impl RunVerdict {
    /// Whether the run passed: exit code 0.
    pub fn passed(&self) -> bool {
        self.failures.is_empty() && self.wrong <= self.tolerated
    }
}
