//! The interface to replication, in the terms of CAS.
//!
//! | call | waits for |
//! |---|---|
//! | [`Tickets::find_session`] | nothing if this node knows the session; otherwise its peers, 300 ms to 1 s |
//! | [`Tickets::start_session`] | every peer's acknowledgement, 1 s |
//! | [`Tickets::start_session_with_ticket`] | both [`Tickets::start_session`] and [`Tickets::issue_service_ticket`], at the same time |
//! | [`Tickets::issue_service_ticket`] | a majority of the ticket's view |
//! | [`Tickets::consume`] | a majority of the ticket's view, 2 s |
//! | [`Tickets::describe_rejected`] | nothing |
//! | [`Tickets::issue_pgt`] | every peer's acknowledgement, 1 s |
//! | [`Tickets::find_pgt`] | the same as [`Tickets::find_session`] |
//! | [`Tickets::issue_proxy_ticket`] | a majority of the ticket's view |
//! | [`Tickets::end_session`], [`Tickets::evict_session`], [`Replica::advance_marker`] | every peer's acknowledgement, 1 s |
//! | [`Replica::store_state`], [`Replica::take_state`] | a majority of the ticket's view, 2 s |
//! | [`Replica::use_code_once`], [`Replica::use_value_once`] | a majority of the voters, 2 s |
//! | [`Tickets::start_grant`], [`Tickets::start_offline_session`], [`Tickets::end_grant`] | every peer's acknowledgement, 1 s |
//! | [`Replica::store_device_request`], [`Replica::decide_device_request`] | a majority of the ticket's view, 2 s, and every peer's acknowledgement, 1 s |
//! | [`Replica::find_device_request`], [`Replica::find_device_decision`] | the same as [`Tickets::find_session`] |
//! | [`Tickets::find_session_by_key`], [`Tickets::find_grant`] | the same as [`Tickets::find_session`] |
//! | [`Tickets::refresh`] | nothing; when a token is shown too late, every peer's acknowledgement |
//! | [`Tickets::excess_sessions`], [`Tickets::may_start_session`] | nothing |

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
use castor_replication::driver::{Readiness, ReplicationError, ReplicationHandle, TicketLookup};
use castor_replication::engine::{Connectivity, CreateTicketError};

use castor_config::LiveConfig;

pub use castor_replication::engine::AcceptorSet;
pub use consume::{ClaimRequest, ClaimedTicket, ConsumeOutcome, TicketDetails, TicketRejection};
pub use device::{DeviceDecision, StoredDeviceRequest};
pub use grant::{GrantId, OFFLINE_ACCESS_FORMAT, OfflineAccess, RefreshOutcome};
pub use limit::{SessionLimitMetrics, SessionLimitTrigger};
pub use logout::{PendingLogout, VisitedServices, original_session, record_original_session};
pub use marker::{MARKER_LIFETIME_MS, Marker};
pub use once::{MAX_VALUE_LIFETIME_MS, SingleUseOutcome};
pub use policy::{SessionLimit, TicketPolicy};
pub use proxy::{IssuedPgt, ProxySession};
pub use session::{EndedSession, PreviousSession, Session, SessionLookup, SessionStart};

/// Sessions, and the tickets within them. Only the gate has this; cheap to clone.
#[derive(Clone, Debug)]
pub struct Tickets {
    replica: Replica,
    limit_metrics: SessionLimitMetrics,
}

/// The part of [`Tickets`] that can neither read nor open a session: time, keys, transient state, one-time values.
#[derive(Clone, Debug)]
pub struct Replica {
    handle: ReplicationHandle,
    config: LiveConfig,
}

impl Deref for Tickets {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

/// What happens to a request if this node says that it cannot answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryMode {
    /// The reverse proxy asks the other nodes.
    ByProxy,
    /// The client may get that answer. A member can be dead for hours, so this node must answer without it.
    Unknown,
}

impl RetryMode {
    /// Leaves a ticket that this node cannot place to another node, if there is a retry.
    fn resolve(self, lookup: TicketLookup) -> TicketLookup {
        match (lookup, self) {
            (TicketLookup::Inconclusive, Self::ByProxy) => TicketLookup::Unreachable,
            (lookup, _) => lookup,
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
    SessionLimit,
    /// This node is not ready; another one can serve the request.
    #[error("this node cannot serve now")]
    Unavailable,
    /// The principal is too large for a ticket.
    #[error("the ticket would be too large")]
    TooLarge,
    /// Part of the ticket's content cannot be encoded.
    #[error("{0}")]
    Field(FieldError),
}

impl From<ReplicationError> for TicketError {
    fn from(error: ReplicationError) -> Self {
        match error {
            ReplicationError::Denied(CreateTicketError::SessionEnded) => Self::SessionEnded,
            ReplicationError::Denied(CreateTicketError::Full) => Self::Full,
            ReplicationError::Denied(CreateTicketError::TooLarge) => Self::TooLarge,
            ReplicationError::Denied(CreateTicketError::Field(error)) => Self::Field(error),
            ReplicationError::Denied(CreateTicketError::NotReady)
            | ReplicationError::Busy
            | ReplicationError::Stopped
            | ReplicationError::Unexpected => Self::Unavailable,
        }
    }
}

impl Tickets {
    /// Creates the interface to the replica behind `handle`. New tickets follow `config`, also after a change.
    pub fn new(handle: ReplicationHandle, config: LiveConfig) -> Self {
        let limit_metrics = SessionLimitMetrics::default();
        Self {
            replica: Replica { handle, config },
            limit_metrics,
        }
    }

    /// Counts refusals at the limit of sessions in `limit`.
    #[must_use]
    pub fn with_metrics(mut self, metrics: SessionLimitMetrics) -> Self {
        self.limit_metrics = metrics;
        self
    }
}

impl Replica {
    /// The present lifetimes of new tickets.
    pub fn policy(&self) -> TicketPolicy {
        TicketPolicy::from(&self.config.load().tickets)
    }

    /// Whether the node can serve requests.
    pub fn readiness(&self) -> Readiness {
        self.handle.readiness()
    }

    /// Whether this node reaches every member and every seed.
    pub fn is_fully_connected(&self) -> bool {
        self.handle.reachability().connectivity == Connectivity::Complete
    }

    /// Waits at most `limit` until the node can serve requests. Returns whether it can.
    pub async fn wait_until_ready(&self, timeout: Duration) -> bool {
        self.handle.ready_within(timeout).await
    }

    /// The present ticket time. The clock of a single host does not affect it.
    pub fn now(&self) -> WallMs {
        self.handle.now()
    }

    /// Converts a ticket time to the date and time for people and applications.
    pub fn date(&self, time: WallMs) -> WallMs {
        self.handle.to_wall_time(time)
    }

    /// The present date and time.
    pub fn date_now(&self) -> WallMs {
        self.handle.wall_now()
    }

    /// The key ring of the cluster.
    pub fn keyring(&self) -> Arc<KeyRing> {
        self.handle.keyring()
    }
}
