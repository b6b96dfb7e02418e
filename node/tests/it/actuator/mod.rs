//! Tests the actuator endpoints.

mod access;
mod public;
mod records;
mod release;
mod sessions;
