//! Parses the elements that SP and IdP metadata have in common, such as keys and names.

use super::{
    ENTITY_ATTRIBUTES, EntityAttributes, LocalizedStrings, METADATA, MetadataError, UI, XML, ui,
};
use crate::encryption::EncryptionRecipient;
use crate::keys::{Certificate, KeyKind};
use crate::namespace::{ASSERTION, PROTOCOL, SIGNATURE};
use crate::xml::{Element, Namespace, parse_bool};

const CERTIFICATE: &str = "X509Certificate";

/// The limit on elements of one kind in an entity.
const MAX_LIST_LEN: usize = 1_000;
/// Lower, because verifying a signature may try every certificate.
const MAX_CERTIFICATES: usize = 96;

/// Parses the children of an entity, skipping and recording invalid ones.
#[derive(Default)]
pub(super) struct EntityParser {
    /// The name of each skipped element, with the error.
    pub(super) skipped: Vec<(&'static str, MetadataError)>,
}

impl EntityParser {
    /// Parses all children with this name.
    pub(super) fn parse_children<'a, T>(
        &mut self,
        parent: &'a Element,
        namespace: Namespace,
        name: &'static str,
        parse: impl Fn(&'a Element) -> Result<T, MetadataError>,
    ) -> Vec<T> {
        let mut items = Vec::new();
        for (index, child) in parent.children(namespace, name).enumerate() {
            if index == MAX_LIST_LEN {
                self.skipped.push((name, MetadataError::TooMany(name)));
                break;
            }
            match parse(child) {
                Ok(item) => items.push(item),
                Err(error) => self.skipped.push((name, error)),
            }
        }
        // Save memory, because federations have thousands of SPs.
        items.shrink_to_fit();
        items
    }

    /// Returns the signing certificates and the encryption recipients.
    pub(super) fn certificates(
        &mut self,
        role: &Element,
    ) -> (Vec<Certificate>, Vec<EncryptionRecipient>) {
        let (mut signing, mut encryption): (Vec<Certificate>, Vec<EncryptionRecipient>) =
            Default::default();
        let keys = role.children(METADATA, "KeyDescriptor");
        let entries = keys.flat_map(|key| {
            let infos = key.children(SIGNATURE, "KeyInfo");
            let data = infos.flat_map(|info| info.children(SIGNATURE, "X509Data"));
            let certificates = data.flat_map(|data| data.children(SIGNATURE, CERTIFICATE));
            certificates.map(move |certificate| (key, certificate))
        });
        for (index, (key, certificate)) in entries.enumerate() {
            if index == MAX_CERTIFICATES {
                let error = MetadataError::TooMany(CERTIFICATE);
                self.skipped.push((CERTIFICATE, error));
                break;
            }
            let text = certificate.text().map_err(MetadataError::from);
            let certificate = match text.and_then(|text| Ok(Certificate::parse(text)?)) {
                Ok(certificate) => certificate,
                Err(error) => {
                    self.skipped.push((CERTIFICATE, error));
                    continue;
                }
            };
            // Most SPs list the same certificate once for each use. Share the memory.
            let encrypting = encryption.iter().map(|recipient| &recipient.certificate);
            let mut existing = signing.iter().chain(encrypting);
            let existing = existing.find(|existing| **existing == certificate).cloned();
            let certificate = existing.unwrap_or(certificate);
            if !is_only_for(key, "signing") && certificate.kind() == KeyKind::Rsa {
                encryption.push(parse_recipient(key, certificate.clone()));
            }
            if !is_only_for(key, "encryption") {
                signing.push(certificate);
            }
        }
        signing.shrink_to_fit();
        encryption.shrink_to_fit();
        (signing, encryption)
    }

    /// Returns the entity's display names, falling back to the service name and then the
    /// organization.
    pub(super) fn display_names(
        &mut self,
        entity: &Element,
        role: &Element,
        attribute_service: Option<&Element>,
    ) -> LocalizedStrings {
        let infos = ui::ui_infos(role).map(|info| (info, UI, "DisplayName"));
        let services = attribute_service.into_iter();
        let services = services.map(|service| (service, METADATA, "ServiceName"));
        let organizations = || entity.children(METADATA, "Organization");
        let names = ["OrganizationDisplayName", "OrganizationName"];
        let organizations = names.map(|name| organizations().map(move |org| (org, METADATA, name)));
        let candidates = infos.chain(services);
        for (parent, namespace, name) in candidates.chain(organizations.into_iter().flatten()) {
            let texts = self.parse_children(parent, namespace, name, |name| {
                let language = name.attribute_ns(XML, "lang").unwrap_or("");
                Ok((language.to_owned(), owned_text(name)?))
            });
            let texts: LocalizedStrings = texts
                .into_iter()
                .filter(|(_, name)| !name.is_empty())
                .collect();
            if !texts.is_empty() {
                return texts;
            }
        }
        LocalizedStrings::new()
    }

    pub(super) fn entity_attributes(&mut self, entity: &Element) -> EntityAttributes {
        let extensions = entity.children(METADATA, "Extensions");
        let groups = extensions
            .flat_map(|extension| extension.children(ENTITY_ATTRIBUTES, "EntityAttributes"));
        let mut attributes = EntityAttributes::new();
        for group in groups {
            for attribute in self.parse_children(group, ASSERTION, "Attribute", Ok) {
                if let Some(name) = attribute.trimmed_attribute("Name") {
                    let values =
                        self.parse_children(attribute, ASSERTION, "AttributeValue", owned_text);
                    attributes
                        .entry(name.to_owned())
                        .or_default()
                        .extend(values);
                }
            }
        }
        attributes
    }
}

/// Returns whether a `KeyDescriptor` is restricted to this `use`. Without that attribute, the key
/// has both uses.
pub(super) fn is_only_for(key: &Element, usage: &str) -> bool {
    key.trimmed_attribute("use")
        .is_some_and(|value| value.eq_ignore_ascii_case(usage))
}

/// Combines a certificate with the algorithms that its `KeyDescriptor` lists.
fn parse_recipient(key: &Element, certificate: Certificate) -> EncryptionRecipient {
    let methods = key.children(METADATA, "EncryptionMethod");
    let methods = methods.filter_map(|method| {
        let digests = method.children(SIGNATURE, "DigestMethod");
        let digests = digests.filter_map(|digest| digest.trimmed_attribute("Algorithm"));
        Some((method.trimmed_attribute("Algorithm")?, digests.collect()))
    });
    let methods: Vec<(&str, Vec<&str>)> = methods.collect();
    EncryptionRecipient::with_algorithms(certificate, &methods)
}

pub(super) fn owned_text(element: &Element) -> Result<String, MetadataError> {
    Ok(element.text()?.to_owned())
}

/// An absent or invalid attribute is false.
pub(super) fn bool_attribute(element: &Element, name: &str) -> bool {
    element.attribute(name).and_then(parse_bool) == Some(true)
}

/// Returns the first role with this name that supports SAML 2.
pub(super) fn find_saml2_role<'a>(entity: &'a Element, name: &'static str) -> Option<&'a Element> {
    entity.children(METADATA, name).find(|role| {
        let protocols = role.trimmed_attribute("protocolSupportEnumeration");
        // Handwritten metadata often omits the attribute.
        protocols.is_none_or(|list| {
            list.split_ascii_whitespace()
                .any(|protocol| protocol.eq_ignore_ascii_case(PROTOCOL.uri))
        })
    })
}
