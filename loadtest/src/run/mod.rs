//! The record of a run: one JSON format for every command that measures, and for `report`.
//!
//! The modules: [`build`] (how a command fills a record), [`bounds`] (limits, and values that are not
//! numbers), `file` (reading and writing), [`rates`] (how often something happens in each second). The fields
//! are a public interface.
//!
//! Promises: every written record can be read again; every list has a limit; a reader ignores
//! unknown fields. Does not: draw.

pub mod bounds;
pub mod build;
pub mod file;
pub mod rates;

use serde::{Deserialize, Serialize};

use crate::environment::RunEnvironment;

/// The format that this program writes and reads.
pub const RECORD_FORMAT: u32 = 1;

/// Text before the ratio in the remark of a figure that was compared.
pub const RATIO_PREFIX: &str = "ratio ";
/// Text in place of an unknown number.
pub const UNKNOWN: &str = "–";
/// Text before a note about a target that was not reached: a rate, or a figure.
pub const SHORTFALL_PREFIX: &str = "short: ";

/// The kind of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunKind {
    /// A population of people.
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
    /// Name for people.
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
    /// By Ctrl-C or by an error: the figures are those of the part that ran.
    Interrupted,
}

/// A complete run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunRecord {
    /// [`RECORD_FORMAT`].
    pub format: u32,
    /// The kind of run.
    pub kind: RunKind,
    /// One line for people.
    pub title: String,
    /// The command line.
    pub command: String,
    /// Seed of random choices.
    pub seed: u64,
    /// How many times faster than the clock the population's time ran; 1 for real time.
    #[serde(default = "one")]
    pub time_scale: f64,
    /// Beginning, RFC 3339 in UTC.
    pub began: String,
    /// Seconds from beginning to end.
    #[serde(rename = "lasted_s")]
    pub duration_secs: f64,
    /// How it ended.
    #[serde(default)]
    pub ended: RunCompletion,
    /// Machine, commit and versions.
    pub environment: RunEnvironment,
    /// The most important results.
    #[serde(default)]
    pub figures: Vec<Figure>,
    /// Tables.
    #[serde(default)]
    pub tables: Vec<ReportTable>,
    /// Plots.
    #[serde(default)]
    pub plots: Vec<Plot>,
    /// Latencies.
    #[serde(default)]
    pub latencies: Vec<LatencySummary>,
    /// Values sampled over time.
    #[serde(default)]
    pub series: Vec<TimeSeries>,
    /// Events with their second; drawn in all series.
    #[serde(default)]
    pub marks: Vec<PlotMark>,
    /// The judgement.
    pub verdict: RunVerdict,
    /// Remarks.
    #[serde(default)]
    pub notes: Vec<String>,
}

fn one() -> f64 {
    1.0
}

/// One number.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Figure {
    /// Name, as in `issue_validate_of_ceiling`.
    pub name: String,
    /// Value.
    pub value: f64,
    /// Unit; empty for a ratio or a count.
    #[serde(default)]
    pub unit: String,
    /// A remark.
    #[serde(default)]
    pub note: String,
}

/// A table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReportTable {
    /// Its title.
    pub title: String,
    /// Headings of the columns, with their units.
    pub columns: Vec<String>,
    /// Rows, as long as `columns`.
    pub rows: Vec<Vec<TableCell>>,
}

/// A cell of a table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum TableCell {
    /// A number.
    Number(f64),
    /// Text.
    Text(String),
}

/// A plot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Plot {
    /// Its title.
    pub title: String,
    /// Name and unit of the horizontal axis.
    pub x: String,
    /// Name and unit of the vertical axis.
    pub y: String,
    /// Whether each axis is logarithmic.
    #[serde(default)]
    pub log: LogAxes,
    /// The lines.
    pub lines: Vec<PlotLine>,
    /// Marked moments or positions on the horizontal axis.
    #[serde(default)]
    pub marks: Vec<PlotMark>,
}

/// Which axes are logarithmic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogAxes {
    /// None.
    #[default]
    None,
    /// The horizontal one.
    X,
    /// The vertical one.
    Y,
    /// Both.
    Both,
}

/// A line of a plot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlotLine {
    /// Name in the legend.
    pub name: String,
    /// Points, x and y.
    pub points: Vec<(f64, f64)>,
    /// How it is drawn.
    #[serde(default)]
    pub style: LineStyle,
}

/// How a line is drawn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LineStyle {
    /// Joined.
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
    /// The position.
    pub x: f64,
    /// The end of the interval; absent for a single moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<f64>,
    /// The text.
    pub text: String,
}

/// Latencies of one kind of request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LatencySummary {
    /// Kind of request.
    pub name: String,
    /// How many were measured.
    pub count: u64,
    /// Unit of the values.
    pub unit: String,
    /// Percentile (50, 99.9; 100 for the slowest) and value, rising.
    pub percentiles: Vec<(f64, f64)>,
}

/// A value sampled during the run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TimeSeries {
    /// Name.
    pub name: String,
    /// Unit.
    #[serde(default)]
    pub unit: String,
    /// Series with the same panel are drawn in one frame; `name` when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub panel: Option<String>,
    /// Seconds since the beginning, and value.
    pub points: Vec<(f64, f64)>,
}

/// The judgement.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunVerdict {
    /// Answers that were judged.
    #[serde(rename = "judged")]
    pub verified: u64,
    /// Those that were wrong.
    pub wrong: u64,
    /// How many wrong answers the run allows, as `faults` does while nodes are dead.
    #[serde(rename = "forgiven", default)]
    pub tolerated: u64,
    /// The mistakes, and how often each happened.
    #[serde(default)]
    pub kinds: Vec<(String, u64)>,
    /// Some of them in detail.
    #[serde(default)]
    pub examples: Vec<String>,
    /// Why the run failed, apart from wrong answers: a figure beyond its limit, or operations that
    /// were not done.
    #[serde(default)]
    pub failures: Vec<String>,
}

impl RunVerdict {
    /// Whether the run passed: exit code 0.
    pub fn passed(&self) -> bool {
        self.failures.is_empty() && self.wrong <= self.tolerated
    }
}
