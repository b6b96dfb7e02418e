//! Issues service and proxy tickets: chooses a view, and stores the ticket there before the redirect (rules
//! 2, 3, 15 and 48).

use std::sync::Arc;

use castor_proto::delta::{Entry, ServiceKey, ServiceUse};
use castor_proto::fields::Fields;
use castor_proto::ids::{Member, NodeName};
use castor_proto::limits;
use castor_proto::message::{PeerMessage, VoteRefusal};
use castor_proto::ticket::{TicketBody, TicketKey};
use castor_proto::version::WireVersion;

use crate::config::{MS, Micros};
use crate::consensus::single_use::SingleUseBody;
use crate::consensus::view::{self, ViewCandidate};
use crate::timers::Timer;
use crate::{
    CreateTicketError, Engine, Issued, NewSingleUseTicket, ProtocolViolation, Reply, UpgradeState,
    stats,
};

/// Most tickets are validated within this time, and so never reach the members in reserve.
pub(crate) const RESERVE_DELAY: Micros = 200 * MS;

/// A ticket that is being issued.
pub(crate) struct IssueOp {
    command_id: u64,
    lifetime_ms: u64,
    ticket: SingleUseBody,
    /// Members that have stored the body, including this node.
    holders: Vec<Member>,
    /// The number of members that have refused.
    refused: usize,
    /// Members that are asked only after a delay or a refusal.
    reserve: Vec<Member>,
    attempt: u32,
    /// The current timer. An earlier one is ignored.
    step: u32,
}

/// An issued ticket that some members of its view have not been sent.
pub(crate) struct DeferredStore {
    due_at: Micros,
    key: TicketKey,
    members: Vec<Member>,
}

impl Engine {
    pub(crate) fn issue(&mut self, command_id: u64, request: NewSingleUseTicket) {
        self.issue_with(command_id, request, self.choose_view(), 0);
    }

    /// Chooses a view from the peers that are alive, ready and linked (rule 2).
    fn choose_view(&self) -> Vec<Member> {
        let issuer = ViewCandidate {
            zone: self.config.zone.as_ref(),
            member: &self.config.me,
        };
        let eligible = self.peers.iter().filter(|peer| peer.is_eligible());
        let others = eligible.map(|peer| ViewCandidate {
            zone: peer.zone.as_ref(),
            member: &peer.member,
        });

        view::choose_view(issuer, others, self.config.view_size)
    }

    fn issue_with(
        &mut self,
        command_id: u64,
        request: NewSingleUseTicket,
        view: Vec<Member>,
        attempt: u32,
    ) {
        let lifetime_ms = request.lifetime_ms;
        let ticket = match self.build_single_use(request, view) {
            Ok(ticket) => ticket,
            Err(error) => return self.reply(command_id, Reply::Issued(Err(error))),
        };
        // The visit must be recorded in the session before the redirect, and so before any logout
        // is acknowledged.
        self.publish_visit(&ticket.body);
        self.store_single_use(&ticket);

        // The issuer is first in the view.
        let mut asked = ticket.body.view.get(1..).unwrap_or_default().to_vec();
        if asked.is_empty() {
            return self.finish_issue(command_id, ticket.body);
        }

        // An older node takes a ticket for unknown as soon as a majority of its view lacks it.
        let has_older_peer = self
            .peers
            .iter()
            .any(|peer| peer.is_linked && !peer.speaks(WireVersion::V4));
        let reserve = if has_older_peer {
            Vec::new()
        } else {
            self.split_off_reserve(&mut asked, ticket.body.view.len() / 2)
        };

        let mut holders = Vec::with_capacity(ticket.body.view.len());
        holders.push(self.config.me.clone());
        let op = IssueOp {
            command_id,
            lifetime_ms,
            ticket,
            holders,
            refused: 0,
            reserve,
            attempt,
            step: 0,
        };
        let op_id = self.op_ids.next();
        self.request_stores(op_id, op, &asked);
    }

    fn request_stores(&mut self, op_id: u64, mut op: IssueOp, members: &[Member]) {
        self.send_stores(op_id, &op.ticket.bytes, members);

        let timeout = if op.reserve.is_empty() {
            self.peers
                .timeout_for(&op.ticket.body.view, self.config.store_timeout)
        } else {
            self.hedge_delay(members)
        };
        op.step += 1;
        self.timers
            .set(self.now.mono + timeout, Timer::Issue(op_id, op.step));
        self.issues.insert(op_id, op);
    }

    fn send_stores(&mut self, rpc: u64, body: &Arc<[u8]>, members: &[Member]) {
        for member in members {
            let body = Arc::clone(body);
            self.send(member, PeerMessage::Store { rpc, body });
        }
    }

    /// Sends the tickets that are still unused to the rest of their views. These members then wait
    /// for them in a drain.
    pub(crate) fn send_deferred_stores(&mut self) {
        let now = self.now.mono;
        while let Some(store) = self.deferred_stores.pop_front_if(|it| it.due_at <= now) {
            let state = self.single_use.get(&store.key);
            if state.is_some_and(|state| state.decided.is_none())
                && let Some(body) = self.single_use.bytes(&store.key)
            {
                let rpc = self.op_ids.next();
                self.send_stores(rpc, &body, &store.members);
            }
        }
    }

    fn build_single_use(
        &mut self,
        request: NewSingleUseTicket,
        view: Vec<Member>,
    ) -> Result<SingleUseBody, CreateTicketError> {
        if !self.in_service() {
            return Err(CreateTicketError::NotReady);
        }
        if self.single_use.len() >= self.config.max_single_use || self.is_over_memory_limit() {
            return Err(CreateTicketError::Full);
        }
        let hard_expiry = self.compute_expiry(request.lifetime_ms, &request.ancestors)?;
        let names: Vec<&NodeName> = view.iter().map(|member| &member.node).collect();
        let body = TicketBody {
            id: self.new_ticket_id(request.payload.kind(), &names),
            created: self.ticket_time(),
            hard_expiry,
            idle_ms: 0,
            ancestors: request.ancestors,
            view,
            key_id: self.keys.key_id,
            payload: request.payload,
            fields: Fields::default(),
        };
        SingleUseBody::encode(body).ok_or(CreateTicketError::TooLarge)
    }

    /// Builds the session delta for a new ticket: its last use and the visited service. Returns
    /// `None` if the session is unknown here.
    fn visit_delta(&self, body: &TicketBody) -> Option<Entry> {
        let session = body.ancestors.first()?;
        let root = self.store.outline(session)?;
        let mut entry = Entry::bottom(*session, root.kind, root.hard_expiry);
        entry.last_used = body.created;
        if let Some((registered, url)) = body.payload.service()
            && url.len() <= limits::MAX_SERVICE_URL_BYTES
        {
            let used = ServiceUse {
                stamp: body.created,
                ticket: body.id.as_str().to_owned(),
                url: url.to_owned(),
            };
            // The previous release looks up a service by the plain key only.
            let key = match self.store.upgrade() {
                UpgradeState::Open => ServiceKey::new(registered, url),
                UpgradeState::None | UpgradeState::Finished => used.key(registered),
            };
            entry.services = vec![(key, used)];
        }
        Some(entry)
    }

    /// Publishes the visit to all nodes. A majority of the view records it when it stores
    /// the ticket, so it survives a crash of this node and is urgent only if there are no other
    /// members.
    fn publish_visit(&mut self, body: &TicketBody) {
        let Some(mut entry) = self.visit_delta(body) else {
            return;
        };
        // A service's newest ticket must have the highest timestamp, even if two are issued in one
        // millisecond. The other members cannot derive an adjusted timestamp.
        let mut can_defer = body.view.len() > 1;
        for (service, used) in &mut entry.services {
            let last_visit = self.store.last_visit_to(&entry.key, *service);
            can_defer &= used.stamp > last_visit;
            used.stamp = used.stamp.max(last_visit + 1);
        }
        if can_defer {
            self.publish_use(entry);
        } else {
            self.publish(entry);
        }
    }

    // ---- the member's side --------------------------------------------------------------------

    pub(crate) fn on_store(&mut self, from: &Member, rpc: u64, bytes: &Arc<[u8]>) {
        let refused = match SingleUseBody::decode(bytes, None) {
            None => Some(VoteRefusal::UnknownBody),
            Some(ticket) if self.is_foreign_view(&ticket.body) => {
                self.report_violation(from, ProtocolViolation::View);
                Some(VoteRefusal::NotInView)
            }
            Some(ticket) => self.store_as_member(&ticket).err(),
        };
        self.send(from, PeerMessage::Stored { rpc, refused });
    }

    fn store_as_member(&mut self, ticket: &SingleUseBody) -> Result<(), VoteRefusal> {
        if !ticket.body.view.contains(&self.config.me) {
            return Err(VoteRefusal::NotInView);
        }
        if self.single_use.len() >= self.config.max_single_use {
            return Err(VoteRefusal::Unwilling);
        }
        // Rule 14.
        if self.store.is_any_destroyed(&ticket.body.ancestors) {
            return Err(VoteRefusal::Destroyed);
        }
        if self.store_single_use(ticket) {
            if let Some(visit) = self.visit_delta(&ticket.body) {
                self.apply(&visit);
            }
            Ok(())
        } else {
            Err(VoteRefusal::Expired)
        }
    }

    // ---- the issuer's side --------------------------------------------------------------------

    pub(crate) fn on_stored(&mut self, from: &Member, rpc: u64, refused: Option<VoteRefusal>) {
        let Some(op) = self.issues.get_mut(rpc) else {
            return;
        };
        if !op.ticket.body.view.contains(from) || op.holders.contains(from) {
            return;
        }
        match refused {
            None => op.holders.push(from.clone()),
            Some(_) => op.refused += 1,
        }

        let view_size = op.ticket.body.view.len();
        let has_quorum = op.holders.len() > view_size / 2;
        let quorum_impossible = view_size - op.refused <= view_size / 2;
        let needs_reserve = refused.is_some() && !op.reserve.is_empty();
        if !has_quorum && !quorum_impossible && !needs_reserve {
            return;
        }
        let Some(op) = self.issues.remove(rpc) else {
            return;
        };

        if refused == Some(VoteRefusal::Destroyed) {
            self.reply(
                op.command_id,
                Reply::Issued(Err(CreateTicketError::SessionEnded)),
            );
        } else if has_quorum {
            self.deferred_stores.push_back(DeferredStore {
                due_at: self.now.mono + RESERVE_DELAY,
                key: op.ticket.key,
                members: op.reserve,
            });
            self.finish_issue(op.command_id, op.ticket.body);
        } else if needs_reserve {
            self.hedge_store(rpc, op);
        } else {
            self.reissue(op);
        }
    }

    pub(crate) fn on_issue_timeout(&mut self, op_id: u64, step: u32) {
        let Some(op) = self.issues.remove_if(op_id, |op| op.step == step) else {
            return;
        };
        let view = op.ticket.body.view.iter();
        let silent = view.filter(|it| !op.holders.contains(it) && !op.reserve.contains(it));

        if op.reserve.is_empty() {
            silent.for_each(|member| self.peers.mark_suspect(member));
            self.reissue(op);
        } else {
            silent.for_each(|member| self.peers.mark_late(member));
            self.hedge_store(op_id, op);
        }
    }

    fn hedge_store(&mut self, op_id: u64, mut op: IssueOp) {
        let reserve = std::mem::take(&mut op.reserve);
        self.request_stores(op_id, op, &reserve);
    }

    /// Retries with a new id, whose view is the members that responded, or finally this node alone.
    /// An id is never reused with another view (rule 3).
    fn reissue(&mut self, op: IssueOp) {
        stats::increment(&self.stats.view_degraded);
        let mut view = op.holders;
        if op.attempt > 0 {
            view.truncate(1);
        } else if view.len().is_multiple_of(2) {
            view.pop();
        }
        let request = NewSingleUseTicket {
            ancestors: op.ticket.body.ancestors.clone(),
            lifetime_ms: op.lifetime_ms,
            payload: op.ticket.body.payload.clone(),
        };
        self.issue_with(op.command_id, request, view, op.attempt + 1);
    }

    fn finish_issue(&mut self, command_id: u64, body: Arc<TicketBody>) {
        // A logout may have been acknowledged while the members answered. It ends this ticket before it is
        // used.
        let ended = self.store.is_any_destroyed(&body.ancestors);
        let result = if ended {
            Err(CreateTicketError::SessionEnded)
        } else {
            Ok(Issued { body })
        };
        self.reply(command_id, Reply::Issued(result));
    }
}
