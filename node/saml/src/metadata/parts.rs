//! What the metadata of services and of identity providers have in common: keys, names, lists.

use super::{ENTITY_ATTRIBUTES, EntityAttributes, Error, METADATA, Texts, UI, XML, ui};
use crate::encryption::Recipient;
use crate::keys::{Certificate, KeyKind};
use crate::namespace::{ASSERTION, PROTOCOL, SIGNATURE};
use crate::xml::{Element, Namespace, truth};

const CERTIFICATE: &str = "X509Certificate";

/// Most elements of one kind that are read of an entity.
const LIST_MAX: usize = 1_000;
/// The same for certificates: each is tried for every signature.
const CERTIFICATES_MAX: usize = 96;

/// Reads the parts of an entity. One that is wrong costs only itself.
#[derive(Default)]
pub(super) struct Parts {
    /// What could not be read, by the name of its element.
    pub(super) left_out: Vec<(&'static str, Error)>,
}

impl Parts {
    /// Reads the children of one name.
    pub(super) fn list<'a, T>(
        &mut self,
        parent: &'a Element,
        namespace: Namespace,
        name: &'static str,
        read: impl Fn(&'a Element) -> Result<T, Error>,
    ) -> Vec<T> {
        let mut all = Vec::new();
        for (number, child) in parent.children(namespace, name).enumerate() {
            if number == LIST_MAX {
                self.left_out.push((name, Error::TooMany(name)));
                break;
            }
            match read(child) {
                Ok(one) => all.push(one),
                Err(error) => self.left_out.push((name, error)),
            }
        }
        // Federations have thousands of services.
        all.shrink_to_fit();
        all
    }

    /// The certificates for signatures, and those for encryption.
    pub(super) fn certificates(&mut self, role: &Element) -> (Vec<Certificate>, Vec<Recipient>) {
        let (mut signing, mut encryption): (Vec<Certificate>, Vec<Recipient>) = Default::default();
        let keys = role.children(METADATA, "KeyDescriptor");
        let found = keys.flat_map(|key| {
            let infos = key.children(SIGNATURE, "KeyInfo");
            let data = infos.flat_map(|info| info.children(SIGNATURE, "X509Data"));
            let certificates = data.flat_map(|data| data.children(SIGNATURE, CERTIFICATE));
            certificates.map(move |certificate| (key, certificate))
        });
        for (number, (key, certificate)) in found.enumerate() {
            if number == CERTIFICATES_MAX {
                let error = Error::TooMany(CERTIFICATE);
                self.left_out.push((CERTIFICATE, error));
                break;
            }
            let text = certificate.text().map_err(Error::from);
            let certificate = match text.and_then(|text| Ok(Certificate::read(text)?)) {
                Ok(certificate) => certificate,
                Err(error) => {
                    self.left_out.push((CERTIFICATE, error));
                    continue;
                }
            };
            // Most services name one certificate twice, once for each use.
            let encrypting = encryption.iter().map(|recipient| &recipient.certificate);
            let mut known = signing.iter().chain(encrypting);
            let known = known.find(|known| **known == certificate).cloned();
            let certificate = known.unwrap_or(certificate);
            if !is_only_for(key, "signing") && certificate.kind() == KeyKind::Rsa {
                encryption.push(recipient(key, certificate.clone()));
            }
            if !is_only_for(key, "encryption") {
                signing.push(certificate);
            }
        }
        signing.shrink_to_fit();
        encryption.shrink_to_fit();
        (signing, encryption)
    }

    /// What the entity calls itself, or else those who run it.
    pub(super) fn display_names(
        &mut self,
        entity: &Element,
        role: &Element,
        consuming: Option<&Element>,
    ) -> Texts {
        let infos = ui::infos(role).map(|info| (info, UI, "DisplayName"));
        let services = consuming.into_iter();
        let services = services.map(|service| (service, METADATA, "ServiceName"));
        let organizations = || entity.children(METADATA, "Organization");
        let names = ["OrganizationDisplayName", "OrganizationName"];
        let organizations = names.map(|name| organizations().map(move |one| (one, METADATA, name)));
        let places = infos.chain(services);
        for (parent, namespace, name) in places.chain(organizations.into_iter().flatten()) {
            let found = self.list(parent, namespace, name, |name| {
                let language = name.attribute_in(XML, "lang").unwrap_or("");
                Ok((language.to_owned(), text(name)?))
            });
            let found: Texts = found
                .into_iter()
                .filter(|(_, name)| !name.is_empty())
                .collect();
            if !found.is_empty() {
                return found;
            }
        }
        Texts::new()
    }

    pub(super) fn entity_attributes(&mut self, entity: &Element) -> EntityAttributes {
        let extensions = entity.children(METADATA, "Extensions");
        let groups = extensions.flat_map(|one| one.children(ENTITY_ATTRIBUTES, "EntityAttributes"));
        let mut found = EntityAttributes::new();
        for group in groups {
            for attribute in self.list(group, ASSERTION, "Attribute", Ok) {
                if let Some(name) = attribute.value("Name") {
                    let values = self.list(attribute, ASSERTION, "AttributeValue", text);
                    found.entry(name.to_owned()).or_default().extend(values);
                }
            }
        }
        found
    }
}

/// Whether a `KeyDescriptor` has this `use`. Without one it serves both.
pub(super) fn is_only_for(key: &Element, usage: &str) -> bool {
    key.value("use")
        .is_some_and(|named| named.eq_ignore_ascii_case(usage))
}

/// Who decrypts with the key of a `KeyDescriptor`.
fn recipient(key: &Element, certificate: Certificate) -> Recipient {
    let methods = key.children(METADATA, "EncryptionMethod");
    let methods = methods.filter_map(|method| {
        let digests = method.children(SIGNATURE, "DigestMethod");
        let digests = digests.filter_map(|digest| digest.value("Algorithm"));
        Some((method.value("Algorithm")?, digests.collect()))
    });
    let methods: Vec<(&str, Vec<&str>)> = methods.collect();
    Recipient::listing(certificate, &methods)
}

pub(super) fn text(element: &Element) -> Result<String, Error> {
    Ok(element.text()?.to_owned())
}

/// An attribute that is false if it is absent, or says neither yes nor no.
pub(super) fn flag(element: &Element, name: &str) -> bool {
    element.attribute(name).and_then(truth) == Some(true)
}

/// The first role of this name that speaks SAML 2.
pub(super) fn role<'a>(entity: &'a Element, name: &'static str) -> Option<&'a Element> {
    entity.children(METADATA, name).find(|role| {
        let protocols = role.value("protocolSupportEnumeration");
        // People who write metadata by hand forget it.
        protocols.is_none_or(|all| {
            all.split_ascii_whitespace()
                .any(|one| one.eq_ignore_ascii_case(PROTOCOL.uri))
        })
    })
}
