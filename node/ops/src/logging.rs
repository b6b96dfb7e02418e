//! Writes log lines to standard error, as JSON or text, with a level that a reload changes.
//!
//! Values are fields, not parts of a sentence. A request's span has the field `request_id`, so that
//! a request can be followed from the node that issued a ticket to the one that validated it. This
//! file does not filter secrets: the types of secrets and whole ticket ids cannot be printed.

use std::io::{IsTerminal as _, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tracing::Dispatch;
use tracing_subscriber::filter::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry, reload};

use super::journal::JournalWriter;
use super::levels::{LogLevels, TooManyOverridesError};
use super::log_fields::JsonFields;
use super::log_queue::LogQueue;
use castor_config::LogConfig;
use castor_config::types::{LogFormat, LogLevel};

/// Why logging cannot be set up or changed.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The process has a subscriber already.
    #[error("logging is set up already")]
    AlreadyInitialized,
    /// The thread that writes the log could not be started.
    #[error("cannot start the log: {0}")]
    Thread(#[from] std::io::Error),
    /// The level does not parse.
    #[error("log.level: {0}")]
    Level(String),
    /// Too many targets have an override.
    #[error(transparent)]
    TooManyOverrides(#[from] TooManyOverridesError),
}

/// Changes the level of the running process.
#[derive(Clone, Debug)]
pub struct Logging {
    filter: reload::Handle<EnvFilter, Registry>,
    levels: Arc<Mutex<LogLevels>>,
    queue: LogQueue,
    /// Owns the filter, to which `filter` is only a weak reference.
    subscriber: Dispatch,
}

/// Starts logging for the whole process.
///
/// # Errors
///
/// Fails if logging is already started, or the level is invalid.
pub fn start(config: &LogConfig) -> Result<Logging, LoggingError> {
    let logging = build(config, std::io::stderr())?;

    let installed = logging.subscriber.clone().try_init();
    installed.map_err(|_| LoggingError::AlreadyInitialized)?;
    Ok(logging)
}

/// Sets up logging that receives no events. This is for a node that shares its process with others,
/// as in a test.
///
/// # Errors
///
/// Fails if the level is invalid.
pub fn detached(config: &LogConfig) -> Result<Logging, LoggingError> {
    build(config, std::io::sink())
}

fn build(config: &LogConfig, output: impl Write + Send + 'static) -> Result<Logging, LoggingError> {
    let levels = LogLevels::new(&config.level.0);
    let (filter, handle) = reload::Layer::new(parse_filter(&levels.directives())?);

    let queue = LogQueue::start(output)?;
    let output = format_layer(config.format, JournalWriter::detect(queue.clone()));
    let subscriber = tracing_subscriber::registry().with(filter).with(output);

    Ok(Logging {
        filter: handle,
        levels: Arc::new(Mutex::new(levels)),
        queue,
        subscriber: subscriber.into(),
    })
}

/// Builds the layer that writes lines in `format`.
pub fn format_layer<S, W>(format: LogFormat, writer: W) -> Box<dyn Layer<S> + Send + Sync>
where
    S: tracing::Subscriber + for<'span> LookupSpan<'span>,
    W: for<'writer> MakeWriter<'writer> + Send + Sync + 'static,
{
    match format {
        LogFormat::Json => tracing_subscriber::fmt::layer()
            .json()
            .flatten_event(true)
            .with_span_list(false)
            .fmt_fields(JsonFields)
            .with_writer(writer)
            .boxed(),
        LogFormat::Text => tracing_subscriber::fmt::layer()
            .with_ansi(std::io::stderr().is_terminal())
            .with_writer(writer)
            .boxed(),
    }
}

impl Logging {
    /// Returns the queue of unwritten lines.
    pub fn queue(&self) -> &LogQueue {
        &self.queue
    }

    /// Applies the configured `level`. Overrides are kept unless it has changed.
    ///
    /// # Errors
    ///
    /// Fails if the level is invalid. The previous level then remains in effect.
    pub fn set_level(&self, level: &LogLevel) -> Result<(), LoggingError> {
        let mut levels = self.lock_levels();
        let mut next = levels.clone();
        next.configure(&level.0);
        self.reload(&mut levels, next)
    }

    /// Returns the current levels.
    pub fn levels(&self) -> LogLevels {
        self.lock_levels().clone()
    }

    /// Overrides the level of a target, or the default level for `None`, until the process ends or
    /// `log.level` changes. A `level` of `None` removes the override.
    ///
    /// # Errors
    ///
    /// Fails if too many targets have an override.
    pub fn set_override(
        &self,
        target: Option<&str>,
        level: Option<&'static str>,
    ) -> Result<(), LoggingError> {
        let mut levels = self.lock_levels();
        let mut next = levels.clone();
        next.set_override(target, level)?;
        self.reload(&mut levels, next)
    }

    fn lock_levels(&self) -> MutexGuard<'_, LogLevels> {
        // The levels are replaced as a whole, so they are consistent even if the lock is poisoned.
        self.levels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn reload(&self, levels: &mut LogLevels, next: LogLevels) -> Result<(), LoggingError> {
        self.filter
            .reload(parse_filter(&next.directives())?)
            .map_err(|error| LoggingError::Level(error.to_string()))?;
        *levels = next;
        Ok(())
    }
}

fn parse_filter(directives: &str) -> Result<EnvFilter, LoggingError> {
    EnvFilter::builder()
        .parse(directives)
        .map_err(|error| LoggingError::Level(error.to_string()))
}
