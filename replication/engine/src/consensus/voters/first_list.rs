//! Creates the voter lists that are not chosen by a predecessor: the first list (rule 45) and
//! forced lists (rule 46).

use castor_proto::ids::NodeName;
use castor_proto::limits::MAX_VIEW_SIZE;
use castor_proto::voters::{VoterHistory, VoterList, VoterPhase, VoterSet};

use super::proposer::{find_common_target, make_list};
use super::{VoterChangeBlocked, VoterReplies};
use crate::Engine;

impl Engine {
    /// Creates the first list after a poll in which no node had one. Returns `None` if no voters
    /// are configured.
    pub(super) fn make_first_list(
        &self,
        replies: &VoterReplies,
    ) -> Result<Option<VoterList>, VoterChangeBlocked> {
        let names = match self.find_legacy_voters(replies)? {
            Some(names) => Some(names),
            None => find_common_target(replies)?,
        };
        let Some(names) = names else {
            return Ok(None);
        };
        let is_upgraded = |name: &NodeName| {
            self.reaches_legacy(name)
                || replies
                    .get(name)
                    .is_some_and(|reply| reply.record.history == VoterHistory::Complete)
        };
        let is_upgrade = names.has_majority(is_upgraded);
        // Existing state folders are not enough evidence: they may belong to voters that were
        // removed before the upgrade.
        let is_rolling_upgrade = is_upgrade
            && self
                .voters
                .legacy
                .iter()
                .any(|name| self.votes_as_legacy(name, &names));
        if !is_rolling_upgrade && !self.voters.is_started_alone {
            // A missing node may belong to the cluster that these nodes were meant to join.
            let missing = names.select(|name| !self.has_replied(name, replies));
            if !missing.is_empty() {
                return Err(VoterChangeBlocked::NotReady(missing));
            }
            if !is_upgrade && !self.reaches_majority(replies) {
                return Err(VoterChangeBlocked::Minority);
            }
        }
        Ok(Some(make_list(0, 0, names, replies)))
    }

    /// Finds the voter list of the nodes that run release 0.2, which announce only its digest. The
    /// candidates are this node's target and the first few node names, which is what the Helm chart
    /// and `castor setup` configured.
    fn find_legacy_voters(
        &self,
        replies: &VoterReplies,
    ) -> Result<Option<VoterSet>, VoterChangeBlocked> {
        let digests: Vec<u64> = self
            .voters
            .legacy
            .iter()
            .filter_map(|name| self.legacy_digest(name))
            .collect();
        if digests.is_empty() {
            return Ok(None);
        }
        let all: VoterSet = self
            .known_nodes()
            .into_iter()
            .chain([self.config.me.node.clone()])
            .collect();
        let prefixes = (1..=MAX_VIEW_SIZE).map(|length| all.iter().take(length).cloned().collect());
        let mut candidates = std::iter::once(self.voters.target.clone()).chain(prefixes);
        let found = candidates.find(|names| {
            let has_list = |name: &NodeName| {
                self.votes_as_legacy(name, names)
                    || replies
                        .get(name)
                        .is_some_and(|reply| reply.target == *names)
            };
            digests.contains(&names.digest()) && names.has_majority(has_list)
        });
        found
            .map(Some)
            .ok_or_else(|| VoterChangeBlocked::Legacy(self.voters.legacy.iter().cloned().collect()))
    }

    /// After a rollback, nodes of release 0.2 may be a majority of another list. They cannot be stopped, so this node joins them.
    pub(super) fn follow_legacy_majority(
        &self,
        list: &VoterList,
        replies: &VoterReplies,
    ) -> Option<VoterList> {
        let names = self.find_legacy_voters(replies).ok()??;
        let has_list = |name: &NodeName| self.legacy_digest(name) == Some(names.digest());
        let is_abandoned = !list
            .names
            .iter()
            .any(|name| self.votes_as_legacy(name, &list.names));
        (names != list.names && names.has_majority(has_list) && is_abandoned)
            .then(|| self.force_list(names, replies))
    }

    /// Uses the target if a majority of it is available. Otherwise picks three nodes, or one,
    /// preferring surviving voters.
    pub(super) fn make_recovery_list(&self, replies: &VoterReplies) -> VoterList {
        let is_staying = |name: &NodeName| {
            replies
                .get(name)
                .is_some_and(|reply| reply.phase != VoterPhase::Draining)
        };
        if self.voters.target.has_majority(is_staying) {
            return self.force_list(self.voters.target.clone(), replies);
        }
        let mut names: Vec<NodeName> = replies
            .keys()
            .filter(|name| is_staying(name))
            .cloned()
            .collect();
        names.sort_by_key(|name| !self.config.is_voter(name));
        names.truncate(if names.len() < 3 { 1 } else { 3 });
        self.force_list(names.into_iter().collect(), replies)
    }

    fn force_list(&self, names: VoterSet, replies: &VoterReplies) -> VoterList {
        let old = self.voters.record.list.clone().unwrap_or_default();
        make_list(
            old.recoveries.saturating_add(1),
            old.epoch.saturating_add(1),
            names,
            replies,
        )
    }

    fn legacy_digest(&self, name: &NodeName) -> Option<u64> {
        let notice = self
            .notices
            .get(name)
            .filter(|_| self.reaches_legacy(name))?;
        Some(notice.voters).filter(|digest| *digest != VoterSet::default().digest())
    }

    /// Returns whether `name` is a reachable node of an older release that does not announce a
    /// different list.
    pub(super) fn votes_as_legacy(&self, name: &NodeName, names: &VoterSet) -> bool {
        self.reaches_legacy(name)
            && self
                .notices
                .get(name)
                .is_none_or(|notice| notice.voters == names.digest())
    }

    pub(super) fn find_silent(&self, replies: &VoterReplies) -> VoterSet {
        let nodes = self
            .reached_peers()
            .map(|peer| &peer.member.node)
            .chain([&self.config.me.node]);
        nodes
            .filter(|name| !self.has_replied(name, replies))
            .cloned()
            .collect()
    }

    pub(super) fn reaches_node(&self, name: &NodeName) -> bool {
        self.peers.get(name).is_some_and(|peer| self.reaches(peer))
    }

    pub(super) fn reaches_legacy(&self, name: &NodeName) -> bool {
        self.voters.legacy.contains(name) && self.reaches_node(name)
    }

    pub(super) fn has_replied(&self, name: &NodeName, replies: &VoterReplies) -> bool {
        replies.contains_key(name) || self.reaches_legacy(name)
    }

    pub(super) fn reaches_majority(&self, replies: &VoterReplies) -> bool {
        let peers = self
            .reached_peers()
            .filter(|peer| self.has_replied(&peer.member.node, replies));
        2 * (1 + peers.count()) > self.cluster_size()
    }

    /// Fails if a running node has not replied, since it may have a list or a different target.
    pub(super) fn require_all_replies(
        &self,
        replies: &VoterReplies,
    ) -> Result<(), VoterChangeBlocked> {
        let silent = self.find_silent(replies);
        if silent.is_empty() {
            Ok(())
        } else {
            Err(VoterChangeBlocked::NotReady(silent))
        }
    }
}
