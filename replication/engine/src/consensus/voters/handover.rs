//! Carries the used codes from one voter list to the next, so that the new voters need not wait for them to expire (rule 43).

use std::collections::BTreeSet;

use castor_proto::voters::{UsedCodes, VoterSet};

use crate::consensus::vote_recovery::truncate_report;
use crate::{Code, Engine, OneTimeToken, OneTimeValue};

impl Engine {
    /// Switches to another voter list. The previous voters may have decided the current codes, so
    /// this node abstains from them.
    pub(super) fn switch_voters(&mut self, names: VoterSet) {
        // A token's ticket id depends on the voter list. Mark the used tokens, so that rule 42
        // still refuses them.
        for token in self.single_use.used_tokens() {
            self.votes.mark(token, None);
        }
        self.config.voters = names;
        self.config.first_start = false;
        self.clock_acquired_at = self.ticket_time();
        self.reset_vote_horizon();
        self.votes.clear_peer_horizons();
        self.update_peer_horizons();
    }

    pub(super) fn list_used_codes(&self) -> UsedCodes {
        let limits = UsedCodes {
            horizon: self.known_horizon(),
            deleted: self.single_use.deleted_votes(),
            ..UsedCodes::default()
        };
        self.pack_codes(
            limits,
            self.single_use
                .used_tokens()
                .chain(self.votes.marked_tokens())
                .collect(),
        )
    }

    /// Merges the reports of a majority of `voters`.
    pub(super) fn merge_used_codes(
        &self,
        voters: &VoterSet,
        mut reports: Vec<&UsedCodes>,
    ) -> UsedCodes {
        // Any majority is enough. Prefer the most complete reports, since a voter that has just
        // restarted knows little.
        reports.sort_by_key(|report| report.horizon);
        reports.truncate(voters.len() / 2 + 1);
        let mut limits = UsedCodes::default();
        for UsedCodes {
            horizon, deleted, ..
        } in &reports
        {
            limits.horizon = limits.horizon.max(*horizon);
            limits.deleted = (
                limits.deleted.0.max(deleted.0),
                limits.deleted.1.max(deleted.1),
            );
        }
        self.pack_codes(limits, reports.into_iter().flat_map(unpack_codes).collect())
    }

    pub(super) fn mark_used_codes(&mut self, used: &UsedCodes) {
        let (step, until) = used.deleted;
        self.single_use.merge_deleted_votes(step, until);
        for token in unpack_codes(used) {
            self.votes.mark(token, None);
        }
    }

    fn pack_codes(&self, mut packed: UsedCodes, used: BTreeSet<OneTimeToken>) -> UsedCodes {
        let mut used = Vec::from_iter(used);
        packed.horizon = packed
            .horizon
            .max(truncate_report(&mut used, self.config.step_ms));
        for token in used {
            match token {
                OneTimeToken::Code(Code { of, step }) => packed.codes.push((of, step)),
                OneTimeToken::Value(OneTimeValue {
                    digest,
                    since,
                    until,
                }) => packed.values.push((digest, since, until)),
            }
        }
        packed
    }
}

fn unpack_codes(used: &UsedCodes) -> impl Iterator<Item = OneTimeToken> {
    let codes = used
        .codes
        .iter()
        .map(|&(of, step)| OneTimeToken::Code(Code { of, step }));
    codes.chain(used.values.iter().map(|&(digest, since, until)| {
        OneTimeToken::Value(OneTimeValue {
            digest,
            since,
            until,
        })
    }))
}
