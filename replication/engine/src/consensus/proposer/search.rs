//! Looks up a claimed ticket that this node does not have (rules 8 and 22).

use std::sync::Arc;

use castor_proto::ids::{ClaimId, Member, NodeName};
use castor_proto::message::PeerMessage;
use castor_proto::ticket::{TicketBody, TicketKey};
use castor_proto::version::WireVersion;

use super::{ClaimOp, ClaimStage};
use crate::{ClaimOutcome, Engine};

/// A search for the body of a ticket.
pub(crate) struct TicketSearch {
    /// Nodes that have not responded yet.
    waiting: Vec<Member>,
    /// The node that was asked first, until the others are asked too.
    sole_target: Option<Member>,
    /// The known nodes that the ticket id names.
    hints: Vec<NodeName>,
    /// The number of nodes that the id names, including unknown ones.
    hint_count: usize,
    /// The number of named nodes that do not have the ticket.
    misses: usize,
    /// The decision, if any node has one.
    decided: Option<ClaimId>,
}

impl TicketSearch {
    fn awaits_hinted_node(&self) -> bool {
        self.waiting.iter().any(|it| self.hints.contains(&it.node))
    }

    /// Returns the outcome if no further node responds. A majority of the view has stored the ticket,
    /// so if a majority lacks it now, it has expired or a member has restarted.
    fn outcome_without_body(&self, claim: ClaimId) -> ClaimOutcome {
        // A member in reserve may know only the decision, which reveals a reused authorization code.
        if self.decided.is_some_and(|decided| decided != claim) {
            ClaimOutcome::Lost
        } else if self.misses * 2 > self.hint_count
            || (self.hint_count == 0 && self.waiting.is_empty())
        {
            ClaimOutcome::Unknown
        } else {
            ClaimOutcome::NoQuorum
        }
    }
}

impl Engine {
    /// Queries the first responsive node that the id names, which is normally the issuer. The other
    /// nodes are queried only after a miss or a timeout, since a broadcast per ticket would wake
    /// every node of a large cluster.
    pub(crate) fn start_search(
        &mut self,
        op_id: u64,
        mut op: Box<ClaimOp>,
        hints: Vec<NodeName>,
        unresolved_hint: bool,
    ) {
        let decided = self.single_use.get(&op.key).and_then(|state| state.decided);
        let mut search = TicketSearch {
            decided: decided.map(|(claim, _)| claim),
            waiting: Vec::new(),
            // If the id names this node, that is the first miss.
            misses: usize::from(hints.contains(&self.config.me.node)),
            hint_count: hints.len() + usize::from(unresolved_hint),
            hints,
            sole_target: None,
        };
        let mut named = search.hints.iter().filter_map(|name| self.peers.get(name));
        let Some(first) = named.find(|peer| peer.is_reachable() && !peer.suspect) else {
            return self.widen_search(op_id, op, search);
        };

        let target = first.member.clone();
        search.waiting.push(target.clone());
        search.sole_target = Some(target.clone());

        let key = op.key;
        let mut timeout = self.claim_step_timeout(&op, &search.waiting);
        if search.hints.first() == Some(&target.node) && first.speaks(WireVersion::V4) {
            // The issuer may need a round trip of its own before it replies.
            timeout = (2 * timeout).min(self.config.claim_timeout.high);
            let claim = op.claim;
            self.send(
                &target,
                PeerMessage::ClaimRequest {
                    rpc: op_id,
                    key,
                    claim,
                },
            );
        } else {
            self.send(&target, PeerMessage::Find { rpc: op_id, key });
        }

        op.search_until = self.now.mono + timeout;
        self.continue_search(op_id, op, search);
    }

    /// Widens the search after a timeout, or gives up if no node is left.
    pub(crate) fn on_search_timeout(&mut self, op_id: u64, op: Box<ClaimOp>, search: TicketSearch) {
        let Some(target) = &search.sole_target else {
            return self.end_claim(&op, search.outcome_without_body(op.claim));
        };

        self.peers.mark_suspect(target);
        self.widen_search(op_id, op, search);
    }

    fn widen_search(&mut self, op_id: u64, mut op: Box<ClaimOp>, mut search: TicketSearch) {
        let asked = search.sole_target.take();
        let key = op.key;
        for member in self.peers.reachable() {
            if asked.as_ref() != Some(&member) {
                self.send(&member, PeerMessage::Find { rpc: op_id, key });
                search.waiting.push(member);
            }
        }

        let timeout = self
            .peers
            .timeout_for(&search.waiting, self.config.find_timeout);
        op.search_until = self.now.mono + timeout;
        self.continue_search(op_id, op, search);
    }

    /// Continues the search, or ends the claim once no node can provide the body. After a restart of
    /// the issuer, a single member may have it (rule 48).
    fn continue_search(&mut self, op_id: u64, mut op: Box<ClaimOp>, search: TicketSearch) {
        if search.waiting.is_empty() && search.sole_target.is_some() {
            return self.widen_search(op_id, op, search);
        }
        if search.waiting.is_empty() || (search.hint_count > 0 && !search.awaits_hinted_node()) {
            return self.end_claim(&op, search.outcome_without_body(op.claim));
        }

        // A reply does not extend the deadline.
        let timeout = op.search_until.saturating_sub(self.now.mono);
        op.stage = ClaimStage::Finding(search);
        self.await_claim(op_id, op, timeout);
    }

    pub(crate) fn on_search_reply(
        &mut self,
        op_id: u64,
        mut op: Box<ClaimOp>,
        from: &Member,
        decided: Option<ClaimId>,
    ) {
        match &mut op.stage {
            ClaimStage::Finding(search) => {
                search.decided = search.decided.or(decided);
                let is_first_reply = search.waiting.contains(from);
                search.waiting.retain(|member| member != from);
                search.misses += usize::from(is_first_reply && search.hints.contains(&from.node));

                if self.claim_body(&op.key).is_some() {
                    return self.start_claim(op_id, op);
                }
                let ClaimStage::Finding(search) =
                    std::mem::replace(&mut op.stage, ClaimStage::BackingOff)
                else {
                    return;
                };
                self.continue_search(op_id, op, search);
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
