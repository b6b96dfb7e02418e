//! Draining: takes the node out of service without losing a ticket (rule 21).

use castor_proto::message::Phase;

use crate::config::Micros;
use crate::tickets::issue::RESERVE_DELAY;
use crate::timers::Timer;
use crate::{Engine, EngineEvent, MS, Reply};

/// How often the node checks whether the drain is complete.
const POLL_INTERVAL: Micros = 50 * MS;

#[derive(Default)]
pub(crate) struct DrainState {
    deadline: Option<Micros>,
    /// By then the issuers have sent the tickets for which this node was in reserve (rule 48).
    not_before: Micros,
    drained: bool,
}

impl Engine {
    pub(crate) fn start_drain(&mut self, command_id: u64) {
        self.reply(command_id, Reply::Done);
        if self.drain.deadline.is_some() {
            return;
        }
        self.drain = DrainState {
            deadline: Some(self.now.mono + self.config.drain_timeout),
            not_before: self.now.mono + RESERVE_DELAY + self.config.tick_interval + POLL_INTERVAL,
            drained: false,
        };
        // The draining phase implies a complete store, so only a bootstrapped node may announce it.
        if self.bootstrap.is_done() {
            self.set_phase(Phase::Draining);
        }
        self.drain_step();
    }

    pub(crate) fn resume(&mut self, command_id: u64) {
        if self.drain.deadline.take().is_some() {
            let phase = if self.bootstrap.is_done() {
                Phase::Ready
            } else {
                Phase::Empty
            };
            self.set_phase(phase);
        }
        self.reply(command_id, Reply::Done);
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.drain.deadline.is_some()
    }

    pub(crate) fn drain_step(&mut self) {
        let Some(deadline) = self.drain.deadline else {
            return;
        };
        if self.drain.drained {
            return;
        }
        if self.now.mono >= deadline || self.is_drained() {
            self.drain.drained = true;
            return self.emit(EngineEvent::Drained);
        }
        self.timers.set(self.now.mono + POLL_INTERVAL, Timer::Drain);
    }

    /// Returns whether no open ticket has this incarnation in its view, and every live peer has the
    /// whole stream and any vote report that it needs.
    fn is_drained(&self) -> bool {
        // After a pause no peer seems to be alive until it has answered again.
        if !self.bootstrap.is_done() {
            return false;
        }
        let head = self.stream.head();
        let mut live = self
            .peers
            .iter()
            .filter(|peer| peer.is_reachable() && !peer.suspect)
            .peekable();
        if live.peek().is_none() {
            return true;
        }
        live.all(|peer| peer.outbound.acked >= head)
            && self.now.mono >= self.drain.not_before
            && !self.owes_report()
            && !self
                .single_use
                .has_outstanding(&self.config.me, self.ticket_time())
    }
}
