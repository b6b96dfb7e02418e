//! Writes our SP metadata, for external IdPs. The output is deterministic, so all nodes publish the
//! same document.

use super::identity_provider::{
    URI_NAME_FORMAT, write_entity_attributes, write_key_descriptor, write_localized,
};
use super::{ContactPerson, LocalizedStrings, METADATA, Organization, UI};
use crate::binding::{POST, REDIRECT};
use crate::decryption;
use crate::keys::{Certificate, KeyKind};
use crate::namespace::PROTOCOL;
use crate::xml::{CanonicalXml, Namespace, XmlWriter};

/// The namespace URI is also the binding.
const DISCOVERY: Namespace = Namespace::new(
    "idpdisc",
    "urn:oasis:names:tc:SAML:profiles:SSO:idp-discovery-protocol",
);
const SUBJECT_ID_REQUIREMENT: &str = "urn:oasis:names:tc:SAML:profiles:subject-id:req";

/// The content of our SP metadata. Lists are written in the given order.
#[derive(Clone, Copy, Debug)]
pub struct LocalSpMetadata<'a> {
    pub entity_id: &'a str,
    /// Receives responses by HTTP-POST.
    pub acs_url: &'a str,
    /// Receives logout messages by HTTP-Redirect and HTTP-POST.
    pub logout_url: &'a str,
    /// The return URL for a discovery service.
    pub discovery_response: Option<&'a str>,
    /// All are published for signing, and those with an RSA key also for encryption.
    pub certificates: &'a [Certificate],
    pub display_names: &'a LocalizedStrings,
    /// The identifier that we ask for: `subject-id`, `pairwise-id`, `any` or `none`.
    pub subject_id: Option<&'a str>,
    /// The URIs of the attributes that we ask for.
    pub requested_attributes: &'a [String],
    pub contacts: &'a [ContactPerson],
    pub organization: Option<&'a Organization>,
}

impl LocalSpMetadata<'_> {
    /// Writes the document. Its content type is `application/samlmetadata+xml`.
    pub fn write(&self) -> String {
        let attributes = [("entityID", self.entity_id)];
        let document = CanonicalXml::write(METADATA, "EntityDescriptor", attributes, |entity| {
            if let Some(kind) = self.subject_id {
                entity.element(METADATA, "Extensions", [], |extensions| {
                    write_entity_attributes(
                        extensions,
                        &[(SUBJECT_ID_REQUIREMENT, &[kind.to_owned()])],
                    );
                });
            }
            self.write_role(entity);
            if let Some(organization) = self.organization {
                organization.write(entity);
            }
            for contact in self.contacts {
                contact.write(entity);
            }
        });
        document.into_text()
    }

    /// Writes the `SPSSODescriptor`. The schema prescribes the order of its children.
    fn write_role(&self, writer: &mut XmlWriter) {
        let attributes = [
            ("protocolSupportEnumeration", PROTOCOL.uri),
            ("AuthnRequestsSigned", "true"),
        ];
        writer.element(METADATA, "SPSSODescriptor", attributes, |role| {
            self.write_extensions(role);
            for certificate in self.certificates {
                write_key_descriptor(role, "signing", certificate, &[]);
                if certificate.kind() == KeyKind::Rsa {
                    write_key_descriptor(
                        role,
                        "encryption",
                        certificate,
                        &decryption::advertised_algorithms(),
                    );
                }
            }
            for binding in [REDIRECT, POST] {
                let endpoint = [("Binding", binding), ("Location", self.logout_url)];
                role.leaf(METADATA, "SingleLogoutService", endpoint, "");
            }
            let endpoint = [
                ("Binding", POST),
                ("Location", self.acs_url),
                ("index", "0"),
            ];
            role.leaf(METADATA, "AssertionConsumerService", endpoint, "");
            self.write_requested_attributes(role);
        });
    }

    fn write_extensions(&self, role: &mut XmlWriter) {
        if self.display_names.is_empty() && self.discovery_response.is_none() {
            return;
        }
        role.element(METADATA, "Extensions", [], |extensions| {
            if let Some(url) = self.discovery_response {
                let endpoint = [
                    ("Binding", DISCOVERY.uri),
                    ("Location", url),
                    ("index", "1"),
                ];
                extensions.leaf(DISCOVERY, "DiscoveryResponse", endpoint, "");
            }
            if !self.display_names.is_empty() {
                extensions.element(UI, "UIInfo", [], |info| {
                    write_localized(info, UI, "DisplayName", self.display_names);
                });
            }
        });
    }

    fn write_requested_attributes(&self, role: &mut XmlWriter) {
        if self.requested_attributes.is_empty() {
            return;
        }
        // The schema requires a name.
        let fallback = LocalizedStrings::from([("en".to_owned(), self.entity_id.to_owned())]);
        let names = if self.display_names.is_empty() {
            &fallback
        } else {
            self.display_names
        };
        role.element(
            METADATA,
            "AttributeConsumingService",
            [("index", "0")],
            |service| {
                write_localized(service, METADATA, "ServiceName", names);
                for name in self.requested_attributes {
                    let attribute = [("Name", name.as_str()), ("NameFormat", URI_NAME_FORMAT)];
                    service.leaf(METADATA, "RequestedAttribute", attribute, "");
                }
            },
        );
    }
}
