//! New sessions and logouts, whose answers wait until every peer concerned has acknowledged them, or until
//! the time is up (rules 15 and 16).

use std::sync::Arc;

use castor_proto::ids::Member;
use castor_proto::ticket::{TicketBody, TicketKey};

use super::stream::Wait;
use super::timers::Timer;
use super::{Created, Destroyed, Engine, Event, Reply, stats};

/// A command that waits for acknowledgements.
pub(super) struct AckOp {
    pub(super) command: u64,
    pub(super) seq: u64,
    pub(super) asked: usize,
    /// How many peers were not waited for.
    pub(super) skipped: usize,
    pub(super) what: What,
}

pub(super) enum What {
    Create(Arc<TicketBody>),
    Destroy { key: TicketKey, already: bool },
}

impl Engine {
    /// The peers to wait for, and how many others should know but are left out. Without `strict`, as for a
    /// new session, a peer that has stopped acknowledging is left out, so that it does not delay every
    /// request.
    pub(super) fn owed(&self, strict: bool) -> (Vec<Member>, usize) {
        // Rules 15 and 16 include peers that are not ready.
        let owed: Vec<_> = self.peers.iter().filter(|peer| peer.is_owed()).collect();
        let waited: Vec<Member> = owed
            .iter()
            .filter(|peer| strict || !peer.lagging)
            .map(|peer| peer.member.clone())
            .collect();
        let skipped = owed.len() - waited.len();
        (waited, skipped)
    }

    pub(super) fn await_acks(&mut self, op: AckOp, missing: Vec<Member>) {
        let number = self.numbers.next();
        let seq = op.seq;
        let nobody = missing.is_empty();
        self.acks.put(number, op);
        if nobody {
            return self.finish_acks(number, 0);
        }
        let wait = Wait {
            op: number,
            missing,
            lost: 0,
        };
        self.stream.wait(seq, wait);
        self.timers
            .set(self.now.mono + self.config.ack_timeout, Timer::Acks(number));
    }

    /// This member will never acknowledge again. Answers the commands that waited only for it, and counts it
    /// as not reached.
    pub(super) fn release_waits(&mut self, member: &Member) {
        for (op, lost) in self.stream.acknowledged(member, (0, u64::MAX), true) {
            self.finish_acks(op, lost);
        }
    }

    pub(super) fn ack_timeout(&mut self, number: u64) {
        let Some(op) = self.acks.remove(number) else {
            return;
        };
        let (missing, lost) = self.stream.give_up(op.seq, number);
        for member in &missing {
            if let Some(peer) = self.peers.exact_mut(member) {
                peer.lagging = true;
            }
            // Those that have acknowledged have the logout, so a comparison with them would bring nothing.
            if matches!(op.what, What::Destroy { .. }) {
                self.repair_with(member);
            }
        }
        self.finish(op, missing.len() + lost);
    }

    pub(super) fn finish_acks(&mut self, number: u64, lost: usize) {
        if let Some(op) = self.acks.remove(number) {
            self.finish(op, lost);
        }
    }

    fn finish(&mut self, op: AckOp, missing: usize) {
        let acked = op.asked - missing.min(op.asked);
        let missing = missing + op.skipped;
        match op.what {
            What::Create(body) => {
                if missing > 0 {
                    stats::count(&self.stats.create_partial);
                    self.event(Event::Partial {
                        ticket: Some(body.id.clone()),
                        missing,
                    });
                }
                let created = Created {
                    body,
                    acked,
                    missing,
                };
                self.reply(op.command, Reply::Created(Ok(created)));
            }
            What::Destroy { key, already } => {
                if missing > 0 {
                    stats::count(&self.stats.logout_partial);
                    self.event(Event::Partial {
                        ticket: None,
                        missing,
                    });
                }
                let services = self.store.services(&key);
                let destroyed = Destroyed {
                    services,
                    acked,
                    missing,
                    already,
                };
                self.reply(op.command, Reply::Destroyed(destroyed));
            }
        }
    }
}
