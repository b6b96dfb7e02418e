//! A node never claims to speak for the whole cluster while another node disagrees (rule 38). A session that "no node
//! has" is on no node, and a logout that "missed no node" has left it live on none.

use castor_engine::Reply;

use super::{Invariant, Verdict};
use crate::ledger::{Ledger, SessionNo, What};
use crate::workload::Answer;
use crate::world::World;

pub(super) struct Unknown;

impl Invariant for Unknown {
    fn name(&self) -> &'static str {
        "unknown"
    }

    fn answered(&mut self, world: &World, ledger: &Ledger, answer: &Answer) -> Verdict {
        let (no, claim) = match (&answer.asked.what, &answer.reply) {
            (
                What::LookUp(no, _),
                Reply::Found {
                    known: false,
                    complete: true,
                    absent: 0,
                },
            ) => (*no, "no node has it"),
            (What::End(no, _), Reply::Destroyed(done)) if done.missing == 0 => {
                (*no, "its logout missed no node")
            }
            _ => return Ok(()),
        };
        match live_on(world, ledger, no).filter(|_| answer.asked.ready) {
            Some(holder) => Err(format!(
                "session {no} is live on node {holder}, and node {} says that {claim}",
                answer.asked.node
            )),
            None => Ok(()),
        }
    }
}

/// A node on which the session has been live since it began.
fn live_on(world: &World, ledger: &Ledger, no: SessionNo) -> Option<usize> {
    let session = ledger.sessions.get(no).filter(|session| session.lasts)?;
    let mut holders = world.running().filter(|(_, node)| {
        session.holders.contains(&node.life)
            && node.store.has_body(&session.key)
            && !node.store.is_destroyed(&session.key)
    });
    holders.next().map(|(i, _)| i)
}
