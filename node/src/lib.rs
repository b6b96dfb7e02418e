//! The Castor SSO server.
//!
//! - [`app`]: connects all other modules
//! - [`serve`]: `castor serve`, from the configuration to the last signal
//! - [`routes`]: the table of all paths

pub mod app;
pub mod routes;
pub mod serve;
