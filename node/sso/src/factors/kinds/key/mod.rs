//! Security keys and passkeys: they sign what this page asks, and only for this host.

mod party;

use castor_documents::DocumentId;
use castor_factors::webauthn::{
    Challenge, CredentialUse, RelyingParty, VerifiedCredential, WebauthnAssertion,
    WebauthnCredential, WebauthnUser,
};
use minijinja::{Value, context};
use serde::{Deserialize, Serialize};

use super::{
    AccountTemplates, ChallengeSeed, EnrollFn, EnrolledAuthenticator, EnrollmentError,
    FactorContext, FactorFuture, FactorKind, FactorOutcome, FactorResponse, unique_name,
};
use crate::factors::record::{AddAuthenticatorError, MfaRecord, sanitize_name};
use crate::factors::{CodeVerification, MfaManager, record_id};
use castor_cluster::documents::{Documents, SECOND_FACTOR};
use castor_config::Config;
use castor_ops::audit::AuditAction;
use castor_services::factors::Factor;
use castor_user::UserName;
use castor_util::formatting::to_hex;

pub use party::{check_rp_id, relying_party};

/// Ends the packed seed of a passkey.
const PASSKEY_SUFFIX: &str = "!";
/// After so many signatures the count of a key is stored, so that not every sign-in is written to all disks.
const SIGN_COUNT_STORE_INTERVAL: u32 = 10;

/// Security keys and passkeys.
#[derive(Debug)]
pub struct WebauthnFactor;

/// A security key or passkey.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SecurityKey {
    /// What the person calls it.
    pub name: String,
    /// When it was registered, in milliseconds since 1970.
    pub since: u64,
    /// What verifies its signatures.
    pub credential: WebauthnCredential,
    /// Whether it signs in without a password. A release that does not know this forgets it.
    #[serde(rename = "alone", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_passkey: bool,
    /// When it last did so, to a day, in milliseconds since 1970.
    #[serde(rename = "used", default, skip_serializing_if = "Option::is_none")]
    pub last_used: Option<u64>,
}

/// A security key that another server knew.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedSecurityKey {
    /// What the person calls it.
    pub name: String,
    /// When it was registered there, in milliseconds since 1970; `None` if that is not known.
    pub since: Option<u64>,
    /// What the key calls the person, in hexadecimal. A passkey says it at each sign-in, so it has to stay.
    pub handle: String,
    /// What verifies its signatures.
    pub credential: WebauthnCredential,
}

impl ImportedSecurityKey {
    /// Registers it for somebody who comes from there. The error says why that is impossible.
    pub(in crate::factors) fn import_into(
        &self,
        factors: &MfaManager,
        record: &mut MfaRecord,
    ) -> Result<(), String> {
        let validation = self.credential.validate();
        validation.map_err(|error| error.to_string())?;
        let key = SecurityKey {
            name: sanitize_name(&self.name, "Key"),
            since: self.since.unwrap_or_else(|| factors.tickets.date_now()),
            credential: self.credential.clone(),
            is_passkey: false,
            last_used: None,
        };
        let added = record.add_key(key, &self.handle);
        added.map(drop).map_err(|error| error.to_string())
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
            challenge: to_hex(challenge),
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
        let proof = party.and_then(|(party, challenge)| {
            record.verify_assertion(&party, response.text, &challenge)
        });
        let verification = match proof {
            Some(_) => CodeVerification::Valid,
            None => CodeVerification::Wrong,
        };
        factors.count_verification(Factor::SecurityKey.names().label, verification);
        Box::pin(async move {
            let mut audit_note = None;
            if let Some(proof) = proof {
                factors.record_key_use(record, &proof.credential).await;
                let note = "its count of signatures has not grown";
                audit_note = proof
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
            let (party, challenge) = party.ok_or(CodeVerification::Wrong)?;
            let credential =
                factors.verify_registration(user, (&party, purpose), response.text, &challenge);
            let key = SecurityKey {
                name: sanitize_name(
                    response.name,
                    if purpose == CredentialUse::Passkey {
                        "Passkey"
                    } else {
                        "Key"
                    },
                ),
                since: factors.tickets.date_now(),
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

/// Most bytes of a record after a new key. A sealed value has 16 KiB, and recovery codes must still fit.
const MAX_RECORD_BYTES: usize = 14 << 10;

fn purpose(seed: &ChallengeSeed) -> CredentialUse {
    match seed.is_passkey {
        true => CredentialUse::Passkey,
        false => CredentialUse::SecondFactor,
    }
}

/// What the account page tells password managers; `None` if the person never had a key. `is_complete` says that the record has
/// all their keys for certain.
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

/// Bytes from hexadecimal digits.
pub(in crate::factors) fn decode_hex(digits: &str) -> Vec<u8> {
    let pairs = digits.as_bytes().chunks_exact(2);
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    pairs.filter_map(byte).collect()
}

impl MfaRecord {
    /// The key with this id.
    pub fn key_mut(&mut self, id: &str) -> Option<&mut SecurityKey> {
        self.keys.iter_mut().find(|key| key.credential.id == id)
    }

    pub(in crate::factors) fn credentials(&self) -> Vec<WebauthnCredential> {
        self.keys.iter().map(|key| key.credential.clone()).collect()
    }

    /// Registers a key that calls the person `handle`, and returns its name. One that is there already stays as it is: a form
    /// can arrive twice.
    ///
    /// # Errors
    /// [`AddAuthenticatorError`]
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
        // The id of a key may have 1,023 bytes.
        if serde_json::to_vec(self).is_ok_and(|text| text.len() > MAX_RECORD_BYTES) {
            self.keys.pop();
            return Err(AddAuthenticatorError::Full(self.keys.len()));
        }
        Ok(name)
    }

    /// The proof that one of the keys made an answer.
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
    /// Verifies the registration of a key for a person. Nobody else may have it.
    async fn verify_registration(
        &self,
        user: &UserName,
        (party, purpose): (&RelyingParty, CredentialUse),
        response: &str,
        challenge: &Challenge,
    ) -> Result<WebauthnCredential, EnrollmentError> {
        let credential = party
            .register(response, purpose, challenge)
            .map_err(EnrollmentError::Webauthn)?;
        let (documents, own_record_id) = (self.documents.clone(), record_id(user));
        let id = credential.id.clone();
        let search = tokio::task::spawn_blocking(move || {
            is_enrolled_by_other_user(&documents, &own_record_id, &id)
        });
        let is_taken = search.await.unwrap_or(true);
        (!is_taken)
            .then_some(credential)
            .ok_or(CodeVerification::Wrong.into())
    }

    /// Notes that a person has shown this key. A copy of it is found by its count, which stays behind.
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

/// Whether somebody else has registered a key. Opens every record.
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
