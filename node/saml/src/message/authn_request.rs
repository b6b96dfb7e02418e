//! The request of a service to sign somebody in.

use super::{Detail, Error, Header, read_flag};
use crate::binding;
use crate::namespace::{ASSERTION, PROTOCOL};
use crate::signature::is_signed;
use crate::xml::{Attributes, Draft, Element, Writer};

/// How a requested class of authentication compares with the one that is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Comparison {
    #[default]
    Exact,
    Minimum,
    Maximum,
    Better,
}

/// How the person shall sign in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedContext {
    pub comparison: Comparison,
    /// URIs of classes, the preferred one first. Empty if the request names only declarations, which nobody uses.
    pub classes: Vec<String>,
}

/// An `AuthnRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthnRequest {
    pub header: Header,
    /// Where the response shall go. Compare it with the metadata: a stranger may have written it.
    pub consumer_url: Option<String>,
    /// The same as a number of the metadata.
    pub consumer_index: Option<u16>,
    /// The binding of the response, as a URN.
    pub protocol_binding: Option<String>,
    /// The person must sign in again, even with a session.
    pub force_authn: bool,
    /// Nobody may be asked anything.
    pub is_passive: bool,
    pub name_id_format: Option<String>,
    /// Whether a persistent name may be made up for this request.
    pub allow_create: bool,
    pub context: Option<RequestedContext>,
    /// Whether there is a signature inside the message, valid or not.
    pub signed: bool,
}

impl AuthnRequest {
    /// Reads the root of a message.
    ///
    /// # Errors
    ///
    /// Another message, another version, and values that SAML does not allow.
    pub fn read(request: &Element) -> Result<Self, Error> {
        match Self::read_any(request)? {
            (request, None) => Ok(request),
            (_, Some(_)) => Err(Error::Version),
        }
    }

    /// The same for a request of any version. Says what is wrong with one that is not 2.0, for the answer.
    ///
    /// # Errors
    ///
    /// Another message, and values that SAML does not allow.
    pub fn read_any(request: &Element) -> Result<(Self, Option<Detail>), Error> {
        let (header, other) = Header::read_any(request, "AuthnRequest")?;
        let policy = request.child(PROTOCOL, "NameIDPolicy")?;
        let index = request.value("AssertionConsumerServiceIndex");
        let index = index.map(str::parse).transpose();
        let request = Self {
            header,
            consumer_url: request
                .value("AssertionConsumerServiceURL")
                .map(str::to_owned),
            consumer_index: index.map_err(|_| Error::Value("AssertionConsumerServiceIndex"))?,
            protocol_binding: request.value("ProtocolBinding").map(binding::normalize),
            force_authn: read_flag(request, "ForceAuthn")?,
            is_passive: read_flag(request, "IsPassive")?,
            name_id_format: policy.and_then(|p| p.value("Format")).map(str::to_owned),
            allow_create: policy.map_or(Ok(false), |p| read_flag(p, "AllowCreate"))?,
            context: match request.child(PROTOCOL, "RequestedAuthnContext")? {
                Some(context) => Some(RequestedContext::read(context)?),
                None => None,
            },
            signed: is_signed(request),
        };
        Ok((request, other))
    }

    /// Writes the message. [`signature::sign`](crate::signature::sign) signs it for a form.
    pub fn write(&self) -> Draft {
        let index = self.consumer_index.map(|index| index.to_string());
        let flag = |is_set: bool| is_set.then_some("true");
        let attributes = Attributes::new()
            .with_some("AssertionConsumerServiceURL", self.consumer_url.as_deref())
            .with_some("AssertionConsumerServiceIndex", index.as_deref())
            .with_some("ProtocolBinding", self.protocol_binding.as_deref())
            .with_some("ForceAuthn", flag(self.force_authn))
            .with_some("IsPassive", flag(self.is_passive));
        self.header.write("AuthnRequest", attributes, |request| {
            if self.name_id_format.is_some() || self.allow_create {
                let policy = Attributes::new()
                    .with_some("Format", self.name_id_format.as_deref())
                    .with_some("AllowCreate", flag(self.allow_create));
                request.leaf(PROTOCOL, "NameIDPolicy", policy, "");
            }
            if let Some(context) = &self.context {
                context.write(request);
            }
        })
    }

    /// The `AttributeConsumingServiceIndex` of a request, if it is a number.
    pub fn attribute_set(request: &Element) -> Option<u16> {
        request
            .value("AttributeConsumingServiceIndex")?
            .parse()
            .ok()
    }

    /// The entity ids on whose behalf a proxy sends this request. Believe them only if it has a good signature.
    pub fn requesters(request: &Element) -> impl Iterator<Item = &str> {
        let scoping = request.children(PROTOCOL, "Scoping");
        let ids = scoping.flat_map(|scoping| scoping.children(PROTOCOL, "RequesterID"));
        ids.filter_map(|id| id.text().ok())
    }
}

impl RequestedContext {
    fn write(&self, writer: &mut Writer) {
        let comparison = match self.comparison {
            Comparison::Exact => "exact",
            Comparison::Minimum => "minimum",
            Comparison::Maximum => "maximum",
            Comparison::Better => "better",
        };
        let attributes = [("Comparison", comparison)];
        writer.element(PROTOCOL, "RequestedAuthnContext", attributes, |context| {
            for class in &self.classes {
                context.leaf(ASSERTION, "AuthnContextClassRef", [], class);
            }
        });
    }

    fn read(context: &Element) -> Result<Self, Error> {
        let comparison = context.value("Comparison").map(str::to_ascii_lowercase);
        let comparison = match comparison.as_deref() {
            None | Some("exact") => Comparison::Exact,
            Some("minimum") => Comparison::Minimum,
            Some("maximum") => Comparison::Maximum,
            Some("better") => Comparison::Better,
            Some(_) => return Err(Error::Value("Comparison")),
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
    use crate::xml::{Limits, read};

    #[test]
    fn empty_values_blanks_and_letter_case_do_not_change_a_request() {
        let parse = |attributes: &str, content: &str| {
            let text = format!(
                "<AuthnRequest xmlns='{}' xmlns:a='{}' IssueInstant='2030-01-01T00:00:00Z' {attributes}>\
                 <a:Issuer>sp</a:Issuer>{content}</AuthnRequest>",
                PROTOCOL.uri, ASSERTION.uri
            );
            AuthnRequest::read(&read(text.as_bytes(), &Limits::MESSAGE).unwrap()).unwrap()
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
        let respelt = parse(
            "ID='_1' Version='2.0' ProtocolBinding=' urn:oasis:names:tc:SAML:2.0:bindings:HTTP-Post '",
            "<RequestedAuthnContext Comparison=' Minimum'/>",
        );
        assert_eq!(respelt.protocol_binding.as_deref(), Some(binding::POST));
        assert_eq!(respelt.context.unwrap().comparison, Comparison::Minimum);
    }

    #[test]
    fn a_request_is_read_as_it_was_written() {
        let request = AuthnRequest {
            header: Header {
                id: "_q".to_owned(),
                issue_instant: "2030-01-01T00:00:00Z".parse().unwrap(),
                destination: None,
                issuer: "https://app.example.org/sp".to_owned(),
            },
            consumer_url: Some("https://app.example.org/acs".to_owned()),
            consumer_index: Some(7),
            protocol_binding: Some(binding::POST.to_owned()),
            force_authn: true,
            is_passive: true,
            name_id_format: Some("urn:example:format".to_owned()),
            allow_create: true,
            context: Some(RequestedContext {
                comparison: Comparison::Better,
                classes: vec!["a".to_owned(), "b".to_owned()],
            }),
            signed: false,
        };
        let draft = request.write();
        let root = read(draft.text().as_bytes(), &Limits::MESSAGE).unwrap();
        assert_eq!(AuthnRequest::read(&root), Ok(request));
    }
}
