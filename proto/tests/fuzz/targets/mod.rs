//! The fuzz targets for the wire decoders, as plain functions.
//!
//! libFuzzer calls them with generated input (`make fuzz`), and [`super`] with the saved corpus.
//! Each asserts that the decoder does not panic, that its memory use is bounded, and that accepted
//! input survives a round trip.

mod body;
mod entry;
mod envelope;
mod frame;
mod hello;
mod keyring;
mod memory;
mod messages;
mod names;
mod sealed;
mod ticket_id;

pub use body::body;
pub use entry::entry;
pub use envelope::envelope;
pub use frame::frame;
pub use hello::hello;
pub use keyring::keyring;
pub use memory::{Target, with_memory_limit};
pub use messages::messages;
pub use names::names;
pub use sealed::sealed;
pub use ticket_id::ticket_id;

/// All targets, by corpus name.
pub const ALL: [(&str, Target); 10] = [
    ("body", body),
    ("entry", entry),
    ("envelope", envelope),
    ("frame", frame),
    ("hello", hello),
    ("keyring", keyring),
    ("messages", messages),
    ("names", names),
    ("sealed", sealed),
    ("ticket_id", ticket_id),
];
