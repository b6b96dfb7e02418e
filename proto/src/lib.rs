//! Everything that Castor nodes send to each other.
//!
//! From the inside out:
//!
//! * a [`ticket::TicketBody`] never changes; later releases may add [`fields`] to it;
//! * a [`delta::Entry`] has what changes about a ticket, and can be joined;
//! * a [`message::PeerMessage`] is what one engine says to another;
//! * [`codec`] turns values into bytes;
//! * [`seal`] encrypts and signs a batch of messages;
//! * [`frame`] puts the result on a stream, which travels inside mutual TLS 1.3 over QUIC (not in this
//!   crate).
//!
//! A link begins with a [`hello`], in which both nodes agree on a wire [`version`]. [`limits`] has every
//! maximum.
//!
//! Nothing here reads a clock, draws random numbers, or does input or output: time, nonces and keys are
//! arguments.

pub mod codec;
pub mod delta;
pub mod error;
pub mod failures;
pub mod fields;
pub mod frame;
pub mod hello;
pub mod ids;
pub mod limits;
pub mod message;
pub mod rounds;
pub mod seal;
pub mod text;
pub mod ticket;
pub mod version;
pub mod voters;
