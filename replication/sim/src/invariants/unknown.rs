//! A result that is reported as complete holds for every node (rule 38). A session reported as
//! unknown everywhere is on no node, and a logout that missed no node has left the session live on
//! none.

use castor_engine::Reply;

use super::{Invariant, InvariantResult};
use crate::ledger::{ClientOp, Ledger, SessionIndex};
use crate::workload::ClientResponse;
use crate::world::World;

pub(super) struct Unknown;

impl Invariant for Unknown {
    fn name(&self) -> &'static str {
        "unknown"
    }

    fn on_response(
        &mut self,
        world: &World,
        ledger: &Ledger,
        response: &ClientResponse,
    ) -> InvariantResult {
        let (index, statement) = match (&response.request.op, &response.reply) {
            (
                ClientOp::LookUp(index, _),
                Reply::Found {
                    known: false,
                    complete: true,
                    absent: 0,
                },
            ) => (*index, "no node has it"),
            (ClientOp::Logout(index, _), Reply::Destroyed(destroyed)) if destroyed.missing == 0 => {
                (*index, "its logout missed no node")
            }
            _ => return Ok(()),
        };
        match find_live_holder(world, ledger, index).filter(|_| response.request.ready) {
            Some(holder) => Err(format!(
                "session {index} is live on node {holder}, and node {} says that {statement}",
                response.request.node
            )),
            None => Ok(()),
        }
    }
}

/// A node on which the session has been live since it began.
fn find_live_holder(world: &World, ledger: &Ledger, index: SessionIndex) -> Option<usize> {
    let session = ledger
        .sessions
        .get(index)
        .filter(|session| session.long_lived)?;
    let mut holders = world.running().filter(|(_, node)| {
        session.holders.contains(&node.process)
            && node.store.has_body(&session.key)
            && !node.store.is_destroyed(&session.key)
    });
    holders.next().map(|(i, _)| i)
}
