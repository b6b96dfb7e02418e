//! The OpenID Connect provider: what applications get from it, and what strangers do not.

mod apis;
mod application;
mod apps;
mod claims;
mod client_credentials;
mod clients;
mod codes;
mod consent;
mod devices;
mod guessed_secrets;
mod hook_claims;
mod logout;
mod offline;
mod operators;
mod parameters;
mod passive;
mod refresh;
mod revocation;
mod separation;
mod sign_in;
mod strangers;
