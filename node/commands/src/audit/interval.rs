//! The interval of a report: whole days in UTC, or exact times.

use anyhow::{Context as _, bail};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

const DAY_MS: i64 = 86_400_000;

/// A half-open time range, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReportInterval {
    pub(super) from_ms: i64,
    pub(super) to_ms: i64,
}

impl ReportInterval {
    /// Parses `--from` and `--to`. The interval ends today by default, and without `--from` covers
    /// only its last day.
    pub(super) fn from_args(
        from: Option<&str>,
        to: Option<&str>,
        now: Timestamp,
    ) -> anyhow::Result<Self> {
        let day = |time: Timestamp| time.to_zoned(TimeZone::UTC).date().to_string();
        let to = to.map_or_else(|| day(now), str::to_owned);
        let last = parse_bounds(&to).and_then(|(_, end)| Timestamp::from_millisecond(end - 1).ok());
        let from = from.map_or_else(|| last.map_or_else(|| to.clone(), day), str::to_owned);
        Self::parse(&from, &to)
    }

    /// Parses both bounds. If `to` is a day, that whole day is included.
    pub(super) fn parse(from: &str, to: &str) -> anyhow::Result<Self> {
        let (start, _) =
            parse_bounds(from).with_context(|| invalid_time_message("--from", from))?;
        let (_, end) = parse_bounds(to).with_context(|| invalid_time_message("--to", to))?;
        if start >= end {
            bail!("--from {from} is not before --to {to}");
        }
        Ok(Self {
            from_ms: start,
            to_ms: end,
        })
    }

    /// Returns the part before `now_ms`, and whether anything was cut off.
    pub(super) fn truncate_at(self, now_ms: i64) -> (Option<Self>, bool) {
        let to_ms = self.to_ms.min(now_ms);
        let part = (self.from_ms < to_ms).then_some(Self { to_ms, ..self });
        (part, to_ms < self.to_ms)
    }

    pub(super) fn contains(self, time_ms: i64) -> bool {
        (self.from_ms..self.to_ms).contains(&time_ms)
    }

    pub(super) fn length_ms(self) -> i64 {
        self.to_ms.saturating_sub(self.from_ms).max(1)
    }

    /// Converts `total` to a daily average.
    pub(super) fn per_day(self, total: u64) -> f64 {
        let per_ms = total as f64 / self.length_ms() as f64;
        per_ms * DAY_MS as f64
    }

    /// Formats the length in days, with at most two decimals.
    pub(super) fn format_days(self) -> String {
        let days = self.length_ms() as f64 / DAY_MS as f64;
        let text = format!("{days:.2}");
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    }
}

fn invalid_time_message(option: &str, text: &str) -> String {
    format!(
        "{option} {text:?} is neither a day such as 2026-10-01 nor a time such as 2026-10-01T08:00:00Z"
    )
}

/// Returns the start and end of a day. For an exact time, both are equal.
fn parse_bounds(text: &str) -> Option<(i64, i64)> {
    if text.len() == "2026-10-01".len() {
        let day: Date = text.parse().ok()?;
        let start_of = |day: Date| {
            let midnight = day.to_zoned(TimeZone::UTC).ok()?;
            Some(midnight.timestamp().as_millisecond())
        };
        return Some((start_of(day)?, start_of(day.tomorrow().ok()?)?));
    }
    let time: Timestamp = text.parse().ok()?;
    let ms = time.as_millisecond();
    Some((ms, ms))
}

/// Formats a time as RFC 3339.
pub(super) fn format_time(time_ms: i64) -> String {
    Timestamp::from_millisecond(time_ms).map_or_else(|_| "-".to_owned(), |t| t.to_string())
}
