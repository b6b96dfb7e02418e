//! Writes the assertions that the IdP issues.

use jiff::Timestamp;

use super::{MessageHeader, NameId, format_time};
use crate::namespace::ASSERTION;
use crate::xml::{CanonicalXml, XmlAttributes, XmlWriter};

/// One value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SamlAttributeValue {
    Text(String),
    /// Used by eduPersonTargetedID.
    NameId(NameId),
}

/// An attribute of the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SamlAttribute {
    pub name: String,
    /// A URN such as `urn:oasis:names:tc:SAML:2.0:attrname-format:uri`.
    pub name_format: Option<String>,
    pub friendly_name: Option<String>,
    pub values: Vec<SamlAttributeValue>,
}

/// A bearer assertion. Its issuer, issue instant and recipient come from the enclosing response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assertion {
    /// Must be unique, and differ from the id of the response.
    pub id: String,
    /// The id of the request. `None` in an unsolicited response.
    pub in_response_to: Option<String>,
    pub name_id: NameId,
    /// The start of the validity period.
    pub not_before: Timestamp,
    pub not_on_or_after: Timestamp,
    /// The entity ids of the SPs that may use the assertion.
    pub audiences: Vec<String>,
    /// When the user authenticated.
    pub authn_instant: Timestamp,
    /// The URI of the authentication context class.
    pub authn_context: String,
    /// Identifies the session in logout requests.
    pub session_index: Option<String>,
    pub session_not_on_or_after: Option<Timestamp>,
    pub attributes: Vec<SamlAttribute>,
}

impl Assertion {
    pub(super) fn write(&self, response: &MessageHeader) -> CanonicalXml {
        let instant = format_time(response.issue_instant);
        let attributes = [
            ("ID", &*self.id),
            ("Version", "2.0"),
            ("IssueInstant", &*instant),
        ];
        CanonicalXml::write(ASSERTION, "Assertion", attributes, |assertion| {
            assertion.leaf(ASSERTION, "Issuer", [], &response.issuer);
            assertion.mark_signature_position();
            self.write_subject(response, assertion);
            self.write_conditions(assertion);
            self.write_authn_statement(assertion);
            // The standard does not allow an empty statement.
            if !self.attributes.is_empty() {
                assertion.element(ASSERTION, "AttributeStatement", [], |statement| {
                    self.attributes
                        .iter()
                        .for_each(|attribute| attribute.write(statement));
                });
            }
        })
    }

    fn write_subject(&self, response: &MessageHeader, writer: &mut XmlWriter) {
        writer.element(ASSERTION, "Subject", [], |subject| {
            self.name_id.write(subject);
            let method = [("Method", "urn:oasis:names:tc:SAML:2.0:cm:bearer")];
            subject.element(ASSERTION, "SubjectConfirmation", method, |confirmation| {
                let end = format_time(self.not_on_or_after);
                let data = XmlAttributes::new()
                    .with("NotOnOrAfter", &end)
                    .with_optional("Recipient", response.destination.as_deref())
                    .with_optional("InResponseTo", self.in_response_to.as_deref());
                confirmation.leaf(ASSERTION, "SubjectConfirmationData", data, "");
            });
        });
    }

    fn write_conditions(&self, writer: &mut XmlWriter) {
        let (start, end) = (
            format_time(self.not_before),
            format_time(self.not_on_or_after),
        );
        let window = [("NotBefore", &*start), ("NotOnOrAfter", &*end)];
        writer.element(ASSERTION, "Conditions", window, |conditions| {
            if !self.audiences.is_empty() {
                conditions.element(ASSERTION, "AudienceRestriction", [], |restriction| {
                    for audience in &self.audiences {
                        restriction.leaf(ASSERTION, "Audience", [], audience);
                    }
                });
            }
        });
    }

    fn write_authn_statement(&self, writer: &mut XmlWriter) {
        let instant = format_time(self.authn_instant);
        let end = self.session_not_on_or_after.map(format_time);
        let attributes = XmlAttributes::new()
            .with("AuthnInstant", &instant)
            .with_optional("SessionIndex", self.session_index.as_deref())
            .with_optional("SessionNotOnOrAfter", end.as_deref());
        writer.element(ASSERTION, "AuthnStatement", attributes, |statement| {
            statement.element(ASSERTION, "AuthnContext", [], |context| {
                context.leaf(ASSERTION, "AuthnContextClassRef", [], &self.authn_context);
            });
        });
    }
}

impl SamlAttribute {
    fn write(&self, writer: &mut XmlWriter) {
        let attributes = XmlAttributes::new()
            .with("Name", &self.name)
            .with_optional("NameFormat", self.name_format.as_deref())
            .with_optional("FriendlyName", self.friendly_name.as_deref());
        writer.element(ASSERTION, "Attribute", attributes, |attribute| {
            for value in &self.values {
                attribute.element(ASSERTION, "AttributeValue", [], |writer| match value {
                    SamlAttributeValue::Text(text) => writer.text(text),
                    SamlAttributeValue::NameId(name_id) => name_id.write(writer),
                });
            }
        });
    }
}
