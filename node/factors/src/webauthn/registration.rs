//! The registration ceremony (WebAuthn Level 3, section 7.1).

use serde::Deserialize;
use serde_json::json;

use super::authenticator_data::AuthenticatorData;
use super::cbor::{CborItem, CborReader, set_once};
use super::credential::descriptors;
use super::public_key::ALGORITHMS;
use super::{
    Challenge, CredentialUse, RelyingParty, TIMEOUT_MS, WebauthnCredential, WebauthnError,
    WebauthnUser, client_data, parse_response, to_embeddable_json,
};
use crate::base64url;

const MAX_TRANSPORTS: usize = 8;
const MAX_TRANSPORT_BYTES: usize = 32;

#[derive(Deserialize)]
struct RegistrationResponse {
    response: AttestationResponse,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AttestationResponse {
    #[serde(rename = "clientDataJSON", with = "base64url")]
    client_data: Vec<u8>,
    #[serde(with = "base64url")]
    attestation_object: Vec<u8>,
    #[serde(default)]
    transports: Vec<String>,
}

impl RelyingParty {
    /// Returns the options for `navigator.credentials.create`, as JSON with bytes in base64url.
    pub fn creation_options(
        &self,
        user: &WebauthnUser<'_>,
        purpose: CredentialUse,
        challenge: &Challenge,
    ) -> String {
        let algorithms = ALGORITHMS.map(|alg| json!({"type": "public-key", "alg": alg}));
        // A discoverable credential uses storage, which is scarce on some hardware keys.
        let mut selection =
            json!({"residentKey": "discouraged", "userVerification": purpose.user_verification()});
        if purpose == CredentialUse::Passkey {
            selection["residentKey"] = "required".into();
            // Older browsers support only this member.
            selection["requireResidentKey"] = true.into();
        }
        to_embeddable_json(&json!({
            "rp": {"id": self.id(), "name": self.name()},
            "user": {"id": base64url::encode(user.handle), "name": user.name, "displayName": user.name},
            "challenge": base64url::encode(challenge),
            "pubKeyCredParams": algorithms,
            "timeout": TIMEOUT_MS,
            "excludeCredentials": descriptors(user.credentials),
            "authenticatorSelection": selection,
            "attestation": "none",
        }))
    }

    /// Verifies the response to [`Self::creation_options`].
    ///
    /// *Security*: the caller must reject the credential if any user already has its id, and must
    /// accept the challenge only once.
    ///
    /// # Errors
    /// Returns the error of the first check that fails.
    pub fn register(
        &self,
        response_json: &str,
        purpose: CredentialUse,
        challenge: &Challenge,
    ) -> Result<WebauthnCredential, WebauthnError> {
        let RegistrationResponse { response } = parse_response(response_json)?;
        client_data::check(&response.client_data, "webauthn.create", challenge, self)?;
        let data = extract_authenticator_data(&response.attestation_object)?;
        let data = AuthenticatorData::parse(data, purpose, self)?;
        let attested = data.attested_credential()?;
        let mut transports = response.transports;
        transports.retain(|name| name.len() <= MAX_TRANSPORT_BYTES);
        transports.truncate(MAX_TRANSPORTS);
        Ok(WebauthnCredential {
            id: base64url::encode(attested.id),
            public_key: attested.public_key.to_owned(),
            sign_count: data.sign_count,
            transports,
            uv_initialized: data.user_verified(),
            backup_eligible: data.backup_eligible(),
            backup_state: data.backup_state(),
            aaguid: attested.aaguid,
        })
    }
}

/// Extracts `authData` from an attestation object. The attestation statement is ignored.
fn extract_authenticator_data(attestation_object: &[u8]) -> Result<&[u8], WebauthnError> {
    let mut data = None;
    let parsed = CborReader::new(attestation_object).and_then(|mut reader| {
        reader.read_map(|name, value| match (name, value) {
            (CborItem::Text("authData"), CborItem::Bytes(bytes)) => set_once(&mut data, bytes),
            _ => Ok(()),
        })
    });
    parsed
        .ok()
        .and(data)
        .ok_or(WebauthnError::Malformed("attestation object"))
}
