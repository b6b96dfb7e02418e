//! Tests login at external IdPs. The IdPs here are scripted mocks; `make clients` tests real ones.

mod factors;
pub(crate) mod fixture;
mod login_methods;
mod logout;
mod names;
mod oidc;
mod other_protocols;
mod quirks;
pub(crate) mod saml;
