//! Loads metadata from a file, or from all XML files in a directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use castor_saml::metadata::{MAX_METADATA_BYTES, MetadataError};
use jiff::{SignedDuration, Timestamp};

use super::errors::FeedError;
use super::feed::{LARGE_METADATA_BYTES, MetadataFeed};
use super::state::FeedState;
use castor_util::files::read_up_to;

/// The limit per directory.
const MAX_FILES: usize = 10_000;
/// The delay before a large, unchanged file with an error is read again. Parsing it takes seconds.
const RETRY_INTERVAL: SignedDuration = SignedDuration::from_mins(5);

/// Reloads a path if its files have changed.
pub(crate) fn reload(
    feed: &MetadataFeed,
    path: &Path,
    previous: Option<&FeedState>,
    now: Timestamp,
    filter: impl Fn(&str) -> bool + Sync,
) -> FeedState {
    let files = list_files(path);
    let fingerprint = files.as_ref().map(|files| fingerprint_files(files));
    if let (Some(previous), Ok(fingerprint)) = (previous, &fingerprint)
        && previous.fingerprint == *fingerprint
        && (previous.problem.is_none() || previous.retry_at.is_some_and(|retry| now < retry))
    {
        return previous.clone();
    }
    let mut state = FeedState {
        fingerprint: fingerprint.unwrap_or_default(),
        ..FeedState::default()
    };
    let mut entities = BTreeMap::new();
    let files = files.unwrap_or_else(|error| {
        state.problem = Some(format!("{}: {error}", path.display()));
        Vec::new()
    });
    for file in files {
        // The parser reports an oversized file, with a remedy.
        let text = read_up_to(&file, MAX_METADATA_BYTES as u64).map_err(FeedError::Unreadable);
        if text
            .as_ref()
            .is_ok_and(|text| text.len() >= LARGE_METADATA_BYTES)
        {
            state.retry_at = now.checked_add(RETRY_INTERVAL).ok();
        }
        let result = text.and_then(|text| feed.load_entities(&text, None, now, &filter));
        match result {
            Ok(loaded) => {
                for (id, provider) in loaded {
                    // Reject both, as for duplicates within one file.
                    entities
                        .entry(id)
                        .and_modify(|existing| *existing = Err(MetadataError::DuplicateEntity))
                        .or_insert(provider);
                }
            }
            Err(error) => state.problem = Some(format!("{}: {error}", file.display())),
        }
    }
    // Keep the previously loaded entities, because a file may be only partly written.
    if state.problem.is_some()
        && let Some(previous) = previous
    {
        for (id, provider) in previous.entities.iter() {
            entities
                .entry(id.clone())
                .or_insert_with(|| provider.clone());
        }
    }
    state.loaded_at = match state.problem {
        None => Some(now),
        Some(_) => previous.and_then(|previous| previous.loaded_at),
    };
    state.entities = Arc::new(entities);
    state
}

fn list_files(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)?.take(MAX_FILES) {
        let file = entry?.path();
        if file
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("xml"))
        {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

/// Concatenates the names, sizes and modification times.
fn fingerprint_files(files: &[PathBuf]) -> String {
    let describe = |file: &PathBuf| {
        let stat = fs::metadata(file).ok()?;
        let modified = stat.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(format!(
            "{}\0{}\0{}\0",
            file.display(),
            stat.len(),
            modified.as_nanos()
        ))
    };
    files.iter().filter_map(describe).collect()
}
