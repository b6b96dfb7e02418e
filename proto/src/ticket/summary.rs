//! Extracts what replication needs from an encoded body, without copying its strings.
//!
//! A bootstrapping node may read a million bodies, nearly all of them sessions.
//! [`BodySummary::decode`] accepts exactly what [`TicketBody::decode`] accepts; a test compares the
//! two.

use std::sync::LazyLock;

use memchr::memmem::Finder;

use crate::codec::{self, SchemaRead};
use crate::error::DecodeError;
use crate::fields::Fields;
use crate::ids::Member;
use crate::limits;
use crate::ticket::{TicketBody, TicketId, TicketKey, TicketKind};
use crate::time::TicketTime;

/// The fields of a valid body that are needed to store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodySummary {
    /// The key that identifies the ticket in stores.
    pub key: TicketKey,
    /// The kind of ticket.
    pub kind: TicketKind,
    /// No node accepts the ticket after this time plus the tolerance.
    pub hard_expiry: TicketTime,
    /// The idle timeout, or 0 for none.
    pub idle_ms: u64,
}

/// The user that a session belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionOwner<'a> {
    /// Id of the principal.
    pub principal: &'a str,
    /// When the session started.
    pub created: TicketTime,
    /// The values of the attribute [`SessionOwner::ALIASES`].
    pub aliases: Vec<&'a str>,
}

impl<'a> SessionOwner<'a> {
    /// The attribute with additional lookup names for a session: the identifiers used by the
    /// external IdP at which it began.
    pub const ALIASES: &'static str = "castorAliases";

    /// Returns `None` unless `bytes` is the body of a session.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (head, rest) = codec::decode_first::<SessionHead<'a>>(bytes).ok()?;
        let PayloadHead::Tgt {
            principal,
            attributes,
        } = head.payload;
        let mut aliases = Vec::new();
        // Few sessions have aliases, and a substring search is much cheaper than decoding the
        // attributes.
        if ALIASES_FINDER.find(rest).is_some() {
            walk_attributes(rest, attributes, |name, value| {
                if name == Self::ALIASES.as_bytes() {
                    aliases.extend(value.and_then(|value| std::str::from_utf8(value).ok()));
                }
            })?;
        }
        Some(Self {
            principal,
            created: head.created,
            aliases,
        })
    }
}

static ALIASES_FINDER: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(SessionOwner::ALIASES));

/// Calls `visit` with the name of each attribute, and again for each of its values. Returns the bytes after them.
fn walk_attributes<'a>(
    mut rest: &'a [u8],
    attributes: u64,
    mut visit: impl FnMut(&'a [u8], Option<&'a [u8]>),
) -> Option<&'a [u8]> {
    for _ in 0..attributes {
        let ((name, values), tail) = codec::decode_first::<(&[u8], u64)>(rest).ok()?;
        rest = tail;
        visit(name, None);
        for _ in 0..values {
            let (value, tail) = codec::decode_first::<&[u8]>(rest).ok()?;
            rest = tail;
            visit(name, Some(value));
        }
    }
    Some(rest)
}

impl BodySummary {
    /// Reads the hard expiry from a body that has already been validated.
    pub fn peek_hard_expiry(validated: &[u8]) -> Option<TicketTime> {
        let prefix = codec::decode_first::<BodyPrefix<'_>>(validated);
        prefix.ok().map(|(prefix, _)| prefix.hard_expiry)
    }

    /// Validates and summarizes an encoded body.
    ///
    /// # Errors
    ///
    /// Fails exactly when [`TicketBody::decode`] does.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > limits::MAX_TICKET_BODY_BYTES {
            return Err(DecodeError::TooLarge);
        }
        if let Some(summary) = Self::decode_session(bytes) {
            return Ok(summary);
        }
        TicketBody::decode(bytes).map(|body| Self {
            key: body.key(),
            kind: body.kind(),
            hard_expiry: body.hard_expiry,
            idle_ms: body.idle_ms,
        })
    }

    /// The fast path. Returns `None` unless `bytes` is a valid session body.
    fn decode_session(bytes: &[u8]) -> Option<Self> {
        let (head, rest) = codec::decode_first::<SessionHead<'_>>(bytes).ok()?;
        let PayloadHead::Tgt { attributes, .. } = head.payload;
        let mut is_utf8 = true;
        let rest = walk_attributes(rest, attributes, |name, value| {
            let text = value.unwrap_or(name);
            is_utf8 &= text.is_ascii() || std::str::from_utf8(text).is_ok();
        })?;
        let (_, fields) = codec::decode_first::<SessionTail<'_>>(rest).ok()?;
        Fields::decode(fields).ok()?;
        let id = std::str::from_utf8(head.id).ok()?;
        let times = [
            head.created.as_millis(),
            head.hard_expiry.as_millis(),
            head.idle_ms,
        ];
        let is_valid = is_utf8
            && TicketId::kind_if_valid(id) == Some(TicketKind::Tgt)
            && head.ancestors.is_empty()
            && head.view.is_empty()
            && times
                .iter()
                .all(|time| *time <= limits::MAX_TICKET_TIME.as_millis());
        is_valid.then(|| Self {
            key: TicketKey::from_id(id),
            kind: TicketKind::Tgt,
            hard_expiry: head.hard_expiry,
            idle_ms: head.idle_ms,
        })
    }
}

/// The first fields of a [`TicketBody`].
#[derive(SchemaRead)]
struct BodyPrefix<'a> {
    _id: &'a [u8],
    _created: TicketTime,
    hard_expiry: TicketTime,
}

/// The [`TicketBody`] of a session, up to the number of its attributes. Other kinds do not decode as one.
#[derive(SchemaRead)]
struct SessionHead<'a> {
    id: &'a [u8],
    created: TicketTime,
    hard_expiry: TicketTime,
    idle_ms: u64,
    ancestors: Vec<TicketKey>,
    view: Vec<Member>,
    _key_id: u32,
    payload: PayloadHead<'a>,
}

#[derive(SchemaRead)]
enum PayloadHead<'a> {
    Tgt { principal: &'a str, attributes: u64 },
}

/// What follows the attributes of a session.
#[derive(SchemaRead)]
struct SessionTail<'a> {
    _authenticated_at: TicketTime,
    _handler: &'a str,
    _remember_me: bool,
    _client_address: &'a str,
}
