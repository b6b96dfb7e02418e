//! Helpers for all crates of the node. None of them depends on a setting, so a changed setting does not rebuild their users.
//!
//! - [`clock`]: the only code that reads the clocks and the random source
//! - [`files`]: bounded reads and atomic writes; [`text`]: the encodings of text files
//! - [`lists`]: detects a truncated list
//! - [`addresses`]: connects to a host name with several addresses
//! - [`percent`], [`words`]: formatting

pub mod addresses;
pub mod clock;
pub mod files;
pub mod lists;
pub mod percent;
pub mod text;
pub mod words;

pub use castor_macros::boxed;
