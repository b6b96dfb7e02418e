//! What the driver carries beside messages: notices by gossip, and the vote reports that a restarted voter asks for.
//!
//! Nothing here draws random numbers, so it leaves the rest of a seed's run as it is.

use castor_engine::{Command, Input, Reply};

use super::{Happening, MS, World};

/// Time until a notice has spread, and between two questions for vote reports.
const DELAY: u64 = 300 * MS;

/// The number of commands whose answers no client reads.
pub(super) const OWN_COMMAND: u64 = u64::MAX;

impl World {
    /// A node has a new notice.
    pub(super) fn spread_notice(&mut self) {
        for at in 0..self.nodes.len() {
            self.schedule(self.now + DELAY, Happening::Notices { at });
        }
    }

    /// Gives a node the notices of those that it believes alive and can hear.
    pub(super) fn gossip_notices(&mut self, at: usize) {
        let Some(node) = &self.nodes[at] else {
            return;
        };
        let heard = node.heard.iter().filter_map(|seen| {
            let (_, peer) = self.running().find(|(_, it)| it.member == seen.member)?;
            Some((seen.member.node.clone(), peer.notice?))
        });
        let notices: Vec<_> = heard.collect();
        if let Some(node) = self.nodes[at].as_mut().filter(|it| it.notices != notices) {
            node.notices.clone_from(&notices);
            self.input(at, Input::Notices(notices));
        }
    }

    /// Asks the other voters for their reports, as long as the node does not vote.
    pub(super) fn fetch_vote_reports(&mut self, at: usize, life: u64) {
        let asker = Self::name(at);
        for name in self.node(at).engine.wanted_reports() {
            let from = (0..self.size()).find(|i| Self::name(*i) == name);
            let from = from.filter(|from| self.passes(at, *from) && !self.is_frozen(*from));
            let Some(from) = from else { continue };
            let ask = Command::ReportVotes(asker.clone());
            self.input(from, Input::Command(OWN_COMMAND, ask));
            if let Some(Reply::VoteReport(Some(report))) = self.replies.remove(&OWN_COMMAND) {
                let take = Command::RecoverVotes(name, report);
                self.input(at, Input::Command(OWN_COMMAND, take));
                self.replies.remove(&OWN_COMMAND);
            }
        }
        self.fetch_vote_reports_later(at, life);
    }

    pub(super) fn fetch_vote_reports_later(&mut self, at: usize, life: u64) {
        if self.recovers_votes {
            self.schedule(self.now + DELAY, Happening::VoteReports { at, life });
        }
    }
}
