//! A person adds a key (WebAuthn Level 3, section 7.1).

use serde::Deserialize;
use serde_json::json;

use super::authenticator_data::AuthenticatorData;
use super::cbor::{Item, Reader, set};
use super::credential::descriptors;
use super::public_key::ALGORITHMS;
use super::{
    Challenge, Credential, Person, Purpose, RelyingParty, TIMEOUT_MS, WebauthnError, client_data,
    for_page, read_answer,
};
use crate::base64url;

/// Most transports that are kept, and the longest name of one.
const TRANSPORTS_MAX: usize = 8;
const TRANSPORT_BYTES_MAX: usize = 32;

#[derive(Deserialize)]
struct Answer {
    response: Response,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    #[serde(rename = "clientDataJSON", with = "base64url")]
    client_data: Vec<u8>,
    #[serde(with = "base64url")]
    attestation_object: Vec<u8>,
    #[serde(default)]
    transports: Vec<String>,
}

impl RelyingParty {
    /// The options for `navigator.credentials.create`, as JSON with bytes in base64url.
    pub fn creation_options(
        &self,
        person: &Person<'_>,
        purpose: Purpose,
        challenge: &Challenge,
    ) -> String {
        let algorithms = ALGORITHMS.map(|number| json!({"type": "public-key", "alg": number}));
        // A passkey takes up memory in a hardware key, of which some have little.
        let mut selection =
            json!({"residentKey": "discouraged", "userVerification": purpose.user_verification()});
        if purpose == Purpose::Passkey {
            selection["residentKey"] = "required".into();
            // Older browsers know only this word.
            selection["requireResidentKey"] = true.into();
        }
        for_page(&json!({
            "rp": {"id": self.id(), "name": self.name()},
            "user": {"id": base64url::encode(person.handle), "name": person.name, "displayName": person.name},
            "challenge": base64url::encode(challenge),
            "pubKeyCredParams": algorithms,
            "timeout": TIMEOUT_MS,
            "excludeCredentials": descriptors(person.credentials),
            "authenticatorSelection": selection,
            "attestation": "none",
        }))
    }

    /// Verifies the answer to [`Self::creation_options`].
    ///
    /// *Security*: before you store the credential, refuse it if any person has one with the same id, and see to it that
    /// the challenge is accepted once.
    ///
    /// # Errors
    ///
    /// The first check that fails.
    pub fn register(
        &self,
        answer: &str,
        purpose: Purpose,
        challenge: &Challenge,
    ) -> Result<Credential, WebauthnError> {
        let Answer { response } = read_answer(answer)?;
        client_data::check(&response.client_data, "webauthn.create", challenge, self)?;
        let data = authenticator_data_of(&response.attestation_object)?;
        let data = AuthenticatorData::read(data, purpose, self)?;
        let attested = data.attested()?;
        let mut transports = response.transports;
        transports.retain(|name| name.len() <= TRANSPORT_BYTES_MAX);
        transports.truncate(TRANSPORTS_MAX);
        Ok(Credential {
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

/// The authenticator data in an attestation object. The statement beside it is ignored.
fn authenticator_data_of(attestation_object: &[u8]) -> Result<&[u8], WebauthnError> {
    let mut data = None;
    let read = Reader::new(attestation_object).and_then(|mut reader| {
        reader.map(|name, value| match (name, value) {
            (Item::Text("authData"), Item::Bytes(bytes)) => set(&mut data, bytes),
            _ => Ok(()),
        })
    });
    read.ok()
        .and(data)
        .ok_or(WebauthnError::Malformed("attestation object"))
}
