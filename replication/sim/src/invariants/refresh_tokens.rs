//! Presenting a refresh token again within the grace period never destroys the grant. Presenting it
//! long after its rotation always does.

use castor_engine::{Reply, TokenRotation};

use super::{Invariant, InvariantResult};
use crate::ledger::{ClientOp, Ledger};
use crate::workload::ClientResponse;
use crate::world::{MS, World};

/// Clocks differ by this much at most, unless they are found to be wrong.
const TOLERANCE: u64 = 2_000 * MS;

pub(super) struct RefreshTokens;

impl Invariant for RefreshTokens {
    fn name(&self) -> &'static str {
        "refresh_tokens"
    }

    fn on_response(
        &mut self,
        world: &World,
        ledger: &Ledger,
        response: &ClientResponse,
    ) -> InvariantResult {
        let ClientOp::Refresh(grant, presented, _) = &response.request.op else {
            return Ok(());
        };
        let Some(record) = ledger.grants.get(grant) else {
            return Ok(());
        };
        let times_of = |token| record.presented.get(&token).into_iter().flatten().copied();
        let first = times_of(*presented).next().unwrap_or(0);
        let grace = world.refresh_grace_ms * MS;
        match &response.reply {
            Reply::Destroyed(_) if world.now < first + grace => Err(format!(
                "grant {grant} was ended by token {presented}, which was still within its grace period"
            )),
            Reply::Refreshed(TokenRotation::Next(next)) if next < presented => Err(format!(
                "grant {grant} went back from token {presented} to {next}"
            )),
            Reply::Refreshed(TokenRotation::Next(next)) => {
                let replaced = record.replaced.get(&(*presented, response.request.process));
                let had_rotated = replaced.is_some_and(|at| *at < response.request.sent_at);
                // A node that has not received the rotation rotates the token itself, or finds out
                // when the successor is presented. The grace period then starts from that time.
                let is_before_request = |at: &u64| *at < response.request.sent_at;
                let last = times_of(*presented)
                    .chain(times_of(presented + 1))
                    .filter(is_before_request)
                    .max();
                let is_late = last
                    .is_some_and(|last| response.request.sent_at > last + grace + 3 * TOLERANCE);
                if had_rotated && is_late {
                    Err(format!(
                        "node {} had replaced token {presented} of grant {grant} long ago, but still exchanged it for {next}",
                        response.request.node
                    ))
                } else {
                    Ok(())
                }
            }
            _ => Ok(()),
        }
    }
}
