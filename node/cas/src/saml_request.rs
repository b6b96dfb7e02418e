//! Parses the SOAP request of a SAML 1.1 validation: its ticket and its id.
//!
//! Clients send it with and without prefixes, headers, comments and white space, so only the
//! namespace and the local name are compared. Size, depth and number of elements are limited. A
//! document type is refused, because attacks on XML parsers need one.

use quick_xml::events::{BytesRef, BytesStart, Event};
use quick_xml::name::ResolveResult;
use quick_xml::reader::NsReader;

/// Clients send about 600 bytes.
pub const MAX_REQUEST_BYTES: usize = 16 * 1024;
const MAX_DEPTH: usize = 16;
const MAX_REQUEST_ID_BYTES: usize = 256;

const PROTOCOL: &str = "urn:oasis:names:tc:SAML:1.0:protocol";

/// The content of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SamlRequest {
    /// Its id, for `InResponseTo`.
    pub id: Option<String>,
    /// The ticket, which SAML calls an artifact.
    pub artifact: String,
}

/// Why a body is not a valid request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SamlRequestError {
    /// The body is too large, or its elements are nested too deeply.
    #[error("the SAML request is too large")]
    TooLarge,
    /// The body is not UTF-8 text.
    #[error("the SAML request is not UTF-8 text")]
    NotUtf8,
    /// The body is not well-formed XML.
    #[error("the SAML request is not well-formed XML")]
    Malformed,
    /// The body has a document type or an unknown entity.
    #[error("the SAML request has a document type or an unknown entity, which is not allowed")]
    Forbidden,
    /// The body has no artifact, or several.
    #[error("the SAML request needs exactly one AssertionArtifact")]
    Artifact,
}

/// Reads the body of a request.
///
/// # Errors
/// Fails if the body is too large or malformed, or does not contain exactly one artifact.
pub fn parse(body: &[u8]) -> Result<SamlRequest, SamlRequestError> {
    if body.len() > MAX_REQUEST_BYTES {
        return Err(SamlRequestError::TooLarge);
    }
    let text = std::str::from_utf8(body).map_err(|_| SamlRequestError::NotUtf8)?;
    let mut reader = NsReader::from_str(text.trim_start_matches('\u{feff}'));
    let mut state = ParserState::default();
    loop {
        let (namespace, event) = reader
            .read_resolved_event()
            .map_err(|_| SamlRequestError::Malformed)?;
        let is_saml = matches!(namespace, ResolveResult::Bound(name) if name.0 == PROTOCOL);
        match event {
            Event::Start(tag) => state.open(is_saml, &tag)?,
            Event::Empty(tag) => {
                state.open(is_saml, &tag)?;
                state.close()?;
            }
            Event::End(_) => state.close()?,
            Event::Text(part) => state.text(&part),
            Event::CData(part) => state.text(&part),
            Event::GeneralRef(reference) => {
                let c = resolve_entity(&reference)?;
                state.text(c.encode_utf8(&mut [0; 4]));
            }
            Event::DocType(_) => return Err(SamlRequestError::Forbidden),
            Event::Eof => return state.finish(),
            Event::Decl(_) | Event::PI(_) | Event::Comment(_) => {}
        }
    }
}

#[derive(Default)]
struct ParserState {
    depth: usize,
    id: Option<String>,
    /// Depth of the open artifact, and its text so far.
    open_artifact: Option<(usize, String)>,
    artifact: Option<String>,
}

impl ParserState {
    fn open(&mut self, is_saml: bool, tag: &BytesStart<'_>) -> Result<(), SamlRequestError> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(SamlRequestError::TooLarge);
        }
        if !is_saml {
            return Ok(());
        }
        match tag.local_name().as_ref() {
            "Request" => self.id = request_id(tag)?,
            "AssertionArtifact" if self.open_artifact.is_some() || self.artifact.is_some() => {
                return Err(SamlRequestError::Artifact);
            }
            "AssertionArtifact" => self.open_artifact = Some((self.depth, String::new())),
            _ => {}
        }
        Ok(())
    }

    fn text(&mut self, part: &str) {
        if let Some((depth, text)) = &mut self.open_artifact
            && *depth == self.depth
        {
            text.push_str(part);
        }
    }

    fn close(&mut self) -> Result<(), SamlRequestError> {
        if let Some((depth, text)) = self.open_artifact.take() {
            if depth == self.depth {
                self.artifact = Some(text.trim().to_owned());
            } else {
                self.open_artifact = Some((depth, text));
            }
        }
        self.depth = self
            .depth
            .checked_sub(1)
            .ok_or(SamlRequestError::Malformed)?;
        Ok(())
    }

    fn finish(self) -> Result<SamlRequest, SamlRequestError> {
        if self.depth != 0 {
            return Err(SamlRequestError::Malformed);
        }
        let artifact = self.artifact.filter(|artifact| !artifact.is_empty());
        Ok(SamlRequest {
            id: self.id,
            artifact: artifact.ok_or(SamlRequestError::Artifact)?,
        })
    }
}

fn request_id(tag: &BytesStart<'_>) -> Result<Option<String>, SamlRequestError> {
    for attribute in tag.attributes() {
        let attribute = attribute.map_err(|_| SamlRequestError::Malformed)?;
        if attribute.key.as_ref() == "RequestID" {
            let id = attribute.value.into_owned();
            let is_safe = id
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.' | ':'));
            return Ok(
                Some(id).filter(|id| !id.is_empty() && id.len() <= MAX_REQUEST_ID_BYTES && is_safe)
            );
        }
    }
    Ok(None)
}

fn resolve_entity(reference: &BytesRef<'_>) -> Result<char, SamlRequestError> {
    if let Some(c) = reference
        .resolve_char_ref()
        .map_err(|_| SamlRequestError::Malformed)?
    {
        return Ok(c);
    }
    match reference.as_ref() {
        "amp" => Ok('&'),
        "lt" => Ok('<'),
        "gt" => Ok('>'),
        "quot" => Ok('"'),
        "apos" => Ok('\''),
        _ => Err(SamlRequestError::Forbidden),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn envelope(request: &str) -> String {
        format!(
            "<?xml version=\"1.0\"?><!-- c --><S:Envelope \
             xmlns:S=\"http://schemas.xmlsoap.org/soap/envelope/\"><S:Header/><S:Body>{request}\
             </S:Body></S:Envelope>"
        )
    }

    #[test]
    fn common_client_formats_are_parsed() {
        let read = |request: &str| parse(envelope(request).as_bytes()).unwrap();
        let prefixed = read(
            "<samlp:Request xmlns:samlp=\"urn:oasis:names:tc:SAML:1.0:protocol\" \
             MajorVersion=\"1\" MinorVersion=\"1\" RequestID=\"_192.168.16.51.1024506224022\" \
             IssueInstant=\"2026-11-20T17:30:00.123Z\">\n  <samlp:AssertionArtifact>\n ST-1-x \
             </samlp:AssertionArtifact></samlp:Request>",
        );
        assert_eq!(prefixed.id.as_deref(), Some("_192.168.16.51.1024506224022"));
        assert_eq!(prefixed.artifact, "ST-1-x");
        let plain = read(
            "<Request xmlns=\"urn:oasis:names:tc:SAML:1.0:protocol\"><!-- a --><AssertionArtifact>\
             <![CDATA[ST-2]]>&#45;x</AssertionArtifact></Request>",
        );
        assert_eq!((plain.id, plain.artifact.as_str()), (None, "ST-2-x"));
    }

    #[test]
    fn invalid_requests_are_rejected() {
        use SamlRequestError as E;
        let artifact = |inner: &str| {
            envelope(&format!(
                "<p:Request xmlns:p=\"{PROTOCOL}\">{inner}</p:Request>"
            ))
        };
        let element = "<p:AssertionArtifact>ST-1</p:AssertionArtifact>";
        for (body, expected) in [
            (String::new(), E::Artifact),
            ("nonsense".to_owned(), E::Artifact),
            (artifact(""), E::Artifact),
            (artifact("<p:AssertionArtifact/>"), E::Artifact),
            (artifact(&element.repeat(2)), E::Artifact),
            (
                artifact("<AssertionArtifact>ST-1</AssertionArtifact>"),
                E::Artifact,
            ),
            (
                artifact("<p:AssertionArtifact>&x;</p:AssertionArtifact>"),
                E::Forbidden,
            ),
            (
                format!("<!DOCTYPE x [<!ENTITY x \"y\">]>{}", artifact(element)),
                E::Forbidden,
            ),
            (artifact("<p:AssertionArtifact>ST-1"), E::Malformed),
            (format!("{}<", artifact(element)), E::Malformed),
            ("<a>".repeat(17), E::TooLarge),
            (" ".repeat(MAX_REQUEST_BYTES + 1), E::TooLarge),
        ] {
            assert_eq!(parse(body.as_bytes()), Err(expected), "{body:.200}");
        }
        assert_eq!(parse(&[0xff]), Err(E::NotUtf8));
    }

    #[test]
    fn unsafe_request_id_is_dropped() {
        for id in [
            "a\u{22}b".replace('"', "&quot;"),
            "x".repeat(257),
            String::new(),
        ] {
            let request = format!(
                "<p:Request xmlns:p=\"{PROTOCOL}\" RequestID=\"{id}\">\
                 <p:AssertionArtifact>ST-1</p:AssertionArtifact></p:Request>"
            );
            assert_eq!(parse(envelope(&request).as_bytes()).unwrap().id, None);
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            let _ = parse(&bytes);
        }
    }
}
