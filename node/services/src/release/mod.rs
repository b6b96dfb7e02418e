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

use castor_api::decisions::{Decision, Rule};

use available::Available;
pub use federation::{Category, Federation};
pub use filter::{Filter, FilterRule};
pub use provider::{CATEGORY, Condition, Provider};
pub use username::{Encoding, PersistentId, UsernameCase, UsernameProvider, UsernameSource};

use super::key::EncryptingKey;
use super::official::{is_same, official, plain};
use super::oidc::ScopeClaims;
use super::pattern::Pattern;
use castor_user::attributes::{self, Attribute, Attributes};
use castor_user::{AttributeOrigin, User, is_internal};
use provider::Ground;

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
pub struct Released {
    /// The user name in the form that the service wants.
    pub user: String,
    /// The attributes it may see.
    pub attributes: Attributes,
    /// Whether it also learns the facts about the sign-in.
    pub authentication: bool,
    /// Why a SAML application gets each attribute or does not, if a policy looks at its metadata; and warnings of scopes.
    pub decisions: Vec<Decision>,
}

/// Which attributes an application sees.
#[derive(Debug, Clone)]
pub struct AttributeRelease {
    /// In the order in which they are merged.
    pub policies: Vec<ReleasePolicy>,
    /// What happens to an attribute that two policies release.
    pub merging: Merging,
    /// Whether it also learns the facts about the sign-in.
    pub authentication: bool,
    /// Names that are never released, because the protocol needs them for itself.
    pub reserved: &'static [&'static str],
}

/// One release policy.
#[derive(Debug, Clone)]
pub struct ReleasePolicy {
    /// The selection of attributes.
    pub choice: Choice,
    /// The selection of their values.
    pub filter: Option<Filter>,
    /// The attribute under which the user name is released as well, unless the person has an
    /// attribute with that name.
    pub principal_id_attribute: Option<String>,
    /// Whether people are told what a SAML application learns; `None` if the settings decide.
    pub notice: Option<bool>,
    /// The service providers for which it releases anything; `None` for all applications.
    pub condition: Option<Condition>,
}

/// For whom, and for which application, attributes are released.
#[derive(Clone, Copy)]
struct Recipient<'a> {
    principal: &'a User,
    /// Its URL or entity id.
    service: &'a str,
    key: Option<&'a EncryptingKey>,
    /// The user name there, once it is known.
    user: Option<&'a str>,
    /// The SAML application, if a policy looks at it and its metadata is known.
    provider: Option<&'a Provider<'a>>,
}

/// What happens to an attribute that two policies release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Merging {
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
pub enum Choice {
    /// No attribute.
    None,
    /// All except those in the list.
    AllBut(Vec<String>),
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
    Extracted(Vec<Extraction>),
    /// A pseudonym under this name.
    Pseudonym(String, PersistentId),
    /// Nothing here: its claims come with a scope, see `RegisteredService::tell`.
    Scope(ScopeClaims),
    /// What the categories and requests of a SAML application stand for.
    Federation(Federation),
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
pub struct Extraction {
    /// The attribute.
    pub attribute: String,
    /// The pattern, which may match any part of a value.
    pub pattern: Pattern,
    /// What is released, with `${1}` for the text of the first group.
    pub transform: String,
}

impl Choice {
    fn of(
        &self,
        available: &Available<'_>,
        asked: Recipient<'_>,
        decided: &mut Vec<Decision>,
    ) -> Attributes {
        let mut chosen = Attributes::new();
        let values = |name: &str| available.get(name).map(<[String]>::to_vec);
        match self {
            Self::None | Self::Scope(_) => {}
            Self::AllBut(excluded) => {
                let is_excluded =
                    |name: &str| excluded.iter().any(|e| e.eq_ignore_ascii_case(name));
                let rest = available.iter().filter(|(name, _)| !is_excluded(name));
                chosen.extend(rest.cloned());
            }
            Self::Allowed(names) => {
                for name in names {
                    if let Some(values) = values(name) {
                        attributes::set(&mut chosen, name.clone(), values);
                    }
                }
            }
            Self::Mapped(map) => {
                for (source, targets) in map {
                    for target in targets {
                        // A person who has the attribute only under its new name has it, too.
                        if let Some(values) = values(source).or_else(|| values(target)) {
                            attributes::set(&mut chosen, target.clone(), values);
                        }
                    }
                }
            }
            Self::Linked(map) => {
                for (name, sources) in map {
                    let mut found = sources.iter().filter_map(|source| values(source));
                    if let Some(values) = found.find(|values| !values.is_empty()) {
                        attributes::set(&mut chosen, name.clone(), values);
                    }
                }
            }
            Self::Static(map) => chosen.extend(map.iter().cloned()),
            Self::Encrypted(names) => {
                for name in names {
                    let encrypted = encrypted(name, values(name).unwrap_or_default(), asked.key);
                    attributes::set(&mut chosen, name.clone(), encrypted);
                }
            }
            Self::Extracted(rules) => {
                for rule in rules {
                    let values = values(&rule.attribute).unwrap_or_default();
                    let found = values.iter().filter_map(|value| rule.of(value)).collect();
                    attributes::set(&mut chosen, rule.attribute.clone(), found);
                }
            }
            Self::Pseudonym(name, id) => {
                chosen.push((name.clone(), vec![id.of(asked.principal, asked.service)]));
            }
            Self::Federation(federation) => {
                let of = |provider| federation.of(available, provider, decided);
                return asked.provider.map(of).unwrap_or_default();
            }
            Self::Requested { .. } => {
                chosen = Self::Allowed(self.wanted(asked)).of(available, asked, decided);
                self.retain_requested(&mut chosen, asked, decided);
            }
        }
        chosen
    }

    /// Keeps only the values that a SAML service requests of these attributes.
    fn retain_requested(
        &self,
        chosen: &mut Attributes,
        asked: Recipient<'_>,
        decided: &mut Vec<Decision>,
    ) {
        let (
            Self::Requested {
                by_friendly_name, ..
            },
            Some(provider),
        ) = (self, asked.provider)
        else {
            return;
        };
        for (name, values) in chosen.iter_mut().filter(|(_, values)| !values.is_empty()) {
            provider.retain_requested(values, |one| match by_friendly_name {
                true => one
                    .friendly_name
                    .as_ref()
                    .is_some_and(|own| is_same(own, name)),
                false => is_same(&one.name, name),
            });
            if values.is_empty() {
                decided.push(Decision::held_back(plain(name), Rule::NoRequestedValue, ""));
            }
        }
    }

    /// The attributes that it releases if the person has them, as far as it names any.
    fn wanted(&self, asked: Recipient<'_>) -> Vec<String> {
        match self {
            Self::Allowed(names) => names.clone(),
            // Others are further spellings of these, which nobody misses.
            Self::Linked(map) => {
                let names = map.iter().map(|(name, _)| name);
                names
                    .filter(|name| official(plain(name)).is_some())
                    .cloned()
                    .collect()
            }
            Self::Requested {
                by_friendly_name,
                allowed,
            } => {
                let requested = asked.provider.iter().flat_map(|one| one.requested);
                let names = requested.filter_map(|one| match by_friendly_name {
                    true => one.friendly_name.clone(),
                    false => Some(one.name.clone()),
                });
                let is_allowed = |name: &String| {
                    allowed.is_empty() || allowed.iter().any(|one| is_same(one, name))
                };
                names.filter(is_allowed).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Without a key, or when a value is too long for it, nothing is released.
fn encrypted(name: &str, values: Vec<String>, key: Option<&EncryptingKey>) -> Vec<String> {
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

impl Extraction {
    fn of(&self, value: &str) -> Option<String> {
        let groups = self.pattern.groups(value).ok()??;
        let found = filter::expand(&self.transform, "${", "}", &groups);
        (!found.trim().is_empty()).then_some(found)
    }
}

impl ReleasePolicy {
    fn apply(
        &self,
        available: &Available<'_>,
        asked: Recipient<'_>,
        decided: &mut Vec<Decision>,
    ) -> Attributes {
        let ground = match (&self.condition, &self.choice) {
            (Some(condition), _) => condition.judge(asked.service, asked.provider),
            (None, Choice::Requested { .. }) => Some(Ground::release(Rule::Requested, "")),
            (None, _) => Some(Ground::DEFINITION),
        };
        let Some(ground) = ground else {
            return Attributes::new();
        };
        let wanted = asked.provider.map(|_| self.choice.wanted(asked));
        let wanted = wanted.iter().flatten();
        if !ground.holds {
            decided.extend(
                wanted.map(|name| Decision::held_back(plain(name), ground.rule, ground.detail)),
            );
            return Attributes::new();
        }
        let mut chosen = self.choice.of(available, asked, decided);
        if asked.provider.is_some() {
            let names = chosen.iter().filter(|(_, values)| !values.is_empty());
            decided.extend(
                names.map(|(name, _)| Decision::released(name, ground.rule, ground.detail)),
            );
            // What is released in the end outweighs this.
            decided.extend(wanted.map(|name| Decision::held_back(plain(name), Rule::NoValue, "")));
        }
        if let (Some(name), Some(user)) = (&self.principal_id_attribute, asked.user)
            && attributes::get(&chosen, name).is_none()
        {
            chosen.push((name.clone(), vec![user.to_owned()]));
        }
        chosen.retain(|(_, values)| !values.is_empty());
        match &self.filter {
            Some(filter) => filter.of(&chosen),
            None => chosen,
        }
    }
}

impl Merging {
    fn merge(self, into: &mut Attributes, more: Attributes) {
        into.reserve(more.len());
        for (name, values) in more {
            let present = into
                .iter_mut()
                .find(|(other, _)| other.eq_ignore_ascii_case(&name));
            match (self, present) {
                (_, None) => into.push((name, values)),
                (Self::Add, Some(_)) => {}
                (Self::Replace, Some(place)) => *place = (name, values),
                (Self::Multivalued, Some((_, held))) => {
                    for value in values {
                        let lower = value.to_lowercase();
                        if !held.iter().any(|other| other.to_lowercase() == lower) {
                            held.push(value);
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
    pub fn has_notice(&self, usually: bool) -> bool {
        let mut policies = self.policies.iter();
        policies.any(|one| one.notice.unwrap_or(usually)) || (usually && self.policies.is_empty())
    }

    /// Whether a policy looks at the metadata or the request of a SAML application. Only then are attributes computed.
    pub fn reads_provider(&self) -> bool {
        self.policies.iter().any(|policy| {
            matches!(
                policy.choice,
                Choice::Federation(_) | Choice::Requested { .. }
            ) || !matches!(policy.condition, None | Some(Condition::EntityIds(_)))
        })
    }

    /// Whether a policy looks at something that counts only in signed metadata.
    pub(crate) fn needs_signature(&self) -> bool {
        let by_claims = |one: &Federation| {
            !(one.categories.is_empty()
                && one.requested_from.is_empty()
                && one.registrars.is_empty())
        };
        self.federations().any(by_claims)
            || self.conditions().any(|one| {
                matches!(
                    one,
                    Condition::EntityAttribute { .. } | Condition::Registrar(_)
                )
            })
    }

    /// Castor's own policies for federations among its policies.
    pub fn federations(&self) -> impl Iterator<Item = &Federation> {
        self.policies
            .iter()
            .filter_map(|policy| match &policy.choice {
                Choice::Federation(federation) => Some(federation),
                _ => None,
            })
    }

    fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.policies
            .iter()
            .filter_map(|policy| policy.condition.as_ref())
    }

    /// The entity categories for which it releases all attributes, as metadata names them. One may come twice.
    pub fn categories(&self) -> Vec<&str> {
        let own = self.federations().flat_map(Federation::supported);
        let own = own.flat_map(|category| category.uris().iter().copied());
        let others = self.conditions().flat_map(|condition| match condition {
            Condition::EntityAttribute { name, values, .. } if name == CATEGORY => {
                values.as_slice()
            }
            _ => &[],
        });
        own.chain(others.map(String::as_str)).collect()
    }

    /// Of those on whose behalf a SAML application asks, the ones that make a difference: one for each policy at most.
    pub fn requesters(&self, named: &[&str]) -> Vec<String> {
        let found = self.conditions().filter_map(|condition| match condition {
            Condition::Requester(pattern) => {
                named.iter().find(|one| pattern.matches(one) == Ok(true))
            }
            _ => None,
        });
        found.map(|one| (*one).to_owned()).collect()
    }

    /// Later policies of a chain also see what earlier ones released.
    fn apply(&self, own: &[Attribute], asked: Recipient<'_>) -> (Attributes, Vec<Decision>) {
        let (mut released, mut decided) = (Attributes::new(), Vec::new());
        for policy in &self.policies {
            let available = Available::new(own, &released);
            let more = policy.apply(&available, asked, &mut decided);
            self.merging.merge(&mut released, more);
        }
        released.retain(|(name, _)| !is_internal(name) && !self.reserved.contains(&name.as_str()));
        (released, decided)
    }

    /// The user name at an application, which gets the attributes in `released`.
    fn user_name(
        &self,
        username: &UsernameProvider,
        asked: Recipient<'_>,
        released: &Attributes,
    ) -> Option<String> {
        let Cow::Owned(account) = asked.principal.without(AttributeOrigin::Hook) else {
            return username.name(asked.principal, released, asked.service, asked.key);
        };
        // *Security*: the login hook must not choose the name, not even through an attribute that a policy renames.
        let all = asked
            .provider
            .map(|provider| computed::complete(&account, provider, username.generator()).0);
        let recipient = Recipient {
            principal: &account,
            ..asked
        };
        let (released, _) = self.apply(
            &all.map_or_else(|| account.releasable_attributes(), Cow::Owned),
            recipient,
        );
        username.name(&account, &released, asked.service, asked.key)
    }

    /// What an application learns about a principal. It is named by its URL without `;jsessionid`, or its entity id. Attributes
    /// with the name of a protocol element are never released. `None` when there is no user name for this principal.
    pub(super) fn to(
        &self,
        principal: &User,
        username: &UsernameProvider,
        (service, key): (&str, Option<&EncryptingKey>),
        provider: Option<&Provider<'_>>,
    ) -> Option<Released> {
        let reads_provider = self.reads_provider();
        let asked = Recipient {
            principal,
            service,
            key,
            user: None,
            provider: provider.filter(|_| reads_provider),
        };
        let complete = |provider| computed::complete(principal, provider, username.generator());
        let computed = asked.provider.map(complete);
        let own = &match &computed {
            Some((all, _)) => Cow::Borrowed(all.as_slice()),
            None => principal.releasable_attributes(),
        };
        let (mut attributes, mut decided) = self.apply(own, asked);
        let user = self.user_name(username, asked, &attributes)?;
        let names_user = |policy: &ReleasePolicy| policy.principal_id_attribute.is_some();
        if self.policies.iter().any(names_user) {
            let user = Some(user.as_str());
            (attributes, decided) = self.apply(own, Recipient { user, ..asked });
        }
        let mut decisions = match asked.provider.zip(computed.as_ref()) {
            Some((provider, (_, lacks))) => {
                decisions::sum_up(&attributes, provider, decided, lacks)
            }
            None if reads_provider => vec![Decision::held_back("*", Rule::NoMetadata, "")],
            None => Vec::new(),
        };
        // Who has set no scope and serves no federation has applications that compare none.
        let scopes = provider.map(|provider| &provider.settings.scopes);
        if let Some(scopes) = scopes.filter(|scopes| reads_provider || !scopes.is_empty()) {
            decisions.extend(decisions::foreign_scopes(&attributes, scopes));
        }
        if self.authentication {
            for (name, values) in principal.login.to_attributes() {
                attributes::set(&mut attributes, name, values);
            }
        }
        Some(Released {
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
