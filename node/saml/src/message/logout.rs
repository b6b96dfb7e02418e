//! The request to end a session, and its answer. Both sides send both.

use jiff::Timestamp;

use super::{Code, Detail, Error, Header, NameId, Status, read_time, write_time};
use crate::decryption::{Cbc, Decrypter};
use crate::keys::Credential;
use crate::namespace::PROTOCOL;
use crate::signature::is_signed;
use crate::xml::{Attributes, Draft, Element};

/// A `LogoutRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogoutRequest {
    pub header: Header,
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
    pub fn read(request: &Element) -> Result<Self, Error> {
        Self::read_with(request, &[]).map_err(|error| match error {
            Error::Decryption => Error::EncryptedId,
            error => error,
        })
    }

    /// The same, and decrypts an encrypted name with one of `keys`. It takes only AES-GCM, since the signature may still be
    /// unchecked.
    ///
    /// # Errors
    ///
    /// Another message, another version, values that SAML does not allow, and [`Error::Decryption`].
    pub fn read_with(request: &Element, keys: &[Credential]) -> Result<Self, Error> {
        let header = Header::read(request, "LogoutRequest")?;
        let name_id = NameId::find(request, &mut Decrypter::new(keys), Cbc::Refused)?;
        let name_id = name_id.ok_or_else(|| request.missing("NameID"))?;
        let mut session_indexes = Vec::new();
        for index in request.children(PROTOCOL, "SessionIndex") {
            session_indexes.push(index.text()?.to_owned());
        }
        session_indexes.retain(|index| !index.is_empty());
        Ok(Self {
            header,
            not_on_or_after: read_time(request, "NotOnOrAfter")?,
            name_id,
            session_indexes,
            signed: is_signed(request),
        })
    }

    /// Writes the message. [`signature::sign`](crate::signature::sign) signs it for a form.
    pub fn write(&self) -> Draft {
        let end = self.not_on_or_after.map(write_time);
        let attributes = Attributes::new().with_some("NotOnOrAfter", end.as_deref());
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
    pub header: Header,
    pub in_response_to: Option<String>,
    pub status: Status,
    /// Whether a message that was read has a signature inside, valid or not. Writing ignores it.
    pub signed: bool,
}

impl LogoutResponse {
    /// Reads the root of a message.
    ///
    /// # Errors
    ///
    /// Another message, another version, and values that SAML does not allow.
    pub fn read(response: &Element) -> Result<Self, Error> {
        Ok(Self {
            header: Header::read(response, "LogoutResponse")?,
            in_response_to: response.value("InResponseTo").map(str::to_owned),
            status: Status::read(response)?,
            signed: is_signed(response),
        })
    }

    /// Why the other side did not end the session; `None` also if nobody was signed in there.
    pub fn refusal(&self) -> Option<String> {
        match (self.status.code, self.status.detail) {
            (Code::Success, None) | (_, Some(Detail::UnknownPrincipal)) => None,
            (code, None) => Some(format!("it answered {code:?}")),
            (_, Some(detail)) => Some(format!("it answered {detail:?}")),
        }
    }

    /// Writes the message. [`signature::sign`](crate::signature::sign) signs it for a form.
    pub fn write(&self) -> Draft {
        let attributes =
            Attributes::new().with_some("InResponseTo", self.in_response_to.as_deref());
        self.header.write("LogoutResponse", attributes, |response| {
            self.status.write(response)
        })
    }
}
