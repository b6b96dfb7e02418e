//! Second factors. Once a user has one, the password alone must not open the account or add another.

use super::rules::APPLY_DELAY;
use super::timeline::{Call, Store, Time, Timeline};
use super::verdict::{Exception, Promise, Verdict};
use super::{NODES, UserId};

/// The acknowledged enrollments.
#[derive(Debug, Default)]
pub(super) struct Enrollments(Vec<(UserId, Call)>);

impl Enrollments {
    pub(super) fn add(&mut self, user: UserId, call: &Call) {
        self.0.push((user, call.clone()));
    }

    /// Judges a call that has enrolled a factor with the password alone. A majority decides on
    /// that, so it must know of every earlier enrollment, settled or not.
    pub(super) fn judge_enrollment(
        &self,
        user: UserId,
        call: &Call,
        timeline: &Timeline,
    ) -> Option<Verdict> {
        self.judge_each(user, timeline, |settled_at| {
            let mut episodes = timeline.episodes(call.started, call.ended);
            let may_lack_it = if settled_at <= call.started {
                timeline.may_use_old_disk(call, settled_at, Store::Documents)
            } else {
                episodes.any(|episode| episode.has_snapshot_before(settled_at))
            };

            if may_lack_it {
                Verdict::Excused(Exception::OldDiskHasOldDocuments)
            } else {
                Verdict::Violation(Promise::DocumentsLast)
            }
        })
    }

    /// Judges a call that has opened the account page with the password alone.
    pub(super) fn judge_account_access(
        &self,
        user: UserId,
        call: &Call,
        timeline: &Timeline,
    ) -> Option<Verdict> {
        self.judge_each(user, timeline, |settled_at| {
            if settled_at > call.started {
                Verdict::Excused(Exception::NotYetReplicated)
            } else if timeline.may_use_old_disk(call, settled_at, Store::Documents) {
                Verdict::Excused(Exception::OldDiskHasOldDocuments)
            } else {
                Verdict::Violation(Promise::RulesHold)
            }
        })
    }

    /// Returns the most severe verdict for the user's enrollments. `judge` gets the time at which
    /// one is settled.
    fn judge_each(
        &self,
        user: UserId,
        timeline: &Timeline,
        judge: impl Fn(Time) -> Verdict,
    ) -> Option<Verdict> {
        let verdicts = self
            .0
            .iter()
            .filter(|(owner, _)| *owner == user)
            .map(|(_, enrollment)| {
                let settled_at = timeline.settled_at(enrollment.ended, APPLY_DELAY);
                let settled_at = settled_at.unwrap_or(Time::MAX);

                let is_lost = |node: &usize| {
                    timeline.has_incident(enrollment.started, settled_at, |incident| {
                        incident.destroys(*node, Store::Documents)
                    })
                };
                if (0..NODES).filter(is_lost).count() > NODES / 2 {
                    Verdict::Excused(Exception::LostWithItsDisks)
                } else {
                    judge(settled_at)
                }
            });
        verdicts.max()
    }
}
