//! Tests the CAS endpoints, with one file for each.

mod assets;
mod login;
mod login_form;
mod logout;
mod passwords;
mod proxy;
mod public_paths;
mod rest;
pub(crate) mod saml_validate;
mod throttle;
mod validate;
mod warn;
