//! Reads and writes the file `peaks` in the state folder.
//!
//! The first line is `castor-peaks 1`. Each further line has the numbers of one [`HourlyPeaks`] and
//! the first 8 hexadecimal digits of their SHA-256, separated by spaces. A crash or a full disk
//! leaves the old file intact, and corruption loses only the affected lines. A file in a newer
//! format is never overwritten.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use castor_api::capacity::HourlyPeaks;
use castor_util::files::{self, PRIVATE};
use castor_util::formatting::to_hex;

const FORMAT: &str = "castor-peaks";
const VERSION: u32 = 1;
/// Three times the size of the largest file that is written.
const MAX_FILE_BYTES: u64 = 1_000_000;

/// Keyed by hours since the Unix epoch.
pub(super) type PeaksByHour = BTreeMap<u32, HourlyPeaks>;

/// Why an existing file must not be overwritten.
#[derive(Debug, thiserror::Error)]
pub(super) enum PeaksFileError {
    #[error("has the format {FORMAT} {0} of a later release")]
    Newer(u32),
    #[error("cannot be read: {0}")]
    Unreadable(std::io::Error),
}

/// Returns the intact entries. A missing file is treated as empty.
pub(super) fn read(path: &Path) -> Result<PeaksByHour, PeaksFileError> {
    remove_temp_files(path);
    let bytes = match files::read_up_to(path, MAX_FILE_BYTES) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(PeaksByHour::new()),
        other => other.map_err(PeaksFileError::Unreadable)?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.lines();
    let version = lines.next().and_then(|line| line.strip_prefix(FORMAT));
    let version = version.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    if let Some(version) = version.filter(|version| *version > VERSION) {
        return Err(PeaksFileError::Newer(version));
    }
    let hours: PeaksByHour = lines
        .clone()
        .filter_map(parse_line)
        .map(|peaks| (peaks.hour, peaks))
        .collect();
    let damaged = lines.count() - hours.len();
    if damaged > 0 || version.is_none() {
        let path = path.display();
        tracing::warn!(%path, damaged, intact = hours.len(), "the file of peaks is damaged; its intact lines are used");
    }
    Ok(hours)
}

/// Replaces the file atomically.
pub(super) fn write(path: &Path, hours: &[HourlyPeaks]) -> anyhow::Result<()> {
    let mut text = format!("{FORMAT} {VERSION}\n");
    for peaks in hours {
        let numbers: Vec<String> = Vec::from(*peaks).iter().map(u32::to_string).collect();
        let numbers = numbers.join(" ");
        text.push_str(&format!("{numbers} {}\n", checksum(&numbers)));
    }
    files::write(path, text.as_bytes(), PRIVATE)
}

fn parse_line(line: &str) -> Option<HourlyPeaks> {
    let (numbers, sum) = line.rsplit_once(' ')?;
    let row: Option<Vec<u32>> = numbers.split(' ').map(|field| field.parse().ok()).collect();
    row.filter(|_| checksum(numbers) == sum)
        .map(HourlyPeaks::from)
}

fn checksum(numbers: &str) -> String {
    let sum = digest(&SHA256, numbers.as_bytes());
    to_hex(sum.as_ref().get(..4).unwrap_or_default())
}

/// Removes temporary files that a crash has left. They would block a process with the same pid, as
/// is common in containers.
fn remove_temp_files(path: &Path) {
    let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else {
        return;
    };
    let prefix = format!(".{}.", name.to_string_lossy());
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(&prefix) {
            // If this fails, the next write reports an error.
            let _ = std::fs::remove_file(entry.path());
        }
    }
}
