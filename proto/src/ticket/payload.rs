//! The kind-specific contents of tickets.

use std::fmt;

use crate::codec::{SchemaRead, SchemaWrite};
use crate::ticket::TicketKind;
use crate::time::TicketTime;

/// The user who logged in, with all attributes that services may get.
#[derive(Clone, Debug, PartialEq, Eq, Default, SchemaRead, SchemaWrite)]
pub struct Principal {
    /// The name services see.
    pub id: String,
    /// Names and values of the attributes, in the order in which they are released.
    pub attributes: Vec<(String, Vec<String>)>,
}

/// A ticket-granting ticket: one single sign-on session.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Tgt {
    /// The authenticated user.
    pub principal: Principal,
    /// When the credentials were accepted.
    pub authenticated_at: TicketTime,
    /// Name of the authentication handler that accepted them.
    pub handler: String,
    /// Whether the user asked for a long session ("remember me").
    pub remember_me: bool,
    /// Address of the browser at login, as text, for audit events and lists of sessions.
    pub client_address: String,
}

/// A service ticket, for one service.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct St {
    /// The service URL exactly as it was received.
    pub service: String,
    /// `id` of the registered service that matched at issue.
    pub registered_service: i64,
    /// Whether it was issued directly after the user gave credentials, and not from an existing session.
    pub from_new_login: bool,
}

/// A proxy ticket: lets a proxy call a back-end service on behalf of a user.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Pt {
    /// The target service URL exactly as it was received.
    pub service: String,
    /// `id` of the registered service that matched at issue.
    pub registered_service: i64,
    /// Whether the session began with credentials for this request.
    pub from_new_login: bool,
    /// The `pgtUrl` of every proxy in the chain, newest first.
    pub proxies: Vec<String>,
}

/// A proxy-granting ticket: lets one service act for a user.
#[derive(Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Pgt {
    /// The authenticated user.
    pub principal: Principal,
    /// The `pgtUrl` that received this ticket.
    pub callback: String,
    /// The `pgtUrl` of every proxy in the chain, newest first.
    pub proxies: Vec<String>,
}

impl fmt::Debug for Pgt {
    /// Omits `proxies`, because device authorization requests store their codes there.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pgt")
            .field("principal", &self.principal)
            .field("callback", &self.callback)
            .finish_non_exhaustive()
    }
}

/// A transient ticket: the state of a short flow that another node may finish.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Tst {
    /// What the flow is about, for example a service URL.
    pub subject: String,
    /// Name and value pairs of the flow.
    pub properties: Vec<(String, String)>,
}

/// The part of a ticket that depends on its kind.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Payload {
    /// A ticket-granting ticket.
    Tgt(Tgt),
    /// A service ticket.
    St(St),
    /// A proxy ticket.
    Pt(Pt),
    /// A proxy-granting ticket.
    Pgt(Pgt),
    /// A transient ticket.
    Tst(Tst),
}

impl Payload {
    /// Returns the kind of ticket.
    pub fn kind(&self) -> TicketKind {
        match self {
            Self::Tgt(_) => TicketKind::Tgt,
            Self::St(_) => TicketKind::St,
            Self::Pt(_) => TicketKind::Pt,
            Self::Pgt(_) => TicketKind::Pgt,
            Self::Tst(_) => TicketKind::Tst,
        }
    }

    /// Returns the registered service id and URL of a service or proxy ticket.
    pub fn service(&self) -> Option<(i64, &str)> {
        match self {
            Self::St(st) => Some((st.registered_service, &st.service)),
            Self::Pt(pt) => Some((pt.registered_service, &pt.service)),
            Self::Tgt(_) | Self::Pgt(_) | Self::Tst(_) => None,
        }
    }
}
