//! Writes log lines on a separate thread, so that no caller blocks on a full pipe or a slow disk.
//!
//! Lines that do not fit into the queue are dropped and counted.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;

use castor_util::panics::PanicRelay;
use prometheus::IntCounter;

const MAX_QUEUED_LINES: usize = 8_192;
const MAX_QUEUED_BYTES: usize = 2 << 20;

enum LogMessage {
    Line(Vec<u8>),
    Flush(SyncSender<()>),
}

/// The queue; cheap to clone. Each `write` is one line.
#[derive(Clone, Debug)]
pub struct LogQueue {
    messages: SyncSender<LogMessage>,
    bytes: Arc<AtomicUsize>,
    dropped: IntCounter,
    panics: PanicRelay,
}

impl LogQueue {
    /// Starts the thread that writes to `output`.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub fn start(mut output: impl Write + Send + 'static) -> io::Result<Self> {
        let dropped = IntCounter::new(
            "castor_log_dropped_total",
            "Log lines dropped because the output was blocked or failed.",
        );
        let dropped = dropped.map_err(io::Error::other)?;
        let (messages, queue) = mpsc::sync_channel(MAX_QUEUED_LINES);
        let this = Self {
            messages,
            bytes: Arc::default(),
            dropped: dropped.clone(),
            panics: PanicRelay::default(),
        };

        let bytes = Arc::clone(&this.bytes);
        let panics = this.panics.clone();
        let write = move || write_lines(&mut output, &queue, &bytes, &dropped);
        let thread = std::thread::Builder::new().name("log".into());
        thread.spawn(move || panics.restart_on_panic(write))?;
        Ok(this)
    }

    /// Returns the panics of the thread, which continues with the next line.
    pub fn panics(&self) -> &PanicRelay {
        &self.panics
    }

    /// Returns the counter of dropped lines.
    pub fn dropped(&self) -> &IntCounter {
        &self.dropped
    }

    /// Waits up to `timeout` for the queued lines to be written, and returns whether they were.
    pub fn drain(&self, timeout: Duration) -> bool {
        let (done, written) = mpsc::sync_channel(1);
        self.messages.try_send(LogMessage::Flush(done)).is_ok()
            && written.recv_timeout(timeout).is_ok()
    }
}

impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let fits = self.bytes.fetch_add(line.len(), Relaxed) < MAX_QUEUED_BYTES;
        if !fits
            || self
                .messages
                .try_send(LogMessage::Line(line.to_vec()))
                .is_err()
        {
            self.bytes.fetch_sub(line.len(), Relaxed);
            self.dropped.inc();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_lines(
    mut output: impl Write,
    queue: &Receiver<LogMessage>,
    bytes: &AtomicUsize,
    dropped: &IntCounter,
) {
    let mut reported = 0;
    for message in queue {
        match message {
            LogMessage::Line(line) => {
                let is_last = bytes.fetch_sub(line.len(), Relaxed) == line.len();
                if output.write_all(&line).is_err() {
                    dropped.inc();
                } else if is_last && dropped.get() > reported {
                    let lines = dropped.get() - reported;
                    reported += lines;
                    tracing::warn!(lines, "log lines were dropped");
                }
            }
            // The receiver may have timed out.
            LogMessage::Flush(done) => drop(done.send(())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    /// Panics at an empty line.
    struct FragileOutput(io::PipeWriter);

    impl Write for FragileOutput {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            assert_ne!(line, b"\n");
            self.0.write(line)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn thread_survives_a_panic_and_reports_it() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = LogQueue::start(FragileOutput(writer)).unwrap();
        let panics = queue.panics().clone();

        (&queue).write_all(b"\n").unwrap();
        (&queue).write_all(b"next\n").unwrap();
        drop(queue);

        assert_eq!(io::read_to_string(reader).unwrap(), "next\n");
        assert!(tokio::spawn(panics.forward()).await.is_err());
    }

    #[test]
    fn full_pipe_does_not_block_and_drops_are_counted() {
        const LINES: usize = 3 * MAX_QUEUED_LINES;
        let (mut reader, writer) = io::pipe().unwrap();
        let queue = LogQueue::start(writer).unwrap();
        for _ in 0..LINES {
            (&queue).write_all(&[b'\n'; 100]).unwrap();
        }
        assert!(!queue.drain(Duration::from_millis(10)));
        let dropped = usize::try_from(queue.dropped().get()).unwrap();
        assert!(dropped > MAX_QUEUED_LINES, "{dropped}");
        drop(queue);
        let mut text = Vec::new();
        reader.read_to_end(&mut text).unwrap();
        assert_eq!(text.len() / 100 + dropped, LINES);
    }
}
