//! Attribute release: which user name and attributes a service receives.
//!
//! Release happens at validation, with the definition that is current then. Each policy selects
//! attributes, renames them and filters their values, and the results are merged. The user name is
//! produced last, because it may come from a released attribute.
//!
//! SAML policies can also use the SP's metadata ([`provider`], [`federation`]). They see
//! [`computed`] attributes, and record their reasons ([`decisions`]). Access rules see the attributes
//! that policies make through [`derived`].

mod available;
mod computed;
mod decisions;
mod derived;
mod federation;
mod filter;
mod provider;
mod username;

use std::borrow::Cow;

use castor_api::decisions::{ReleaseDecision, ReleaseRule};

use available::AvailableAttributes;
pub use derived::DerivedAttribute;
pub use federation::{EntityCategory, FederationPolicy};
pub use filter::{FilterRule, ValueFilter};
pub use provider::{ENTITY_CATEGORY, RequestingSp, SpCondition};
pub use username::{
    PersistentIdGenerator, PseudonymEncoding, UsernameCase, UsernameProvider, UsernameSource,
};

use super::attribute_names::{attribute_urn, is_same_attribute, to_friendly_name};
use super::key::ServicePublicKey;
use super::oidc::ScopeClaims;
use super::pattern::Pattern;
use castor_user::attributes::{self, Attributes, LazyAttributes};
use castor_user::{AttributeOrigin, User, is_internal};
use provider::ReleaseVerdict;

/// The element names of the CAS protocol. An attribute with such a name would corrupt the response
/// for clients.
pub const RESERVED_NAMES: [&str; 10] = [
    "user",
    "proxy",
    "proxies",
    "proxyGrantingTicket",
    "attributes",
    "authenticationSuccess",
    "authenticationFailure",
    "proxySuccess",
    "proxyFailure",
    "proxyTicket",
];

/// The user name and attributes that a service receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleasedAttributes {
    /// The user name at this service.
    pub user: String,
    /// The released attributes.
    pub attributes: Attributes,
    /// Whether the service also receives the authentication attributes.
    pub authentication: bool,
    /// Why each attribute was released or withheld, if a policy depends on the SP. Also holds
    /// warnings about scopes.
    pub decisions: Vec<ReleaseDecision>,
}

/// The release policies of a service.
#[derive(Debug, Clone)]
pub struct AttributeRelease {
    /// The policies, in merge order.
    pub policies: Vec<ReleasePolicy>,
    /// What happens to an attribute that two policies release.
    pub merging: MergeStrategy,
    /// Whether the service also receives the authentication attributes.
    pub authentication: bool,
    /// Names that are never released, because the protocol needs them for itself.
    pub reserved: &'static [&'static str],
}

/// One release policy.
#[derive(Debug, Clone)]
pub struct ReleasePolicy {
    /// Selects the attributes.
    pub selection: AttributeSelection,
    /// Filters their values.
    pub filter: Option<ValueFilter>,
    /// Also releases the user name under this name, unless an attribute with the name is already
    /// selected.
    pub principal_id_attribute: Option<String>,
    /// Whether users are shown what an SP receives. `None` uses the global setting.
    pub notice: Option<bool>,
    /// Restricts the policy to certain SPs.
    pub condition: Option<SpCondition>,
}

/// The user and the service that attributes are released for.
#[derive(Clone, Copy)]
struct ReleaseContext<'a> {
    principal: &'a User,
    /// The service URL or entity id.
    service: &'a str,
    key: Option<&'a ServicePublicKey>,
    /// The user name at the service, once it is known.
    user: Option<&'a str>,
    /// The SP, if a policy depends on it and its metadata is known.
    provider: Option<&'a RequestingSp<'a>>,
}

/// What happens to an attribute that two policies release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MergeStrategy {
    /// The later policy wins.
    #[default]
    Replace,
    /// The earlier policy wins.
    Add,
    /// The values are combined, and deduplicated ignoring case.
    Multivalued,
}

/// Which attributes a policy selects.
#[derive(Debug, Clone)]
pub enum AttributeSelection {
    /// No attribute.
    None,
    /// All attributes except these.
    AllExcept(Vec<String>),
    /// Only these attributes.
    Allowed(Vec<String>),
    /// Maps each attribute to the names under which it is released.
    Mapped(Vec<(String, Vec<String>)>),
    /// Maps each released name to source attributes. The first that has a value is used.
    Linked(Vec<(String, Vec<String>)>),
    /// Fixed names and values.
    Static(Vec<(String, Vec<String>)>),
    /// These attributes, with each value encrypted for the service.
    Encrypted(Vec<String>),
    /// The substrings that patterns extract from values.
    Extracted(Vec<ExtractionRule>),
    /// A pseudonym under this name.
    Pseudonym(String, PersistentIdGenerator),
    /// Claims that are released with an OIDC scope instead; see
    /// `RegisteredService::release_claims`.
    Scope(ScopeClaims),
    /// The attributes implied by an SP's entity categories and requests.
    Federation(FederationPolicy),
    /// The attributes that an SP's metadata requests.
    Requested {
        /// Whether requests are matched by `FriendlyName` instead of `Name`.
        by_friendly_name: bool,
        /// The attributes that may be requested. If empty, all may.
        allowed: Vec<String>,
    },
}

/// Releases what a pattern finds in the values of an attribute; a value without a match is not
/// released.
#[derive(Debug, Clone)]
pub struct ExtractionRule {
    /// The attribute.
    pub attribute: String,
    /// The pattern, which may match any part of a value.
    pub pattern: Pattern,
    /// The template for the released value. `${1}` is the first capture group.
    pub transform: String,
}

impl AttributeSelection {
    fn select(
        &self,
        available: &AvailableAttributes<'_>,
        context: ReleaseContext<'_>,
        decisions: &mut Vec<ReleaseDecision>,
    ) -> Attributes {
        let mut selected = Attributes::new();
        let values = |name: &str| available.copy_values(name);
        match self {
            Self::None | Self::Scope(_) => {}
            Self::AllExcept(excluded) => {
                let is_excluded =
                    |name: &str| excluded.iter().any(|e| e.eq_ignore_ascii_case(name));
                selected = available.to_vec();
                selected.retain(|(name, _)| !is_excluded(name));
            }
            Self::Allowed(names) => {
                for name in names {
                    if let Some(values) = values(name) {
                        attributes::set(&mut selected, name.clone(), values);
                    }
                }
            }
            Self::Mapped(map) => {
                for (source, targets) in map {
                    for target in targets {
                        // The user may already have the attribute under its target name.
                        if let Some(values) = values(source).or_else(|| values(target)) {
                            attributes::set(&mut selected, target.clone(), values);
                        }
                    }
                }
            }
            Self::Linked(map) => {
                for (name, sources) in map {
                    let mut matching = sources.iter().filter_map(|source| values(source));
                    if let Some(values) = matching.find(|values| !values.is_empty()) {
                        attributes::set(&mut selected, name.clone(), values);
                    }
                }
            }
            Self::Static(map) => selected.extend(map.iter().cloned()),
            Self::Encrypted(names) => {
                for name in names {
                    let encrypted =
                        encrypt_values(name, values(name).unwrap_or_default(), context.key);
                    attributes::set(&mut selected, name.clone(), encrypted);
                }
            }
            Self::Extracted(rules) => {
                for rule in rules {
                    let values = values(&rule.attribute).unwrap_or_default();
                    let matching = values
                        .iter()
                        .filter_map(|value| rule.apply(value))
                        .collect();
                    attributes::set(&mut selected, rule.attribute.clone(), matching);
                }
            }
            Self::Pseudonym(name, id) => {
                selected.push((
                    name.clone(),
                    vec![id.generate(context.principal, context.service)],
                ));
            }
            Self::Federation(federation) => {
                let select_for = |provider| federation.select(available, provider, decisions);
                return context.provider.map(select_for).unwrap_or_default();
            }
            Self::Requested { .. } => {
                selected = Self::Allowed(self.expected_names(context))
                    .select(available, context, decisions);
                self.retain_requested(&mut selected, context, decisions);
            }
        }
        selected
    }

    /// Keeps only the values that the SP requests.
    fn retain_requested(
        &self,
        selected: &mut Attributes,
        context: ReleaseContext<'_>,
        decisions: &mut Vec<ReleaseDecision>,
    ) {
        let (
            Self::Requested {
                by_friendly_name, ..
            },
            Some(provider),
        ) = (self, context.provider)
        else {
            return;
        };
        for (name, values) in selected.iter_mut().filter(|(_, values)| !values.is_empty()) {
            provider.retain_requested(values, |request| {
                if *by_friendly_name {
                    request
                        .friendly_name
                        .as_ref()
                        .is_some_and(|friendly| is_same_attribute(friendly, name))
                } else {
                    is_same_attribute(&request.name, name)
                }
            });
            if values.is_empty() {
                decisions.push(ReleaseDecision::withheld(
                    to_friendly_name(name),
                    ReleaseRule::NoRequestedValue,
                    "",
                ));
            }
        }
    }

    /// Returns the attributes that this selection would release if the user had them.
    fn expected_names(&self, context: ReleaseContext<'_>) -> Vec<String> {
        match self {
            Self::Allowed(names) => names.clone(),
            // The non-standard names are aliases, so their absence is not worth reporting.
            Self::Linked(map) => {
                let names = map.iter().map(|(name, _)| name);
                names
                    .filter(|name| attribute_urn(to_friendly_name(name)).is_some())
                    .cloned()
                    .collect()
            }
            Self::Requested {
                by_friendly_name,
                allowed,
            } => {
                let requested = context.provider.iter().flat_map(|item| item.requested);
                let names = requested.filter_map(|item| {
                    if *by_friendly_name {
                        item.friendly_name.clone()
                    } else {
                        Some(item.name.clone())
                    }
                });
                let is_allowed = |name: &String| {
                    allowed.is_empty() || allowed.iter().any(|item| is_same_attribute(item, name))
                };
                names.filter(is_allowed).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Encrypts each value. A value is dropped if there is no key or it is too long.
fn encrypt_values(name: &str, values: Vec<String>, key: Option<&ServicePublicKey>) -> Vec<String> {
    let encrypt = |value: &String| {
        let encrypted = key.and_then(|key| key.encrypt(value));
        if encrypted.is_none() {
            // Log reference: tickets/long-attribute | An attribute is too long to be encrypted with the service's key | Put a longer key in
            // the [definition](services.md)
            tracing::warn!(
                attribute = name,
                "not released: too long for the service's key"
            );
        }
        encrypted
    };
    values.iter().filter_map(encrypt).collect()
}

impl ExtractionRule {
    fn apply(&self, value: &str) -> Option<String> {
        let groups = self.pattern.groups(value).ok()??;
        let extracted = filter::expand_template(&self.transform, "${", "}", &groups);
        (!extracted.trim().is_empty()).then_some(extracted)
    }
}

impl ReleasePolicy {
    fn apply(
        &self,
        available: &AvailableAttributes<'_>,
        context: ReleaseContext<'_>,
        decisions: &mut Vec<ReleaseDecision>,
    ) -> Attributes {
        let verdict = match (&self.condition, &self.selection) {
            (Some(condition), _) => condition.evaluate(context.service, context.provider),
            (None, AttributeSelection::Requested { .. }) => {
                Some(ReleaseVerdict::allow(ReleaseRule::Requested, ""))
            }
            (None, _) => Some(ReleaseVerdict::UNCONDITIONAL),
        };
        let Some(verdict) = verdict else {
            return Attributes::new();
        };
        let expected = context
            .provider
            .map(|_| self.selection.expected_names(context));
        let expected = expected.iter().flatten();
        if !verdict.is_allowed {
            decisions.extend(expected.map(|name| {
                ReleaseDecision::withheld(to_friendly_name(name), verdict.rule, verdict.detail)
            }));
            return Attributes::new();
        }
        let mut selected = self.selection.select(available, context, decisions);
        if context.provider.is_some() {
            let names = selected.iter().filter(|(_, values)| !values.is_empty());
            decisions
                .extend(names.map(|(name, _)| {
                    ReleaseDecision::released(name, verdict.rule, verdict.detail)
                }));
            // The summary drops these entries for attributes that end up being released.
            decisions.extend(expected.map(|name| {
                ReleaseDecision::withheld(to_friendly_name(name), ReleaseRule::NoValue, "")
            }));
        }
        if let (Some(name), Some(user)) = (&self.principal_id_attribute, context.user)
            && attributes::get(&selected, name).is_none()
        {
            selected.push((name.clone(), vec![user.to_owned()]));
        }
        selected.retain(|(_, values)| !values.is_empty());
        match &self.filter {
            Some(filter) => filter.apply(&selected),
            None => selected,
        }
    }
}

impl MergeStrategy {
    fn merge(self, into: &mut Attributes, additional: Attributes) {
        into.reserve(additional.len());
        for (name, values) in additional {
            let present = into
                .iter_mut()
                .find(|(other, _)| other.eq_ignore_ascii_case(&name));
            match (self, present) {
                (_, None) => into.push((name, values)),
                (Self::Add, Some(_)) => {}
                (Self::Replace, Some(slot)) => *slot = (name, values),
                (Self::Multivalued, Some((_, existing))) => {
                    for value in values {
                        let lower = value.to_lowercase();
                        if !existing.iter().any(|other| other.to_lowercase() == lower) {
                            existing.push(value);
                        }
                    }
                }
            }
        }
    }
}

impl AttributeRelease {
    /// Returns whether users are shown what an SP receives. As in Apereo CAS, one policy in a chain
    /// is enough to enable this.
    pub fn has_notice(&self, default: bool) -> bool {
        let mut policies = self.policies.iter();
        policies.any(|policy| policy.notice.unwrap_or(default))
            || (default && self.policies.is_empty())
    }

    /// Returns whether a policy uses the SP's metadata or request. Attributes are computed only in
    /// that case.
    pub fn depends_on_sp(&self) -> bool {
        self.policies.iter().any(|policy| {
            matches!(
                policy.selection,
                AttributeSelection::Federation(_) | AttributeSelection::Requested { .. }
            ) || !matches!(policy.condition, None | Some(SpCondition::EntityIds(_)))
        })
    }

    /// Returns whether a policy relies on statements that are trusted only in signed metadata.
    pub(crate) fn needs_signed_metadata(&self) -> bool {
        let trusts_metadata = |policy: &FederationPolicy| {
            !(policy.categories.is_empty()
                && policy.requested_from.is_empty()
                && policy.registrars.is_empty())
        };
        self.federations().any(trusts_metadata)
            || self.conditions().any(|policy| {
                matches!(
                    policy,
                    SpCondition::EntityAttribute { .. } | SpCondition::Registrar(_)
                )
            })
    }

    /// Returns the policies that use Castor's federation class.
    pub fn federations(&self) -> impl Iterator<Item = &FederationPolicy> {
        self.policies
            .iter()
            .filter_map(|policy| match &policy.selection {
                AttributeSelection::Federation(federation) => Some(federation),
                _ => None,
            })
    }

    fn conditions(&self) -> impl Iterator<Item = &SpCondition> {
        self.policies
            .iter()
            .filter_map(|policy| policy.condition.as_ref())
    }

    /// Returns the URIs of the entity categories whose full bundle is released. May contain
    /// duplicates.
    pub fn categories(&self) -> Vec<&str> {
        let native = self
            .federations()
            .flat_map(FederationPolicy::supported_categories);
        let native = native.flat_map(|category| category.uris().iter().copied());
        let apereo = self.conditions().flat_map(|condition| match condition {
            SpCondition::EntityAttribute { name, values, .. } if name == ENTITY_CATEGORY => {
                values.as_slice()
            }
            _ => &[],
        });
        native.chain(apereo.map(String::as_str)).collect()
    }

    /// Returns the requester ids that affect the release, at most one per policy.
    pub fn relevant_requesters(&self, ids: &[&str]) -> Vec<String> {
        let matching = self.conditions().filter_map(|condition| match condition {
            SpCondition::Requester(pattern) => {
                ids.iter().find(|id| pattern.matches(id) == Ok(true))
            }
            _ => None,
        });
        matching.map(|id| (*id).to_owned()).collect()
    }

    /// Applies the policies in order. Later ones also see what earlier ones released.
    fn apply(
        &self,
        source: &LazyAttributes,
        context: ReleaseContext<'_>,
    ) -> (Attributes, Vec<ReleaseDecision>) {
        let (mut released, mut decisions) = (Attributes::new(), Vec::new());
        for policy in &self.policies {
            let available = AvailableAttributes::new(source, &released);
            let additional = policy.apply(&available, context, &mut decisions);
            self.merging.merge(&mut released, additional);
        }
        released.retain(|(name, _)| !is_internal(name) && !self.reserved.contains(&name.as_str()));
        (released, decisions)
    }

    /// Produces the user name at a service, given the attributes released to it.
    fn user_name(
        &self,
        username: &UsernameProvider,
        context: ReleaseContext<'_>,
        released: &Attributes,
    ) -> Option<String> {
        let Cow::Owned(account) = context.principal.without_origin(AttributeOrigin::Hook) else {
            return username.resolve(context.principal, released, context.service, context.key);
        };
        // *Security*: the login hook must not choose the name, not even through an attribute that a policy renames.
        let all_attributes = context.provider.map(|provider| {
            computed::compute_attributes(&account, provider, username.generator())
                .0
                .into()
        });
        let account_context = ReleaseContext {
            principal: &account,
            ..context
        };
        let (released, _) = self.apply(
            &all_attributes.map_or_else(|| account.releasable_attributes(), Cow::Owned),
            account_context,
        );
        username.resolve(&account, &released, context.service, context.key)
    }

    /// Applies the policies for a service, given by its URL without `;jsessionid` or by its entity
    /// id. Reserved names are never released. Returns `None` if no user name can be produced.
    pub(super) fn release_to(
        &self,
        principal: &User,
        username: &UsernameProvider,
        service: &str,
        key: Option<&ServicePublicKey>,
        provider: Option<&RequestingSp<'_>>,
    ) -> Option<ReleasedAttributes> {
        let depends_on_sp = self.depends_on_sp();
        let context = ReleaseContext {
            principal,
            service,
            key,
            user: None,
            provider: provider.filter(|_| depends_on_sp),
        };
        let compute_for =
            |provider| computed::compute_attributes(principal, provider, username.generator());
        let (source, failures) = match context.provider.map(compute_for) {
            Some((all, failures)) => (Cow::Owned(all.into()), Some(failures)),
            None => (principal.releasable_attributes(), None),
        };
        let (mut attributes, mut reasons) = self.apply(&source, context);
        let user = self.user_name(username, context, &attributes)?;
        let releases_user_name = |policy: &ReleasePolicy| policy.principal_id_attribute.is_some();
        if self.policies.iter().any(releases_user_name) {
            let user = Some(user.as_str());
            (attributes, reasons) = self.apply(&source, ReleaseContext { user, ..context });
        }
        let mut decisions = match context.provider.zip(failures.as_ref()) {
            Some((provider, failures)) => {
                decisions::summarize(&attributes, provider, reasons, failures)
            }
            None if depends_on_sp => {
                vec![ReleaseDecision::withheld("*", ReleaseRule::NoMetadata, "")]
            }
            None => Vec::new(),
        };
        // Without configured scopes or a federation policy, assume that the SPs do not check
        // scopes.
        let scopes = provider.map(|provider| &provider.settings.scopes);
        if let Some(scopes) = scopes.filter(|scopes| depends_on_sp || !scopes.is_empty()) {
            decisions.extend(decisions::scope_warnings(&attributes, scopes));
        }
        if self.authentication {
            for (name, values) in principal.login.to_attributes() {
                attributes::set(&mut attributes, name, values);
            }
        }
        Some(ReleasedAttributes {
            user,
            attributes,
            authentication: self.authentication,
            decisions,
        })
    }
}

#[cfg(test)]
mod derived_tests;
#[cfg(test)]
mod federation_tests;
#[cfg(test)]
mod tests;
