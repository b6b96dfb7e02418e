//! WebAuthn security keys and passkeys, which sign a challenge that is bound to one page and host.

mod relying_party;

use castor_documents::DocumentId;
use castor_factors::webauthn::{
    Challenge, CredentialUse, RelyingParty, VerifiedCredential, WebauthnAssertion,
    WebauthnCredential, WebauthnUser,
};
use hex::FromHex as _;
use minijinja::{Value, context};
use serde::{Deserialize, Serialize};

use super::{
    AccountTemplates, ChallengeSeed, EnrollFn, EnrolledAuthenticator, EnrollmentError,
    FactorContext, FactorFuture, FactorKind, FactorOutcome, FactorResponse,
    ImportAuthenticatorError, unique_name,
};
use crate::factors::record::{AddAuthenticatorError, MfaRecord, sanitize_name};
use crate::factors::{CodeVerification, MfaManager, record_id};
use castor_audit::AuditAction;
use castor_cluster::documents::{Documents, SECOND_FACTOR};
use castor_config::Config;
use castor_proto::time::WallMs;
use castor_services::factors::Factor;
use castor_user::UserName;

pub use relying_party::{RpIdError, check_rp_id, relying_party};

/// Appended to the encoded seed of a passkey.
const PASSKEY_SUFFIX: &str = "!";
/// The signature counter is stored only when it has grown by this much, to avoid a write to all
/// disks at every login.
const SIGN_COUNT_STORE_INTERVAL: u32 = 10;

/// Implements `FactorKind` for WebAuthn.
#[derive(Debug)]
pub struct WebauthnFactor;

/// A security key or passkey.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SecurityKey {
    /// The name that the user chose.
    pub name: String,
    /// The time of enrollment.
    pub since: WallMs,
    /// The public key credential.
    pub credential: WebauthnCredential,
    /// Whether it can be used without a password. Older releases drop this field.
    #[serde(rename = "alone", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_passkey: bool,
    /// The last passwordless login, accurate to a day, in milliseconds since the Unix epoch.
    #[serde(rename = "used", default, skip_serializing_if = "Option::is_none")]
    pub last_used: Option<WallMs>,
}

/// A security key that is imported from another server.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedSecurityKey {
    /// The name that the user chose.
    pub name: String,
    /// The original time of enrollment, if known.
    pub since: Option<WallMs>,
    /// The user handle, in hexadecimal. It must be preserved, because a passkey sends it at every
    /// login.
    pub handle: String,
    /// The public key credential.
    pub credential: WebauthnCredential,
}

impl ImportedSecurityKey {
    pub(in crate::factors) fn import_into(
        &self,
        factors: &MfaManager,
        record: &mut MfaRecord,
    ) -> Result<(), ImportAuthenticatorError> {
        self.credential.validate()?;
        let key = SecurityKey {
            name: sanitize_name(&self.name, "Key"),
            since: self.since.unwrap_or_else(|| factors.tickets.wall_now()),
            credential: self.credential.clone(),
            is_passkey: false,
            last_used: None,
        };
        record.add_key(key, &self.handle)?;
        Ok(())
    }
}

impl FactorKind for WebauthnFactor {
    fn is_available(&self, config: &Config) -> bool {
        relying_party(config).is_some()
    }

    fn needs_script(&self) -> bool {
        true
    }

    fn is_single_use(&self) -> bool {
        false
    }

    fn max_per_user(&self) -> usize {
        20
    }

    fn authenticators<'r>(&self, record: &'r MfaRecord) -> Vec<EnrolledAuthenticator<'r>> {
        let to_info = |key: &'r SecurityKey| EnrolledAuthenticator {
            id: &key.credential.id,
            name: &key.name,
            enrolled_at: key.since,
        };
        record.keys.iter().map(to_info).collect()
    }

    fn name_mut<'r>(&self, record: &'r mut MfaRecord, id: &str) -> Option<&'r mut String> {
        Some(&mut record.key_mut(id)?.name)
    }

    fn remove(&self, record: &mut MfaRecord, id: &str) -> Option<String> {
        let mut keys = record.keys.iter();
        let index = keys.position(|key| key.credential.id == id)?;
        Some(record.keys.remove(index).name)
    }

    fn account_templates(&self) -> AccountTemplates {
        &[("key.html", include_str!("account.html"))]
    }

    fn encode_seed(&self, seed: &ChallengeSeed) -> Vec<u8> {
        let suffix = if seed.is_passkey { PASSKEY_SUFFIX } else { "" };
        [
            &decode_hex(&seed.challenge),
            seed.handle.as_bytes(),
            suffix.as_bytes(),
        ]
        .concat()
    }

    fn decode_seed(&self, encoded: &[u8]) -> Option<ChallengeSeed> {
        let (challenge, handle) = encoded.split_first_chunk::<32>()?;
        let handle = std::str::from_utf8(handle).ok()?;
        Some(ChallengeSeed {
            is_passkey: handle.ends_with(PASSKEY_SUFFIX),
            challenge: hex::encode(challenge),
            handle: handle.trim_end_matches(PASSKEY_SUFFIX).to_owned(),
            ..ChallengeSeed::default()
        })
    }

    fn challenge_view(&self, context: &FactorContext<'_>) -> Option<Value> {
        let party = relying_party(context.config)?;
        let credentials = context.record.credentials();
        let options = party.request_options(
            &credentials,
            CredentialUse::SecondFactor,
            &challenge(context.seed)?,
        );
        (!credentials.is_empty()).then(|| context! { options, call => "get" })
    }

    fn enrollment_view(&self, context: &FactorContext<'_>) -> Option<Value> {
        let party = relying_party(context.config)?;
        let user = WebauthnUser {
            handle: &decode_hex(&context.seed.handle),
            name: context.user.as_str(),
            credentials: &context.record.credentials(),
        };
        let options =
            party.creation_options(&user, purpose(context.seed), &challenge(context.seed)?);
        Some(context! { options, call => "create", is_passkey => context.seed.is_passkey })
    }

    fn verify<'a>(
        &'a self,
        factors: &'a MfaManager,
        context: &FactorContext<'a>,
        response: FactorResponse<'a>,
    ) -> FactorFuture<'a, FactorOutcome> {
        let record = context.record;
        let party = relying_party(context.config).zip(challenge(context.seed));
        let verified = party.and_then(|(party, challenge)| {
            record.verify_assertion(&party, response.text, &challenge)
        });
        let verification = match verified {
            Some(_) => CodeVerification::Valid,
            None => CodeVerification::Invalid,
        };
        factors.count_verification(Factor::SecurityKey.names().label, verification);
        Box::pin(async move {
            let mut audit_note = None;
            if let Some(verified) = verified {
                factors.record_key_use(record, &verified.credential).await;
                let note = "its count of signatures has not grown";
                audit_note = verified
                    .may_be_cloned
                    .then_some((AuditAction::SecurityKeyCopied, note));
            }
            FactorOutcome {
                verification,
                audit_note,
            }
        })
    }

    fn verify_enrollment<'a>(
        &'a self,
        factors: &'a MfaManager,
        context: &FactorContext<'a>,
        response: FactorResponse<'a>,
    ) -> FactorFuture<'a, Result<EnrollFn, EnrollmentError>> {
        let (user, handle) = (context.user, context.seed.handle.as_str());
        let purpose = purpose(context.seed);
        let party = relying_party(context.config).zip(challenge(context.seed));
        Box::pin(async move {
            let (party, challenge) = party.ok_or(CodeVerification::Invalid)?;
            let credential =
                factors.verify_registration(user, &party, purpose, response.text, &challenge);
            let key = SecurityKey {
                name: sanitize_name(
                    response.name,
                    if purpose == CredentialUse::Passkey {
                        "Passkey"
                    } else {
                        "Key"
                    },
                ),
                since: factors.tickets.wall_now(),
                credential: credential.await?,
                is_passkey: purpose == CredentialUse::Passkey,
                last_used: None,
            };
            let handle = handle.to_owned();
            let enroll = move |record: &mut MfaRecord| record.add_key(key.clone(), &handle);
            Ok(Box::new(enroll) as EnrollFn)
        })
    }
}

/// The size limit of a record, checked when a key is added. A sealed value holds 16 KiB, and
/// recovery codes must still fit.
const MAX_RECORD_BYTES: usize = 14 << 10;

fn purpose(seed: &ChallengeSeed) -> CredentialUse {
    if seed.is_passkey {
        CredentialUse::Passkey
    } else {
        CredentialUse::SecondFactor
    }
}

/// Returns the WebAuthn signals that the account page sends to password managers, or `None` if the
/// user never had a key. `is_complete` means that the record is known to contain all of the user's
/// keys.
pub fn signals(config: &Config, record: &MfaRecord, is_complete: bool) -> Option<String> {
    let user = WebauthnUser {
        handle: &decode_hex(&record.handle),
        name: record.user.as_str(),
        credentials: &record.credentials(),
    };
    let party = relying_party(config).filter(|_| !record.handle.is_empty())?;
    Some(party.signals(&user, is_complete))
}

fn challenge(seed: &ChallengeSeed) -> Option<Challenge> {
    Challenge::try_from(decode_hex(&seed.challenge)).ok()
}

/// Skips invalid pairs of digits, which an imported user handle may have.
pub(in crate::factors) fn decode_hex(digits: &str) -> Vec<u8> {
    let pairs = digits.as_bytes().chunks_exact(2);
    pairs.flat_map(<[u8; 1]>::from_hex).flatten().collect()
}

impl MfaRecord {
    /// Returns the key with this credential id.
    pub fn key_mut(&mut self, id: &str) -> Option<&mut SecurityKey> {
        self.keys.iter_mut().find(|key| key.credential.id == id)
    }

    pub(in crate::factors) fn credentials(&self) -> Vec<WebauthnCredential> {
        self.keys.iter().map(|key| key.credential.clone()).collect()
    }

    /// Adds a key with the user handle `handle` and returns its name. Adding it again has no
    /// effect, because a form can be submitted twice.
    ///
    /// # Errors
    /// Fails if the record is full, or if its keys have a different user handle.
    pub fn add_key(
        &mut self,
        mut key: SecurityKey,
        handle: &str,
    ) -> Result<String, AddAuthenticatorError> {
        let mut keys = self.keys.iter();
        if let Some(existing) = keys.find(|existing| existing.credential.id == key.credential.id) {
            return Ok(existing.name.clone());
        }
        if self.keys.len() >= WebauthnFactor.max_per_user() {
            return Err(AddAuthenticatorError::Full(WebauthnFactor.max_per_user()));
        }
        if self.keys.is_empty() {
            handle.clone_into(&mut self.handle);
        } else if self.handle != handle {
            return Err(AddAuthenticatorError::UserHandleMismatch);
        }
        key.name = unique_name(&WebauthnFactor, self, &key.name);
        let name = key.name.clone();
        self.keys.push(key);
        // A credential id can be up to 1,023 bytes long.
        if serde_json::to_vec(self).is_ok_and(|text| text.len() > MAX_RECORD_BYTES) {
            self.keys.pop();
            return Err(AddAuthenticatorError::Full(self.keys.len()));
        }
        Ok(name)
    }

    /// Verifies an assertion against the keys of this record.
    fn verify_assertion(
        &self,
        party: &RelyingParty,
        response: &str,
        challenge: &Challenge,
    ) -> Option<VerifiedCredential> {
        let user = WebauthnUser {
            handle: &decode_hex(&self.handle),
            name: self.user.as_str(),
            credentials: &self.credentials(),
        };
        WebauthnAssertion::parse(response)
            .and_then(|response| {
                party.verify(&response, &user, CredentialUse::SecondFactor, challenge)
            })
            .inspect_err(|error| tracing::debug!(%error, "a security key was refused"))
            .ok()
    }
}

impl MfaManager {
    /// Verifies a registration, and checks that no other user has the credential.
    async fn verify_registration(
        &self,
        user: &UserName,
        party: &RelyingParty,
        purpose: CredentialUse,
        response: &str,
        challenge: &Challenge,
    ) -> Result<WebauthnCredential, EnrollmentError> {
        let credential = party
            .register(response, purpose, challenge)
            .map_err(EnrollmentError::Webauthn)?;
        let (documents, own_record_id) = (self.documents.clone(), record_id(user));
        let id = credential.id.clone();
        let search = castor_util::blocking::spawn(move || {
            is_enrolled_by_other_user(&documents, &own_record_id, &id)
        });
        let is_taken = search.await.unwrap_or(true);
        (!is_taken)
            .then_some(credential)
            .ok_or(CodeVerification::Invalid.into())
    }

    /// Resets the failure count and stores the signature counter, by which cloned keys are
    /// detected.
    pub async fn record_key_use(&self, record: &MfaRecord, credential: &WebauthnCredential) {
        self.reset_failures(record).await;
        self.store_sign_count(record, credential).await;
    }

    pub(in crate::factors) async fn store_sign_count(
        &self,
        record: &MfaRecord,
        credential: &WebauthnCredential,
    ) {
        let apply = |record: &mut MfaRecord| {
            let mut keys = record.keys.iter_mut().map(|key| &mut key.credential);
            let existing = keys.find(|existing| existing.id == credential.id);
            let existing = existing.filter(|existing| {
                existing
                    .sign_count
                    .saturating_add(SIGN_COUNT_STORE_INTERVAL)
                    <= credential.sign_count
            });
            existing
                .map(|existing| existing.clone_from(credential))
                .is_some()
        };
        if apply(&mut record.clone())
            && let Err(error) = self.update(&record.user, record.user.as_str(), apply).await
        {
            tracing::warn!(%error, "the signature counter of a security key was not stored");
        }
    }
}

/// Decrypts and searches the records of all other users.
fn is_enrolled_by_other_user(documents: &Documents, own_record_id: &DocumentId, id: &str) -> bool {
    let versions: Vec<_> = {
        let stored = documents.versions().read();
        let others = stored.by_kind(SECOND_FACTOR);
        let others = others.filter(|version| version.id() != own_record_id);
        others.cloned().collect()
    };
    versions.iter().any(|version| {
        let text = documents.plaintext(version).ok().flatten();
        text.is_some_and(|text| text.contains(id))
    })
}
