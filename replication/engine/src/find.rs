//! Asks the other nodes what they know about a ticket (rules 8, 14 and 17).

use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::ticket::TicketKey;

use super::singles::Held;
use super::timers::Timer;
use super::{Engine, Reply};

/// A question to all nodes about one reusable ticket.
pub(super) struct FindOp {
    command: u64,
    waiting: Vec<Member>,
    everyone: bool,
    known: bool,
    /// Whether a node that is believed alive could not be asked, or did not answer.
    incomplete: bool,
    absent: usize,
}

impl Engine {
    pub(super) fn find(&mut self, command: u64, key: TicketKey, everyone: bool) {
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
                .any(|peer| peer.is_owed() && !peer.is_reachable());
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
        let bound = self.patience(&waiting, bounds);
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

    pub(super) fn asked_to_find(&mut self, from: &Member, rpc: u64, key: &TicketKey) {
        let entry = self.store.entry(key).or_else(|| self.single_entry(key));
        self.send(from, PeerMessage::Found { rpc, entry });
    }

    /// What other nodes may copy of a service or proxy ticket: the body and the decided claim, but never a
    /// vote.
    fn single_entry(&self, key: &TicketKey) -> Option<Entry> {
        let single = self.singles.get(key)?;
        let mut entry = Entry::bottom(*key, single.kind, single.hard_expiry);
        entry.body = single.body.as_ref().map(|held| held.bytes.clone());
        entry.decided = single.decided.map(|(claim, _)| claim);
        Some(entry)
    }

    pub(super) fn found(&mut self, from: &Member, rpc: u64, entry: Option<Entry>) {
        let has_body = entry.as_ref().is_some_and(|entry| entry.body.is_some());
        match &entry {
            Some(entry) if entry.kind.is_single_use() => self.copy_single(entry),
            Some(entry) => {
                // This arrives before the stream that has it.
                let joined = self.apply(entry);
                if joined.changed {
                    self.disturbed();
                }
                if joined.newly_destroyed {
                    self.remember_repaired(entry);
                }
            }
            None => {}
        }
        if let Some(op) = self.claims.remove(rpc) {
            return self.claim_found(rpc, op, from);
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
    fn copy_single(&mut self, entry: &Entry) {
        if let Some(held) = entry
            .body
            .as_ref()
            .and_then(|b| Held::decode(b, Some(&entry.key)))
        {
            self.hold(&held);
        }
        // The decision is not copied from here. The view tells it together with its age (rule 8).
    }

    pub(super) fn find_timeout(&mut self, number: u64) {
        let Some(op) = self.finds.remove(number) else {
            return;
        };
        for member in &op.waiting {
            self.suspect(member);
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
