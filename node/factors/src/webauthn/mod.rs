//! Security keys and passkeys (WebAuthn Level 3).
//!
//! - [`RelyingParty`]: the settings, and both ceremonies
//! - [`RelyingParty::creation_options`], [`RelyingParty::register`]: a person adds a key (section 7.1)
//! - [`RelyingParty::request_options`], [`RelyingParty::verify`]: a person signs in with it (section 7.2)
//! - [`WebauthnCredential`]: what is stored of a key
//!
//! Options and answers are JSON; a small script of the page stands between them and the browser. Attestation is neither
//! asked for nor checked, so nothing here can tell which model a key is.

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

/// Longest answer that is read, in bytes. Most have about 1 KiB; attestation can add some more.
pub const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// How long browsers wait for a person, as the standard recommends (section 15.1).
const TIMEOUT_MS: u32 = 300_000;

/// Random bytes, made for one page and accepted once.
pub type Challenge = [u8; 32];

/// What a key is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialUse {
    /// After the password. Any key will do, also one without a PIN.
    SecondFactor,
    /// Without a password. The key must ask for a PIN, a fingerprint or a face.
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

/// The owner of keys.
#[derive(Clone, Copy)]
pub struct WebauthnUser<'a> {
    /// At most 64 random bytes, the same for all keys of the person. Some keys show it to everybody, so no name can be
    /// computed from it.
    pub handle: &'a [u8],
    /// The name that the browser shows beside the key.
    pub name: &'a str,
    pub credentials: &'a [WebauthnCredential],
}

/// Why an answer is refused.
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

/// JSON that can stand in a `script` element, too: no text in it ends the element.
fn to_embeddable_json(options: &Value) -> String {
    options.to_string().replace('<', "\\u003c")
}

fn parse_response<T: DeserializeOwned>(json: &str) -> Result<T, WebauthnError> {
    if json.len() > MAX_RESPONSE_BYTES {
        return Err(WebauthnError::TooLong);
    }
    serde_json::from_str(json).map_err(|_| WebauthnError::Malformed("JSON"))
}
