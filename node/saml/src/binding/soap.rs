//! The SOAP binding: one server posts a message to the other, or a client without a browser to both.

use crate::namespace::ECP;
use crate::xml::{CanonicalXml, Element, Namespace, XmlAttributes, XmlError, XmlWriter};

const ENVELOPE: Namespace = Namespace::new("soap", "http://schemas.xmlsoap.org/soap/envelope/");
/// Whoever gets the envelope.
const ACTOR_NEXT: &str = "http://schemas.xmlsoap.org/soap/actor/next";

/// The media type of an envelope.
pub const MEDIA_TYPE: &str = "text/xml; charset=utf-8";

/// The envelope around a message. Sign the message before.
pub fn envelope(message: &CanonicalXml) -> String {
    write_envelope(|_| {}, |body| body.embed(message))
}

/// The envelope for a client that takes a response to the service at `consumer`. It compares the address with the one that
/// the service gave it.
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

/// The envelope that says what was wrong with a request.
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

/// The message in an envelope. What its header says is for others.
///
/// # Errors
///
/// [`XmlError::Missing`] and [`XmlError::Duplicate`] if this is no envelope with exactly one message.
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
