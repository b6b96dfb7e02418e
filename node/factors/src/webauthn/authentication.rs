//! A person signs in with a key (WebAuthn Level 3, section 7.2).

use aws_lc_rs::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::json;

use super::authenticator_data::AuthenticatorData;
use super::cbor::CborReader;
use super::credential::descriptors;
use super::{
    Challenge, CredentialUse, RelyingParty, TIMEOUT_MS, WebauthnCredential, WebauthnError,
    WebauthnUser, client_data, parse_response, public_key, to_embeddable_json,
};
use crate::base64url;

/// The answer of a browser to a sign-in. Nothing in it is verified yet.
#[derive(Deserialize)]
pub struct WebauthnAssertion {
    id: String,
    response: AssertionResponse,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AssertionResponse {
    #[serde(rename = "clientDataJSON", with = "base64url")]
    client_data: Vec<u8>,
    #[serde(with = "base64url")]
    authenticator_data: Vec<u8>,
    #[serde(with = "base64url")]
    signature: Vec<u8>,
    user_handle: Option<UserHandle>,
}

#[derive(Deserialize)]
struct UserHandle(#[serde(with = "base64url")] Vec<u8>);

impl WebauthnAssertion {
    /// Reads the JSON that the page's script sends.
    ///
    /// # Errors
    ///
    /// [`WebauthnError::TooLong`] or [`WebauthnError::Malformed`].
    pub fn parse(text: &str) -> Result<Self, WebauthnError> {
        parse_response(text)
    }

    /// The id of the key, as the browser has written it.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// For whom the key was made, if it says so. Passkeys do: find the [`WebauthnUser`] with it when nobody has typed a name.
    pub fn user_handle(&self) -> Option<&[u8]> {
        // Some password managers send an empty handle instead of none.
        let handle = self.response.user_handle.as_ref()?.0.as_slice();
        (!handle.is_empty()).then_some(handle)
    }
}

/// A person has proved to have a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedCredential {
    /// The record of the key with what has changed. Store it when it is convenient: no check depends on it.
    pub credential: WebauthnCredential,
    /// Whether the key asked for a PIN, a fingerprint or a face. Then it counts as two factors.
    pub user_verified: bool,
    /// Whether the key counts its signatures, and has not counted on: a sign, but no proof, that somebody copied it. Tell
    /// the person, and do not lock anybody out: some keys begin again.
    pub may_be_cloned: bool,
}

impl RelyingParty {
    /// The options for `navigator.credentials.get`, as JSON with bytes in base64url. Without credentials, the browser
    /// offers all passkeys that it has for us.
    pub fn request_options(
        &self,
        credentials: &[WebauthnCredential],
        purpose: CredentialUse,
        challenge: &Challenge,
    ) -> String {
        to_embeddable_json(&json!({
            "challenge": base64url::encode(challenge),
            "rpId": self.id(),
            "timeout": TIMEOUT_MS,
            "allowCredentials": descriptors(credentials),
            "userVerification": purpose.user_verification(),
        }))
    }

    /// What a page tells password managers about a person, as JSON by the names of the browser's calls. With `is_complete`,
    /// they may delete all other keys of this person.
    pub fn signals(&self, user: &WebauthnUser<'_>, is_complete: bool) -> String {
        let (rp_id, user_id) = (self.id(), base64url::encode(user.handle));
        let mut signals = json!({
            "signalCurrentUserDetails": {"rpId": rp_id, "userId": user_id, "name": user.name, "displayName": user.name},
        });
        if is_complete {
            let ids: Vec<&str> = user.credentials.iter().map(|key| key.id.as_str()).collect();
            signals["signalAllAcceptedCredentials"] =
                json!({"rpId": rp_id, "userId": user_id, "allAcceptedCredentialIds": ids});
        }
        to_embeddable_json(&signals)
    }

    /// Verifies the answer to [`Self::request_options`].
    ///
    /// *Security*: see to it that the challenge is accepted once.
    ///
    /// # Errors
    ///
    /// The first check that fails.
    pub fn verify(
        &self,
        assertion: &WebauthnAssertion,
        user: &WebauthnUser<'_>,
        purpose: CredentialUse,
        challenge: &Challenge,
    ) -> Result<VerifiedCredential, WebauthnError> {
        let mut credentials = user.credentials.iter();
        let credential = credentials
            .find(|stored| stored.id == assertion.id)
            .ok_or(WebauthnError::UnknownKey)?;
        if assertion
            .user_handle()
            .is_some_and(|handle| handle != user.handle)
        {
            return Err(WebauthnError::UserHandleMismatch);
        }
        let response = &assertion.response;
        client_data::check(&response.client_data, "webauthn.get", challenge, self)?;
        let data = AuthenticatorData::parse(&response.authenticator_data, purpose, self)?;

        let mut reader =
            CborReader::new(&credential.public_key).map_err(|_| WebauthnError::UnknownAlgorithm)?;
        let key = public_key::parse(&mut reader).map_err(|_| WebauthnError::UnknownAlgorithm)?;
        let hash = digest(&SHA256, &response.client_data);
        let signed = [&response.authenticator_data, hash.as_ref()].concat();
        key.verify_sig(&signed, &response.signature)
            .map_err(|_| WebauthnError::InvalidSignature)?;

        let has_counter = data.sign_count != 0 || credential.sign_count != 0;
        let mut updated = credential.clone();
        updated.sign_count = data.sign_count;
        updated.backup_state = data.backup_state();
        Ok(VerifiedCredential {
            credential: updated,
            user_verified: data.user_verified(),
            may_be_cloned: has_counter && data.sign_count <= credential.sign_count,
        })
    }
}
