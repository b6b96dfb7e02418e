//! What replication must know about a body to store it, read without copying any text.
//!
//! A node that bootstraps reads a million bodies, nearly all of them of sessions. [`BodyFacts::of`] accepts
//! exactly what [`TicketBody::decode`] accepts; a test compares the two.

use crate::codec::{self, SchemaRead};
use crate::error::DecodeError;
use crate::fields::Fields;
use crate::ids::{Member, TicketTime};
use crate::limits;
use crate::ticket::{TicketBody, TicketId, TicketKey, TicketKind};

/// What a valid body says about its ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyFacts {
    /// The key that identifies it in every store.
    pub key: TicketKey,
    /// Its kind.
    pub kind: TicketKind,
    /// After this time (plus tolerance) nobody accepts it.
    pub hard_expiry: TicketTime,
    /// Longest time between two uses, milliseconds; 0 for no limit.
    pub idle_ms: u64,
}

/// To whom a session belongs.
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
    /// The attribute with other names by which a session is found: those that the provider knows at which it began.
    pub const ALIASES: &'static str = "castorAliases";

    /// Reads an encoded body. `None` if it is not that of a session.
    pub fn of(bytes: &'a [u8]) -> Option<Self> {
        let (head, mut rest) = codec::decode_first::<SessionHead<'a>>(bytes).ok()?;
        let PayloadHead::Tgt {
            principal,
            attributes,
        } = head.payload;
        let mut aliases = Vec::new();
        // Other attributes are skipped as bytes. A bootstrap reads a million sessions.
        for _ in 0..attributes {
            let ((name, values), behind) = codec::decode_first::<(&[u8], u64)>(rest).ok()?;
            let is_aliases = name == Self::ALIASES.as_bytes();
            rest = behind;
            for _ in 0..values {
                let (value, behind) = codec::decode_first::<&[u8]>(rest).ok()?;
                rest = behind;
                if is_aliases {
                    aliases.push(std::str::from_utf8(value).ok()?);
                }
            }
            if is_aliases {
                break;
            }
        }
        Some(Self {
            principal,
            created: head.created,
            aliases,
        })
    }
}

impl BodyFacts {
    /// The hard expiry in a body that was checked before; does not check it again.
    pub fn end_of(judged: &[u8]) -> Option<TicketTime> {
        let first = codec::decode_first::<First<'_>>(judged);
        first.ok().map(|(first, _)| first.hard_expiry)
    }

    /// Reads an encoded body.
    ///
    /// # Errors
    /// Those of [`TicketBody::decode`], for the same bodies.
    pub fn of(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > limits::TICKET_BODY_MAX {
            return Err(DecodeError::TooLarge);
        }
        match codec::decode_first::<Session<'_>>(bytes) {
            Ok((session, behind)) => {
                Fields::decode(behind)?;
                session.facts().ok_or(DecodeError::Rule)
            }
            Err(_) => TicketBody::decode(bytes).map(|body| Self {
                key: body.key(),
                kind: body.kind(),
                hard_expiry: body.hard_expiry,
                idle_ms: body.idle_ms,
            }),
        }
    }
}

/// The first fields of a [`TicketBody`].
#[derive(SchemaRead)]
struct First<'a> {
    _id: &'a str,
    _created: TicketTime,
    hard_expiry: TicketTime,
}

/// A [`Session`] up to the number of its attributes.
#[derive(SchemaRead)]
struct SessionHead<'a> {
    _id: &'a [u8],
    created: TicketTime,
    _hard_expiry: TicketTime,
    _idle_ms: u64,
    _ancestors: Vec<TicketKey>,
    _view: Vec<Member>,
    _key_id: u32,
    payload: PayloadHead<'a>,
}

#[derive(SchemaRead)]
enum PayloadHead<'a> {
    Tgt { principal: &'a str, attributes: u64 },
}

/// A [`TicketBody`] with the payload of a session. Other kinds do not decode as one.
#[derive(SchemaRead)]
struct Session<'a> {
    id: &'a str,
    created: TicketTime,
    hard_expiry: TicketTime,
    idle_ms: u64,
    ancestors: Vec<TicketKey>,
    view: Vec<Member>,
    key_id: u32,
    payload: Payload<'a>,
}

#[derive(SchemaRead)]
enum Payload<'a> {
    Tgt(#[expect(dead_code, reason = "decoding it is the check")] Tgt<'a>),
}

#[derive(SchemaRead)]
struct Tgt<'a> {
    principal: &'a str,
    attributes: Vec<(&'a str, Vec<&'a str>)>,
    authenticated_at: TicketTime,
    handler: &'a str,
    remember_me: bool,
    client_address: &'a str,
}

impl Session<'_> {
    fn facts(&self) -> Option<BodyFacts> {
        let times = [self.created, self.hard_expiry, self.idle_ms];
        let sound = TicketId::kind_of_sound(self.id) == Some(TicketKind::Tgt)
            && self.ancestors.is_empty()
            && self.view.is_empty()
            && times.iter().all(|moment| *moment <= limits::WALL_MAX);
        sound.then(|| BodyFacts {
            key: TicketKey::of(self.id),
            kind: TicketKind::Tgt,
            hard_expiry: self.hard_expiry,
            idle_ms: self.idle_ms,
        })
    }
}
