//! Reads metadata from files: a file, or all of a folder.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use castor_saml::metadata::{Error, LENGTH_MAX};
use jiff::{SignedDuration, Timestamp};

use super::feed::{Feed, LONG};
use super::state::State;
use castor_util::files::read_up_to;

/// Most files of a folder.
const FILES_MAX: usize = 10_000;
/// How long a long file with a problem is left alone if it does not change: reading it takes seconds.
const RETRY: SignedDuration = SignedDuration::from_mins(5);

/// Reads a path again if something there has changed.
pub(crate) fn refresh(
    feed: &Feed,
    path: &Path,
    known: Option<&State>,
    now: Timestamp,
    wanted: impl Fn(&str) -> bool + Sync,
) -> State {
    let files = files_of(path);
    let mark = files.as_ref().map(|files| mark_of(files));
    if let (Some(known), Ok(mark)) = (known, &mark)
        && known.mark == *mark
        && (known.problem.is_none() || known.retry.is_some_and(|retry| now < retry))
    {
        return known.clone();
    }
    let mut state = State {
        mark: mark.unwrap_or_default(),
        ..State::default()
    };
    let mut entities = BTreeMap::new();
    let files = files.unwrap_or_else(|says| {
        state.problem = Some(says);
        Vec::new()
    });
    for file in files {
        // The reader says what to do about a longer file.
        let text = read_up_to(&file, LENGTH_MAX as u64).map_err(|error| error.to_string());
        if text.as_ref().is_ok_and(|text| text.len() >= LONG) {
            state.retry = now.checked_add(RETRY).ok();
        }
        let read = text.and_then(|text| feed.accept(&text, None, now, &wanted));
        match read {
            Ok(found) => {
                for (id, provider) in found {
                    // As for two in one file: nobody can tell which one is right.
                    entities
                        .entry(id)
                        .and_modify(|other| *other = Err(Error::Repeated))
                        .or_insert(provider);
                }
            }
            Err(says) => state.problem = Some(format!("{}: {says}", file.display())),
        }
    }
    // What could be read before goes on: a file may be half written at this moment.
    if state.problem.is_some()
        && let Some(known) = known
    {
        for (id, provider) in known.entities.iter() {
            entities
                .entry(id.clone())
                .or_insert_with(|| provider.clone());
        }
    }
    state.since = match state.problem {
        None => Some(now),
        Some(_) => known.and_then(|known| known.since),
    };
    state.entities = Arc::new(entities);
    state
}

fn files_of(path: &Path) -> Result<Vec<PathBuf>, String> {
    let says = |error: std::io::Error| format!("{}: {error}", path.display());
    if !fs::metadata(path).map_err(says)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path).map_err(says)?.take(FILES_MAX) {
        let file = entry.map_err(says)?.path();
        if file
            .extension()
            .is_some_and(|end| end.eq_ignore_ascii_case("xml"))
        {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

/// Names, lengths and times of change.
fn mark_of(files: &[PathBuf]) -> String {
    let mark = |file: &PathBuf| {
        let about = fs::metadata(file).ok()?;
        let changed = about.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(format!(
            "{}\0{}\0{}\0",
            file.display(),
            about.len(),
            changed.as_nanos()
        ))
    };
    files.iter().filter_map(mark).collect()
}
