//! The interface to replication, in the terms of CAS.
//!
//! | call | waits for |
//! |---|---|
//! | [`Tickets::session`] | nothing if this node knows the session; otherwise its peers, 300 ms to 1 s |
//! | [`Tickets::start_session`] | every peer's acknowledgement, 1 s |
//! | [`Tickets::start_session_at`] | both [`Tickets::start_session`] and [`Tickets::service_ticket`], at the same time |
//! | [`Tickets::service_ticket`] | a majority of the ticket's view |
//! | [`Tickets::consume`] | a majority of the ticket's view, 2 s |
//! | [`Tickets::recall`] | nothing |
//! | [`Tickets::proxy_granting_ticket`] | every peer's acknowledgement, 1 s |
//! | [`Tickets::proxy_session`] | the same as [`Tickets::session`] |
//! | [`Tickets::proxy_ticket`] | a majority of the ticket's view |
//! | [`Tickets::end_session`], [`Tickets::end_one_too_many`], [`Replica::advance_marker`] | every peer's acknowledgement, 1 s |
//! | [`Replica::keep`], [`Replica::take_state`] | a majority of the ticket's view, 2 s |
//! | [`Replica::use_once`], [`Replica::use_value_once`] | a majority of the voters, 2 s |
//! | [`Tickets::begin_grant`], [`Tickets::go_offline`], [`Tickets::end_grant`] | every peer's acknowledgement, 1 s |
//! | [`Replica::store_device_request`], [`Replica::answer_device_request`] | a majority of the ticket's view, 2 s, and every peer's acknowledgement, 1 s |
//! | [`Replica::find_device_request`], [`Replica::find_device_answer`] | the same as [`Tickets::session`] |
//! | [`Tickets::session_by_key`], [`Tickets::find_grant`] | the same as [`Tickets::session`] |
//! | [`Tickets::refresh`] | nothing; when a token is shown too late, every peer's acknowledgement |
//! | [`Tickets::too_many`], [`Tickets::has_room_for`] | nothing |

mod consume;
mod device;
mod grant;
mod issue;
mod limit;
mod logout;
mod marker;
mod once;
pub mod policy;
mod proxy;
mod session;
mod transient;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::fields::FieldError;
use castor_proto::ids::WallMs;
use castor_proto::seal::KeyRing;
use castor_replication::driver::{Handle, LookUp, Readiness, RequestError};
use castor_replication::engine::{Connectivity, Denied};

use castor_config::Live;

pub use castor_replication::engine::Deciders;
pub use consume::{ClaimRequest, Consumed, Granted, Recalled, Refusal};
pub use device::{DeviceAnswer, StoredDeviceRequest};
pub use grant::{Grant, NextToken, OFFLINE_ACCESS, Offline};
pub use limit::{LimitMetrics, Look};
pub use logout::{Untold, Visited, began_in, keep_begin};
pub use marker::{MARKER_LIFE_MS, Marker};
pub use once::{UsedOnce, VALUE_LIFE_MAX_MS};
pub use policy::{PerUser, Policy};
pub use proxy::{ProxyGranting, ProxySession};
pub use session::{Earlier, Ended, Found, Session, SessionStart};

/// Sessions, and the tickets within them. Only the gate has this; cheap to clone.
#[derive(Clone, Debug)]
pub struct Tickets {
    replica: Replica,
    limit: LimitMetrics,
}

/// The part of [`Tickets`] that can neither read nor open a session: time, keys, transient state, one-time values.
#[derive(Clone, Debug)]
pub struct Replica {
    handle: Handle,
    config: Live,
}

impl Deref for Tickets {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

/// What happens to a request if this node says that it cannot answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The reverse proxy asks the other nodes.
    ByProxy,
    /// The client may get that answer. A member can be dead for hours, so this node must answer without it.
    Unknown,
}

impl Retry {
    /// Leaves a ticket that this node cannot place to another node, if there is a retry.
    fn settle(self, found: LookUp) -> LookUp {
        match (found, self) {
            (LookUp::Unplaced, Self::ByProxy) => LookUp::Unreachable,
            (found, _) => found,
        }
    }
}

/// Why a ticket could not be created or ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TicketError {
    /// The session has ended meanwhile.
    #[error("the session has ended")]
    SessionEnded,
    /// A limit is reached; try later.
    #[error("a limit is reached")]
    Full,
    /// The person has as many sessions as allowed.
    #[error("the user has reached the session limit")]
    TooMany,
    /// This node is not ready; another one can serve the request.
    #[error("this node cannot serve now")]
    NotNow,
    /// The principal is too large for a ticket.
    #[error("the ticket would be too large")]
    TooLarge,
    /// Part of the ticket's content cannot be encoded.
    #[error("{0}")]
    Field(FieldError),
}

impl From<RequestError> for TicketError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Denied(Denied::SessionEnded) => Self::SessionEnded,
            RequestError::Denied(Denied::Full) => Self::Full,
            RequestError::Denied(Denied::TooLarge) => Self::TooLarge,
            RequestError::Denied(Denied::Field(error)) => Self::Field(error),
            RequestError::Denied(Denied::NotReady)
            | RequestError::Busy
            | RequestError::Stopped
            | RequestError::Unexpected => Self::NotNow,
        }
    }
}

impl Tickets {
    /// Creates the interface to the replica behind `handle`. New tickets follow `config`, also after a change.
    pub fn new(handle: Handle, config: Live) -> Self {
        let limit = LimitMetrics::default();
        Self {
            replica: Replica { handle, config },
            limit,
        }
    }

    /// Counts refusals at the limit of sessions in `limit`.
    #[must_use]
    pub fn counting(mut self, limit: LimitMetrics) -> Self {
        self.limit = limit;
        self
    }
}

impl Replica {
    /// The present lifetimes of new tickets.
    pub fn policy(&self) -> Policy {
        Policy::from(&self.config.load().tickets)
    }

    /// Whether the node can serve requests.
    pub fn readiness(&self) -> Readiness {
        self.handle.readiness()
    }

    /// Whether this node reaches every member and every seed.
    pub fn reaches_all(&self) -> bool {
        self.handle.reachability().connectivity == Connectivity::Complete
    }

    /// Waits at most `limit` until the node can serve requests. Returns whether it can.
    pub async fn ready_within(&self, limit: Duration) -> bool {
        self.handle.ready_within(limit).await
    }

    /// The present ticket time. The clock of a single host does not affect it.
    pub fn now(&self) -> WallMs {
        self.handle.now()
    }

    /// Converts a ticket time to the date and time for people and applications.
    pub fn date(&self, moment: WallMs) -> WallMs {
        self.handle.date(moment)
    }

    /// The present date and time.
    pub fn date_now(&self) -> WallMs {
        self.handle.date_now()
    }

    /// The key ring of the cluster.
    pub fn keyring(&self) -> Arc<KeyRing> {
        self.handle.keyring()
    }
}
