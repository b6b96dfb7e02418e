//! What second factors need of cryptography and formats.
//!
//! - [`totp`]: codes that change every 30 seconds, as authenticator apps show them
//! - [`token`]: the same for hardware tokens, whose makers choose other lengths
//! - [`recovery`]: codes on paper, for those who have lost the rest
//! - [`webauthn`]: security keys and passkeys
//!
//! Nothing here opens a file or a connection, reads a clock or stores anything: times, random bytes and expected values
//! are arguments. So the caller must see to it that a code or a challenge is accepted once. No input from outside panics,
//! and each has a limit. Secrets are wiped when they are dropped, and never printed.

mod base64url;
mod encoding;
pub mod recovery;
mod secret_text;
pub mod token;
pub mod totp;
pub mod webauthn;

pub use secret_text::SecretText;
