//! What a policy may know of a SAML application, and the conditions that look at it.
//!
//! *Security*: an application writes its own metadata. Entity attributes and the registrar count only if the signature of the
//! metadata was checked, so every policy reads them through [`RequestingSp::allow_if_verified`].

use castor_api::decisions::ReleaseRule;
use castor_config as config;
use castor_saml::metadata::{RequestedAttribute, ServiceProvider};

use crate::pattern::Pattern;
use crate::saml::EntityFilter;

/// The entity attribute whose values are categories.
pub const ENTITY_CATEGORY: &str = "http://macedir.org/entity-category";

/// A SAML application that asks for a person.
#[derive(Clone, Copy, Debug)]
pub struct RequestingSp<'a> {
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
    pub settings: &'a config::SamlConfig,
}

/// Why a policy releases attributes, or would if a signature confirmed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReleaseVerdict<'a> {
    pub(super) is_allowed: bool,
    pub(super) rule: ReleaseRule,
    pub(super) detail: &'a str,
}

impl<'a> ReleaseVerdict<'a> {
    /// The definition says so, whatever the application is.
    pub(super) const UNCONDITIONAL: Self = Self::allow(ReleaseRule::Definition, "");

    pub(super) const fn allow(rule: ReleaseRule, detail: &'a str) -> Self {
        Self {
            is_allowed: true,
            rule,
            detail,
        }
    }

    pub(super) const fn deny(rule: ReleaseRule, detail: &'a str) -> Self {
        Self {
            is_allowed: false,
            rule,
            detail,
        }
    }
}

impl<'a> RequestingSp<'a> {
    /// The values that the metadata has for an entity attribute, confirmed or not.
    pub(super) fn claimed_values<'n>(
        &self,
        name: &'n str,
    ) -> impl Iterator<Item = &'a str> + use<'a, 'n> {
        self.metadata
            .entity_attribute(name)
            .map(|value| value.trim())
    }

    /// Keeps the values that are wanted by a request that `is_meant`. Metadata can request an attribute several times.
    pub(super) fn retain_requested(
        &self,
        values: &mut Vec<String>,
        applies: impl Fn(&RequestedAttribute) -> bool,
    ) {
        let requests: Vec<_> = self
            .requested
            .iter()
            .filter(|request| applies(request))
            .collect();
        values.retain(|value| requests.iter().any(|request| request.accepts_value(value)));
    }

    /// What follows from a claim of the metadata.
    pub(super) fn allow_if_verified<'c>(
        &self,
        rule: ReleaseRule,
        claim: &'c str,
    ) -> ReleaseVerdict<'c> {
        match self.is_verified {
            true => ReleaseVerdict::allow(rule, claim),
            false => ReleaseVerdict::deny(ReleaseRule::Unverified, claim),
        }
    }

    /// The registrar that the metadata names, if it is one of these.
    pub(super) fn find_registrar(&self, registrars: &[String]) -> Option<&'a str> {
        let registrar = self.metadata.registrar.as_deref()?;
        let is_listed = registrars.iter().any(|item| item == registrar);
        is_listed.then_some(registrar)
    }
}

/// For which SAML applications a policy releases anything.
#[derive(Debug, Clone)]
pub enum SpCondition {
    /// Those with certain entity ids.
    EntityIds(EntityFilter),
    /// Those with an entity attribute.
    EntityAttribute {
        /// Its name.
        name: String,
        /// It must have all of these values; at least one.
        values: Vec<String>,
        /// Entity ids that count as if they had it.
        entity_ids: Vec<Pattern>,
    },
    /// Those whose registrar has a part that the pattern finds.
    Registrar(Pattern),
    /// Those that ask on behalf of somebody in whose name the pattern finds a part.
    Requester(Pattern),
}

impl SpCondition {
    /// `None` if the application does not even claim to meet it.
    pub(super) fn evaluate<'a>(
        &'a self,
        entity_id: &str,
        provider: Option<&RequestingSp<'a>>,
    ) -> Option<ReleaseVerdict<'a>> {
        let matches = |pattern: &Pattern, text: &str| pattern.matches(text) == Ok(true);
        match self {
            Self::EntityIds(filter) => filter
                .accepts(entity_id)
                .then_some(ReleaseVerdict::UNCONDITIONAL),
            Self::EntityAttribute { entity_ids, .. }
                if entity_ids.iter().any(|item| matches(item, entity_id)) =>
            {
                Some(ReleaseVerdict::UNCONDITIONAL)
            }
            Self::EntityAttribute { name, values, .. } => {
                let provider = provider?;
                let has_value =
                    |value: &String| provider.claimed_values(name).any(|item| item == value);
                let (rule, claim) = match name.as_str() {
                    ENTITY_CATEGORY => (ReleaseRule::Category, values.first()?),
                    _ => (ReleaseRule::EntityAttribute, name),
                };
                let is_met = values.iter().all(has_value);
                is_met.then(|| provider.allow_if_verified(rule, claim))
            }
            Self::Registrar(pattern) => {
                let provider = provider?;
                let registrar = provider.metadata.registrar.as_deref()?;
                matches(pattern, registrar)
                    .then(|| provider.allow_if_verified(ReleaseRule::Registrar, registrar))
            }
            Self::Requester(pattern) => {
                let requester = provider?
                    .requesters
                    .iter()
                    .find(|item| matches(pattern, item));
                Some(ReleaseVerdict::allow(ReleaseRule::Requester, requester?))
            }
        }
    }
}
