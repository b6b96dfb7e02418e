//! The fields that all requests and responses share.

use std::cmp::Ordering;

use jiff::Timestamp;

use super::{SamlMessageError, SamlStatusDetail, format_time, parse_time_attribute};
use crate::namespace::{ASSERTION, PROTOCOL};
use crate::xml::{CanonicalXml, Element, XmlAttributes, XmlWriter, is_name_token};

/// The standard's limit for an entity id.
const MAX_ISSUER_BYTES: usize = 1_024;
const MAX_ID_BYTES: usize = 256;

/// The fields that all messages share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageHeader {
    /// Unique: `_` and at least 128 random bits in hexadecimal.
    pub id: String,
    pub issue_instant: Timestamp,
    /// The URL that the message is sent to. A signed message must have it.
    pub destination: Option<String>,
    /// The entity id of the sender.
    pub issuer: String,
}

impl MessageHeader {
    /// Parses the header of a message whose root element must be called `name`.
    pub(super) fn parse(message: &Element, name: &str) -> Result<Self, SamlMessageError> {
        match Self::parse_any_version(message, name)? {
            (header, None) => Ok(header),
            (_, Some(_)) => Err(SamlMessageError::UnsupportedVersion),
        }
    }

    /// For a version other than 2.0, also returns the status code to respond with.
    pub(super) fn parse_any_version(
        message: &Element,
        name: &str,
    ) -> Result<(Self, Option<SamlStatusDetail>), SamlMessageError> {
        if !message.is(PROTOCOL, name) {
            return Err(SamlMessageError::UnexpectedType);
        }
        let version = message
            .required_attribute("Version")?
            .trim()
            .split_once('.');
        let version: Option<(u16, u16)> =
            version.and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
        let version_error = match version
            .ok_or(SamlMessageError::UnsupportedVersion)?
            .cmp(&(2, 0))
        {
            Ordering::Less => Some(SamlStatusDetail::RequestVersionTooLow),
            Ordering::Equal => None,
            Ordering::Greater => Some(SamlStatusDetail::RequestVersionTooHigh),
        };
        let id = message.required_attribute("ID")?.trim();
        if !is_name_token(id) || id.len() > MAX_ID_BYTES {
            return Err(SamlMessageError::InvalidId);
        }
        let issuer = message.required_child(ASSERTION, "Issuer")?.text()?;
        if issuer.is_empty() || issuer.len() > MAX_ISSUER_BYTES {
            return Err(SamlMessageError::InvalidValue("Issuer"));
        }
        let header = Self {
            id: id.to_owned(),
            issue_instant: parse_time_attribute(message, "IssueInstant")?
                .ok_or(SamlMessageError::InvalidValue("IssueInstant"))?,
            destination: message.trimmed_attribute("Destination").map(str::to_owned),
            issuer: issuer.to_owned(),
        };
        Ok((header, version_error))
    }

    /// Writes a message with this header and additional `attributes`. `content` writes the elements
    /// after the issuer and the signature.
    pub(super) fn write<'a>(
        &'a self,
        name: &str,
        attributes: XmlAttributes<'a>,
        content: impl FnOnce(&mut XmlWriter),
    ) -> CanonicalXml {
        let instant = format_time(self.issue_instant);
        let attributes = attributes
            .with("ID", &self.id)
            .with("Version", "2.0")
            .with("IssueInstant", &instant)
            .with_optional("Destination", self.destination.as_deref());
        CanonicalXml::write(PROTOCOL, name, attributes, |message| {
            message.leaf(ASSERTION, "Issuer", [], &self.issuer);
            message.mark_signature_position();
            content(message);
        })
    }
}
