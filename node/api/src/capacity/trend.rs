//! Fits a linear trend to a metric. It uses weekly peaks, so that weekends do not look like a
//! decline.
//!
//! The slope is the Theil-Sen estimator: the median of the slopes between all pairs of weeks. A
//! single outlier does not move it.

use std::collections::BTreeMap;

use super::load::ClusterLoad;

pub(super) const WEEK_HOURS: u32 = 7 * 24;
/// With fewer hours, a week may lack its busiest day.
const MIN_HOURS_PER_WEEK: usize = 6 * 24;
/// The number of weeks that a trend needs.
pub(super) const MIN_WEEKS: usize = 4;
/// The fraction of all pairs of weeks in which the later week must be higher. Anything less is
/// noise.
const MIN_RISING_FRACTION: f64 = 0.75;
/// How far a trend is extrapolated.
const HORIZON_DAYS: f64 = 365.0;

/// Returns the midpoint and the peak of each measured week, latest first. The midpoint is in days
/// relative to today.
pub(super) fn weekly_peaks(hours: &BTreeMap<u32, ClusterLoad>) -> Vec<(f64, ClusterLoad)> {
    let mut weeks: BTreeMap<u32, Vec<&ClusterLoad>> = BTreeMap::new();
    for (age, load) in hours {
        weeks.entry(age / WEEK_HOURS).or_default().push(load);
    }
    weeks.retain(|_, hours| hours.len() >= MIN_HOURS_PER_WEEK);
    let peak = |(week, hours)| (-7.0 * (f64::from(week) + 0.5), ClusterLoad::peak(hours));
    weeks.into_iter().map(peak).collect()
}

/// A rising linear trend.
#[derive(Clone, Copy, Debug)]
pub(super) struct UtilizationTrend {
    today: f64,
    per_day: f64,
}

impl UtilizationTrend {
    /// Returns `None` if there are too few weeks or the utilization does not clearly rise. A value
    /// of 0 means that the week was not measured.
    pub(super) fn fit(
        weeks: &[(f64, ClusterLoad)],
        utilization: impl Fn(&ClusterLoad) -> f64,
    ) -> Option<Self> {
        let points = weeks.iter().map(|(day, load)| (*day, utilization(load)));
        let points: Vec<(f64, f64)> = points
            .filter(|(_, utilization)| *utilization > 0.0)
            .collect();
        if points.len() < MIN_WEEKS {
            return None;
        }
        let mut slopes = Vec::new();
        for (index, (day, value)) in points.iter().enumerate() {
            let older_points = points.iter().skip(index + 1);
            slopes.extend(
                older_points.map(|(past_day, past_value)| (value - past_value) / (day - past_day)),
            );
        }
        let rising = slopes.iter().filter(|slope| **slope > 0.0).count();
        if (rising as f64) < MIN_RISING_FRACTION * slopes.len() as f64 {
            return None;
        }
        let per_day = median(slopes)?;
        let today = points.iter().map(|(day, value)| value - per_day * day);
        Some(Self {
            today: median(today.collect())?,
            per_day,
        })
    }

    pub(super) fn utilization_after(self, days: u32) -> f64 {
        self.today + self.per_day * f64::from(days)
    }

    /// Returns the days until the limit is reached (at least one), or `None` if that is beyond the
    /// horizon.
    pub(super) fn days_left(self) -> Option<u32> {
        let days = ((1.0 - self.today) / self.per_day).round().max(1.0);
        (days <= HORIZON_DAYS).then_some(days as u32)
    }
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let lower = values.get(values.len().checked_sub(1)? / 2)?;
    Some(lower.midpoint(*values.get(values.len() / 2)?))
}
