//! The cryptography and data formats of second factors.
//!
//! - [`totp`]: the codes of authenticator apps
//! - [`token`]: the codes of hardware tokens, whose parameters vary by vendor
//! - [`recovery`]: printed recovery codes
//! - [`webauthn`]: security keys and passkeys
//!
//! This crate performs no I/O, reads no clock and stores nothing. Times, random bytes and expected
//! values are arguments, and the caller must ensure that a code or challenge is accepted only once.
//! Untrusted input is bounded and never causes a panic. Secrets are zeroized on drop and never
//! printed.

mod base64url;
mod encoding;
pub mod recovery;
mod secret_text;
pub mod token;
pub mod totp;
pub mod webauthn;

pub use secret_text::SecretText;
