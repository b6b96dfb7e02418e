//! Parses the metadata of external IdPs.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::document::{MAX_ENTITIES, for_each_chunk};
use super::entity_parser::{EntityParser, bool_attribute, find_saml2_role};
use super::group::{GroupContext, GroupWalker};
use super::scope::IdpScopes;
use super::{
    CATEGORY_SUPPORT, CERTIFICATION, LocalizedStrings, METADATA, MetadataError, MetadataValidity,
    SamlEndpoint, TrustPolicy,
};
use crate::binding::{POST, REDIRECT};
use crate::keys::Certificate;
use crate::xml::{Element, to_single_line};

const ENTITY_CATEGORY: &str = "http://macedir.org/entity-category";
const HIDE_FROM_DISCOVERY: &str = "http://refeds.org/category/hide-from-discovery";

/// The standard's limit for an entity id.
const MAX_ENTITY_ID_BYTES: usize = 1_024;
/// Longer display names are truncated.
const MAX_NAME_CHARS: usize = 200;
const MAX_EMAIL_BYTES: usize = 254;

/// An entity with an `IDPSSODescriptor` for SAML 2.
#[derive(Clone, Debug)]
pub struct RemoteIdp {
    pub entity_id: String,
    /// The earliest `validUntil` of the entity, its role and its groups.
    pub valid_until: Option<Timestamp>,
    /// The signing certificates. There is at least one.
    pub signing: Vec<Certificate>,
    /// At least one. All have the binding HTTP-Redirect or HTTP-POST.
    pub sso_services: Vec<SamlEndpoint>,
    /// All have the binding HTTP-Redirect or HTTP-POST.
    pub logout_services: Vec<SamlEndpoint>,
    pub wants_signed_requests: bool,
    /// The names of the IdP, or else of its organization. Each is a single line.
    pub display_names: LocalizedStrings,
    /// The `mailto:` URL of the support contact, or else of the technical contact.
    pub contact: Option<String>,
    /// The entity categories that the IdP belongs to or supports, and its certifications.
    ///
    /// *Security*: trust these only if the metadata's signature was verified.
    pub categories: Vec<String>,
    /// Whether to omit the IdP from discovery lists.
    pub is_hidden: bool,
    scopes: IdpScopes,
}

/// Parses the IdPs in the metadata of one entity or of a federation, sorted by entity id.
///
/// The metadata must be valid at `now`, and signed by one of `certificates` if those are given. In
/// a group, unusable entities and duplicate ids are skipped.
///
/// # Errors
///
/// Fails if the metadata is rejected, or its only entity is not a usable IdP.
pub fn parse_identity_providers(
    text: &[u8],
    certificates: Option<&[Certificate]>,
    now: Timestamp,
) -> Result<Vec<RemoteIdp>, MetadataError> {
    let trust = TrustPolicy {
        now,
        certificates,
        max_validity: None,
        previous: None,
        ignore_expiry: false,
    };
    let (mut entities, mut is_group) = (EntitiesById::new(), false);
    let mut walker = GroupWalker::default();
    for_each_chunk(text, &trust, |chunk| {
        is_group = chunk.root.is(METADATA, "EntitiesDescriptor");
        walker.visit(&chunk, |entity, group| {
            collect_entity(entity, group, &trust, &mut entities)
        })
    })?;
    let entities = entities.into_values();
    entities
        .filter(|result| result.is_ok() || !is_group)
        .collect()
}

/// Includes entities of all roles.
type EntitiesById = BTreeMap<String, Result<RemoteIdp, MetadataError>>;

fn collect_entity(
    element: &Element,
    group: &GroupContext,
    trust: &TrustPolicy<'_>,
    entities: &mut EntitiesById,
) -> Result<(), MetadataError> {
    if entities.len() == MAX_ENTITIES {
        return Err(MetadataError::TooMany("EntityDescriptor"));
    }
    // Reject both duplicates, so that one entity cannot take over another's id.
    entities
        .entry(
            element
                .trimmed_attribute("entityID")
                .unwrap_or_default()
                .to_owned(),
        )
        .and_modify(|entity| *entity = Err(MetadataError::DuplicateEntity))
        .or_insert_with(|| RemoteIdp::parse(element, group, trust));
    Ok(())
}

impl RemoteIdp {
    /// Returns whether the metadata declares a `shibmd:Scope`, valid or not.
    pub fn has_scopes(&self) -> bool {
        !self.scopes.is_empty()
    }

    /// Returns whether the IdP may assert values in this scope. The comparison ignores case.
    pub fn owns_scope(&self, scope: &str) -> bool {
        self.scopes.contains(scope)
    }

    fn parse(
        entity: &Element,
        group: &GroupContext,
        trust: &TrustPolicy<'_>,
    ) -> Result<Self, MetadataError> {
        let validity = MetadataValidity::parse(entity, group.validity.clone()?)?;
        let entity_id = entity.required_attribute("entityID")?.trim();
        if entity_id.is_empty() || entity_id.len() > MAX_ENTITY_ID_BYTES {
            return Err(MetadataError::InvalidValue("entityID"));
        }
        let role = find_saml2_role(entity, "IDPSSODescriptor")
            .ok_or(MetadataError::NotIdentityProvider)?;
        let valid_until = MetadataValidity::parse(role, validity)?.valid_until;
        if trust.is_expired(valid_until) {
            return Err(MetadataError::Expired);
        }
        let mut parser = EntityParser::default();
        let [sso_services, logout_services] =
            ["SingleSignOnService", "SingleLogoutService"].map(|name| {
                let mut endpoints =
                    parser.parse_children(role, METADATA, name, SamlEndpoint::parse);
                endpoints.retain(|item| [REDIRECT, POST].contains(&item.binding.as_str()));
                endpoints
            });
        if sso_services.is_empty() {
            return Err(MetadataError::NoSsoService);
        }
        let (signing, _) = parser.certificates(role);
        if signing.is_empty() {
            return Err(MetadataError::NoSigningKey);
        }
        let mut display_names = parser.display_names(entity, role, None);
        for name in display_names.values_mut() {
            *name = to_single_line(name, MAX_NAME_CHARS);
        }
        let attributes = parser.entity_attributes(entity);
        let values = |name: &'static str| {
            let maps =
                std::iter::once(&attributes).chain(group.attributes.iter().map(|item| &**item));
            maps.filter_map(move |item| item.get(name)).flatten()
        };
        let categories = [ENTITY_CATEGORY, CATEGORY_SUPPORT, CERTIFICATION].into_iter();
        Ok(Self {
            entity_id: entity_id.to_owned(),
            valid_until,
            signing,
            sso_services,
            logout_services,
            wants_signed_requests: bool_attribute(role, "WantAuthnRequestsSigned"),
            display_names,
            contact: find_contact([role, entity], "support")
                .or_else(|| find_contact([role, entity], "technical")),
            categories: categories.flat_map(values).cloned().collect(),
            is_hidden: values(ENTITY_CATEGORY).any(|category| category == HIDE_FROM_DISCOVERY),
            scopes: IdpScopes::parse([entity, role]),
        })
    }
}

/// Returns the first well-formed email address of a contact of this type, as a URL.
fn find_contact(parents: [&Element; 2], kind: &str) -> Option<String> {
    let contacts = parents
        .into_iter()
        .flat_map(|parent| parent.children(METADATA, "ContactPerson"));
    let contacts = contacts.filter(|contact| contact.attribute("contactType") == Some(kind));
    let mut addresses = contacts.flat_map(|contact| contact.children(METADATA, "EmailAddress"));
    addresses.find_map(|address| {
        let text = address.text().ok()?;
        // The scheme is often missing.
        let address = text.strip_prefix("mailto:").unwrap_or(text);
        let (name, domain) = address.split_once('@')?;
        let is_allowed = |c: char| c.is_alphanumeric() || "+-._'".contains(c);
        let is_plain = |part: &str| !part.is_empty() && part.chars().all(is_allowed);
        (address.len() <= MAX_EMAIL_BYTES && is_plain(name) && is_plain(domain))
            .then(|| format!("mailto:{address}"))
    })
}
