//! Lays out the plots of a record: its explicit plots, latency curves and time series.
//!
//! All time series share one axis and show the marks of the run.

use std::fmt::Write as _;

use super::escape::HtmlEscaped;
use super::frame::{COLOR_COUNT, PlotFrame};
use super::number;
use super::scale::AxisScale;
use super::wording;
use crate::histogram::min_samples;
use crate::run::{
    LatencySummary, LineStyle, LogAxes, Plot, PlotLine, PlotMark, RunRecord, TimeSeries,
};

const HEIGHT: f64 = 260.0;
const PANEL_HEIGHT: f64 = 120.0;
/// Approximate number of ticks on an axis.
const TICKS_X: f64 = 8.0;
const TICKS_Y: f64 = 5.0;
const TICKS_PANEL: f64 = 3.0;
/// When the highest latency is more than this many times the lowest, the axis is logarithmic.
const LOG_SCALE_RATIO: f64 = 12.0;

/// Whether a horizontal axis shows seconds, according to its name.
fn is_seconds(name: &str) -> bool {
    matches!(
        name.trim(),
        "s" | "time" | "time, s" | "seconds" | "time (s)" | "t, s"
    )
}

/// Draws the plots that the record contains.
pub fn draw_plots(run: &RunRecord, page: &mut String) {
    for plot in &run.plots {
        if plot.lines.iter().any(|line| !line.points.is_empty()) {
            draw_plot(plot, page);
        }
    }
}

fn draw_plot(plot: &Plot, page: &mut String) {
    let points = || plot.lines.iter().flat_map(|line| &line.points);
    let xs = || points().map(|(x, _)| *x);
    let ys = points().map(|(_, y)| *y);
    let is_time = is_seconds(&plot.x);
    let x = match plot.log {
        LogAxes::X | LogAxes::Both => AxisScale::log(xs()),
        _ if is_time => AxisScale::time(xs().fold(0.0, f64::max), TICKS_X),
        _ => AxisScale::spanning(xs(), TICKS_X),
    };
    let y = match plot.log {
        LogAxes::Y | LogAxes::Both => AxisScale::log(ys),
        _ => AxisScale::zero_based(ys, TICKS_Y),
    };
    let x_title = if is_time {
        format!("time, {}", x.unit)
    } else {
        plot.x.clone()
    };
    let frame = PlotFrame {
        title: &plot.title,
        y_title: &plot.y,
        x_title,
        x,
        y,
        height: HEIGHT,
        lines: &plot.lines,
        marks: &plot.marks,
        gaps: is_time,
        numbered: true,
        tooltip: &|line: &PlotLine, (x, y)| {
            let (x, y) = (format_x(is_time, x, &plot.x), number::format_value(y));
            format!("{}\n{x}\n{y} {}", line.name, plot.y)
        },
    };
    frame.draw(page);
    write_marks(&plot.marks, is_time, page);
}

fn format_x(is_time: bool, x: f64, name: &str) -> String {
    if is_time {
        format!("at {}", number::format_seconds(x))
    } else {
        format!("{} {name}", number::format_value(x))
    }
}

/// Draws latencies over percentiles, with a plot for each unit.
pub fn draw_latencies(run: &RunRecord, page: &mut String) {
    let mut units: Vec<&str> = Vec::new();
    for latency in &run.latencies {
        if !units.contains(&latency.unit.as_str()) {
            units.push(&latency.unit);
        }
    }
    for unit in units {
        let latencies = run.latencies.iter().filter(|latency| latency.unit == unit);
        let latencies: Vec<&LatencySummary> = latencies.collect();
        for group in group_latencies(&latencies) {
            draw_percentiles(group, unit, page);
        }
    }
}

/// Splits latencies into plots with at most one line per color, preferably by the first two words
/// of their names.
fn group_latencies<'a>(latencies: &'a [&'a LatencySummary]) -> Vec<&'a [&'a LatencySummary]> {
    fn name_prefix(latency: &LatencySummary) -> Vec<&str> {
        latency.name.split([' ', '_']).take(2).collect()
    }
    if latencies.len() <= COLOR_COUNT {
        return vec![latencies];
    }
    let by_prefix: Vec<_> = latencies
        .chunk_by(|a, b| name_prefix(a) == name_prefix(b))
        .collect();
    let fits = |group: &&[&LatencySummary]| (2..=COLOR_COUNT).contains(&group.len());
    if by_prefix.iter().all(fits) {
        return by_prefix;
    }
    latencies.chunks(COLOR_COUNT).collect()
}

fn draw_percentiles(latencies: &[&LatencySummary], unit: &str, page: &mut String) {
    let lines: Vec<PlotLine> = latencies
        .iter()
        .map(|latency| percentile_line(latency))
        .collect();
    let points = || lines.iter().flat_map(|line| &line.points);
    let values = || points().map(|(_, y)| *y).filter(|y| *y > 0.0);
    let low = values().fold(f64::INFINITY, f64::min);
    let high = values().fold(0.0, f64::max);
    if high <= 0.0 {
        return;
    }
    let y = if high > LOG_SCALE_RATIO * low {
        AxisScale::log(values())
    } else {
        AxisScale::zero_based(values(), TICKS_Y)
    };
    let frame = PlotFrame {
        title: "Latency by percentile",
        y_title: unit,
        x_title: "percent of the responses that were as fast or faster".to_owned(),
        x: AxisScale::percentiles(points().map(|(x, _)| *x).fold(99.0, f64::max)),
        y,
        height: HEIGHT,
        lines: &lines,
        marks: &[],
        gaps: false,
        numbered: false,
        tooltip: &|line: &PlotLine, (p, value)| {
            format!(
                "{}\np{p}: {} {unit}",
                line.name,
                number::format_value(value)
            )
        },
    };
    frame.draw(page);
}

/// Covers the median up to the highest percentile with enough samples.
fn percentile_line(latency: &LatencySummary) -> PlotLine {
    let points = latency.percentiles.iter().filter(|(percentile, _)| {
        (50.0..=99.99).contains(percentile) && latency.count >= min_samples(*percentile)
    });
    PlotLine {
        name: wording::display_name(&latency.name),
        points: points.copied().collect(),
        style: LineStyle::Line,
    }
}

/// Draws the sampled values: one frame for each panel, with a common time axis.
pub fn draw_series(run: &RunRecord, page: &mut String) {
    let series = || run.series.iter().filter(|entry| !entry.points.is_empty());
    let end_time = series()
        .flat_map(|entry| &entry.points)
        .map(|(x, _)| *x)
        .fold(run.duration_secs, f64::max);
    let mut panels: Vec<(&str, Vec<&TimeSeries>)> = Vec::new();
    for entry in series() {
        let name = entry.panel.as_deref().unwrap_or(&entry.name);
        match panels.iter_mut().find(|(panel, _)| *panel == name) {
            Some((_, members)) => members.push(entry),
            None => panels.push((name, vec![entry])),
        }
    }
    let count = panels.len();
    for (index, (name, members)) in panels.into_iter().enumerate() {
        let lines: Vec<PlotLine> = members
            .iter()
            .map(|entry| PlotLine {
                name: entry.name.clone(),
                points: entry.points.clone(),
                style: LineStyle::Line,
            })
            .collect();
        let unit = members.first().map_or("", |entry| &entry.unit);
        let x = AxisScale::time(end_time, TICKS_X);
        let is_last_panel = index + 1 == count;
        let values = lines.iter().flat_map(|line| &line.points).map(|(_, y)| *y);
        let frame = PlotFrame {
            title: name,
            y_title: unit,
            x_title: if is_last_panel {
                format!("time, {}", x.unit)
            } else {
                String::new()
            },
            x,
            y: AxisScale::zero_based(values, TICKS_PANEL),
            height: PANEL_HEIGHT,
            lines: &lines,
            marks: &run.marks,
            gaps: true,
            numbered: index == 0,
            tooltip: &|line: &PlotLine, (x, y)| {
                let (x, y) = (number::format_seconds(x), number::format_value(y));
                format!("{}\nat {x}\n{y} {unit}", line.name)
            },
        };
        frame.draw(page);
    }
    if count > 0 {
        write_marks(&run.marks, true, page);
    }
}

fn write_marks(marks: &[PlotMark], is_time: bool, page: &mut String) {
    if marks.is_empty() {
        return;
    }
    page.push_str("<ol class=\"marks\">");
    for mark in marks {
        let format_position = |x: f64| {
            if is_time {
                number::format_seconds(x)
            } else {
                number::format_value(x)
            }
        };
        let until = mark.until.map_or_else(String::new, |until| {
            format!(" to {}", format_position(until))
        });
        let _ = write!(
            page,
            "<li><b>{}</b> <span class=\"quiet\">{}{until}</span></li>",
            HtmlEscaped(&mark.text),
            format_position(mark.x)
        );
    }
    page.push_str("</ol>\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group_sizes(names: &[&str]) -> Vec<usize> {
        let latency = |name: &&str| LatencySummary {
            name: (*name).to_owned(),
            count: 1,
            unit: "ms".to_owned(),
            percentiles: Vec::new(),
        };
        let latencies: Vec<LatencySummary> = names.iter().map(latency).collect();
        let latencies: Vec<&LatencySummary> = latencies.iter().collect();
        group_latencies(&latencies)
            .iter()
            .map(|group| group.len())
            .collect()
    }

    #[test]
    fn latency_plots_have_one_color_per_line() {
        assert_eq!(group_sizes(&["a"; 8]), [8]);
        let trials = ["trial 01 a", "trial 01 b", "trial 01 c"];
        let others = ["trial_02_a", "trial_02_b", "trial_03_a", "trial_03_b"];
        let all = [&trials[..], &others, &["trial 04 a", "trial 04 b"]].concat();
        assert_eq!(group_sizes(&all), [3, 2, 2, 2]);
        assert_eq!(group_sizes(&["a"; 20]), [8, 8, 4]);
    }
}
