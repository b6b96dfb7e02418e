//! Decides who may use an application, by rules about the definition, the request and the person.
//!
//! Checked when a ticket is issued and again when it is validated. Rules about the request look at
//! its sender: the browser when a ticket is issued, the application when it is validated, as in
//! Apereo CAS.

use std::net::IpAddr;

use castor_proto::ids::WallMs;
use castor_user::{UnknownCause, User};
use http::HeaderMap;

use super::pattern::Pattern;
use super::rules::{Condition, Truth};
use super::upstream::UpstreamPolicy;

/// The parts of a request that rules look at.
#[derive(Debug, Clone, Copy)]
pub struct Asking<'a> {
    /// The present time.
    pub now: WallMs,
    /// Address of the client behind the proxies, when it is known.
    pub address: Option<IpAddr>,
    /// Headers of the request.
    pub headers: &'a HeaderMap,
}

/// Whether a principal may use a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Yes.
    Granted,
    /// For nobody: the definition is disabled, has expired, or does not allow this request.
    Closed,
    /// Not for this person.
    Refused,
    /// The decision depends on values that the session lacks; see [`AccessStrategy::find_unknown`].
    Unknown,
}

/// The `accessStrategy` of a definition.
#[derive(Debug, Clone)]
pub enum AccessStrategy {
    /// One set of rules.
    Rules(Box<Rules>),
    /// Several strategies.
    Chain {
        /// Whether all must agree, or one is enough.
        all: bool,
        /// At least one.
        members: Vec<AccessStrategy>,
        /// Target of the redirect for people who are refused.
        unauthorized_redirect_url: Option<String>,
    },
}

/// One set of rules; all must hold.
#[derive(Debug, Clone)]
pub struct Rules {
    /// Whether the application may be used at all.
    pub enabled: bool,
    /// Whether an existing session is enough.
    pub sso_enabled: bool,
    /// Target of the redirect for people who are refused.
    pub unauthorized_redirect_url: Option<String>,
    /// Whether all attributes of a list must match, or one is enough; for both lists.
    pub require_all: bool,
    /// What the person's attributes must match.
    pub required: Vec<AttributeRule>,
    /// What the person's attributes must not match.
    pub rejected: Vec<AttributeRule>,
    /// Not before this moment.
    pub from: Option<WallMs>,
    /// Not after this moment.
    pub until: Option<WallMs>,
    /// What the request must match.
    pub request: Vec<RequestRule>,
    /// Where people may have signed in.
    pub upstream: UpstreamPolicy,
}

/// Holds when a value of the attribute contains a match of one of the patterns.
#[derive(Debug, Clone)]
pub struct AttributeRule {
    /// Name of the attribute, in upper or lower case.
    pub attribute: String,
    /// Any of these.
    pub patterns: Vec<Pattern>,
}

/// Holds when a part of the request contains a match.
#[derive(Debug, Clone)]
pub struct RequestRule {
    /// Which part.
    pub part: RequestPart,
    /// The pattern.
    pub pattern: Pattern,
}

/// A part of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestPart {
    /// The client's address as text.
    Address,
    /// A header; one that is missing does not match.
    Header(String),
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            enabled: true,
            sso_enabled: true,
            unauthorized_redirect_url: None,
            require_all: true,
            required: Vec::new(),
            rejected: Vec::new(),
            from: None,
            until: None,
            request: Vec::new(),
            upstream: UpstreamPolicy::default(),
        }
    }
}

impl Default for AccessStrategy {
    fn default() -> Self {
        Self::Rules(Box::default())
    }
}

impl AccessStrategy {
    /// Whether the application may be used at all with such a request.
    pub fn is_open(&self, asking: &Asking<'_>) -> bool {
        match self {
            Self::Rules(rules) => rules.is_open(asking),
            Self::Chain {
                all: true, members, ..
            } => members.iter().all(|m| m.is_open(asking)),
            Self::Chain { members, .. } => members.iter().any(|m| m.is_open(asking)),
        }
    }

    /// Whether this person may use the application with such a request. In a chain of which one
    /// member is enough, the same member must allow the request and admit the person.
    pub fn admits(&self, principal: &User, asking: &Asking<'_>) -> Truth {
        match self {
            Self::Rules(rules) if rules.is_open(asking) => rules.admits(principal),
            Self::Rules(_) => Truth::False,
            Self::Chain { all, members, .. } => {
                combine(*all, members.iter().map(|m| m.admits(principal, asking)))
            }
        }
    }

    pub(crate) fn conditions(&self) -> Vec<Condition<'_>> {
        match self {
            Self::Rules(rules) => rules
                .required
                .iter()
                .chain(&rules.rejected)
                .flat_map(AttributeRule::conditions)
                .collect(),
            Self::Chain { members, .. } => members.iter().flat_map(Self::conditions).collect(),
        }
    }

    /// An attribute that a rule needs and the session lacks, and the cause.
    pub fn find_unknown(&self, principal: &User) -> Option<(&str, UnknownCause)> {
        let mut open = self
            .conditions()
            .into_iter()
            .filter(|one| one.evaluate_with_method(principal) == Truth::Unknown);
        open.find_map(|one| {
            Some((
                one.attribute(),
                principal.attributes.find_unknown(one.attribute())?.cause,
            ))
        })
    }

    /// Whether it is enabled, whatever the time and the request are.
    pub fn is_enabled(&self) -> bool {
        match self {
            Self::Rules(rules) => rules.enabled,
            Self::Chain {
                all: true, members, ..
            } => members.iter().all(Self::is_enabled),
            Self::Chain { members, .. } => members.iter().any(Self::is_enabled),
        }
    }

    /// Whether an existing session is enough.
    pub fn sso_enabled(&self) -> bool {
        match self {
            Self::Rules(rules) => rules.sso_enabled,
            Self::Chain {
                all: true, members, ..
            } => members.iter().all(Self::sso_enabled),
            Self::Chain { members, .. } => members.iter().any(Self::sso_enabled),
        }
    }

    /// Whether people may come from this provider, or with `None` by their password. In a chain every member must agree.
    pub fn takes_way(&self, provider: Option<&str>) -> bool {
        match self {
            Self::Rules(rules) => rules.upstream.allows(provider),
            Self::Chain { members, .. } => members.iter().all(|m| m.takes_way(provider)),
        }
    }

    /// The names in its `allowedProviders`, as they are written.
    pub fn named_providers(&self) -> Vec<&str> {
        match self {
            Self::Rules(rules) => {
                let names = rules.upstream.allowed.iter().flatten();
                names
                    .map(String::as_str)
                    .filter(|name| !name.is_empty())
                    .collect()
            }
            Self::Chain { members, .. } => members.iter().flat_map(Self::named_providers).collect(),
        }
    }

    /// The rules that keep a person out, for operators.
    pub fn objections(&self, principal: &User) -> Vec<String> {
        let rules = match self {
            Self::Rules(rules) => rules,
            Self::Chain { members, .. } => {
                let members = members.iter();
                return members.flat_map(|m| m.objections(principal)).collect();
            }
        };
        let patterns = |rule: &AttributeRule| {
            let sources: Vec<&str> = rule.patterns.iter().map(Pattern::as_str).collect();
            sources.join(" or ")
        };
        let required = rules
            .required
            .iter()
            .filter(|rule| !rule.holds(principal).is_certain());
        let required =
            required.map(|rule| format!("{} does not match {}", rule.attribute, patterns(rule)));
        let rejected = rules
            .rejected
            .iter()
            .filter(|rule| rule.holds(principal).is_possible());
        let rejected = rejected.map(|rule| {
            format!(
                "{} matches {}, which is rejected",
                rule.attribute,
                patterns(rule)
            )
        });
        required.chain(rejected).collect()
    }

    /// Target of the redirect for people who are refused.
    pub fn unauthorized_redirect_url(&self) -> Option<&str> {
        match self {
            Self::Rules(rules) => rules.unauthorized_redirect_url.as_deref(),
            Self::Chain {
                unauthorized_redirect_url,
                ..
            } => unauthorized_redirect_url.as_deref(),
        }
    }
}

impl Rules {
    fn is_open(&self, asking: &Asking<'_>) -> bool {
        self.enabled
            && self.from.is_none_or(|from| asking.now >= from)
            && self.until.is_none_or(|until| asking.now <= until)
            && self.request.iter().all(|rule| rule.holds(asking))
    }

    fn admits(&self, principal: &User) -> Truth {
        let hold = |rules: &[AttributeRule], without_rules| match rules {
            [] => without_rules,
            rules => combine(
                self.require_all,
                rules.iter().map(|rule| rule.holds(principal)),
            ),
        };
        hold(&self.required, Truth::True).min(!hold(&self.rejected, Truth::False))
    }
}

fn combine(needs_all: bool, results: impl Iterator<Item = Truth>) -> Truth {
    if needs_all {
        Truth::all(results)
    } else {
        Truth::any(results)
    }
}

impl AttributeRule {
    fn conditions(&self) -> impl Iterator<Item = Condition<'_>> {
        self.patterns
            .iter()
            .map(|pattern| Condition::matches(&self.attribute, pattern))
    }

    fn holds(&self, principal: &User) -> Truth {
        Truth::any(
            self.conditions()
                .map(|one| one.evaluate_with_method(principal)),
        )
    }
}

impl RequestRule {
    fn holds(&self, asking: &Asking<'_>) -> bool {
        let matches = |text: &str| self.pattern.matches(text) == Ok(true);
        match &self.part {
            RequestPart::Address => asking.address.is_some_and(|a| matches(&a.to_string())),
            RequestPart::Header(name) => {
                let value = asking.headers.get(name.as_str());
                value.and_then(|v| v.to_str().ok()).is_some_and(matches)
            }
        }
    }
}

#[cfg(test)]
mod tests;
