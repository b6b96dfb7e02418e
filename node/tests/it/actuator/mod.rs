//! The actuator endpoints: access, answers and changes.

mod access;
mod public;
mod records;
mod release;
mod sessions;
