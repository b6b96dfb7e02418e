//! Reads metadata that the cluster has fetched.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};

use super::entity::Entities;
use super::feed::Feed;
use super::state::{Read, State};
use castor_cluster::documents::Documents;

/// How long a refused answer is not read again. The reason may pass, such as a wrong clock.
const RETRY: SignedDuration = SignedDuration::from_mins(10);

/// Reads the copies of a feed that have changed.
pub(crate) fn refresh(
    feed: &Feed,
    documents: Option<&Documents>,
    known: Option<&State>,
    now: Timestamp,
    wanted: impl Fn(&str) -> bool + Sync,
) -> State {
    let copies = documents.map(|documents| feed.copies(&documents.versions().read()));
    let mut copies = copies.unwrap_or_default();
    let mut state = State {
        is_asked: feed.is_asked(),
        ..State::default()
    };
    if state.is_asked {
        // The server is asked again when somebody comes from there.
        copies.retain(|copy| !copy.has_ended(now));
        state.problem = feed.signers().err();
    }
    // Nobody asks a server for single applications before one of them comes.
    if copies.is_empty() && !state.is_asked {
        state.problem = Some(format!("{}: not fetched yet", feed.source));
    }
    let is_recent = |then| now.duration_since(then).abs() < RETRY;
    for copy in copies {
        let before = known.and_then(|known| known.copies.get(&copy.url));
        if let Some(before) = before
            .filter(|one| one.refused.is_some_and(is_recent) && one.copy.digest == copy.digest)
        {
            let read = Read {
                copy,
                ..before.clone()
            };
            state.copies.insert(read.copy.url.clone(), read);
            continue;
        }
        let mut is_whole = false;
        let is_same = |before: &&Read| before.is_current && before.copy.digest == copy.digest;
        let read = before
            .filter(is_same)
            .map(|before| Ok(Arc::clone(&before.entities)));
        let read = read.unwrap_or_else(|| {
            // An answer about one application says nothing about another.
            let is_wanted = |id: &str| wanted(id) && feed.url_of(id).as_ref() == Some(&copy.url);
            let text = documents.and_then(|documents| copy.text(documents.versions()));
            is_whole = text.is_some();
            let text = text.ok_or("part of it has not been replicated from another node yet");
            feed.accept(&text?, copy.extract.as_ref(), now, is_wanted)
                .map(Arc::new)
        });
        let is_current = read.is_ok();
        let entities = read.unwrap_or_else(|says| {
            // An answer that counts no more, because its key was replaced, is fetched again when somebody needs it.
            if !state.is_asked {
                state.problem = Some(format!("{}: {says}", copy.url));
            }
            // What could be read before goes on.
            before.map_or_else(Arc::default, |before| Arc::clone(&before.entities))
        });
        let read = Read {
            copy,
            entities,
            is_current,
            // After a change of keys there are thousands of these.
            refused: (!is_current && is_whole && state.is_asked && state.problem.is_none())
                .then_some(now),
        };
        state.copies.insert(read.copy.url.clone(), read);
    }
    state.entities = entities_of(&state.copies);
    state
}

/// The entities of all copies together.
fn entities_of(copies: &BTreeMap<String, Read>) -> Arc<Entities> {
    match copies.values().next() {
        Some(only) if copies.len() == 1 => Arc::clone(&only.entities),
        _ => {
            let entities = copies.values().flat_map(|read| read.entities.iter());
            Arc::new(
                entities
                    .map(|(id, one)| (id.clone(), one.clone()))
                    .collect(),
            )
        }
    }
}
