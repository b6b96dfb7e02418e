//! Stores consent to attribute release, and acknowledged release notices, for all protocols.
//!
//! Each user has one sealed document. A consent applies on every node and survives restarts, until
//! the service requests additional scopes or attributes. A user who takes over another user's name
//! does not inherit their consents. A consent can be lost in a concurrent write or a partition; the
//! user is then prompted again.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_documents::{DocumentId, DocumentVersion};
use castor_proto::error::SealedValueError;
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::{DecompressError, decompress_to_vec_with_limit};
use serde::{Deserialize, Serialize};

use castor_cluster::documents::{
    CONSENT, DocumentChange, DocumentChangeError, Documents, Precondition,
};
use castor_proto::time::WallMs;
use castor_user::{AccountId, User, UserName};
use castor_util::boxed;

/// The feature that a node advertises if it prompts for consent and stores it.
pub(crate) const CONSENT_FEATURE: &str = "consent";
/// The feature that a node advertises if it shows attribute release notices for SAML SPs.
pub const NOTICE_FEATURE: &str = "attribute-notice";
/// Prefixed to the service of a notice, so that even an older version of Castor never mistakes a
/// notice for a consent.
const NOTICE_PREFIX: &str = "notice:";

/// The size limit of a record before compression, which is enough for about a hundred services.
const MAX_RECORD_BYTES: usize = 16 << 10;
/// The best compression, which is still fast on such small input.
const COMPRESSION_LEVEL: u8 = 9;
/// Limits the retries after conflicting writes.
const MAX_WRITE_ATTEMPTS: usize = 5;
/// The number of revocations kept per user. The oldest are dropped first.
const MAX_REVOCATIONS: usize = 32;

/// Recorded as the author of every change, so that the user name appears only in the sealed
/// content.
const SYSTEM_AUTHOR: &str = "castor";

/// An error from reading a consent record.
#[derive(Debug, thiserror::Error)]
pub enum ConsentReadError {
    #[error(transparent)]
    Decrypt(#[from] SealedValueError),
    #[error(transparent)]
    Base64(#[from] base64::DecodeError),
    #[error("{0}")]
    Decompress(DecompressError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// The scopes and attributes that are about to be released to a service.
#[derive(Clone, Debug)]
pub struct ConsentRequest {
    /// The identifier of the service, such as a client id. For a notice, see
    /// [`strip_notice_prefix`].
    pub service: String,
    /// The requested scopes. Includes `offline_access` if the service can read the attributes again
    /// later.
    pub scopes: BTreeSet<String>,
    /// The attributes, each with its values.
    pub attributes: Vec<(String, Vec<String>)>,
    /// Whether to prompt even if an earlier consent covers the request.
    pub force_prompt: bool,
}

/// A user's consent for one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceConsent {
    /// The identifier of the service.
    #[serde(rename = "application")]
    pub service: String,
    /// The scopes that the service may request.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub scopes: BTreeSet<String>,
    /// The names of the attributes that may be released, regardless of their values.
    pub attributes: BTreeSet<String>,
    /// In milliseconds since the Unix epoch.
    #[serde(rename = "at")]
    pub granted_at: WallMs,
}

/// All consents of one user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsentRecord {
    /// The user name.
    #[serde(rename = "person")]
    pub user: UserName,
    /// The user's account id. Empty if the authentication source has none.
    #[serde(default)]
    pub owner: String,
    /// Ordered from oldest to newest.
    #[serde(rename = "allowed")]
    pub consents: Vec<ServiceConsent>,
    /// When the user last revoked the consent for each client. Tokens issued before then stay
    /// invalid.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub revoked: BTreeMap<String, WallMs>,
}

/// Returns the service of a notice, or `None` if the identifier belongs to a consent.
pub fn strip_notice_prefix(service: &str) -> Option<&str> {
    service.strip_prefix(NOTICE_PREFIX)
}

impl ConsentRequest {
    /// Creates a notice, which informs the user without asking for consent.
    pub fn notice(service: &str, attributes: Vec<(String, Vec<String>)>) -> Self {
        Self {
            service: format!("{NOTICE_PREFIX}{service}"),
            scopes: BTreeSet::new(),
            attributes,
            force_prompt: false,
        }
    }

    /// Returns the consent that results if the user agrees.
    pub fn to_consent(&self, granted_at: WallMs) -> ServiceConsent {
        let names = self.attributes.iter().map(|(name, _)| name.clone());
        ServiceConsent {
            service: self.service.clone(),
            scopes: self.scopes.clone(),
            attributes: names.collect(),
            granted_at,
        }
    }

    /// Hashes the request, so that a user cannot consent to more than the page displayed.
    pub fn digest(&self) -> u64 {
        let json = serde_json::to_vec(&self.to_consent(WallMs::ZERO)).unwrap_or_default();
        let mut digest = [0; 8];
        blake3::Hasher::new()
            .update(&json)
            .finalize_xof()
            .fill(&mut digest);
        u64::from_be_bytes(digest)
    }
}

impl ConsentRecord {
    /// Decodes the content of a document.
    ///
    /// # Errors
    /// Fails if the content is malformed or too large.
    pub fn decode(content: &str) -> Result<Self, ConsentReadError> {
        let bytes = URL_SAFE_NO_PAD.decode(content)?;
        let json = decompress_to_vec_with_limit(&bytes, MAX_RECORD_BYTES)
            // The partial output has user data, which must not reach a log.
            .map_err(|error| {
                ConsentReadError::Decompress(DecompressError {
                    output: Vec::new(),
                    ..error
                })
            })?;
        Ok(serde_json::from_slice(&json)?)
    }

    /// Encodes the record, dropping the oldest consents until it fits. Returns `None` if there is
    /// nothing to store.
    fn encode(&mut self) -> Option<String> {
        while !(self.consents.is_empty() && self.revoked.is_empty()) {
            let json = serde_json::to_vec(self).ok()?;
            if json.len() <= MAX_RECORD_BYTES {
                return Some(URL_SAFE_NO_PAD.encode(compress_to_vec(&json, COMPRESSION_LEVEL)));
            }
            self.consents.first()?;
            self.consents.remove(0);
        }
        None
    }

    /// Returns whether the record belongs to the account that currently has the user name.
    fn belongs_to(&self, account: &AccountId) -> bool {
        match account {
            AccountId::Known(id) => self.owner == *id,
            AccountId::NotSupported => self.owner.is_empty(),
            // Otherwise users would be prompted at every login while the directory is unavailable.
            AccountId::Unknown => true,
        }
    }

    fn find(&self, service: &str) -> Option<&ServiceConsent> {
        let mut consents = self.consents.iter();
        consents.find(|consent| consent.service == service)
    }

    fn covers(&self, request: &ConsentRequest) -> bool {
        let request = request.to_consent(WallMs::ZERO);
        self.find(&request.service).is_some_and(|consent| {
            consent.scopes.is_superset(&request.scopes)
                && consent.attributes.is_superset(&request.attributes)
        })
    }

    /// Merges a consent with the previous one for the service, which may request different scopes
    /// at each login.
    fn insert(&mut self, mut consent: ServiceConsent) {
        if let Some(previous) = self.find(&consent.service).cloned() {
            consent.scopes.extend(previous.scopes);
            consent.attributes.extend(previous.attributes);
        }
        self.remove(&consent.service);
        self.consents.push(consent);
    }

    fn revoke(&mut self, service: &str, now: WallMs) {
        if self.find(service).is_some() && strip_notice_prefix(service).is_none() {
            self.revoked.insert(service.to_owned(), now);
        }
        if self.revoked.len() > MAX_REVOCATIONS {
            let oldest = self.revoked.values().min().copied();
            self.revoked
                .retain(|_, revoked_at| Some(*revoked_at) != oldest);
        }
        self.remove(service);
    }

    fn remove(&mut self, service: &str) {
        self.consents.retain(|consent| consent.service != service);
    }
}

/// Returns the id of a user's document. The name is hashed, because ids are not sealed.
fn document_id(user: &UserName) -> DocumentId {
    derive_document_id("castor 2026 consent v1", user.key().as_bytes())
}

/// Returns the id to use if a user whose name differs only in case has taken the default id.
fn exact_document_id(user: &UserName) -> DocumentId {
    derive_document_id(
        "castor 2026 consent by exact name v1",
        user.as_str().as_bytes(),
    )
}

fn derive_document_id(context: &str, name: &[u8]) -> DocumentId {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    hasher.update(name);
    let mut digest = [0; 16];
    hasher.finalize_xof().fill(&mut digest);
    DocumentId::new(CONSENT, format!("{:032x}", u128::from_be_bytes(digest)))
}

/// The consents of all users. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ConsentStore(Documents);

impl ConsentStore {
    /// Creates a store that is backed by `documents`.
    pub fn new(documents: Documents) -> Self {
        Self(documents)
    }

    /// Returns the id of a user's document and its latest version.
    fn locate(
        &self,
        user: &UserName,
        account: &AccountId,
    ) -> (DocumentId, Option<DocumentVersion>) {
        let (exact_id, default_id) = (exact_document_id(user), document_id(user));
        if let Some(version) = self.latest(&exact_id) {
            return (exact_id, Some(version));
        }
        let version = self.latest(&default_id);
        match version.as_ref().map(|version| self.decrypt(version)) {
            Some(Ok(record)) if record.user != *user && account.id() != Some(&record.owner) => {
                (exact_id, None)
            }
            _ => (default_id, version),
        }
    }

    fn read(&self, user: &UserName, account: &AccountId) -> Option<ConsentRecord> {
        self.decrypt(&self.locate(user, account).1?).ok()
    }

    fn latest(&self, id: &DocumentId) -> Option<DocumentVersion> {
        let latest = self.0.versions().read().latest(id).cloned();
        latest.filter(|version| version.content().is_some())
    }

    fn decrypt(&self, version: &DocumentVersion) -> Result<ConsentRecord, ConsentReadError> {
        let content = self.0.plaintext(version)?;
        ConsentRecord::decode(&content.unwrap_or_default())
    }

    /// Returns the record under this name, whichever account owns it, or `None` if it is missing or
    /// unreadable.
    pub fn find_by_name(&self, user: &UserName) -> Option<ConsentRecord> {
        self.read(user, &AccountId::Unknown)
    }

    /// Returns when the user last revoked the consent for a client.
    pub fn revoked_at(&self, user: &User, client_id: &str) -> Option<WallMs> {
        self.read(&user.name, &user.login.account_id)?
            .revoked
            .get(client_id)
            .copied()
    }

    /// Returns the consents of a user.
    pub fn list_for_user(&self, user: &UserName, account: &AccountId) -> Vec<ServiceConsent> {
        let record = self.read(user, account);
        let record = record.filter(|record| record.belongs_to(account));
        record.map(|record| record.consents).unwrap_or_default()
    }

    /// Returns up to `limit` records with keys greater than `after`, and the cursor for the next
    /// page. Skips unreadable records.
    pub fn list_page(&self, after: &str, limit: usize) -> (Vec<ConsentRecord>, Option<String>) {
        let stored = self.0.versions().read();
        let remaining = stored
            .by_kind(CONSENT)
            .filter(|version| *version.id().key > *after);
        let versions: Vec<DocumentVersion> = remaining.take(limit).cloned().collect();
        drop(stored);
        let last = versions.last().filter(|_| versions.len() == limit);
        let records = versions
            .iter()
            .filter_map(|version| self.decrypt(version).ok());
        (
            records.collect(),
            last.map(|version| version.id().key.clone()),
        )
    }

    /// Returns whether a stored consent covers the request. `account_lookup` queries the directory,
    /// and is awaited only if needed.
    pub async fn covers(
        &self,
        user: &User,
        request: &ConsentRequest,
        account_lookup: impl Future<Output = AccountId>,
    ) -> bool {
        match self
            .read(&user.name, &user.login.account_id)
            .filter(|record| record.covers(request))
        {
            Some(record) => record.belongs_to(&account_lookup.await),
            None => false,
        }
    }

    /// Stores a consent.
    ///
    /// # Errors
    /// Fails if the write is rejected. The user will then be prompted again.
    #[boxed]
    pub async fn grant(
        &self,
        user: &UserName,
        account: &AccountId,
        consent: ServiceConsent,
    ) -> Result<(), DocumentChangeError> {
        let add = |record: &mut ConsentRecord| record.insert(consent.clone());
        self.update(user, account, add).await
    }

    /// Revokes the consent for a service.
    ///
    /// # Errors
    /// Fails if the write is rejected. The consent then remains in effect.
    #[boxed]
    pub async fn revoke(
        &self,
        user: &UserName,
        account: &AccountId,
        service: &str,
        now: WallMs,
    ) -> Result<(), DocumentChangeError> {
        let remove = |record: &mut ConsentRecord| record.revoke(service, now);
        self.update(user, account, remove).await
    }

    /// Deletes all consents that are stored under a user name.
    ///
    /// # Errors
    /// Fails if the write is rejected.
    #[boxed]
    pub async fn delete_all(&self, user: &UserName) -> Result<(), DocumentChangeError> {
        let deletion = DocumentChange {
            id: self.locate(user, &AccountId::Unknown).0,
            content: None,
            precondition: Precondition::Any,
        };
        self.0.commit(vec![deletion], SYSTEM_AUTHOR).await.map(drop)
    }

    async fn update(
        &self,
        user: &UserName,
        account: &AccountId,
        change: impl Fn(&mut ConsentRecord),
    ) -> Result<(), DocumentChangeError> {
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let (id, latest) = self.locate(user, account);
            let previous = latest.as_ref().map(|version| self.decrypt(version));
            let previous = previous
                .transpose()
                .map_err(|error| DocumentChangeError::Rejected(error.to_string()))?;
            let mut record = previous
                .filter(|record| record.belongs_to(account))
                .unwrap_or_else(|| ConsentRecord {
                    owner: account.id().unwrap_or_default().to_owned(),
                    ..ConsentRecord::default()
                });
            user.clone_into(&mut record.user);
            change(&mut record);
            let write = DocumentChange {
                id,
                content: record.encode(),
                precondition: latest.map_or(Precondition::Absent, |version| {
                    Precondition::Version(version.stamp().clone())
                }),
            };
            match self.0.commit(vec![write], SYSTEM_AUTHOR).await {
                Err(DocumentChangeError::Conflict(_) | DocumentChangeError::NotFound) => {}
                result => return result.map(drop),
            }
        }
        Err(DocumentChangeError::NotReady)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(service: &str, scopes: &[&str], attributes: &[&str]) -> ConsentRequest {
        let value = || vec!["value".to_owned()];
        ConsentRequest {
            service: service.to_owned(),
            scopes: scopes.iter().map(|&scope| scope.to_owned()).collect(),
            attributes: attributes
                .iter()
                .map(|&name| (name.to_owned(), value()))
                .collect(),
            force_prompt: false,
        }
    }

    #[test]
    fn consent_covers_only_granted_scopes_and_attributes() {
        let mut record = ConsentRecord::default();
        record.insert(
            request("wiki", &["openid"], &["sub", "email"]).to_consent(WallMs::from_millis(1)),
        );
        record.insert(
            request("wiki", &["openid", "phone"], &["sub", "phone_number"])
                .to_consent(WallMs::from_millis(2)),
        );
        record.insert(request("notes", &["openid"], &["sub"]).to_consent(WallMs::from_millis(3)));
        for (service, scopes, attributes, is_covered) in [
            ("wiki", &["openid"][..], &["sub"][..], true),
            ("wiki", &["phone"], &["email", "phone_number"], true),
            ("wiki", &["openid", "profile"], &["sub"], false),
            ("wiki", &["openid"], &["sub", "name"], false),
            ("notes", &["openid"], &["email"], false),
            ("other", &[], &[], false),
        ] {
            let request = request(service, scopes, attributes);
            assert_eq!(record.covers(&request), is_covered, "{request:?}");
        }
        record.remove("wiki");
        assert!(record.find("wiki").is_none() && record.find("notes").is_some());
    }

    #[test]
    fn record_belongs_only_to_its_account() {
        let id = |value: &str| AccountId::new("ldap", value);
        let owned_by = |owner: &str| ConsentRecord {
            owner: owner.to_owned(),
            ..ConsentRecord::default()
        };
        assert!(owned_by("ldap:7").belongs_to(&id("7")));
        assert!(!owned_by("ldap:7").belongs_to(&id("8")));
        assert!(!owned_by("ldap:7").belongs_to(&AccountId::NotSupported));
        assert!(owned_by("ldap:7").belongs_to(&AccountId::Unknown));
        assert!(!owned_by("").belongs_to(&id("7")));
        assert!(owned_by("").belongs_to(&AccountId::NotSupported));
    }

    #[test]
    fn full_record_drops_oldest_consents() {
        let attributes = ["sub", "email", "name", "given_name", "family_name"];
        let scopes = ["openid", "profile", "email", "offline_access"];
        let mut record = ConsentRecord {
            revoked: Default::default(),
            user: UserName::from_stored("casuser"),
            owner: "ldap:0f2c4b8e-5f0a-4a63-9b9c-5d1e7c1f6a55".to_owned(),
            consents: Vec::new(),
        };
        assert_eq!(record.encode(), None);
        for number in 0..1_000_u64 {
            let service = format!("application-{number}");
            let granted_at = 1_790_000_000_000 + number * 86_400_123;
            record.insert(
                request(&service, &scopes, &attributes).to_consent(WallMs::from_millis(granted_at)),
            );
            if number == 9 {
                // Size matters, because every node keeps all records in memory.
                let size = record.encode().unwrap().len();
                assert!(size < 500, "{size}");
            }
        }
        let text = record.encode().unwrap();
        assert_eq!(ConsentRecord::decode(&text).unwrap(), record);
        assert!(record.find("application-999").is_some());
        assert!(record.find("application-1").is_none());
        assert!(record.consents.len() > 50, "{}", record.consents.len());
    }

    #[test]
    fn malformed_document_is_rejected() {
        let bomb = URL_SAFE_NO_PAD.encode(compress_to_vec(&vec![b' '; 1 << 20], COMPRESSION_LEVEL));
        for text in ["", "?", "AAAA", &bomb] {
            assert!(ConsentRecord::decode(text).is_err(), "{text}");
        }
    }
}
