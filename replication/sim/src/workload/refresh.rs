//! Applications that refresh their tokens. They ask again when no answer comes, some have two windows that do not know of each
//! other, and somebody has copied an old token.

use castor_engine::Command;

use super::{Step, Workload, believed_alive};
use crate::ledger::{OpenRequest, SessionNo, What};
use crate::world::{MS, World};

/// The number of the first refresh token.
const FIRST: u64 = 1;

/// How many of the latest grants are in use.
const GRANTS: usize = 8;

impl Workload {
    /// An application gets a grant in a session that is not itself a grant.
    pub(super) fn begin_grant(&mut self, world: &mut World, node: usize, near: Option<SessionNo>) {
        let is_session = |no: &SessionNo| self.ledger.sessions[*no].parent.is_none();
        let session = near.and_then(|near| (0..=near).rev().find(is_session));
        match session {
            Some(session) => self.proxy_grant(world, node, session),
            None => self.sign_in(world, node),
        }
    }

    /// The application that got a grant will use it.
    pub(super) fn after_grant(&mut self, world: &World, no: SessionNo) {
        let is_grant = |no: SessionNo| self.ledger.sessions[no].parent.is_some();
        if self.refreshes && is_grant(no) {
            self.refresh_later(world, no, FIRST, 20_000);
        }
    }

    fn refresh_later(&mut self, world: &World, grant: SessionNo, shown: u64, within_ms: u64) {
        let node = self.any(world);
        let at = self.soon(world, within_ms);
        self.later(at, Step::Refresh { grant, node, shown });
    }

    /// Shows a token, as a request handler does that has found the grant.
    pub(super) fn refresh(&mut self, world: &mut World, node: usize, grant: SessionNo, shown: u64) {
        let key = self.ledger.sessions[grant].key;
        let has_it = |i: usize| {
            let node = world.nodes[i].as_ref();
            node.is_some_and(|node| node.store.find(&key).is_some())
        };
        let known = self.ledger.grants.entry(grant).or_default();
        let is_newest = shown >= known.newest.max(FIRST);
        let shown_at = known.shown.entry(shown).or_default();
        let first = shown_at.first().copied().unwrap_or(world.now);
        let is_soon = world.now < first + world.repeated_ms * MS;
        if has_it(node) {
            shown_at.push(world.now);
            // A stopped node answers when it continues.
            if !is_soon || world.is_frozen(node) {
                let session = &mut self.ledger.sessions[grant];
                session.end_asked.get_or_insert(world.now);
            }
            let command = Command::Refresh { key, shown };
            let alive = believed_alive(world, node);
            self.ask(world, node, command, What::Refresh(grant, shown, alive));
        }
        // Without an answer the application shows it again, as long as it may.
        if is_newest && is_soon {
            self.refresh_later(world, grant, shown, 1_500);
        }
    }

    /// The application has a new token, or the same.
    pub(super) fn refreshed(
        &mut self,
        world: &World,
        asked: &OpenRequest,
        (grant, shown): (SessionNo, u64),
        next: u64,
    ) {
        let known = self.ledger.grants.entry(grant).or_default();
        known.shown.entry(shown).or_default().push(world.now);
        let is_news = next > known.newest;
        known.newest = known.newest.max(next);
        if next > shown {
            let replaced = known.replaced.entry((shown, asked.life));
            replaced.or_insert(world.now);
        }
        let is_used = grant + GRANTS * 3 > self.ledger.sessions.len();
        if is_news && is_used {
            let pause_ms = self.random.pick(&[100, 12_000]).unwrap_or(100);
            self.refresh_later(world, grant, next, pause_ms);
            if self.random.once_in(3) {
                // Another window still has the old one.
                self.refresh_later(world, grant, shown, world.repeated_ms);
            }
            if self.random.once_in(12) {
                let old = self.random.between(FIRST, shown);
                self.refresh_later(world, grant, old, 60_000);
            }
        }
    }
}
