//! The `AuthnRequest`, with which an SP asks the IdP to authenticate a user.

use super::{MessageHeader, SamlMessageError, SamlStatusDetail, parse_bool_attribute};
use crate::binding;
use crate::namespace::{ASSERTION, PROTOCOL};
use crate::signature::is_signed;
use crate::xml::{CanonicalXml, Element, XmlAttributes, XmlWriter};

/// How the actual authentication context must compare with the requested ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ContextComparison {
    #[default]
    Exact,
    Minimum,
    Maximum,
    Better,
}

/// The authentication contexts that the SP requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedAuthnContext {
    pub comparison: ContextComparison,
    /// Class URIs, in order of preference. Empty if the request has only declarations, which are
    /// not used in practice.
    pub classes: Vec<String>,
}

/// An `AuthnRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthnRequest {
    pub header: MessageHeader,
    /// The URL of the assertion consumer service. It is untrusted, and must be checked against the
    /// metadata.
    pub acs_url: Option<String>,
    /// The index of the assertion consumer service in the metadata.
    pub acs_index: Option<u16>,
    /// The binding of the response, as a URN.
    pub protocol_binding: Option<String>,
    /// The user must authenticate again, even with an SSO session.
    pub force_authn: bool,
    /// The IdP must not interact with the user.
    pub is_passive: bool,
    pub name_id_format: Option<String>,
    /// Whether the IdP may create a persistent identifier for this request.
    pub allow_create: bool,
    pub context: Option<RequestedAuthnContext>,
    /// Whether the message has an enveloped signature, valid or not.
    pub signed: bool,
}

impl AuthnRequest {
    /// Parses the root element of a message.
    ///
    /// # Errors
    ///
    /// Fails on another message type or version, or an invalid value.
    pub fn parse(request: &Element) -> Result<Self, SamlMessageError> {
        match Self::parse_any_version(request)? {
            (request, None) => Ok(request),
            (_, Some(_)) => Err(SamlMessageError::UnsupportedVersion),
        }
    }

    /// Parses a request of any version. For a version other than 2.0, also returns the status code
    /// to respond with.
    ///
    /// # Errors
    ///
    /// Fails on another message type or an invalid value.
    pub fn parse_any_version(
        request: &Element,
    ) -> Result<(Self, Option<SamlStatusDetail>), SamlMessageError> {
        let (header, version_error) = MessageHeader::parse_any_version(request, "AuthnRequest")?;
        let policy = request.child(PROTOCOL, "NameIDPolicy")?;
        let index = request.trimmed_attribute("AssertionConsumerServiceIndex");
        let index = index.map(str::parse).transpose();
        let request = Self {
            header,
            acs_url: request
                .trimmed_attribute("AssertionConsumerServiceURL")
                .map(str::to_owned),
            acs_index: index
                .map_err(|_| SamlMessageError::InvalidValue("AssertionConsumerServiceIndex"))?,
            protocol_binding: request
                .trimmed_attribute("ProtocolBinding")
                .map(binding::normalize),
            force_authn: parse_bool_attribute(request, "ForceAuthn")?,
            is_passive: parse_bool_attribute(request, "IsPassive")?,
            name_id_format: policy
                .and_then(|p| p.trimmed_attribute("Format"))
                .map(str::to_owned),
            allow_create: policy.map_or(Ok(false), |p| parse_bool_attribute(p, "AllowCreate"))?,
            context: match request.child(PROTOCOL, "RequestedAuthnContext")? {
                Some(context) => Some(RequestedAuthnContext::parse(context)?),
                None => None,
            },
            signed: is_signed(request),
        };
        Ok((request, version_error))
    }

    /// Writes the message. For the POST binding, sign it with
    /// [`signature::sign`](crate::signature::sign).
    pub fn write(&self) -> CanonicalXml {
        let index = self.acs_index.map(|index| index.to_string());
        let flag = |is_set: bool| is_set.then_some("true");
        let attributes = XmlAttributes::new()
            .with_optional("AssertionConsumerServiceURL", self.acs_url.as_deref())
            .with_optional("AssertionConsumerServiceIndex", index.as_deref())
            .with_optional("ProtocolBinding", self.protocol_binding.as_deref())
            .with_optional("ForceAuthn", flag(self.force_authn))
            .with_optional("IsPassive", flag(self.is_passive));
        self.header.write("AuthnRequest", attributes, |request| {
            if self.name_id_format.is_some() || self.allow_create {
                let policy = XmlAttributes::new()
                    .with_optional("Format", self.name_id_format.as_deref())
                    .with_optional("AllowCreate", flag(self.allow_create));
                request.leaf(PROTOCOL, "NameIDPolicy", policy, "");
            }
            if let Some(context) = &self.context {
                context.write(request);
            }
        })
    }

    /// Returns the request's `AttributeConsumingServiceIndex`, if it is a number.
    pub fn attribute_service_index(request: &Element) -> Option<u16> {
        request
            .trimmed_attribute("AttributeConsumingServiceIndex")?
            .parse()
            .ok()
    }

    /// Returns the entity ids on whose behalf a proxy sent the request. Trust them only if the
    /// signature is verified.
    pub fn requester_ids(request: &Element) -> impl Iterator<Item = &str> {
        let scoping = request.children(PROTOCOL, "Scoping");
        let ids = scoping.flat_map(|scoping| scoping.children(PROTOCOL, "RequesterID"));
        ids.filter_map(|id| id.text().ok())
    }
}

impl RequestedAuthnContext {
    fn write(&self, writer: &mut XmlWriter) {
        let comparison = match self.comparison {
            ContextComparison::Exact => "exact",
            ContextComparison::Minimum => "minimum",
            ContextComparison::Maximum => "maximum",
            ContextComparison::Better => "better",
        };
        let attributes = [("Comparison", comparison)];
        writer.element(PROTOCOL, "RequestedAuthnContext", attributes, |context| {
            for class in &self.classes {
                context.leaf(ASSERTION, "AuthnContextClassRef", [], class);
            }
        });
    }

    fn parse(context: &Element) -> Result<Self, SamlMessageError> {
        let comparison = context
            .trimmed_attribute("Comparison")
            .map(str::to_ascii_lowercase);
        let comparison = match comparison.as_deref() {
            None | Some("exact") => ContextComparison::Exact,
            Some("minimum") => ContextComparison::Minimum,
            Some("maximum") => ContextComparison::Maximum,
            Some("better") => ContextComparison::Better,
            Some(_) => return Err(SamlMessageError::InvalidValue("Comparison")),
        };
        let mut classes = Vec::new();
        for class in context.children(ASSERTION, "AuthnContextClassRef") {
            classes.push(class.text()?.to_owned());
        }
        classes.retain(|class| !class.is_empty());
        Ok(Self {
            comparison,
            classes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::xml::{XmlLimits, parse};

    #[test]
    fn ignores_empty_values_white_space_and_case() {
        let parse = |attributes: &str, content: &str| {
            let text = format!(
                "<AuthnRequest xmlns='{}' xmlns:a='{}' IssueInstant='2030-01-01T00:00:00Z' {attributes}>\
                 <a:Issuer>sp</a:Issuer>{content}</AuthnRequest>",
                PROTOCOL.uri, ASSERTION.uri
            );
            AuthnRequest::parse(&parse(text.as_bytes(), &XmlLimits::MESSAGE).unwrap()).unwrap()
        };
        let empty = parse(
            "ID=' _1' Version='2.0 ' Destination='' AssertionConsumerServiceURL='' AssertionConsumerServiceIndex=' ' \
             ProtocolBinding='' ForceAuthn='' IsPassive=''",
            "<NameIDPolicy Format='' AllowCreate=''/>\
             <RequestedAuthnContext Comparison=''><a:AuthnContextClassRef/></RequestedAuthnContext>",
        );
        assert_eq!(
            empty,
            parse("ID='_1' Version='2.0'", "<RequestedAuthnContext/>")
        );
        let mixed_case = parse(
            "ID='_1' Version='2.0' ProtocolBinding=' urn:oasis:names:tc:SAML:2.0:bindings:HTTP-Post '",
            "<RequestedAuthnContext Comparison=' Minimum'/>",
        );
        assert_eq!(mixed_case.protocol_binding.as_deref(), Some(binding::POST));
        assert_eq!(
            mixed_case.context.unwrap().comparison,
            ContextComparison::Minimum
        );
    }

    #[test]
    fn request_round_trips() {
        let request = AuthnRequest {
            header: MessageHeader {
                id: "_q".to_owned(),
                issue_instant: "2030-01-01T00:00:00Z".parse().unwrap(),
                destination: None,
                issuer: "https://app.example.org/sp".to_owned(),
            },
            acs_url: Some("https://app.example.org/acs".to_owned()),
            acs_index: Some(7),
            protocol_binding: Some(binding::POST.to_owned()),
            force_authn: true,
            is_passive: true,
            name_id_format: Some("urn:example:format".to_owned()),
            allow_create: true,
            context: Some(RequestedAuthnContext {
                comparison: ContextComparison::Better,
                classes: vec!["a".to_owned(), "b".to_owned()],
            }),
            signed: false,
        };
        let written = request.write();
        let root = parse(written.text().as_bytes(), &XmlLimits::MESSAGE).unwrap();
        assert_eq!(AuthnRequest::parse(&root), Ok(request));
    }
}
