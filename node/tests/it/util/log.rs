//! Captures what the nodes of a test log.

use std::io;
use std::sync::{Arc, LazyLock, Mutex};

use castor_config::types::LogFormat;
use castor_ops::logging;
use tracing::Dispatch;
use tracing_subscriber::Registry;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Layer as _, SubscriberExt as _};

#[derive(Clone, Default)]
pub(crate) struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl io::Write for CapturedLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl CapturedLog {
    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }

    /// Returns the log lines for completed requests.
    pub(crate) fn request_lines(&self) -> Vec<serde_json::Value> {
        let parse = |line: &str| -> serde_json::Value { serde_json::from_str(line).unwrap() };
        let text = self.text();
        let lines = text.lines().map(parse);
        lines.filter(|line| line["message"] == "answered").collect()
    }

    /// Captures this thread's log in Castor's JSON format until the guard is dropped.
    pub(crate) fn capture(&self, level: LevelFilter) -> tracing::subscriber::DefaultGuard {
        // With a single subscriber, tracing lets the first thread that reaches a log statement decide whether it is
        // enabled, and most tests have no subscriber. With two subscribers, it asks both.
        static SECOND_SUBSCRIBER: LazyLock<Dispatch> =
            LazyLock::new(|| Dispatch::new(Registry::default()));
        LazyLock::force(&SECOND_SUBSCRIBER);
        let log = self.clone();
        let lines = logging::format_layer(LogFormat::Json, move || log.clone());
        let lines = lines.with_filter(level);
        tracing::subscriber::set_default(tracing_subscriber::registry().with(lines))
    }
}
