//! Draws one plot as inline SVG.
//!
//! The plot has no fixed width. Horizontal positions are percentages and only the paths are
//! stretched, so text and strokes keep their size on any screen. The style sheet assigns the
//! colors.
//!
//! Long lines are downsampled to about twice [`BUCKETS`] points, keeping their peaks.

use std::fmt::Write as _;

use minijinja::{Value, context};

use super::scale::AxisScale;
use super::template::{render_template, trusted_markup};
use crate::run::{LineStyle, PlotLine, PlotMark};

const PLOT_TEMPLATE: &str = include_str!("plot.html");
/// Downsampling keeps the lowest and highest point of each bucket.
const BUCKETS: usize = 600;
/// The maximum number of tooltips on a line.
const MAX_TOOLTIPS: usize = 60;
/// A line with at most this many points shows each of them.
const MAX_MARKED_POINTS: usize = 24;
/// The maximum number of dots in a scatter series.
const MAX_DOTS: usize = 1_500;
/// Samples that are this many times further apart than usual are not connected.
const GAP_FACTOR: f64 = 3.5;
/// The number of colors in the style sheet.
pub const COLOR_COUNT: usize = 8;
/// The width of the coordinate system for paths.
const PATH_WIDTH: f64 = 1_000.0;

/// The contents of a plot.
pub struct PlotFrame<'a> {
    pub title: &'a str,
    /// Name and unit of the vertical axis.
    pub y_title: &'a str,
    /// Name and unit of the horizontal axis; its labels are left out when empty.
    pub x_title: String,
    /// Horizontal axis.
    pub x: AxisScale,
    /// Vertical axis.
    pub y: AxisScale,
    /// Height of the plot area in pixels.
    pub height: f64,
    /// Lines and points.
    pub lines: &'a [PlotLine],
    /// Events that are marked.
    pub marks: &'a [PlotMark],
    /// Whether a line is interrupted where samples are missing.
    pub gaps: bool,
    /// Whether this plot shows the numbers of the marks.
    pub numbered: bool,
    /// Formats the tooltip of a point.
    pub tooltip: &'a dyn Fn(&PlotLine, (f64, f64)) -> String,
}

impl PlotFrame<'_> {
    /// Appends the plot to `page`.
    pub fn draw(&self, page: &mut String) {
        let bottom = if self.x_title.is_empty() { 6.0 } else { 26.0 };
        let y = self.y.ticks.iter().map(|tick| {
            let y = self.height * (1.0 - tick.position);
            let (at, text) = (format!("{y:.1}"), format!("{:.1}", y + 4.0));
            context! { at, text, label => tick.label.clone() }
        });
        let x = self.x.ticks.iter().map(|tick| {
            let at = format!("{:.2}", tick.position * 100.0);
            context! { at, label => tick.label.clone() }
        });
        let lines = self.lines.iter().enumerate();
        let values = context! {
            title => self.title,
            y_title => self.y_title,
            x_title => self.x_title.clone(),
            numbered => self.numbered && !self.marks.is_empty(),
            summary => self.summary(),
            height => self.height.to_string(),
            whole => (self.height + bottom).to_string(),
            below => (self.height + 18.0).to_string(),
            y => y.collect::<Vec<_>>(),
            x => x.collect::<Vec<_>>(),
            marks => self.mark_contexts(),
            lines => lines.map(|(number, line)| self.line_context(number, line)).collect::<Vec<_>>(),
        };
        page.push_str(&render_template(PLOT_TEMPLATE, values));
    }

    /// Describes the plot for screen readers.
    fn summary(&self) -> String {
        let mut text = format!("{}, {}", self.title, self.y_title);
        for line in self.lines.iter().take(COLOR_COUNT) {
            let values = || line.points.iter().map(|(_, y)| *y);
            let low = values().fold(f64::INFINITY, f64::min);
            let high = values().fold(f64::NEG_INFINITY, f64::max);
            if low <= high {
                let (low, high) = (
                    super::number::format_value(low),
                    super::number::format_value(high),
                );
                let _ = write!(text, "; {} from {low} to {high}", line.name);
            }
        }
        text
    }

    fn mark_contexts(&self) -> Vec<Value> {
        let mut next_free_x = f64::NEG_INFINITY;
        let visible = self.marks.iter().zip(1..);
        let visible = visible.filter(|(mark, _)| self.x.contains(mark.x));
        let contexts = visible.map(|(mark, number)| {
            let x = self.x.position(mark.x) * 100.0;
            let width = mark.until.map(|until| self.x.position(until) * 100.0 - x);
            // Omit numbers that would overlap. The list and the tooltips still name those marks.
            let numbered = self.numbered && x >= next_free_x;
            if numbered {
                next_free_x = x + 2.6;
            }
            context! {
                x => format!("{x:.2}"),
                width => width.map(|width| format!("{:.2}", width.max(0.0))),
                number => numbered.then_some(number),
                text => mark.text.clone(),
            }
        });
        contexts.collect()
    }

    fn line_context(&self, number: usize, line: &PlotLine) -> Value {
        let dots = line.style == LineStyle::Dots;
        let (path, area) = self.build_paths(line);
        let (shape, points) = if !shows_points(line) {
            (
                "<circle class=\"tip\" r=\"5\"/>",
                tooltip_points(&line.points),
            )
        } else if dots {
            let stride = line.points.len().div_ceil(MAX_DOTS).max(1);
            let sample = line.points.iter().step_by(stride).copied();
            (marker(number), sample.collect())
        } else {
            (marker(number), line.points.clone())
        };
        let points = points.into_iter().filter(|(x, _)| self.x.contains(*x));
        let points = points.map(|point| {
            context! {
                x => format!("{:.2}", self.x.position(point.0) * 100.0),
                y => format!("{:.1}", self.height * (1.0 - self.y.position(point.1))),
                says => (self.tooltip)(line, point),
            }
        });
        let is_only_line = self.lines.len() == 1 && line.style == LineStyle::Line;
        context! {
            name => line.name.clone(),
            class => css_class(number, line.style),
            marker => shows_points(line).then(|| trusted_markup(marker(number))),
            path => (!dots).then_some(path),
            area => is_only_line.then_some(area),
            shape => trusted_markup(shape),
            points => points.collect::<Vec<_>>(),
        }
    }

    /// Returns the SVG paths for a line and for the area below it.
    fn build_paths(&self, line: &PlotLine) -> (String, String) {
        let height = self.height;
        let (mut path, mut area) = (String::new(), String::new());
        for segment in split_at_gaps(&line.points, self.gaps) {
            let points = self.downsample(segment);
            let (Some(first), Some(last)) = (points.first(), points.last()) else {
                continue;
            };
            let mut segment_path = String::new();
            for (index, (x, y)) in points.iter().enumerate() {
                let command = if index == 0 { 'M' } else { 'L' };
                let _ = write!(segment_path, "{command}{x:.1} {y:.1}");
            }
            if points.len() == 1 {
                // A single point would be invisible.
                segment_path.push_str("h.1");
            }
            let (from, to) = (first.0, last.0);
            let _ = write!(area, "{segment_path}L{to:.1} {height}L{from:.1} {height}Z");
            path.push_str(&segment_path);
        }
        (path, area)
    }

    /// Returns the positions of the points. If there are too many, keeps only the lowest and
    /// highest of each bucket.
    fn downsample(&self, points: &[(f64, f64)]) -> Vec<(f64, f64)> {
        let positions = points
            .iter()
            .filter(|(x, _)| self.x.contains(*x))
            .map(|(x, y)| {
                (
                    self.x.position(*x) * PATH_WIDTH,
                    self.height * (1.0 - self.y.position(*y)),
                )
            });
        let positions: Vec<(f64, f64)> = positions.collect();
        if positions.len() <= 2 * BUCKETS {
            return positions;
        }
        let mut kept = Vec::with_capacity(2 * BUCKETS + 2);
        for bucket in positions.chunks(positions.len().div_ceil(BUCKETS)) {
            let by_height = |a: &&(f64, f64), b: &&(f64, f64)| a.1.total_cmp(&b.1);
            let (Some(top), Some(bottom)) = (
                bucket.iter().min_by(by_height),
                bucket.iter().max_by(by_height),
            ) else {
                continue;
            };
            let (left, right) = if top.0 <= bottom.0 {
                (top, bottom)
            } else {
                (bottom, top)
            };
            kept.extend([*left, *right]);
        }
        kept
    }
}

/// Splits a line wherever two samples are much farther apart than the median.
fn split_at_gaps(points: &[(f64, f64)], gaps: bool) -> Vec<&[(f64, f64)]> {
    let spacing = |pair: &[(f64, f64)]| match pair {
        [(a, _), (b, _)] => b - a,
        _ => 0.0,
    };
    let mut spacings: Vec<f64> = points.windows(2).map(spacing).collect();
    let middle = spacings.len() / 2;
    if !gaps || spacings.len() < 8 {
        return vec![points];
    }
    let (_, spacings, _) = spacings.select_nth_unstable_by(middle, f64::total_cmp);
    let max_spacing = *spacings * GAP_FACTOR;
    points
        .chunk_by(|(a, _), (b, _)| b - a <= max_spacing)
        .collect()
}

fn shows_points(line: &PlotLine) -> bool {
    match line.style {
        LineStyle::Dots => true,
        LineStyle::Line => line.points.len() <= MAX_MARKED_POINTS,
        LineStyle::Dashed => false,
    }
}

/// Returns evenly spaced points and the maximum.
fn tooltip_points(points: &[(f64, f64)]) -> Vec<(f64, f64)> {
    let stride = points.len().div_ceil(MAX_TOOLTIPS).max(1);
    let highest = points.iter().max_by(|a, b| a.1.total_cmp(&b.1));
    let sample = points.iter().step_by(stride);
    sample.chain(highest).copied().collect()
}

fn css_class(number: usize, style: LineStyle) -> String {
    let style = match style {
        LineStyle::Dashed => " dashed",
        // Hollow dots keep overlapping measurements visible.
        LineStyle::Dots if number > 0 => " hollow",
        // Short dashes distinguish a repeated color.
        _ if number >= COLOR_COUNT => " again",
        _ => "",
    };
    format!("c{}{style}", number % COLOR_COUNT)
}

/// Cycles through four shapes, so that lines can be distinguished without color.
fn marker(number: usize) -> &'static str {
    match number % 4 {
        0 => "<circle r=\"4\"/>",
        1 => "<path d=\"M-3.6 -3.6H3.6V3.6H-3.6Z\"/>",
        2 => "<path d=\"M0 -4.8L4.8 3.6H-4.8Z\"/>",
        _ => "<path d=\"M0 -5L5 0L0 5L-5 0Z\"/>",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame<'a>(
        lines: &'a [PlotLine],
        tooltip: &'a dyn Fn(&PlotLine, (f64, f64)) -> String,
    ) -> PlotFrame<'a> {
        PlotFrame {
            title: "t",
            y_title: "y",
            x_title: "x".to_owned(),
            x: AxisScale::time(100_000.0, 6.0),
            y: AxisScale::zero_based([0.0, 100.0].into_iter(), 5.0),
            height: 200.0,
            lines,
            marks: &[],
            gaps: true,
            numbered: true,
            tooltip,
        }
    }

    #[test]
    fn line_breaks_at_missing_samples() {
        let seconds = (0..20).chain(40..60).map(|s| (f64::from(s), 1.0));
        let points: Vec<_> = seconds.collect();
        let lengths: Vec<_> = split_at_gaps(&points, true)
            .iter()
            .map(|p| p.len())
            .collect();
        assert_eq!(lengths, [20, 20]);
        assert_eq!(split_at_gaps(&points, false).len(), 1);
    }

    #[test]
    fn downsampling_keeps_peaks() {
        let mut points: Vec<_> = (0..50_000).map(|s| (f64::from(s) * 2.0, 1.0)).collect();
        points[31_337].1 = 100.0;
        let lines = [PlotLine {
            name: "n1".to_owned(),
            points,
            style: LineStyle::Line,
        }];
        let tooltip = |_: &PlotLine, (x, y): (f64, f64)| format!("at {x}: {y}");
        let frame = frame(&lines, &tooltip);
        let drawn = frame.downsample(&lines[0].points);
        assert!(drawn.len() <= 2 * BUCKETS, "{}", drawn.len());
        assert!(drawn.iter().any(|(_, y)| *y == 0.0));
        let mut page = String::new();
        frame.draw(&mut page);
        assert!(page.contains("at 62674: 100") && page.len() < 60_000);
        assert!(page.contains("n1 from 1 to 100"));
    }

    #[test]
    fn points_outside_the_axis_are_omitted() {
        let lines = [PlotLine {
            name: "n1".to_owned(),
            points: vec![(-1.0, 5.0), (1e9, 5.0)],
            style: LineStyle::Dots,
        }];
        let mut page = String::new();
        frame(&lines, &|_, _| "tip".to_owned()).draw(&mut page);
        assert!(!page.contains("tip"), "{page}");
    }
}
