//! Shows the progress of a run of seeds: a bar on a terminal, otherwise a line every few seconds. It writes
//! only to standard error, so standard output has nothing but the result.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::clock;

const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Progress towards a number of seeds, or towards a time if there is no number.
pub(crate) struct ProgressDisplay {
    bar: Option<ProgressBar>,
    last_line: Instant,
}

impl ProgressDisplay {
    /// Creates a display for `total` steps, or an open-ended one for `None`.
    pub(crate) fn new(total: Option<u64>) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr());
            let template = match total {
                Some(_) => "{bar:32} {human_pos:>8}/{human_len} {eta:>5} left  {msg}",
                None => "{spinner} {human_pos:>8}  {elapsed:>5}  {msg}",
            };
            let style = ProgressStyle::with_template(template);
            bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
            bar
        });
        Self {
            bar,
            last_line: clock::monotonic(),
        }
    }

    /// Counts one step. `state` describes the state of the run.
    pub(crate) fn tick(&mut self, state: impl FnOnce() -> String) {
        if let Some(bar) = &self.bar {
            bar.set_message(state());
            return bar.inc(1);
        }
        let now = clock::monotonic();
        if now.duration_since(self.last_line) >= LINE_INTERVAL {
            self.last_line = now;
            print_status(&state());
        }
    }

    /// Ends the display.
    pub(crate) fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Writes a line to standard error.
pub(crate) fn print_status(line: &str) {
    // A closed terminal must not end the run.
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Writes a line of the result to standard output.
pub(crate) fn print_result(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
