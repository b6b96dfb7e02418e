//! OpenID Connect and OAuth 2 messages, for both the provider and the client role.
//!
//! - [`jwk`], [`jws`]: keys and signed tokens
//! - [`claims`], [`subject`]: token claims and subject identifiers
//! - [`authorization`], [`redirect_uri`]: authorization requests and responses
//! - [`client_authentication`], [`token`]: token requests and responses
//! - [`device`]: the device authorization grant
//! - [`discovery`]: the provider's metadata
//! - [`relying_party`]: discovery and ID token validation in the client role
//! - [`duo`]: Duo's Universal Prompt
//!
//! This crate does no I/O, reads no clock and stores nothing. Times, random strings and expected
//! values are arguments, so the caller must ensure that a code or an assertion is accepted only
//! once. External input is limited in size and never causes a panic. Secrets, codes and tokens are
//! never printed.

pub mod authorization;
pub mod claims;
pub mod client_authentication;
pub mod device;
pub mod discovery;
pub mod duo;
pub mod jwk;
pub mod jws;
mod parameters;
pub mod redirect_uri;
pub mod relying_party;
mod secret;
pub mod subject;
pub mod token;

#[cfg(test)]
mod testdata;

pub use parameters::{ParameterError, parse_resources};
pub use secret::Secret;
