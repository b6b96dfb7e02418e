//! The service registry: which services exist, who may use them, and which attributes they receive.
//!
//! Loading:
//!
//! - [`definition`] parses one service definition, using [`json`], [`yaml`] and [`pattern`] (Java
//!   regular expressions).
//! - [`mod@file`] loads a folder of definitions, and [`stored`] adds those stored in the cluster.
//! - [`names`] resolves what definitions refer to in the configuration.
//! - [`history`] and [`backup`] keep definitions active when their files vanish or become
//!   unreadable.
//!
//! Lookup:
//!
//! - [`registry`] finds the first definition that matches a [`service_url`].
//! - [`dry_run`] explains a lookup to an operator. [`base_url`] and [`duplicates`] find conflicting
//!   definitions, [`mistakes`] misleading ones, and [`differences`] those that behave differently
//!   in Apereo CAS.
//!
//! Policies:
//!
//! - [`access`], [`handlers`] and [`participation`] decide who may use a service, and with which
//!   session.
//! - [`factor_policy`] decides who needs MFA, and [`proxy`] whether a service may proxy.
//! - [`release`] selects the user name and attributes that a service receives.
//! - [`saml`] and [`oidc`] hold the settings of SAML SPs and OIDC clients.

pub mod access;
pub mod attribute_names;
pub mod authn_context;
pub mod backup;
pub mod base_url;
pub mod connect;
pub mod credentials;
pub mod definition;
pub mod differences;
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
pub mod last_use;
pub mod mistakes;
pub mod names;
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
