//! One service, as its metadata describes it.

use std::sync::Arc;

use super::endpoint::{Consumer, Endpoint, order};
use super::group::Around;
use super::parts::{Parts, flag, is_only_for, role, text};
use super::source::registrar;
use super::{EntityAttributes, Error, Logo, METADATA, Texts, Trust, Validity, ui};
use crate::encryption::{Cipher, Recipient};
use crate::keys::Certificate;
use crate::namespace::ASSERTION;
use crate::xml::{self, Element, Limits, truth};

const CONSUMER: &str = "AssertionConsumerService";
const ATTRIBUTE_SET: &str = "AttributeConsumingService";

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
    /// Whether the metadata has a key for encryption, usable or not.
    pub has_encryption_key: bool,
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
    /// What the others ask for, by their index.
    pub other_attribute_sets: Vec<(u16, Vec<RequestedAttribute>)>,
    /// Its own, for example the categories of `http://macedir.org/entity-category`. Decisions use
    /// [`entity_attribute`](Self::entity_attribute).
    pub entity_attributes: EntityAttributes,
    /// Those of the groups around it, the nearest first.
    pub group_attributes: Vec<Arc<EntityAttributes>>,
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
    /// The only values that the service wants; empty for all.
    pub values: Vec<String>,
}

/// What the metadata of a service says about encryption, without the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncryptionSupport {
    /// Whether it has a key for encryption, usable or not.
    pub has_key: bool,
    /// Whether it asks for encrypted assertions.
    pub is_asked: bool,
    /// The ciphers that work with one of its keys.
    pub ciphers: [Option<Cipher>; Cipher::ALL.len()],
}

impl RequestedAttribute {
    /// Whether the service wants this value. Letter case does not matter, as for most attributes of a directory.
    pub fn wants(&self, value: &str) -> bool {
        self.values.is_empty()
            || self
                .values
                .iter()
                .any(|one| one.eq_ignore_ascii_case(value))
    }
}

impl ServiceProvider {
    /// Names of entity attributes for [`entity_flag`](Self::entity_flag).
    pub const SIGN_ASSERTIONS: &str =
        "http://shibboleth.net/ns/profiles/saml2/sso/browser/signAssertions";
    pub const SIGN_RESPONSES: &str =
        "http://shibboleth.net/ns/profiles/saml2/sso/browser/signResponses";
    pub const ENCRYPT_ASSERTIONS: &str = "http://shibboleth.net/ns/profiles/encryptAssertions";

    /// The values of an entity attribute: those of the entity, then those of the groups around it.
    pub fn entity_attribute<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a String> {
        self.entity_attribute_lists(name).flatten()
    }

    /// What an entity attribute says, if it is there and a truth value. The entity takes precedence over its groups.
    pub fn entity_flag(&self, name: &str) -> Option<bool> {
        match self.entity_attribute_lists(name).next()?.as_slice() {
            [value] => truth(value),
            _ => None,
        }
    }

    fn entity_attribute_lists<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Vec<String>> {
        let groups = self.group_attributes.iter().map(|group| &**group);
        let all = std::iter::once(&self.entity_attributes).chain(groups);
        all.filter_map(move |attributes| attributes.get(name))
    }

    /// What a request with this `AttributeConsumingServiceIndex` asks for. Without a known index, the default applies.
    pub fn requested(&self, index: Option<u16>) -> &[RequestedAttribute] {
        let mut sets = self.other_attribute_sets.iter();
        let named = sets.find(|(own, _)| Some(*own) == index);
        named.map_or(&self.requested_attributes, |(_, set)| set)
    }

    /// Whether and how assertions can be encrypted for it.
    pub fn encryption_support(&self) -> EncryptionSupport {
        let usable = |cipher| self.encryption.iter().find_map(|one| one.choose(&[cipher]));
        EncryptionSupport {
            has_key: self.has_encryption_key,
            is_asked: self.entity_flag(Self::ENCRYPT_ASSERTIONS) == Some(true),
            ciphers: Cipher::ALL.map(usable),
        }
    }

    /// Reads the canonical text of an element that [`read_as`](super::read_as) has accepted, with what the service had there
    /// from the groups around it. Checks no signature and no time.
    ///
    /// # Errors
    ///
    /// It is another text.
    pub fn read_again(
        text: &[u8],
        validity: Validity,
        registrar: Option<String>,
        group_attributes: Vec<Arc<EntityAttributes>>,
    ) -> Result<Self, Error> {
        let entity = xml::read(text, &Limits::METADATA)?;
        let around = Around {
            validity: Ok(validity),
            registrar,
            attributes: group_attributes,
        };
        Self::read(&entity, &around, None)
    }

    /// Reads an `EntityDescriptor`. `around` is what the groups say that it is in.
    pub(super) fn read(
        entity: &Element,
        around: &Around,
        trust: Option<&Trust<'_>>,
    ) -> Result<Self, Error> {
        let role = role(entity, "SPSSODescriptor").ok_or(Error::Role)?;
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
        let consuming = role.children(METADATA, ATTRIBUTE_SET);
        let consuming =
            consuming.min_by_key(|service| order(service.attribute("isDefault").and_then(truth)));
        let mut name_id_formats = parts.list(role, METADATA, "NameIDFormat", text);
        name_id_formats.retain(|format| !format.is_empty());
        let mut keys = role.children(METADATA, "KeyDescriptor");
        let entity_id = entity.value("entityID");
        Ok(Self {
            entity_id: entity_id
                .ok_or_else(|| entity.missing("entityID"))?
                .to_owned(),
            validity,
            consumers,
            logout_services: parts.list(role, METADATA, "SingleLogoutService", Endpoint::read),
            name_id_formats,
            // Without a key, nobody could meet the demand.
            requests_signed: flag(role, "AuthnRequestsSigned") && !signing.is_empty(),
            signing,
            encryption,
            has_encryption_key: keys.any(|key| !is_only_for(key, "signing")),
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
            other_attribute_sets: other_sets(&mut parts, role, consuming),
            entity_attributes: parts.entity_attributes(entity),
            group_attributes: around.attributes.clone(),
            left_out: parts
                .left_out
                .into_iter()
                .map(|(name, error)| format!("{name}: {error}"))
                .collect(),
        })
    }
}

/// What each `AttributeConsumingService` but the default asks for.
fn other_sets(
    parts: &mut Parts,
    role: &Element,
    default: Option<&Element>,
) -> Vec<(u16, Vec<RequestedAttribute>)> {
    let index = |set: &Element| set.value("index")?.parse::<u16>().ok();
    let default = default.and_then(index);
    let sets = parts.list(role, METADATA, ATTRIBUTE_SET, Ok).into_iter();
    let others = sets.filter_map(|set| {
        let index = index(set).filter(|index| Some(*index) != default)?;
        Some((
            index,
            parts.list(set, METADATA, "RequestedAttribute", requested),
        ))
    });
    others.collect()
}

fn requested(attribute: &Element) -> Result<RequestedAttribute, Error> {
    let value = |name| attribute.value(name).map(str::to_owned);
    // Skipping a value that cannot be read could turn a request for one value into a request for all.
    let values = attribute.children(ASSERTION, "AttributeValue").map(text);
    let mut values = values.collect::<Result<Vec<_>, _>>()?;
    values.retain(|value| !value.is_empty());
    Ok(RequestedAttribute {
        name: value("Name").ok_or_else(|| attribute.missing("Name"))?,
        name_format: value("NameFormat"),
        friendly_name: value("FriendlyName"),
        is_required: flag(attribute, "isRequired"),
        values,
    })
}
