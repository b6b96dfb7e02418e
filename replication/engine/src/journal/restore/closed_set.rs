//! Decides from the headers alone whether a journal may be restored (rules J4 and J9).

use std::collections::{BTreeMap, BTreeSet};

use castor_proto::ids::{Member, NodeName};
use castor_proto::journal::{JournalContents, JournalHeader};

/// The journal of a node that is running and has not served since its start.
#[derive(Clone, Copy)]
pub(super) struct PresentJournal<'a> {
    pub(super) process: &'a Member,
    pub(super) header: &'a JournalHeader,
}

pub(super) type PresentJournals<'a> = BTreeMap<&'a NodeName, PresentJournal<'a>>;

/// The journals that a journal names, directly or through others.
#[derive(Debug, Default)]
pub(super) struct RequiredJournals {
    /// The processes that have one of them.
    pub(super) present: BTreeSet<Member>,
    /// The nodes that have not returned.
    pub(super) absent: BTreeSet<NodeName>,
    /// The nodes that have returned without the journal of the named incarnation.
    pub(super) lost: BTreeSet<NodeName>,
}

/// Follows the rosters from `start` and from all newer journals. Those may show that the writer of
/// `start` was only cut off, and not the last survivor.
pub(super) fn find_required(
    start: &JournalContents,
    journals: &PresentJournals<'_>,
) -> RequiredJournals {
    let mut required = RequiredJournals::default();
    let newer = journals
        .values()
        .filter_map(|journal| journal.header.contents.as_ref())
        .filter(|contents| contents.written_at > start.written_at);
    let mut queue: Vec<&Member> = newer.chain([start]).flat_map(|root| &root.roster).collect();
    while let Some(named) = queue.pop() {
        let Some(PresentJournal { process, header }) = journals.get(&named.node).copied() else {
            required.absent.insert(named.node.clone());
            continue;
        };
        if process == named || header.never_served.contains(&named.incarnation) {
            continue;
        }
        match &header.contents {
            Some(contents) if contents.writer == named.incarnation => {
                if required.present.insert(process.clone()) {
                    queue.extend(&contents.roster);
                }
            }
            _ => {
                required.lost.insert(named.node.clone());
            }
        }
    }
    required
}

/// Finds a node that began to serve after the last write of `contents`, and without its writer.
/// That node could not end sessions which it did not have.
pub(super) fn find_successor<'a>(
    contents: &JournalContents,
    journals: &PresentJournals<'a>,
) -> Option<&'a NodeName> {
    let names_writer = |other: &JournalContents| {
        let mut roster = other.roster.iter();
        other.writer == contents.writer
            || roster.any(|member| member.incarnation == contents.writer)
    };
    let successor = journals.values().find(|journal| {
        journal.header.serving_since > contents.written_at
            && !journal.header.contents.as_ref().is_some_and(names_writer)
    });
    successor.map(|journal| &journal.process.node)
}
