//! Administration and self-service: pages and APIs for operators, the help desk and users.
//!
//! - [`account`]: the self-service account page
//! - [`actuator`]: endpoints compatible with the actuator of Apereo CAS
//! - [`admin`]: the admin API on the administration socket
//! - [`console`]: the web console for operators
//! - `site`: code shared by the console and the account page

pub mod account;
pub mod actuator;
pub mod admin;
pub mod console;
mod site;
