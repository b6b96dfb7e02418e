//! At most one attempt consumes a one-time token, and a prompt retry gets the same response. No
//! attempt that starts afterwards consumes an older code of the same credential.

use castor_engine::{ClaimOutcome, Reply};

use super::single_use::REPLAY_WINDOW;
use super::{Invariant, InvariantResult};
use crate::ledger::{ClientOp, Ledger};
use crate::workload::{ClientResponse, FIRST_VALUE_CREDENTIAL};
use crate::world::{World, is_valid};

pub(super) struct CodeOnce;

impl Invariant for CodeOnce {
    fn name(&self) -> &'static str {
        "code_once"
    }

    fn on_response(
        &mut self,
        world: &World,
        ledger: &Ledger,
        response: &ClientResponse,
    ) -> InvariantResult {
        let (ClientOp::UseCode(code, attempt), Reply::Claimed(outcome)) =
            (&response.request.op, &response.reply)
        else {
            return Ok(());
        };
        let Some(record) = ledger.codes.get(code) else {
            return Ok(());
        };
        if record.accepted.len() > 1 {
            return Err(format!(
                "code {code:?} was accepted for several attempts: {:?}",
                record.accepted
            ));
        }
        let started = record.first_sent.get(attempt).copied().unwrap_or(0);
        let in_window = world.now.saturating_sub(started) < REPLAY_WINDOW;
        let accepted = record.accepted.contains_key(attempt);
        if accepted && in_window && matches!(outcome, ClaimOutcome::Lost) {
            return Err(format!(
                "attempt {attempt} succeeded with code {code:?}, but its retry was refused"
            ));
        }
        let (credential, step) = *code;
        let mut later = ledger
            .codes
            .range((credential, step + 1)..=(credential, u64::MAX));
        let used_before = later.find(|(_, used)| used.accepted.values().any(|at| *at < started));
        match used_before {
            Some((newer, _)) if is_valid(outcome) && credential < FIRST_VALUE_CREDENTIAL => {
                Err(format!(
                    "code {code:?} was accepted for attempt {attempt}, which began after {newer:?} was used"
                ))
            }
            _ => Ok(()),
        }
    }
}
