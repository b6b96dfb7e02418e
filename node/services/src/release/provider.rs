//! The view of an SP that release policies get, and the conditions that test it.
//!
//! *Security*: an SP writes its own metadata. Entity attributes and the registrar are trusted only
//! if the metadata's signature was verified, so every policy must go through
//! [`RequestingSp::allow_if_verified`].

use castor_api::decisions::ReleaseRule;
use castor_config as config;
use castor_saml::metadata::{RequestedAttribute, ServiceProvider};

use crate::pattern::Pattern;
use crate::saml::EntityFilter;

/// The entity attribute whose values are categories.
pub const ENTITY_CATEGORY: &str = "http://macedir.org/entity-category";

/// The SP that attributes are released to.
#[derive(Clone, Copy, Debug)]
pub struct RequestingSp<'a> {
    /// The SP's metadata.
    pub metadata: &'a ServiceProvider,
    /// The requested attributes, from the set in the metadata that the request selects.
    pub requested: &'a [RequestedAttribute],
    /// Whether the metadata's signature was verified.
    pub is_verified: bool,
    /// The `RequesterID`s of the request, if it has a valid signature.
    pub requesters: &'a [String],
    /// The user's persistent `NameID` at this SP, if one was imported from another IdP.
    pub stored_name: Option<&'a str>,
    /// The settings from which attributes are computed.
    pub settings: &'a config::SamlConfig,
}

/// Whether a rule allows an attribute to be released, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReleaseVerdict<'a> {
    pub(super) is_allowed: bool,
    pub(super) rule: ReleaseRule,
    pub(super) detail: &'a str,
}

impl<'a> ReleaseVerdict<'a> {
    /// The definition allows the release for any SP.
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
    /// Returns the values of an entity attribute, whether or not the metadata is verified.
    pub(super) fn claimed_values<'n>(
        &self,
        name: &'n str,
    ) -> impl Iterator<Item = &'a str> + use<'a, 'n> {
        self.metadata
            .entity_attribute(name)
            .map(|value| value.trim())
    }

    /// Keeps the values that any applicable request asks for. Metadata can request an attribute
    /// several times.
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

    /// Allows a release that relies on a claim in the metadata, if the metadata is verified.
    pub(super) fn allow_if_verified<'c>(
        &self,
        rule: ReleaseRule,
        claim: &'c str,
    ) -> ReleaseVerdict<'c> {
        if self.is_verified {
            ReleaseVerdict::allow(rule, claim)
        } else {
            ReleaseVerdict::deny(ReleaseRule::Unverified, claim)
        }
    }

    /// Returns the SP's registrar if it is in `registrars`.
    pub(super) fn find_registrar(&self, registrars: &[String]) -> Option<&'a str> {
        let registrar = self.metadata.registrar.as_deref()?;
        let is_listed = registrars.iter().any(|candidate| candidate == registrar);
        is_listed.then_some(registrar)
    }
}

/// Selects the SPs to which a release policy applies.
#[derive(Debug, Clone)]
pub enum SpCondition {
    /// Selects by entity id.
    EntityIds(EntityFilter),
    /// Selects by an entity attribute.
    EntityAttribute {
        /// The attribute's name.
        name: String,
        /// The values that must all be present. Never empty.
        values: Vec<String>,
        /// Entity ids that are selected even without the attribute.
        entity_ids: Vec<Pattern>,
    },
    /// Searches for a pattern in the registrar.
    Registrar(Pattern),
    /// Searches for a pattern in the request's `RequesterID`s.
    Requester(Pattern),
}

impl SpCondition {
    /// Returns `None` if the SP does not even claim to meet the condition.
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
                if entity_ids
                    .iter()
                    .any(|candidate| matches(candidate, entity_id)) =>
            {
                Some(ReleaseVerdict::UNCONDITIONAL)
            }
            Self::EntityAttribute { name, values, .. } => {
                let provider = provider?;
                let has_value = |value: &String| {
                    provider
                        .claimed_values(name)
                        .any(|candidate| candidate == value)
                };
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
                    .find(|candidate| matches(pattern, candidate));
                Some(ReleaseVerdict::allow(ReleaseRule::Requester, requester?))
            }
        }
    }
}
