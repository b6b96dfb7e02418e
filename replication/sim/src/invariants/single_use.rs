//! At most one claim of a ticket succeeds. A retry of that request gets the same response for five
//! seconds.

use castor_engine::{ClaimOutcome, EngineEvent, Reply};
use castor_proto::ticket::TicketKey;

use super::{Invariant, InvariantResult};
use crate::ledger::{ClientOp, Ledger};
use crate::workload::ClientResponse;
use crate::world::{MS, World};

/// Slightly less than the engine's five seconds, because clocks drift and are read in whole
/// milliseconds.
pub(super) const REPLAY_WINDOW: u64 = 4_900 * MS;

pub(super) struct SingleUse;

impl Invariant for SingleUse {
    fn name(&self) -> &'static str {
        "single_use"
    }

    fn on_response(
        &mut self,
        world: &World,
        ledger: &Ledger,
        response: &ClientResponse,
    ) -> InvariantResult {
        let (ClientOp::Claim(index, claim), Reply::Claimed(outcome)) =
            (&response.request.op, &response.reply)
        else {
            return Ok(());
        };
        let Some(ticket) = ledger.tickets.get(*index) else {
            return Ok(());
        };
        if ticket.accepted.len() > 1 {
            let claims = &ticket.accepted;
            return Err(format!(
                "ticket {index} is valid for several claims: {claims:?}"
            ));
        }
        // This claim was accepted before, and cannot have been decided before it was first made.
        let first_sent = ticket.first_sent.get(claim).copied().unwrap_or(0);
        let in_window = world.now.saturating_sub(first_sent) < REPLAY_WINDOW;
        let accepted = ticket.accepted.contains_key(claim);
        if accepted && in_window && matches!(outcome, ClaimOutcome::Lost) {
            return Err(format!(
                "claim {claim} of ticket {index} succeeded, but its retry was refused"
            ));
        }
        if let ClaimOutcome::Won(body) | ClaimOutcome::Replayed(body) = outcome
            && **body != *ticket.body
        {
            return Err(format!("ticket {index} was answered with another body"));
        }
        Ok(())
    }

    fn on_event(
        &mut self,
        _: &World,
        _: &Ledger,
        node: usize,
        event: &EngineEvent,
    ) -> InvariantResult {
        match event {
            EngineEvent::DecidedConflict(TicketKey(key)) => Err(format!(
                "node {node} saw two decided claims of one ticket ({:02x}{:02x})",
                key[0], key[1]
            )),
            _ => Ok(()),
        }
    }
}
