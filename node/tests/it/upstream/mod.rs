//! Signing in at other providers. The providers here say whatever a test wants; `make clients` tries real ones.

mod factors;
mod names;
mod oidc;
mod others;
mod quirks;
pub(crate) mod saml;
mod sign_out;
pub(crate) mod stage;
mod ways;
