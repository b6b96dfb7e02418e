//! Asks the other nodes what they know about a ticket (rules 8, 14 and 17).

use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::ticket::TicketKey;

use crate::consensus::single_use::SingleUseBody;
use crate::timers::Timer;
use crate::{Engine, Reply};

/// A question to all nodes about one reusable ticket.
pub(crate) struct FindOp {
    command: u64,
    waiting: Vec<Member>,
    everyone: bool,
    known: bool,
    /// Whether a node that is believed alive could not be asked, or did not answer.
    incomplete: bool,
    absent: usize,
}

impl Engine {
    pub(crate) fn find(&mut self, command: u64, key: TicketKey, everyone: bool) {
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
            let found = Reply::Found {
                known,
                complete: !incomplete,
                absent,
            };
            return self.reply(command, found);
        }
        let number = self.numbers.next();
        for member in &waiting {
            self.send(member, PeerMessage::Find { rpc: number, key });
        }
        let bounds = if everyone {
            self.config.idle_timeout
        } else {
            self.config.find_timeout
        };
        let bound = self.peers.timeout_for(&waiting, bounds);
        let op = FindOp {
            command,
            waiting,
            everyone,
            known: false,
            incomplete,
            absent,
        };
        self.finds.put(number, op);
        self.timers.set(self.now.mono + bound, Timer::Find(number));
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
                // This arrives before the stream that has it.
                let joined = self.apply(entry);
                if joined.changed {
                    self.note_disturbance();
                }
                if joined.newly_destroyed {
                    self.record_repaired_logout(entry);
                }
            }
            None => {}
        }
        if let Some(op) = self.claims.remove(rpc) {
            return self.on_search_reply(rpc, op, from);
        }
        let Some(mut op) = self.finds.remove(rpc) else {
            return;
        };
        op.waiting.retain(|member| member != from);
        op.known |= has_body;
        if !op.waiting.is_empty() && (op.everyone || !op.known) {
            return self.finds.put(rpc, op);
        }
        let found = Reply::Found {
            known: op.known,
            complete: !op.incomplete,
            absent: op.absent,
        };
        self.reply(op.command, found);
    }

    /// Copies what another node knows about a service or proxy ticket.
    fn copy_single_use(&mut self, entry: &Entry) {
        if let Some(held) = entry
            .body
            .as_ref()
            .and_then(|b| SingleUseBody::decode(b, Some(&entry.key)))
        {
            self.hold(&held);
        }
        // The decision is not copied from here. The view tells it together with its age (rule 8).
    }

    pub(crate) fn on_find_timeout(&mut self, number: u64) {
        let Some(op) = self.finds.remove(number) else {
            return;
        };
        for member in &op.waiting {
            self.peers.suspect(member);
        }
        self.reply(
            op.command,
            Reply::Found {
                known: op.known,
                complete: false,
                absent: op.absent,
            },
        );
    }
}
