//! The invariants of the cluster, one per file.
//!
//! An invariant sees every response, inspects the world once a second, and makes a final check
//! after the cluster has healed. It has a global view that no node has, and does not depend on how
//! the engine works.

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

/// The result of a check. `Err` describes the violation.
pub type InvariantResult = Result<(), String>;

/// One property of the whole cluster.
pub trait Invariant {
    /// Returns the invariant's name, which is also its file name.
    fn name(&self) -> &'static str;

    /// Called for each response to a client, after the ledger has recorded it.
    fn on_response(&mut self, _: &World, _: &Ledger, _: &ClientResponse) -> InvariantResult {
        Ok(())
    }

    /// Called for each event that a node emits.
    fn on_event(
        &mut self,
        _: &World,
        _: &Ledger,
        _node: usize,
        _: &EngineEvent,
    ) -> InvariantResult {
        Ok(())
    }

    /// Called after a message was delivered and processed.
    fn on_message(&mut self, _: &World, _: ObservedMessage) {}

    /// Called once per simulated second.
    fn on_tick(&mut self, _: &World, _: &Ledger) -> InvariantResult {
        Ok(())
    }

    /// Called when all faults have ended and the time for healing is over.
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
