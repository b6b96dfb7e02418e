//! What must always hold, with one file for each invariant. An invariant sees every answer, looks at the
//! world once a second, and judges it when everything has healed. It knows what no node can know, and nothing
//! about how the engine works.

mod bounded_memory;
mod code_once;
mod convergence;
mod idle;
mod lag;
mod last_resort;
mod no_resurrection;
mod nothing_lost;
mod one_voter_list;
mod places;
mod refresh_tokens;
mod single_use;
mod stamps;
mod unknown;

pub(crate) use convergence::has_healed;

use castor_engine::EngineEvent;

use crate::ledger::Ledger;
use crate::plan::SimPlan;
use crate::workload::ClientResponse;
use crate::world::{ObservedMessage, World};

/// `Err` describes what was broken.
pub type InvariantResult = Result<(), String>;

/// One property of the whole cluster.
pub trait Invariant {
    /// Its name, which is that of its file.
    fn name(&self) -> &'static str;

    /// A client got an answer. The ledger already has it.
    fn on_response(&mut self, _: &World, _: &Ledger, _: &ClientResponse) -> InvariantResult {
        Ok(())
    }

    /// A node has reported something.
    fn on_event(
        &mut self,
        _: &World,
        _: &Ledger,
        _node: usize,
        _: &EngineEvent,
    ) -> InvariantResult {
        Ok(())
    }

    /// A message was delivered and processed.
    fn on_message(&mut self, _: &World, _: ObservedMessage) {}

    /// A second has passed.
    fn on_tick(&mut self, _: &World, _: &Ledger) -> InvariantResult {
        Ok(())
    }

    /// All faults have ended and the time for healing is over.
    fn on_healed(&mut self, _: &World, _: &Ledger) -> InvariantResult {
        Ok(())
    }
}

/// The names of all invariants.
pub const NAMES: [&str; 14] = [
    "single_use",
    "code_once",
    "no_resurrection",
    "nothing_lost",
    "convergence",
    "idle",
    "bounded_memory",
    "stamps",
    "lag",
    "places",
    "refresh_tokens",
    "unknown",
    "last_resort",
    "one_voter_list",
];

/// All invariants, for one run.
pub fn all(plan: &SimPlan) -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(single_use::SingleUse),
        Box::new(code_once::CodeOnce),
        Box::new(no_resurrection::NoResurrection),
        Box::new(nothing_lost::NothingLost),
        Box::new(convergence::Convergence),
        Box::new(idle::Idle),
        Box::new(bounded_memory::BoundedMemory::new(plan)),
        Box::new(stamps::Monotonicity::default()),
        Box::new(lag::Lag::new(plan)),
        Box::new(places::ReportedPositions),
        Box::new(refresh_tokens::RefreshTokens),
        Box::new(unknown::Unknown),
        Box::new(last_resort::LastResort),
        Box::new(one_voter_list::OneVoterList::default()),
    ]
}
