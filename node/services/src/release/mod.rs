//! Decides what an application learns about a person.
//!
//! This happens at validation, with the definition that is then in force: each policy selects
//! attributes, names them and filters their values; several policies are merged; the user name
//! comes last, because it may be taken from the released attributes.
//!
//! Policies for SAML applications can also look at their metadata ([`provider`], [`federation`]). They see attributes that are
//! [`computed`], and give reasons ([`decisions`]).

mod available;
mod computed;
mod decisions;
mod federation;
mod filter;
mod provider;
mod username;

use std::borrow::Cow;

use castor_api::decisions::{ReleaseDecision, ReleaseRule};

use available::AvailableAttributes;
pub use federation::{EntityCategory, FederationPolicy};
pub use filter::{FilterRule, ValueFilter};
pub use provider::{ENTITY_CATEGORY, RequestingSp, SpCondition};
pub use username::{
    PersistentIdGenerator, PseudonymEncoding, UsernameCase, UsernameProvider, UsernameSource,
};

use super::attribute_names::{attribute_urn, is_same_attribute, short_name};
use super::key::ServicePublicKey;
use super::oidc::ScopeClaims;
use super::pattern::Pattern;
use castor_user::attributes::{self, Attribute, Attributes};
use castor_user::{AttributeOrigin, User, is_internal};
use provider::ReleaseVerdict;

/// Names of the CAS protocol's own elements: an attribute with such a name would corrupt the answer for
/// clients.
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

/// What a service learns about a person.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleasedAttributes {
    /// The user name in the form that the service wants.
    pub user: String,
    /// The attributes it may see.
    pub attributes: Attributes,
    /// Whether it also learns the facts about the sign-in.
    pub authentication: bool,
    /// Why a SAML application gets each attribute or does not, if a policy looks at its metadata; and warnings of scopes.
    pub decisions: Vec<ReleaseDecision>,
}

/// Which attributes an application sees.
#[derive(Debug, Clone)]
pub struct AttributeRelease {
    /// In the order in which they are merged.
    pub policies: Vec<ReleasePolicy>,
    /// What happens to an attribute that two policies release.
    pub merging: MergeStrategy,
    /// Whether it also learns the facts about the sign-in.
    pub authentication: bool,
    /// Names that are never released, because the protocol needs them for itself.
    pub reserved: &'static [&'static str],
}

/// One release policy.
#[derive(Debug, Clone)]
pub struct ReleasePolicy {
    /// The selection of attributes.
    pub selection: AttributeSelection,
    /// The selection of their values.
    pub filter: Option<ValueFilter>,
    /// The attribute under which the user name is released as well, unless the person has an
    /// attribute with that name.
    pub principal_id_attribute: Option<String>,
    /// Whether people are told what a SAML application learns; `None` if the settings decide.
    pub notice: Option<bool>,
    /// The service providers for which it releases anything; `None` for all applications.
    pub condition: Option<SpCondition>,
}

/// For whom, and for which application, attributes are released.
#[derive(Clone, Copy)]
struct ReleaseContext<'a> {
    principal: &'a User,
    /// Its URL or entity id.
    service: &'a str,
    key: Option<&'a ServicePublicKey>,
    /// The user name there, once it is known.
    user: Option<&'a str>,
    /// The SAML application, if a policy looks at it and its metadata is known.
    provider: Option<&'a RequestingSp<'a>>,
}

/// What happens to an attribute that two policies release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MergeStrategy {
    /// The later one counts.
    #[default]
    Replace,
    /// The earlier one counts.
    Add,
    /// The values of both; values that differ only in case count once.
    Multivalued,
}

/// A selection of a person's attributes. Pairs are an attribute's name and a list.
#[derive(Debug, Clone)]
pub enum AttributeSelection {
    /// No attribute.
    None,
    /// All except those in the list.
    AllExcept(Vec<String>),
    /// Those in the list.
    Allowed(Vec<String>),
    /// An attribute, and the names under which it is released.
    Mapped(Vec<(String, Vec<String>)>),
    /// A name, and attributes: the first of them that has a value is released under this name.
    Linked(Vec<(String, Vec<String>)>),
    /// Fixed names and values.
    Static(Vec<(String, Vec<String>)>),
    /// Those in the list, each value encrypted for the application.
    Encrypted(Vec<String>),
    /// The texts that a pattern finds in values.
    Extracted(Vec<ExtractionRule>),
    /// A pseudonym under this name.
    Pseudonym(String, PersistentIdGenerator),
    /// Nothing here: its claims come with a scope, see `RegisteredService::tell`.
    Scope(ScopeClaims),
    /// What the categories and requests of a SAML application stand for.
    Federation(FederationPolicy),
    /// What the metadata of a SAML application requests.
    Requested {
        /// Whether `FriendlyName` says which attribute is meant, and not `Name`.
        by_friendly_name: bool,
        /// The attributes that it may request; empty for all.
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
    /// What is released, with `${1}` for the text of the first group.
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
        let values = |name: &str| available.get(name).map(<[String]>::to_vec);
        match self {
            Self::None | Self::Scope(_) => {}
            Self::AllExcept(excluded) => {
                let is_excluded =
                    |name: &str| excluded.iter().any(|e| e.eq_ignore_ascii_case(name));
                let rest = available.iter().filter(|(name, _)| !is_excluded(name));
                selected.extend(rest.cloned());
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
                        // A person who has the attribute only under its new name has it, too.
                        if let Some(values) = values(source).or_else(|| values(target)) {
                            attributes::set(&mut selected, target.clone(), values);
                        }
                    }
                }
            }
            Self::Linked(map) => {
                for (name, sources) in map {
                    let mut found = sources.iter().filter_map(|source| values(source));
                    if let Some(values) = found.find(|values| !values.is_empty()) {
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
                    let found = values
                        .iter()
                        .filter_map(|value| rule.apply(value))
                        .collect();
                    attributes::set(&mut selected, rule.attribute.clone(), found);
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

    /// Keeps only the values that a SAML service requests of these attributes.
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
            provider.retain_requested(values, |request| match by_friendly_name {
                true => request
                    .friendly_name
                    .as_ref()
                    .is_some_and(|friendly| is_same_attribute(friendly, name)),
                false => is_same_attribute(&request.name, name),
            });
            if values.is_empty() {
                decisions.push(ReleaseDecision::withheld(
                    short_name(name),
                    ReleaseRule::NoRequestedValue,
                    "",
                ));
            }
        }
    }

    /// The attributes that it releases if the person has them, as far as it names any.
    fn expected_names(&self, context: ReleaseContext<'_>) -> Vec<String> {
        match self {
            Self::Allowed(names) => names.clone(),
            // Others are further spellings of these, which nobody misses.
            Self::Linked(map) => {
                let names = map.iter().map(|(name, _)| name);
                names
                    .filter(|name| attribute_urn(short_name(name)).is_some())
                    .cloned()
                    .collect()
            }
            Self::Requested {
                by_friendly_name,
                allowed,
            } => {
                let requested = context.provider.iter().flat_map(|item| item.requested);
                let names = requested.filter_map(|item| match by_friendly_name {
                    true => item.friendly_name.clone(),
                    false => Some(item.name.clone()),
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

/// Without a key, or when a value is too long for it, nothing is released.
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
                ReleaseDecision::withheld(short_name(name), verdict.rule, verdict.detail)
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
            // What is released in the end outweighs this.
            decisions.extend(
                expected.map(|name| {
                    ReleaseDecision::withheld(short_name(name), ReleaseRule::NoValue, "")
                }),
            );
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
    /// Whether people are told what a SAML application learns. As in Apereo CAS, one policy of a chain can switch it on, and only
    /// all together can switch it off.
    pub fn has_notice(&self, default: bool) -> bool {
        let mut policies = self.policies.iter();
        policies.any(|policy| policy.notice.unwrap_or(default))
            || (default && self.policies.is_empty())
    }

    /// Whether a policy looks at the metadata or the request of a SAML application. Only then are attributes computed.
    pub fn depends_on_sp(&self) -> bool {
        self.policies.iter().any(|policy| {
            matches!(
                policy.selection,
                AttributeSelection::Federation(_) | AttributeSelection::Requested { .. }
            ) || !matches!(policy.condition, None | Some(SpCondition::EntityIds(_)))
        })
    }

    /// Whether a policy looks at something that counts only in signed metadata.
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

    /// Castor's own policies for federations among its policies.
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

    /// The entity categories for which it releases all attributes, as metadata names them. One may come twice.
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

    /// Of those on whose behalf a SAML application asks, the ones that make a difference: one for each policy at most.
    pub fn relevant_requesters(&self, ids: &[&str]) -> Vec<String> {
        let found = self.conditions().filter_map(|condition| match condition {
            SpCondition::Requester(pattern) => {
                ids.iter().find(|id| pattern.matches(id) == Ok(true))
            }
            _ => None,
        });
        found.map(|id| (*id).to_owned()).collect()
    }

    /// Later policies of a chain also see what earlier ones released.
    fn apply(
        &self,
        source: &[Attribute],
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

    /// The user name at an application, which gets the attributes in `released`.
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
        let all = context.provider.map(|provider| {
            computed::compute_attributes(&account, provider, username.generator()).0
        });
        let recipient = ReleaseContext {
            principal: &account,
            ..context
        };
        let (released, _) = self.apply(
            &all.map_or_else(|| account.releasable_attributes(), Cow::Owned),
            recipient,
        );
        username.resolve(&account, &released, context.service, context.key)
    }

    /// What an application learns about a principal. It is named by its URL without `;jsessionid`, or its entity id. Attributes
    /// with the name of a protocol element are never released. `None` when there is no user name for this principal.
    pub(super) fn release_to(
        &self,
        principal: &User,
        username: &UsernameProvider,
        (service, key): (&str, Option<&ServicePublicKey>),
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
        let complete =
            |provider| computed::compute_attributes(principal, provider, username.generator());
        let computed = context.provider.map(complete);
        let source = &match &computed {
            Some((all, _)) => Cow::Borrowed(all.as_slice()),
            None => principal.releasable_attributes(),
        };
        let (mut attributes, mut reasons) = self.apply(source, context);
        let user = self.user_name(username, context, &attributes)?;
        let releases_user_name = |policy: &ReleasePolicy| policy.principal_id_attribute.is_some();
        if self.policies.iter().any(releases_user_name) {
            let user = Some(user.as_str());
            (attributes, reasons) = self.apply(source, ReleaseContext { user, ..context });
        }
        let mut decisions = match context.provider.zip(computed.as_ref()) {
            Some((provider, (_, failures))) => {
                decisions::summarize(&attributes, provider, reasons, failures)
            }
            None if depends_on_sp => {
                vec![ReleaseDecision::withheld("*", ReleaseRule::NoMetadata, "")]
            }
            None => Vec::new(),
        };
        // Who has set no scope and serves no federation has applications that compare none.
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
mod federation_tests;
#[cfg(test)]
mod tests;
