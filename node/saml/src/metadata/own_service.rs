//! Our metadata as a service of other identity providers. Equal values give equal bytes, so that all nodes publish the
//! same document.

use super::identity_provider::{URI, write_attributes, write_key, write_texts};
use super::{Contact, METADATA, Organization, Texts, UI};
use crate::binding::{POST, REDIRECT};
use crate::decryption;
use crate::keys::{Certificate, KeyKind};
use crate::namespace::PROTOCOL;
use crate::xml::{Draft, Namespace, Writer};

/// Its URI is also the binding.
const DISCOVERY: Namespace = Namespace::new(
    "idpdisc",
    "urn:oasis:names:tc:SAML:profiles:SSO:idp-discovery-protocol",
);
const SUBJECT_ID: &str = "urn:oasis:names:tc:SAML:profiles:subject-id:req";

/// What we say about ourselves to identity providers. Lists keep their order.
#[derive(Clone, Copy, Debug)]
pub struct OwnService<'a> {
    pub entity_id: &'a str,
    /// The URL that takes responses, by HTTP-POST.
    pub consumer: &'a str,
    /// The URL that takes messages about logout, by HTTP-Redirect and HTTP-POST.
    pub logout: &'a str,
    /// Where a discovery service may send people back to.
    pub discovery_response: Option<&'a str>,
    /// All are for signatures, those with an RSA key also for encryption.
    pub certificates: &'a [Certificate],
    pub names: &'a Texts,
    /// The identifier that we ask for: `subject-id`, `pairwise-id`, `any` or `none`.
    pub subject_id: Option<&'a str>,
    /// The URIs of the attributes that we ask for.
    pub requested: &'a [String],
    pub contacts: &'a [Contact],
    pub organization: Option<&'a Organization>,
}

impl OwnService<'_> {
    /// Writes the document. Its content type is `application/samlmetadata+xml`.
    pub fn write(&self) -> String {
        let attributes = [("entityID", self.entity_id)];
        let draft = Draft::write(METADATA, "EntityDescriptor", attributes, |entity| {
            if let Some(kind) = self.subject_id {
                entity.element(METADATA, "Extensions", [], |extensions| {
                    write_attributes(extensions, &[(SUBJECT_ID, &[kind.to_owned()])]);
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
        draft.into_text()
    }

    /// The schema prescribes the order.
    fn write_role(&self, writer: &mut Writer) {
        let attributes = [
            ("protocolSupportEnumeration", PROTOCOL.uri),
            ("AuthnRequestsSigned", "true"),
        ];
        writer.element(METADATA, "SPSSODescriptor", attributes, |role| {
            self.write_extensions(role);
            for certificate in self.certificates {
                write_key(role, "signing", certificate, &[]);
                if certificate.kind() == KeyKind::Rsa {
                    write_key(role, "encryption", certificate, &decryption::methods());
                }
            }
            for binding in [REDIRECT, POST] {
                let endpoint = [("Binding", binding), ("Location", self.logout)];
                role.leaf(METADATA, "SingleLogoutService", endpoint, "");
            }
            let endpoint = [
                ("Binding", POST),
                ("Location", self.consumer),
                ("index", "0"),
            ];
            role.leaf(METADATA, "AssertionConsumerService", endpoint, "");
            self.write_requested(role);
        });
    }

    fn write_extensions(&self, role: &mut Writer) {
        if self.names.is_empty() && self.discovery_response.is_none() {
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
            if !self.names.is_empty() {
                extensions.element(UI, "UIInfo", [], |information| {
                    write_texts(information, UI, "DisplayName", self.names);
                });
            }
        });
    }

    fn write_requested(&self, role: &mut Writer) {
        if self.requested.is_empty() {
            return;
        }
        // The schema demands a name.
        let unnamed = Texts::from([("en".to_owned(), self.entity_id.to_owned())]);
        let names = if self.names.is_empty() {
            &unnamed
        } else {
            self.names
        };
        role.element(
            METADATA,
            "AttributeConsumingService",
            [("index", "0")],
            |service| {
                write_texts(service, METADATA, "ServiceName", names);
                for name in self.requested {
                    let attribute = [("Name", name.as_str()), ("NameFormat", URI)];
                    service.leaf(METADATA, "RequestedAttribute", attribute, "");
                }
            },
        );
    }
}
