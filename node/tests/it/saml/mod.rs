//! The SAML identity provider: what it does with the messages of an application, and with those of strangers.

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
