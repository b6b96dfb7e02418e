//! New sessions and logouts, whose answers wait until every peer concerned has acknowledged them, or until
//! the time is up (rules 15 and 16).

use std::sync::Arc;

use castor_proto::ids::Member;
use castor_proto::ticket::{TicketBody, TicketKey};

use crate::stream::log::Wait;
use crate::timers::Timer;
use crate::{Created, Destroyed, Engine, Event, Reply, stats};

/// A command that waits for acknowledgements.
pub(crate) struct AckOp {
    pub(crate) command: u64,
    pub(crate) seq: u64,
    pub(crate) asked: usize,
    /// How many peers were not waited for.
    pub(crate) skipped: usize,
    pub(crate) what: Awaited,
}

pub(crate) enum Awaited {
    Create(Arc<TicketBody>),
    Destroy { key: TicketKey, already: bool },
}

impl Engine {
    pub(crate) fn await_acks(&mut self, op: AckOp, missing: Vec<Member>) {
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
    pub(crate) fn release_waits(&mut self, member: &Member) {
        for (op, lost) in self.stream.acknowledged(member, (0, u64::MAX), true) {
            self.finish_acks(op, lost);
        }
    }

    pub(crate) fn on_ack_timeout(&mut self, number: u64) {
        let Some(op) = self.acks.remove(number) else {
            return;
        };
        let (missing, lost) = self.stream.give_up(op.seq, number);
        for member in &missing {
            if let Some(peer) = self.peers.exact_mut(member) {
                peer.lagging = true;
            }
            // Those that have acknowledged have the logout, so a comparison with them would bring nothing.
            if matches!(op.what, Awaited::Destroy { .. }) {
                self.repair_with(member);
            }
        }
        self.finish(op, missing.len() + lost);
    }

    pub(crate) fn finish_acks(&mut self, number: u64, lost: usize) {
        if let Some(op) = self.acks.remove(number) {
            self.finish(op, lost);
        }
    }

    fn finish(&mut self, op: AckOp, missing: usize) {
        let acked = op.asked - missing.min(op.asked);
        let missing = missing + op.skipped;
        match op.what {
            Awaited::Create(body) => {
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
            Awaited::Destroy { key, already } => {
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
