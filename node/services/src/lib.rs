//! The registered applications: who may use them, and what they learn.
//!
//! - [`definition`]: one registered service from its JSON text
//! - [`mod@file`]: a folder of definitions; a mistake affects only its own definition
//! - [`before`]: what the folder had, for what is gone or cannot be read now; [`copies`]: the same over a restart
//! - [`registry`]: the set in force; the first definition that covers a service URL counts
//! - [`stored`]: definitions that the cluster keeps itself
//! - [`trial`]: what would happen to a URL, and to a person there
//! - `rivals`: two definitions for one address; [`address`]: one that never counts; [`twins`]: two for one SAML application
//! - [`access`], [`handlers`], [`participation`]: who may use a service, and with which session
//! - [`hook_attributes`]: what the login hook may add; [`rules`]: conditions on attributes; [`roles`]: who is an operator
//! - [`generations`]: when a service was disabled or deleted; [`user_view`]: what a protocol may read of a user
//! - [`factors`]: the kinds of second factors; [`contexts`]: what SAML calls them
//! - [`factor_policy`]: who needs one, and by which rule
//! - [`release`]: which name and attributes it sees; [`key`]: what is encrypted for it; [`official`]: what SAML calls attributes
//! - [`proxy`]: whether it may proxy; [`saml`]: the terms for SAML 2 service providers; [`uploaded`]: their metadata
//! - [`oidc`]: the terms for clients of OpenID Connect and OAuth 2, and what they learn; [`connect`]: connects one
//! - [`service_url`]: the URL that an application names when it asks; [`dots`]: paths that browsers change
//! - [`pattern`]: Java regular expressions; [`json`] and [`yaml`]: the text of definitions, with line numbers

pub mod access;
pub mod address;
pub mod before;
pub mod connect;
pub mod contexts;
pub mod copies;
pub mod definition;
pub mod dots;
pub mod duo;
pub mod factor_policy;
pub mod factors;
pub mod file;
pub mod generations;
pub mod handlers;
pub mod hook_attributes;
mod index;
pub mod json;
pub mod key;
pub mod official;
pub mod oidc;
pub mod participation;
pub mod pattern;
pub mod proxy;
pub mod registry;
pub mod release;
mod rivals;
pub mod roles;
pub mod rules;
pub mod saml;
pub mod service_url;
pub mod stored;
#[cfg(test)]
mod testing;
pub mod trial;
pub mod twins;
pub mod uploaded;
pub mod upstream;
pub mod url;
pub mod user_view;
pub mod yaml;

pub use definition::{RegisteredService, ResponseType};
pub use registry::Registry;
