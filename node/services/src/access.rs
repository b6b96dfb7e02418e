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
use super::rules::{AttributeCondition, Truth};
use super::upstream::UpstreamPolicy;

/// The parts of a request that rules look at.
#[derive(Debug, Clone, Copy)]
pub struct AccessRequest<'a> {
    /// The present time.
    pub now: WallMs,
    /// Address of the client behind the proxies, when it is known.
    pub address: Option<IpAddr>,
    /// Headers of the request.
    pub headers: &'a HeaderMap,
}

/// Whether a principal may use a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessDecision {
    /// Yes.
    Granted,
    /// For nobody: the definition is disabled, has expired, or does not allow this request.
    Closed,
    /// Not for this person.
    Denied,
    /// The decision depends on values that the session lacks; see [`AccessStrategy::find_unknown`].
    Unknown,
}

/// The `accessStrategy` of a definition.
#[derive(Debug, Clone)]
pub enum AccessStrategy {
    /// One set of rules.
    Rules(Box<AccessRules>),
    /// Several strategies.
    Chain {
        /// Whether all must agree, or one is enough.
        require_all: bool,
        /// At least one.
        members: Vec<AccessStrategy>,
        /// Target of the redirect for people who are refused.
        unauthorized_redirect_url: Option<String>,
    },
}

/// One set of rules; all must hold.
#[derive(Debug, Clone)]
pub struct AccessRules {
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
    pub not_before: Option<WallMs>,
    /// Not after this moment.
    pub not_after: Option<WallMs>,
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

impl Default for AccessRules {
    fn default() -> Self {
        Self {
            enabled: true,
            sso_enabled: true,
            unauthorized_redirect_url: None,
            require_all: true,
            required: Vec::new(),
            rejected: Vec::new(),
            not_before: None,
            not_after: None,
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
    pub fn allows_request(&self, request: &AccessRequest<'_>) -> bool {
        match self {
            Self::Rules(rules) => rules.allows_request(request),
            Self::Chain {
                require_all: true,
                members,
                ..
            } => members.iter().all(|m| m.allows_request(request)),
            Self::Chain { members, .. } => members.iter().any(|m| m.allows_request(request)),
        }
    }

    /// Whether this person may use the application with such a request. In a chain of which one
    /// member is enough, the same member must allow the request and admit the person.
    pub fn evaluate(&self, principal: &User, request: &AccessRequest<'_>) -> Truth {
        match self {
            Self::Rules(rules) if rules.allows_request(request) => rules.evaluate(principal),
            Self::Rules(_) => Truth::False,
            Self::Chain {
                require_all,
                members,
                ..
            } => combine(
                *require_all,
                members.iter().map(|m| m.evaluate(principal, request)),
            ),
        }
    }

    pub(crate) fn conditions(&self) -> Vec<AttributeCondition<'_>> {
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
        let mut undecided = self
            .conditions()
            .into_iter()
            .filter(|condition| condition.evaluate_with_method(principal) == Truth::Unknown);
        undecided.find_map(|condition| {
            Some((
                condition.attribute(),
                principal
                    .attributes
                    .find_unknown(condition.attribute())?
                    .cause,
            ))
        })
    }

    /// Whether it is enabled, whatever the time and the request are.
    pub fn is_enabled(&self) -> bool {
        match self {
            Self::Rules(rules) => rules.enabled,
            Self::Chain {
                require_all: true,
                members,
                ..
            } => members.iter().all(Self::is_enabled),
            Self::Chain { members, .. } => members.iter().any(Self::is_enabled),
        }
    }

    /// Whether an existing session is enough.
    pub fn sso_enabled(&self) -> bool {
        match self {
            Self::Rules(rules) => rules.sso_enabled,
            Self::Chain {
                require_all: true,
                members,
                ..
            } => members.iter().all(Self::sso_enabled),
            Self::Chain { members, .. } => members.iter().any(Self::sso_enabled),
        }
    }

    /// Whether people may come from this provider, or with `None` by their password. In a chain every member must agree.
    pub fn allows_login_method(&self, provider: Option<&str>) -> bool {
        match self {
            Self::Rules(rules) => rules.upstream.allows(provider),
            Self::Chain { members, .. } => members.iter().all(|m| m.allows_login_method(provider)),
        }
    }

    /// The names in its `allowedProviders`, as they are written.
    pub fn allowed_providers(&self) -> Vec<&str> {
        match self {
            Self::Rules(rules) => {
                let names = rules.upstream.allowed.iter().flatten();
                names
                    .map(String::as_str)
                    .filter(|name| !name.is_empty())
                    .collect()
            }
            Self::Chain { members, .. } => {
                members.iter().flat_map(Self::allowed_providers).collect()
            }
        }
    }

    /// The rules that keep a person out, for operators.
    pub fn denial_reasons(&self, principal: &User) -> Vec<String> {
        let rules = match self {
            Self::Rules(rules) => rules,
            Self::Chain { members, .. } => {
                let members = members.iter();
                return members.flat_map(|m| m.denial_reasons(principal)).collect();
            }
        };
        let patterns = |rule: &AttributeRule| {
            let sources: Vec<&str> = rule.patterns.iter().map(Pattern::as_str).collect();
            sources.join(" or ")
        };
        let required = rules
            .required
            .iter()
            .filter(|rule| !rule.evaluate(principal).is_certain());
        let required =
            required.map(|rule| format!("{} does not match {}", rule.attribute, patterns(rule)));
        let rejected = rules
            .rejected
            .iter()
            .filter(|rule| rule.evaluate(principal).is_possible());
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

impl AccessRules {
    fn allows_request(&self, request: &AccessRequest<'_>) -> bool {
        self.enabled
            && self.not_before.is_none_or(|from| request.now >= from)
            && self.not_after.is_none_or(|until| request.now <= until)
            && self.request.iter().all(|rule| rule.matches(request))
    }

    fn evaluate(&self, principal: &User) -> Truth {
        let evaluate_all = |rules: &[AttributeRule], if_empty| match rules {
            [] => if_empty,
            rules => combine(
                self.require_all,
                rules.iter().map(|rule| rule.evaluate(principal)),
            ),
        };
        evaluate_all(&self.required, Truth::True).min(!evaluate_all(&self.rejected, Truth::False))
    }
}

fn combine(require_all: bool, results: impl Iterator<Item = Truth>) -> Truth {
    if require_all {
        Truth::all(results)
    } else {
        Truth::any(results)
    }
}

impl AttributeRule {
    fn conditions(&self) -> impl Iterator<Item = AttributeCondition<'_>> {
        self.patterns
            .iter()
            .map(|pattern| AttributeCondition::matches(&self.attribute, pattern))
    }

    fn evaluate(&self, principal: &User) -> Truth {
        Truth::any(
            self.conditions()
                .map(|condition| condition.evaluate_with_method(principal)),
        )
    }
}

impl RequestRule {
    fn matches(&self, request: &AccessRequest<'_>) -> bool {
        let matches = |text: &str| self.pattern.matches(text) == Ok(true);
        match &self.part {
            RequestPart::Address => request.address.is_some_and(|a| matches(&a.to_string())),
            RequestPart::Header(name) => {
                let value = request.headers.get(name.as_str());
                value.and_then(|v| v.to_str().ok()).is_some_and(matches)
            }
        }
    }
}

#[cfg(test)]
mod tests;
