//! Signing in at other providers. The providers here say whatever a test wants; `make clients` tries real ones.

mod factors;
mod names;
mod oidc;
mod others;
mod saml;
mod sign_out;
mod stage;
mod ways;
