//! Login and logout, for all protocols.
//!
//! - [`consents`]: what people have allowed applications to learn
//! - [`factors`]: second factors
//! - [`gate`]: decides what a session opens
//! - [`mail`]: tells people by mail what happens to their second factors
//! - [`sign_in`]: signing in and out, the same for all protocols
//! - [`slo`]: single logout

pub mod consents;
pub mod factors;
pub mod mail;
pub mod sign_in;
pub mod slo;

pub use sign_in::gate;
