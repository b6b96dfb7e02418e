//! Security keys and passkeys: they sign what this page asks, and only for this host.

mod party;

use castor_documents::Id;
use castor_factors::webauthn::{
    Assertion, Challenge, Credential, Person, Proof, Purpose, RelyingParty,
};
use minijinja::{Value, context};
use serde::{Deserialize, Serialize};

use super::{
    AccountPage, Add, Answer, Asking, Judged, Kind, Later, NotProved, Seed, Thing, unused,
};
use crate::factors::record::{NotAdded, Record, tidy};
use crate::factors::{Factors, Shown, place};
use castor_cluster::documents::{Documents, SECOND_FACTOR};
use castor_config::Config;
use castor_ops::audit::Action;
use castor_services::factors::Factor;
use castor_user::UserName;
use castor_util::words::hexadecimal;

pub use party::{relying_party, work_here};

/// Ends the packed seed of a passkey.
const ALONE: &str = "!";
/// After so many signatures the count of a key is stored, so that not every sign-in is written to all disks.
const SIGNATURES: u32 = 10;

/// Security keys and passkeys.
#[derive(Debug)]
pub struct Keys;

/// A security key or passkey.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SecurityKey {
    /// What the person calls it.
    pub name: String,
    /// When it was registered, in milliseconds since 1970.
    pub since: u64,
    /// What verifies its signatures.
    pub credential: Credential,
    /// Whether it signs in without a password. A release that does not know this forgets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub alone: bool,
    /// When it last did so, to a day, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<u64>,
}

/// A security key that another server knew.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownKey {
    /// What the person calls it.
    pub name: String,
    /// When it was registered there, in milliseconds since 1970; `None` if that is not known.
    pub since: Option<u64>,
    /// What the key calls the person, in hexadecimal. A passkey says it at each sign-in, so it has to stay.
    pub handle: String,
    /// What verifies its signatures.
    pub credential: Credential,
}

impl KnownKey {
    /// Registers it for somebody who comes from there. The error says why that is impossible.
    pub(in crate::factors) fn register(
        &self,
        factors: &Factors,
        record: &mut Record,
    ) -> Result<(), String> {
        let good = self.credential.check();
        good.map_err(|error| error.to_string())?;
        let key = SecurityKey {
            name: tidy(&self.name, "Key"),
            since: self.since.unwrap_or_else(|| factors.tickets.date_now()),
            credential: self.credential.clone(),
            alone: false,
            used: None,
        };
        let added = record.add_key(key, &self.handle);
        added.map(drop).map_err(|error| error.to_string())
    }
}

impl Kind for Keys {
    fn is_possible(&self, config: &Config) -> bool {
        relying_party(config).is_some()
    }

    fn needs_script(&self) -> bool {
        true
    }

    fn counts_once(&self) -> bool {
        false
    }

    fn most(&self) -> usize {
        20
    }

    fn things<'r>(&self, record: &'r Record) -> Vec<Thing<'r>> {
        let thing = |key: &'r SecurityKey| Thing {
            id: &key.credential.id,
            name: &key.name,
            since: key.since,
        };
        record.keys.iter().map(thing).collect()
    }

    fn name_of<'r>(&self, record: &'r mut Record, id: &str) -> Option<&'r mut String> {
        Some(&mut record.key_mut(id)?.name)
    }

    fn remove(&self, record: &mut Record, id: &str) -> Option<String> {
        let mut keys = record.keys.iter();
        let place = keys.position(|key| key.credential.id == id)?;
        Some(record.keys.remove(place).name)
    }

    fn account_page(&self) -> AccountPage {
        &[("key.html", include_str!("account.html"))]
    }

    fn pack(&self, seed: &Seed) -> Vec<u8> {
        let end = if seed.is_passkey { ALONE } else { "" };
        [
            &bytes(&seed.challenge),
            seed.handle.as_bytes(),
            end.as_bytes(),
        ]
        .concat()
    }

    fn unpack(&self, packed: &[u8]) -> Option<Seed> {
        let (challenge, handle) = packed.split_first_chunk::<32>()?;
        let handle = std::str::from_utf8(handle).ok()?;
        Some(Seed {
            is_passkey: handle.ends_with(ALONE),
            challenge: hexadecimal(challenge),
            handle: handle.trim_end_matches(ALONE).to_owned(),
            ..Seed::default()
        })
    }

    fn question(&self, page: &Asking<'_>) -> Option<Value> {
        let party = relying_party(page.config)?;
        let credentials = page.record.credentials();
        let options =
            party.request_options(&credentials, Purpose::SecondFactor, &challenge(page.seed)?);
        (!credentials.is_empty()).then(|| context! { options, call => "get" })
    }

    fn offer(&self, page: &Asking<'_>) -> Option<Value> {
        let party = relying_party(page.config)?;
        let person = Person {
            handle: &bytes(&page.seed.handle),
            name: page.person.as_str(),
            credentials: &page.record.credentials(),
        };
        let options = party.creation_options(&person, purpose(page.seed), &challenge(page.seed)?);
        Some(context! { options, call => "create", is_passkey => page.seed.is_passkey })
    }

    fn judge<'a>(
        &'a self,
        factors: &'a Factors,
        page: &Asking<'a>,
        answer: Answer<'a>,
    ) -> Later<'a, Judged> {
        let record = page.record;
        let party = relying_party(page.config).zip(challenge(page.seed));
        let proof =
            party.and_then(|(party, challenge)| record.answered(&party, answer.text, &challenge));
        let shown = match proof {
            Some(_) => Shown::Right,
            None => Shown::Wrong,
        };
        factors.count_shown(Factor::Key.names().shown, shown);
        Box::pin(async move {
            let mut noted = None;
            if let Some(proof) = proof {
                factors.note_key(record, &proof.credential).await;
                let what = "its count of signatures has not grown";
                noted = proof
                    .may_be_copied
                    .then_some((Action::SecurityKeyCopied, what));
            }
            Judged { shown, noted }
        })
    }

    fn prove<'a>(
        &'a self,
        factors: &'a Factors,
        page: &Asking<'a>,
        answer: Answer<'a>,
    ) -> Later<'a, Result<Add, NotProved>> {
        let (person, handle) = (page.person, page.seed.handle.as_str());
        let purpose = purpose(page.seed);
        let party = relying_party(page.config).zip(challenge(page.seed));
        Box::pin(async move {
            let (party, challenge) = party.ok_or(Shown::Wrong)?;
            let credential = factors.new_key(person, (&party, purpose), answer.text, &challenge);
            let key = SecurityKey {
                name: tidy(
                    answer.name,
                    if purpose == Purpose::Passkey {
                        "Passkey"
                    } else {
                        "Key"
                    },
                ),
                since: factors.tickets.date_now(),
                credential: credential.await?,
                alone: purpose == Purpose::Passkey,
                used: None,
            };
            let handle = handle.to_owned();
            let add = move |record: &mut Record| record.add_key(key.clone(), &handle);
            Ok(Box::new(add) as Add)
        })
    }
}

/// Most bytes of a record after a new key. A sealed value has 16 KiB, and recovery codes must still fit.
const RECORD_MAX: usize = 14 << 10;

fn purpose(seed: &Seed) -> Purpose {
    match seed.is_passkey {
        true => Purpose::Passkey,
        false => Purpose::SecondFactor,
    }
}

/// What the account page tells password managers; `None` if the person never had a key. `is_complete` says that the record has
/// all their keys for certain.
pub fn signals(config: &Config, record: &Record, is_complete: bool) -> Option<String> {
    let person = Person {
        handle: &bytes(&record.handle),
        name: record.person.as_str(),
        credentials: &record.credentials(),
    };
    let party = relying_party(config).filter(|_| !record.handle.is_empty())?;
    Some(party.signals(&person, is_complete))
}

fn challenge(seed: &Seed) -> Option<Challenge> {
    Challenge::try_from(bytes(&seed.challenge)).ok()
}

/// Bytes from hexadecimal digits.
pub(in crate::factors) fn bytes(digits: &str) -> Vec<u8> {
    let pairs = digits.as_bytes().chunks_exact(2);
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    pairs.filter_map(byte).collect()
}

impl Record {
    /// The key with this id.
    pub fn key_mut(&mut self, id: &str) -> Option<&mut SecurityKey> {
        self.keys.iter_mut().find(|key| key.credential.id == id)
    }

    pub(in crate::factors) fn credentials(&self) -> Vec<Credential> {
        self.keys.iter().map(|key| key.credential.clone()).collect()
    }

    /// Registers a key that calls the person `handle`, and returns its name. One that is there already stays as it is: a form
    /// can arrive twice.
    ///
    /// # Errors
    /// [`NotAdded`]
    pub fn add_key(&mut self, mut key: SecurityKey, handle: &str) -> Result<String, NotAdded> {
        let mut keys = self.keys.iter();
        if let Some(known) = keys.find(|known| known.credential.id == key.credential.id) {
            return Ok(known.name.clone());
        }
        if self.keys.len() >= Keys.most() {
            return Err(NotAdded::Full(Keys.most()));
        }
        if self.keys.is_empty() {
            handle.clone_into(&mut self.handle);
        } else if self.handle != handle {
            return Err(NotAdded::Late);
        }
        key.name = unused(&Keys, self, &key.name);
        let name = key.name.clone();
        self.keys.push(key);
        // The id of a key may have 1,023 bytes.
        if serde_json::to_vec(self).is_ok_and(|text| text.len() > RECORD_MAX) {
            self.keys.pop();
            return Err(NotAdded::Full(self.keys.len()));
        }
        Ok(name)
    }

    /// The proof that one of the keys made an answer.
    fn answered(&self, party: &RelyingParty, answer: &str, challenge: &Challenge) -> Option<Proof> {
        let person = Person {
            handle: &bytes(&self.handle),
            name: self.person.as_str(),
            credentials: &self.credentials(),
        };
        Assertion::read(answer)
            .and_then(|answer| party.verify(&answer, &person, Purpose::SecondFactor, challenge))
            .inspect_err(|error| tracing::debug!(%error, "a security key was refused"))
            .ok()
    }
}

impl Factors {
    /// Verifies the registration of a key for a person. Nobody else may have it.
    async fn new_key(
        &self,
        person: &UserName,
        (party, purpose): (&RelyingParty, Purpose),
        answer: &str,
        challenge: &Challenge,
    ) -> Result<Credential, NotProved> {
        let credential = party
            .register(answer, purpose, challenge)
            .map_err(NotProved::Key)?;
        let (documents, own) = (self.documents.clone(), place(person));
        let id = credential.id.clone();
        let looking = tokio::task::spawn_blocking(move || is_taken(&documents, &own, &id));
        let is_taken = looking.await.unwrap_or(true);
        (!is_taken).then_some(credential).ok_or(Shown::Wrong.into())
    }

    /// Notes that a person has shown this key. A copy of it is found by its count, which stays behind.
    pub async fn note_key(&self, record: &Record, shown: &Credential) {
        self.forget_wrong(record).await;
        self.note_count(record, shown).await;
    }

    pub(in crate::factors) async fn note_count(&self, record: &Record, shown: &Credential) {
        let note = |record: &mut Record| {
            let mut keys = record.keys.iter_mut().map(|key| &mut key.credential);
            let known = keys.find(|known| known.id == shown.id);
            let known = known
                .filter(|known| known.sign_count.saturating_add(SIGNATURES) <= shown.sign_count);
            known.map(|known| known.clone_from(shown)).is_some()
        };
        if note(&mut record.clone())
            && let Err(error) = self
                .change(&record.person, record.person.as_str(), note)
                .await
        {
            tracing::warn!(%error, "the signature counter of a security key was not stored");
        }
    }
}

/// Whether somebody else has registered a key. Opens every record.
fn is_taken(documents: &Documents, own: &Id, id: &str) -> bool {
    let versions: Vec<_> = {
        let stored = documents.versions().read();
        let others = stored.of_kind(SECOND_FACTOR);
        let others = others.filter(|version| version.id() != own);
        others.cloned().collect()
    };
    versions.iter().any(|version| {
        let text = documents.plain(version).ok().flatten();
        text.is_some_and(|text| text.contains(id))
    })
}
