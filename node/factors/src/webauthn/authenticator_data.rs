//! Authenticator data (WebAuthn Level 3, section 6.1).

use aws_lc_rs::digest::{SHA256, digest};

use super::cbor::CborReader;
use super::{CredentialUse, RelyingParty, WebauthnError, public_key};

const USER_PRESENT: u8 = 1;
const USER_VERIFIED: u8 = 1 << 2;
const BACKUP_ELIGIBLE: u8 = 1 << 3;
const BACKUP_STATE: u8 = 1 << 4;
const ATTESTED: u8 = 1 << 6;

const MAX_CREDENTIAL_ID_BYTES: usize = 1023;

const MALFORMED: WebauthnError = WebauthnError::Malformed("authenticator data");

pub(super) struct AuthenticatorData<'a> {
    rp_id_hash: &'a [u8; 32],
    flags: u8,
    pub(super) sign_count: u32,
    rest: &'a [u8],
}

pub(super) struct AttestedCredential<'a> {
    pub(super) aaguid: String,
    pub(super) id: &'a [u8],
    /// A `COSE_Key` that has been checked to be usable.
    pub(super) public_key: &'a [u8],
}

impl<'a> AuthenticatorData<'a> {
    /// Parses the data, and checks the RP id hash and the flags.
    pub(super) fn parse(
        bytes: &'a [u8],
        purpose: CredentialUse,
        party: &RelyingParty,
    ) -> Result<Self, WebauthnError> {
        let data = Self::split(bytes).ok_or(MALFORMED)?;
        if *data.rp_id_hash != *digest(&SHA256, party.id().as_bytes()).as_ref() {
            return Err(WebauthnError::RpIdMismatch);
        }
        if data.flags & USER_PRESENT == 0 {
            return Err(WebauthnError::UserNotPresent);
        }
        if purpose == CredentialUse::Passkey && !data.user_verified() {
            return Err(WebauthnError::UserNotVerified);
        }
        if data.backup_state() && !data.backup_eligible() {
            return Err(MALFORMED);
        }
        Ok(data)
    }

    fn split(bytes: &'a [u8]) -> Option<Self> {
        let (rp_id_hash, rest) = bytes.split_first_chunk()?;
        let ([flags], rest) = rest.split_first_chunk()?;
        let (sign_count, rest) = rest.split_first_chunk()?;
        Some(Self {
            rp_id_hash,
            flags: *flags,
            sign_count: u32::from_be_bytes(*sign_count),
            rest,
        })
    }

    pub(super) fn user_verified(&self) -> bool {
        self.flags & USER_VERIFIED != 0
    }

    pub(super) fn backup_eligible(&self) -> bool {
        self.flags & BACKUP_ELIGIBLE != 0
    }

    pub(super) fn backup_state(&self) -> bool {
        self.flags & BACKUP_STATE != 0
    }

    /// Parses the attested credential data of a registration. Extensions are ignored, because none
    /// were requested.
    pub(super) fn attested_credential(&self) -> Result<AttestedCredential<'a>, WebauthnError> {
        if self.flags & ATTESTED == 0 {
            return Err(MALFORMED);
        }
        let (aaguid, rest) = self.rest.split_first_chunk().ok_or(MALFORMED)?;
        let (length, rest) = rest.split_first_chunk().ok_or(MALFORMED)?;
        let length = usize::from(u16::from_be_bytes(*length));
        let (id, key) = rest.split_at_checked(length).ok_or(MALFORMED)?;
        if !(1..=MAX_CREDENTIAL_ID_BYTES).contains(&id.len()) {
            return Err(MALFORMED);
        }
        let mut reader = CborReader::new(key).map_err(|_| MALFORMED)?;
        public_key::parse(&mut reader).map_err(|_| WebauthnError::UnknownAlgorithm)?;
        let length = key.len() - reader.rest().len();
        let public_key = key.get(..length).ok_or(MALFORMED)?;
        Ok(AttestedCredential {
            aaguid: format_uuid(aaguid),
            id,
            public_key,
        })
    }
}

fn format_uuid(bytes: &[u8; 16]) -> String {
    [0..4, 4..6, 6..8, 8..10, 10..16]
        .map(|group| hex::encode(&bytes[group]))
        .join("-")
}
