//! SAML 2 messages, bindings, signatures and encryption, for both the IdP and the SP role.
//!
//! - [`binding`]: encodes and decodes messages in queries and forms
//! - [`xml`]: a bounded parser, canonicalization, and a writer whose output is canonical
//! - [`signature`]: signs and verifies elements and queries
//! - [`message`]: requests and responses
//! - [`address`], [`encryption`], [`keys`], [`namespace`]: shared building blocks
//!
//! Signature verification and message processing use the same parser, so they always see the same
//! message. This crate does no I/O and reads no clock. External input never causes a panic, and its
//! resource use is limited. The cryptographic library supplies the randomness for signatures and
//! encryption.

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
