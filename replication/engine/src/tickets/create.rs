//! Creates sessions and proxy-granting tickets, and replicates them to the required peers before
//! they are used (rule 16).

use std::sync::Arc;

use castor_proto::delta::Entry;
use castor_proto::ids::NodeName;
use castor_proto::limits;
use castor_proto::message::Phase;
use castor_proto::ticket::{
    BodySummary, IdKeys, IdParts, TicketBody, TicketId, TicketKey, TicketKind, random_part,
};
use castor_proto::time::TicketTime;

use crate::stream::awaiting_acks::{AckOp, AwaitedChange};
use crate::{CreateTicketError, Engine, NewReusableTicket, Reply};

impl Engine {
    /// Returns whether this node may create tickets: it is bootstrapped, has caught up after any
    /// pause, and is not fenced.
    pub(crate) fn in_service(&self) -> bool {
        matches!(self.phase, Phase::Ready | Phase::Draining)
            && self.bootstrap.is_done()
            && !self.fenced
    }

    /// Generates a ticket id with tags for these nodes.
    pub(crate) fn new_ticket_id(&mut self, kind: TicketKind, nodes: &[&NodeName]) -> TicketId {
        self.sequence += 1;
        let sequence = match kind {
            TicketKind::St | TicketKind::Pt => {
                self.routing_hint.to_sequence(self.sequence, nodes.len())
            }
            _ => self.sequence,
        };

        let random = random_part(&mut |bytes| self.random.fill(bytes));
        let parts = IdParts {
            kind,
            sequence,
            random: &random,
            nodes,
        };
        TicketId::build(
            &parts,
            &IdKeys {
                check: &self.keys.check,
                tag: &self.keys.tag,
            },
        )
    }

    /// Returns the expiry of a new ticket, which is no later than its ancestors'. Fails if an
    /// ancestor is not live.
    pub(crate) fn compute_expiry(
        &self,
        lifetime_ms: u64,
        ancestors: &[TicketKey],
    ) -> Result<TicketTime, CreateTicketError> {
        let ticket_time = self.ticket_time();
        let mut expiry = ticket_time + lifetime_ms;
        for key in ancestors {
            let parent = self
                .store
                .outline(key)
                .ok_or(CreateTicketError::SessionEnded)?;
            let parent_expiry = parent
                .body
                .and_then(|body| BodySummary::peek_hard_expiry(&body));
            let parent_expiry = parent_expiry.ok_or(CreateTicketError::SessionEnded)?;
            if parent.destroyed.is_some() || parent_expiry <= ticket_time {
                return Err(CreateTicketError::SessionEnded);
            }
            expiry = expiry.min(parent_expiry);
        }
        Ok(expiry)
    }

    /// Creates a ticket and returns its key, unless it is denied.
    pub(crate) fn create(
        &mut self,
        command_id: u64,
        request: NewReusableTicket,
    ) -> Option<TicketKey> {
        match self.build_reusable(request) {
            Err(error) => {
                self.reply(command_id, Reply::Created(Err(error)));
                None
            }
            Ok((body, encoded)) => {
                let key = body.key();
                let mut entry = Entry::bottom(key, body.kind(), body.hard_expiry);
                entry.body = Some(encoded);
                entry.last_used = body.created;
                let seq = self.publish(entry);
                let (required_acks, skipped) = self.peers.required_acks(false);
                let change = AwaitedChange::Create(Arc::new(body));
                self.await_acks(
                    AckOp {
                        command_id,
                        seq,
                        expected: required_acks.len(),
                        skipped,
                        change,
                    },
                    required_acks,
                );
                Some(key)
            }
        }
    }

    /// Builds the ticket's body, and returns it with its encoding.
    fn build_reusable(
        &mut self,
        request: NewReusableTicket,
    ) -> Result<(TicketBody, Arc<[u8]>), CreateTicketError> {
        if !self.in_service() {
            return Err(CreateTicketError::NotReady);
        }
        let kind = request.payload.kind();
        if self.is_at_ticket_limit(kind) || self.store_bytes() >= self.cluster_max_bytes() {
            return Err(CreateTicketError::Full);
        }
        self.store.check_writable(&request.fields)?;
        let hard_expiry = self.compute_expiry(request.lifetime_ms, &request.ancestors)?;
        let me = self.config.me.node.clone();
        let id = request
            .id
            .unwrap_or_else(|| self.new_ticket_id(kind, &[&me]));
        let body = TicketBody {
            id,
            created: self.ticket_time(),
            hard_expiry,
            idle_ms: request.idle_ms,
            ancestors: request.ancestors,
            view: Vec::new(),
            key_id: request.key_id.unwrap_or(self.keys.key_id),
            payload: request.payload,
            fields: request.fields,
        };
        let encoded = body.encode();
        if encoded.is_empty() || encoded.len() > limits::MAX_TICKET_BODY_BYTES {
            return Err(CreateTicketError::TooLarge);
        }
        // If the decoder refuses the body here, every peer would refuse it.
        let body = TicketBody::decode(&encoded).map_err(|_| CreateTicketError::TooLarge)?;
        Ok((body, encoded.into()))
    }

    /// Returns whether this kind has reached the limit on live tickets, or twice that including
    /// tombstones.
    ///
    /// Each kind has its own limit. A proxy-granting ticket is kept until its own expiry, and those
    /// of long-ended sessions must not block logins.
    fn is_at_ticket_limit(&self, kind: TicketKind) -> bool {
        let gauges = self.store.gauges();
        let limit = i64::try_from(self.config.max_entries).unwrap_or(i64::MAX);
        gauges.tickets(kind) >= limit || gauges.entries(kind) >= limit.saturating_mul(2)
    }

    pub(crate) fn store_bytes(&self) -> u64 {
        u64::try_from(self.store.gauges().bytes()).unwrap_or(0)
    }

    /// Returns whether a starting node must stop filling its store.
    pub(crate) fn exceeds_own_memory(&self) -> bool {
        self.store_bytes() / 5 * 4 > self.config.max_bytes
    }

    /// Returns whether a tenth of each limit is still free for new logins.
    pub(crate) fn has_room_to_restore(&self, kind: TicketKind) -> bool {
        let tickets = usize::try_from(self.store.gauges().tickets(kind)).unwrap_or(0);
        tickets < self.config.max_entries / 10 * 9
            && self.store_bytes() < self.cluster_max_bytes() / 10 * 9
    }

    /// The size of the store at which new sessions are refused. Every node holds all sessions, so the node with the
    /// least memory sets it.
    pub(crate) fn cluster_max_bytes(&self) -> u64 {
        let limits = self.notices.values().map(|notice| notice.max_bytes);
        limits.fold(self.config.max_bytes, u64::min)
    }

    /// Returns whether even service tickets are refused. Their limit is a quarter higher, so that
    /// SSO keeps working in a full cluster.
    pub(crate) fn is_over_memory_limit(&self) -> bool {
        let limit = self.cluster_max_bytes();
        self.store_bytes() >= limit.saturating_add(limit / 4)
    }
}
