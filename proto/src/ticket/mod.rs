//! Tickets, as nodes send and store them.
//!
//! A [`TicketBody`] never changes: a ticket id has exactly one body (rule 2). What changes about a ticket is
//! in [`crate::delta::Entry`].

mod body;
mod id;
mod payload;
mod routing;
mod summary;

pub use body::TicketBody;
pub use id::{
    IdKeys, IdParts, InlineTags, NodeTags, TicketId, TicketIdError, TicketKey, TicketKind,
    node_tag, random_part,
};
pub use payload::{Payload, Pgt, Principal, Pt, St, Tgt, Tst};
pub use routing::RoutingHint;
pub use summary::{BodySummary, EncodedAttribute, EncodedAttributes, SessionOwner};
