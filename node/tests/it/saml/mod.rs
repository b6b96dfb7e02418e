//! The SAML identity provider: what it does with the messages of an application, and with those of strangers.

pub(crate) mod application;
mod client;
mod contexts;
mod definitions;
mod error_page;
mod federation;
mod fetched;
mod fields;
mod keys;
mod notice;
mod refusals;
mod sign_in;
mod sign_out;
