//! Axis scales, which map values to positions and place ticks at round numbers.

use super::number;

/// Values closer than this are treated as equal.
const EPSILON: f64 = 1e-9;

/// One axis.
#[derive(Debug, Clone)]
pub struct AxisScale {
    low: f64,
    high: f64,
    kind: ScaleKind,
    pub ticks: Vec<AxisTick>,
    /// The unit of the labels, if the axis chose one.
    pub unit: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScaleKind {
    Linear,
    Log,
    /// For percentiles: each further nine takes the same space.
    Percentile,
}

/// A value with a label.
#[derive(Debug, Clone, PartialEq)]
pub struct AxisTick {
    /// From 0 to 1.
    pub position: f64,
    pub label: String,
}

impl AxisScale {
    /// Creates a linear axis that includes zero and has round ends, with about `count` ticks.
    pub fn zero_based(values: impl Iterator<Item = f64>, count: f64) -> Self {
        let (low, high) = min_max(values).unwrap_or((0.0, 1.0));
        let (low, high) = (low.min(0.0), high.max(0.0));
        let high = if high - low > EPSILON {
            high
        } else {
            low + 1.0
        };
        let step = round_step((high - low) / count, &[1.0, 2.0, 2.5, 5.0, 10.0]);
        let low = (low / step + 1e-9).floor() * step;
        let high = (high / step - 1e-9).ceil() * step;
        Self::linear(low, high, step, 1.0, "")
    }

    /// Creates a linear axis from the minimum to the maximum, with about `count` ticks.
    pub fn spanning(values: impl Iterator<Item = f64>, count: f64) -> Self {
        let (low, high) = min_max(values).unwrap_or((0.0, 1.0));
        // For populations and numbers of nodes: an axis that would begin just above zero begins at
        // zero.
        let low = if low > 0.0 && low <= 0.5 * high {
            0.0
        } else {
            low
        };
        let min_span = EPSILON * low.abs().max(high.abs()).max(1.0);
        let pad = if high - low > min_span {
            0.0
        } else {
            min_span.max(0.5)
        };
        let (low, high) = (low - pad, high + pad);
        let step = round_step((high - low) / count, &[1.0, 2.0, 5.0, 10.0]);
        Self::linear(low, high, step, 1.0, "")
    }

    /// Creates an axis from 0 to `high` seconds, labeled in seconds, minutes or hours.
    pub fn time(high: f64, count: f64) -> Self {
        let high = if high > EPSILON { high } else { 1.0 };
        let (unit, seconds) = match high {
            _ if high <= 240.0 => ("s", 1.0),
            _ if high <= 4.0 * 3600.0 => ("min", 60.0),
            _ => ("h", 3600.0),
        };
        let steps: &[f64] = if unit == "s" {
            &[1.0, 2.0, 5.0, 10.0]
        } else {
            &[1.0, 2.0, 3.0, 5.0, 10.0]
        };
        let step = round_step(high / seconds / count, steps) * seconds;
        Self::linear(0.0, high, step, seconds, unit)
    }

    fn new(low: f64, high: f64, kind: ScaleKind) -> Self {
        Self {
            low,
            high,
            kind,
            ticks: Vec::new(),
            unit: "",
        }
    }

    fn linear(low: f64, high: f64, step: f64, divisor: f64, unit: &'static str) -> Self {
        let mut scale = Self::new(low, high, ScaleKind::Linear);
        scale.unit = unit;
        let first = (low / step - 1e-9).ceil();
        for index in 0..64 {
            let value = (first + f64::from(index)) * step;
            if value > high + step * 1e-6 {
                break;
            }
            let label = number::format_tick(value / divisor, step / divisor);
            scale.add_tick(value, label);
        }
        scale
    }

    /// Creates a logarithmic axis from a round number below the values to one above.
    pub fn log(values: impl Iterator<Item = f64>) -> Self {
        let (low, high) = min_max(values.filter(|value| *value > 0.0)).unwrap_or((1.0, 10.0));
        let low = 10_f64.powf(low.log10().clamp(-12.0, 15.0));
        let high = 10_f64.powf(high.log10().clamp(-12.0, 15.0));
        let low = round_log(low, [5.0, 2.0, 1.0], |candidate| {
            candidate <= low * (1.0 + 1e-9)
        });
        let high = round_log(high, [1.0, 2.0, 5.0], |candidate| {
            candidate >= high * (1.0 - 1e-9)
        })
        .max(low * 2.0);
        let decades = (high / low).log10();
        let mantissas: &[f64] = if decades <= 3.5 {
            &[1.0, 2.0, 5.0]
        } else {
            &[1.0]
        };
        let mut scale = Self::new(low, high, ScaleKind::Log);
        let stride = if decades > 9.0 { 2 } else { 1 };
        for exponent in (-13..=17).filter(|exponent| exponent % stride == 0) {
            for mantissa in mantissas {
                let value = mantissa * 10_f64.powi(exponent);
                if value >= low * (1.0 - 1e-6) && value <= high * (1.0 + 1e-6) {
                    let label = number::format_tick(value, 10_f64.powi(exponent));
                    scale.add_tick(value, label);
                }
            }
        }
        scale
    }

    /// Creates a percentile axis from 50 to `high` (below 100), with a tick at every nine.
    pub fn percentiles(high: f64) -> Self {
        let mut scale = Self::new(50.0, high.clamp(90.0, 99.999), ScaleKind::Percentile);
        for percentile in [
            50.0, 75.0, 90.0, 95.0, 99.0, 99.5, 99.9, 99.95, 99.99, 99.999,
        ] {
            if percentile <= scale.high {
                scale.add_tick(percentile, format!("p{percentile}"));
            }
        }
        scale
    }

    fn add_tick(&mut self, value: f64, label: String) {
        let position = self.position(value);
        self.ticks.push(AxisTick { position, label });
    }

    /// The position of `value`, from 0 to 1; values outside the axis are at its end.
    pub fn position(&self, value: f64) -> f64 {
        let transform = |value: f64| match self.kind {
            ScaleKind::Linear => value,
            ScaleKind::Log => value.max(self.low).log10(),
            ScaleKind::Percentile => -(1.0 - value.min(self.high) / 100.0).log10(),
        };
        let (low, high) = (transform(self.low), transform(self.high));
        ((transform(value) - low) / (high - low)).clamp(0.0, 1.0)
    }

    pub fn contains(&self, value: f64) -> bool {
        let slack = (self.high - self.low).abs() * 1e-9;
        value >= self.low - slack && value <= self.high + slack
    }
}

fn min_max(values: impl Iterator<Item = f64>) -> Option<(f64, f64)> {
    // Beyond this, differences and logarithms are no longer exact.
    let values = values.map(|value| value.clamp(-1e15, 1e15));
    values.fold(None, |range, value| match range {
        None => Some((value, value)),
        Some((low, high)) => Some((value.min(low), value.max(high))),
    })
}

/// Returns the first mantissa times a power of ten that is at least `min`.
fn round_step(min: f64, mantissas: &[f64]) -> f64 {
    let power = 10_f64.powf(min.max(1e-12).log10().floor());
    let mantissa = mantissas
        .iter()
        .find(|mantissa| *mantissa * power >= min * (1.0 - 1e-9));
    mantissa.unwrap_or(&10.0) * power
}

fn round_log(value: f64, mantissas: [f64; 3], fits: impl Fn(f64) -> bool) -> f64 {
    let power = 10_f64.powf(value.log10().floor());
    let candidates = mantissas.iter().map(|mantissa| mantissa * power);
    candidates
        .chain([power * 10.0])
        .find(|candidate| fits(*candidate))
        .unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(scale: &AxisScale) -> Vec<&str> {
        scale.ticks.iter().map(|tick| tick.label.as_str()).collect()
    }

    #[test]
    fn zero_based_axis_ends_at_a_round_number() {
        let scale = AxisScale::zero_based([930.0, 1_870.0].into_iter(), 5.0);
        assert_eq!(labels(&scale), ["0", "500", "1,000", "1,500", "2,000"]);
        assert!((scale.position(1_000.0) - 0.5).abs() < 1e-9);
        let empty = AxisScale::zero_based(std::iter::empty(), 5.0);
        assert_eq!(labels(&empty).len(), 6);
        let flat = AxisScale::zero_based([0.0, 0.0].into_iter(), 5.0);
        assert!(flat.position(0.0) == 0.0);
    }

    #[test]
    fn time_axis_chooses_its_unit() {
        assert_eq!(labels(&AxisScale::time(61.0, 6.0))[..3], ["0", "20", "40"]);
        let minutes = AxisScale::time(900.0, 6.0);
        assert_eq!((minutes.unit, labels(&minutes)[1]), ("min", "3"));
        assert_eq!(AxisScale::time(8.0 * 3600.0, 8.0).unit, "h");
    }

    #[test]
    fn percentile_nines_are_evenly_spaced() {
        let scale = AxisScale::percentiles(99.9);
        let nine = scale.position(99.0) - scale.position(90.0);
        assert!((scale.position(99.9) - scale.position(99.0) - nine).abs() < 1e-9);
        assert_eq!(labels(&scale).first(), Some(&"p50"));
        assert_eq!(labels(&scale).last(), Some(&"p99.9"));
    }

    #[test]
    fn logarithmic_axes_end_at_round_numbers() {
        let scale = AxisScale::log([0.7, 180.0].into_iter());
        assert_eq!(labels(&scale).first(), Some(&"0.5"));
        assert_eq!(labels(&scale).last(), Some(&"200"));
    }

    #[test]
    fn extreme_values_give_a_finite_axis() {
        let extremes = [0.0, -0.0, 1e-300, 1e300, -1e300, 5e-324, 99.0, 1e15];
        for first in extremes {
            for second in extremes {
                let both = [first, second];
                for scale in [
                    AxisScale::zero_based(both.into_iter(), 5.0),
                    AxisScale::spanning(both.into_iter(), 5.0),
                    AxisScale::log(both.into_iter()),
                    AxisScale::time(second, 6.0),
                ] {
                    let count = scale.ticks.len();
                    assert!((1..=64).contains(&count), "{both:?}: {scale:?}");
                    let finite = both.iter().all(|value| scale.position(*value).is_finite());
                    assert!(finite, "{both:?}: {scale:?}");
                }
            }
        }
    }
}
