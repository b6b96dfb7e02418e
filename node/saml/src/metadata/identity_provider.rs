//! Writes our IdP metadata. The output is deterministic, so all nodes publish the same document.

use super::{LocalizedStrings, METADATA, SamlEndpoint, UI, XML, scope};
use crate::keys::Certificate;
use crate::namespace::{ASSERTION, PROTOCOL, SIGNATURE};
use crate::xml::{self, CanonicalXml, Namespace, XmlAttributes, XmlLimits, XmlWriter};

const ALGORITHM: Namespace = Namespace::new("alg", "urn:oasis:names:tc:SAML:metadata:algsupport");
/// The namespace of `Scope`.
pub const SCOPE: Namespace = Namespace::new("shibmd", "urn:mace:shibboleth:metadata:1.0");
/// The namespace of `EntityAttributes`.
pub const ENTITY_ATTRIBUTES: Namespace =
    Namespace::new("mdattr", "urn:oasis:names:tc:SAML:metadata:attribute");
/// The namespace of the `contactType` that marks a security contact.
pub const REFEDS: Namespace = Namespace::new("remd", "http://refeds.org/metadata");

/// The REFEDS `contactType` of a security contact.
pub const SECURITY_CONTACT: &str = "http://refeds.org/metadata/contactType/security";
/// The entity attribute that lists the entity categories that an IdP supports.
pub const CATEGORY_SUPPORT: &str = "http://macedir.org/entity-category-support";
/// The entity attribute that lists an institution's assurance certifications.
pub const CERTIFICATION: &str = "urn:oasis:names:tc:SAML:attribute:assurance-certification";
/// The certifications for the two versions of Sirtfi. An entity that asserts version 2 also asserts
/// version 1.
pub const SIRTFI: [&str; 2] = ["https://refeds.org/sirtfi", "https://refeds.org/sirtfi2"];

pub(super) const URI_NAME_FORMAT: &str = "urn:oasis:names:tc:SAML:2.0:attrname-format:uri";

/// The algorithms that SPs may sign with. Some use the first one they know, so nothing weaker is
/// listed.
const SIGNING_METHODS: [&str; 2] = [
    "http://www.w3.org/2001/04/xmldsig-more#rsa-sha256",
    "http://www.w3.org/2001/04/xmldsig-more#ecdsa-sha256",
];

/// The content of our IdP metadata. Lists are written in the given order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalIdpMetadata {
    pub entity_id: String,
    /// The domains that may follow the `@` in scoped attributes.
    pub scopes: Vec<String>,
    pub want_requests_signed: bool,
    /// A help page for users whose login failed at an SP.
    pub error_url: Option<String>,
    /// The certificates of the current and upcoming signing keys.
    pub signing: Vec<Certificate>,
    /// If there is one, SPs encrypt the `NameID` in logout requests. Leave this empty unless the
    /// IdP can decrypt it.
    pub encryption: Vec<Certificate>,
    pub logout_services: Vec<SamlEndpoint>,
    pub name_id_formats: Vec<String>,
    /// At least one.
    pub sso_services: Vec<SamlEndpoint>,
    pub display_names: LocalizedStrings,
    pub descriptions: LocalizedStrings,
    pub information_urls: LocalizedStrings,
    pub privacy_urls: LocalizedStrings,
    /// Each logo with its language, or `None` for all languages.
    pub logos: Vec<(Option<String>, Logo)>,
    /// The values of [`CATEGORY_SUPPORT`].
    pub categories: Vec<String>,
    /// The values of [`CERTIFICATION`].
    pub certifications: Vec<String>,
    pub organization: Option<Organization>,
    pub contacts: Vec<ContactPerson>,
}

/// The image that is shown next to an entity's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logo {
    pub url: String,
    /// In pixels.
    pub width: u32,
    pub height: u32,
}

/// The organization that operates an entity. The schema requires at least one value in each field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Organization {
    pub names: LocalizedStrings,
    pub display_names: LocalizedStrings,
    pub urls: LocalizedStrings,
}

/// A contact for an entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContactPerson {
    pub kind: ContactKind,
    pub name: Option<String>,
    /// The address without `mailto:`.
    pub email: String,
}

/// The role of a contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContactKind {
    Technical,
    Support,
    Administrative,
    Security,
}

impl LocalIdpMetadata {
    /// Writes the document. Its content type is `application/samlmetadata+xml`.
    pub fn write(&self) -> String {
        let attributes = [("entityID", &*self.entity_id)];
        let document = CanonicalXml::write(METADATA, "EntityDescriptor", attributes, |entity| {
            entity.element(METADATA, "Extensions", [], |extensions| {
                let digest = [("Algorithm", "http://www.w3.org/2001/04/xmlenc#sha256")];
                extensions.leaf(ALGORITHM, "DigestMethod", digest, "");
                for method in SIGNING_METHODS {
                    extensions.leaf(ALGORITHM, "SigningMethod", [("Algorithm", method)], "");
                }
                let categories = (CATEGORY_SUPPORT, &*self.categories);
                write_entity_attributes(
                    extensions,
                    &[categories, (CERTIFICATION, &self.certifications)],
                );
            });
            self.write_role(entity);
            if let Some(organization) = &self.organization {
                organization.write(entity);
            }
            for contact in &self.contacts {
                contact.write(entity);
            }
        });
        document.into_text()
    }

    /// Writes the `IDPSSODescriptor`. The schema prescribes the order of its children.
    fn write_role(&self, writer: &mut XmlWriter) {
        let want_signed = self.want_requests_signed.to_string();
        let attributes = XmlAttributes::new()
            .with("protocolSupportEnumeration", PROTOCOL.uri)
            .with("WantAuthnRequestsSigned", &want_signed)
            .with_optional("errorURL", self.error_url.as_deref());
        writer.element(METADATA, "IDPSSODescriptor", attributes, |role| {
            self.write_extensions(role);
            for certificate in &self.signing {
                write_key_descriptor(role, "signing", certificate, &[]);
            }
            for certificate in &self.encryption {
                write_key_descriptor(role, "encryption", certificate, &[]);
            }
            for service in &self.logout_services {
                service.write(role, "SingleLogoutService");
            }
            for format in &self.name_id_formats {
                role.leaf(METADATA, "NameIDFormat", [], format);
            }
            for service in &self.sso_services {
                service.write(role, "SingleSignOnService");
            }
        });
    }

    fn write_extensions(&self, role: &mut XmlWriter) {
        let texts = [
            ("DisplayName", &self.display_names),
            ("Description", &self.descriptions),
            ("InformationURL", &self.information_urls),
            ("PrivacyStatementURL", &self.privacy_urls),
        ];
        let has_ui_info =
            !self.logos.is_empty() || texts.iter().any(|(_, texts)| !texts.is_empty());
        if self.scopes.is_empty() && !has_ui_info {
            return;
        }
        role.element(METADATA, "Extensions", [], |extensions| {
            for scope in &self.scopes {
                extensions.leaf(SCOPE, "Scope", [("regexp", "false")], scope);
            }
            if !has_ui_info {
                return;
            }
            extensions.element(UI, "UIInfo", [], |info| {
                for (name, texts) in texts {
                    write_localized(info, UI, name, texts);
                }
                for (language, logo) in &self.logos {
                    let (width, height) = (logo.width.to_string(), logo.height.to_string());
                    let mut size = XmlAttributes::from([("width", &*width), ("height", &*height)]);
                    if let Some(language) = language {
                        size = size.with_ns(XML, "lang", language);
                    }
                    info.leaf(UI, "Logo", size, &logo.url);
                }
            });
        });
    }
}

impl Organization {
    pub(super) fn write(&self, writer: &mut XmlWriter) {
        writer.element(METADATA, "Organization", [], |writer| {
            write_localized(writer, METADATA, "OrganizationName", &self.names);
            write_localized(
                writer,
                METADATA,
                "OrganizationDisplayName",
                &self.display_names,
            );
            write_localized(writer, METADATA, "OrganizationURL", &self.urls);
        });
    }
}

impl ContactPerson {
    pub(super) fn write(&self, writer: &mut XmlWriter) {
        let with_type = |name| XmlAttributes::new().with("contactType", name);
        let kind = match self.kind {
            ContactKind::Technical => with_type("technical"),
            ContactKind::Support => with_type("support"),
            ContactKind::Administrative => with_type("administrative"),
            // The SAML schema has no type for security contacts.
            ContactKind::Security => {
                with_type("other").with_ns(REFEDS, "contactType", SECURITY_CONTACT)
            }
        };
        writer.element(METADATA, "ContactPerson", kind, |contact| {
            if let Some(name) = &self.name {
                contact.leaf(METADATA, "GivenName", [], name);
            }
            let address = format!("mailto:{}", self.email);
            contact.leaf(METADATA, "EmailAddress", [], &address);
        });
    }
}

impl SamlEndpoint {
    pub(super) fn write(&self, writer: &mut XmlWriter, name: &str) {
        let attributes = XmlAttributes::new()
            .with("Binding", &self.binding)
            .with("Location", &self.location)
            .with_optional("ResponseLocation", self.response_location.as_deref());
        writer.leaf(METADATA, name, attributes, "");
    }
}

/// Skips attributes without values.
pub(super) fn write_entity_attributes(extensions: &mut XmlWriter, entries: &[(&str, &[String])]) {
    if entries.iter().all(|(_, values)| values.is_empty()) {
        return;
    }
    extensions.element(ENTITY_ATTRIBUTES, "EntityAttributes", [], |attributes| {
        for (name, values) in entries.iter().filter(|(_, values)| !values.is_empty()) {
            let name = [("Name", *name), ("NameFormat", URI_NAME_FORMAT)];
            attributes.element(ASSERTION, "Attribute", name, |attribute| {
                for value in *values {
                    attribute.leaf(ASSERTION, "AttributeValue", [], value);
                }
            });
        }
    });
}

pub(super) fn write_localized(
    writer: &mut XmlWriter,
    namespace: Namespace,
    name: &str,
    texts: &LocalizedStrings,
) {
    for (language, text) in texts {
        let attributes = XmlAttributes::new().with_ns(XML, "lang", language);
        writer.leaf(namespace, name, attributes, text);
    }
}

/// `methods` are the encryption algorithms to advertise for the key.
pub(super) fn write_key_descriptor(
    writer: &mut XmlWriter,
    usage: &str,
    certificate: &Certificate,
    methods: &[&str],
) {
    writer.element(METADATA, "KeyDescriptor", [("use", usage)], |key| {
        key.element(SIGNATURE, "KeyInfo", [], |info| {
            info.element(SIGNATURE, "X509Data", [], |data| {
                data.leaf(SIGNATURE, "X509Certificate", [], &certificate.to_base64());
            });
        });
        for method in methods {
            key.leaf(METADATA, "EncryptionMethod", [("Algorithm", *method)], "");
        }
    });
}

/// Returns the scopes that an IdP's metadata declares. SPs accept attributes in these domains only
/// from that IdP.
#[must_use]
pub fn parse_scopes(text: &str) -> Vec<String> {
    let Ok(entity) = xml::parse(text.as_bytes(), &XmlLimits::METADATA) else {
        return Vec::new();
    };
    let parents = std::iter::once(&entity).chain(entity.elements());
    let scopes = parents.flat_map(scope::scope_elements);
    let mut domains = Vec::new();
    for scope in scopes.filter_map(|scope| scope.text().ok()) {
        let scope = scope.trim().to_owned();
        if !domains.contains(&scope) {
            domains.push(scope);
        }
    }
    domains
}
