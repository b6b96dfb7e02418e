//! Reads the release policies that look at the metadata or the request of a service provider: Castor's own, and Apereo's.

use std::sync::Arc;

use super::super::RegisteredService;
use super::super::reader::Fields;
use super::super::release::names;
use crate::official::{is_same, official, plain};
use crate::pattern::{Extent, PATTERN_MAX, Pattern};
use crate::release::{CATEGORY, Category, Choice, Condition, Federation, UsernameSource};

/// The class of Castor's own policy.
pub const FEDERATION_POLICY: &str = "FederationAttributeReleasePolicy";

const TRANSIENT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:transient";
const INCOMMON: &str = "http://id.incommon.org/category/research-and-scholarship";

/// The sets of Apereo's policies. Those for access lack the identifiers that their categories demand.
const RESEARCH: &[&str] = &[
    "eduPersonPrincipalName",
    "eduPersonTargetedID",
    "mail",
    "displayName",
    "givenName",
    "sn",
    "eduPersonScopedAffiliation",
];
const ANONYMOUS: &[&str] = &["eduPersonScopedAffiliation", "schacHomeOrganization"];
const PSEUDONYMOUS: &[&str] = &[
    "eduPersonScopedAffiliation",
    "schacHomeOrganization",
    "eduPersonAssurance",
];
const PERSONALIZED: &[&str] = &[
    "displayName",
    "givenName",
    "sn",
    "mail",
    "eduPersonScopedAffiliation",
    "schacHomeOrganization",
    "eduPersonAssurance",
];
/// Further names that Apereo's policies for Research and Scholarship know.
const ALIASES: [(&str, &str); 2] = [("mail", "email"), ("sn", "surname")];

/// What a policy selects, and for whom; `None` if it is of another class.
pub(in super::super) fn policy(
    policy: &mut Fields<'_, '_>,
    class: &str,
) -> Option<(Choice, Option<Condition>)> {
    let uri = |category: Category| category.uris().first().copied().unwrap_or_default();
    let allowed = |policy: &mut Fields<'_, '_>| Choice::Allowed(names(policy, "allowedAttributes"));
    Some(match class.strip_suffix("AttributeReleasePolicy")? {
        "Federation" => (Choice::Federation(federation(policy)), None),
        "RefedsRS" => by_category(policy, uri(Category::ResearchAndScholarship), RESEARCH),
        "InCommonRS" => by_category(policy, INCOMMON, RESEARCH),
        "AnonymousAccess" => by_category(policy, uri(Category::Anonymous), ANONYMOUS),
        "PseudonymousAccess" => by_category(policy, uri(Category::Pseudonymous), PSEUDONYMOUS),
        "PersonalizedAccess" => by_category(policy, uri(Category::Personalized), PERSONALIZED),
        "MetadataEntityAttributes" => (allowed(policy), Some(entity_attribute(policy))),
        "MetadataRegistrationAuthority" => {
            let pattern = part(policy, "registrationAuthority");
            (allowed(policy), pattern.map(Condition::Registrar))
        }
        "AuthnRequestRequesterId" => {
            let pattern = part(policy, "requesterIdPattern");
            (allowed(policy), pattern.map(Condition::Requester))
        }
        "MetadataRequestedAttributes" => {
            let by_friendly_name = policy.flag("useFriendlyName", false);
            let allowed = names(policy, "allowedAttributes");
            if by_friendly_name && allowed.is_empty() {
                let says = "is missing, so a service receives every attribute that it requests: \
                            list the allowed ones";
                policy.warn_at("allowedAttributes", says);
            }
            let choice = Choice::Requested {
                by_friendly_name,
                allowed,
            };
            (choice, None)
        }
        _ => return None,
    })
}

fn federation(policy: &mut Fields<'_, '_>) -> Federation {
    let mut categories = Category::ALL.to_vec();
    if let Some(words) = policy.texts("categories") {
        let named = words
            .iter()
            .map(|word| (word, Category::named(word.trim())));
        let named: Vec<_> = named.collect();
        for (word, _) in named.iter().filter(|(_, meant)| meant.is_empty()) {
            let known = Category::ALL.map(Category::name).join(", ");
            let says = format!(
                "`{word}` is none of access, {known}. For another category, add a \
                 MetadataEntityAttributesAttributeReleasePolicy in a chain"
            );
            policy.error_at("categories", &says);
        }
        categories.retain(|one| named.iter().any(|(_, meant)| meant.contains(one)));
    }
    let federation = Federation {
        categories,
        requested_from: policy.texts("requestedFrom").unwrap_or_default(),
        requestable: names(policy, "requestable"),
        always: names(policy, "always"),
        withheld: names(policy, "withheld"),
        registrars: policy.texts("registrars").unwrap_or_default(),
        identifier_for_all: policy.flag("identifierForAll", false),
        targeted_id: policy.flag("targetedId", false),
    };
    // A misspelt name would withhold nothing.
    for name in &federation.withheld {
        let mut own = federation.always.iter().chain(&federation.requestable);
        if official(plain(name)).is_none() && !own.any(|one| is_same(one, name)) {
            let says = format!(
                "this policy knows no attribute `{name}`: use the name of the federation, such as mail or sn"
            );
            policy.warn_at("withheld", &says);
        }
    }
    federation
}

fn by_category(
    policy: &mut Fields<'_, '_>,
    category: &str,
    set: &[&str],
) -> (Choice, Option<Condition>) {
    // Apereo CAS writes these, and does not read them.
    policy.ignore(&[
        "allowedAttributes",
        "entityAttribute",
        "entityAttributeFormat",
        "entityAttributeValues",
    ]);
    let by_urn = policy.flag("useUniformResourceName", false);
    let mut map = Vec::new();
    for name in set {
        let aliases = ALIASES
            .iter()
            .filter(|(of, _)| of == name && set == RESEARCH);
        let sources = [*name].into_iter().chain(aliases.map(|(_, alias)| *alias));
        let sources: Vec<String> = sources.map(str::to_owned).collect();
        match official(name).filter(|_| by_urn) {
            Some(urn) => map.push((urn.to_owned(), sources)),
            None => map.extend(sources.into_iter().map(|one| (one.clone(), vec![one]))),
        }
    }
    let sources = policy.texts("entityIds").unwrap_or_default();
    let also = sources.iter();
    let also = also.filter_map(|source| compile(policy, "entityIds", source, Extent::Full));
    let condition = Condition::EntityAttribute {
        name: CATEGORY.to_owned(),
        values: vec![category.to_owned()],
        also: also.collect(),
    };
    (Choice::Linked(map), Some(condition))
}

fn entity_attribute(policy: &mut Fields<'_, '_>) -> Condition {
    const VALUES: &str = "entityAttributeValues";
    // The name is a URI, so its format tells nothing more.
    policy.ignore(&["entityAttributeFormat"]);
    let values = policy.texts(VALUES).unwrap_or_default();
    if values.is_empty() {
        policy.error_at(VALUES, "is required: name at least one value");
    }
    Condition::EntityAttribute {
        name: policy
            .required_text("entityAttribute", 1024)
            .unwrap_or_default(),
        values,
        also: Vec::new(),
    }
}

/// A pattern that may match any part. Without one the definition is refused.
fn part(policy: &mut Fields<'_, '_>, key: &str) -> Option<Pattern> {
    let source = policy.required_text(key, PATTERN_MAX)?;
    compile(policy, key, &source, Extent::Part)
}

fn compile(
    policy: &mut Fields<'_, '_>,
    key: &str,
    source: &str,
    extent: Extent,
) -> Option<Pattern> {
    let pattern = Pattern::compile(source, extent, true);
    pattern.map_err(|error| policy.error_at(key, &error.0)).ok()
}

/// Warns of policies that can never release anything, and keeps the user name from the services of a federation.
pub(in super::super) fn review(fields: &mut Fields<'_, '_>, service: &mut RegisteredService) {
    let Some(terms) = service.saml.as_mut() else {
        return;
    };
    if service.release.needs_signature() && terms.metadata.signature.is_none() {
        let says = "releases nothing by category or registrar, because anyone can claim those in \
                    unsigned metadata: set metadataSignatureLocation to the federation's \
                    certificate";
        fields.warn_at("attributeReleasePolicy", says);
    }
    let is_own = service.release.federations().next().is_some();
    let name_id = &mut Arc::make_mut(terms).name_id;
    let says = match service.username.source {
        UsernameSource::Anonymous(_) => {
            name_id.is_opaque |= is_own;
            return;
        }
        UsernameSource::Principal if is_own && name_id.format.is_none() => {
            name_id.format = Some(TRANSIENT.to_owned());
            "has no salt: services receive only transient NameIDs, and no identifier that needs a \
             salt. `castor saml federation add` generates one"
        }
        UsernameSource::Principal | UsernameSource::Attribute(_)
            if service.release.reads_provider()
                && [".+", ".*"]
                    .iter()
                    .any(|any| service.service_id.contains(any))
                && name_id.format.as_deref() != Some(TRANSIENT) =>
        {
            "makes no pseudonyms, so every service can get the user name as its NameID, also one without a category: use \
             AnonymousRegisteredServiceUsernameAttributeProvider, or a transient requiredNameIdFormat"
        }
        _ => return,
    };
    fields.warn_at("usernameAttributeProvider", says);
}
