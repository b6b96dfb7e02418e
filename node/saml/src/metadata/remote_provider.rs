//! The identity providers that we send people to, as their metadata describes them.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::group::{Around, Groups};
use super::parts::{Parts, flag, role};
use super::scope::Scopes;
use super::source::{ENTITIES_MAX, pass_whole};
use super::{CATEGORY_SUPPORT, CERTIFICATION, Endpoint, Error, METADATA, Texts, Trust, Validity};
use crate::binding::{POST, REDIRECT};
use crate::keys::Certificate;
use crate::xml::{Element, one_line};

const CATEGORY: &str = "http://macedir.org/entity-category";
const HIDDEN: &str = "http://refeds.org/category/hide-from-discovery";

/// The standard's limit for an entity id, in bytes.
const ENTITY_ID_MAX: usize = 1_024;
/// A longer name is cut, in characters.
const NAME_MAX: usize = 200;
/// Longest mail address, in bytes.
const ADDRESS_MAX: usize = 254;

/// An entity with an `IDPSSODescriptor` for SAML 2.
#[derive(Clone, Debug)]
pub struct RemoteProvider {
    pub entity_id: String,
    /// The earliest end that the entity, its role and the groups around it have.
    pub valid_until: Option<Timestamp>,
    /// At least one.
    pub signing: Vec<Certificate>,
    /// At least one. All have the binding HTTP-Redirect or HTTP-POST.
    pub sign_in: Vec<Endpoint>,
    /// All have the binding HTTP-Redirect or HTTP-POST.
    pub sign_out: Vec<Endpoint>,
    pub wants_signed_requests: bool,
    /// What it calls itself, or else its organization. Each is one line.
    pub names: Texts,
    /// The `mailto:` URL of its support, or else of its technical contact.
    pub contact: Option<String>,
    /// The categories that it is in or supports, and its certifications.
    ///
    /// *Security*: they are worth something only in metadata whose signature was checked.
    pub categories: Vec<String>,
    /// Whether lists to choose from shall leave it out.
    pub is_hidden: bool,
    scopes: Scopes,
}

/// Reads the identity providers in the metadata of one entity or of a federation, in the order of their ids.
///
/// The text must be valid `now`, and signed by one of `certificates` unless that is `None`. In a group, an entity that
/// cannot be used is left out, and so is an id that stands there twice.
///
/// # Errors
///
/// Nothing of the text can be used, or its single entity is no identity provider that can.
pub fn identity_providers(
    text: &[u8],
    certificates: Option<&[Certificate]>,
    now: Timestamp,
) -> Result<Vec<RemoteProvider>, Error> {
    let trust = Trust {
        now,
        certificates,
        max_validity: None,
        last: None,
        by_hand: false,
    };
    let (mut found, mut is_group) = (Found::new(), false);
    let mut groups = Groups::default();
    pass_whole(text, &trust, |piece| {
        is_group = piece.root.is(METADATA, "EntitiesDescriptor");
        groups.visit(&piece, |entity, around| {
            collect(entity, around, &trust, &mut found)
        })
    })?;
    let found = found.into_values();
    found.filter(|one| one.is_ok() || !is_group).collect()
}

/// All entities by their id, whatever their role.
type Found = BTreeMap<String, Result<RemoteProvider, Error>>;

fn collect(
    element: &Element,
    around: &Around,
    trust: &Trust<'_>,
    found: &mut Found,
) -> Result<(), Error> {
    if found.len() == ENTITIES_MAX {
        return Err(Error::TooMany("EntityDescriptor"));
    }
    // Taking one of two would let whoever comes first replace the other.
    found
        .entry(element.value("entityID").unwrap_or_default().to_owned())
        .and_modify(|entity| *entity = Err(Error::Repeated))
        .or_insert_with(|| RemoteProvider::read(element, around, trust));
    Ok(())
}

impl RemoteProvider {
    /// Whether its metadata declares a `shibmd:Scope`, usable or not.
    pub fn has_scopes(&self) -> bool {
        !self.scopes.is_empty()
    }

    /// Whether it may name people with this domain behind the `@`. Upper and lower case do not matter.
    pub fn owns_scope(&self, scope: &str) -> bool {
        self.scopes.contains(scope)
    }

    fn read(entity: &Element, around: &Around, trust: &Trust<'_>) -> Result<Self, Error> {
        let validity = Validity::read(entity, around.validity.clone()?)?;
        let entity_id = entity.required_attribute("entityID")?.trim();
        if entity_id.is_empty() || entity_id.len() > ENTITY_ID_MAX {
            return Err(Error::Value("entityID"));
        }
        let role = role(entity, "IDPSSODescriptor").ok_or(Error::NoIdentityProvider)?;
        let valid_until = Validity::read(role, validity)?.until;
        if trust.is_over(valid_until) {
            return Err(Error::Expired);
        }
        let mut parts = Parts::default();
        let [sign_in, sign_out] = ["SingleSignOnService", "SingleLogoutService"].map(|name| {
            let mut endpoints = parts.list(role, METADATA, name, Endpoint::read);
            endpoints.retain(|one| [REDIRECT, POST].contains(&one.binding.as_str()));
            endpoints
        });
        if sign_in.is_empty() {
            return Err(Error::NoSignIn);
        }
        let (signing, _) = parts.certificates(role);
        if signing.is_empty() {
            return Err(Error::NoSigningKey);
        }
        let mut names = parts.display_names(entity, role, None);
        for name in names.values_mut() {
            *name = one_line(name, NAME_MAX);
        }
        let attributes = parts.entity_attributes(entity);
        let values = |name: &'static str| {
            let all =
                std::iter::once(&attributes).chain(around.attributes.iter().map(|one| &**one));
            all.filter_map(move |one| one.get(name)).flatten()
        };
        let categories = [CATEGORY, CATEGORY_SUPPORT, CERTIFICATION].into_iter();
        Ok(Self {
            entity_id: entity_id.to_owned(),
            valid_until,
            signing,
            sign_in,
            sign_out,
            wants_signed_requests: flag(role, "WantAuthnRequestsSigned"),
            names,
            contact: contact([role, entity], "support")
                .or_else(|| contact([role, entity], "technical")),
            categories: categories.flat_map(values).cloned().collect(),
            is_hidden: values(CATEGORY).any(|category| category == HIDDEN),
            scopes: Scopes::read([entity, role]),
        })
    }
}

/// The first plain mail address of a contact of this type, as a URL.
fn contact(parents: [&Element; 2], kind: &str) -> Option<String> {
    let people = parents
        .into_iter()
        .flat_map(|one| one.children(METADATA, "ContactPerson"));
    let people = people.filter(|person| person.attribute("contactType") == Some(kind));
    let mut addresses = people.flat_map(|person| person.children(METADATA, "EmailAddress"));
    addresses.find_map(|address| {
        let text = address.text().ok()?;
        // Many leave out the scheme.
        let address = text.strip_prefix("mailto:").unwrap_or(text);
        let (name, domain) = address.split_once('@')?;
        let is_letter = |c: char| c.is_alphanumeric() || "+-._'".contains(c);
        let is_plain = |part: &str| !part.is_empty() && part.chars().all(is_letter);
        (address.len() <= ADDRESS_MAX && is_plain(name) && is_plain(domain))
            .then(|| format!("mailto:{address}"))
    })
}
