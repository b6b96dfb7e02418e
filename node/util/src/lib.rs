//! Helpers for all crates of the node. None of them depends on a setting, so a changed setting does not rebuild their users.
//!
//! - [`clock`]: the only code that reads the clocks and the random source
//! - [`files`]: bounded reads and atomic writes; [`text`]: the encodings of text files
//! - [`mass_removal`]: detects a truncated list
//! - [`addresses`]: connects to a host name with several addresses
//! - [`percent`], [`formatting`]: formatting

pub mod addresses;
pub mod clock;
pub mod files;
pub mod formatting;
pub mod mass_removal;
pub mod percent;
pub mod text;

pub use castor_macros::boxed;
