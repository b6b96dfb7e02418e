//! What both sides of SAML 2 need of XML, signatures, encryption and bindings.
//!
//! - [`binding`]: how the browser carries a message, from the query or the form to XML text and back
//! - [`xml`]: reads a message into a bounded tree, makes it canonical, writes text that is canonical already
//! - [`signature`]: signs and verifies an element or a query
//! - [`message`]: requests and responses as structs
//! - [`address`], [`encryption`], [`keys`], [`namespace`]: what they share
//!
//! One parser reads what is verified and what is used, so both always see the same message. Nothing here opens a file or
//! a connection or reads a clock, and no input from outside panics or takes more than its limits allow. The cryptographic
//! library draws the random numbers that signatures and encryption need.

pub mod address;
pub mod binding;
mod decryption;
pub mod encryption;
pub mod keys;
pub mod message;
pub mod metadata;
pub mod namespace;
pub mod signature;
mod time;
pub mod xml;

#[cfg(test)]
mod testdata;
