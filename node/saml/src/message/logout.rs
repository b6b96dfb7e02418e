//! `LogoutRequest` and `LogoutResponse`. Both the IdP and the SP send each of them.

use jiff::Timestamp;

use super::{
    MessageHeader, NameId, SamlMessageError, SamlStatus, SamlStatusCode, SamlStatusDetail,
    format_time, parse_time_attribute,
};
use crate::decryption::{CbcPolicy, Decrypter};
use crate::keys::SamlCredential;
use crate::namespace::PROTOCOL;
use crate::signature::is_signed;
use crate::xml::{CanonicalXml, Element, XmlAttributes};

/// A `LogoutRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogoutRequest {
    pub header: MessageHeader,
    /// When the request expires.
    pub not_on_or_after: Option<Timestamp>,
    pub name_id: NameId,
    /// The sessions to end. Empty for all sessions of the user.
    pub session_indexes: Vec<String>,
    /// Whether a parsed message has an enveloped signature, valid or not. Ignored when writing.
    pub signed: bool,
}

impl LogoutRequest {
    /// Parses the root element of a message.
    ///
    /// # Errors
    ///
    /// Fails on another message type or version, an invalid value, or an `EncryptedID`.
    pub fn parse(request: &Element) -> Result<Self, SamlMessageError> {
        Self::parse_with_keys(request, &[]).map_err(|error| match error {
            SamlMessageError::Decryption => SamlMessageError::EncryptedId,
            error => error,
        })
    }

    /// Parses a request, and decrypts an `EncryptedID` with one of `keys`. Only AES-GCM is
    /// accepted, because the signature may not be verified yet.
    ///
    /// # Errors
    ///
    /// Fails on another message type or version, on an invalid value, or with
    /// [`SamlMessageError::Decryption`].
    pub fn parse_with_keys(
        request: &Element,
        keys: &[SamlCredential],
    ) -> Result<Self, SamlMessageError> {
        let header = MessageHeader::parse(request, "LogoutRequest")?;
        let name_id = NameId::parse_child(request, &mut Decrypter::new(keys), CbcPolicy::Deny)?;
        let name_id = name_id.ok_or_else(|| request.missing_error("NameID"))?;
        let mut session_indexes = Vec::new();
        for index in request.children(PROTOCOL, "SessionIndex") {
            session_indexes.push(index.text()?.to_owned());
        }
        session_indexes.retain(|index| !index.is_empty());
        Ok(Self {
            header,
            not_on_or_after: parse_time_attribute(request, "NotOnOrAfter")?,
            name_id,
            session_indexes,
            signed: is_signed(request),
        })
    }

    /// Writes the message. For the POST binding, sign it with
    /// [`signature::sign`](crate::signature::sign).
    pub fn write(&self) -> CanonicalXml {
        let end = self.not_on_or_after.map(format_time);
        let attributes = XmlAttributes::new().with_optional("NotOnOrAfter", end.as_deref());
        self.header.write("LogoutRequest", attributes, |request| {
            self.name_id.write(request);
            for index in &self.session_indexes {
                request.leaf(PROTOCOL, "SessionIndex", [], index);
            }
        })
    }
}

/// A `LogoutResponse`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogoutResponse {
    pub header: MessageHeader,
    pub in_response_to: Option<String>,
    pub status: SamlStatus,
    /// Whether a parsed message has an enveloped signature, valid or not. Ignored when writing.
    pub signed: bool,
}

impl LogoutResponse {
    /// Parses the root element of a message.
    ///
    /// # Errors
    ///
    /// Fails on another message type or version, or an invalid value.
    pub fn parse(response: &Element) -> Result<Self, SamlMessageError> {
        Ok(Self {
            header: MessageHeader::parse(response, "LogoutResponse")?,
            in_response_to: response
                .trimmed_attribute("InResponseTo")
                .map(str::to_owned),
            status: SamlStatus::parse(response)?,
            signed: is_signed(response),
        })
    }

    /// Returns why the responder did not end the session. `UnknownPrincipal` is treated as success.
    pub fn failure_reason(&self) -> Option<String> {
        match (self.status.code, self.status.detail) {
            (SamlStatusCode::Success, None) | (_, Some(SamlStatusDetail::UnknownPrincipal)) => None,
            (code, None) => Some(format!("it answered {code:?}")),
            (_, Some(detail)) => Some(format!("it answered {detail:?}")),
        }
    }

    /// Writes the message. For the POST binding, sign it with
    /// [`signature::sign`](crate::signature::sign).
    pub fn write(&self) -> CanonicalXml {
        let attributes =
            XmlAttributes::new().with_optional("InResponseTo", self.in_response_to.as_deref());
        self.header.write("LogoutResponse", attributes, |response| {
            self.status.write(response)
        })
    }
}
