//! The cluster's keys, each with a public id, a role, and a derived key for each purpose.
//!
//! Everything is sealed with `current`, and can be opened with any key in the ring. A running
//! cluster rotates in three steps. First the new key is installed everywhere as `next`. Then it is
//! promoted: `next` becomes `current`, `current` becomes `previous`, and `previous` becomes an old
//! key. Finally, a key is removed once nothing that it sealed is in use. A key file holds only
//! `previous`, `current` and `next`.
//!
//! A key's secret is never used directly; BLAKE3 derives a subkey for each purpose. Secrets are
//! zeroized on drop and never appear in `Debug` output. Parsing never panics, and its errors never
//! quote a line. Key generation and file I/O are left to the caller.

use std::fmt;

use subtle::ConstantTimeEq;
use zeroize::{Zeroize, Zeroizing};

use crate::error::{KeyLineError, KeyRingError};
use crate::limits::MAX_KEY_FILE_BYTES;
use crate::seal::base64url;
use crate::time::WallMs;

/// Public name of a key: a random number, written as eight hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub u32);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyId({self})")
    }
}

/// What a derived key is used for. The keys of different purposes are independent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum KeyPurpose {
    /// Envelopes between nodes.
    Batch,
    /// The check characters in ticket ids.
    TicketCheck,
    /// Claim ids (rule 4).
    Claim,
    /// Ids of tickets that a validation creates (rule 12).
    Derive,
    /// The ticket-granting cookie.
    Cookie,
    /// The state of a login form.
    LoginFlow,
    /// Session handles in administration tools.
    SessionHandle,
    /// The four-character node tags in ticket ids.
    NodeTag,
    /// QUIC stateless reset and connection id keys.
    ResetKey,
    /// Digests of user names in login failure counters.
    FailedName,
    /// Selecting the cost of the dummy hash for names that are not in the users file.
    UnknownName,
    /// Cluster keys in transit between nodes.
    KeyExchange,
    /// Sessions on disk while all nodes are stopped.
    Snapshot,
    /// Secrets in cluster documents, and the data keys that seal them.
    Document,
    /// Codes and tokens of OpenID Connect.
    Token,
}

impl KeyPurpose {
    /// Every purpose, in the order of the derived keys.
    pub const ALL: [Self; 15] = [
        Self::Batch,
        Self::TicketCheck,
        Self::Claim,
        Self::Derive,
        Self::Cookie,
        Self::LoginFlow,
        Self::SessionHandle,
        Self::NodeTag,
        Self::ResetKey,
        Self::FailedName,
        Self::UnknownName,
        Self::KeyExchange,
        Self::Snapshot,
        Self::Document,
        Self::Token,
    ];

    /// Returns the BLAKE3 derivation context, which is globally unique and must never change.
    #[must_use]
    pub fn context(self) -> &'static str {
        match self {
            Self::Batch => "castor 2026 batch v1",
            Self::TicketCheck => "castor 2026 ticket check v1",
            Self::Claim => "castor 2026 claim v1",
            Self::Derive => "castor 2026 derive v1",
            Self::Cookie => "castor 2026 cookie v1",
            Self::LoginFlow => "castor 2026 login flow v1",
            Self::SessionHandle => "castor 2026 session handle v1",
            Self::NodeTag => "castor 2026 node tag v1",
            Self::ResetKey => "castor 2026 reset key v1",
            Self::FailedName => "castor 2026 failed name v1",
            Self::UnknownName => "castor 2026 unknown name v1",
            Self::KeyExchange => "castor 2026 key exchange v1",
            Self::Snapshot => "castor 2026 snapshot v1",
            Self::Document => "castor 2026 document v1",
            Self::Token => "castor 2026 token v1",
        }
    }
}

/// The role of a key in the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum KeyRole {
    /// Opens what was sealed before an earlier rotation. Key files have no such keys.
    Old,
    /// Opens what was sealed before the last rotation.
    Previous,
    /// Seals everything new.
    Current,
    /// Installed on all nodes ahead of the next rotation. Opens, but does not seal.
    Next,
}

impl KeyRole {
    /// Returns the name used in key files, metrics and listings.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Old => "old",
            Self::Previous => "previous",
            Self::Current => "current",
            Self::Next => "next",
        }
    }

    fn parse(field: &str) -> Option<Self> {
        [Self::Previous, Self::Current, Self::Next]
            .into_iter()
            .find(|role| role.as_str() == field)
    }
}

/// One cluster key.
#[derive(Clone)]
pub struct ClusterKey {
    id: KeyId,
    secret: Zeroizing<[u8; 32]>,
    created: WallMs,
}

impl ClusterKey {
    /// Creates a key from fresh random bytes.
    #[must_use]
    pub fn new(id: KeyId, secret: Zeroizing<[u8; 32]>, created: WallMs) -> Self {
        Self {
            id,
            secret,
            created,
        }
    }

    /// Returns the public id.
    #[must_use]
    pub fn id(&self) -> KeyId {
        self.id
    }

    /// Returns the secret, for storing it or sending it to another node.
    #[must_use]
    pub fn secret(&self) -> &[u8; 32] {
        &self.secret
    }

    /// Returns the creation time.
    #[must_use]
    pub fn created(&self) -> WallMs {
        self.created
    }

    /// Formats the key as a line of a key file, including the secret.
    #[must_use]
    pub fn format_line(&self, role: KeyRole) -> Zeroizing<String> {
        let secret = Zeroizing::new(base64url::encode(self.secret.as_slice()));
        Zeroizing::new(format!(
            "{KEY_LINE_PREFIX} {} {} {} {}",
            role.as_str(),
            self.id,
            self.created,
            secret.as_str()
        ))
    }

    /// Reads a line that [`Self::format_line`] wrote.
    fn parse_line(line: &str) -> Result<(KeyRole, Self), KeyLineError> {
        let mut fields = line.split_ascii_whitespace();
        if fields.next() != Some(KEY_LINE_PREFIX) {
            return Err(KeyLineError::Prefix);
        }
        let role = fields.next().and_then(KeyRole::parse);
        let role = role.ok_or(KeyLineError::Role)?;
        let id = fields
            .next()
            .filter(|id| id.len() == 8 && id.bytes().all(is_lower_hex));
        let id = id.and_then(|id| u32::from_str_radix(id, 16).ok());
        let id = id.ok_or(KeyLineError::Id)?;
        let created = fields
            .next()
            .filter(|field| field.bytes().all(|b| b.is_ascii_digit()));
        let created = created.and_then(|field| field.parse().ok());
        let created = created.ok_or(KeyLineError::Created)?;
        let secret = fields
            .next()
            .and_then(base64url::decode)
            .map(Zeroizing::new);
        let secret = secret.ok_or(KeyLineError::SecretEncoding)?;
        let mut copy = Zeroizing::new([0; 32]);
        if secret.len() != copy.len() {
            return Err(KeyLineError::SecretLength);
        }
        copy.copy_from_slice(&secret);
        if copy.iter().all(|byte| *byte == 0) {
            return Err(KeyLineError::ZeroSecret);
        }
        if fields.next().is_some() {
            return Err(KeyLineError::TrailingWords);
        }
        Ok((
            role,
            Self {
                id: KeyId(id),
                secret: copy,
                created,
            },
        ))
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterKey")
            .field("id", &self.id)
            .field("created", &self.created)
            .finish_non_exhaustive()
    }
}

/// A key of a ring, with its derived keys.
pub struct KeyEntry {
    key: ClusterKey,
    role: KeyRole,
    subkeys: Box<[[u8; 32]; KeyPurpose::ALL.len()]>,
}

impl KeyEntry {
    fn new(key: ClusterKey, role: KeyRole) -> Self {
        let mut subkeys = Box::new([[0; 32]; KeyPurpose::ALL.len()]);
        for (subkey, purpose) in subkeys.iter_mut().zip(KeyPurpose::ALL) {
            *subkey = blake3::derive_key(purpose.context(), key.secret.as_slice());
        }
        Self { key, role, subkeys }
    }

    /// Returns the public id.
    #[must_use]
    pub fn id(&self) -> KeyId {
        self.key.id
    }

    /// Returns the key's role in the ring.
    #[must_use]
    pub fn role(&self) -> KeyRole {
        self.role
    }

    /// Returns the underlying key.
    #[must_use]
    pub fn key(&self) -> &ClusterKey {
        &self.key
    }

    /// Returns the key derived for `purpose`.
    #[must_use]
    pub fn subkey(&self, purpose: KeyPurpose) -> &[u8; 32] {
        &self.subkeys[purpose as usize]
    }
}

impl Drop for KeyEntry {
    fn drop(&mut self) {
        self.subkeys.zeroize();
    }
}

impl fmt::Debug for KeyEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyEntry({}, {})", self.role.as_str(), self.key.id)
    }
}

/// One node's set of cluster keys. A ring is immutable; rotation creates a new one.
#[derive(Debug)]
pub struct KeyRing {
    /// Current first, then previous, next and older ones where they exist.
    entries: Vec<KeyEntry>,
}

impl KeyRing {
    /// Creates a ring.
    ///
    /// # Errors
    ///
    /// Fails if two keys have the same id.
    pub fn new(
        previous: Option<ClusterKey>,
        current: ClusterKey,
        next: Option<ClusterKey>,
    ) -> Result<Self, KeyRingError> {
        let mut entries = vec![KeyEntry::new(current, KeyRole::Current)];
        let others = [(previous, KeyRole::Previous), (next, KeyRole::Next)];
        for (key, role) in others {
            let Some(key) = key else { continue };
            if entries.iter().any(|entry| entry.id() == key.id) {
                return Err(KeyRingError::DuplicateId(key.id.0));
            }
            entries.push(KeyEntry::new(key, role));
        }
        Ok(Self { entries })
    }

    /// Adds keys that are used only for opening. Ids that are already in the ring are skipped.
    #[must_use]
    pub fn with_old(mut self, keys: impl IntoIterator<Item = ClusterKey>) -> Self {
        for key in keys {
            if self.get(key.id).is_none() {
                self.entries.push(KeyEntry::new(key, KeyRole::Old));
            }
        }
        self
    }

    /// Returns the key used for sealing.
    #[must_use]
    pub fn current(&self) -> &KeyEntry {
        &self.entries[0]
    }

    /// Returns the key with this id.
    #[must_use]
    pub fn get(&self, id: KeyId) -> Option<&KeyEntry> {
        self.entries.iter().find(|entry| entry.id() == id)
    }

    /// Returns the key with this role.
    #[must_use]
    pub fn role(&self, role: KeyRole) -> Option<&KeyEntry> {
        self.entries.iter().find(|entry| entry.role == role)
    }

    /// Iterates over all keys, starting with the current one.
    pub fn iter(&self) -> impl Iterator<Item = &KeyEntry> {
        self.entries.iter()
    }

    /// Parses a key file: key lines, empty lines, and comments that begin with `#`.
    ///
    /// # Errors
    ///
    /// Fails if the file is too long or invalid. A syntax error gives the line number and the
    /// expected form, but never quotes the line.
    pub fn parse(text: &str) -> Result<Self, KeyRingError> {
        if text.len() > MAX_KEY_FILE_BYTES {
            return Err(KeyRingError::TooLong);
        }
        let (mut previous, mut current, mut next) = (None, None, None);
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (role, key) =
                ClusterKey::parse_line(line).map_err(|problem| KeyRingError::Line {
                    line: index + 1,
                    problem,
                })?;
            let slot = match role {
                KeyRole::Previous => &mut previous,
                KeyRole::Current => &mut current,
                KeyRole::Next => &mut next,
                // `parse_line` never returns this role.
                KeyRole::Old => continue,
            };
            if slot.replace(key).is_some() {
                return Err(KeyRingError::DuplicateRole(role.as_str()));
            }
        }
        Self::new(previous, current.ok_or(KeyRingError::NoCurrent)?, next)
    }

    /// Formats the ring as a key file, including the secrets. Old keys are omitted.
    #[must_use]
    pub fn format(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(512));
        text.push_str("# Castor cluster keys. Secret: whoever reads this can forge sessions.\n");
        for role in [KeyRole::Previous, KeyRole::Current, KeyRole::Next] {
            if let Some(entry) = self.role(role) {
                text.push_str(&entry.key.format_line(role));
                text.push('\n');
            }
        }
        text
    }

    /// Returns whether both rings have the same previous, current and next keys. Secrets are
    /// compared in constant time.
    #[must_use]
    pub fn has_same_keys(&self, other: &Self) -> bool {
        [KeyRole::Previous, KeyRole::Current, KeyRole::Next]
            .into_iter()
            .all(|role| match (self.role(role), other.role(role)) {
                (None, None) => true,
                (Some(a), Some(b)) => {
                    let equal = a.key.secret.as_slice().ct_eq(b.key.secret.as_slice());
                    a.id() == b.id() && bool::from(equal)
                }
                _ => false,
            })
    }

    /// Returns whether the rings have a key in common, which means that they belong to the same
    /// cluster.
    #[must_use]
    pub fn shares_a_key_with(&self, other: &Self) -> bool {
        self.iter().any(|ours| {
            let theirs = other.get(ours.id());
            theirs.is_some_and(|theirs| {
                let (ours, theirs) = (ours.key.secret.as_slice(), theirs.key.secret.as_slice());
                ours.ct_eq(theirs).into()
            })
        })
    }
}

fn is_lower_hex(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'a'..=b'f')
}

const KEY_LINE_PREFIX: &str = "castor-key-v1";

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn key(id: u32, fill: u8) -> ClusterKey {
        ClusterKey::new(
            KeyId(id),
            Zeroizing::new([fill; 32]),
            WallMs::from_millis(1_700_000_000_000),
        )
    }

    #[test]
    fn ring_round_trips_through_text() {
        let ring = KeyRing::new(Some(key(1, 1)), key(2, 2), Some(key(0xabc, 3))).unwrap();
        let parsed = KeyRing::parse(&ring.format()).unwrap();
        assert!(ring.has_same_keys(&parsed));
        assert_eq!(parsed.current().id(), KeyId(2));
        assert_eq!(parsed.get(KeyId(0xabc)).unwrap().role(), KeyRole::Next);
        assert!(parsed.get(KeyId(9)).is_none());
    }

    #[test]
    fn old_keys_are_usable_but_not_written() {
        let ring = KeyRing::new(Some(key(1, 1)), key(2, 2), None).unwrap();
        let ring = ring.with_old([key(7, 7), key(2, 9)]);
        assert_eq!(ring.get(KeyId(7)).unwrap().role(), KeyRole::Old);
        assert_eq!(
            ring.iter().count(),
            3,
            "a key with a duplicate id is skipped"
        );
        let parsed = KeyRing::parse(&ring.format()).unwrap();
        assert!(parsed.has_same_keys(&ring) && parsed.get(KeyId(7)).is_none());
    }

    #[test]
    fn subkeys_are_distinct_and_differ_from_secret() {
        let ring = KeyRing::new(None, key(1, 9), None).unwrap();
        let mut subkeys: BTreeSet<[u8; 32]> = KeyPurpose::ALL
            .iter()
            .map(|purpose| *ring.current().subkey(*purpose))
            .collect();
        subkeys.insert([9; 32]);
        assert_eq!(subkeys.len(), KeyPurpose::ALL.len() + 1);
        for (index, purpose) in KeyPurpose::ALL.into_iter().enumerate() {
            assert_eq!(purpose as usize, index);
        }
    }

    #[test]
    fn debug_output_hides_secrets() {
        let secret = [0xa7; 32];
        let ring = KeyRing::new(None, key(1, 0xa7), Some(key(2, 0xa7))).unwrap();
        let output = format!("{ring:?} {:?} {:#?}", key(1, 0xa7), ring.current());
        assert!(!output.contains(&base64url::encode(&secret)));
        assert!(
            !output.contains("167") && !output.to_lowercase().contains("a7, "),
            "{output}"
        );
    }

    #[test]
    fn errors_give_line_number_but_not_content() {
        let good = key(1, 1).format_line(KeyRole::Current);
        let cut = &good[..good.len() - 1];
        for (line, problem) in [
            ("hello", "castor-key-v1"),
            ("castor-key-v1 newest 00000001 1 AAAA", "second word"),
            ("castor-key-v1 next 1 1 AAAA", "third word"),
            ("castor-key-v1 next 00000001 yesterday AAAA", "fourth word"),
            ("castor-key-v1 next 00000001 1 !!!!", "fifth word"),
            ("castor-key-v1 next 00000001 1 AAAA", "32 bytes"),
        ] {
            let text = format!("# comment\n\n{line}\n");
            let error = KeyRing::parse(&text).unwrap_err().to_string();
            assert!(
                error.contains("line 3") && error.contains(problem),
                "{error}"
            );
        }
        let error = KeyRing::parse(cut).unwrap_err().to_string();
        assert!(!error.contains(&good[40..50]), "{error}");
        assert_eq!(KeyRing::parse("").unwrap_err(), KeyRingError::NoCurrent);
        let duplicate = format!("{}\n{}\n", good.as_str(), good.as_str());
        assert_eq!(
            KeyRing::parse(&duplicate).unwrap_err(),
            KeyRingError::DuplicateRole("current")
        );
        let same_id = format!(
            "{}\n{}\n",
            good.as_str(),
            key(1, 2).format_line(KeyRole::Next).as_str()
        );
        assert_eq!(
            KeyRing::parse(&same_id).unwrap_err(),
            KeyRingError::DuplicateId(1)
        );
    }

    proptest! {
        #[test]
        fn arbitrary_text_does_not_panic(text in "\\PC{0,200}") {
            let _ = KeyRing::parse(&text);
        }

        #[test]
        fn key_line_round_trips(id: u32, created: u64, secret: [u8; 32]) {
            let created = WallMs::from_millis(created);
            prop_assume!(secret != [0; 32]);
            let key = ClusterKey::new(KeyId(id), Zeroizing::new(secret), created);
            let (role, parsed) = ClusterKey::parse_line(&key.format_line(KeyRole::Next)).unwrap();
            prop_assert_eq!(role, KeyRole::Next);
            prop_assert_eq!((parsed.id, parsed.created, *parsed.secret), (key.id, key.created, secret));
        }
    }
}
