//! One service, as its metadata describes it.

use std::collections::BTreeMap;

use super::endpoint::{Consumer, Endpoint, order};
use super::source::{Around, registrar};
use super::{Error, Logo, METADATA, Texts, Trust, UI, Validity, XML, ui};
use crate::encryption::Recipient;
use crate::keys::{Certificate, KeyKind};
use crate::namespace::{ASSERTION, PROTOCOL, SIGNATURE};
use crate::xml::{self, Element, Limits, Namespace, truth};

const ATTRIBUTES: Namespace =
    Namespace::new("mdattr", "urn:oasis:names:tc:SAML:metadata:attribute");

const CONSUMER: &str = "AssertionConsumerService";
const CERTIFICATE: &str = "X509Certificate";

/// Most elements of one kind that are read of a service.
const LIST_MAX: usize = 1_000;
/// The same for certificates: each is tried for every signature.
const CERTIFICATES_MAX: usize = 96;

/// An entity with an `SPSSODescriptor` for SAML 2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceProvider {
    pub entity_id: String,
    /// The shortest that the entity, its role and the groups around it have.
    pub validity: Validity,
    /// At least one.
    pub consumers: Vec<Consumer>,
    pub logout_services: Vec<Endpoint>,
    /// In the order of preference.
    pub name_id_formats: Vec<String>,
    /// Verify what the service signs.
    pub signing: Vec<Certificate>,
    /// Encrypt for the service. All are RSA.
    pub encryption: Vec<Recipient>,
    /// `AuthnRequestsSigned`, if there is a key to verify with: a request without a signature is not from this service.
    pub requests_signed: bool,
    pub want_assertions_signed: bool,
    /// Empty if the metadata has none.
    pub display_names: Texts,
    /// What the service is for. Each is one line of about 1,000 characters at most.
    pub descriptions: Texts,
    /// Where it says what it does with people's data. All are http or https addresses.
    pub privacy_urls: Texts,
    /// Where it says more about itself. All are http or https addresses.
    pub information_urls: Texts,
    /// At most four. Each address is https, or `data:` with a PNG, GIF, JPEG or WebP of at most 16 KiB.
    pub logos: Vec<Logo>,
    /// Who has registered it: the `registrationAuthority` of the entity, or else of the nearest group around it.
    ///
    /// *Security*: like a category, it is worth something only in metadata whose signature was checked.
    pub registrar: Option<String>,
    /// What the default `AttributeConsumingService` asks for.
    pub requested_attributes: Vec<RequestedAttribute>,
    /// Values by name, for example the categories of `http://macedir.org/entity-category`.
    pub entity_attributes: BTreeMap<String, Vec<String>>,
    /// The parts of the metadata that are wrong or unsupported, and why. The service goes without them.
    pub left_out: Vec<String>,
}

/// An attribute of people that a service asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedAttribute {
    pub name: String,
    /// A URN such as `urn:oasis:names:tc:SAML:2.0:attrname-format:uri`.
    pub name_format: Option<String>,
    pub friendly_name: Option<String>,
    pub is_required: bool,
}

impl ServiceProvider {
    /// Names of entity attributes for [`entity_flag`](Self::entity_flag).
    pub const SIGN_ASSERTIONS: &str =
        "http://shibboleth.net/ns/profiles/saml2/sso/browser/signAssertions";
    pub const SIGN_RESPONSES: &str =
        "http://shibboleth.net/ns/profiles/saml2/sso/browser/signResponses";
    pub const ENCRYPT_ASSERTIONS: &str = "http://shibboleth.net/ns/profiles/encryptAssertions";

    /// What an entity attribute says, if it is there and a truth value.
    pub fn entity_flag(&self, name: &str) -> Option<bool> {
        match self.entity_attributes.get(name)?.as_slice() {
            [value] => truth(value),
            _ => None,
        }
    }

    /// Reads the canonical text of an element that [`read_as`](super::read_as) has accepted, with the `validity` and the
    /// `registrar` that the service had there: the groups around it have a say in them. Checks no signature and no time.
    ///
    /// # Errors
    ///
    /// It is another text.
    pub fn read_again(
        text: &[u8],
        validity: Validity,
        registrar: Option<String>,
    ) -> Result<Self, Error> {
        let entity = xml::read(text, &Limits::METADATA)?;
        Self::read(&entity, &Around::new(validity, registrar), None)
    }

    /// Reads an `EntityDescriptor`. `around` is what the groups say that it is in.
    pub(super) fn read(
        entity: &Element,
        around: &Around,
        trust: Option<&Trust<'_>>,
    ) -> Result<Self, Error> {
        let role = entity.children(METADATA, "SPSSODescriptor").find(|role| {
            let protocols = role.attribute("protocolSupportEnumeration");
            let mut protocols = protocols.map(str::split_ascii_whitespace);
            // People who write metadata by hand forget it.
            protocols
                .as_mut()
                .is_none_or(|all| all.any(|protocol| protocol == PROTOCOL.uri))
        });
        let role = role.ok_or(Error::Role)?;
        let validity = Validity::read(role, Validity::read(entity, around.validity.clone()?)?)?;
        if trust.is_some_and(|trust| trust.is_over(validity.until)) {
            return Err(Error::Expired);
        }
        let mut parts = Parts::default();
        let consumers = parts.list(role, METADATA, CONSUMER, Consumer::read);
        if !consumers.iter().any(Consumer::takes_responses) {
            let broken = parts.left_out.into_iter().next();
            return Err(match (broken, consumers.as_slice()) {
                (Some((_, error)), _) => error,
                (None, []) => Error::NoConsumer,
                (None, _) => Error::ConsumerBinding,
            });
        }
        let (signing, encryption) = parts.certificates(role);
        let consuming = role.children(METADATA, "AttributeConsumingService");
        let consuming =
            consuming.min_by_key(|service| order(service.attribute("isDefault").and_then(truth)));
        Ok(Self {
            entity_id: entity.required_attribute("entityID")?.to_owned(),
            validity,
            consumers,
            logout_services: parts.list(role, METADATA, "SingleLogoutService", Endpoint::read),
            name_id_formats: parts.list(role, METADATA, "NameIDFormat", text),
            // Without a key, nobody could meet the demand.
            requests_signed: flag(role, "AuthnRequestsSigned") && !signing.is_empty(),
            signing,
            encryption,
            want_assertions_signed: flag(role, "WantAssertionsSigned"),
            display_names: parts.display_names(entity, role, consuming),
            descriptions: ui::descriptions(role),
            privacy_urls: ui::pages(role, "PrivacyStatementURL"),
            information_urls: ui::pages(role, "InformationURL"),
            logos: ui::logos(role),
            registrar: registrar(entity).or_else(|| around.registrar.clone()),
            requested_attributes: consuming.map_or_else(Vec::new, |service| {
                parts.list(service, METADATA, "RequestedAttribute", requested)
            }),
            entity_attributes: parts.entity_attributes(entity),
            left_out: parts
                .left_out
                .into_iter()
                .map(|(name, error)| format!("{name}: {error}"))
                .collect(),
        })
    }
}

/// Reads the parts of a service. One that is wrong costs only itself.
#[derive(Default)]
struct Parts {
    /// What could not be read, by the name of its element.
    left_out: Vec<(&'static str, Error)>,
}

impl Parts {
    /// Reads the children of one name.
    fn list<'a, T>(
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
    fn certificates(&mut self, role: &Element) -> (Vec<Certificate>, Vec<Recipient>) {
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
            let usage = key.attribute("use").map(str::trim);
            // Without `use` it serves both.
            if usage != Some("signing") && certificate.kind() == KeyKind::Rsa {
                encryption.push(recipient(key, certificate.clone()));
            }
            if usage != Some("encryption") {
                signing.push(certificate);
            }
        }
        signing.shrink_to_fit();
        encryption.shrink_to_fit();
        (signing, encryption)
    }

    /// What the application calls itself, or else those who run it.
    fn display_names(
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

    fn entity_attributes(&mut self, entity: &Element) -> BTreeMap<String, Vec<String>> {
        let extensions = entity.children(METADATA, "Extensions");
        let groups = extensions.flat_map(|one| one.children(ATTRIBUTES, "EntityAttributes"));
        let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for group in groups {
            for attribute in self.list(group, ASSERTION, "Attribute", Ok) {
                if let Some(name) = attribute.attribute("Name") {
                    let values = self.list(attribute, ASSERTION, "AttributeValue", text);
                    found.entry(name.to_owned()).or_default().extend(values);
                }
            }
        }
        found
    }
}

/// Who decrypts with the key of a `KeyDescriptor`.
fn recipient(key: &Element, certificate: Certificate) -> Recipient {
    let methods = key.children(METADATA, "EncryptionMethod");
    let methods = methods.filter_map(|method| {
        let digests = method.children(SIGNATURE, "DigestMethod");
        let digests = digests.filter_map(|digest| digest.attribute("Algorithm"));
        Some((method.attribute("Algorithm")?.trim(), digests.collect()))
    });
    let methods: Vec<(&str, Vec<&str>)> = methods.collect();
    Recipient::listing(certificate, &methods)
}

fn text(element: &Element) -> Result<String, Error> {
    Ok(element.text()?.to_owned())
}

/// An attribute that is false if it is absent, or says neither yes nor no.
fn flag(element: &Element, name: &str) -> bool {
    element.attribute(name).and_then(truth) == Some(true)
}

fn requested(attribute: &Element) -> Result<RequestedAttribute, Error> {
    let value = |name| attribute.attribute(name).map(str::to_owned);
    Ok(RequestedAttribute {
        name: attribute.required_attribute("Name")?.to_owned(),
        name_format: value("NameFormat"),
        friendly_name: value("FriendlyName"),
        is_required: flag(attribute, "isRequired"),
    })
}
