//! Decides what an application learns about a person.
//!
//! This happens at validation, with the definition that is then in force: each policy selects
//! attributes, names them and filters their values; several policies are merged; the user name
//! comes last, because it may be taken from the released attributes.

mod filter;
mod username;

use castor_proto::ticket::Principal;

pub use filter::{Filter, FilterRule};
pub use username::{Encoding, PersistentId, UsernameCase, UsernameProvider, UsernameSource};

use super::attributes::{self, Attributes};
use super::factors::{self, DAY_PASS};
use super::key::EncryptingKey;
use super::oidc::ScopeClaims;
use super::pattern::Pattern;
use super::saml::EntityFilter;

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
    pub providers: Option<EntityFilter>,
}

/// For whom, and for which application, attributes are released.
#[derive(Clone, Copy)]
struct Recipient<'a> {
    principal: &'a Principal,
    /// Its URL or entity id.
    service: &'a str,
    key: Option<&'a EncryptingKey>,
    /// The user name there, once it is known.
    user: Option<&'a str>,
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
    fn of(&self, available: &Attributes, asked: Recipient<'_>) -> Attributes {
        let mut chosen = Attributes::new();
        let values = |name: &str| attributes::get(available, name).map(<[String]>::to_vec);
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
        }
        chosen
    }
}

/// Without a key, or when a value is too long for it, nothing is released.
fn encrypted(name: &str, values: Vec<String>, key: Option<&EncryptingKey>) -> Vec<String> {
    let encrypt = |value: &String| {
        let encrypted = key.and_then(|key| key.encrypt(value));
        if encrypted.is_none() {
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
    fn apply(&self, available: &Attributes, asked: Recipient<'_>) -> Attributes {
        let providers = self.providers.as_ref();
        if providers.is_some_and(|providers| !providers.takes(asked.service)) {
            return Attributes::new();
        }
        let mut chosen = self.choice.of(available, asked);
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

    /// Later policies of a chain also see what earlier ones released.
    fn apply(&self, asked: Recipient<'_>) -> Attributes {
        let mut released = Attributes::new();
        for policy in &self.policies {
            let mut available = asked.principal.attributes.clone();
            for (name, values) in &released {
                attributes::set(&mut available, name.clone(), values.clone());
            }
            let more = policy.apply(&available, asked);
            self.merging.merge(&mut released, more);
        }
        released.retain(|(name, _)| name != DAY_PASS && !self.reserved.contains(&name.as_str()));
        released
    }

    /// What an application learns about a principal. It is named by its URL without `;jsessionid`, or its entity id. Attributes
    /// with the name of a protocol element are never released. `None` when there is no user name for this principal.
    pub(super) fn to(
        &self,
        principal: &Principal,
        username: &UsernameProvider,
        (service, key): (&str, Option<&EncryptingKey>),
    ) -> Option<Released> {
        let asked = Recipient {
            principal,
            service,
            key,
            user: None,
        };
        let mut attributes = self.apply(asked);
        let user = username.name(principal, &attributes, service, key)?;
        let names_user = |policy: &ReleasePolicy| policy.principal_id_attribute.is_some();
        if self.policies.iter().any(names_user) {
            attributes = self.apply(Recipient {
                user: Some(&user),
                ..asked
            });
        }
        if self.authentication {
            let marks = factors::marks(&principal.attributes);
            for (name, values) in marks {
                attributes::set(&mut attributes, name.clone(), values.clone());
            }
        }
        Some(Released {
            user,
            attributes,
            authentication: self.authentication,
        })
    }
}

#[cfg(test)]
mod tests;
