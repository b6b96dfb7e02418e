//! One service, as its metadata describes it.

use std::collections::BTreeMap;

use super::endpoint::{Consumer, Endpoint, order};
use super::parts::{Parts, flag, role, text};
use super::source::{Around, registrar};
use super::{Error, Logo, METADATA, Texts, Trust, Validity, ui};
use crate::encryption::Recipient;
use crate::keys::Certificate;
use crate::xml::{self, Element, Limits, truth};

const CONSUMER: &str = "AssertionConsumerService";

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

fn requested(attribute: &Element) -> Result<RequestedAttribute, Error> {
    let value = |name| attribute.attribute(name).map(str::to_owned);
    Ok(RequestedAttribute {
        name: attribute.required_attribute("Name")?.to_owned(),
        name_format: value("NameFormat"),
        friendly_name: value("FriendlyName"),
        is_required: flag(attribute, "isRequired"),
    })
}
