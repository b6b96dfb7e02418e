//! The requests that follow a response. A new ticket is claimed once, concurrently or repeatedly. A
//! session is used just before and after its idle timeout. After a logout, everything that must
//! fail is tried.

use super::{ClientAction, Workload};
use crate::world::{MS, World};

impl Workload {
    /// Schedules the claims on a new ticket.
    pub(super) fn after_issue(&mut self, world: &World, ticket: usize) {
        let session = self.ledger.tickets.get(ticket).map_or(0, |t| t.session);
        let first = world.now + self.random.between(100, 30_000);
        if self.contention && !self.random.once_in(4) {
            return self.schedule_contention(world, ticket, first);
        }
        match self.random.below(100) {
            // One use.
            0..45 => {
                let node = self.random_node(world);
                self.claim_at(first, ticket, node, 1);
            }
            // Several requests with different claims.
            45..70 => {
                let spread = self.random.pick(&[1, 300, 3_000, 40_000]).unwrap_or(1);
                for claim in 1..=self.random.between(2, 4) as u8 {
                    let node = self.random_node(world);
                    let at = first + self.random.below(spread);
                    self.claim_at(at, ticket, node, claim);
                }
            }
            // A proxy sends one request to several nodes, and another claim competes with it.
            70..85 => {
                for _ in 0..self.random.between(2, 3) {
                    let node = self.random_node(world);
                    let at = first + self.random.below(2_500 * MS);
                    self.claim_at(at, ticket, node, 1);
                }
                let (node, at) = (
                    self.random_node(world),
                    first + self.random.below(3_000 * MS),
                );
                self.claim_at(at, ticket, node, 2);
            }
            // One node gets two requests for it at once.
            85..92 => {
                let node = self.random_node(world);
                let claim = self.random.pick(&[1, 2]).unwrap_or(1);
                self.claim_at(first, ticket, node, 1);
                let second = first + self.random.below(2_000);
                self.claim_at(second, ticket, node, claim);
            }
            // Claims before and after its expiry.
            _ => {
                for claim in 1..4 {
                    let node = self.random_node(world);
                    let at = world.now + self.random.between(200, 13_000) * MS;
                    self.claim_at(at, ticket, node, claim);
                }
            }
        }
        self.probe_idle_timeout(world, session);
    }

    /// Sends one of two claims to every node, twice, so that ballots keep preempting each other.
    fn schedule_dueling_claims(&mut self, world: &World, ticket: usize, first: u64) {
        let spread = self.random.pick(&[1, 40, 400]).unwrap_or(40) * MS;
        for node in 0..world.size() {
            let claim = 1 + self.random.below(2) as u8;
            let at = first + self.random.below(spread);
            self.claim_at(at, ticket, node, claim);
            let retry_at = at + self.random.below(2_000 * MS);
            self.claim_at(retry_at, ticket, node, claim);
        }
    }

    /// Schedules one claim, and shortly afterwards a competing one that a reverse proxy sends to
    /// several nodes at once.
    fn schedule_contention(&mut self, world: &World, ticket: usize, first: u64) {
        if self.random.once_in(2) {
            return self.schedule_dueling_claims(world, ticket, first);
        }
        let node = self.random_node(world);
        self.claim_at(first, ticket, node, 1);
        let second = first + self.random.below(80 * MS);
        for _ in 0..self.random.between(2, 3) {
            let (node, delay) = (self.random_node(world), self.random.below(10 * MS));
            self.claim_at(second + delay, ticket, node, 2);
        }
        let (node, third) = (
            self.random_node(world),
            second + self.random.below(200 * MS),
        );
        self.claim_at(third, ticket, node, 3);
    }

    fn claim_at(&mut self, at: u64, ticket: usize, node: usize, claim: u8) {
        let action = ClientAction::Claim {
            ticket,
            node,
            claim,
        };
        self.schedule(at, action);
    }

    /// A session with a short idle limit is used shortly before the limit, and on another node shortly after.
    pub(super) fn probe_idle_timeout(&mut self, world: &World, session: usize) {
        let idle_ms = self
            .ledger
            .sessions
            .get(session)
            .map_or(0, |s| s.body.idle_ms);
        // Each use must cause less than one further use on average, or they would never end.
        if !(1..60_000).contains(&idle_ms) || self.random.below(10) >= 4 {
            return;
        }
        let limit = world.now + idle_ms * MS;
        if self.random.once_in(2) {
            // Two nodes are asked at the limit, and one may not know of the use on the other.
            let (first, second) = (self.random_node(world), self.random_node(world));
            let at = (limit + self.random.below(300 * MS)).saturating_sub(150 * MS);
            let max_gap = self.random.pick(&[6, 60]).unwrap_or(6) * MS;
            let soon = at + self.random.between(100, max_gap);
            let use_at = |node| ClientAction::Use { session, node };
            self.schedule(at, use_at(first));
            return self.schedule(soon, use_at(second));
        }
        let before = limit.saturating_sub(self.random.between(5, 700) * MS);
        let after = limit + self.random.between(1, 700) * MS;
        for at in [before, after] {
            let node = self.random_node(world);
            self.schedule(at, ClientAction::Use { session, node });
        }
    }

    /// Tries a session and its tickets after its logout. All of these requests must fail.
    pub(super) fn after_logout(&mut self, world: &World, session: usize) {
        let is_descendant = |ticket: &crate::ledger::TicketRecord| {
            let owner = self.ledger.sessions.get(ticket.session);
            ticket.session == session || owner.is_some_and(|owner| owner.parent == Some(session))
        };
        let recent = self.ledger.tickets.iter().enumerate().rev().take(40);
        let tickets: Vec<usize> = recent
            .filter(|(_, ticket)| is_descendant(ticket) && ticket.accepted.is_empty())
            .map(|(index, _)| index)
            .take(3)
            .collect();
        for node in 0..world.size() {
            let soon = world.now + 1 + self.random.below(3_000);
            for ticket in &tickets {
                let claim = 10 + self.random.below(3) as u8;
                self.claim_at(soon, *ticket, node, claim);
            }
            self.schedule(soon, ClientAction::Use { session, node });
            let later = world.now + self.random.between(10, 20_000) * MS;
            self.schedule(later, ClientAction::Use { session, node });
        }
        if self.random.once_in(4) {
            // The user logs out again, at a random node.
            let node = self.random_node(world);
            let at = world.now + self.random.below(2_000 * MS);
            self.schedule(at, ClientAction::Logout { session, node });
        }
    }

    /// Schedules uses and a logout of one session at the same time on random nodes.
    pub(super) fn race_use_and_logout(&mut self, world: &World, session: usize) {
        for _ in 0..self.random.between(1, 3) {
            let (node, at) = (
                self.random_node(world),
                world.now + self.random.below(3_000),
            );
            self.schedule(at, ClientAction::Use { session, node });
        }
        let (node, at) = (
            self.random_node(world),
            world.now + self.random.below(3_000),
        );
        self.schedule(at, ClientAction::Logout { session, node });
    }
}
