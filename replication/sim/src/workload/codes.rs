//! The workload for TOTP codes and other one-time tokens. Attackers who have seen a code race its
//! user, and a reverse proxy retries requests.

use castor_engine::{AcceptorSet, Code, Command, OneTimeToken, OneTimeValue};
use castor_proto::ids::ClaimId;
use castor_proto::time::WallMs;

use super::{ClientAction, Workload};
use crate::ledger::{ClientOp, CodeId};
use crate::world::World;

/// How many credentials there are.
const CREDENTIALS: u64 = 6;

/// Credentials from this number on produce values instead of codes. A value is valid for
/// `VALUE_STEPS` steps.
pub(crate) const FIRST_VALUE_CREDENTIAL: u8 = 100;
const VALUE_STEPS: u64 = 10;

impl Workload {
    /// Picks a code from an authenticator whose clock may be off by one step, and schedules
    /// attempts to use it.
    pub(super) fn schedule_code_uses(&mut self, world: &World) {
        let time_step = world.true_time().as_millis() / world.step_ms
            + self.random.pick(&[0, 1, 1, 1, 2]).unwrap_or(1)
            - 1;
        let is_value = self.random.once_in(3);
        let credential = self.random.below(CREDENTIALS) as u8
            + if is_value { FIRST_VALUE_CREDENTIAL } else { 0 };
        let code = (credential, time_step);
        let max_spread = if is_value { 30_000_000 } else { 6_000_000 };
        let spread = self.random.pick(&[1, 300, 3_000, 40_000, max_spread]);
        for attempt in 0..self.random.between(1, 4) {
            if attempt == 0 || !self.random.once_in(3) {
                self.attempts += 1;
            }
            let at = world.now + self.random.below(spread.unwrap_or(1));
            let action = ClientAction::UseCode {
                code,
                node: self.random_node(world),
                attempt: self.attempts,
            };
            self.schedule(at, action);
        }
    }

    /// Acts like a request handler: checks that the code is current, and then claims it.
    pub(super) fn use_code(&mut self, world: &mut World, node: usize, code: CodeId, attempt: u64) {
        let (credential, step) = code;
        let steps = if credential < FIRST_VALUE_CREDENTIAL {
            1
        } else {
            VALUE_STEPS
        };
        if world.nodes[node].is_none() || world.code_step(node).abs_diff(step) > steps {
            return;
        }
        let record = self.ledger.codes.entry(code).or_default();
        record.first_sent.entry(attempt).or_insert(world.now);
        let since = step * world.step_ms;
        let token = if credential < FIRST_VALUE_CREDENTIAL {
            OneTimeToken::Code(Code {
                of: credential.into(),
                step,
            })
        } else {
            OneTimeToken::Value(OneTimeValue {
                digest: credential.into(),
                since: WallMs::from_millis(since),
                until: WallMs::from_millis(since + VALUE_STEPS * world.step_ms),
            })
        };
        let command = Command::UseOnce {
            token,
            acceptors: AcceptorSet::Voters,
            claim: ClaimId(u128::from(attempt).to_le_bytes()),
        };
        self.send(world, node, command, ClientOp::UseCode(code, attempt));
    }
}
