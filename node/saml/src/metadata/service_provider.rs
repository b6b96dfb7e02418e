//! One service, as its metadata describes it.

use std::sync::Arc;

use super::document::registration_authority;
use super::endpoint::{AssertionConsumer, SamlEndpoint, default_rank};
use super::entity_parser::{
    EntityParser, bool_attribute, find_saml2_role, is_only_for, owned_text,
};
use super::group::GroupContext;
use super::{
    EntityAttributes, LocalizedStrings, Logo, METADATA, MetadataError, MetadataValidity,
    TrustPolicy, ui,
};
use crate::encryption::{AssertionCipher, EncryptionRecipient};
use crate::keys::Certificate;
use crate::namespace::ASSERTION;
use crate::xml::{self, Element, XmlLimits, parse_bool};

const ACS_ELEMENT: &str = "AssertionConsumerService";
const ATTRIBUTE_SERVICE_ELEMENT: &str = "AttributeConsumingService";

/// An entity with an `SPSSODescriptor` for SAML 2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceProvider {
    pub entity_id: String,
    /// The shortest that the entity, its role and the groups around it have.
    pub validity: MetadataValidity,
    /// At least one.
    pub consumers: Vec<AssertionConsumer>,
    pub logout_services: Vec<SamlEndpoint>,
    /// In the order of preference.
    pub name_id_formats: Vec<String>,
    /// Verify what the service signs.
    pub signing: Vec<Certificate>,
    /// Encrypt for the service. All are RSA.
    pub encryption: Vec<EncryptionRecipient>,
    /// Whether the metadata has a key for encryption, usable or not.
    pub has_encryption_key: bool,
    /// `AuthnRequestsSigned`, if there is a key to verify with: a request without a signature is not from this service.
    pub requests_signed: bool,
    pub want_assertions_signed: bool,
    /// Empty if the metadata has none.
    pub display_names: LocalizedStrings,
    /// What the service is for. Each is one line of about 1,000 characters at most.
    pub descriptions: LocalizedStrings,
    /// Where it says what it does with people's data. All are http or https addresses.
    pub privacy_urls: LocalizedStrings,
    /// Where it says more about itself. All are http or https addresses.
    pub information_urls: LocalizedStrings,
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
    pub skipped: Vec<String>,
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
    pub is_requested: bool,
    /// The ciphers that work with one of its keys.
    pub ciphers: [Option<AssertionCipher>; AssertionCipher::ALL.len()],
}

impl RequestedAttribute {
    /// Whether the service wants this value. Letter case does not matter, as for most attributes of a directory.
    pub fn accepts_value(&self, value: &str) -> bool {
        self.values.is_empty()
            || self
                .values
                .iter()
                .any(|accepted| accepted.eq_ignore_ascii_case(value))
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
            [value] => parse_bool(value),
            _ => None,
        }
    }

    fn entity_attribute_lists<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Vec<String>> {
        let groups = self.group_attributes.iter().map(|group| &**group);
        let maps = std::iter::once(&self.entity_attributes).chain(groups);
        maps.filter_map(move |attributes| attributes.get(name))
    }

    /// What a request with this `AttributeConsumingServiceIndex` asks for. Without a known index, the default applies.
    pub fn requested_attributes_for(&self, index: Option<u16>) -> &[RequestedAttribute] {
        let mut sets = self.other_attribute_sets.iter();
        let selected = sets.find(|(set_index, _)| Some(*set_index) == index);
        selected.map_or(&self.requested_attributes, |(_, set)| set)
    }

    /// Whether and how assertions can be encrypted for it.
    pub fn encryption_support(&self) -> EncryptionSupport {
        let usable = |cipher| {
            self.encryption
                .iter()
                .find_map(|recipient| recipient.select_cipher(&[cipher]))
        };
        EncryptionSupport {
            has_key: self.has_encryption_key,
            is_requested: self.entity_flag(Self::ENCRYPT_ASSERTIONS) == Some(true),
            ciphers: AssertionCipher::ALL.map(usable),
        }
    }

    /// Reads the canonical text of an element that [`parse_metadata_with`](super::parse_metadata_with) has accepted, with what the service had there
    /// from the groups around it. Checks no signature and no time.
    ///
    /// # Errors
    ///
    /// It is another text.
    pub fn from_canonical(
        text: &[u8],
        validity: MetadataValidity,
        registrar: Option<String>,
        group_attributes: Vec<Arc<EntityAttributes>>,
    ) -> Result<Self, MetadataError> {
        let entity = xml::parse(text, &XmlLimits::METADATA)?;
        let group = GroupContext {
            validity: Ok(validity),
            registrar,
            attributes: group_attributes,
        };
        Self::parse(&entity, &group, None)
    }

    /// Reads an `EntityDescriptor`. `around` is what the groups say that it is in.
    pub(super) fn parse(
        entity: &Element,
        group: &GroupContext,
        trust: Option<&TrustPolicy<'_>>,
    ) -> Result<Self, MetadataError> {
        let role =
            find_saml2_role(entity, "SPSSODescriptor").ok_or(MetadataError::NotServiceProvider)?;
        let validity = MetadataValidity::parse(
            role,
            MetadataValidity::parse(entity, group.validity.clone()?)?,
        )?;
        if trust.is_some_and(|trust| trust.is_expired(validity.valid_until)) {
            return Err(MetadataError::Expired);
        }
        let mut parser = EntityParser::default();
        let consumers =
            parser.parse_children(role, METADATA, ACS_ELEMENT, AssertionConsumer::parse);
        if !consumers
            .iter()
            .any(AssertionConsumer::has_supported_binding)
        {
            let first_error = parser.skipped.into_iter().next();
            return Err(match (first_error, consumers.as_slice()) {
                (Some((_, error)), _) => error,
                (None, []) => MetadataError::NoAcs,
                (None, _) => MetadataError::UnsupportedAcsBinding,
            });
        }
        let (signing, encryption) = parser.certificates(role);
        let default_set = role.children(METADATA, ATTRIBUTE_SERVICE_ELEMENT);
        let default_set = default_set.min_by_key(|service| {
            default_rank(service.attribute("isDefault").and_then(parse_bool))
        });
        let mut name_id_formats = parser.parse_children(role, METADATA, "NameIDFormat", owned_text);
        name_id_formats.retain(|format| !format.is_empty());
        let mut keys = role.children(METADATA, "KeyDescriptor");
        let entity_id = entity.trimmed_attribute("entityID");
        Ok(Self {
            entity_id: entity_id
                .ok_or_else(|| entity.missing_error("entityID"))?
                .to_owned(),
            validity,
            consumers,
            logout_services: parser.parse_children(
                role,
                METADATA,
                "SingleLogoutService",
                SamlEndpoint::parse,
            ),
            name_id_formats,
            // Without a key, nobody could meet the demand.
            requests_signed: bool_attribute(role, "AuthnRequestsSigned") && !signing.is_empty(),
            signing,
            encryption,
            has_encryption_key: keys.any(|key| !is_only_for(key, "signing")),
            want_assertions_signed: bool_attribute(role, "WantAssertionsSigned"),
            display_names: parser.display_names(entity, role, default_set),
            descriptions: ui::descriptions(role),
            privacy_urls: ui::page_urls(role, "PrivacyStatementURL"),
            information_urls: ui::page_urls(role, "InformationURL"),
            logos: ui::logos(role),
            registrar: registration_authority(entity).or_else(|| group.registrar.clone()),
            requested_attributes: default_set.map_or_else(Vec::new, |service| {
                parser.parse_children(
                    service,
                    METADATA,
                    "RequestedAttribute",
                    parse_requested_attribute,
                )
            }),
            other_attribute_sets: parse_other_attribute_sets(&mut parser, role, default_set),
            entity_attributes: parser.entity_attributes(entity),
            group_attributes: group.attributes.clone(),
            skipped: parser
                .skipped
                .into_iter()
                .map(|(name, error)| format!("{name}: {error}"))
                .collect(),
        })
    }
}

/// What each `AttributeConsumingService` but the default asks for.
fn parse_other_attribute_sets(
    parser: &mut EntityParser,
    role: &Element,
    default: Option<&Element>,
) -> Vec<(u16, Vec<RequestedAttribute>)> {
    let index = |set: &Element| set.trimmed_attribute("index")?.parse::<u16>().ok();
    let default = default.and_then(index);
    let sets = parser
        .parse_children(role, METADATA, ATTRIBUTE_SERVICE_ELEMENT, Ok)
        .into_iter();
    let others = sets.filter_map(|set| {
        let index = index(set).filter(|index| Some(*index) != default)?;
        Some((
            index,
            parser.parse_children(
                set,
                METADATA,
                "RequestedAttribute",
                parse_requested_attribute,
            ),
        ))
    });
    others.collect()
}

fn parse_requested_attribute(attribute: &Element) -> Result<RequestedAttribute, MetadataError> {
    let value = |name| attribute.trimmed_attribute(name).map(str::to_owned);
    // Skipping a value that cannot be read could turn a request for one value into a request for all.
    let values = attribute
        .children(ASSERTION, "AttributeValue")
        .map(owned_text);
    let mut values = values.collect::<Result<Vec<_>, _>>()?;
    values.retain(|value| !value.is_empty());
    Ok(RequestedAttribute {
        name: value("Name").ok_or_else(|| attribute.missing_error("Name"))?,
        name_format: value("NameFormat"),
        friendly_name: value("FriendlyName"),
        is_required: bool_attribute(attribute, "isRequired"),
        values,
    })
}
