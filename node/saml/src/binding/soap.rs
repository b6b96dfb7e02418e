//! The SOAP binding, which is used between servers and by ECP clients.

use crate::namespace::ECP;
use crate::xml::{CanonicalXml, Element, Namespace, XmlAttributes, XmlError, XmlWriter};

const ENVELOPE: Namespace = Namespace::new("soap", "http://schemas.xmlsoap.org/soap/envelope/");
/// The SOAP actor that stands for the immediate recipient.
const ACTOR_NEXT: &str = "http://schemas.xmlsoap.org/soap/actor/next";

/// The media type of an envelope.
pub const MEDIA_TYPE: &str = "text/xml; charset=utf-8";

/// Wraps a message in an envelope. Sign the message first.
pub fn envelope(message: &CanonicalXml) -> String {
    write_envelope(|_| {}, |body| body.embed(message))
}

/// Builds the envelope for an ECP client, which forwards the response to `acs_url`. The client
/// compares that URL with the one it got from the SP.
pub fn ecp_response(message: &CanonicalXml, acs_url: &str) -> String {
    let header = |envelope: &mut XmlWriter| {
        let attributes = XmlAttributes::new()
            .with("AssertionConsumerServiceURL", acs_url)
            .with_ns(ENVELOPE, "actor", ACTOR_NEXT)
            .with_ns(ENVELOPE, "mustUnderstand", "1");
        envelope.element(ENVELOPE, "Header", [], |header| {
            header.leaf(ECP, "Response", attributes, "");
        });
    };
    write_envelope(header, |body| body.embed(message))
}

/// Builds a SOAP fault for an invalid request.
pub fn fault(message: &str) -> String {
    let unqualified = Namespace::new("", "");
    let body = |body: &mut XmlWriter| {
        body.element(ENVELOPE, "Fault", [], |fault| {
            fault.leaf(unqualified, "faultcode", [], "soap:Client");
            fault.leaf(unqualified, "faultstring", [], message);
        });
    };
    write_envelope(|_| {}, body)
}

fn write_envelope(
    header: impl FnOnce(&mut XmlWriter),
    body: impl FnOnce(&mut XmlWriter),
) -> String {
    let envelope = CanonicalXml::write(ENVELOPE, "Envelope", [], |envelope| {
        header(envelope);
        envelope.element(ENVELOPE, "Body", [], body);
    });
    envelope.into_text()
}

/// Returns the message in an envelope. The SOAP header is ignored.
///
/// # Errors
///
/// [`XmlError::Missing`] or [`XmlError::Duplicate`], unless the element is an envelope with exactly
/// one message.
pub fn extract_message(envelope: &Element) -> Result<&Element, XmlError> {
    let missing = |parent: &str, name: &str| XmlError::Missing {
        parent: parent.to_owned(),
        name: name.to_owned(),
    };
    if !envelope.is(ENVELOPE, "Envelope") {
        return Err(missing("the request", "soap:Envelope"));
    }
    let mut messages = envelope.required_child(ENVELOPE, "Body")?.elements();
    match (messages.next(), messages.next()) {
        (Some(message), None) => Ok(message),
        (None, _) => Err(missing("Body", "message")),
        (Some(_), Some(_)) => Err(XmlError::Duplicate {
            parent: "Body".to_owned(),
            name: "message".to_owned(),
        }),
    }
}
