//! Marks the journals of a coordinated stop, so that a majority of them can be restored (rule J13).

use castor_proto::ids::Member;
use castor_proto::journal::JournalHealth;

use crate::Engine;
use crate::membership::peers::Peer;

/// This node's progress in a shutdown of the whole cluster.
#[derive(Debug, Default)]
pub(super) enum Shutdown {
    #[default]
    None,
    Requested,
    /// The node completes no revocation after `head`, and its roster keeps these peers.
    Announced {
        members: Vec<Member>,
        head: u64,
    },
}

impl Shutdown {
    pub(super) fn is_announced(&self) -> bool {
        self.head().is_some()
    }

    pub(super) fn head(&self) -> Option<u64> {
        match self {
            Self::Announced { head, .. } => Some(*head),
            Self::None | Self::Requested => None,
        }
    }

    pub(super) fn members(&self) -> &[Member] {
        match self {
            Self::Announced { members, .. } => members,
            Self::None | Self::Requested => &[],
        }
    }
}

impl Engine {
    pub(crate) fn sync_journal_for_shutdown(&mut self, command_id: u64) {
        if !self.journal.shutdown.is_announced() {
            self.journal.shutdown = Shutdown::Requested;
        }
        self.sync_journal(command_id);
    }

    pub(super) fn advance_shutdown(&mut self) {
        if matches!(self.journal.shutdown, Shutdown::Requested) {
            self.announce_shutdown();
        }

        let has_all_of = |peer: &Peer| {
            let report = peer.journal.archive_report.as_ref();
            let head = report.and_then(|report| report.stopped_at);
            head.is_some() && peer.complete_position() >= head
        };
        let members = self.journal.shutdown.members();
        let is_complete = !members.is_empty()
            && self.journal_health() == JournalHealth::Current
            && self.in_service()
            && members
                .iter()
                .all(|member| self.peers.by_member(member).is_some_and(has_all_of));

        if is_complete {
            let me = self.config.me.clone();
            self.journal.writer.archive.stop = members.iter().cloned().chain([me]).collect();
        }
    }

    /// Without a sound journal on every peer, it is better to wait until the roster has dropped them.
    fn announce_shutdown(&mut self) {
        let Some(contents) = self.journal.writer.complete_contents() else {
            return;
        };
        let can_mark = |peer: &Peer| {
            peer.journal.has_archive == Some(true)
                && peer.journal.health() == Some(JournalHealth::Current)
        };
        let mut peers = contents
            .roster
            .iter()
            .map(|member| self.peers.by_member(member));

        if !contents.roster.is_empty()
            && peers.all(|peer| peer.is_some_and(can_mark))
            && self.are_rosters_settled()
        {
            self.journal.shutdown = Shutdown::Announced {
                members: contents.roster.clone(),
                head: self.stream.head(),
            };
        }
    }

    /// Returns whether the mark is on disk, and no peer still needs this node to write its own.
    pub(super) fn is_shutdown_marked(&self) -> bool {
        let is_waiting = |peer: &&Peer| peer.journal.archive().is_some_and(|it| it.stop.is_empty());
        let mut waiting = self.reached_peers().filter(is_waiting);

        !self.journal.writer.stored_archive.stop.is_empty() && waiting.next().is_none()
    }
}
