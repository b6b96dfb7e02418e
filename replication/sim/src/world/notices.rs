//! Simulates the driver's side channels: gossiped notices, and the vote reports that a restarted
//! voter fetches.
//!
//! Nothing here draws random numbers, so it does not affect the rest of a seed's run.

use castor_engine::{Command, Input, Reply};

use super::{MS, SimEvent, World};

/// The time for a notice to spread, and the interval between requests for vote reports.
const DELAY: u64 = 300 * MS;

/// The id of commands whose replies no client reads.
pub(super) const INTERNAL_COMMAND_ID: u64 = u64::MAX;

impl World {
    /// Schedules the delivery of notices to all nodes.
    pub(super) fn spread_notice(&mut self) {
        for index in 0..self.nodes.len() {
            self.schedule(self.now + DELAY, SimEvent::Notices { node: index });
        }
    }

    /// Delivers to a node the notices of the peers that it considers alive.
    pub(super) fn gossip_notices(&mut self, index: usize) {
        let Some(node) = &self.nodes[index] else {
            return;
        };
        let visible = node.members.iter().filter_map(|info| {
            let (_, peer) = self
                .running()
                .find(|(_, other)| other.member == info.member)?;
            Some((info.member.node.clone(), peer.notice?))
        });
        let notices: Vec<_> = visible.collect();
        if let Some(node) = self.nodes[index]
            .as_mut()
            .filter(|other| other.notices != notices)
        {
            node.notices.clone_from(&notices);
            self.input(index, Input::Notices(notices));
        }
    }

    /// Asks the other voters for their reports, as long as the node does not vote.
    pub(super) fn fetch_vote_reports(&mut self, index: usize, process: u64) {
        let requester = Self::name(index);
        for name in self.node(index).engine.wanted_reports() {
            let from = (0..self.size()).find(|i| Self::name(*i) == name);
            let from =
                from.filter(|from| self.is_connected(index, *from) && !self.is_frozen(*from));
            let Some(from) = from else { continue };
            let request = Command::ReportVotes(requester.clone());
            self.input(from, Input::Command(INTERNAL_COMMAND_ID, request));
            if let Some(Reply::VoteReport(Some(report))) = self.replies.remove(&INTERNAL_COMMAND_ID)
            {
                let recover = Command::RecoverVotes(name, report);
                self.input(index, Input::Command(INTERNAL_COMMAND_ID, recover));
                self.replies.remove(&INTERNAL_COMMAND_ID);
            }
        }
        self.fetch_vote_reports_later(index, process);
    }

    pub(super) fn fetch_vote_reports_later(&mut self, index: usize, process: u64) {
        if self.recovers_votes {
            self.schedule(
                self.now + DELAY,
                SimEvent::VoteReports {
                    node: index,
                    process,
                },
            );
        }
    }
}
