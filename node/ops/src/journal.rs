//! Adds priorities to log lines for the systemd journal, which would otherwise show all lines at
//! the same level.
//!
//! The journal parses and strips a prefix such as `<4>`. No prefix is written to any other
//! destination.

use std::io::{self, Write};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::log_queue::LogQueue;

/// Writes to the queue for standard error.
#[derive(Clone, Debug)]
pub struct JournalWriter {
    /// Whether standard error is connected to the journal.
    connected: bool,
    queue: LogQueue,
}

impl JournalWriter {
    /// Detects whether standard error goes to the journal. systemd passes the device and inode of
    /// that stream in `JOURNAL_STREAM`.
    #[must_use]
    pub fn detect(queue: LogQueue) -> Self {
        let journal_stream = std::env::var("JOURNAL_STREAM").unwrap_or_default();
        let connected = rustix::fs::fstat(io::stderr())
            .is_ok_and(|stream| journal_stream == format!("{}:{}", stream.st_dev, stream.st_ino));
        Self { connected, queue }
    }
}

impl<'a> MakeWriter<'a> for JournalWriter {
    type Writer = PrefixedLine<&'a LogQueue>;

    fn make_writer(&'a self) -> Self::Writer {
        PrefixedLine {
            inner: &self.queue,
            priority: "",
        }
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> Self::Writer {
        let priority = if self.connected {
            priority(*metadata.level())
        } else {
            ""
        };
        PrefixedLine {
            inner: &self.queue,
            priority,
        }
    }
}

fn priority(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

/// Writes one line with its priority prefix.
#[derive(Debug)]
pub struct PrefixedLine<W> {
    inner: W,
    priority: &'static str,
}

impl<W: Write> Write for PrefixedLine<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.priority.is_empty() {
            return self.inner.write(line);
        }
        // Use a single write, because other threads log concurrently.
        let prefixed = [self.priority.as_bytes(), line].concat();
        self.inner.write_all(&prefixed)?;
        self.priority = "";
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_is_written_once_per_line() {
        let mut written = Vec::new();
        let mut line = PrefixedLine {
            inner: &mut written,
            priority: priority(Level::WARN),
        };
        line.write_all(b"one ").unwrap();
        line.write_all(b"line\n").unwrap();
        assert_eq!(written, b"<4>one line\n");
    }

    #[test]
    fn no_priority_without_journal() {
        let queue = LogQueue::start(io::sink()).unwrap();
        assert!(
            !JournalWriter::detect(queue).connected,
            "tests do not run as a service"
        );
    }
}
