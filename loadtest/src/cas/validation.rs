//! Parses the XML response of `/serviceValidate`.
//!
//! The document must be well-formed and have exactly one `authenticationSuccess` or
//! `authenticationFailure` in the CAS namespace. The JSON and CAS 1 formats are not supported.

use std::fmt;

use anyhow::{Context, anyhow, bail};
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::Event;
use quick_xml::name::ResolveResult;
use quick_xml::reader::NsReader;

use crate::http::{CallError, HttpResponse};

const NAMESPACE: &str = "http://www.yale.edu/tp/cas";

/// Attributes that may differ between two validations of one session. `isFromNewLogin` describes
/// the ticket. Releases before 0.4 do not send the others, so they vary during a rolling upgrade.
const IGNORED_ATTRIBUTES: [&str; 4] = [
    "authenticationMethod",
    "credentialType",
    "isFromNewLogin",
    "successfulAuthenticationHandlers",
];

/// Attributes in the order of the document, without those that vary within a session.
pub type Attributes = Vec<(String, String)>;

/// The outcome of one validation.
#[derive(Debug)]
pub enum ValidationResponse {
    /// The ticket was accepted.
    Success {
        /// The user, exactly as written.
        user: String,
        /// The released attributes.
        attributes: Attributes,
    },
    /// The ticket was refused.
    Refused {
        /// Code, such as `INVALID_TICKET`.
        code: String,
    },
    /// A 5xx status, or 429 for a shed request.
    Unavailable(u16),
    /// Any other response.
    Unexpected(String),
    /// No response.
    Failed(CallError),
}

impl fmt::Display for ValidationResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Success { user, .. } => write!(f, "success for {user}"),
            Self::Refused { code } => write!(f, "refused, {code}"),
            Self::Unavailable(status) => write!(f, "status {status}"),
            Self::Unexpected(message) => write!(f, "malformed answer: {message}"),
            Self::Failed(error) => write!(f, "{error}"),
        }
    }
}

/// Interprets the result of a validation request.
pub fn from_response(response: Result<HttpResponse, CallError>) -> ValidationResponse {
    match response {
        Ok(response) if response.is_shed() => {
            ValidationResponse::Unavailable(response.status.as_u16())
        }
        Ok(response) => from_parts(response.status.as_u16(), &response.body),
        Err(error) => ValidationResponse::Failed(error),
    }
}

/// Interprets the status and body of a validation response.
pub(crate) fn from_parts(status: u16, body: &[u8]) -> ValidationResponse {
    match status {
        200 => {
            parse(body).unwrap_or_else(|error| ValidationResponse::Unexpected(error.to_string()))
        }
        status @ 500..=599 => ValidationResponse::Unavailable(status),
        status => ValidationResponse::Unexpected(format!("status {status}")),
    }
}

#[derive(Default)]
struct ResponseParser {
    path: Vec<String>,
    successes: usize,
    failures: usize,
    user: Option<String>,
    attributes: Attributes,
    code: String,
    reason: String,
    text: String,
}

/// Parses the XML body.
///
/// # Errors
/// Returns a description of the defect.
pub fn parse(body: &[u8]) -> anyhow::Result<ValidationResponse> {
    let text = std::str::from_utf8(body).context("not UTF-8")?;
    let mut reader = NsReader::from_str(text);
    let mut parser = ResponseParser::default();
    loop {
        let (namespace, event) = reader
            .read_resolved_event()
            .map_err(|error| anyhow!("not XML: {error}"))?;
        let is_cas = matches!(namespace, ResolveResult::Bound(n) if n.as_ref() == NAMESPACE);
        match event {
            Event::Start(tag) => {
                parser.open(is_cas, tag.local_name().as_ref(), code_attribute(&tag)?);
            }
            Event::Empty(tag) => {
                parser.open(is_cas, tag.local_name().as_ref(), code_attribute(&tag)?);
                parser.close();
            }
            Event::End(_) => parser.close(),
            Event::Text(part) => parser.text.push_str(&part),
            Event::CData(part) => parser.text.push_str(&part),
            Event::GeneralRef(reference) => parser.text.push(resolve_entity(&reference)?),
            Event::DocType(_) => bail!("a document type, which is not allowed"),
            Event::Eof => break,
            _ => {}
        }
    }
    parser.finish()
}

impl ResponseParser {
    fn open(&mut self, is_cas: bool, name: &str, code: String) {
        let name = if is_cas {
            name.to_owned()
        } else {
            String::new()
        };
        self.path.push(name);
        self.text.clear();
        match self.current_path().as_slice() {
            ["serviceResponse", "authenticationSuccess"] => self.successes += 1,
            ["serviceResponse", "authenticationFailure"] => {
                self.failures += 1;
                self.code = code;
            }
            _ => {}
        }
    }

    fn close(&mut self) {
        let text = std::mem::take(&mut self.text);
        match self.current_path().as_slice() {
            ["serviceResponse", "authenticationSuccess", "user"] => self.user = Some(text),
            ["serviceResponse", "authenticationFailure"] => self.reason = text,
            [
                "serviceResponse",
                "authenticationSuccess",
                "attributes",
                name,
            ] if !IGNORED_ATTRIBUTES.contains(name) => {
                let name = (*name).to_owned();
                self.attributes.push((name, text));
            }
            _ => {}
        }
        self.path.pop();
    }

    fn current_path(&self) -> Vec<&str> {
        self.path.iter().map(String::as_str).collect()
    }

    fn finish(self) -> anyhow::Result<ValidationResponse> {
        if !self.path.is_empty() {
            bail!("the document ends within an element");
        }
        match (self.successes, self.failures, self.user) {
            (1, 0, Some(user)) => Ok(ValidationResponse::Success {
                user,
                attributes: self.attributes,
            }),
            (1, 0, None) => bail!("a success without a user"),
            (0, 1, _) if self.reason.trim().is_empty() => {
                bail!("a failure without a text, which clients take for a success")
            }
            (0, 1, _) => Ok(ValidationResponse::Refused { code: self.code }),
            (successes, failures, _) => {
                bail!("{successes} successes and {failures} failures in one answer")
            }
        }
    }
}

fn code_attribute(tag: &quick_xml::events::BytesStart<'_>) -> anyhow::Result<String> {
    for attribute in tag.attributes() {
        let attribute = attribute.map_err(|error| anyhow!("not XML: {error}"))?;
        if attribute.key.as_ref() == "code" {
            return Ok(attribute.value.into_owned());
        }
    }
    Ok(String::new())
}

fn resolve_entity(reference: &quick_xml::events::BytesRef<'_>) -> anyhow::Result<char> {
    if let Some(c) = reference.resolve_char_ref()? {
        return Ok(c);
    }
    let entity = resolve_xml_entity(reference).and_then(|text| text.chars().next());
    entity.context("an entity that XML does not know")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrap(inner: &str) -> String {
        format!(
            "<cas:serviceResponse xmlns:cas='http://www.yale.edu/tp/cas'>\n {inner}\n</cas:serviceResponse>\n"
        )
    }

    #[test]
    fn reads_success_and_failure() {
        let success = wrap(
            "<cas:authenticationSuccess>\n<cas:user>o&apos;neil &amp; co</cas:user>\
             <cas:attributes><cas:isFromNewLogin>true</cas:isFromNewLogin>\
             <cas:mail>a@b</cas:mail></cas:attributes></cas:authenticationSuccess>",
        );
        match parse(success.as_bytes()) {
            Ok(ValidationResponse::Success { user, attributes }) => {
                assert_eq!(user, "o'neil & co");
                assert_eq!(attributes, [("mail".to_owned(), "a@b".to_owned())]);
            }
            other => panic!("{other:?}"),
        }
        let failure = wrap(
            "<cas:authenticationFailure code=\"INVALID_TICKET\">not recognized</cas:authenticationFailure>",
        );
        match parse(failure.as_bytes()) {
            Ok(ValidationResponse::Refused { code }) => assert_eq!(code, "INVALID_TICKET"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn rejects_malformed_responses() {
        for body in [
            "",
            "hello",
            "<a><b></a>",
            &wrap(""),
            &wrap("<cas:authenticationSuccess></cas:authenticationSuccess>"),
            &wrap("<cas:authenticationFailure code='X'> </cas:authenticationFailure>"),
            &wrap(
                "<cas:authenticationSuccess><cas:user>a</cas:user></cas:authenticationSuccess>\
                <cas:authenticationFailure code='X'>t</cas:authenticationFailure>",
            ),
            "<serviceResponse><authenticationSuccess><user>a</user></authenticationSuccess></serviceResponse>",
            "<!DOCTYPE x><a/>",
        ] {
            assert!(parse(body.as_bytes()).is_err(), "{body}");
        }
    }
}
