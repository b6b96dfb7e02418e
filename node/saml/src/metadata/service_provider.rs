//! Parses the metadata of one SP.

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
    /// The shortest validity of the entity, its role and its groups.
    pub validity: MetadataValidity,
    /// At least one.
    pub consumers: Vec<AssertionConsumer>,
    pub logout_services: Vec<SamlEndpoint>,
    /// In the order of preference.
    pub name_id_formats: Vec<String>,
    /// The certificates that verify the SP's signatures.
    pub signing: Vec<Certificate>,
    /// The SP's encryption keys. All are RSA.
    pub encryption: Vec<EncryptionRecipient>,
    /// Whether the metadata has a key for encryption, usable or not.
    pub has_encryption_key: bool,
    /// Whether unsigned requests must be rejected: `AuthnRequestsSigned` is set, and there is a
    /// signing key.
    pub requests_signed: bool,
    pub want_assertions_signed: bool,
    /// Empty if the metadata has none.
    pub display_names: LocalizedStrings,
    /// Each is a single line of at most about 1,000 characters.
    pub descriptions: LocalizedStrings,
    /// The privacy statement. All URLs are http or https.
    pub privacy_urls: LocalizedStrings,
    /// A page about the SP. All URLs are http or https.
    pub information_urls: LocalizedStrings,
    /// At most four. Each URL is https, or `data:` with a PNG, GIF, JPEG or WebP of at most 16 KiB.
    pub logos: Vec<Logo>,
    /// The `registrationAuthority` of the entity, or else of its innermost group that has one.
    ///
    /// *Security*: like a category, trust it only if the metadata's signature was verified.
    pub registrar: Option<String>,
    /// The attributes of the default `AttributeConsumingService`.
    pub requested_attributes: Vec<RequestedAttribute>,
    /// The attributes of each other `AttributeConsumingService`, with its index.
    pub other_attribute_sets: Vec<(u16, Vec<RequestedAttribute>)>,
    /// The entity's own attributes, such as `http://macedir.org/entity-category`. For policy
    /// decisions, use [`entity_attribute`](Self::entity_attribute).
    pub entity_attributes: EntityAttributes,
    /// The attributes of the enclosing groups, innermost first.
    pub group_attributes: Vec<Arc<EntityAttributes>>,
    /// Describes the invalid or unsupported elements that were ignored.
    pub skipped: Vec<String>,
}

/// A user attribute that an SP requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedAttribute {
    pub name: String,
    /// A URN such as `urn:oasis:names:tc:SAML:2.0:attrname-format:uri`.
    pub name_format: Option<String>,
    pub friendly_name: Option<String>,
    pub is_required: bool,
    /// The requested values. Empty for all values.
    pub values: Vec<String>,
}

/// A summary of an SP's encryption metadata, without the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncryptionSupport {
    /// Whether the SP has an encryption key, usable or not.
    pub has_key: bool,
    /// Whether the SP requests encrypted assertions.
    pub is_requested: bool,
    /// The ciphers that work with one of its keys.
    pub ciphers: [Option<AssertionCipher>; AssertionCipher::ALL.len()],
}

impl RequestedAttribute {
    /// Returns whether the SP requests this value. Case is ignored, as for most directory
    /// attributes.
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

    /// Returns the values of an entity attribute: first the entity's own, then those of its groups.
    pub fn entity_attribute<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a String> {
        self.entity_attribute_lists(name).flatten()
    }

    /// Returns a boolean entity attribute. The entity takes precedence over its groups.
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

    /// Returns the attributes for an `AttributeConsumingServiceIndex`. An absent or unknown index
    /// selects the default.
    pub fn requested_attributes_for(&self, index: Option<u16>) -> &[RequestedAttribute] {
        let mut sets = self.other_attribute_sets.iter();
        let selected = sets.find(|(set_index, _)| Some(*set_index) == index);
        selected.map_or(&self.requested_attributes, |(_, set)| set)
    }

    /// Returns whether and how assertions can be encrypted for this SP.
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

    /// Restores an SP from the canonical text of an element that
    /// [`parse_metadata_with`](super::parse_metadata_with) accepted, and from the properties that
    /// it inherited. Neither the signature nor the expiry is checked.
    ///
    /// # Errors
    ///
    /// Fails if the text is not such an element.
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

    /// Parses an `EntityDescriptor`.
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
        let consumers = parse_consumers(&mut parser, role)?;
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
            // Without a key, no request could satisfy the requirement.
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

/// Parses the ACS endpoints, of which at least one must have a supported binding.
fn parse_consumers(
    parser: &mut EntityParser,
    role: &Element,
) -> Result<Vec<AssertionConsumer>, MetadataError> {
    let consumers = parser.parse_children(role, METADATA, ACS_ELEMENT, AssertionConsumer::parse);
    if !consumers
        .iter()
        .any(AssertionConsumer::has_supported_binding)
    {
        let first_error = std::mem::take(&mut parser.skipped).into_iter().next();
        return Err(match (first_error, consumers.as_slice()) {
            (Some((_, error)), _) => error,
            (None, []) => MetadataError::NoAcs,
            (None, _) => MetadataError::UnsupportedAcsBinding,
        });
    }
    Ok(consumers)
}

/// Parses each `AttributeConsumingService` except the default.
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
