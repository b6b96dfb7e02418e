//! The request to end a session, and its answer. Both sides send both.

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
    /// From then on the request does not count.
    pub not_on_or_after: Option<Timestamp>,
    pub name_id: NameId,
    /// The sessions to end, all of the person's if empty.
    pub session_indexes: Vec<String>,
    /// Whether a message that was read has a signature inside, valid or not. Writing ignores it.
    pub signed: bool,
}

impl LogoutRequest {
    /// Reads the root of a message.
    ///
    /// # Errors
    ///
    /// Another message, another version, values that SAML does not allow, and an encrypted name.
    pub fn parse(request: &Element) -> Result<Self, SamlMessageError> {
        Self::parse_with_keys(request, &[]).map_err(|error| match error {
            SamlMessageError::Decryption => SamlMessageError::EncryptedId,
            error => error,
        })
    }

    /// The same, and decrypts an encrypted name with one of `keys`. It takes only AES-GCM, since the signature may still be
    /// unchecked.
    ///
    /// # Errors
    ///
    /// Another message, another version, values that SAML does not allow, and [`SamlMessageError::Decryption`].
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

    /// Writes the message. [`signature::sign`](crate::signature::sign) signs it for a form.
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
    /// Whether a message that was read has a signature inside, valid or not. Writing ignores it.
    pub signed: bool,
}

impl LogoutResponse {
    /// Reads the root of a message.
    ///
    /// # Errors
    ///
    /// Another message, another version, and values that SAML does not allow.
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

    /// Why the other side did not end the session; `None` also if nobody was signed in there.
    pub fn failure_reason(&self) -> Option<String> {
        match (self.status.code, self.status.detail) {
            (SamlStatusCode::Success, None) | (_, Some(SamlStatusDetail::UnknownPrincipal)) => None,
            (code, None) => Some(format!("it answered {code:?}")),
            (_, Some(detail)) => Some(format!("it answered {detail:?}")),
        }
    }

    /// Writes the message. [`signature::sign`](crate::signature::sign) signs it for a form.
    pub fn write(&self) -> CanonicalXml {
        let attributes =
            XmlAttributes::new().with_optional("InResponseTo", self.in_response_to.as_deref());
        self.header.write("LogoutResponse", attributes, |response| {
            self.status.write(response)
        })
    }
}
