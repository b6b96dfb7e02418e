//! The workload for refresh tokens. Clients retry when no response arrives, some have two
//! independent windows, and attackers replay old tokens.

use castor_engine::Command;

use super::{ClientAction, Workload, believed_alive};
use crate::ledger::{ClientOp, OpenRequest, SessionIndex};
use crate::world::{MS, World};

/// The number of the first refresh token.
const FIRST_TOKEN: u64 = 1;

/// How many of the latest grants are in use.
const ACTIVE_GRANTS: usize = 8;

impl Workload {
    /// Creates a grant in the latest session at or before `start`, or logs in if there is none.
    pub(super) fn begin_grant(
        &mut self,
        world: &mut World,
        node: usize,
        start: Option<SessionIndex>,
    ) {
        let is_session = |index: &SessionIndex| self.ledger.sessions[*index].parent.is_none();
        let session = start.and_then(|start| (0..=start).rev().find(is_session));
        match session {
            Some(session) => self.create_pgt(world, node, session),
            None => self.log_in(world, node),
        }
    }

    /// Schedules the first refresh of a new grant.
    pub(super) fn after_grant(&mut self, world: &World, index: SessionIndex) {
        let is_grant = |index: SessionIndex| self.ledger.sessions[index].parent.is_some();
        if self.refreshes && is_grant(index) {
            self.schedule_refresh(world, index, FIRST_TOKEN, 20_000);
        }
    }

    fn schedule_refresh(
        &mut self,
        world: &World,
        grant: SessionIndex,
        presented: u64,
        within_ms: u64,
    ) {
        let node = self.random_node(world);
        let at = self.time_within(world, within_ms);
        self.schedule(
            at,
            ClientAction::Refresh {
                grant,
                node,
                presented,
            },
        );
    }

    /// Presents a token if the node has the grant, as a request handler does.
    pub(super) fn refresh(
        &mut self,
        world: &mut World,
        node: usize,
        grant: SessionIndex,
        presented: u64,
    ) {
        let key = self.ledger.sessions[grant].key;
        let has_grant = |i: usize| {
            let node = world.nodes[i].as_ref();
            node.is_some_and(|node| node.store.find(&key).is_some())
        };
        let record = self.ledger.grants.entry(grant).or_default();
        let is_newest = presented >= record.newest.max(FIRST_TOKEN);
        let times = record.presented.entry(presented).or_default();
        let first = times.first().copied().unwrap_or(world.now);
        let in_grace = world.now < first + world.refresh_grace_ms * MS;
        if has_grant(node) {
            times.push(world.now);
            // A suspended node handles the request only when it resumes, possibly after the grace
            // period.
            if !in_grace || world.is_frozen(node) {
                let session = &mut self.ledger.sessions[grant];
                session.logout_requested.get_or_insert(world.now);
            }
            let command = Command::Refresh { key, presented };
            let alive = believed_alive(world, node);
            self.send(
                world,
                node,
                command,
                ClientOp::Refresh(grant, presented, alive),
            );
        }
        // Until a response arrives, the client retries for the length of the grace period.
        if is_newest && in_grace {
            self.schedule_refresh(world, grant, presented, 1_500);
        }
    }

    /// Records the token that a refresh returned, and schedules its use.
    pub(super) fn record_refresh(
        &mut self,
        world: &World,
        request: &OpenRequest,
        grant: SessionIndex,
        presented: u64,
        next: u64,
    ) {
        let record = self.ledger.grants.entry(grant).or_default();
        record
            .presented
            .entry(presented)
            .or_default()
            .push(world.now);
        let is_new = next > record.newest;
        record.newest = record.newest.max(next);
        if next > presented {
            let replaced = record.replaced.entry((presented, request.process));
            replaced.or_insert(world.now);
        }
        let is_active = grant + ACTIVE_GRANTS * 3 > self.ledger.sessions.len();
        if is_new && is_active {
            let pause_ms = self.random.pick(&[100, 12_000]).unwrap_or(100);
            self.schedule_refresh(world, grant, next, pause_ms);
            if self.random.once_in(3) {
                // Another window still has the old one.
                self.schedule_refresh(world, grant, presented, world.refresh_grace_ms);
            }
            if self.random.once_in(12) {
                let old = self.random.between(FIRST_TOKEN, presented);
                self.schedule_refresh(world, grant, old, 60_000);
            }
        }
    }
}
