//! Security keys and passkeys (WebAuthn Level 3).
//!
//! - [`RelyingParty`]: the settings and both ceremonies
//! - [`RelyingParty::creation_options`], [`RelyingParty::register`]: registration (section 7.1)
//! - [`RelyingParty::request_options`], [`RelyingParty::verify`]: authentication (section 7.2)
//! - [`WebauthnCredential`]: the stored credential record
//!
//! Options and responses are JSON, which a small script passes to and from the browser API.
//! Attestation is neither requested nor verified, so the model of an authenticator is unknown.

mod authentication;
mod authenticator_data;
mod cbor;
mod client_data;
mod credential;
mod public_key;
mod registration;
mod relying_party;

use serde::de::DeserializeOwned;
use serde_json::Value;

pub use authentication::{VerifiedCredential, WebauthnAssertion};
pub use credential::WebauthnCredential;
pub use relying_party::{RelyingParty, RelyingPartyError};

/// Most responses have about 1 KiB. Attestation can add a few more.
pub const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// How long browsers wait for the user, as recommended in section 15.1.
const TIMEOUT_MS: u32 = 300_000;

/// Random bytes that are generated for one page and accepted once.
pub type Challenge = [u8; 32];

/// What a key is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialUse {
    /// A second factor after the password. Any key is accepted, even without a PIN.
    SecondFactor,
    /// A passwordless login. The key must verify the user by PIN or biometrics.
    Passkey,
}

impl CredentialUse {
    fn user_verification(self) -> &'static str {
        match self {
            Self::SecondFactor => "discouraged",
            Self::Passkey => "required",
        }
    }
}

/// The user account in a ceremony.
#[derive(Clone, Copy)]
pub struct WebauthnUser<'a> {
    /// The user handle of at most 64 bytes, shared by all of the user's credentials. It must be
    /// random, because some keys disclose it freely.
    pub handle: &'a [u8],
    /// The name that the browser shows beside the key.
    pub name: &'a str,
    pub credentials: &'a [WebauthnCredential],
}

/// An error from verifying a WebAuthn response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WebauthnError {
    #[error("the WebAuthn response is longer than {MAX_RESPONSE_BYTES} bytes")]
    TooLong,
    #[error(
        "the {0} of the WebAuthn response cannot be read; a browser extension may have changed it"
    )]
    Malformed(&'static str),
    #[error("the WebAuthn response is for a registration instead of a login, or vice versa")]
    TypeMismatch,
    #[error("the WebAuthn response is for a different or expired challenge; start again")]
    ChallengeMismatch,
    #[error("the WebAuthn request came from {0:?}, which is not an allowed origin")]
    ForeignOrigin(String),
    #[error("the WebAuthn request came from a cross-origin frame")]
    CrossOrigin,
    #[error("the WebAuthn response is for another relying party id")]
    RpIdMismatch,
    #[error("the key was not touched (no user presence)")]
    UserNotPresent,
    #[error("the key did not verify the user by PIN or biometrics; set a PIN for it")]
    UserNotVerified,
    #[error("the key supports none of the algorithms ES256, EdDSA and RS256")]
    UnknownAlgorithm,
    #[error("the user has not registered this key")]
    UnknownKey,
    #[error("the key belongs to another user")]
    UserHandleMismatch,
    #[error("the signature is wrong")]
    InvalidSignature,
}

/// Serializes JSON so that no string in it can close a `script` element.
fn to_embeddable_json(options: &Value) -> String {
    options.to_string().replace('<', "\\u003c")
}

fn parse_response<T: DeserializeOwned>(json: &str) -> Result<T, WebauthnError> {
    if json.len() > MAX_RESPONSE_BYTES {
        return Err(WebauthnError::TooLong);
    }
    serde_json::from_str(json).map_err(|_| WebauthnError::Malformed("JSON"))
}
