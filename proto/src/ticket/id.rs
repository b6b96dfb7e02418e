//! Ticket ids: `PREFIX-<sequence>-<random and check>-<tags>`.
//!
//! Ids use only `A-Z a-z 0-9 -`. The 27 random base-62 characters carry 160.7 bits. Another 8 are a
//! keyed checksum, so that a node can reject a forged id without querying its peers. Keyed
//! four-character tags identify the issuer and the other members of the view; they are only hints
//! for locating the ticket. The id of a service or proxy ticket has at most 64 characters.
//!
//! The caller supplies all randomness.

use std::fmt::{self, Write as _};

use subtle::ConstantTimeEq;

use crate::codec::{SchemaRead, SchemaWrite};
use crate::ids::NodeName;
use crate::text::all_bytes;

const ALPHABET: &[u8; 62] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const RANDOM_CHARS: usize = 27;
const CHECK_CHARS: usize = 8;
const TAG_CHARS: usize = 4;

/// The kinds of tickets, each with its prefix. `PGTIOU` is only an id and never a stored ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum TicketKind {
    /// Ticket-granting ticket: the single sign-on session.
    Tgt,
    /// Service ticket.
    St,
    /// Proxy ticket.
    Pt,
    /// Proxy-granting ticket.
    Pgt,
    /// The name by which a service finds its proxy-granting ticket.
    PgtIou,
    /// Transient session ticket, for the state of a short flow.
    Tst,
}

impl TicketKind {
    /// Every kind, in wire order.
    pub const ALL: [Self; 6] = [
        Self::Tgt,
        Self::St,
        Self::Pt,
        Self::Pgt,
        Self::PgtIou,
        Self::Tst,
    ];

    /// Returns the id prefix, without the hyphen.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Tgt => "TGT",
            Self::St => "ST",
            Self::Pt => "PT",
            Self::Pgt => "PGT",
            Self::PgtIou => "PGTIOU",
            Self::Tst => "TST",
        }
    }

    /// Returns the label used in metrics and tools.
    pub fn label(self) -> &'static str {
        match self {
            Self::Tgt => "tgt",
            Self::St => "st",
            Self::Pt => "pt",
            Self::Pgt => "pgt",
            Self::PgtIou => "pgtiou",
            Self::Tst => "tst",
        }
    }

    /// Returns whether one claim consumes the ticket (rules 5 to 8). Other tickets are reusable
    /// (rule 16).
    pub fn is_single_use(self) -> bool {
        matches!(self, Self::St | Self::Pt | Self::Tst)
    }
}

/// Identifies a ticket in every store: 128 bits of the BLAKE3 digest of its id.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct TicketKey(pub [u8; 16]);

impl TicketKey {
    pub(super) fn from_id(id: &str) -> Self {
        let digest = blake3::hash(id.as_bytes());
        let mut key = [0u8; 16];
        key.copy_from_slice(&digest.as_bytes()[..16]);
        Self(key)
    }

    /// Returns the first eight bytes, which are uniformly distributed and so make a good hash.
    pub fn hash64(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.0;
        u64::from_le_bytes([a, b, c, d, e, f, g, h])
    }

    /// Returns the ticket's shard for stores, digests and bootstrap. It uses different bits than
    /// [`TicketKey::hash64`], so that each shard's hash table stays balanced.
    pub fn shard(&self) -> u8 {
        self.0[8]
    }
}

impl fmt::Debug for TicketKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, ..] = self.0;
        write!(f, "#{a:02x}{b:02x}{c:02x}{d:02x}")
    }
}

/// A ticket id, which is a credential. `Debug` and [`TicketId::masked`] show only its kind, sequence and last
/// characters.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct TicketId(pub(super) String);

/// A syntax error in a ticket id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TicketIdError {
    /// Longer than [`TicketId::MAX`] or shorter than any id.
    #[error("a ticket id has 16 to 96 characters")]
    Length,
    /// A character outside `A-Z a-z 0-9 -`.
    #[error("a ticket id has only the characters A-Z a-z 0-9 and -")]
    Character,
    /// Not one of the known prefixes.
    #[error("a ticket id starts with TGT-, ST-, PT-, PGT-, PGTIOU- or TST-")]
    Prefix,
    /// Not four parts of the right lengths.
    #[error("a ticket id has the form PREFIX-sequence-random-tags")]
    Form,
}

/// The keys for making ids, each 32 bytes, derived from one cluster key.
pub struct IdKeys<'a> {
    /// Key of the check characters.
    pub check: &'a [u8; 32],
    /// Key of the node tags.
    pub tag: &'a [u8; 32],
}

impl fmt::Debug for IdKeys<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IdKeys(..)")
    }
}

/// The parts of a new id.
#[derive(Debug)]
pub struct IdParts<'a> {
    /// The kind, for the prefix.
    pub kind: TicketKind,
    /// The node's issue counter. The id contains it modulo 10^7, or 10^4 with more than three tags.
    pub sequence: u64,
    /// At least 160 random bits, as [`random_part`] makes them.
    pub random: &'a str,
    /// The issuer first, then the other members of the view.
    pub nodes: &'a [&'a NodeName],
}

/// The tags of an id, at most five.
pub type NodeTags<'a> = Vec<&'a str>;

/// A copy of the tags that needs no allocation.
pub type InlineTags = [Option<[u8; TAG_CHARS]>; 5];

impl TicketId {
    /// Maximum length of any id, in characters. Those of service and proxy tickets have at most 64.
    pub const MAX: usize = 96;

    /// Builds an id from its parts.
    pub fn build(parts: &IdParts<'_>, keys: &IdKeys<'_>) -> Self {
        let mut tags = String::with_capacity(parts.nodes.len() * TAG_CHARS);
        for node in parts.nodes {
            tags.extend(tag_bytes(keys.tag, node).map(char::from));
        }
        let mut id = String::with_capacity(Self::MAX);
        // Writing to a string cannot fail.
        let _ = write!(
            id,
            "{}-{}-{}",
            parts.kind.prefix(),
            parts.sequence % sequence_modulus(parts.nodes.len()),
            parts.random
        );
        Self::finish(id, keys.check, &tags)
    }

    /// Appends the check characters and the tags.
    fn finish(mut head: String, check_key: &[u8; 32], tags: &str) -> Self {
        head.extend(check_part(check_key, &head, tags).map(char::from));
        head.push('-');
        head.push_str(tags);
        Self(head)
    }

    /// Derives an id from that of another ticket (rule 12). It combines the parent's sequence and
    /// issuer tag with `random`. Returns `None` if the parent or the result is malformed.
    pub fn derive(
        kind: TicketKind,
        parent: &Self,
        random: &str,
        check_key: &[u8; 32],
    ) -> Option<Self> {
        let (sequence, _, tags) = parent.parts()?;
        let tag = tags.get(..TAG_CHARS)?;
        let head = format!("{}-{sequence}-{random}", kind.prefix());
        Some(Self::finish(head, check_key, tag)).filter(Self::is_valid)
    }

    /// Checks the syntax of an untrusted id. This does not show that the id was ever issued.
    ///
    /// # Errors
    ///
    /// Fails if `text` is malformed.
    pub fn parse(text: &str) -> Result<Self, TicketIdError> {
        Self::validate(text)?;
        Ok(Self(text.to_owned()))
    }

    fn validate(text: &str) -> Result<(), TicketIdError> {
        if !(16..=Self::MAX).contains(&text.len()) {
            return Err(TicketIdError::Length);
        }
        if !all_bytes(text, |b| b.is_ascii_alphanumeric() | (b == b'-')) {
            return Err(TicketIdError::Character);
        }
        let kind = kind_from_prefix(text).ok_or(TicketIdError::Prefix)?;
        split(text, kind).ok_or(TicketIdError::Form)?;
        Ok(())
    }

    pub(super) fn kind_if_valid(text: &str) -> Option<TicketKind> {
        Self::validate(text)
            .ok()
            .and_then(|()| kind_from_prefix(text))
    }

    /// Checks the syntax of a decoded id, which has not gone through [`TicketId::parse`].
    pub fn is_valid(&self) -> bool {
        Self::validate(&self.0).is_ok()
    }

    /// Returns the full id. It is a credential: use it only for responses and cookies.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the kind that the prefix indicates.
    pub fn kind(&self) -> Option<TicketKind> {
        kind_from_prefix(&self.0)
    }

    /// Returns the key that identifies the ticket in stores.
    pub fn key(&self) -> TicketKey {
        TicketKey::from_id(&self.0)
    }

    /// Returns the issue counter as text.
    pub fn sequence(&self) -> &str {
        self.parts().map_or("", |parts| parts.0)
    }

    /// Returns the node tags, with the issuer first. They are only hints.
    pub fn tags(&self) -> NodeTags<'_> {
        let Some((_, _, tags)) = self.parts() else {
            return Vec::new();
        };
        (0..tags.len() / TAG_CHARS)
            .filter_map(|i| tags.get(i * TAG_CHARS..(i + 1) * TAG_CHARS))
            .collect()
    }

    /// Like [`Self::tags`], but does not borrow the id.
    pub fn copy_tags(&self) -> InlineTags {
        let text = self.parts().map_or("", |parts| parts.2);
        let (tags, _) = text.as_bytes().as_chunks();
        std::array::from_fn(|index| tags.get(index).copied())
    }

    /// Verifies the check characters with this key, in constant time.
    pub fn is_genuine(&self, check_key: &[u8; 32]) -> bool {
        let Some((_, _, tags)) = self.parts() else {
            return false;
        };
        let before_tags = self.0.len() - tags.len() - 1;
        let head = self.0.split_at_checked(before_tags - CHECK_CHARS);
        head.is_some_and(|(head, rest)| {
            let expected = check_part(check_key, head, tags);
            let check = rest.as_bytes().get(..CHECK_CHARS).unwrap_or_default();
            expected.as_slice().ct_eq(check).into()
        })
    }

    /// Returns the form for logs and tools: `TGT-3-*****abc`.
    pub fn masked(&self) -> String {
        mask(&self.0)
    }

    fn parts(&self) -> Option<(&str, &str, &str)> {
        split(&self.0, self.kind()?)
    }
}

impl fmt::Debug for TicketId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.masked())
    }
}

/// Leaves room for the tags within 64 characters.
pub(super) fn sequence_modulus(tags: usize) -> u64 {
    if tags > 3 { 10_000 } else { 10_000_000 }
}

fn kind_from_prefix(text: &str) -> Option<TicketKind> {
    let is_prefix = |kind: &TicketKind| {
        text.strip_prefix(kind.prefix())
            .is_some_and(|rest| rest.starts_with('-'))
    };
    TicketKind::ALL.into_iter().find(is_prefix)
}

/// Splits an id into sequence, random characters with check, and tags.
fn split(text: &str, kind: TicketKind) -> Option<(&str, &str, &str)> {
    let rest = text.strip_prefix(kind.prefix())?.strip_prefix('-')?;
    let (sequence, rest) =
        rest.split_at_checked(rest.bytes().position(|b| !b.is_ascii_digit())?)?;
    let (body, rest) = rest
        .strip_prefix('-')?
        .split_at_checked(RANDOM_CHARS + CHECK_CHARS)?;
    let tags = rest.strip_prefix('-')?;
    let is_valid = (1..=20).contains(&sequence.len())
        && (TAG_CHARS..=5 * TAG_CHARS).contains(&tags.len())
        && tags.len() % TAG_CHARS == 0
        && all_bytes(body, |b| b != b'-')
        && all_bytes(tags, |b| b != b'-');
    is_valid.then_some((sequence, body, tags))
}

/// Keeps the prefix, the sequence and the last three random characters.
fn mask(text: &str) -> String {
    const MASK: &str = "*****";
    let Some(kind) = kind_from_prefix(text) else {
        return MASK.to_owned();
    };
    match split(text, kind) {
        Some((sequence, body, _)) => {
            let tail = body.get(RANDOM_CHARS - 3..RANDOM_CHARS).unwrap_or("");
            [kind.prefix(), "-", sequence, "-", MASK, tail].concat()
        }
        None => [kind.prefix(), "-", MASK].concat(),
    }
}

/// Returns a node's four-character tag, which is a keyed digest of its name.
pub fn node_tag(tag_key: &[u8; 32], node: &NodeName) -> String {
    tag_bytes(tag_key, node).map(char::from).iter().collect()
}

fn tag_bytes(tag_key: &[u8; 32], node: &NodeName) -> [u8; TAG_CHARS] {
    let mut reader = blake3::Hasher::new_keyed(tag_key)
        .update(node.as_str().as_bytes())
        .finalize_xof();
    base62(&mut |byte| reader.fill(byte))
}

fn check_part(key: &[u8; 32], head: &str, tags: &str) -> [u8; CHECK_CHARS] {
    let mut hasher = blake3::Hasher::new_keyed(key);
    hasher
        .update(head.as_bytes())
        .update(b"/")
        .update(tags.as_bytes());
    let mut reader = hasher.finalize_xof();
    base62(&mut |byte| reader.fill(byte))
}

/// Generates the random part of an id: 27 base-62 characters (160.7 bits).
pub fn random_part(fill: &mut dyn FnMut(&mut [u8])) -> String {
    String::from_utf8_lossy(&base62::<RANDOM_CHARS>(fill)).into_owned()
}

/// Generates uniform base-62 text, rejecting bytes of 248 and above to avoid modulo bias.
fn base62<const CHARS: usize>(fill: &mut dyn FnMut(&mut [u8])) -> [u8; CHARS] {
    let mut text = [0; CHARS];
    let mut slots = text.iter_mut();
    while slots.len() > 0 {
        let mut block = [0u8; 32];
        fill(&mut block);
        for (byte, slot) in block.into_iter().filter(|byte| *byte < 248).zip(&mut slots) {
            *slot = ALPHABET[usize::from(byte % 62)];
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(seed: u8) -> impl FnMut(&mut [u8]) {
        let mut reader = blake3::Hasher::new().update(&[seed]).finalize_xof();
        move |bytes| reader.fill(bytes)
    }

    fn build(kind: TicketKind, nodes: usize) -> TicketId {
        let names: Vec<_> = (0..nodes)
            .map(|i| NodeName::parse(&format!("node-{i}")).unwrap())
            .collect();
        let names: Vec<_> = names.iter().collect();
        let keys = IdKeys {
            check: &[1; 32],
            tag: &[2; 32],
        };
        let random = random_part(&mut fill(nodes as u8));
        let parts = IdParts {
            kind,
            sequence: u64::MAX,
            random: &random,
            nodes: &names,
        };
        TicketId::build(&parts, &keys)
    }

    #[test]
    fn single_use_ids_fit_in_64_characters() {
        for kind in [TicketKind::St, TicketKind::Pt] {
            for nodes in [1, 3, 5] {
                let id = build(kind, nodes);
                assert!(id.as_str().len() <= 64, "{} characters", id.as_str().len());
                assert_eq!(id.tags().len(), nodes);
                assert_eq!(TicketId::parse(id.as_str()).as_ref(), Ok(&id));
            }
        }
    }

    #[test]
    fn derived_id_keeps_issuer_tag_and_is_genuine() {
        let parent = build(TicketKind::St, 3);
        let random = random_part(&mut fill(9));
        let id = TicketId::derive(TicketKind::Pgt, &parent, &random, &[1; 32]).unwrap();
        assert_eq!(id.kind(), Some(TicketKind::Pgt));
        assert_eq!(id.sequence(), parent.sequence());
        assert_eq!(id.tags(), parent.tags()[..1]);
        assert!(id.is_genuine(&[1; 32]) && !id.is_genuine(&[2; 32]));
        assert_eq!(TicketId::parse(id.as_str()).as_ref(), Ok(&id));
        let iou = TicketId::derive(TicketKind::PgtIou, &parent, &random, &[1; 32]).unwrap();
        assert!(iou.as_str().len() <= 64, "{}", iou.as_str().len());
        let short = TicketId::derive(TicketKind::Pgt, &parent, "too short", &[1; 32]);
        assert_eq!(short, None);
    }

    #[test]
    fn modified_id_is_not_genuine() {
        let id = build(TicketKind::St, 3);
        assert!(id.is_genuine(&[1; 32]));
        assert!(!id.is_genuine(&[3; 32]));
        for i in 0..id.as_str().len() {
            let mut text = id.as_str().to_owned().into_bytes();
            text[i] = if text[i] == b'5' { b'6' } else { b'5' };
            let text = String::from_utf8(text).unwrap();
            let is_rejected = TicketId::parse(&text).map_or(true, |id| !id.is_genuine(&[1; 32]));
            assert!(is_rejected, "changed at {i}");
        }
    }

    #[test]
    fn debug_and_mask_hide_the_credential() {
        let id = build(TicketKind::Tgt, 1);
        let random = id.as_str().split('-').nth(2).unwrap();
        let output = format!("{id:?}");
        assert!(output.starts_with("TGT-") && output.contains("*****"));
        assert!(!output.contains(&random[..8]));
    }
}
