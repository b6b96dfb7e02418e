//! The `Status` element of a response.

use std::fmt;

use super::SamlMessageError;
use crate::namespace::PROTOCOL;
use crate::xml::{Element, XmlWriter, to_single_line};

const URN_PREFIX: &str = "urn:oasis:names:tc:SAML:2.0:status:";
/// `Display` truncates the status message to this length.
const MAX_DISPLAY_CHARS: usize = 500;

/// A top-level status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SamlStatusCode {
    Success,
    /// The request was invalid.
    Requester,
    /// The responder could not process the request.
    Responder,
    VersionMismatch,
}

/// A second-level status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SamlStatusDetail {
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

const CODES: [(SamlStatusCode, &str); 4] = [
    (SamlStatusCode::Success, "Success"),
    (SamlStatusCode::Requester, "Requester"),
    (SamlStatusCode::Responder, "Responder"),
    (SamlStatusCode::VersionMismatch, "VersionMismatch"),
];

const DETAILS: [(SamlStatusDetail, &str); 11] = [
    (SamlStatusDetail::AuthnFailed, "AuthnFailed"),
    (SamlStatusDetail::InvalidNameIdPolicy, "InvalidNameIDPolicy"),
    (SamlStatusDetail::NoAuthnContext, "NoAuthnContext"),
    (SamlStatusDetail::NoPassive, "NoPassive"),
    (SamlStatusDetail::PartialLogout, "PartialLogout"),
    (SamlStatusDetail::RequestDenied, "RequestDenied"),
    (SamlStatusDetail::RequestUnsupported, "RequestUnsupported"),
    (
        SamlStatusDetail::RequestVersionTooHigh,
        "RequestVersionTooHigh",
    ),
    (
        SamlStatusDetail::RequestVersionTooLow,
        "RequestVersionTooLow",
    ),
    (SamlStatusDetail::UnknownPrincipal, "UnknownPrincipal"),
    (SamlStatusDetail::UnsupportedBinding, "UnsupportedBinding"),
];

fn to_urn<T: Copy + PartialEq>(table: &[(T, &str)], value: T) -> String {
    let row = table.iter().find(|(entry, _)| *entry == value);
    format!("{URN_PREFIX}{}", row.map_or("", |(_, name)| name))
}

fn parse_code<T: Copy>(table: &[(T, &str)], code: &Element) -> Option<T> {
    let name = code.attribute("Value")?.strip_prefix(URN_PREFIX)?;
    let row = table.iter().find(|(_, entry)| *entry == name);
    row.map(|(value, _)| *value)
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SamlStatus {
    pub code: SamlStatusCode,
    /// `None` if the second-level code is absent or unknown.
    pub detail: Option<SamlStatusDetail>,
    /// A description for the recipient's log.
    pub message: Option<String>,
}

impl SamlStatus {
    pub const SUCCESS: Self = Self {
        code: SamlStatusCode::Success,
        detail: None,
        message: None,
    };

    pub fn failure(code: SamlStatusCode, detail: SamlStatusDetail) -> Self {
        Self {
            code,
            detail: Some(detail),
            message: None,
        }
    }

    /// Reads the `Status` inside a response.
    pub(super) fn parse(response: &Element) -> Result<Self, SamlMessageError> {
        let status = response.required_child(PROTOCOL, "Status")?;
        let code = status.required_child(PROTOCOL, "StatusCode")?;
        let inner = code.child(PROTOCOL, "StatusCode")?;
        let message = match status.child(PROTOCOL, "StatusMessage")? {
            Some(message) => Some(message.text()?.to_owned()),
            None => None,
        };
        // Some IdPs put a second-level code at the top. It can only mean a failure.
        let misplaced = parse_code(&DETAILS, code);
        Ok(Self {
            code: parse_code(&CODES, code)
                .or(misplaced.map(|_| SamlStatusCode::Responder))
                .ok_or(SamlMessageError::InvalidValue("StatusCode"))?,
            detail: misplaced.or_else(|| parse_code(&DETAILS, inner?)),
            message,
        })
    }

    pub(super) fn write(&self, writer: &mut XmlWriter) {
        writer.element(PROTOCOL, "Status", [], |status| {
            let code = to_urn(&CODES, self.code);
            status.element(PROTOCOL, "StatusCode", [("Value", &*code)], |code| {
                if let Some(detail) = self.detail {
                    let detail = to_urn(&DETAILS, detail);
                    code.leaf(PROTOCOL, "StatusCode", [("Value", &*detail)], "");
                }
            });
            if let Some(message) = &self.message {
                status.leaf(PROTOCOL, "StatusMessage", [], message);
            }
        });
    }
}

/// Prints one short line, because the message is untrusted.
impl fmt::Display for SamlStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.code)?;
        if let Some(detail) = self.detail {
            write!(f, ", {detail:?}")?;
        }
        match &self.message {
            Some(message) => write!(f, ": {}", to_single_line(message, MAX_DISPLAY_CHARS)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_level_code_at_top_level_is_a_failure() {
        let text = "<Response xmlns='urn:oasis:names:tc:SAML:2.0:protocol'><Status>\
            <StatusCode Value='urn:oasis:names:tc:SAML:2.0:status:AuthnFailed'/></Status></Response>";
        let response = crate::xml::parse(text.as_bytes(), &crate::xml::XmlLimits::MESSAGE).unwrap();
        assert_eq!(
            SamlStatus::parse(&response).unwrap(),
            SamlStatus::failure(SamlStatusCode::Responder, SamlStatusDetail::AuthnFailed)
        );
    }
}
