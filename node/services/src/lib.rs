//! The registered applications: who may use them, and what they learn.
//!
//! - [`definition`]: one registered service from its JSON text
//! - [`mod@file`]: a folder of definitions; a mistake affects only its own definition
//! - [`history`]: what the folder had, for what is gone or cannot be read now; [`backup`]: the same over a restart
//! - [`registry`]: the set in force; the first definition that covers a service URL counts
//! - [`stored`]: definitions that the cluster keeps itself
//! - [`dry_run`]: what would happen to a URL, and to a person there
//! - `rivals`: two definitions for one address; [`base_url`]: one that never counts; [`duplicates`]: two for one SAML application
//! - [`access`], [`handlers`], [`participation`]: who may use a service, and with which session
//! - [`hook_attributes`]: what the login hook may add; [`rules`]: conditions on attributes; [`roles`]: who is an operator
//! - [`generations`]: when a service was disabled or deleted; [`user_view`]: what a protocol may read of a user
//! - [`factors`]: the kinds of second factors; [`authn_context`]: what SAML calls them
//! - [`factor_policy`]: who needs one, and by which rule
//! - [`release`]: which name and attributes it sees; [`key`]: what is encrypted for it; [`attribute_names`]: what SAML calls attributes
//! - [`proxy`]: whether it may proxy; [`saml`]: the terms for SAML 2 service providers; [`uploaded`]: their metadata
//! - [`oidc`]: the terms for clients of OpenID Connect and OAuth 2, and what they learn; [`connect`]: connects one
//! - [`service_url`]: the URL that an application names when it asks; [`dot_segments`]: paths that browsers change
//! - [`pattern`]: Java regular expressions; [`json`] and [`yaml`]: the text of definitions, with line numbers

pub mod access;
pub mod attribute_names;
pub mod authn_context;
pub mod backup;
pub mod base_url;
pub mod connect;
pub mod definition;
pub mod dot_segments;
pub mod dry_run;
pub mod duo;
pub mod duplicates;
pub mod factor_policy;
pub mod factors;
pub mod file;
pub mod generations;
pub mod handlers;
pub mod history;
pub mod hook_attributes;
mod index;
pub mod json;
pub mod key;
pub mod oidc;
mod overlap;
pub mod participation;
pub mod pattern;
pub mod proxy;
pub mod registry;
pub mod release;
pub mod roles;
pub mod rules;
pub mod saml;
pub mod service_url;
pub mod stored;
#[cfg(test)]
mod testing;
pub mod uploaded;
pub mod upstream;
pub mod url;
pub mod user_view;
pub mod yaml;

pub use definition::{RegisteredService, ResponseType};
pub use registry::ServiceRegistry;
