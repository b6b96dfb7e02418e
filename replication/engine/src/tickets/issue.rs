//! Issues service and proxy tickets: chooses a view, and stores the ticket there before the redirect (rules
//! 2, 3 and 15).

use std::sync::Arc;

use castor_proto::delta::{Entry, ServiceKey, ServiceUse};
use castor_proto::fields::Fields;
use castor_proto::ids::{Member, NodeName};
use castor_proto::limits;
use castor_proto::message::{PeerMessage, Refusal};
use castor_proto::ticket::TicketBody;

use crate::consensus::single_use::SingleUseBody;
use crate::consensus::view::{self, Candidate};
use crate::timers::Timer;
use crate::{Denied, Engine, Issued, NewSingleUse, Reply, Upgrade, Violation, stats};

/// A ticket that is being issued.
pub(crate) struct IssueOp {
    command: u64,
    new: NewSingleUse,
    held: SingleUseBody,
    /// Members that have stored the body, including this node.
    holders: Vec<Member>,
    /// How many members have refused, or cannot answer.
    refused: usize,
    attempt: u32,
}

impl Engine {
    pub(crate) fn issue(&mut self, command: u64, new: NewSingleUse) {
        let view = self.choose_view();
        self.issue_with(command, new, view, 0);
    }

    /// Rule 2, among the peers that are alive, ready and linked.
    fn choose_view(&mut self) -> Vec<Member> {
        let fit = self.peers.iter().filter(|peer| peer.is_eligible());
        let others = fit.map(|peer| Candidate {
            member: peer.member.clone(),
            is_near: peer.zone == self.config.zone,
        });
        let (me, most) = (self.config.me.clone(), self.config.view_size);
        view::choose(me, others.collect(), most, &mut self.random)
    }

    fn issue_with(&mut self, command: u64, new: NewSingleUse, view: Vec<Member>, attempt: u32) {
        let held = match self.build_single_use(&new, view) {
            Ok(held) => held,
            Err(denied) => return self.reply(command, Reply::Issued(Err(denied))),
        };
        // The session must have the service before the redirect, and so before any logout is
        // acknowledged.
        self.publish_visit(&held.body);
        self.hold(&held);
        let me = self.config.me.clone();
        let number = self.numbers.next();
        let others: Vec<Member> = held
            .body
            .view
            .iter()
            .filter(|m| **m != me)
            .cloned()
            .collect();
        for member in &others {
            self.send(
                member,
                PeerMessage::Store {
                    rpc: number,
                    body: Arc::clone(&held.bytes),
                },
            );
        }
        let op = IssueOp {
            command,
            new,
            held,
            holders: vec![me],
            refused: 0,
            attempt,
        };
        if others.is_empty() {
            return self.finish_issue(op);
        }
        let bound = self.peers.timeout_for(&others, self.config.store_timeout);
        self.issues.put(number, op);
        self.timers
            .set(self.now.mono + bound, Timer::Issue(number, attempt));
    }

    fn build_single_use(
        &mut self,
        new: &NewSingleUse,
        view: Vec<Member>,
    ) -> Result<SingleUseBody, Denied> {
        if !self.in_service() {
            return Err(Denied::NotReady);
        }
        if self.single_use.len() >= self.config.single_use_max || self.is_over_memory_limit() {
            return Err(Denied::Full);
        }
        let hard_expiry = self.end_of_life(new.life_ms, &new.ancestors)?;
        let names: Vec<NodeName> = view.iter().map(|member| member.node.clone()).collect();
        let body = TicketBody {
            id: self.fresh_id(new.payload.kind(), &names),
            created: self.ticket_time(),
            hard_expiry,
            idle_ms: 0,
            ancestors: new.ancestors.clone(),
            view,
            key_id: self.keys.key_id,
            payload: new.payload.clone(),
            fields: Fields::default(),
        };
        SingleUseBody::encode(body).ok_or(Denied::TooLarge)
    }

    /// The change of the session that a ticket causes: its last use, and the visited service. `None` if
    /// this node does not know the session.
    fn visit(&self, body: &TicketBody) -> Option<Entry> {
        let session = body.ancestors.first()?;
        let root = self.store.outline(session)?;
        let mut entry = Entry::bottom(*session, root.kind, root.hard_expiry);
        entry.last_used = body.created;
        if let Some((registered, url)) = body.payload.application()
            && url.len() <= limits::SERVICE_URL_MAX
        {
            let used = ServiceUse {
                stamp: body.created,
                ticket: body.id.as_str().to_owned(),
                url: url.to_owned(),
            };
            // The release before looks a service up by the plain key alone.
            let key = match self.store.upgrade() {
                Upgrade::Open => ServiceKey::new(registered, url),
                Upgrade::None | Upgrade::Finished => used.key(registered),
            };
            entry.services = vec![(key, used)];
        }
        Some(entry)
    }

    /// Publishes this change to every node. Members that store the ticket learn of it at once, so it need not
    /// hurry unless there are none: the visit survives the end of this node.
    fn publish_visit(&mut self, body: &TicketBody) {
        let Some(mut entry) = self.visit(body) else {
            return;
        };
        // A service's newest ticket is the one with the latest stamp, even if two were issued within a
        // millisecond. A member that stores the ticket cannot know about that.
        let mut is_known = body.view.len() > 1;
        for (application, used) in &mut entry.services {
            let before = self.store.visited(&entry.key, *application);
            is_known &= used.stamp > before;
            used.stamp = used.stamp.max(before + 1);
        }
        if is_known {
            self.publish_use(entry);
        } else {
            self.publish(entry);
        }
    }

    // ---- the member's side --------------------------------------------------------------------

    pub(crate) fn on_store(&mut self, from: &Member, rpc: u64, bytes: &Arc<[u8]>) {
        let refused = match SingleUseBody::decode(bytes, None) {
            None => Some(Refusal::UnknownBody),
            Some(held) if self.is_foreign(&held.body) => {
                self.report_violation(from, Violation::View);
                Some(Refusal::NotInView)
            }
            Some(held) => self.store_for(&held).err(),
        };
        self.send(from, PeerMessage::Stored { rpc, refused });
    }

    fn store_for(&mut self, held: &SingleUseBody) -> Result<(), Refusal> {
        if !held.body.view.contains(&self.config.me) {
            return Err(Refusal::NotInView);
        }
        if self.single_use.len() >= self.config.single_use_max {
            return Err(Refusal::Unwilling);
        }
        // Rule 14.
        if self.store.ended_by_ancestor(&held.body.ancestors) {
            return Err(Refusal::Destroyed);
        }
        if self.hold(held) {
            if let Some(visit) = self.visit(&held.body) {
                self.apply(&visit);
            }
            Ok(())
        } else {
            Err(Refusal::Expired)
        }
    }

    // ---- the issuer's side --------------------------------------------------------------------

    pub(crate) fn on_stored(&mut self, from: &Member, rpc: u64, refused: Option<Refusal>) {
        let Some(op) = self.issues.get_mut(rpc) else {
            return;
        };
        if !op.held.body.view.contains(from) || op.holders.contains(from) {
            return;
        }
        match refused {
            None => op.holders.push(from.clone()),
            Some(_) => op.refused += 1,
        }
        let members = op.held.body.view.len();
        let enough = op.holders.len() > members / 2;
        let hopeless = members - op.refused <= members / 2;
        if !enough && !hopeless {
            return;
        }
        let Some(op) = self.issues.remove(rpc) else {
            return;
        };
        if refused == Some(Refusal::Destroyed) {
            self.reply(op.command, Reply::Issued(Err(Denied::SessionEnded)));
        } else if enough {
            self.finish_issue(op);
        } else {
            self.issue_again(op);
        }
    }

    pub(crate) fn on_issue_timeout(&mut self, number: u64, attempt: u32) {
        let Some(op) = self.issues.remove_if(number, |op| op.attempt == attempt) else {
            return;
        };
        let silent: Vec<Member> = op
            .held
            .body
            .view
            .iter()
            .filter(|m| !op.holders.contains(m))
            .cloned()
            .collect();
        for member in &silent {
            self.peers.suspect(member);
        }
        self.issue_again(op);
    }

    /// Rule 3: issues a new id, with the members that answered as its view, or in the end with this node
    /// alone. The same id is never used with another view.
    fn issue_again(&mut self, op: IssueOp) {
        stats::count(&self.stats.view_degraded);
        let mut view = op.holders;
        if op.attempt > 0 {
            view.truncate(1);
        } else if view.len().is_multiple_of(2) {
            view.pop();
        }
        self.issue_with(op.command, op.new, view, op.attempt + 1);
    }

    fn finish_issue(&mut self, op: IssueOp) {
        // A logout may have been acknowledged while the members answered. It ends this ticket before it is
        // used.
        let ended = self.store.ended_by_ancestor(&op.held.body.ancestors);
        let answer = if ended {
            Err(Denied::SessionEnded)
        } else {
            Ok(Issued { body: op.held.body })
        };
        self.reply(op.command, Reply::Issued(answer));
    }
}
