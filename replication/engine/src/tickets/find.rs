//! Queries the other nodes for their state of a ticket (rules 8, 14 and 17).

use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::ticket::TicketKey;

use crate::consensus::single_use::SingleUseBody;
use crate::timers::Timer;
use crate::{Engine, Reply};

/// A query to all peers for one reusable ticket.
pub(crate) struct FindOp {
    command_id: u64,
    waiting: Vec<Member>,
    wait_for_all: bool,
    found: bool,
    /// Whether a node that is considered alive could not be queried.
    incomplete: bool,
    absent: usize,
}

impl Engine {
    pub(crate) fn find(&mut self, command_id: u64, key: TicketKey, wait_for_all: bool) {
        let waiting: Vec<Member> = self
            .peers
            .iter()
            .filter(|peer| peer.is_reachable())
            .map(|peer| peer.member.clone())
            .collect();
        // A node that is still catching up does not know all nodes that it should ask.
        let incomplete = !self.in_service()
            || self
                .peers
                .iter()
                .any(|peer| peer.must_acknowledge() && !peer.is_reachable());
        let absent = self.count_absent();
        if waiting.is_empty() {
            let known = self.store.has_body(&key);
            let reply = Reply::Found {
                known,
                complete: !incomplete,
                absent,
            };
            return self.reply(command_id, reply);
        }
        let op_id = self.op_ids.next();
        for member in &waiting {
            self.send(member, PeerMessage::Find { rpc: op_id, key });
        }
        let bounds = if wait_for_all {
            self.config.idle_timeout
        } else {
            self.config.find_timeout
        };
        let timeout = self.peers.timeout_for(&waiting, bounds);
        let op = FindOp {
            command_id,
            waiting,
            wait_for_all,
            found: false,
            incomplete,
            absent,
        };
        self.finds.insert(op_id, op);
        self.timers.set(self.now.mono + timeout, Timer::Find(op_id));
    }

    pub(crate) fn on_find(&mut self, from: &Member, rpc: u64, key: &TicketKey) {
        let entry = self.store.entry(key).or_else(|| self.single_use.entry(key));
        self.send(from, PeerMessage::Found { rpc, entry });
    }

    pub(crate) fn on_found(&mut self, from: &Member, rpc: u64, entry: Option<Entry>) {
        let has_body = entry.as_ref().is_some_and(|entry| entry.body.is_some());
        match &entry {
            Some(entry) if entry.kind.is_single_use() => self.copy_single_use(entry),
            Some(entry) => {
                // The entry may arrive ahead of the stream that carries it.
                let joined = self.apply(entry);
                if joined.changed {
                    self.record_disturbance();
                }
                if joined.newly_destroyed {
                    self.record_repaired_logout(entry);
                }
            }
            None => {}
        }
        if let Some(op) = self.claims.remove(rpc) {
            return self.on_search_reply(rpc, op, from, entry.and_then(|entry| entry.decided));
        }
        let Some(mut op) = self.finds.remove(rpc) else {
            return;
        };
        op.waiting.retain(|member| member != from);
        op.found |= has_body;
        if !op.waiting.is_empty() && (op.wait_for_all || !op.found) {
            return self.finds.insert(rpc, op);
        }
        let reply = Reply::Found {
            known: op.found,
            complete: !op.incomplete,
            absent: op.absent,
        };
        self.reply(op.command_id, reply);
    }

    /// Copies what another node knows about a service or proxy ticket.
    fn copy_single_use(&mut self, entry: &Entry) {
        if let Some(ticket) = entry
            .body
            .as_ref()
            .and_then(|b| SingleUseBody::decode(b, Some(&entry.key)))
        {
            self.store_single_use(&ticket);
        }
        // The decision is not copied. The view reports it together with its age (rule 8).
    }

    pub(crate) fn on_find_timeout(&mut self, op_id: u64) {
        let Some(op) = self.finds.remove(op_id) else {
            return;
        };
        for member in &op.waiting {
            self.peers.mark_suspect(member);
        }
        self.reply(
            op.command_id,
            Reply::Found {
                known: op.found,
                complete: false,
                absent: op.absent,
            },
        );
    }
}
