//! Records what the clients requested and what the cluster acknowledged. The invariants check a run
//! against this ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use castor_proto::ids::Member;
use castor_proto::ticket::{TicketBody, TicketKey};

use crate::world::{ProcessId, World};

/// Index of a session in the ledger.
pub type SessionIndex = usize;
/// Index of a ticket in the ledger.
pub type TicketIndex = usize;
/// Credential and step of a one-time code.
pub type CodeId = (u8, u64);

/// A use of a session that was acknowledged.
#[derive(Debug, Clone, Copy)]
pub struct UseRecord {
    /// When it was requested.
    pub requested_at: u64,
    /// When it was acknowledged.
    pub acked_at: u64,
    /// The node that answered.
    pub node: usize,
    /// The process that answered.
    pub process: ProcessId,
}

/// A session or proxy-granting ticket that a client received.
#[derive(Debug)]
pub struct SessionRecord {
    /// The ticket's key.
    pub key: TicketKey,
    /// The body.
    pub body: Arc<TicketBody>,
    /// The session of a proxy-granting ticket.
    pub parent: Option<SessionIndex>,
    /// When it was acknowledged.
    pub acked_at: u64,
    /// Whether it lives longer than any run.
    pub long_lived: bool,
    /// Whether it reaches its idle timeout within a run. Nodes then delete it at different times.
    pub idles_out: bool,
    /// How many peers had not acknowledged it in time.
    pub missing: usize,
    /// Processes that had it when it was acknowledged.
    pub holders: Vec<ProcessId>,
    /// The latest uses.
    pub uses: Vec<UseRecord>,
    /// When its logout was first requested.
    pub logout_requested: Option<u64>,
    /// When its logout was first acknowledged.
    pub logout_acked: Option<u64>,
    /// The processes that had its tombstone when the logout was acknowledged.
    pub tombstone_holders: BTreeSet<ProcessId>,
    /// Whether those were all processes running at that time.
    pub logout_reached_all: bool,
}

/// A service or proxy ticket that a client received.
#[derive(Debug)]
pub struct TicketRecord {
    /// The body.
    pub body: Arc<TicketBody>,
    /// Its session.
    pub session: SessionIndex,
    /// When the client received it.
    pub issued_at: u64,
    /// When each claim was first made.
    pub first_sent: BTreeMap<u8, u64>,
    /// Claims that were accepted, with the time of the first answer.
    pub accepted: BTreeMap<u8, u64>,
}

/// The attempts to use a one-time code.
#[derive(Debug, Default)]
pub struct CodeRecord {
    /// When each attempt first tried to use it.
    pub first_sent: BTreeMap<u64, u64>,
    /// The attempts that succeeded, with the time of their first response.
    pub accepted: BTreeMap<u64, u64>,
}

/// The history of a grant's refresh tokens.
#[derive(Debug, Default)]
pub struct GrantRecord {
    /// The newest token that the client has, or 0 before the first response.
    pub newest: u64,
    /// The times at which each token was presented, and at which the responses arrived.
    pub presented: BTreeMap<u64, Vec<u64>>,
    /// When each process first responded to a token with its successor.
    pub replaced: BTreeMap<(u64, ProcessId), u64>,
}

/// A request that has not been answered yet.
#[derive(Debug, Clone)]
pub struct OpenRequest {
    /// The node.
    pub node: usize,
    /// The process.
    pub process: ProcessId,
    /// Whether it was ready.
    pub ready: bool,
    /// When the request was made.
    pub sent_at: u64,
    /// What was requested.
    pub op: ClientOp,
}

/// Why a node queries its peers about a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LookupReason {
    /// It was not used for too long.
    Idle,
    /// The node does not have it.
    Unknown,
}

/// A client operation.
#[derive(Debug, Clone)]
pub enum ClientOp {
    /// Create a session, or a proxy-granting ticket for one.
    Create(Option<SessionIndex>),
    /// Issue a ticket for a session.
    Issue(SessionIndex),
    /// Consume a ticket.
    Claim(TicketIndex, u8),
    /// Use a one-time code, with the number of the attempt.
    UseCode(CodeId, u64),
    /// Present a refresh token: the grant, the token's number, and the peers that the node
    /// considered alive.
    Refresh(SessionIndex, u64, Vec<Member>),
    /// Log out: the session, and the peers that the node considered alive.
    Logout(SessionIndex, Vec<Member>),
    /// Query the peers before refusing a session. For an idle session all must respond; for an
    /// unknown one, the first copy is enough.
    LookUp(SessionIndex, LookupReason),
}

/// The ledger of one run.
#[derive(Default)]
pub struct Ledger {
    /// All acknowledged sessions.
    pub sessions: Vec<SessionRecord>,
    /// All issued tickets.
    pub tickets: Vec<TicketRecord>,
    /// All one-time codes that were tried.
    pub codes: BTreeMap<CodeId, CodeRecord>,
    /// All grants whose refresh tokens were presented.
    pub grants: BTreeMap<SessionIndex, GrantRecord>,
    /// Requests that have not been answered yet.
    pub pending: BTreeMap<u64, OpenRequest>,
    /// Number of requests so far.
    pub operations: u64,
    /// Number of requests that succeeded.
    pub successes: u64,
}

impl Ledger {
    /// Whether any process that had the session when it was acknowledged has lived ever since.
    pub fn survives(&self, session: &SessionRecord, world: &World) -> bool {
        session
            .holders
            .iter()
            .any(|process| world.is_running(*process))
    }

    /// Returns whether a logout was requested for the session or an ancestor.
    pub fn is_logout_requested(&self, index: SessionIndex) -> bool {
        self.sessions.get(index).is_some_and(|session| {
            session.logout_requested.is_some()
                || session
                    .parent
                    .is_some_and(|root| self.is_logout_requested(root))
        })
    }
}
