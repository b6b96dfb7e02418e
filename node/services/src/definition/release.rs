//! Parses `attributeReleasePolicy`.

use super::reader::{FieldReader, UnknownKeys};
use super::{ServiceProtocol, is_script, oidc, saml};
use crate::pattern::{MatchMode, Pattern};
use crate::release::{
    AttributeRelease, AttributeSelection, ExtractionRule, FilterRule, MergeStrategy,
    RESERVED_NAMES, ReleasePolicy, SpCondition, ValueFilter,
};

const SUPPORTED_CLASSES: &str = "supported are DenyAll, ReturnAll, ReturnAllowed, ReturnMapped, \
                         ReturnMultiMapped, ReturnLinked, ReturnStatic, ReturnEncrypted, \
                         PatternMatching and ChainingAttributeReleasePolicy";

const SUPPORTED_SAML_CLASSES: &str = "supported are the policies of CAS services, and Federation, \
    RefedsRS, InCommonRS, AnonymousAccess, PseudonymousAccess, PersonalizedAccess, \
    MetadataEntityAttributes, MetadataRequestedAttributes, MetadataRegistrationAuthority, \
    AuthnRequestRequesterId, EduPersonTargetedId and \
    PatternMatchingEntityIdAttributeReleasePolicy";

/// Reads the policy. Without one, no user attributes are released.
pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    protocol: ServiceProtocol,
) -> AttributeRelease {
    let mut release = AttributeRelease {
        reserved: reserved_names(protocol),
        policies: Vec::new(),
        merging: MergeStrategy::default(),
        authentication: !protocol.has_clients(),
    };
    let Some(mut policy) = fields.object("attributeReleasePolicy") else {
        return release;
    };
    let class = policy.short_class();
    if class == "ChainingAttributeReleasePolicy" {
        read_chain(policy, protocol, &mut release);
        return release;
    }
    if let Some((_, parsed)) = read_policy(policy, &class, protocol, &mut release.authentication) {
        release.policies.push(parsed);
    }
    release
}

fn read_chain(
    mut policy: FieldReader<'_, '_>,
    protocol: ServiceProtocol,
    release: &mut AttributeRelease,
) {
    release.merging = match policy.text("mergingPolicy") {
        None => MergeStrategy::Replace,
        Some(text) if text.eq_ignore_ascii_case("REPLACE") => MergeStrategy::Replace,
        Some(text) if text.eq_ignore_ascii_case("ADD") => MergeStrategy::Add,
        Some(text) if text.eq_ignore_ascii_case("MULTIVALUED") => MergeStrategy::Multivalued,
        Some(_) => {
            policy.error_at("mergingPolicy", "must be REPLACE, ADD or MULTIVALUED");
            MergeStrategy::Replace
        }
    };
    let mut members = Vec::new();
    let mut authentication = true;
    policy.for_each_object("policies", |mut inner| {
        let class = inner.short_class();
        members.extend(read_policy(inner, &class, protocol, &mut authentication));
    });
    if members.is_empty() {
        policy.error_at("policies", "is empty; name at least one policy");
    }
    // The sort is stable, so policies with equal `order` keep their written order.
    members.sort_by_key(|(order, _)| *order);
    release.policies = members.into_iter().map(|(_, policy)| policy).collect();
    release.authentication = authentication;
    policy.ignore(&["order"]);
    policy.finish(UnknownKeys::Reject);
}

/// Reads one policy and its `order`. Any policy in a chain can withhold the authentication
/// attributes.
fn read_policy(
    mut policy: FieldReader<'_, '_>,
    class: &str,
    protocol: ServiceProtocol,
    releases_authentication: &mut bool,
) -> Option<(i64, ReleasePolicy)> {
    let reserved = reserved_names(protocol);
    let mut condition = None;
    let Some(selection) = read_selection(&mut policy, class, protocol, &mut condition) else {
        policy.ignore_rest();
        return None;
    };
    // `DenyAll` also withholds the authentication attributes.
    let denies_all = matches!(selection, AttributeSelection::None);
    // Federations treat any attribute beyond an entity category's bundle as a violation.
    let default = !denies_all && !matches!(selection, AttributeSelection::Federation(_));
    *releases_authentication &=
        policy.flag("authorizedToReleaseAuthenticationAttributes", default) && !denies_all;
    let order = policy.number("order").unwrap_or(0);
    let filter = policy.object("attributeFilter").and_then(read_filter);
    let principal_id_attribute = policy.text("principalIdAttribute");
    let is_reserved = |name: &str| reserved.contains(&name);
    if principal_id_attribute.as_deref().is_some_and(is_reserved) {
        policy.error_at("principalIdAttribute", "is the name of a protocol element");
    }
    check_common_keys(&mut policy);
    let notice = super::consent::read(&mut policy, protocol);
    // A policy that releases nothing cannot release more because of an unknown key.
    policy.finish(if denies_all {
        UnknownKeys::Warn
    } else {
        UnknownKeys::Reject
    });
    let parsed = ReleasePolicy {
        selection,
        filter: filter.map(|(_, filter)| filter),
        principal_id_attribute: principal_id_attribute.filter(|_| !denies_all),
        notice,
        condition,
    };
    Some((order, parsed))
}

/// Reads which attributes a policy selects. Reports an error and returns `None` if its class is not
/// supported.
fn read_selection(
    policy: &mut FieldReader<'_, '_>,
    class: &str,
    protocol: ServiceProtocol,
    condition: &mut Option<SpCondition>,
) -> Option<AttributeSelection> {
    let reserved = reserved_names(protocol);
    let is_saml = protocol == ServiceProtocol::Saml;
    Some(match class {
        "DenyAllAttributeReleasePolicy" => {
            policy.ignore(&["principalIdAttribute"]);
            AttributeSelection::None
        }
        "ReturnAllAttributeReleasePolicy" => {
            AttributeSelection::AllExcept(read_names(policy, "excludedAttributes"))
        }
        "ReturnAllowedAttributeReleasePolicy" => {
            AttributeSelection::Allowed(read_allowed(policy, reserved))
        }
        "ReturnEncryptedAttributeReleasePolicy" => {
            AttributeSelection::Encrypted(read_allowed(policy, reserved))
        }
        "ReturnMappedAttributeReleasePolicy" | "ReturnMultiMappedAttributeReleasePolicy" => {
            AttributeSelection::Mapped(read_mapping(policy, reserved))
        }
        "ReturnLinkedAttributeReleasePolicy" => {
            AttributeSelection::Linked(read_mapping(policy, reserved))
        }
        "ReturnStaticAttributeReleasePolicy" => {
            AttributeSelection::Static(read_static_values(policy, reserved))
        }
        "PatternMatchingAttributeReleasePolicy" => {
            AttributeSelection::Extracted(read_extractions(policy))
        }
        "EduPersonTargetedIdAttributeReleasePolicy" if is_saml => saml::read_targeted_id(policy),
        "PatternMatchingEntityIdAttributeReleasePolicy" if is_saml => {
            *condition = saml::read_entity_ids(policy).map(SpCondition::EntityIds);
            AttributeSelection::Allowed(read_allowed(policy, reserved))
        }
        other => {
            let federation = is_saml.then(|| saml::read_federation_policy(policy, other));
            if let Some((selection, restriction)) = federation.flatten() {
                *condition = restriction;
                return Some(selection);
            }
            let scope =
                (protocol == ServiceProtocol::Oidc).then(|| oidc::read_scope_policy(policy, other));
            if let Some(scope) = scope.flatten() {
                return Some(AttributeSelection::Scope(scope));
            }
            let supported = if is_saml {
                SUPPORTED_SAML_CLASSES
            } else {
                SUPPORTED_CLASSES
            };
            policy.unsupported_class(other, supported);
            return None;
        }
    })
}

/// Attribute names that the protocol itself uses.
type ReservedNames = &'static [&'static str];

fn reserved_names(protocol: ServiceProtocol) -> ReservedNames {
    if protocol == ServiceProtocol::Saml || protocol.has_clients() {
        &[]
    } else {
        &RESERVED_NAMES
    }
}

pub(super) fn read_names(policy: &mut FieldReader<'_, '_>, key: &str) -> Vec<String> {
    let names = policy.text_list(key).unwrap_or_default();
    if names.iter().any(|name| is_script(name)) {
        policy.error_at(
            key,
            "holds a script, and scripts are not run; name attributes",
        );
    }
    names
}

fn read_allowed(policy: &mut FieldReader<'_, '_>, reserved: ReservedNames) -> Vec<String> {
    let names = read_names(policy, "allowedAttributes");
    warn_of_reserved(policy, reserved, names.iter());
    names
}

fn warn_of_reserved<'a>(
    policy: &mut FieldReader<'_, '_>,
    reserved: ReservedNames,
    mut names: impl Iterator<Item = &'a String>,
) {
    if let Some(name) = names.find(|name| reserved.contains(&name.as_str())) {
        let message = format!("`{name}` is the name of a protocol element and is never released");
        policy.warn_at("allowedAttributes", &message);
    }
}

fn read_mapping(
    policy: &mut FieldReader<'_, '_>,
    reserved: ReservedNames,
) -> Vec<(String, Vec<String>)> {
    let map = policy.text_map("allowedAttributes").unwrap_or_default();
    for (name, list) in &map {
        if let Some(script) = list.iter().find(|text| is_script(text)) {
            let script: String = script.trim().chars().take(12).collect();
            let message = format!(
                "attribute {name}: `{script}...` is a script, and scripts are not run; \
                 let an attribute source compute the value"
            );
            policy.error_at("allowedAttributes", &message);
        }
    }
    let names = map
        .iter()
        .flat_map(|(name, list)| list.iter().chain([name]));
    warn_of_reserved(policy, reserved, names);
    map
}

fn read_static_values(
    policy: &mut FieldReader<'_, '_>,
    reserved: ReservedNames,
) -> Vec<(String, Vec<String>)> {
    let map = read_mapping(policy, reserved);
    let is_expression = |text: &String| text.contains("${") || text.contains("#{");
    for (name, values) in &map {
        if values.iter().any(is_expression) {
            let message =
                format!("attribute {name}: expressions are not evaluated; write the value");
            policy.error_at("allowedAttributes", &message);
        }
    }
    map
}

fn read_extractions(policy: &mut FieldReader<'_, '_>) -> Vec<ExtractionRule> {
    let mut rules = Vec::new();
    policy.for_each_entry("allowedAttributes", |attribute, mut rule| {
        rule.ignore(&["@class"]);
        let source = rule.required_text("pattern", crate::pattern::MAX_PATTERN_BYTES);
        let transform = rule.required_text("transform", 1024).unwrap_or_default();
        if is_script(&transform) {
            rule.error_at(
                "transform",
                "is a script, and scripts are not run; use ${1}",
            );
        }
        match source.map(|source| Pattern::compile(&source, MatchMode::Partial, true)) {
            Some(Ok(pattern)) => {
                let missing_group = format!("${{{}}}", pattern.group_count() + 1);
                if transform.contains(&missing_group) {
                    rule.error_at(
                        "transform",
                        &format!("{missing_group}: the pattern has no such group"),
                    );
                }
                rules.push(ExtractionRule {
                    attribute: attribute.to_owned(),
                    pattern,
                    transform,
                });
            }
            Some(Err(e)) => rule.error_at("pattern", &e.to_string()),
            None => {}
        }
        rule.finish(UnknownKeys::Reject);
    });
    rules
}

/// Checks the unsupported keys that any release policy can have.
fn check_common_keys(policy: &mut FieldReader<'_, '_>) {
    for (key, feature) in [
        (
            "authorizedToReleaseCredentialPassword",
            "releasing passwords",
        ),
        (
            "authorizedToReleaseProxyGrantingTicket",
            "releasing the proxy-granting ticket as an attribute",
        ),
        (
            "authorizedToReleaseProxyGrantingTicketId",
            "releasing the proxy-granting ticket as an attribute",
        ),
    ] {
        if policy.flag(key, false) {
            policy.error_at(key, &format!("{feature} is not supported; set it to false"));
        }
    }
    let canonicalization = policy.text("canonicalizationMode");
    if canonicalization.is_some_and(|mode| !mode.eq_ignore_ascii_case("NONE")) {
        policy.error_at("canonicalizationMode", "only NONE is supported here");
    }
    if let Some(mut repository) = policy.object("principalAttributesRepository") {
        let class = repository.short_class();
        if class != "DefaultPrincipalAttributesRepository" {
            repository.unsupported_class(
                &class,
                "attributes are resolved at login; remove it or use \
                 DefaultPrincipalAttributesRepository",
            );
        } else if repository.is_set("attributeRepositoryIds") {
            let message = "has no effect: the policy releases all attributes that it names, from whatever source";
            repository.warn_at("attributeRepositoryIds", message);
        }
        repository.ignore(&[
            "attributeRepositoryIds",
            "expiration",
            "ignoreResolvedAttributes",
            "mergingStrategy",
            "timeUnit",
        ]);
        repository.finish(UnknownKeys::Warn);
    }
    // Castor has no default attributes, so there is nothing to exclude.
    policy.ignore(&["excludeDefaultAttributes"]);
}

/// Reads an `attributeFilter` and its `order`.
fn read_filter(mut fields: FieldReader<'_, '_>) -> Option<(i64, ValueFilter)> {
    let class = fields.short_class();
    let order = fields.number("order").unwrap_or(0);
    let filter = match class.as_str() {
        "RegisteredServiceRegexAttributeFilter" => {
            let source = fields.required_text("pattern", crate::pattern::MAX_PATTERN_BYTES);
            match Pattern::compile(&source?, MatchMode::Full, true) {
                Ok(pattern) => Some(ValueFilter::Pattern(pattern)),
                Err(e) => {
                    fields.error_at("pattern", &e.to_string());
                    None
                }
            }
        }
        "RegisteredServiceMappedRegexAttributeFilter" => {
            Some(read_mapped_filter(&mut fields, MappedFilterKind::Plain))
        }
        "RegisteredServiceReverseMappedRegexAttributeFilter" => {
            Some(read_mapped_filter(&mut fields, MappedFilterKind::Reverse))
        }
        "RegisteredServiceMutantRegexAttributeFilter" => {
            Some(read_mapped_filter(&mut fields, MappedFilterKind::Mutant))
        }
        "RegisteredServiceChainingAttributeFilter" => {
            let mut members = Vec::new();
            fields.for_each_object("filters", |member| members.extend(read_filter(member)));
            members.sort_by_key(|(order, _)| *order);
            let members = members.into_iter().map(|(_, filter)| filter);
            Some(ValueFilter::Chain(members.collect()))
        }
        other => {
            fields.unsupported_class(
                other,
                "supported are RegisteredService...AttributeFilter of the kinds Regex, \
                 MappedRegex, ReverseMappedRegex, MutantRegex and Chaining",
            );
            fields.ignore_rest();
            return None;
        }
    };
    fields.finish(UnknownKeys::Reject);
    Some((order, filter?))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MappedFilterKind {
    Plain,
    Reverse,
    Mutant,
}

fn read_mapped_filter(fields: &mut FieldReader<'_, '_>, kind: MappedFilterKind) -> ValueFilter {
    let ignore_case = fields.flag("caseInsensitive", true);
    let match_mode = if fields.flag("completeMatch", false) {
        MatchMode::Full
    } else {
        MatchMode::Partial
    };
    let mut rules = Vec::new();
    for (name, sources) in fields.text_map("patterns").unwrap_or_default() {
        if kind != MappedFilterKind::Mutant && sources.len() != 1 {
            fields.error_at("patterns", &format!("attribute {name}: needs one pattern"));
        }
        let mut attribute_rules = Vec::new();
        for source in &sources {
            let (source, replacement) = match source.split_once("->") {
                Some((source, to)) if kind == MappedFilterKind::Mutant => {
                    (source.trim(), to.trim())
                }
                _ => (source.trim(), ""),
            };
            match Pattern::compile(source, match_mode, ignore_case) {
                Ok(pattern) => attribute_rules.push(FilterRule {
                    pattern,
                    replacement: (!replacement.is_empty()).then(|| replacement.to_owned()),
                }),
                Err(e) => fields.error_at("patterns", &format!("attribute {name}: {e}")),
            }
        }
        rules.push((name, attribute_rules));
    }
    ValueFilter::Mapped {
        rules,
        reverse: kind == MappedFilterKind::Reverse,
        exclude_unmapped: fields.flag("excludeUnmappedAttributes", false),
    }
}
