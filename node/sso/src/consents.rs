//! What people have allowed applications to learn about them, or were told that those learn, whatever protocol they speak.
//!
//! Each person has one sealed document. Promises: an answer counts at every node and after a restart, until the application wants
//! more; whoever gets the name of somebody else does not get their answers. An answer can be lost when two nodes write at once, or
//! on one side of a divided cluster. Then the person is asked again.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_documents::{DocumentId, DocumentVersion};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;
use serde::{Deserialize, Serialize};

use castor_cluster::documents::{
    CONSENT, DocumentChange, DocumentChangeError, Documents, Precondition,
};
use castor_user::{AccountId, User, UserName};
use castor_util::boxed;

/// What a node tells the others that asks people, and remembers what they say.
pub(crate) const CONSENT_FEATURE: &str = "consent";
/// The same for a node that tells people what a SAML application learns.
pub const NOTICE_FEATURE: &str = "attribute-notice";
/// What stands before an application of which a person was told, and not asked. So a notice never counts as a consent, and an
/// older release keeps the difference.
const NOTICE_PREFIX: &str = "notice:";

/// Most bytes of what one person has allowed, before compression. That is enough for about a hundred applications.
const MAX_RECORD_BYTES: usize = 16 << 10;
/// The best that is still fast for so few bytes.
const COMPRESSION_LEVEL: u8 = 9;
/// How often a change begins anew because another one was faster.
const MAX_WRITE_ATTEMPTS: usize = 5;
/// Most revocations that are kept for one user. The oldest are dropped.
const MAX_REVOCATIONS: usize = 32;

/// The author. The real one is in the document, which is sealed.
const SYSTEM_AUTHOR: &str = "castor";

/// What an application is about to learn about a person.
#[derive(Clone, Debug)]
pub struct ConsentRequest {
    /// What the application calls itself, such as a client id; for a notice, what [`strip_notice_prefix`] reads.
    pub service: String,
    /// The scopes for which it asks; with `offline_access` if it can read all this again later.
    pub scopes: BTreeSet<String>,
    /// The attributes, each with its values.
    pub attributes: Vec<(String, Vec<String>)>,
    /// Whether the person is asked whatever they have allowed before.
    pub force_prompt: bool,
}

/// What a person has allowed one application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceConsent {
    /// What the application calls itself.
    #[serde(rename = "application")]
    pub service: String,
    /// The scopes for which it may ask.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub scopes: BTreeSet<String>,
    /// The names of the attributes that it may learn, with whatever values.
    pub attributes: BTreeSet<String>,
    /// When the person said so, in milliseconds since 1970.
    #[serde(rename = "at")]
    pub granted_at: u64,
}

/// The document of a person.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsentRecord {
    /// The user name.
    #[serde(rename = "person")]
    pub user: UserName,
    /// The id that a source has for the person; empty where the name has to do.
    #[serde(default)]
    pub owner: String,
    /// The latest answer comes last.
    #[serde(rename = "allowed")]
    pub consents: Vec<ServiceConsent>,
    /// The date at which the user last took back the consent for a client. Its earlier tokens stay invalid.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub revoked: BTreeMap<String, u64>,
}

/// The application of a notice; `None` for that of a consent.
pub fn strip_notice_prefix(service: &str) -> Option<&str> {
    service.strip_prefix(NOTICE_PREFIX)
}

impl ConsentRequest {
    /// Something of which the person is told, without a question.
    pub fn notice(service: &str, attributes: Vec<(String, Vec<String>)>) -> Self {
        Self {
            service: format!("{NOTICE_PREFIX}{service}"),
            scopes: BTreeSet::new(),
            attributes,
            force_prompt: false,
        }
    }

    /// What the person allows by agreeing.
    pub fn to_consent(&self, granted_at: u64) -> ServiceConsent {
        let names = self.attributes.iter().map(|(name, _)| name.clone());
        ServiceConsent {
            service: self.service.clone(),
            scopes: self.scopes.clone(),
            attributes: names.collect(),
            granted_at,
        }
    }

    /// Stands for what the person is asked, so that nobody agrees to more than a page has shown.
    pub fn digest(&self) -> u64 {
        let json = serde_json::to_vec(&self.to_consent(0)).unwrap_or_default();
        let mut digest = [0; 8];
        blake3::Hasher::new()
            .update(&json)
            .finalize_xof()
            .fill(&mut digest);
        u64::from_be_bytes(digest)
    }
}

impl ConsentRecord {
    /// Reads a document.
    ///
    /// # Errors
    /// Why it has no answers.
    pub fn decode(content: &str) -> Result<Self, String> {
        let bytes = URL_SAFE_NO_PAD.decode(content);
        let bytes = bytes.map_err(|error| error.to_string())?;
        let json = decompress_to_vec_with_limit(&bytes, MAX_RECORD_BYTES);
        let json = json.map_err(|error| error.to_string())?;
        serde_json::from_slice(&json).map_err(|error| error.to_string())
    }

    /// The document, without the oldest answers if it would be too long; `None` if there is no answer.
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

    /// Whether these are the answers of the person who has the name now.
    fn belongs_to(&self, account: &AccountId) -> bool {
        match account {
            AccountId::Known(id) => self.owner == *id,
            AccountId::NotSupported => self.owner.is_empty(),
            // People would be asked again and again while a directory is silent.
            AccountId::Unknown => true,
        }
    }

    /// What an application may learn.
    fn find(&self, service: &str) -> Option<&ServiceConsent> {
        let mut consents = self.consents.iter();
        consents.find(|consent| consent.service == service)
    }

    fn covers(&self, request: &ConsentRequest) -> bool {
        let request = request.to_consent(0);
        self.find(&request.service).is_some_and(|consent| {
            consent.scopes.is_superset(&request.scopes)
                && consent.attributes.is_superset(&request.attributes)
        })
    }

    /// Adds an answer to what the application was allowed before: it may ask for this today, and for that tomorrow.
    fn insert(&mut self, mut consent: ServiceConsent) {
        if let Some(previous) = self.find(&consent.service).cloned() {
            consent.scopes.extend(previous.scopes);
            consent.attributes.extend(previous.attributes);
        }
        self.remove(&consent.service);
        self.consents.push(consent);
    }

    fn revoke(&mut self, service: &str, now: u64) {
        if self.find(service).is_some() && strip_notice_prefix(service).is_none() {
            self.revoked.insert(service.to_owned(), now);
        }
        if self.revoked.len() > MAX_REVOCATIONS {
            let oldest = self.revoked.values().min().copied();
            self.revoked.retain(|_, date| Some(*date) != oldest);
        }
        self.remove(service);
    }

    fn remove(&mut self, service: &str) {
        self.consents.retain(|consent| consent.service != service);
    }
}

/// Where the answers of a person are. The name itself stays out of the place, which is not sealed.
fn document_id(user: &UserName) -> DocumentId {
    derive_document_id("castor 2026 consent v1", user.key().as_bytes())
}

/// Where they are if a user whose name differs only in case has taken that place.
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

/// The answers of all people; cheap to clone.
#[derive(Clone, Debug)]
pub struct ConsentStore(Documents);

impl ConsentStore {
    /// Keeps them in `documents`.
    pub fn new(documents: Documents) -> Self {
        Self(documents)
    }

    /// The id of a user's document, and its latest version.
    fn locate(
        &self,
        user: &UserName,
        account: &AccountId,
    ) -> (DocumentId, Option<DocumentVersion>) {
        let (exact, usual) = (exact_document_id(user), document_id(user));
        if let Some(version) = self.latest(&exact) {
            return (exact, Some(version));
        }
        let version = self.latest(&usual);
        match version.as_ref().map(|version| self.decrypt(version)) {
            Some(Ok(record)) if record.user != *user && account.id() != Some(&record.owner) => {
                (exact, None)
            }
            _ => (usual, version),
        }
    }

    fn read(&self, user: &UserName, account: &AccountId) -> Option<ConsentRecord> {
        self.decrypt(&self.locate(user, account).1?).ok()
    }

    fn latest(&self, id: &DocumentId) -> Option<DocumentVersion> {
        let latest = self.0.versions().read().latest(id).cloned();
        latest.filter(|version| version.content().is_some())
    }

    fn decrypt(&self, version: &DocumentVersion) -> Result<ConsentRecord, String> {
        let content = self
            .0
            .plaintext(version)
            .map_err(|error| error.to_string())?;
        ConsentRecord::decode(&content.unwrap_or_default())
    }

    /// What somebody has allowed under this name, whoever that was; `None` if there is nothing that this node can read.
    pub fn find_by_name(&self, user: &UserName) -> Option<ConsentRecord> {
        self.read(user, &AccountId::Unknown)
    }

    /// When a user last took back the consent for a client.
    pub fn revoked_at(&self, user: &User, client_id: &str) -> Option<u64> {
        self.read(&user.name, &user.login.account_id)?
            .revoked
            .get(client_id)
            .copied()
    }

    /// What a person has allowed.
    pub fn list_for_user(&self, user: &UserName, account: &AccountId) -> Vec<ServiceConsent> {
        let record = self.read(user, account);
        let record = record.filter(|record| record.belongs_to(account));
        record.map(|record| record.consents).unwrap_or_default()
    }

    /// The answers of at most `most` people, from the place behind `after` on, and the last place if there are more. Those that
    /// cannot be opened are left out.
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

    /// Whether a person has allowed all this. `identify` asks the directory, and only if it matters.
    pub async fn covers(
        &self,
        user: &User,
        request: &ConsentRequest,
        identify: impl Future<Output = AccountId>,
    ) -> bool {
        match self
            .read(&user.name, &user.login.account_id)
            .filter(|record| record.covers(request))
        {
            Some(record) => record.belongs_to(&identify.await),
            None => false,
        }
    }

    /// Remembers an answer.
    ///
    /// # Errors
    /// [`DocumentChangeError`]: the person will be asked again.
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

    /// Forgets what an application may learn.
    ///
    /// # Errors
    /// [`DocumentChangeError`]: it still may.
    #[boxed]
    pub async fn revoke(
        &self,
        user: &UserName,
        account: &AccountId,
        service: &str,
        now: u64,
    ) -> Result<(), DocumentChangeError> {
        let remove = |record: &mut ConsentRecord| record.revoke(service, now);
        self.update(user, account, remove).await
    }

    /// Forgets all answers under a name.
    ///
    /// # Errors
    /// [`DocumentChangeError`]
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
                .map_err(DocumentChangeError::Rejected)?;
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
        record.insert(request("wiki", &["openid"], &["sub", "email"]).to_consent(1));
        record
            .insert(request("wiki", &["openid", "phone"], &["sub", "phone_number"]).to_consent(2));
        record.insert(request("notes", &["openid"], &["sub"]).to_consent(3));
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
        let owned = |owner: &str| ConsentRecord {
            owner: owner.to_owned(),
            ..ConsentRecord::default()
        };
        assert!(owned("ldap:7").belongs_to(&id("7")));
        assert!(!owned("ldap:7").belongs_to(&id("8")));
        assert!(!owned("ldap:7").belongs_to(&AccountId::NotSupported));
        assert!(owned("ldap:7").belongs_to(&AccountId::Unknown));
        assert!(!owned("").belongs_to(&id("7")));
        assert!(owned("").belongs_to(&AccountId::NotSupported));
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
            let at = 1_790_000_000_000 + number * 86_400_123;
            record.insert(request(&service, &scopes, &attributes).to_consent(at));
            if number == 9 {
                // Every node has those of everybody in memory.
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
