//! How a response says what became of the request.

use std::fmt;

use super::Error;
use crate::namespace::PROTOCOL;
use crate::xml::{Element, Writer, one_line};

const PREFIX: &str = "urn:oasis:names:tc:SAML:2.0:status:";
/// So much of a message is printed, in characters.
const PRINTED_MAX: usize = 500;

/// Who is responsible for the outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    Success,
    /// The request was wrong.
    Requester,
    /// The identity provider could not do it.
    Responder,
    VersionMismatch,
}

/// What went wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    AuthnFailed,
    InvalidNameIdPolicy,
    NoAuthnContext,
    NoPassive,
    PartialLogout,
    RequestDenied,
    RequestUnsupported,
    RequestVersionTooHigh,
    RequestVersionTooLow,
    UnknownPrincipal,
    UnsupportedBinding,
}

const CODES: [(Code, &str); 4] = [
    (Code::Success, "Success"),
    (Code::Requester, "Requester"),
    (Code::Responder, "Responder"),
    (Code::VersionMismatch, "VersionMismatch"),
];

const DETAILS: [(Detail, &str); 11] = [
    (Detail::AuthnFailed, "AuthnFailed"),
    (Detail::InvalidNameIdPolicy, "InvalidNameIDPolicy"),
    (Detail::NoAuthnContext, "NoAuthnContext"),
    (Detail::NoPassive, "NoPassive"),
    (Detail::PartialLogout, "PartialLogout"),
    (Detail::RequestDenied, "RequestDenied"),
    (Detail::RequestUnsupported, "RequestUnsupported"),
    (Detail::RequestVersionTooHigh, "RequestVersionTooHigh"),
    (Detail::RequestVersionTooLow, "RequestVersionTooLow"),
    (Detail::UnknownPrincipal, "UnknownPrincipal"),
    (Detail::UnsupportedBinding, "UnsupportedBinding"),
];

/// The URN of a value of one of the tables.
fn urn<T: Copy + PartialEq>(table: &[(T, &str)], value: T) -> String {
    let found = table.iter().find(|(entry, _)| *entry == value);
    format!("{PREFIX}{}", found.map_or("", |(_, name)| name))
}

fn find<T: Copy>(table: &[(T, &str)], code: &Element) -> Option<T> {
    let name = code.attribute("Value")?.strip_prefix(PREFIX)?;
    let found = table.iter().find(|(_, entry)| *entry == name);
    found.map(|(value, _)| *value)
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub code: Code,
    /// Nothing if there is none, or one that the standard does not have.
    pub detail: Option<Detail>,
    /// A sentence for the log of the other side.
    pub message: Option<String>,
}

impl Status {
    pub const SUCCESS: Self = Self {
        code: Code::Success,
        detail: None,
        message: None,
    };

    pub fn failure(code: Code, detail: Detail) -> Self {
        Self {
            code,
            detail: Some(detail),
            message: None,
        }
    }

    /// Reads the `Status` inside a response.
    pub(super) fn read(response: &Element) -> Result<Self, Error> {
        let status = response.required(PROTOCOL, "Status")?;
        let code = status.required(PROTOCOL, "StatusCode")?;
        let inner = code.child(PROTOCOL, "StatusCode")?;
        let message = match status.child(PROTOCOL, "StatusMessage")? {
            Some(message) => Some(message.text()?.to_owned()),
            None => None,
        };
        // Some IdPs put a second-level code at the top. It can only mean a failure.
        let misplaced = find(&DETAILS, code);
        Ok(Self {
            code: find(&CODES, code)
                .or(misplaced.map(|_| Code::Responder))
                .ok_or(Error::Value("StatusCode"))?,
            detail: misplaced.or_else(|| find(&DETAILS, inner?)),
            message,
        })
    }

    pub(super) fn write(&self, writer: &mut Writer) {
        writer.element(PROTOCOL, "Status", [], |status| {
            let code = urn(&CODES, self.code);
            status.element(PROTOCOL, "StatusCode", [("Value", &*code)], |code| {
                if let Some(detail) = self.detail {
                    let detail = urn(&DETAILS, detail);
                    code.leaf(PROTOCOL, "StatusCode", [("Value", &*detail)], "");
                }
            });
            if let Some(message) = &self.message {
                status.leaf(PROTOCOL, "StatusMessage", [], message);
            }
        });
    }
}

/// One short line: a stranger may have written the message.
impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.code)?;
        if let Some(detail) = self.detail {
            write!(f, ", {detail:?}")?;
        }
        match &self.message {
            Some(message) => write!(f, ": {}", one_line(message, PRINTED_MAX)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_level_code_at_the_top_is_a_failure() {
        let text = "<Response xmlns='urn:oasis:names:tc:SAML:2.0:protocol'><Status>\
            <StatusCode Value='urn:oasis:names:tc:SAML:2.0:status:AuthnFailed'/></Status></Response>";
        let response = crate::xml::read(text.as_bytes(), &crate::xml::Limits::MESSAGE).unwrap();
        assert_eq!(
            Status::read(&response).unwrap(),
            Status::failure(Code::Responder, Detail::AuthnFailed)
        );
    }
}
