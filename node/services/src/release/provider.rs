//! What a policy may know of a SAML application, and the conditions that look at it.
//!
//! *Security*: an application writes its own metadata. Entity attributes and the registrar count only if the signature of the
//! metadata was checked, so every policy reads them through [`Provider::confirmed`].

use castor_api::decisions::Rule;
use castor_config as config;
use castor_saml::metadata::{RequestedAttribute, ServiceProvider};

use crate::pattern::Pattern;
use crate::saml::EntityFilter;

/// The entity attribute whose values are categories.
pub const CATEGORY: &str = "http://macedir.org/entity-category";

/// A SAML application that asks for a person.
#[derive(Clone, Copy, Debug)]
pub struct Provider<'a> {
    /// What its metadata says.
    pub metadata: &'a ServiceProvider,
    /// The attributes that it requests: the set of its metadata that the request selects.
    pub requested: &'a [RequestedAttribute],
    /// Whether the signature of the metadata was checked.
    pub is_verified: bool,
    /// On whose behalf it asks, if its request says so and has a good signature.
    pub requesters: &'a [String],
    /// The persistent name that another identity provider has given the person there.
    pub stored_name: Option<&'a str>,
    /// The settings from which attributes are computed.
    pub settings: &'a config::Saml,
}

/// Why a policy releases attributes, or would if a signature confirmed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ground<'a> {
    pub(super) holds: bool,
    pub(super) rule: Rule,
    pub(super) detail: &'a str,
}

impl<'a> Ground<'a> {
    /// The definition says so, whatever the application is.
    pub(super) const DEFINITION: Self = Self::release(Rule::Definition, "");

    pub(super) const fn release(rule: Rule, detail: &'a str) -> Self {
        Self {
            holds: true,
            rule,
            detail,
        }
    }

    pub(super) const fn hold_back(rule: Rule, detail: &'a str) -> Self {
        Self {
            holds: false,
            rule,
            detail,
        }
    }
}

impl<'a> Provider<'a> {
    /// The values that the metadata has for an entity attribute, confirmed or not.
    pub(super) fn claims<'n>(&self, name: &'n str) -> impl Iterator<Item = &'a str> + use<'a, 'n> {
        self.metadata
            .entity_attribute(name)
            .map(|value| value.trim())
    }

    /// Keeps the values that are wanted by a request that `is_meant`. Metadata can request an attribute several times.
    pub(super) fn retain_requested(
        &self,
        values: &mut Vec<String>,
        is_meant: impl Fn(&RequestedAttribute) -> bool,
    ) {
        let requests: Vec<_> = self.requested.iter().filter(|one| is_meant(one)).collect();
        values.retain(|value| requests.iter().any(|one| one.wants(value)));
    }

    /// What follows from a claim of the metadata.
    pub(super) fn confirmed<'c>(&self, rule: Rule, claim: &'c str) -> Ground<'c> {
        match self.is_verified {
            true => Ground::release(rule, claim),
            false => Ground::hold_back(Rule::Unverified, claim),
        }
    }

    /// The registrar that the metadata names, if it is one of these.
    pub(super) fn registrar_among(&self, registrars: &[String]) -> Option<&'a str> {
        let registrar = self.metadata.registrar.as_deref()?;
        let is_among = registrars.iter().any(|one| one == registrar);
        is_among.then_some(registrar)
    }
}

/// For which SAML applications a policy releases anything.
#[derive(Debug, Clone)]
pub enum Condition {
    /// Those with certain entity ids.
    EntityIds(EntityFilter),
    /// Those with an entity attribute.
    EntityAttribute {
        /// Its name.
        name: String,
        /// It must have all of these values; at least one.
        values: Vec<String>,
        /// Entity ids that count as if they had it.
        also: Vec<Pattern>,
    },
    /// Those whose registrar has a part that the pattern finds.
    Registrar(Pattern),
    /// Those that ask on behalf of somebody in whose name the pattern finds a part.
    Requester(Pattern),
}

impl Condition {
    /// `None` if the application does not even claim to meet it.
    pub(super) fn judge<'a>(
        &'a self,
        entity_id: &str,
        provider: Option<&Provider<'a>>,
    ) -> Option<Ground<'a>> {
        let finds = |pattern: &Pattern, text: &str| pattern.matches(text) == Ok(true);
        match self {
            Self::EntityIds(filter) => filter.takes(entity_id).then_some(Ground::DEFINITION),
            Self::EntityAttribute { also, .. } if also.iter().any(|one| finds(one, entity_id)) => {
                Some(Ground::DEFINITION)
            }
            Self::EntityAttribute { name, values, .. } => {
                let provider = provider?;
                let has = |value: &String| provider.claims(name).any(|one| one == value);
                let (rule, claim) = match name.as_str() {
                    CATEGORY => (Rule::Category, values.first()?),
                    _ => (Rule::EntityAttribute, name),
                };
                let is_met = values.iter().all(has);
                is_met.then(|| provider.confirmed(rule, claim))
            }
            Self::Registrar(pattern) => {
                let provider = provider?;
                let registrar = provider.metadata.registrar.as_deref()?;
                finds(pattern, registrar).then(|| provider.confirmed(Rule::Registrar, registrar))
            }
            Self::Requester(pattern) => {
                let found = provider?.requesters.iter().find(|one| finds(pattern, one));
                Some(Ground::release(Rule::Requester, found?))
            }
        }
    }
}
