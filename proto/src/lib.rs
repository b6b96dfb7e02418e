//! The wire protocol between Castor nodes.
//!
//! From the inside out:
//!
//! * a [`ticket::TicketBody`] is immutable; later releases may append [`fields`] to it;
//! * a [`delta::Entry`] holds the mutable state of a ticket, and can be joined with another;
//! * a [`message::PeerMessage`] is sent from one engine to another;
//! * [`codec`] serializes values;
//! * [`seal`] encrypts and signs a batch of messages;
//! * [`frame`] delimits the result on a QUIC stream with mutual TLS 1.3 (not in this crate).
//!
//! A link begins with a [`hello`], in which both nodes agree on a wire [`version`]. All size limits
//! are in [`limits`].
//!
//! This crate has no clock, random source or I/O: times, nonces and keys are passed as arguments.

pub mod archive;
pub mod codec;
pub mod delta;
pub mod error;
pub mod failures;
pub mod fields;
pub mod frame;
pub mod hello;
pub mod ids;
pub mod journal;
pub mod limits;
pub mod message;
pub mod rounds;
pub mod seal;
pub mod text;
pub mod ticket;
pub mod time;
pub mod version;
pub mod voters;
