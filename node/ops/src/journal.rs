//! Gives log lines a priority in systemd's journal, which would otherwise show all of them alike.
//!
//! The journal takes the number in front of a line, such as `<4>`, and does not store it. Elsewhere nothing is put there.

use std::io::{self, Write};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use super::log_queue::LogQueue;

/// Writes to the queue for standard error.
#[derive(Clone, Debug)]
pub struct JournalWriter {
    /// Whether the journal reads it.
    connected: bool,
    queue: LogQueue,
}

impl JournalWriter {
    /// Finds out whether the journal reads standard error: systemd names the device and number of that stream.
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

/// One line, which arrives as a whole.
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
        // In one piece: other threads write lines, too.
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
