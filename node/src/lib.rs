//! The Castor SSO server.
//!
//! - [`app`] wires all components together.
//! - [`serve`] implements `castor serve`, from loading the configuration to shutdown.
//! - [`routes`] lists all HTTP paths.

pub mod app;
pub mod routes;
pub mod serve;
