//! Access control for services, based on the request and the user's attributes.
//!
//! Access is checked when a ticket is issued and again when it is validated. As in Apereo CAS,
//! request rules apply to the sender: the browser at issue, and the service at validation.
//! Attribute rules see the user's attributes, and also those that the release policy makes.

use std::net::IpAddr;
use std::sync::Arc;

use castor_oidc::claims::ClaimMapping;
use castor_proto::time::WallMs;
use castor_user::{UnknownCause, User};
use http::HeaderMap;

use super::RegisteredService;
use super::pattern::Pattern;
use super::release::DerivedAttribute;
use super::rules::{AttributeCondition, Truth};
use super::upstream::UpstreamPolicy;

/// The parts of an HTTP request that access rules can test.
#[derive(Debug, Clone, Copy)]
pub struct AccessRequest<'a> {
    /// The current time.
    pub now: WallMs,
    /// The client's IP address behind any proxies, if known.
    pub address: Option<IpAddr>,
    /// The request headers.
    pub headers: &'a HeaderMap,
}

/// Whether a principal may use a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessDecision {
    /// The user may use the service.
    Granted,
    /// The service is disabled, has expired or does not allow this request, regardless of the user.
    Closed,
    /// This user may not use the service.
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
        /// Whether every member must grant access. Otherwise one is enough.
        require_all: bool,
        /// The chained strategies. Never empty.
        members: Vec<AccessStrategy>,
        /// Where users are redirected when access is denied.
        unauthorized_redirect_url: Option<String>,
    },
}

/// A set of access rules, all of which must be satisfied.
#[derive(Debug, Clone)]
pub struct AccessRules {
    /// Whether the service may be used at all.
    pub enabled: bool,
    /// Whether the service accepts an existing SSO session.
    pub sso_enabled: bool,
    /// Where users are redirected when access is denied.
    pub unauthorized_redirect_url: Option<String>,
    /// Whether `required` and `rejected` match only if all of their rules do. Otherwise one rule is
    /// enough.
    pub require_all: bool,
    /// Rules that the user's attributes must match.
    pub required: Vec<AttributeRule>,
    /// Rules that the user's attributes must not match.
    pub rejected: Vec<AttributeRule>,
    /// The start of the access period, inclusive.
    pub not_before: Option<WallMs>,
    /// The end of the access period, inclusive.
    pub not_after: Option<WallMs>,
    /// Rules that the request must match.
    pub request: Vec<RequestRule>,
    /// The external IdPs that users may log in with.
    pub upstream: UpstreamPolicy,
}

/// Matches if one of the patterns is found in any value of an attribute.
#[derive(Debug, Clone)]
pub struct AttributeRule {
    /// The attribute name, compared case-insensitively.
    pub attribute: String,
    /// Alternative patterns.
    pub patterns: Vec<Pattern>,
    /// The values that the release policy adds to the attribute, if it adds any.
    pub derived: Option<Arc<DerivedAttribute>>,
}

/// Matches if a pattern is found in a part of the request.
#[derive(Debug, Clone)]
pub struct RequestRule {
    /// The part to search.
    pub part: RequestPart,
    /// The pattern to search for.
    pub pattern: Pattern,
}

/// A part of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestPart {
    /// The client's address as text.
    Address,
    /// A header. A missing header never matches.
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
    /// Returns whether the rules that do not depend on the user allow this request.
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

    /// Evaluates the rules for a user and a request. In an `OR` chain, the same member must allow
    /// both.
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

    /// Returns the attribute rules of all members.
    pub(crate) fn attribute_rules(&self) -> Vec<&AttributeRule> {
        match self {
            Self::Rules(rules) => rules.required.iter().chain(&rules.rejected).collect(),
            Self::Chain { members, .. } => members.iter().flat_map(Self::attribute_rules).collect(),
        }
    }

    /// Returns the rules in the `requiredAttributes` of all members.
    pub(crate) fn required_rules(&self) -> Vec<&AttributeRule> {
        match self {
            Self::Rules(rules) => rules.required.iter().collect(),
            Self::Chain { members, .. } => members.iter().flat_map(Self::required_rules).collect(),
        }
    }

    fn attribute_rules_mut(&mut self) -> Vec<&mut AttributeRule> {
        match self {
            Self::Rules(rules) => rules
                .required
                .iter_mut()
                .chain(&mut rules.rejected)
                .collect(),
            Self::Chain { members, .. } => members
                .iter_mut()
                .flat_map(Self::attribute_rules_mut)
                .collect(),
        }
    }

    pub(crate) fn conditions(&self) -> Vec<AttributeCondition<'_>> {
        let mut conditions = Vec::new();
        for rule in self.attribute_rules() {
            conditions.extend(rule.conditions());
            if let Some(derived) = &rule.derived {
                conditions.extend(derived.conditions(&rule.patterns));
            }
        }
        conditions
    }

    /// Finds an attribute that a rule needs and the session lacks, and returns it with the cause.
    pub fn find_unknown(&self, principal: &User) -> Option<(&str, UnknownCause)> {
        let rules = self.attribute_rules().into_iter();
        let mut undecided = rules.filter(|rule| rule.evaluate(principal) == Truth::Unknown);

        undecided.find_map(|rule| {
            let own = principal.attributes.find_unknown(&rule.attribute);
            own.map(|unknown| (rule.attribute.as_str(), unknown.cause))
                .or_else(|| rule.derived.as_ref()?.find_unknown(principal))
        })
    }

    /// Returns whether the service is enabled, ignoring time and request rules.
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

    /// Returns whether the service accepts an existing SSO session.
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

    /// Returns whether users may log in at this external IdP, or with a password if `provider` is
    /// `None`. In a chain, every member must allow it.
    pub fn allows_login_method(&self, provider: Option<&str>) -> bool {
        match self {
            Self::Rules(rules) => rules.upstream.allows(provider),
            Self::Chain { members, .. } => members.iter().all(|m| m.allows_login_method(provider)),
        }
    }

    /// Returns the names in `allowedProviders`, as written.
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

    /// Describes, for operators, the attribute rules that deny a user access.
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

    /// Returns where users are redirected when access is denied.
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

impl RegisteredService {
    /// Lets the access rules see the attributes that the release policy and the OIDC scopes make.
    pub(crate) fn derive_rule_attributes(&mut self, claims: &ClaimMapping) {
        let mut access = std::mem::take(&mut self.access);
        for rule in access.attribute_rules_mut() {
            rule.derived = DerivedAttribute::trace(self, claims, &rule.attribute).map(Arc::new);
        }
        self.access = access;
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
        let own = self
            .conditions()
            .map(|condition| condition.evaluate_with_method(principal));
        let derived = self
            .derived
            .iter()
            .map(|derived| derived.evaluate(&self.patterns, principal));
        Truth::any(own.chain(derived))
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
