//! Reads a history one line at a time.
//!
//! Lines must be numbered consecutively from the header to the end marker, and are limited to
//! [`MAX_LINE_BYTES`]. Errors include the file name and line number.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use crate::history::HistoryLine;

pub const MAX_LINE_BYTES: usize = 64 * 1024;

/// A history that cannot be checked.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    #[error("{file}: {error}")]
    Open {
        file: PathBuf,
        error: std::io::Error,
    },
    #[error("{file}:{line}: {error}")]
    InvalidLine {
        file: PathBuf,
        line: u64,
        error: anyhow::Error,
    },
}

impl HistoryError {
    pub(super) fn at_line(file: &Path, line: u64, error: anyhow::Error) -> Self {
        let file = file.to_owned();
        Self::InvalidLine { file, line, error }
    }
}

/// Iterates over the lines of a history and their numbers, starting at 1.
pub struct HistoryReader {
    file: PathBuf,
    input: BufReader<File>,
    line_number: u64,
    state: ReaderState,
    buffer: Vec<u8>,
}

#[derive(PartialEq, Eq)]
enum ReaderState {
    Start,
    Body,
    Ended,
    Done,
}

impl HistoryReader {
    /// Opens a history.
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    pub fn open(file: &Path) -> Result<Self, HistoryError> {
        let to_error = |error| HistoryError::Open {
            file: file.to_owned(),
            error,
        };
        let input = File::open(file).map_err(to_error)?;
        Ok(Self {
            file: file.to_owned(),
            input: BufReader::with_capacity(1 << 18, input),
            line_number: 0,
            state: ReaderState::Start,
            buffer: Vec::new(),
        })
    }

    fn read_line(&mut self) -> anyhow::Result<Option<HistoryLine>> {
        self.buffer.clear();
        let limit = u64::try_from(MAX_LINE_BYTES).unwrap_or(u64::MAX);
        let length = (&mut self.input)
            .take(limit)
            .read_until(b'\n', &mut self.buffer)?;
        if length == 0 {
            return match self.state {
                ReaderState::Ended => Ok(None),
                ReaderState::Start => bail!("the file is empty"),
                _ => bail!(
                    "the history ends here without its last line: the run was cut off, \
                     or the file was"
                ),
            };
        }
        if self.buffer.last() != Some(&b'\n') {
            if length >= MAX_LINE_BYTES {
                bail!("longer than {MAX_LINE_BYTES} bytes");
            }
            bail!("the file ends within this line");
        }
        let text = std::str::from_utf8(&self.buffer).context("not UTF-8")?;
        let (number, line) = HistoryLine::parse(text.trim_end())?;
        if number != self.line_number {
            bail!(
                "\"i\" is {number}, not {}: lines are missing or twice here",
                self.line_number
            );
        }
        self.state = match (&self.state, &line) {
            (ReaderState::Start, HistoryLine::Header(_)) => ReaderState::Body,
            (ReaderState::Start, _) => bail!("the first line must be the header"),
            (ReaderState::Body, HistoryLine::Header(_)) => bail!("a second header"),
            (ReaderState::Body, HistoryLine::End) => ReaderState::Ended,
            (ReaderState::Body, _) => ReaderState::Body,
            (ReaderState::Ended | ReaderState::Done, _) => {
                bail!("a line after the end");
            }
        };
        Ok(Some(line))
    }
}

impl Iterator for HistoryReader {
    type Item = Result<(u64, HistoryLine), HistoryError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.state == ReaderState::Done {
            return None;
        }
        self.line_number += 1;
        match self.read_line() {
            Ok(Some(line)) => Some(Ok((self.line_number, line))),
            Ok(None) => {
                self.state = ReaderState::Done;
                None
            }
            Err(error) => {
                self.state = ReaderState::Done;
                Some(Err(HistoryError::at_line(
                    &self.file,
                    self.line_number,
                    error,
                )))
            }
        }
    }
}
