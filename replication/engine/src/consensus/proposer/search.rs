//! Finds a ticket that is to be consumed and that this node does not have (rules 8 and 22).

use std::sync::Arc;

use castor_proto::ids::{Member, NodeName};
use castor_proto::message::PeerMessage;
use castor_proto::ticket::{TicketBody, TicketKey};

use super::{ClaimOp, Stage};
use crate::config::Micros;
use crate::{ClaimOutcome, Engine};

/// A search for the body of a ticket.
pub(crate) struct Search {
    /// Nodes that have not answered yet.
    waiting: Vec<Member>,
    /// Nodes that have not been asked yet.
    others: Vec<Member>,
    /// Known nodes that the id names.
    hints: Vec<NodeName>,
    /// How many nodes the id names, known or not.
    hinted: usize,
    /// How many of these do not have the ticket.
    unknown: usize,
}

impl Search {
    fn waits_for(&self, name: &NodeName) -> bool {
        self.waiting.iter().any(|member| member.node == *name)
    }
}

impl Engine {
    /// Asks the first node that the id names and that answers: it issued the ticket, or stored it. The others are asked only
    /// when that one does not have the ticket, or does not answer in time. Asking everybody for each ticket would wake
    /// every node of a large cluster.
    pub(crate) fn start_search(
        &mut self,
        number: u64,
        op: Box<ClaimOp>,
        hints: Vec<NodeName>,
        unresolved_hint: bool,
    ) {
        let mut others = self.peers.reachable();
        let answers = |member: &Member| self.peers.exact(member).is_some_and(|peer| !peer.suspect);
        let place = |name: &NodeName| {
            let is_it = |member: &Member| member.node == *name && answers(member);
            others.iter().position(is_it)
        };
        let first = hints.iter().find_map(place).map(|at| others.remove(at));
        let search = Search {
            waiting: Vec::new(),
            // This node is named and does not have it.
            unknown: usize::from(hints.contains(&self.config.me.node)),
            hinted: hints.len() + usize::from(unresolved_hint),
            hints,
            others: Vec::new(),
        };
        match first {
            Some(first) => {
                let search = Search { others, ..search };
                self.send_find(number, op, search, vec![first], self.config.claim_timeout);
            }
            None => self.send_find(number, op, search, others, self.config.find_timeout),
        }
    }

    /// Asks these nodes, too.
    fn send_find(
        &mut self,
        number: u64,
        mut op: Box<ClaimOp>,
        mut search: Search,
        asked: Vec<Member>,
        bounds: (Micros, Micros),
    ) {
        for member in &asked {
            let find = PeerMessage::Find {
                rpc: number,
                key: op.key,
            };
            self.send(member, find);
        }
        search.waiting.extend(asked);
        let pause = self.peers.timeout_for(&search.waiting, bounds);
        op.search_until = self.now.mono + pause;
        self.continue_search(number, op, search, pause);
    }

    /// The nodes asked so far have not answered in time: asks the others, or gives up.
    pub(crate) fn on_search_timeout(&mut self, number: u64, op: Box<ClaimOp>, search: Search) {
        if search.others.is_empty() {
            return self.end_claim(&op, ClaimOutcome::NoQuorum);
        }
        for member in &search.waiting {
            self.peers.suspect(member);
        }
        self.widen_search(number, op, search);
    }

    fn widen_search(&mut self, number: u64, op: Box<ClaimOp>, mut search: Search) {
        let others = std::mem::take(&mut search.others);
        self.send_find(number, op, search, others, self.config.find_timeout);
    }

    /// Continues the search, or ends the claim when it is clear that nobody can provide the body. A majority
    /// of the nodes that the id names has stored it. If a majority of them does not have it now, the ticket
    /// can never be decided.
    fn continue_search(
        &mut self,
        number: u64,
        mut op: Box<ClaimOp>,
        search: Search,
        pause: Micros,
    ) {
        let named = search.hints.iter().any(|name| search.waits_for(name));
        if search.unknown * 2 > search.hinted {
            return self.end_claim(&op, ClaimOutcome::Unknown);
        }
        if search.waiting.is_empty() && !search.others.is_empty() {
            return self.widen_search(number, op, search);
        }
        if search.waiting.is_empty() || (search.hinted > 0 && !named) {
            let outcome = if search.hinted == search.unknown {
                ClaimOutcome::Unknown
            } else {
                ClaimOutcome::NoQuorum
            };
            return self.end_claim(&op, outcome);
        }
        op.stage = Stage::Finding(search);
        self.await_claim(number, op, pause);
    }

    pub(crate) fn on_search_reply(&mut self, number: u64, mut op: Box<ClaimOp>, from: &Member) {
        match &mut op.stage {
            Stage::Finding(search) => {
                search.waiting.retain(|member| member != from);
                search.unknown += usize::from(search.hints.contains(&from.node));
                if self.claim_body(&op.key).is_some() {
                    return self.start_claim(number, op);
                }
                let Stage::Finding(search) = std::mem::replace(&mut op.stage, Stage::Resting)
                else {
                    return;
                };
                // The time limit counts from the first question. A new timer does not extend it.
                let left = op.search_until.saturating_sub(self.now.mono);
                self.continue_search(number, op, search, left);
            }
            Stage::FindingRoot { waiting, otherwise } => {
                waiting.retain(|member| member != from);
                let all_in = waiting.is_empty();
                let otherwise = otherwise.clone();
                match self.claim_body(&op.key) {
                    Some(body) if self.store.missing_ancestor(&body).is_none() => {
                        self.start_claim(number, op);
                    }
                    _ if all_in => self.end_claim(&op, otherwise),
                    _ => self.claims.put(number, op),
                }
            }
            _ => self.claims.put(number, op),
        }
    }

    pub(crate) fn claim_body(&self, key: &TicketKey) -> Option<Arc<TicketBody>> {
        Some(Arc::clone(&self.single_use.get(key)?.body.as_ref()?.body))
    }

    /// The outcome if none of `asked` has the session of a ticket. A node that stored the ticket may be the
    /// only one with the session, so all of them must have been asked before it counts as gone.
    pub(crate) fn without_root(&self, body: &TicketBody, asked: &[Member]) -> ClaimOutcome {
        let heard = |node: &NodeName| {
            *node == self.config.me.node || asked.iter().any(|member| member.node == *node)
        };
        if body.view.iter().all(|member| heard(&member.node)) {
            ClaimOutcome::Unknown
        } else {
            ClaimOutcome::NoQuorum
        }
    }
}
