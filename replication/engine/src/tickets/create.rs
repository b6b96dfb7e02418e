//! Creates sessions and proxy-granting tickets. Every peer that must know them does so before anybody uses
//! them (rule 16).

use std::sync::Arc;

use castor_proto::delta::Entry;
use castor_proto::ids::{NodeName, TicketTime};
use castor_proto::limits;
use castor_proto::message::Phase;
use castor_proto::ticket::{
    BodyFacts, IdKeys, IdParts, TicketBody, TicketId, TicketKey, TicketKind, random_part,
};

use crate::stream::awaiting_acks::{AckOp, Awaited};
use crate::{Denied, Engine, NewReusable, Reply};

impl Engine {
    /// Whether this node may create tickets: it is bootstrapped, also again after a pause.
    pub(crate) fn in_service(&self) -> bool {
        matches!(self.phase, Phase::Ready | Phase::Draining)
            && self.bootstrap.is_done()
            && !self.fenced
    }

    /// A new id with tags for these nodes.
    pub(crate) fn fresh_id(&mut self, kind: TicketKind, nodes: &[NodeName]) -> TicketId {
        self.sequence += 1;
        let random = random_part(&mut |bytes| self.random.fill(bytes));
        let nodes: Vec<&NodeName> = nodes.iter().collect();
        let parts = IdParts {
            kind,
            sequence: self.sequence,
            random: &random,
            nodes: &nodes,
        };
        TicketId::build(
            &parts,
            &IdKeys {
                check: &self.keys.check,
                tag: &self.keys.tag,
            },
        )
    }

    /// When a new ticket ends: never later than its root. Denied if an ancestor is not live.
    pub(crate) fn end_of_life(
        &self,
        life: u64,
        ancestors: &[TicketKey],
    ) -> Result<TicketTime, Denied> {
        let ticket_time = self.ticket_time();
        let mut end = ticket_time + life;
        for key in ancestors {
            let parent = self.store.outline(key).ok_or(Denied::SessionEnded)?;
            let ends = parent.body.and_then(|body| BodyFacts::end_of(&body));
            let ends = ends.ok_or(Denied::SessionEnded)?;
            if parent.destroyed.is_some() || ends <= ticket_time {
                return Err(Denied::SessionEnded);
            }
            end = end.min(ends);
        }
        Ok(end)
    }

    /// Creates a ticket and returns its key, unless it is denied.
    pub(crate) fn create(&mut self, command: u64, new: NewReusable) -> Option<TicketKey> {
        match self.build_reusable(new) {
            Err(denied) => {
                self.reply(command, Reply::Created(Err(denied)));
                None
            }
            Ok((body, encoded)) => {
                let key = body.key();
                let mut entry = Entry::bottom(key, body.kind(), body.hard_expiry);
                entry.body = Some(encoded);
                entry.last_used = body.created;
                let seq = self.publish(entry);
                let (required_acks, skipped) = self.peers.required_acks(false);
                let what = Awaited::Create(Arc::new(body));
                self.await_acks(
                    AckOp {
                        command,
                        seq,
                        asked: required_acks.len(),
                        skipped,
                        what,
                    },
                    required_acks,
                );
                Some(key)
            }
        }
    }

    /// The new ticket, and its encoding.
    fn build_reusable(&mut self, new: NewReusable) -> Result<(TicketBody, Arc<[u8]>), Denied> {
        if !self.in_service() {
            return Err(Denied::NotReady);
        }
        let kind = new.payload.kind();
        if self.is_at_ticket_limit(kind) || self.store_bytes() >= self.bytes_max() {
            return Err(Denied::Full);
        }
        self.store.may_write(&new.fields)?;
        let hard_expiry = self.end_of_life(new.life_ms, &new.ancestors)?;
        let me = self.config.me.node.clone();
        let id = new.id.unwrap_or_else(|| self.fresh_id(kind, &[me]));
        let body = TicketBody {
            id,
            created: self.ticket_time(),
            hard_expiry,
            idle_ms: new.idle_ms,
            ancestors: new.ancestors,
            view: Vec::new(),
            key_id: new.key_id.unwrap_or(self.keys.key_id),
            payload: new.payload,
            fields: new.fields,
        };
        let encoded = body.encode();
        if encoded.is_empty() || encoded.len() > limits::TICKET_BODY_MAX {
            return Err(Denied::TooLarge);
        }
        // If the decoder refuses the body here, every peer would refuse it.
        let body = TicketBody::decode(&encoded).map_err(|_| Denied::TooLarge)?;
        Ok((body, encoded.into()))
    }

    /// Whether there are as many tickets of this kind as allowed, or as many tombstones.
    ///
    /// Each kind counts separately. A proxy-granting ticket is kept until its own life is over, and those of
    /// sessions that ended long ago must not keep anybody from logging in.
    fn is_at_ticket_limit(&self, kind: TicketKind) -> bool {
        let gauges = self.store.gauges();
        let most = i64::try_from(self.config.entries_max).unwrap_or(i64::MAX);
        gauges.tickets(kind) >= most || gauges.held(kind) >= most.saturating_mul(2)
    }

    pub(crate) fn store_bytes(&self) -> u64 {
        u64::try_from(self.store.gauges().bytes()).unwrap_or(0)
    }

    /// The size of the store at which new sessions are refused. Every node holds all sessions, so the node with the
    /// least memory sets it.
    pub(crate) fn bytes_max(&self) -> u64 {
        let limits = self.notices.values().map(|notice| notice.bytes_max);
        limits.fold(self.config.bytes_max, u64::min)
    }

    /// Whether service tickets are refused, too. They get a quarter more, so that SSO goes on in a full cluster.
    pub(crate) fn is_over_memory_limit(&self) -> bool {
        let limit = self.bytes_max();
        self.store_bytes() >= limit.saturating_add(limit / 4)
    }
}
