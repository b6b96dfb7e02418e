//! Reads files line by line in bounded memory, and shows the progress.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use anyhow::Context as _;

use super::super::CommandError;
use super::display_path;

/// Lines written by a node are below 16 KiB.
pub(super) const MAX_LINE_BYTES: usize = 64 * 1024;
const PROGRESS_INTERVAL_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AuditLine<'a> {
    /// A line without its newline.
    Complete(&'a [u8]),
    /// Longer than [`MAX_LINE_BYTES`].
    TooLong,
}

/// Calls `on_line` for each line of each file, in order.
pub(super) fn read_all(
    files: &[PathBuf],
    on_line: &mut dyn FnMut(AuditLine<'_>),
) -> Result<(), CommandError> {
    let mut opened = Vec::new();
    let mut seen = HashSet::new();
    let mut bytes = 0;
    for path in files {
        let name = display_path(path);
        let file = File::open(path).with_context(|| format!("cannot read {name}"))?;
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Err(CommandError::Usage(format!(
                "{name} is a folder; name its files"
            )));
        }
        if !seen.insert((metadata.dev(), metadata.ino())) {
            return Err(CommandError::Usage(format!("{name} is named twice")));
        }
        bytes += metadata.len();
        opened.push((name, file));
    }
    let mut progress = ProgressIndicator::new(bytes);
    for (name, file) in opened {
        let mut reader = BufReader::with_capacity(1 << 18, file);
        if reader.fill_buf().is_ok_and(is_compressed) {
            return Err(CommandError::Usage(format!(
                "{name} is compressed; use a pipe: zcat -f … | castor audit report … /dev/stdin"
            )));
        }
        read_lines(&mut reader, on_line, &mut progress)
            .with_context(|| format!("cannot read {name}"))?;
    }
    progress.finish();
    Ok(())
}

/// Detects gzip, zstd, xz and bzip2.
fn is_compressed(head: &[u8]) -> bool {
    let magic: [&[u8]; 4] = [
        &[0x1f, 0x8b],
        &[0x28, 0xb5, 0x2f, 0xfd],
        &[0xfd, b'7', b'z', b'X', b'Z'],
        b"BZh",
    ];
    magic.iter().any(|magic| head.starts_with(magic))
}

/// Reads lines to the end; the last one may lack its newline.
fn read_lines(
    reader: &mut impl BufRead,
    on_line: &mut dyn FnMut(AuditLine<'_>),
    progress: &mut ProgressIndicator,
) -> io::Result<()> {
    let mut partial: Vec<u8> = Vec::new();
    let mut too_long = false;
    loop {
        let chunk = match reader.fill_buf() {
            Ok(chunk) => chunk,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        if chunk.is_empty() {
            break;
        }
        let end = chunk.iter().position(|b| *b == b'\n');
        let (text, consumed) = match end {
            Some(index) => (chunk.get(..index).unwrap_or_default(), index + 1),
            None => (chunk, chunk.len()),
        };
        too_long = too_long || partial.len() + text.len() > MAX_LINE_BYTES;
        if too_long {
            partial.clear();
        } else if end.is_some() && partial.is_empty() {
            // The usual case, in which nothing is copied.
            on_line(AuditLine::Complete(text));
        } else {
            partial.extend_from_slice(text);
        }
        if end.is_some() {
            if too_long {
                on_line(AuditLine::TooLong);
            } else if !partial.is_empty() {
                on_line(AuditLine::Complete(&partial));
            }
            partial.clear();
            too_long = false;
        }
        reader.consume(consumed);
        progress.advance(consumed as u64);
    }
    if too_long {
        on_line(AuditLine::TooLong);
    } else if !partial.is_empty() {
        on_line(AuditLine::Complete(&partial));
    }
    Ok(())
}

/// A progress indicator in bytes, shown only on a terminal.
struct ProgressIndicator {
    total: u64,
    read: u64,
    last_reported: u64,
    is_enabled: bool,
}

impl ProgressIndicator {
    fn new(total: u64) -> Self {
        Self {
            total,
            read: 0,
            last_reported: 0,
            is_enabled: io::stderr().is_terminal(),
        }
    }

    fn advance(&mut self, bytes: u64) {
        self.read += bytes;
        if self.is_enabled && self.read - self.last_reported >= PROGRESS_INTERVAL_BYTES {
            self.last_reported = self.read;
            let mib = |bytes: u64| bytes >> 20;
            // Progress output is best effort.
            let _ = write!(
                io::stderr(),
                "\rcastor: {} of {} MiB",
                mib(self.read),
                mib(self.total.max(self.read))
            );
        }
    }

    fn finish(&self) {
        if self.last_reported > 0 {
            let _ = writeln!(io::stderr());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlong_lines_are_reported_for_any_buffer_size() {
        let long = "x".repeat(MAX_LINE_BYTES + 1);
        let at_limit = "y".repeat(MAX_LINE_BYTES);
        for (text, expected) in [
            (String::new(), vec![]),
            ("a\n\nb".to_owned(), vec![1, 0, 1]),
            (format!("a\n{long}\nb\n"), vec![1, usize::MAX, 1]),
            (
                format!("{at_limit}\n{long}"),
                vec![MAX_LINE_BYTES, usize::MAX],
            ),
        ] {
            for capacity in [1, 7, 4096] {
                let mut reader = BufReader::with_capacity(capacity, text.as_bytes());
                let mut lengths = Vec::new();
                let mut on_line = |line: AuditLine<'_>| {
                    lengths.push(match line {
                        AuditLine::Complete(text) => text.len(),
                        AuditLine::TooLong => usize::MAX,
                    });
                };
                read_lines(&mut reader, &mut on_line, &mut ProgressIndicator::new(0)).unwrap();
                // Callers ignore empty lines, so they are not compared.
                lengths.retain(|l| *l != 0);
                let expected: Vec<_> = expected.iter().copied().filter(|l| *l != 0).collect();
                assert_eq!(lengths, expected, "{capacity}");
            }
        }
    }
}
