//! Looks up a claimed ticket that this node does not have (rules 8 and 22).

use std::sync::Arc;

use castor_proto::ids::{Member, NodeName};
use castor_proto::message::PeerMessage;
use castor_proto::ticket::{TicketBody, TicketKey};

use super::{ClaimOp, ClaimStage};
use crate::config::{DelayBounds, Micros};
use crate::{ClaimOutcome, Engine};

/// A search for the body of a ticket.
pub(crate) struct TicketSearch {
    /// Nodes that have not responded yet.
    waiting: Vec<Member>,
    unqueried: Vec<Member>,
    /// The known nodes that the ticket id names.
    hints: Vec<NodeName>,
    /// The number of nodes that the id names, including unknown ones.
    hint_count: usize,
    /// The number of named nodes that do not have the ticket.
    misses: usize,
}

impl TicketSearch {
    fn waits_for(&self, name: &NodeName) -> bool {
        self.waiting.iter().any(|member| member.node == *name)
    }
}

impl Engine {
    /// Queries the first responsive node that the id names, which has issued or stored the ticket.
    /// The other nodes are queried only after a miss or a timeout, since a broadcast per ticket
    /// would wake every node of a large cluster.
    pub(crate) fn start_search(
        &mut self,
        op_id: u64,
        op: Box<ClaimOp>,
        hints: Vec<NodeName>,
        unresolved_hint: bool,
    ) {
        let mut unqueried = self.peers.reachable();
        let is_responsive = |member: &Member| {
            self.peers
                .by_member(member)
                .is_some_and(|peer| !peer.suspect)
        };
        let index_of = |name: &NodeName| {
            let is_match = |member: &Member| member.node == *name && is_responsive(member);
            unqueried.iter().position(is_match)
        };
        let first = hints
            .iter()
            .find_map(index_of)
            .map(|index| unqueried.remove(index));
        let search = TicketSearch {
            waiting: Vec::new(),
            // If the id names this node, that is the first miss.
            misses: usize::from(hints.contains(&self.config.me.node)),
            hint_count: hints.len() + usize::from(unresolved_hint),
            hints,
            unqueried: Vec::new(),
        };
        match first {
            Some(first) => {
                let search = TicketSearch {
                    unqueried,
                    ..search
                };
                self.send_find(op_id, op, search, vec![first], self.config.claim_timeout);
            }
            None => self.send_find(op_id, op, search, unqueried, self.config.find_timeout),
        }
    }

    fn send_find(
        &mut self,
        op_id: u64,
        mut op: Box<ClaimOp>,
        mut search: TicketSearch,
        queried: Vec<Member>,
        bounds: DelayBounds,
    ) {
        for member in &queried {
            let find = PeerMessage::Find {
                rpc: op_id,
                key: op.key,
            };
            self.send(member, find);
        }
        search.waiting.extend(queried);
        let timeout = self.peers.timeout_for(&search.waiting, bounds);
        op.search_until = self.now.mono + timeout;
        self.continue_search(op_id, op, search, timeout);
    }

    /// Widens the search after a timeout, or gives up if no node is left.
    pub(crate) fn on_search_timeout(&mut self, op_id: u64, op: Box<ClaimOp>, search: TicketSearch) {
        if search.unqueried.is_empty() {
            return self.end_claim(&op, ClaimOutcome::NoQuorum);
        }
        for member in &search.waiting {
            self.peers.mark_suspect(member);
        }
        self.widen_search(op_id, op, search);
    }

    fn widen_search(&mut self, op_id: u64, op: Box<ClaimOp>, mut search: TicketSearch) {
        let others = std::mem::take(&mut search.unqueried);
        self.send_find(op_id, op, search, others, self.config.find_timeout);
    }

    /// Continues the search, or ends the claim once no node can provide the body. A majority of the
    /// nodes that the id names stored the ticket, so if a majority of them lacks it now, it can
    /// never be decided.
    fn continue_search(
        &mut self,
        op_id: u64,
        mut op: Box<ClaimOp>,
        search: TicketSearch,
        timeout: Micros,
    ) {
        let awaits_hinted = search.hints.iter().any(|name| search.waits_for(name));
        if search.misses * 2 > search.hint_count {
            return self.end_claim(&op, ClaimOutcome::Unknown);
        }
        if search.waiting.is_empty() && !search.unqueried.is_empty() {
            return self.widen_search(op_id, op, search);
        }
        if search.waiting.is_empty() || (search.hint_count > 0 && !awaits_hinted) {
            let outcome = if search.hint_count == search.misses {
                ClaimOutcome::Unknown
            } else {
                ClaimOutcome::NoQuorum
            };
            return self.end_claim(&op, outcome);
        }
        op.stage = ClaimStage::Finding(search);
        self.await_claim(op_id, op, timeout);
    }

    pub(crate) fn on_search_reply(&mut self, op_id: u64, mut op: Box<ClaimOp>, from: &Member) {
        match &mut op.stage {
            ClaimStage::Finding(search) => {
                search.waiting.retain(|member| member != from);
                search.misses += usize::from(search.hints.contains(&from.node));
                if self.claim_body(&op.key).is_some() {
                    return self.start_claim(op_id, op);
                }
                let ClaimStage::Finding(search) =
                    std::mem::replace(&mut op.stage, ClaimStage::BackingOff)
                else {
                    return;
                };
                // Keep the original deadline; a reply does not extend it.
                let remaining = op.search_until.saturating_sub(self.now.mono);
                self.continue_search(op_id, op, search, remaining);
            }
            ClaimStage::FindingRoot {
                waiting,
                if_missing,
            } => {
                waiting.retain(|member| member != from);
                let all_replied = waiting.is_empty();
                let if_missing = if_missing.clone();
                match self.claim_body(&op.key) {
                    Some(body) if self.store.missing_ancestor(&body).is_none() => {
                        self.start_claim(op_id, op);
                    }
                    _ if all_replied => self.end_claim(&op, if_missing),
                    _ => self.claims.insert(op_id, op),
                }
            }
            _ => self.claims.insert(op_id, op),
        }
    }

    pub(crate) fn claim_body(&self, key: &TicketKey) -> Option<Arc<TicketBody>> {
        Some(Arc::clone(&self.single_use.get(key)?.body.as_ref()?.body))
    }

    /// Returns the outcome for the case that none of `queried` has the ticket's session. Any member
    /// of the view may hold the only copy, so the session is unknown only if all of them were
    /// queried.
    pub(crate) fn missing_root_outcome(
        &self,
        body: &TicketBody,
        queried: &[Member],
    ) -> ClaimOutcome {
        let was_queried = |node: &NodeName| {
            *node == self.config.me.node || queried.iter().any(|member| member.node == *node)
        };
        if body.view.iter().all(|member| was_queried(&member.node)) {
            ClaimOutcome::Unknown
        } else {
            ClaimOutcome::NoQuorum
        }
    }
}
