//! Delays the reply to a login or logout until the required peers have acknowledged it, or a
//! timeout expires (rules 15 and 16).

use std::sync::Arc;

use castor_proto::ids::Member;
use castor_proto::ticket::{TicketBody, TicketKey};

use crate::journal::revocation::DurabilityCondition;
use crate::stream::log::AckWait;
use crate::timers::Timer;
use crate::{Created, Destroyed, Engine, EngineEvent, Reply, stats};

/// A command that waits for acknowledgements.
pub(crate) struct AckOp {
    pub(crate) command_id: u64,
    pub(crate) seq: u64,
    pub(crate) expected: usize,
    /// How many peers were not waited for.
    pub(crate) skipped: usize,
    pub(crate) change: AwaitedChange,
}

pub(crate) enum AwaitedChange {
    Create(Arc<TicketBody>),
    Destroy {
        key: TicketKey,
        already: bool,
        durability: Option<DurabilityCondition>,
    },
}

impl Engine {
    pub(crate) fn await_acks(&mut self, op: AckOp, missing: Vec<Member>) {
        let op_id = self.op_ids.next();
        let seq = op.seq;
        let is_complete = missing.is_empty();
        self.ack_waits.insert(op_id, op);
        if is_complete {
            return self.finish_acks(op_id, 0);
        }
        let wait = AckWait {
            op: op_id,
            missing,
            lost: 0,
        };
        self.stream.add_wait(seq, wait);
        self.timers
            .set(self.now.mono + self.config.ack_timeout, Timer::Acks(op_id));
    }

    /// Stops waiting for a member that will never acknowledge, and counts it as missing. Completes
    /// the commands that waited only for it.
    pub(crate) fn release_waits(&mut self, member: &Member) {
        for (op, lost) in self.stream.acknowledge(member, 0, u64::MAX, true) {
            self.finish_acks(op, lost);
        }
    }

    pub(crate) fn on_ack_timeout(&mut self, op_id: u64) {
        let Some(op) = self.ack_waits.remove(op_id) else {
            return;
        };
        let (missing, lost) = self.stream.cancel_wait(op.seq, op_id);
        for member in &missing {
            if let Some(peer) = self.peers.by_member_mut(member) {
                peer.lagging = true;
            }
            // Peers that acknowledged already have the logout, so only the missing ones need a
            // repair.
            if matches!(op.change, AwaitedChange::Destroy { .. }) {
                self.repair_with(member);
            }
        }
        self.reply_after_acks(op, missing.len() + lost);
    }

    pub(crate) fn finish_acks(&mut self, op_id: u64, lost: usize) {
        if let Some(op) = self.ack_waits.remove(op_id) {
            self.reply_after_acks(op, lost);
        }
    }

    fn reply_after_acks(&mut self, op: AckOp, missing: usize) {
        let acked = op.expected - missing.min(op.expected);
        let missing = missing + op.skipped;
        match op.change {
            AwaitedChange::Create(body) => {
                if missing > 0 {
                    stats::increment(&self.stats.create_partial);
                    self.emit(EngineEvent::PartiallyReplicated {
                        ticket: Some(body.id.clone()),
                        missing,
                    });
                }
                let created = Created {
                    body,
                    acked,
                    missing,
                };
                self.reply(op.command_id, Reply::Created(Ok(created)));
            }
            AwaitedChange::Destroy {
                key,
                already,
                durability,
            } => {
                let services = self.store.services(&key);
                let destroyed = Destroyed {
                    services,
                    acked,
                    missing,
                    already,
                    is_volatile: false,
                };
                match durability {
                    Some(condition) => self.reply_when_durable(op.command_id, destroyed, condition),
                    None => self.reply_destroyed(op.command_id, destroyed),
                }
            }
        }
    }

    pub(crate) fn reply_destroyed(&mut self, command_id: u64, destroyed: Destroyed) {
        if destroyed.missing > 0 {
            stats::increment(&self.stats.logout_partial);
            self.emit(EngineEvent::PartiallyReplicated {
                ticket: None,
                missing: destroyed.missing,
            });
        }
        self.reply(command_id, Reply::Destroyed(destroyed));
    }
}
