//! No session is refused as idle that another reachable node has served within the limit. And an idle session
//! is not destroyed.

use castor_engine::{Liveness, Reply};

use super::{Invariant, Verdict};
use crate::ledger::{Ledger, Seems, Use, What};
use crate::workload::Answer;
use crate::world::{MS, Node, World};

/// Difference between clocks in a run without wrong clocks, milliseconds.
const CLOCKS_MS: u64 = 500;

/// After this time links are up, and heartbeats have told who is there.
const CONNECTED: u64 = 3_000 * MS;

pub(super) struct Idle;

impl Invariant for Idle {
    fn name(&self) -> &'static str {
        "idle"
    }

    fn answered(&mut self, world: &World, ledger: &Ledger, answer: &Answer) -> Verdict {
        let (What::LookUp(no, seemed), Reply::Found { complete, .. }) =
            (&answer.asked.what, &answer.reply)
        else {
            return Ok(());
        };
        let asked = &answer.asked;
        let (Some(session), Some(node)) = (
            ledger.sessions.get(*no),
            world.nodes[asked.node]
                .as_ref()
                .filter(|n| n.life == asked.life),
        ) else {
            return Ok(());
        };
        let own = node.store.ticket_time(world.mono(asked.node));
        let idle = session.body.idle_ms;
        let refused = match node.store.find(&session.key) {
            // One of the other nodes has it. Now all are asked before it is refused.
            Some(_) if *seemed == Seems::Unknown => false,
            Some(ticket) => ticket.liveness(own) == Liveness::Idle,
            // It is unknown, and some node has not answered, so 503 is right.
            None => {
                let ended =
                    node.store.is_destroyed(&session.key) || session.body.hard_expiry <= own;
                *complete && !ended
            }
        };
        let exempt = idle == 0 || !asked.ready || ledger.end_asked(*no);
        if !refused || exempt {
            return Ok(());
        }
        let limit = (idle.saturating_sub(CLOCKS_MS)) * MS;
        // The others do not know yet of a use that happened while they were asked.
        let recent =
            |at: &&Use| at.answered <= asked.at && world.now.saturating_sub(at.asked) < limit;
        let reachable = |at: &&Use| {
            let there = world.nodes[at.node]
                .as_ref()
                .is_some_and(|n| n.life == at.life);
            let near =
                at.node == asked.node || world.quiet_between(at.node, asked.node) > CONNECTED;
            there && near && world.is_ready(at.node)
        };
        match session.uses.iter().filter(recent).find(reachable) {
            Some(at) => Err(format!(
                "session {no} was refused as idle by node {}, and node {} had served it {} ms before; its limit is {idle} ms",
                asked.node,
                at.node,
                (world.now - at.asked) / MS
            )),
            None => Ok(()),
        }
    }
    /// No idle session is marked as ended.
    fn looks(&mut self, world: &World, ledger: &Ledger) -> Verdict {
        for (no, session) in ledger.sessions.iter().enumerate() {
            if session.end_asked.is_some() {
                continue;
            }
            let ended = |(_, node): &(usize, &Node)| node.store.is_destroyed(&session.key);
            if let Some((i, _)) = world.running().find(ended) {
                return Err(format!(
                    "session {no} has ended on node {i}, and nobody ended it"
                ));
            }
        }
        Ok(())
    }
}
