//! Tests the OpenID Connect provider.

mod apis;
mod apps;
mod claims;
mod client_auth;
mod client_credentials;
mod codes;
mod consent;
mod devices;
mod fixture;
mod hook_claims;
mod logout;
mod offline;
mod operators;
mod pages;
mod parameters;
mod passive;
mod query_parameters;
mod refresh;
mod revocation;
mod secret_throttle;
mod security;
mod separation;
mod sign_in;
