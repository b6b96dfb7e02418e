//! `[log]`: the log on standard error.

use super::schema::section;
use super::types::{LogFormat, LogLevel};

section! {
    /// The node's [log](log.md), written to standard error.
    pub struct LogConfig("log") {
        /// Log level, or a comma-separated list of `target=level` pairs.
        level: LogLevel = "info", Reload;
        /// Format of the log lines.
        format: LogFormat = "json", Restart;
    }
}
