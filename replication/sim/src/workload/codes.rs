//! People who use one-time codes. Others have seen the code and are as fast, and a proxy sends requests again. The same happens
//! with other values that nobody has issued.

use castor_engine::{Code, Command, Deciders, Once, Value};
use castor_proto::ids::ClaimId;

use super::{Step, Workload};
use crate::ledger::{CodeNo, What};
use crate::world::World;

/// How many credentials there are.
const CREDENTIALS: u64 = 6;

/// From this number on, what a credential shows is no code, but a value that can be used for this many steps.
pub(crate) const VALUES: u8 = 100;
const VALUE_STEPS: u64 = 10;

impl Workload {
    /// Somebody reads a code, on a phone whose clock may be wrong by a step, and some use it.
    pub(super) fn read_code(&mut self, world: &World) {
        let shown =
            world.true_time() / world.step_ms + self.random.pick(&[0, 1, 1, 1, 2]).unwrap_or(1) - 1;
        let is_value = self.random.once_in(3);
        let of = self.random.below(CREDENTIALS) as u8 + if is_value { VALUES } else { 0 };
        let code = (of, shown);
        let most = if is_value { 30_000_000 } else { 6_000_000 };
        let spread = self.random.pick(&[1, 300, 3_000, 40_000, most]);
        for attempt in 0..self.random.between(1, 4) {
            if attempt == 0 || !self.random.once_in(3) {
                self.attempts += 1;
            }
            let at = world.now + self.random.below(spread.unwrap_or(1));
            let step = Step::UseCode {
                code,
                node: self.any(world),
                attempt: self.attempts,
            };
            self.later(at, step);
        }
    }

    /// Does what a request handler does: looks whether the code is one of the present ones, then uses it.
    pub(super) fn use_code(&mut self, world: &mut World, node: usize, code: CodeNo, attempt: u64) {
        let (of, step) = code;
        let steps = if of < VALUES { 1 } else { VALUE_STEPS };
        if world.nodes[node].is_none() || world.code_step(node).abs_diff(step) > steps {
            return;
        }
        let tried = self.ledger.codes.entry(code).or_default();
        tried.first_asked.entry(attempt).or_insert(world.now);
        let since = step * world.step_ms;
        let once = match of < VALUES {
            true => Once::Code(Code {
                of: of.into(),
                step,
            }),
            false => Once::Value(Value {
                of: of.into(),
                since,
                until: since + VALUE_STEPS * world.step_ms,
            }),
        };
        let command = Command::UseOnce {
            once,
            deciders: Deciders::Voters,
            claim: ClaimId(u128::from(attempt).to_le_bytes()),
        };
        self.ask(world, node, command, What::UseCode(code, attempt));
    }
}
