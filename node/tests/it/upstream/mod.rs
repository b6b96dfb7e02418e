//! Signing in at other providers. The providers here say whatever a test wants; `make clients` tries real ones.

mod factors;
pub(crate) mod fixture;
mod login_methods;
mod logout;
mod names;
mod oidc;
mod others;
mod quirks;
pub(crate) mod saml;
