//! The body of a ticket, which never changes. Every member of a view must know it before it votes.

use crate::codec::{self, SchemaRead, SchemaWrite};
use crate::error::DecodeError;
use crate::fields::Fields;
use crate::ids::{Incarnation, Member};
use crate::limits;
use crate::ticket::{Payload, TicketId, TicketKey, TicketKind};
use crate::time::TicketTime;

/// Everything about a ticket that is fixed when it is issued.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct TicketBody {
    /// The full id. It is a credential, so never log it whole.
    pub id: TicketId,
    /// When it was issued, by the issuer's clock.
    pub created: TicketTime,
    /// No node accepts the ticket after this time plus the tolerance. It is never later than the
    /// root's.
    pub hard_expiry: TicketTime,
    /// The idle timeout, or 0 if only `hard_expiry` applies.
    pub idle_ms: u64,
    /// The root session first, then every other ancestor down to the parent. Empty for a session.
    pub ancestors: Vec<TicketKey>,
    /// The members that decide which claim consumes the ticket: an odd number, with the issuer
    /// first. Empty for reusable tickets. The view of a TOTP code has wildcard incarnations, and
    /// may have an even size.
    pub view: Vec<Member>,
    /// Id of the cluster key from which claim ids and derived ids of this ticket are made (rule 4).
    pub key_id: u32,
    /// The part that depends on the kind of ticket.
    pub payload: Payload,
    /// Extension fields, encoded after the body.
    #[wincode(skip)]
    pub fields: Fields,
}

impl TicketBody {
    /// Returns the kind of ticket.
    pub fn kind(&self) -> TicketKind {
        self.payload.kind()
    }

    /// Returns whether this body represents a one-time code, which has no issuer (rule 23).
    pub fn is_one_time_code(&self) -> bool {
        let is_wildcard = |member: &Member| member.incarnation == Incarnation::ANY;
        !self.view.is_empty() && self.view.iter().all(is_wildcard)
    }

    /// Returns the key that identifies the ticket in stores.
    pub fn key(&self) -> TicketKey {
        self.id.key()
    }

    /// Returns the key of the session that this ticket belongs to, or its own key if it is a
    /// session.
    pub fn root(&self) -> TicketKey {
        self.ancestors
            .first()
            .copied()
            .unwrap_or_else(|| self.key())
    }

    /// Encodes the body with its fields.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = codec::encode(self);
        bytes.extend(self.fields.encode());
        bytes
    }

    /// Decodes and validates a body.
    ///
    /// # Errors
    ///
    /// Fails if the body is malformed, too large, or violates a constraint.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > limits::MAX_TICKET_BODY_BYTES {
            return Err(DecodeError::TooLarge);
        }
        let body = Self::decode_stored(bytes)?;
        body.validate()?;
        Ok(body)
    }

    /// Decodes a body that has passed [`Self::decode`] before.
    ///
    /// # Errors
    /// Fails if the body is malformed.
    pub fn decode_stored(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut body, rest) = codec::decode_first::<Self>(bytes)?;
        body.fields = Fields::decode(rest)?;
        Ok(body)
    }

    /// Checks the body's own constraints, except for its encoded size.
    ///
    /// # Errors
    ///
    /// Returns [`DecodeError::Constraint`] if one is violated.
    pub fn validate(&self) -> Result<(), DecodeError> {
        let id_ok = self.id.is_valid() && self.id.kind() == Some(self.kind());
        let view_ok = if self.kind().is_single_use() {
            let size_ok = self.view.len() % 2 == 1 || self.is_one_time_code();
            size_ok && self.view.len() <= limits::MAX_VIEW_SIZE
        } else {
            self.view.is_empty()
        };
        let names_ok = self.view.iter().all(|m| m.node.is_valid());
        let distinct = self.view.iter().enumerate().all(|(i, m)| {
            self.view
                .iter()
                .skip(i + 1)
                .all(|other| other.node != m.node)
        });
        let times = [
            self.created.as_millis(),
            self.hard_expiry.as_millis(),
            self.idle_ms,
        ];
        let times_ok = times
            .iter()
            .all(|time| *time <= limits::MAX_TICKET_TIME.as_millis());
        let root_ok = self.kind() != TicketKind::Tgt || self.ancestors.is_empty();
        if id_ok
            && view_ok
            && names_ok
            && distinct
            && root_ok
            && times_ok
            && self.ancestors.len() <= limits::MAX_ANCESTORS
        {
            Ok(())
        } else {
            Err(DecodeError::Constraint)
        }
    }
}
