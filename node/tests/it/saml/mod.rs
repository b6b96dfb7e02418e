//! Tests the SAML 2 identity provider with valid and forged messages.

mod contexts;
mod definitions;
mod ecp;
mod error_page;
mod federation;
mod fields;
pub(crate) mod fixture;
mod keys;
mod logout;
mod notice;
mod refusals;
mod remote_metadata;
mod sign_in;
