//! One file per endpoint.

mod assets;
mod login;
mod login_form;
mod logout;
mod passwords;
mod proxy;
mod public_paths;
mod rest;
mod saml_validate;
mod throttle;
mod validate;
mod warn;
