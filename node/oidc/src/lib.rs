//! Messages of OpenID Connect and OAuth 2, for the provider and for clients.
//!
//! - [`jwk`], [`jws`]: keys and signed tokens
//! - [`claims`], [`subject`]: what tokens say about a sign-in and a person
//! - [`authorization`], [`redirect_uri`]: what the browser brings from an application, and takes back
//! - [`client_authentication`], [`token`]: what the application itself sends, and gets
//! - [`device`]: codes for devices on which nobody can sign in
//! - [`discovery`]: how a provider describes itself
//! - [`relying_party`]: what a client reads of that, and when a token counts for it
//! - [`duo`]: Duo's Universal Prompt
//!
//! Nothing here opens a connection, reads a clock or stores anything: times, random texts and expected values are
//! arguments. So the caller must see to it that a code or an assertion is accepted once. No input from outside panics, and
//! each has a limit. Secrets, codes and tokens are never printed.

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
