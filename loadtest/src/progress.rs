//! Shows the rate, failures and remaining time of a run on standard error.
//!
//! A terminal gets a progress bar, and anything else a line every few seconds. A step costs only an
//! atomic addition and a clock read.

use std::io::{IsTerminal, Write};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::clock;
use crate::lock::lock;
use crate::run::build::{as_f64, rate_over};

const LOG_INTERVAL: Duration = Duration::from_secs(5);
const DRAW_INTERVAL: Duration = Duration::from_millis(200);
/// The bar counts in thousandths of the phase.
const BAR_LENGTH: u64 = 1_000;

/// Progress of one phase.
pub struct ProgressReporter {
    name: String,
    length: PhaseLength,
    started: Instant,
    done: AtomicU64,
    failures: AtomicU64,
    bar: Option<ProgressBar>,
    last_update: Mutex<LastUpdate>,
}

#[derive(Debug, Clone, Copy)]
enum PhaseLength {
    Steps(u64),
    Time(Duration),
}

struct LastUpdate {
    at: Instant,
    done: u64,
}

struct ProgressSnapshot {
    length: PhaseLength,
    elapsed: Duration,
    done: u64,
    failures: u64,
    /// Steps per second since the last update.
    rate: f64,
}

impl ProgressReporter {
    /// Starts a phase of `total` steps.
    pub fn new(name: &str, total: u64) -> Self {
        Self::start(name, PhaseLength::Steps(total))
    }

    /// Starts a phase that takes `time`; steps are only used for the rate.
    pub fn timed(name: &str, time: Duration) -> Self {
        Self::start(name, PhaseLength::Time(time))
    }

    fn start(name: &str, length: PhaseLength) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::with_draw_target(Some(BAR_LENGTH), ProgressDrawTarget::stderr());
            let style = ProgressStyle::with_template("{prefix:18} {bar:32} {msg}");
            bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
            bar.set_prefix(name.to_owned());
            bar
        });
        let started = clock::monotonic();
        Self {
            name: name.to_owned(),
            length,
            started,
            done: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            bar,
            last_update: Mutex::new(LastUpdate {
                at: started,
                done: 0,
            }),
        }
    }

    /// Adds a step.
    pub fn tick(&self) {
        self.advance(1);
        self.refresh();
    }

    /// Adds `steps`, which the next [`ProgressReporter::refresh`] shows.
    pub fn advance(&self, steps: u64) {
        self.done.fetch_add(steps, Ordering::Relaxed);
    }

    pub fn add_failures(&self, failures: u64) {
        self.failures.fetch_add(failures, Ordering::Relaxed);
    }

    /// Updates the display if an update is due. Call this periodically if steps may be rare.
    pub fn refresh(&self) {
        // Another thread has the lock and writes the line.
        let Ok(mut last_update) = self.last_update.try_lock() else {
            return;
        };
        let interval = if self.bar.is_some() {
            DRAW_INTERVAL
        } else {
            LOG_INTERVAL
        };
        let now = clock::monotonic();
        let elapsed = now.duration_since(last_update.at);
        if elapsed < interval {
            return;
        }
        let snapshot = self.snapshot(now, &last_update);
        *last_update = LastUpdate {
            at: now,
            done: snapshot.done,
        };
        match &self.bar {
            Some(bar) => {
                bar.set_position(snapshot.thousandths());
                bar.set_message(snapshot.text());
            }
            None => print_status(&format!("{}: {}", self.name, snapshot.text())),
        }
    }

    fn snapshot(&self, now: Instant, last_update: &LastUpdate) -> ProgressSnapshot {
        let done = self.done.load(Ordering::Relaxed);
        ProgressSnapshot {
            length: self.length,
            elapsed: now.duration_since(self.started),
            done,
            failures: self.failures.load(Ordering::Relaxed),
            rate: rate_over(
                done - last_update.done.min(done),
                now.duration_since(last_update.at).as_secs_f64(),
            ),
        }
    }

    /// Prints a permanent line above the bar.
    pub fn println(&self, line: &str) {
        match &self.bar {
            Some(bar) => bar.println(line),
            None => print_status(line),
        }
    }

    /// Ends the phase.
    pub fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
        let last_update = lock(&self.last_update);
        let snapshot = self.snapshot(clock::monotonic(), &last_update);
        let failures = snapshot.failures_text();
        print_status(&format!("{}: {} done{failures}", self.name, snapshot.done));
    }
}

impl ProgressSnapshot {
    fn text(&self) -> String {
        let done = match self.length {
            PhaseLength::Steps(total) => format!("{}/{total}", self.done),
            PhaseLength::Time(_) => self.done.to_string(),
        };
        let remaining = self.remaining().map_or_else(
            || "-".to_owned(),
            |remaining| format_duration(remaining.as_secs()),
        );
        let failures = self.failures_text();
        format!("{done}, {:.0}/s{failures}, {remaining} left", self.rate)
    }

    fn failures_text(&self) -> String {
        match self.failures {
            0 => String::new(),
            failures => format!(", {failures} WRONG"),
        }
    }

    /// Estimates the remaining time. For a phase of steps, this uses the mean rate so far and is
    /// `None` before the first step.
    fn remaining(&self) -> Option<Duration> {
        match self.length {
            PhaseLength::Time(time) => Some(time.saturating_sub(self.elapsed)),
            PhaseLength::Steps(total) => {
                let mean = rate_over(self.done, self.elapsed.as_secs_f64());
                let remaining = as_f64(total.saturating_sub(self.done)) / mean;
                Duration::try_from_secs_f64(remaining).ok()
            }
        }
    }

    fn thousandths(&self) -> u64 {
        let part = match self.length {
            PhaseLength::Steps(total) => self.done.saturating_mul(BAR_LENGTH) / total.max(1),
            PhaseLength::Time(time) => {
                let total_ms = time.as_millis().max(1);
                let part = self.elapsed.as_millis() * u128::from(BAR_LENGTH) / total_ms;
                u64::try_from(part).unwrap_or(BAR_LENGTH)
            }
        };
        part.min(BAR_LENGTH)
    }
}

/// Formats a duration as `12s`, `3m05s` or `2h07m`.
fn format_duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        _ => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
    }
}

/// Prints a line to standard error.
pub fn print_status(line: &str) {
    // A closed terminal must not end a run.
    let _ = writeln!(std::io::stderr(), "{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot_after_10s(length: PhaseLength, done: u64, failures: u64) -> ProgressSnapshot {
        ProgressSnapshot {
            length,
            elapsed: Duration::from_secs(10),
            done,
            failures,
            rate: 123.4,
        }
    }

    #[test]
    fn line_shows_rate_failures_and_remaining_time() {
        let steps = snapshot_after_10s(PhaseLength::Steps(4_000), 1_000, 0);
        assert_eq!(steps.text(), "1000/4000, 123/s, 30s left");
        assert_eq!(steps.thousandths(), 250);
        let time = snapshot_after_10s(PhaseLength::Time(Duration::from_secs(135)), 7, 2);
        assert_eq!(time.text(), "7, 123/s, 2 WRONG, 2m05s left");
        assert_eq!(time.thousandths(), 74);
    }

    #[test]
    fn remaining_time_is_unknown_before_the_first_step() {
        assert_eq!(
            snapshot_after_10s(PhaseLength::Steps(5), 0, 0).text(),
            "0/5, 123/s, - left"
        );
        assert_eq!(
            snapshot_after_10s(PhaseLength::Steps(0), 0, 0).thousandths(),
            0
        );
        assert_eq!(format_duration(7_620), "2h07m");
    }
}
