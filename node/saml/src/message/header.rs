//! What every request and response begins with.

use std::cmp::Ordering;

use jiff::Timestamp;

use super::{Detail, Error, read_time, write_time};
use crate::namespace::{ASSERTION, PROTOCOL};
use crate::xml::{Attributes, Draft, Element, Writer, is_name_token};

/// The standard's limit for the name of an entity.
const ISSUER_MAX: usize = 1_024;
const ID_MAX: usize = 256;

/// The fields that all messages share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// Unique: `_` and at least 128 random bits in hexadecimal.
    pub id: String,
    pub issue_instant: Timestamp,
    /// The URL that the message is sent to. A signed message must have it.
    pub destination: Option<String>,
    /// The entity id of the sender.
    pub issuer: String,
}

impl Header {
    /// Reads the header of the message that `name` calls.
    pub(super) fn read(message: &Element, name: &str) -> Result<Self, Error> {
        match Self::read_any(message, name)? {
            (header, None) => Ok(header),
            (_, Some(_)) => Err(Error::Version),
        }
    }

    /// The same for a message of any version. Says what is wrong with one that is not 2.0.
    pub(super) fn read_any(message: &Element, name: &str) -> Result<(Self, Option<Detail>), Error> {
        if !message.is(PROTOCOL, name) {
            return Err(Error::Kind);
        }
        let version = message
            .required_attribute("Version")?
            .trim()
            .split_once('.');
        let version: Option<(u16, u16)> =
            version.and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
        let other = match version.ok_or(Error::Version)?.cmp(&(2, 0)) {
            Ordering::Less => Some(Detail::RequestVersionTooLow),
            Ordering::Equal => None,
            Ordering::Greater => Some(Detail::RequestVersionTooHigh),
        };
        let id = message.required_attribute("ID")?.trim();
        if !is_name_token(id) || id.len() > ID_MAX {
            return Err(Error::Id);
        }
        let issuer = message.required(ASSERTION, "Issuer")?.text()?;
        if issuer.is_empty() || issuer.len() > ISSUER_MAX {
            return Err(Error::Value("Issuer"));
        }
        let header = Self {
            id: id.to_owned(),
            issue_instant: read_time(message, "IssueInstant")?
                .ok_or(Error::Value("IssueInstant"))?,
            destination: message.value("Destination").map(str::to_owned),
            issuer: issuer.to_owned(),
        };
        Ok((header, other))
    }

    /// Writes a message: `attributes` are those beyond the header, `content` what follows the issuer and the signature.
    pub(super) fn write<'a>(
        &'a self,
        name: &str,
        attributes: Attributes<'a>,
        content: impl FnOnce(&mut Writer),
    ) -> Draft {
        let instant = write_time(self.issue_instant);
        let attributes = attributes
            .with("ID", &self.id)
            .with("Version", "2.0")
            .with("IssueInstant", &instant)
            .with_some("Destination", self.destination.as_deref());
        Draft::write(PROTOCOL, name, attributes, |message| {
            message.leaf(ASSERTION, "Issuer", [], &self.issuer);
            message.signature_place();
            content(message);
        })
    }
}
