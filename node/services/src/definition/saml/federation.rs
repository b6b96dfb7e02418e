//! Parses the release policies that depend on an SP's metadata or request: Castor's federation
//! policy and those of Apereo CAS.

use std::sync::Arc;

use super::super::RegisteredService;
use super::super::reader::FieldReader;
use super::super::release::read_names;
use crate::attribute_names::{attribute_urn, is_same_attribute, to_friendly_name};
use crate::pattern::{MAX_PATTERN_BYTES, MatchMode, Pattern};
use crate::release::{
    AttributeSelection, ENTITY_CATEGORY, EntityCategory, FederationPolicy, SpCondition,
    UsernameSource,
};

/// The class of Castor's own policy.
pub const FEDERATION_POLICY: &str = "FederationAttributeReleasePolicy";

const TRANSIENT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:transient";
const INCOMMON_RS_CATEGORY: &str = "http://id.incommon.org/category/research-and-scholarship";

/// The attribute bundles of Apereo's policies. Apereo's bundles for the access categories lack the
/// identifiers that these categories require.
const RESEARCH_BUNDLE: &[&str] = &[
    "eduPersonPrincipalName",
    "eduPersonTargetedID",
    "mail",
    "displayName",
    "givenName",
    "sn",
    "eduPersonScopedAffiliation",
];
const ANONYMOUS_BUNDLE: &[&str] = &["eduPersonScopedAffiliation", "schacHomeOrganization"];
const PSEUDONYMOUS_BUNDLE: &[&str] = &[
    "eduPersonScopedAffiliation",
    "schacHomeOrganization",
    "eduPersonAssurance",
];
const PERSONALIZED_BUNDLE: &[&str] = &[
    "displayName",
    "givenName",
    "sn",
    "mail",
    "eduPersonScopedAffiliation",
    "schacHomeOrganization",
    "eduPersonAssurance",
];
/// Alternative attribute names in Apereo's Research and Scholarship policies.
const ALIASES: [(&str, &str); 2] = [("mail", "email"), ("sn", "surname")];

/// Reads which attributes a policy selects, and for which SPs. Returns `None` for other classes.
pub(in super::super) fn read_policy(
    policy: &mut FieldReader<'_, '_>,
    class: &str,
) -> Option<(AttributeSelection, Option<SpCondition>)> {
    let uri = |category: EntityCategory| category.uris().first().copied().unwrap_or_default();
    let allowed = |policy: &mut FieldReader<'_, '_>| {
        AttributeSelection::Allowed(read_names(policy, "allowedAttributes"))
    };
    Some(match class.strip_suffix("AttributeReleasePolicy")? {
        "Federation" => (
            AttributeSelection::Federation(read_castor_policy(policy)),
            None,
        ),
        "RefedsRS" => read_category_policy(
            policy,
            uri(EntityCategory::ResearchAndScholarship),
            RESEARCH_BUNDLE,
        ),
        "InCommonRS" => read_category_policy(policy, INCOMMON_RS_CATEGORY, RESEARCH_BUNDLE),
        "AnonymousAccess" => {
            read_category_policy(policy, uri(EntityCategory::Anonymous), ANONYMOUS_BUNDLE)
        }
        "PseudonymousAccess" => read_category_policy(
            policy,
            uri(EntityCategory::Pseudonymous),
            PSEUDONYMOUS_BUNDLE,
        ),
        "PersonalizedAccess" => read_category_policy(
            policy,
            uri(EntityCategory::Personalized),
            PERSONALIZED_BUNDLE,
        ),
        "MetadataEntityAttributes" => (allowed(policy), Some(read_entity_attribute(policy))),
        "MetadataRegistrationAuthority" => {
            let pattern = read_partial_pattern(policy, "registrationAuthority");
            (allowed(policy), pattern.map(SpCondition::Registrar))
        }
        "AuthnRequestRequesterId" => {
            let pattern = read_partial_pattern(policy, "requesterIdPattern");
            (allowed(policy), pattern.map(SpCondition::Requester))
        }
        "MetadataRequestedAttributes" => {
            let by_friendly_name = policy.flag("useFriendlyName", false);
            let allowed = read_names(policy, "allowedAttributes");
            if by_friendly_name && allowed.is_empty() {
                let message = "is missing, so a service receives every attribute that it requests: \
                            list the allowed ones";
                policy.warn_at("allowedAttributes", message);
            }
            let selection = AttributeSelection::Requested {
                by_friendly_name,
                allowed,
            };
            (selection, None)
        }
        _ => return None,
    })
}

fn read_castor_policy(policy: &mut FieldReader<'_, '_>) -> FederationPolicy {
    let mut categories = EntityCategory::ALL.to_vec();
    if let Some(labels) = policy.text_list("categories") {
        let parsed = labels
            .iter()
            .map(|label| (label, EntityCategory::parse(label.trim())));
        let parsed: Vec<_> = parsed.collect();
        for (label, _) in parsed.iter().filter(|(_, matched)| matched.is_empty()) {
            let supported = EntityCategory::ALL.map(EntityCategory::name).join(", ");
            let message = format!(
                "`{label}` is none of access, {supported}. For another category, add a \
                 MetadataEntityAttributesAttributeReleasePolicy in a chain"
            );
            policy.error_at("categories", &message);
        }
        categories.retain(|candidate| {
            parsed
                .iter()
                .any(|(_, matched)| matched.contains(candidate))
        });
    }
    let federation = FederationPolicy {
        categories,
        requested_from: policy.text_list("requestedFrom").unwrap_or_default(),
        requestable: read_names(policy, "requestable"),
        always: read_names(policy, "always"),
        withheld: read_names(policy, "withheld"),
        registrars: policy.text_list("registrars").unwrap_or_default(),
        identifier_for_all: policy.flag("identifierForAll", false),
        targeted_id: policy.flag("targetedId", false),
    };
    // A misspelled name would withhold nothing.
    for name in &federation.withheld {
        let mut listed = federation.always.iter().chain(&federation.requestable);
        if attribute_urn(to_friendly_name(name)).is_none()
            && !listed.any(|candidate| is_same_attribute(candidate, name))
        {
            let message = format!(
                "this policy knows no attribute `{name}`: use the name of the federation, such as mail or sn"
            );
            policy.warn_at("withheld", &message);
        }
    }
    federation
}

fn read_category_policy(
    policy: &mut FieldReader<'_, '_>,
    category: &str,
    bundle: &[&str],
) -> (AttributeSelection, Option<SpCondition>) {
    // Apereo CAS exports these keys, but ignores them.
    policy.ignore(&[
        "allowedAttributes",
        "entityAttribute",
        "entityAttributeFormat",
        "entityAttributeValues",
    ]);
    let by_urn = policy.flag("useUniformResourceName", false);
    let mut map = Vec::new();
    for name in bundle {
        let aliases = ALIASES
            .iter()
            .filter(|(canonical, _)| canonical == name && bundle == RESEARCH_BUNDLE);
        let sources = [*name].into_iter().chain(aliases.map(|(_, alias)| *alias));
        let sources: Vec<String> = sources.map(str::to_owned).collect();
        match attribute_urn(name).filter(|_| by_urn) {
            Some(urn) => map.push((urn.to_owned(), sources)),
            None => map.extend(
                sources
                    .into_iter()
                    .map(|source| (source.clone(), vec![source])),
            ),
        }
    }
    let sources = policy.text_list("entityIds").unwrap_or_default();
    let patterns = sources.iter();
    let patterns =
        patterns.filter_map(|source| compile(policy, "entityIds", source, MatchMode::Full));
    let condition = SpCondition::EntityAttribute {
        name: ENTITY_CATEGORY.to_owned(),
        values: vec![category.to_owned()],
        entity_ids: patterns.collect(),
    };
    (AttributeSelection::Linked(map), Some(condition))
}

fn read_entity_attribute(policy: &mut FieldReader<'_, '_>) -> SpCondition {
    const VALUES: &str = "entityAttributeValues";
    // The name is a URI, so its format is irrelevant.
    policy.ignore(&["entityAttributeFormat"]);
    let values = policy.text_list(VALUES).unwrap_or_default();
    if values.is_empty() {
        policy.error_at(VALUES, "is required: name at least one value");
    }
    SpCondition::EntityAttribute {
        name: policy
            .required_text("entityAttribute", 1024)
            .unwrap_or_default(),
        values,
        entity_ids: Vec::new(),
    }
}

/// Reads a required pattern that may match any substring.
fn read_partial_pattern(policy: &mut FieldReader<'_, '_>, key: &str) -> Option<Pattern> {
    let source = policy.required_text(key, MAX_PATTERN_BYTES)?;
    compile(policy, key, &source, MatchMode::Partial)
}

fn compile(
    policy: &mut FieldReader<'_, '_>,
    key: &str,
    source: &str,
    match_mode: MatchMode,
) -> Option<Pattern> {
    let pattern = Pattern::compile(source, match_mode, true);
    pattern
        .map_err(|error| policy.error_at(key, &error.to_string()))
        .ok()
}

/// Warns of policies that can never release anything, and keeps user names from being sent to a
/// federation's SPs.
pub(in super::super) fn check_release(
    fields: &mut FieldReader<'_, '_>,
    service: &mut RegisteredService,
) {
    let Some(settings) = service.saml.as_mut() else {
        return;
    };
    if service.release.needs_signed_metadata() && settings.metadata.signature.is_none() {
        let message = "releases nothing by category or registrar, because anyone can claim those in \
                    unsigned metadata: set metadataSignatureLocation to the federation's \
                    certificate";
        fields.warn_at("attributeReleasePolicy", message);
    }
    let has_federation_policy = service.release.federations().next().is_some();
    let name_id = &mut Arc::make_mut(settings).name_id;
    let message = match service.username.source {
        UsernameSource::Anonymous(_) => {
            name_id.is_opaque |= has_federation_policy;
            return;
        }
        UsernameSource::Principal if has_federation_policy && name_id.format.is_none() => {
            name_id.format = Some(TRANSIENT.to_owned());
            "has no salt: services receive only transient NameIDs, and no identifier that needs a \
             salt. `castor saml federation add` generates one"
        }
        UsernameSource::Principal | UsernameSource::Attribute(_)
            if service.release.depends_on_sp()
                && [".+", ".*"]
                    .iter()
                    .any(|wildcard| service.service_id.contains(wildcard))
                && name_id.format.as_deref() != Some(TRANSIENT) =>
        {
            "makes no pseudonyms, so every service can get the user name as its NameID, also one without a category: use \
             AnonymousRegisteredServiceUsernameAttributeProvider, or a transient requiredNameIdFormat"
        }
        _ => return,
    };
    fields.warn_at("usernameAttributeProvider", message);
}
