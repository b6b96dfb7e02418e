//! The rules that operators set, and the documents that store them.

use std::time::Duration;

use super::timeline::{Call, Episode, Store, Time, Timeline};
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
            timeline.has_incident(
                self.call.started,
                settled_at.unwrap_or(Time::MAX),
                |incident| incident.destroys(*holder, Store::Documents),
            )
        })
    }
}

/// All writes, in the order in which they ended.
#[derive(Debug, Default)]
pub(super) struct Rules {
    writes: Vec<Write>,
    /// The write that is under way: its document, and the rules in it.
    open: Option<(Document, Vec<Rule>)>,
    /// The reads that found a write to be the latest: its index, and the time of the read.
    confirmations: Vec<(usize, Time)>,
}

impl Rules {
    pub(super) fn begin_write(&mut self, document: Document, rules: &[Rule]) {
        self.open = Some((document, rules.to_vec()));
    }

    pub(super) fn end_write(&mut self, write: Write) {
        self.open = None;
        self.writes.push(write);
    }

    /// Returns whether some version of a document may have this rule.
    pub(super) fn may_exist(&self, rule: Rule) -> bool {
        let written = self.writes.iter().map(|write| &write.rules);
        let mut versions = written.chain(self.open.as_ref().map(|(_, rules)| rules));
        versions.any(|rules| rules.contains(&rule))
    }

    /// Judges a call that has passed `rule`. Returns `None` if the rule did not exist.
    pub(super) fn judge_pass(
        &self,
        rule: Rule,
        call: &Call,
        timeline: &Timeline,
    ) -> Option<Verdict> {
        let document = rule.document();
        if let Some((open, rules)) = &self.open
            && *open == document
            && !rules.contains(&rule)
        {
            return None;
        }

        // The rule holds if one of these writes is in force, whichever of them wins.
        let newest_first = self.writes.iter().enumerate().rev();
        let with_rule = newest_first
            .filter(|(_, write)| write.document == document)
            .take_while(|(_, write)| write.rules.contains(&rule));

        with_rule
            .filter(|(_, write)| write.receipt.is_some() && write.call.ended <= call.started)
            .map(|(index, _)| self.judge_against(index, call, timeline))
            .max()
    }

    /// Judges a call that has passed a rule of the write with this index.
    fn judge_against(&self, index: usize, call: &Call, timeline: &Timeline) -> Verdict {
        let write = &self.writes[index];
        let is_stored = write.document != Document::UsersFile;

        match self
            .in_force_since(index, timeline)
            .filter(|since| *since <= call.started)
        {
            Some(since)
                if is_stored && timeline.may_use_old_disk(call, since, Store::Documents) =>
            {
                return Verdict::Excused(Exception::OldDiskHasOldDocuments);
            }
            Some(_) => return Verdict::Violation(Promise::RulesHold),
            None => {}
        }

        // With a wrong clock, a write can lose against an earlier one that its node did not know.
        let mut episodes = timeline.episodes(write.call.started, write.call.ended);
        if timeline.is_connected_to(call, &write.call, APPLY_DELAY)
            && !episodes.any(Episode::has_wrong_clock)
        {
            Verdict::Violation(Promise::RulesHold)
        } else if write.may_be_lost(timeline) {
            Verdict::Excused(Exception::LostWithItsDisks)
        } else {
            Verdict::Excused(Exception::NotYetReplicated)
        }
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
