//! What people have allowed applications to learn about them, or were told that those learn, whatever protocol they speak.
//!
//! Each person has one sealed document. Promises: an answer counts at every node and after a restart, until the application wants
//! more; whoever gets the name of somebody else does not get their answers. An answer can be lost when two nodes write at once, or
//! on one side of a divided cluster. Then the person is asked again.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_documents::{Id, Version};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;
use serde::{Deserialize, Serialize};

use castor_cluster::documents::{CONSENT, Change, ChangeRefusal, Documents, Seen};
use castor_user::{AccountId, User, UserName};
use castor_util::boxed;

/// What a node tells the others that asks people, and remembers what they say.
pub(crate) const KNOWN_AS: &str = "consent";
/// The same for a node that tells people what a SAML application learns.
pub const TELLS: &str = "attribute-notice";
/// What stands before an application of which a person was told, and not asked. So a notice never counts as a consent, and an
/// older release keeps the difference.
const NOTICE: &str = "notice:";

/// Most bytes of what one person has allowed, before compression. That is enough for about a hundred applications.
const BYTES_MAX: usize = 16 << 10;
/// The best that is still fast for so few bytes.
const COMPRESSION: u8 = 9;
/// How often a change begins anew because another one was faster.
const ATTEMPTS: usize = 5;
/// Most revocations that are kept for one user. The oldest are dropped.
const REVOKED_MAX: usize = 32;

/// The author. The real one is in the document, which is sealed.
const CASTOR: &str = "castor";

/// What an application is about to learn about a person.
#[derive(Clone, Debug)]
pub struct Disclosure {
    /// What the application calls itself, such as a client id; for a notice, what [`noticed`] reads.
    pub application: String,
    /// The scopes for which it asks; with `offline_access` if it can read all this again later.
    pub scopes: BTreeSet<String>,
    /// The attributes, each with its values.
    pub attributes: Vec<(String, Vec<String>)>,
    /// Whether the person is asked whatever they have allowed before.
    pub asks_again: bool,
}

/// What a person has allowed one application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowed {
    /// What the application calls itself.
    pub application: String,
    /// The scopes for which it may ask.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub scopes: BTreeSet<String>,
    /// The names of the attributes that it may learn, with whatever values.
    pub attributes: BTreeSet<String>,
    /// When the person said so, in milliseconds since 1970.
    pub at: u64,
}

/// The document of a person.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answers {
    /// The user name.
    pub person: UserName,
    /// The id that a source has for the person; empty where the name has to do.
    #[serde(default)]
    pub owner: String,
    /// The latest answer comes last.
    pub allowed: Vec<Allowed>,
    /// The date at which the user last took back the consent for a client. Its earlier tokens stay invalid.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub revoked: BTreeMap<String, u64>,
}

/// The application of a notice; `None` for that of a consent.
pub fn noticed(application: &str) -> Option<&str> {
    application.strip_prefix(NOTICE)
}

impl Disclosure {
    /// Something of which the person is told, without a question.
    pub fn notice(application: &str, attributes: Vec<(String, Vec<String>)>) -> Self {
        Self {
            application: format!("{NOTICE}{application}"),
            scopes: BTreeSet::new(),
            attributes,
            asks_again: false,
        }
    }

    /// What the person allows by agreeing.
    pub fn allowed(&self, at: u64) -> Allowed {
        let names = self.attributes.iter().map(|(name, _)| name.clone());
        Allowed {
            application: self.application.clone(),
            scopes: self.scopes.clone(),
            attributes: names.collect(),
            at,
        }
    }

    /// Stands for what the person is asked, so that nobody agrees to more than a page has shown.
    pub fn digest(&self) -> u64 {
        let asked = serde_json::to_vec(&self.allowed(0)).unwrap_or_default();
        let mut digest = [0; 8];
        blake3::Hasher::new()
            .update(&asked)
            .finalize_xof()
            .fill(&mut digest);
        u64::from_be_bytes(digest)
    }
}

impl Answers {
    /// Reads a document.
    ///
    /// # Errors
    /// Why it has no answers.
    pub fn read(content: &str) -> Result<Self, String> {
        let bytes = URL_SAFE_NO_PAD.decode(content);
        let bytes = bytes.map_err(|error| error.to_string())?;
        let json = decompress_to_vec_with_limit(&bytes, BYTES_MAX);
        let json = json.map_err(|error| error.to_string())?;
        serde_json::from_slice(&json).map_err(|error| error.to_string())
    }

    /// The document, without the oldest answers if it would be too long; `None` if there is no answer.
    fn write(&mut self) -> Option<String> {
        while !(self.allowed.is_empty() && self.revoked.is_empty()) {
            let json = serde_json::to_vec(self).ok()?;
            if json.len() <= BYTES_MAX {
                return Some(URL_SAFE_NO_PAD.encode(compress_to_vec(&json, COMPRESSION)));
            }
            self.allowed.first()?;
            self.allowed.remove(0);
        }
        None
    }

    /// Whether these are the answers of the person who has the name now.
    fn are_of(&self, identity: &AccountId) -> bool {
        match identity {
            AccountId::Known(id) => self.owner == *id,
            AccountId::NotSupported => self.owner.is_empty(),
            // People would be asked again and again while a directory is silent.
            AccountId::Unknown => true,
        }
    }

    /// What an application may learn.
    fn of(&self, application: &str) -> Option<&Allowed> {
        let mut allowed = self.allowed.iter();
        allowed.find(|one| one.application == application)
    }

    fn cover(&self, wanted: &Disclosure) -> bool {
        let wanted = wanted.allowed(0);
        self.of(&wanted.application).is_some_and(|one| {
            one.scopes.is_superset(&wanted.scopes) && one.attributes.is_superset(&wanted.attributes)
        })
    }

    /// Adds an answer to what the application was allowed before: it may ask for this today, and for that tomorrow.
    fn add(&mut self, mut new: Allowed) {
        if let Some(before) = self.of(&new.application).cloned() {
            new.scopes.extend(before.scopes);
            new.attributes.extend(before.attributes);
        }
        self.remove(&new.application);
        self.allowed.push(new);
    }

    fn revoke(&mut self, application: &str, now: u64) {
        if self.of(application).is_some() && noticed(application).is_none() {
            self.revoked.insert(application.to_owned(), now);
        }
        if self.revoked.len() > REVOKED_MAX {
            let oldest = self.revoked.values().min().copied();
            self.revoked.retain(|_, date| Some(*date) != oldest);
        }
        self.remove(application);
    }

    fn remove(&mut self, application: &str) {
        self.allowed.retain(|one| one.application != application);
    }
}

/// Where the answers of a person are. The name itself stays out of the place, which is not sealed.
fn place(person: &UserName) -> Id {
    derive_place("castor 2026 consent v1", person.key().as_bytes())
}

/// Where they are if a user whose name differs only in case has taken that place.
fn exact_place(user: &UserName) -> Id {
    derive_place(
        "castor 2026 consent by exact name v1",
        user.as_str().as_bytes(),
    )
}

fn derive_place(context: &str, name: &[u8]) -> Id {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    hasher.update(name);
    let mut digest = [0; 16];
    hasher.finalize_xof().fill(&mut digest);
    Id::new(CONSENT, format!("{:032x}", u128::from_be_bytes(digest)))
}

/// The answers of all people; cheap to clone.
#[derive(Clone, Debug)]
pub struct Consents(Documents);

impl Consents {
    /// Keeps them in `documents`.
    pub fn new(documents: Documents) -> Self {
        Self(documents)
    }

    /// The id of a user's document, and its latest version.
    fn locate(&self, user: &UserName, account: &AccountId) -> (Id, Option<Version>) {
        let (exact, usual) = (exact_place(user), place(user));
        if let Some(version) = self.latest(&exact) {
            return (exact, Some(version));
        }
        let version = self.latest(&usual);
        match version.as_ref().map(|version| self.open(version)) {
            Some(Ok(answers))
                if answers.person != *user && account.id() != Some(&answers.owner) =>
            {
                (exact, None)
            }
            _ => (usual, version),
        }
    }

    fn read(&self, user: &UserName, account: &AccountId) -> Option<Answers> {
        self.open(&self.locate(user, account).1?).ok()
    }

    fn latest(&self, id: &Id) -> Option<Version> {
        let latest = self.0.versions().read().latest(id).cloned();
        latest.filter(|version| version.content().is_some())
    }

    fn open(&self, version: &Version) -> Result<Answers, String> {
        let content = self.0.plain(version).map_err(|error| error.to_string())?;
        Answers::read(&content.unwrap_or_default())
    }

    /// What somebody has allowed under this name, whoever that was; `None` if there is nothing that this node can read.
    pub fn under(&self, person: &UserName) -> Option<Answers> {
        self.read(person, &AccountId::Unknown)
    }

    /// When a user last took back the consent for a client.
    pub fn revoked_at(&self, user: &User, client_id: &str) -> Option<u64> {
        self.read(&user.name, &user.login.account_id)?
            .revoked
            .get(client_id)
            .copied()
    }

    /// What a person has allowed.
    pub fn of(&self, person: &UserName, identity: &AccountId) -> Vec<Allowed> {
        let answers = self.read(person, identity);
        let answers = answers.filter(|answers| answers.are_of(identity));
        answers.map(|answers| answers.allowed).unwrap_or_default()
    }

    /// The answers of at most `most` people, from the place behind `after` on, and the last place if there are more. Those that
    /// cannot be opened are left out.
    pub fn some(&self, after: &str, most: usize) -> (Vec<Answers>, Option<String>) {
        let stored = self.0.versions().read();
        let behind = stored.of_kind(CONSENT).filter(|one| *one.id().key > *after);
        let versions: Vec<Version> = behind.take(most).cloned().collect();
        drop(stored);
        let last = versions.last().filter(|_| versions.len() == most);
        let opened = versions.iter().filter_map(|one| self.open(one).ok());
        (opened.collect(), last.map(|one| one.id().key.clone()))
    }

    /// Whether a person has allowed all this. `identify` asks the directory, and only if it matters.
    pub async fn cover(
        &self,
        user: &User,
        wanted: &Disclosure,
        identify: impl Future<Output = AccountId>,
    ) -> bool {
        match self
            .read(&user.name, &user.login.account_id)
            .filter(|answers| answers.cover(wanted))
        {
            Some(answers) => answers.are_of(&identify.await),
            None => false,
        }
    }

    /// Remembers an answer.
    ///
    /// # Errors
    /// [`ChangeRefusal`]: the person will be asked again.
    #[boxed]
    pub async fn allow(
        &self,
        person: &UserName,
        identity: &AccountId,
        allowed: Allowed,
    ) -> Result<(), ChangeRefusal> {
        let add = |answers: &mut Answers| answers.add(allowed.clone());
        self.change(person, identity, add).await
    }

    /// Forgets what an application may learn.
    ///
    /// # Errors
    /// [`ChangeRefusal`]: it still may.
    #[boxed]
    pub async fn take_back(
        &self,
        person: &UserName,
        identity: &AccountId,
        application: &str,
        now: u64,
    ) -> Result<(), ChangeRefusal> {
        let remove = |answers: &mut Answers| answers.revoke(application, now);
        self.change(person, identity, remove).await
    }

    /// Forgets all answers under a name.
    ///
    /// # Errors
    /// [`ChangeRefusal`]
    #[boxed]
    pub async fn forget(&self, person: &UserName) -> Result<(), ChangeRefusal> {
        let forget = Change {
            id: self.locate(person, &AccountId::Unknown).0,
            content: None,
            seen: Seen::Any,
        };
        self.0.change(vec![forget], CASTOR).await.map(drop)
    }

    async fn change(
        &self,
        person: &UserName,
        identity: &AccountId,
        change: impl Fn(&mut Answers),
    ) -> Result<(), ChangeRefusal> {
        for _ in 0..ATTEMPTS {
            let (id, latest) = self.locate(person, identity);
            let before = latest.as_ref().map(|version| self.open(version));
            let before = before.transpose().map_err(ChangeRefusal::Wrong)?;
            let mut answers = before
                .filter(|answers| answers.are_of(identity))
                .unwrap_or_else(|| Answers {
                    owner: identity.id().unwrap_or_default().to_owned(),
                    ..Answers::default()
                });
            person.clone_into(&mut answers.person);
            change(&mut answers);
            let wanted = Change {
                id,
                content: answers.write(),
                seen: latest.map_or(Seen::Nothing, |one| Seen::Version(one.stamp().clone())),
            };
            match self.0.change(vec![wanted], CASTOR).await {
                Err(ChangeRefusal::Overtaken(_) | ChangeRefusal::Gone) => {}
                done => return done.map(drop),
            }
        }
        Err(ChangeRefusal::NotReady)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(application: &str, scopes: &[&str], attributes: &[&str]) -> Disclosure {
        let value = || vec!["value".to_owned()];
        Disclosure {
            application: application.to_owned(),
            scopes: scopes.iter().map(|&scope| scope.to_owned()).collect(),
            attributes: attributes
                .iter()
                .map(|&name| (name.to_owned(), value()))
                .collect(),
            asks_again: false,
        }
    }

    #[test]
    fn an_answer_covers_what_was_allowed_and_no_more() {
        let mut answers = Answers::default();
        answers.add(wanted("wiki", &["openid"], &["sub", "email"]).allowed(1));
        answers.add(wanted("wiki", &["openid", "phone"], &["sub", "phone_number"]).allowed(2));
        answers.add(wanted("notes", &["openid"], &["sub"]).allowed(3));
        for (application, scopes, attributes, is_covered) in [
            ("wiki", &["openid"][..], &["sub"][..], true),
            ("wiki", &["phone"], &["email", "phone_number"], true),
            ("wiki", &["openid", "profile"], &["sub"], false),
            ("wiki", &["openid"], &["sub", "name"], false),
            ("notes", &["openid"], &["email"], false),
            ("other", &[], &[], false),
        ] {
            let wanted = wanted(application, scopes, attributes);
            assert_eq!(answers.cover(&wanted), is_covered, "{wanted:?}");
        }
        answers.remove("wiki");
        assert!(answers.of("wiki").is_none() && answers.of("notes").is_some());
    }

    #[test]
    fn only_the_same_person_has_the_answers_under_a_name() {
        let id = |value: &str| AccountId::new("ldap", value);
        let owned = |owner: &str| Answers {
            owner: owner.to_owned(),
            ..Answers::default()
        };
        assert!(owned("ldap:7").are_of(&id("7")));
        assert!(!owned("ldap:7").are_of(&id("8")));
        assert!(!owned("ldap:7").are_of(&AccountId::NotSupported));
        assert!(owned("ldap:7").are_of(&AccountId::Unknown));
        assert!(!owned("").are_of(&id("7")));
        assert!(owned("").are_of(&AccountId::NotSupported));
    }

    #[test]
    fn a_document_is_small_and_loses_its_oldest_answers_when_it_is_full() {
        let attributes = ["sub", "email", "name", "given_name", "family_name"];
        let scopes = ["openid", "profile", "email", "offline_access"];
        let mut answers = Answers {
            revoked: Default::default(),
            person: UserName::from_stored("casuser"),
            owner: "ldap:0f2c4b8e-5f0a-4a63-9b9c-5d1e7c1f6a55".to_owned(),
            allowed: Vec::new(),
        };
        assert_eq!(answers.write(), None);
        for number in 0..1_000_u64 {
            let application = format!("application-{number}");
            let at = 1_790_000_000_000 + number * 86_400_123;
            answers.add(wanted(&application, &scopes, &attributes).allowed(at));
            if number == 9 {
                // Every node has those of everybody in memory.
                let size = answers.write().unwrap().len();
                assert!(size < 500, "{size}");
            }
        }
        let text = answers.write().unwrap();
        assert_eq!(Answers::read(&text).unwrap(), answers);
        assert!(answers.of("application-999").is_some());
        assert!(answers.of("application-1").is_none());
        assert!(answers.allowed.len() > 50, "{}", answers.allowed.len());
    }

    #[test]
    fn whatever_a_document_says_is_read_or_refused() {
        let bomb = URL_SAFE_NO_PAD.encode(compress_to_vec(&vec![b' '; 1 << 20], COMPRESSION));
        for text in ["", "?", "AAAA", &bomb] {
            assert!(Answers::read(text).is_err(), "{text}");
        }
    }
}
