//! The promises that clients have received, and what they know. Invariants judge a run by this ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use castor_proto::ids::Member;
use castor_proto::ticket::{TicketBody, TicketKey};

use crate::world::{Life, World};

/// Index of a session in the ledger.
pub type SessionNo = usize;
/// Index of a ticket in the ledger.
pub type TicketNo = usize;
/// Credential and step of a one-time code.
pub type CodeNo = (u8, u64);

/// A use of a session that was acknowledged.
#[derive(Debug, Clone, Copy)]
pub struct Use {
    /// When it was requested.
    pub asked: u64,
    /// When it was acknowledged.
    pub answered: u64,
    /// The node that answered.
    pub node: usize,
    /// The process that answered.
    pub life: Life,
}

/// A session or proxy-granting ticket that a client received.
#[derive(Debug)]
pub struct Session {
    /// Which ticket.
    pub key: TicketKey,
    /// The body.
    pub body: Arc<TicketBody>,
    /// The session of a proxy-granting ticket.
    pub parent: Option<SessionNo>,
    /// When it was acknowledged.
    pub at: u64,
    /// Whether it lives longer than any run.
    pub lasts: bool,
    /// Whether it becomes idle within a run. Each node then deletes it at a moment of its own.
    pub idles: bool,
    /// How many peers had not acknowledged it in time.
    pub missing: usize,
    /// Processes that had it when it was acknowledged.
    pub holders: Vec<Life>,
    /// The latest uses.
    pub uses: Vec<Use>,
    /// When its end was first requested.
    pub end_asked: Option<u64>,
    /// When its end was first acknowledged.
    pub ended: Option<u64>,
    /// Processes that knew of its end when this was acknowledged.
    pub knew: BTreeSet<Life>,
    /// Whether every process that ran then knew of its end.
    pub everyone_knew: bool,
}

/// A service or proxy ticket that a client received.
#[derive(Debug)]
pub struct Ticket {
    /// The body.
    pub body: Arc<TicketBody>,
    /// Its session.
    pub session: SessionNo,
    /// When the client received it.
    pub at: u64,
    /// When each claim was first made.
    pub first_asked: BTreeMap<u8, u64>,
    /// Claims that were accepted, with the time of the first answer.
    pub valid: BTreeMap<u8, u64>,
}

/// What people know of a one-time code.
#[derive(Debug, Default)]
pub struct UsedCode {
    /// When each attempt first tried to use it.
    pub first_asked: BTreeMap<u64, u64>,
    /// Attempts that were let in, with the time of the first answer.
    pub let_in: BTreeMap<u64, u64>,
}

/// What is known of the refresh tokens of a grant.
#[derive(Debug, Default)]
pub struct Grant {
    /// The newest token that the application has; 0 before the first answer.
    pub newest: u64,
    /// When each token was shown, and when that was answered.
    pub shown: BTreeMap<u64, Vec<u64>>,
    /// When each process first answered to a token with another one.
    pub replaced: BTreeMap<(u64, Life), u64>,
}

/// A request that has not been answered yet.
#[derive(Debug, Clone)]
pub struct OpenRequest {
    /// The node.
    pub node: usize,
    /// The process.
    pub life: Life,
    /// Whether it was ready.
    pub ready: bool,
    /// When the request was made.
    pub at: u64,
    /// What was requested.
    pub what: What,
}

/// How a session looks on the node that was asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seems {
    /// It was not used for too long.
    Idle,
    /// The node does not have it.
    Unknown,
}

/// A request.
#[derive(Debug, Clone)]
pub enum What {
    /// Create a session, or a proxy-granting ticket for one.
    Create(Option<SessionNo>),
    /// Issue a ticket for a session.
    Issue(SessionNo),
    /// Consume a ticket.
    Claim(TicketNo, u8),
    /// Use a one-time code, with the number of the attempt.
    UseCode(CodeNo, u64),
    /// Show a refresh token, by the number of its grant and its own. With the peers that the node believed alive.
    Refresh(SessionNo, u64, Vec<Member>),
    /// End a session. With the peers that the node believed alive.
    End(SessionNo, Vec<Member>),
    /// Ask what other nodes know of a session that looks idle or unknown here, before it is refused. For an
    /// idle one all must answer, for an unknown one the first that has it.
    LookUp(SessionNo, Seems),
}

/// The ledger of one run.
#[derive(Default)]
pub struct Ledger {
    /// All acknowledged sessions.
    pub sessions: Vec<Session>,
    /// All issued tickets.
    pub tickets: Vec<Ticket>,
    /// All one-time codes that somebody tried to use.
    pub codes: BTreeMap<CodeNo, UsedCode>,
    /// All grants whose refresh tokens somebody has shown.
    pub grants: BTreeMap<SessionNo, Grant>,
    /// Requests that have not been answered yet.
    pub asked: BTreeMap<u64, OpenRequest>,
    /// Number of requests so far.
    pub operations: u64,
    /// Number of requests that succeeded.
    pub granted: u64,
}

impl Ledger {
    /// Whether any process that had the session when it was acknowledged has lived ever since.
    pub fn survives(&self, session: &Session, world: &World) -> bool {
        session.holders.iter().any(|life| world.runs(*life))
    }

    /// Whether the end of the session or of its parent has been requested.
    pub fn end_asked(&self, no: SessionNo) -> bool {
        self.sessions.get(no).is_some_and(|session| {
            session.end_asked.is_some() || session.parent.is_some_and(|root| self.end_asked(root))
        })
    }
}
