//! Client data (WebAuthn Level 3, section 5.8.1).

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{Challenge, RelyingParty, WebauthnError};
use crate::base64url;

/// Limits how much of a foreign origin an error quotes.
const MAX_QUOTED_CHARS: usize = 100;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClientData {
    #[serde(rename = "type")]
    kind: String,
    challenge: String,
    origin: String,
    cross_origin: Option<bool>,
    top_origin: Option<IgnoredAny>,
}

/// Checks the type, the challenge and the origin.
pub(super) fn check(
    json: &[u8],
    kind: &str,
    challenge: &Challenge,
    party: &RelyingParty,
) -> Result<(), WebauthnError> {
    // A byte order mark is covered by the signature, but is not part of the JSON.
    let json = json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json);
    let data: ClientData =
        serde_json::from_slice(json).map_err(|_| WebauthnError::Malformed("client data"))?;
    if data.kind != kind {
        return Err(WebauthnError::TypeMismatch);
    }
    if data.challenge != base64url::encode(challenge) {
        return Err(WebauthnError::ChallengeMismatch);
    }
    if !party.allows_origin(&data.origin) {
        return Err(WebauthnError::ForeignOrigin(
            data.origin.chars().take(MAX_QUOTED_CHARS).collect(),
        ));
    }
    if data.cross_origin == Some(true) || data.top_origin.is_some() {
        return Err(WebauthnError::CrossOrigin);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_and_unknown_members_are_ignored() {
        let party = RelyingParty::new("a.edu", "A", &["https://a.edu"]).unwrap();
        let challenge = "A".repeat(43);
        let json = format!(
            "\u{feff}{{\"type\":\"webauthn.get\",\"challenge\":\"{challenge}\",\"origin\":\"https://a.edu\",\
             \"topOrigin\":null,\"tokenBinding\":{{\"status\":\"supported\"}}}}"
        );
        let verify = |kind| check(json.as_bytes(), kind, &[0; 32], &party);
        assert_eq!(verify("webauthn.get"), Ok(()));
        assert_eq!(verify("webauthn.create"), Err(WebauthnError::TypeMismatch));
    }
}
