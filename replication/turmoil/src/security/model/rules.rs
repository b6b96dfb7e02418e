//! The rules that operators set, and the documents that store them.

use std::time::Duration;

use super::timeline::{Call, Time, Timeline};
use super::verdict::{Exception, Promise, Verdict};
use super::{Service, UserId};

/// How long a node may take to apply a document that it has.
pub(super) const APPLY_DELAY: Duration = Duration::from_secs(2);

/// A restriction that an operator can set and lift.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    MfaRequired(UserId),
    UserDisabled(UserId),
    ServiceDisabled(Service),
}

/// Where rules are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Document {
    MfaSetting,
    Definition(Service),
    /// This is a file that the operator puts on every machine.
    UsersFile,
}

impl Rule {
    pub fn document(self) -> Document {
        match self {
            Self::MfaRequired(_) => Document::MfaSetting,
            Self::UserDisabled(_) => Document::UsersFile,
            Self::ServiceDisabled(service) => Document::Definition(service),
        }
    }
}

/// An attempt to replace a document.
#[derive(Clone, Debug)]
pub struct Write {
    pub document: Document,
    /// The rules in the new content.
    pub rules: Vec<Rule>,
    pub call: Call,
    /// `None` if the write was refused or got no answer. It may have been made all the same.
    pub receipt: Option<Receipt>,
}

/// The acknowledgment of a write.
#[derive(Clone, Debug)]
pub struct Receipt {
    pub version: String,
    /// The nodes that have the version on their disks.
    pub holders: Vec<usize>,
}

impl Write {
    /// Returns whether no intact disk had this write until it was settled.
    pub(super) fn may_be_lost(&self, timeline: &Timeline) -> bool {
        let Some(receipt) = &self.receipt else {
            return true;
        };
        let settled_at = timeline.settled_at(self.call.ended, APPLY_DELAY);

        receipt.holders.iter().all(|holder| {
            let mut episodes =
                timeline.episodes(self.call.started, settled_at.unwrap_or(Time::MAX));
            episodes.any(|episode| episode.has_lost_disk(*holder))
        })
    }
}

/// All writes, in the order in which they ended.
#[derive(Debug, Default)]
pub(super) struct Rules {
    writes: Vec<Write>,
    /// The documents whose writes are under way, with the start of each.
    open: Vec<(Document, Time)>,
    /// The reads that found a write to be the latest: its index, and the time of the read.
    confirmations: Vec<(usize, Time)>,
}

impl Rules {
    pub(super) fn begin_write(&mut self, document: Document, now: Time) {
        self.open.push((document, now));
    }

    pub(super) fn end_write(&mut self, write: Write) {
        self.open
            .retain(|(document, _)| *document != write.document);
        self.writes.push(write);
    }

    /// Returns whether some version of a document may have this rule.
    pub(super) fn may_exist(&self, rule: Rule) -> bool {
        self.open.iter().any(|(open, _)| *open == rule.document())
            || self.writes.iter().any(|write| write.rules.contains(&rule))
    }

    /// Judges a call that has passed `rule`. Returns `None` if the rule did not exist.
    pub(super) fn judge_pass(
        &self,
        rule: Rule,
        call: &Call,
        timeline: &Timeline,
    ) -> Option<Verdict> {
        let document = rule.document();
        let is_open =
            |(open, started): &(Document, Time)| *open == document && *started <= call.ended;
        let index = self
            .writes
            .iter()
            .rposition(|write| write.document == document)?;
        if self.open.iter().any(is_open) || !self.writes[index].rules.contains(&rule) {
            return None;
        }

        let write = &self.writes[index];
        if write.receipt.is_none() || write.call.ended > call.started {
            return None;
        }
        let since = self.in_force_since(index, timeline);
        let Some(since) = since.filter(|since| *since <= call.started) else {
            return Some(Verdict::Excused(if write.may_be_lost(timeline) {
                Exception::LostWithItsDisks
            } else {
                Exception::NotYetReplicated
            }));
        };

        if document != Document::UsersFile && timeline.may_use_old_disk(call, since) {
            return Some(Verdict::Excused(Exception::OldDiskHasOldDocuments));
        }
        Some(Verdict::Violation(Promise::RulesHold))
    }

    /// Returns since when every node applies a write, unless a later one has replaced it.
    fn in_force_since(&self, index: usize, timeline: &Timeline) -> Option<Time> {
        let write = &self.writes[index];

        // During an episode, a write can lose against an earlier one that its node did not know.
        let must_win = timeline.is_calm(&write.call) && !write.may_be_lost(timeline);
        if must_win || write.document == Document::UsersFile {
            return timeline.settled_at(write.call.ended, APPLY_DELAY);
        }
        let confirmation = self.confirmations.iter().find(|(other, _)| *other == index);
        confirmation.map(|(_, time)| *time + APPLY_DELAY)
    }

    /// Takes a document's history, newest first, as all nodes have it after they have met. Returns
    /// the acknowledged versions that it lacks.
    pub(super) fn read(
        &mut self,
        document: Document,
        versions: &[String],
        now: Time,
        timeline: &Timeline,
    ) -> Vec<(String, Verdict)> {
        let mut missing = Vec::new();

        for (index, write) in self.writes.iter().enumerate() {
            let Some(receipt) = write
                .receipt
                .as_ref()
                .filter(|_| write.document == document)
            else {
                continue;
            };

            if versions.first() == Some(&receipt.version) {
                self.confirmations.push((index, now));
            } else if !versions.contains(&receipt.version) {
                let verdict = if write.may_be_lost(timeline) {
                    Verdict::Excused(Exception::LostWithItsDisks)
                } else {
                    Verdict::Violation(Promise::DocumentsLast)
                };
                missing.push((receipt.version.clone(), verdict));
            }
        }
        missing
    }
}
