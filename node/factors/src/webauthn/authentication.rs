//! The authentication ceremony (WebAuthn Level 3, section 7.2).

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

/// An unverified assertion from the browser.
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
    /// Parses the JSON that the page's script sends.
    ///
    /// # Errors
    /// Fails if the JSON is too long or malformed.
    pub fn parse(text: &str) -> Result<Self, WebauthnError> {
        parse_response(text)
    }

    /// Returns the credential id as the browser sent it.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the user handle, if there is one. Passkeys send it, so that the [`WebauthnUser`] can
    /// be found without a user name.
    pub fn user_handle(&self) -> Option<&[u8]> {
        // Some password managers send an empty handle instead of none.
        let handle = self.response.user_handle.as_ref()?.0.as_slice();
        (!handle.is_empty()).then_some(handle)
    }
}

/// The result of a successful authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedCredential {
    /// The updated credential record. It can be stored lazily, because no check depends on it.
    pub credential: WebauthnCredential,
    /// Whether the key verified the user by PIN or biometrics, which makes it two factors.
    pub user_verified: bool,
    /// Whether the key has a signature counter that did not increase. This suggests a clone, but
    /// some keys reset their counter, so report it rather than lock the user out.
    pub may_be_cloned: bool,
}

impl RelyingParty {
    /// Returns the options for `navigator.credentials.get`, as JSON with bytes in base64url. If
    /// `credentials` is empty, the browser offers all its passkeys for this relying party.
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

    /// Returns the arguments for the WebAuthn signal methods, as JSON keyed by method name. With
    /// `is_complete`, password managers may delete the user's other credentials.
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

    /// Verifies the response to [`Self::request_options`].
    ///
    /// *Security*: the caller must accept the challenge only once.
    ///
    /// # Errors
    /// Returns the error of the first check that fails.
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
