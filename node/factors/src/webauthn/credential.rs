//! The stored record of a registered credential.

use serde::{Deserialize, Serialize};

use super::cbor::CborReader;
use super::{WebauthnError, public_key};
use crate::base64url;

/// See WebAuthn Level 3, section 4.
const MAX_CREDENTIAL_ID_BYTES: usize = 1023;

/// A credential record (WebAuthn Level 3, section 4). Records are stored for as long as the key is
/// in use, so field names must not change, and new fields need a default.
///
/// Nothing in it is secret, but the id links a key to its user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebauthnCredential {
    /// The id in unpadded base64url. It is unique across users.
    pub id: String,
    /// The public key as `COSE_Key`.
    #[serde(with = "base64url")]
    pub public_key: Vec<u8>,
    /// The signature counter. Many keys always report 0.
    #[serde(default)]
    pub sign_count: u32,
    /// The transports that the browser reported: `usb`, `nfc`, `internal`, …
    #[serde(default)]
    pub transports: Vec<String>,
    /// Whether the key verified the user by PIN or biometrics at registration.
    #[serde(default)]
    pub uv_initialized: bool,
    /// Whether the credential can be synced to other devices.
    #[serde(default)]
    pub backup_eligible: bool,
    /// Whether the credential is currently backed up.
    #[serde(default)]
    pub backup_state: bool,
    /// The model as a UUID, or zeros if unknown. It is unverified, so use it only to suggest a name
    /// for the key.
    #[serde(default)]
    pub aaguid: String,
}

impl WebauthnCredential {
    /// Checks that an imported record is usable.
    ///
    /// # Errors
    /// Fails if the id is malformed or the public key is unsupported.
    pub fn validate(&self) -> Result<(), WebauthnError> {
        let id = base64url::decode(&self.id);
        if !id.is_some_and(|id| (1..=MAX_CREDENTIAL_ID_BYTES).contains(&id.len())) {
            return Err(WebauthnError::Malformed("id"));
        }
        let key =
            CborReader::new(&self.public_key).and_then(|mut reader| public_key::parse(&mut reader));
        key.map(|_| ()).map_err(|_| WebauthnError::UnknownAlgorithm)
    }
}

/// A `PublicKeyCredentialDescriptor`.
#[derive(Serialize)]
pub(super) struct CredentialDescriptor<'a> {
    #[serde(rename = "type")]
    kind: &'static str,
    id: &'a str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    transports: &'a [String],
}

pub(super) fn descriptors(credentials: &[WebauthnCredential]) -> Vec<CredentialDescriptor<'_>> {
    let credentials = credentials.iter();
    credentials
        .map(|credential| CredentialDescriptor {
            kind: "public-key",
            id: &credential.id,
            transports: &credential.transports,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_format_is_stable() {
        let stored = r#"{"id":"-_8","public_key":"pQEC","sign_count":7,"transports":["usb"],"uv_initialized":true,"backup_eligible":true,"backup_state":false,"aaguid":"00000000-0000-0000-0000-000000000000"}"#;
        let credential = WebauthnCredential {
            id: "-_8".to_owned(),
            public_key: vec![0xa5, 1, 2],
            sign_count: 7,
            transports: vec!["usb".to_owned()],
            uv_initialized: true,
            backup_eligible: true,
            backup_state: false,
            aaguid: "00000000-0000-0000-0000-000000000000".to_owned(),
        };
        assert_eq!(serde_json::to_string(&credential).unwrap(), stored);
        assert_eq!(
            serde_json::from_str::<WebauthnCredential>(stored).unwrap(),
            credential
        );
        // The minimum that other servers export, plus a field from a later release.
        let minimal = r#"{"id":"-_8","public_key":"pQEC","later":[1]}"#;
        let parsed: WebauthnCredential = serde_json::from_str(minimal).unwrap();
        assert_eq!(
            (parsed.id, parsed.public_key),
            (credential.id, credential.public_key)
        );
    }
}
