//! The attributes that a release policy makes, as access rules see them.
//!
//! Apereo CAS evaluates `accessStrategy` on the user's attributes merged with the released ones.
//! Most policies only select attributes, which adds nothing to the user's own. Castor therefore
//! determines for each rule, when it loads a definition, whether a policy can add values to the
//! rule's attribute. Only such a rule has a [`DerivedAttribute`], and costs more to evaluate.

use castor_oidc::claims::ClaimMapping;
use castor_user::{UnknownCause, User, attributes};

use super::{
    AttributeRelease, AttributeSelection, MergeStrategy, ReleasePolicy, UsernameProvider,
    UsernameSource, ValueFilter,
};
use crate::RegisteredService;
use crate::oidc::{ScopeClaims, SubjectType};
use crate::pattern::Pattern;
use crate::rules::{AttributeCondition, Truth};

/// The values that the release policy adds to one attribute.
#[derive(Debug)]
pub struct DerivedAttribute {
    name: String,
    /// The attributes from which the values are made.
    sources: Vec<String>,
    method: Derivation,
}

#[derive(Debug)]
enum Derivation {
    /// The values are those of the only source. A rule tests that attribute, which also works if
    /// it is too large for a session.
    Renamed,
    /// The values result from these policies.
    Computed {
        release: AttributeRelease,
        username: Box<UsernameProvider>,
        /// Whether a policy applies only to some SPs, so that the values may not be released.
        is_conditional: bool,
    },
    /// The values differ from service to service, as pseudonyms do, or are encrypted.
    Opaque,
}

/// What the policies do to produce an attribute and its sources.
#[derive(Default)]
struct Lineage {
    sources: Vec<String>,
    /// How many times a policy produces one of these attributes.
    steps: usize,
    /// Whether a step does more than copy values.
    changes_values: bool,
    is_conditional: bool,
    uses_user_name: bool,
    uses_pseudonym: bool,
}

impl DerivedAttribute {
    /// Returns `None` if the release policy of `service` adds no values to the attribute `name`.
    pub(crate) fn trace(
        service: &RegisteredService,
        claims: &ClaimMapping,
        name: &str,
    ) -> Option<Self> {
        let mut policies = visible_policies(service, claims);
        let lineage = Lineage::trace(&policies, &service.username, name);
        if lineage.steps == 0 {
            return None;
        }

        let merging = service.release.merging;
        let is_renamed = lineage.steps == 1
            && lineage.sources.len() == 1
            && !lineage.changes_values
            && !lineage.is_conditional
            && merging != MergeStrategy::Add
            && policies.iter().all(|policy| policy.filter.is_none());

        let method = if lineage.uses_pseudonym
            || (lineage.uses_user_name && has_opaque_user_name(service))
        {
            Derivation::Opaque
        } else if is_renamed {
            Derivation::Renamed
        } else {
            for policy in &mut policies {
                policy.condition = None;
            }
            Derivation::Computed {
                release: AttributeRelease {
                    policies,
                    merging,
                    authentication: false,
                    reserved: &[],
                },
                username: Box::new(UsernameProvider {
                    encrypt: false,
                    ..service.username.clone()
                }),
                is_conditional: lineage.is_conditional,
            }
        };

        Some(Self {
            name: name.to_owned(),
            sources: lineage.sources,
            method,
        })
    }

    /// Returns whether the values are known only when they are released to a particular service.
    pub(crate) fn depends_on_recipient(&self) -> bool {
        matches!(
            self.method,
            Derivation::Opaque
                | Derivation::Computed {
                    is_conditional: true,
                    ..
                }
        )
    }

    /// Returns the attributes from which the values are made.
    pub(crate) fn sources(&self) -> &[String] {
        &self.sources
    }

    /// Returns whether the values can only be made from sources that fit into a session.
    pub(crate) fn needs_stored_sources(&self) -> bool {
        matches!(self.method, Derivation::Computed { .. }) && !self.sources.is_empty()
    }

    /// Returns the conditions on the user's attributes that stand for `patterns`, if there are any.
    pub(crate) fn conditions<'a>(
        &'a self,
        patterns: &'a [Pattern],
    ) -> impl Iterator<Item = AttributeCondition<'a>> {
        let is_renamed = matches!(self.method, Derivation::Renamed);
        let sources = self.sources.iter().filter(move |_| is_renamed);
        sources.flat_map(move |source| {
            patterns
                .iter()
                .map(move |pattern| AttributeCondition::matches(source, pattern))
        })
    }

    /// Returns whether one of `patterns` is found in a value that the policies add for this user.
    pub(crate) fn evaluate(&self, patterns: &[Pattern], user: &User) -> Truth {
        match &self.method {
            Derivation::Renamed => Truth::any(
                self.conditions(patterns)
                    .map(|condition| condition.evaluate(user)),
            ),
            Derivation::Opaque => Truth::Unknown,
            Derivation::Computed { .. } if self.find_unknown(user).is_some() => Truth::Unknown,
            Derivation::Computed {
                release,
                username,
                is_conditional,
            } => {
                let Some(released) = release.release_to(user, username, "", None, None) else {
                    return Truth::Unknown;
                };

                let values = attributes::get(&released.attributes, &self.name).unwrap_or_default();
                let found = Truth::any(values.iter().flat_map(|value| {
                    patterns.iter().map(move |pattern| {
                        pattern.matches(value).map_or(Truth::Unknown, Truth::from)
                    })
                }));
                if *is_conditional {
                    found.min(Truth::Unknown)
                } else {
                    found
                }
            }
        }
    }

    /// Finds a source that the user's session lacks, and returns it with the cause.
    pub(crate) fn find_unknown(&self, user: &User) -> Option<(&str, UnknownCause)> {
        self.sources.iter().find_map(|source| {
            let unknown = user.attributes.find_unknown(source)?;
            Some((source.as_str(), unknown.cause))
        })
    }
}

impl Lineage {
    /// Follows `name` back through the policies. Their order is ignored, which can only add sources.
    fn trace(policies: &[ReleasePolicy], username: &UsernameProvider, name: &str) -> Self {
        let mut lineage = Self::default();
        let mut traced = vec![name.to_owned()];

        let mut next = 0;
        while let Some(current) = traced.get(next).cloned() {
            for policy in policies {
                let earlier_steps = lineage.steps;
                lineage.add_selection(&policy.selection, &current);
                lineage.add_user_name(policy, username, &current);
                if policy
                    .filter
                    .as_ref()
                    .is_some_and(|filter| rewrites(filter, &current))
                {
                    lineage.add_computation([current.as_str()]);
                }
                lineage.is_conditional |=
                    lineage.steps > earlier_steps && policy.condition.is_some();
            }

            for source in &lineage.sources {
                if !contains(&traced, source) {
                    traced.push(source.clone());
                }
            }
            next += 1;
        }
        lineage
    }

    fn add_selection(&mut self, selection: &AttributeSelection, name: &str) {
        let is_name = |other: &str| other.eq_ignore_ascii_case(name);
        match selection {
            AttributeSelection::Mapped(map) => {
                let entries = map.iter().filter(|(_, targets)| contains(targets, name));
                self.add_copy(name, entries.map(|(source, _)| source.as_str()));
            }
            AttributeSelection::Linked(map) => {
                let entries = map.iter().filter(|(target, _)| is_name(target));
                self.add_copy(
                    name,
                    entries.flat_map(|(_, sources)| sources).map(String::as_str),
                );
            }
            AttributeSelection::Static(map) if map.iter().any(|(target, _)| is_name(target)) => {
                self.add_computation([]);
            }
            AttributeSelection::Extracted(rules)
                if rules.iter().any(|rule| is_name(&rule.attribute)) =>
            {
                self.add_computation([name]);
            }
            AttributeSelection::Pseudonym(target, _) if is_name(target) => {
                self.add_computation([]);
                self.uses_pseudonym = true;
            }
            _ => {}
        }
    }

    fn add_user_name(&mut self, policy: &ReleasePolicy, username: &UsernameProvider, name: &str) {
        let attribute = policy.principal_id_attribute.as_ref();
        if !attribute.is_some_and(|attribute| attribute.eq_ignore_ascii_case(name)) {
            return;
        }

        match &username.source {
            UsernameSource::Attribute(source) => self.add_computation([source.as_str()]),
            _ => self.add_computation([]),
        }
        self.uses_user_name = true;
    }

    fn add_copy<'a>(&mut self, name: &str, sources: impl Iterator<Item = &'a str> + Clone) {
        if sources
            .clone()
            .any(|source| !source.eq_ignore_ascii_case(name))
        {
            self.add_step(sources);
        }
    }

    fn add_computation<'a>(&mut self, sources: impl IntoIterator<Item = &'a str>) {
        self.changes_values = true;
        self.add_step(sources);
    }

    fn add_step<'a>(&mut self, sources: impl IntoIterator<Item = &'a str>) {
        self.steps += 1;
        for source in sources {
            if !contains(&self.sources, source) {
                self.sources.push(source.to_owned());
            }
        }
    }
}

/// Returns the policies as they affect access rules. OIDC scopes become policies that rename
/// attributes to claims. Selections that only pass on the user's values to some recipients, or
/// encrypt them, add nothing that a rule could match.
fn visible_policies(service: &RegisteredService, mapping: &ClaimMapping) -> Vec<ReleasePolicy> {
    let mut policies = service.release.policies.clone();
    for policy in &mut policies {
        policy.selection = match &policy.selection {
            AttributeSelection::Scope(scope) => rename_to_claims(scope, mapping),
            AttributeSelection::Encrypted(_)
            | AttributeSelection::Federation(_)
            | AttributeSelection::Requested { .. } => AttributeSelection::None,
            _ => continue,
        };
    }

    let has_policy = |name: &&String| {
        service.release.policies.iter().any(|policy| {
            matches!(&policy.selection, AttributeSelection::Scope(scope) if scope.scope.as_ref() == Some(*name))
        })
    };
    let client = service
        .oidc
        .iter()
        .filter(|client| client.releases_by_scope());
    for name in client
        .flat_map(|client| &client.scopes)
        .filter(|name| !has_policy(name))
    {
        let scope = ScopeClaims {
            scope: Some(name.clone()),
            claims: Vec::new(),
            attributes: Vec::new(),
        };
        policies.push(ReleasePolicy {
            selection: rename_to_claims(&scope, mapping),
            filter: None,
            principal_id_attribute: None,
            notice: None,
            condition: None,
        });
    }
    policies
}

/// Links the claims of a scope to the attributes that the definition or `oidc.claims` names for
/// them. Castor's default attributes are left out, because Apereo CAS has none.
fn rename_to_claims(scope: &ScopeClaims, mapping: &ClaimMapping) -> AttributeSelection {
    let claims = match &scope.scope {
        Some(name) if scope.claims.is_empty() => mapping.scope_claims(name),
        _ => scope.claims.iter().map(String::as_str).collect(),
    };

    let links = claims.into_iter().filter_map(|claim| {
        let own = scope.attributes.iter().find(|(name, _)| name == claim);
        let source = own
            .map(|(_, source)| source)
            .or_else(|| mapping.attributes.get(claim))?;
        Some((claim.to_owned(), vec![source.clone()]))
    });
    AttributeSelection::Linked(links.collect())
}

fn has_opaque_user_name(service: &RegisteredService) -> bool {
    let mut client = service.oidc.iter();
    service.username.encrypt
        || service.username.generator().is_some()
        || client.any(|client| matches!(client.subject, SubjectType::Pairwise { .. }))
}

/// Returns whether a filter replaces values of an attribute, rather than only dropping some.
fn rewrites(filter: &ValueFilter, name: &str) -> bool {
    match filter {
        ValueFilter::Pattern(_) => false,
        ValueFilter::Mapped { rules, .. } => rules.iter().any(|(attribute, rules)| {
            attribute.eq_ignore_ascii_case(name)
                && rules.iter().any(|rule| rule.replacement.is_some())
        }),
        ValueFilter::Chain(filters) => filters.iter().any(|filter| rewrites(filter, name)),
    }
}

fn contains(names: &[String], name: &str) -> bool {
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}
