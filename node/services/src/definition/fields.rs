//! The fields that restrict a service, and where each belongs.
//!
//! [`super::placement`] uses this list to find such a field in the wrong place or spelling. In
//! tests, the reader checks every field that it reads against the list, so that a new field of a
//! policy cannot be left out.

use castor_util::text::edit_distance;

use super::reader::keys_match_loosely;

/// The parent of the top-level fields.
pub(super) const TOP_LEVEL: &str = "";

/// How strictly a field is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldKind {
    /// Decides access, MFA or attribute release. Any doubt about it is an error.
    Rule,
    /// Limits the service in another way. It is an error only if the reader would miss it.
    Safeguard,
}

/// Fields that belong in the same place.
#[derive(Debug)]
struct FieldGroup {
    /// The keys of the objects, or lists of objects, that can have these fields.
    parents: &'static [&'static str],
    /// Completes the sentence "It belongs ...".
    place: &'static str,
    kind: FieldKind,
    names: &'static [&'static str],
}

/// A field of the list.
#[derive(Clone, Copy, Debug)]
pub(super) struct KnownField {
    pub(super) name: &'static str,
    group: &'static FieldGroup,
}

const ROOT: &[&str] = &[TOP_LEVEL];
const ACCESS: &[&str] = &["accessStrategy", "strategies"];
const RELEASE: &[&str] = &["attributeReleasePolicy", "policies"];

const GROUPS: &[FieldGroup] = &[
    FieldGroup {
        parents: ROOT,
        place: "at the top level",
        kind: FieldKind::Rule,
        names: &[
            "accessStrategy",
            "attributeReleasePolicy",
            "authenticationPolicy",
            "environments",
            "expirationPolicy",
            "multifactorPolicy",
            "passwordlessPolicy",
            "proxyPolicy",
            "requiredHandlers",
            "singleSignOnParticipationPolicy",
            "templateName",
            "usernameAttributeProvider",
        ],
    },
    FieldGroup {
        parents: ROOT,
        place: "at the top level",
        kind: FieldKind::Safeguard,
        names: &[
            "evaluationOrder",
            "matchingStrategy",
            "proxyGrantingTicketExpirationPolicy",
            "proxyTicketExpirationPolicy",
            "serviceTicketExpirationPolicy",
            "ticketGrantingTicketExpirationPolicy",
        ],
    },
    FieldGroup {
        parents: ROOT,
        place: "at the top level of a SamlRegisteredService",
        kind: FieldKind::Rule,
        names: &[
            "metadataCriteriaDirection",
            "metadataCriteriaEntityAttributes",
            "metadataCriteriaPattern",
            "requiredAuthenticationContextClass",
        ],
    },
    FieldGroup {
        parents: ROOT,
        place: "at the top level of a SamlRegisteredService",
        kind: FieldKind::Safeguard,
        names: &[
            "encryptAssertions",
            "metadataSignatureLocation",
            "requiredNameIdFormat",
        ],
    },
    FieldGroup {
        parents: ROOT,
        place: "at the top level of an OIDC or OAuth client",
        kind: FieldKind::Rule,
        names: &["scopes", "subjectType"],
    },
    FieldGroup {
        parents: ROOT,
        place: "at the top level of an OIDC or OAuth client",
        kind: FieldKind::Safeguard,
        names: &[
            "accessTokenExpirationPolicy",
            "clientSecret",
            "clientSecrets",
            "codeExpirationPolicy",
            "deviceTokenExpirationPolicy",
            "idTokenExpirationPolicy",
            "refreshTokenExpirationPolicy",
            "supportedGrantTypes",
            "supportedResponseTypes",
            "tokenEndpointAuthenticationMethod",
        ],
    },
    FieldGroup {
        parents: ACCESS,
        place: "in `accessStrategy` or, if that is a chain, in one of its `strategies`",
        kind: FieldKind::Rule,
        names: &[
            "caseInsensitive",
            "delegatedAuthenticationPolicy",
            "enabled",
            "rejectedAttributes",
            "requireAllAttributes",
            "requiredAttributes",
            "ssoEnabled",
        ],
    },
    FieldGroup {
        parents: ACCESS,
        place: "in `accessStrategy`",
        kind: FieldKind::Safeguard,
        names: &["unauthorizedRedirectUrl"],
    },
    FieldGroup {
        parents: ACCESS,
        place: "in an `accessStrategy` of the class TimeBasedRegisteredServiceAccessStrategy",
        kind: FieldKind::Rule,
        names: &["endingDateTime", "startingDateTime", "zoneId"],
    },
    FieldGroup {
        parents: ACCESS,
        place: "in an `accessStrategy` of the class HttpRequestRegisteredServiceAccessStrategy",
        kind: FieldKind::Rule,
        names: &["headers", "ipAddress", "userAgent"],
    },
    FieldGroup {
        parents: ACCESS,
        place: "in an `accessStrategy` of the class ChainingRegisteredServiceAccessStrategy",
        kind: FieldKind::Rule,
        names: &["operator", "strategies"],
    },
    FieldGroup {
        parents: &["delegatedAuthenticationPolicy"],
        place: "in `accessStrategy.delegatedAuthenticationPolicy`",
        kind: FieldKind::Rule,
        names: &[
            "allowedProviders",
            "exclusive",
            "permitUndefined",
            "selectionStrategy",
        ],
    },
    FieldGroup {
        parents: &["authenticationPolicy"],
        place: "in `authenticationPolicy`",
        kind: FieldKind::Rule,
        names: &[
            "criteria",
            "excludedAuthenticationHandlers",
            "requiredAuthenticationHandlers",
        ],
    },
    FieldGroup {
        parents: &["passwordlessPolicy"],
        place: "in `passwordlessPolicy`",
        kind: FieldKind::Rule,
        names: &["enabled"],
    },
    FieldGroup {
        parents: &["expirationPolicy"],
        place: "in `expirationPolicy`",
        kind: FieldKind::Rule,
        names: &["expirationDate"],
    },
    FieldGroup {
        parents: &["multifactorPolicy"],
        place: "in `multifactorPolicy`",
        kind: FieldKind::Rule,
        names: &[
            "bypassEnabled",
            "bypassForRequestIpAddress",
            "bypassIfMissingPrincipalAttribute",
            "bypassPrincipalAttributeName",
            "bypassPrincipalAttributeValue",
            "bypassTrustedDeviceEnabled",
            "failureMode",
            "forceExecution",
            "multifactorAuthenticationProviders",
            "principalAttributeNameTrigger",
            "principalAttributeValueToMatch",
            "script",
        ],
    },
    FieldGroup {
        parents: &["singleSignOnParticipationPolicy", "policies"],
        place: "in a `singleSignOnParticipationPolicy` of a class that has this field",
        kind: FieldKind::Rule,
        names: &[
            "attributes",
            "createCookieOnRenewedAuthentication",
            "policies",
            "requireAllAttributes",
            "timeUnit",
            "timeValue",
        ],
    },
    FieldGroup {
        parents: RELEASE,
        place: "in `attributeReleasePolicy` or, if that is a chain, in one of its `policies`",
        kind: FieldKind::Rule,
        names: &[
            "attributeFilter",
            "authorizedToReleaseAuthenticationAttributes",
            "authorizedToReleaseCredentialPassword",
            "authorizedToReleaseProxyGrantingTicket",
            "authorizedToReleaseProxyGrantingTicketId",
            "canonicalizationMode",
            "consentPolicy",
            "principalAttributesRepository",
            "principalIdAttribute",
        ],
    },
    FieldGroup {
        parents: RELEASE,
        place: "in an `attributeReleasePolicy` of a class that lists attributes, such as ReturnAllowedAttributeReleasePolicy",
        kind: FieldKind::Rule,
        names: &["allowedAttributes"],
    },
    FieldGroup {
        parents: RELEASE,
        place: "in an `attributeReleasePolicy` of the class ReturnAllAttributeReleasePolicy",
        kind: FieldKind::Rule,
        names: &["excludedAttributes"],
    },
    FieldGroup {
        parents: RELEASE,
        place: "in an `attributeReleasePolicy` of the class ChainingAttributeReleasePolicy",
        kind: FieldKind::Rule,
        names: &["mergingPolicy", "policies"],
    },
    FieldGroup {
        parents: RELEASE,
        place: "in an `attributeReleasePolicy` for an OIDC scope",
        kind: FieldKind::Rule,
        names: &["claimMappings", "scopeName"],
    },
    FieldGroup {
        parents: RELEASE,
        place: "in an `attributeReleasePolicy` of a SAML class that has this field",
        kind: FieldKind::Rule,
        names: &[
            "attribute",
            "entityAttribute",
            "entityAttributeValues",
            "entityIds",
            "fullMatch",
            "registrationAuthority",
            "requesterIdPattern",
            "reverseMatch",
            "salt",
            "useFriendlyName",
            "useUniformResourceName",
        ],
    },
    FieldGroup {
        parents: RELEASE,
        place: "in an `attributeReleasePolicy` of the class FederationAttributeReleasePolicy",
        kind: FieldKind::Rule,
        names: &[
            "always",
            "categories",
            "identifierForAll",
            "registrars",
            "requestable",
            "requestedFrom",
            "targetedId",
            "withheld",
        ],
    },
    FieldGroup {
        parents: &["attributeFilter", "filters"],
        place: "in an `attributeReleasePolicy.attributeFilter` of a class that has this field",
        kind: FieldKind::Rule,
        names: &[
            "caseInsensitive",
            "completeMatch",
            "excludeUnmappedAttributes",
            "filters",
            "pattern",
            "patterns",
        ],
    },
    FieldGroup {
        parents: &["usernameAttributeProvider"],
        place: "in a `usernameAttributeProvider` of a class that has this field",
        kind: FieldKind::Rule,
        names: &[
            "canonicalizationMode",
            "encryptUsername",
            "persistentIdGenerator",
            "removePattern",
            "scope",
            "usernameAttribute",
            "value",
        ],
    },
    FieldGroup {
        parents: &["persistentIdGenerator"],
        place: "in `usernameAttributeProvider.persistentIdGenerator`",
        kind: FieldKind::Rule,
        names: &["attribute", "encoding", "salt"],
    },
    FieldGroup {
        parents: &["proxyPolicy"],
        place: "in a `proxyPolicy` of the class RegexMatchingRegisteredServiceProxyPolicy",
        kind: FieldKind::Rule,
        names: &["exactMatch", "pattern", "useServiceId"],
    },
];

/// The endings of class names, each with the field that takes such a class.
const CLASS_SUFFIXES: [(&str, &str); 12] = [
    ("AccessStrategy", "accessStrategy"),
    ("AttributeFilter", "attributeFilter"),
    ("AttributeReleasePolicy", "attributeReleasePolicy"),
    (
        "DelegatedAuthenticationPolicy",
        "delegatedAuthenticationPolicy",
    ),
    ("MatchingStrategy", "matchingStrategy"),
    ("MultifactorPolicy", "multifactorPolicy"),
    ("ParticipationPolicy", "singleSignOnParticipationPolicy"),
    ("PasswordlessPolicy", "passwordlessPolicy"),
    ("ServiceAuthenticationPolicy", "authenticationPolicy"),
    ("ServiceExpirationPolicy", "expirationPolicy"),
    ("UsernameAttributeProvider", "usernameAttributeProvider"),
    ("UsernameProvider", "usernameAttributeProvider"),
];

/// Names that unrelated data also uses, so they mean nothing outside their own policy.
const COMMON_WORDS: [&str; 12] = [
    "always",
    "attribute",
    "attributes",
    "categories",
    "criteria",
    "encoding",
    "filters",
    "pattern",
    "salt",
    "scope",
    "script",
    "value",
];

/// Names that an attribute could also have.
const ATTRIBUTE_LIKE: [&str; 12] = [
    "enabled",
    "environments",
    "exclusive",
    "expirationDate",
    "headers",
    "ipAddress",
    "operator",
    "policies",
    "scopes",
    "timeUnit",
    "userAgent",
    "zoneId",
];

/// Keys beyond this length are not typos, and would be slow to compare.
const MAX_TYPO_BYTES: usize = 64;

impl KnownField {
    /// Finds the field that the reader takes `key` for, in an object below `parent`.
    pub(super) fn find(parent: &str, key: &str) -> Option<Self> {
        Self::all().find(|field| field.belongs_in(parent) && keys_match_loosely(key, field.name))
    }

    /// Finds the field with exactly this name, wherever it belongs.
    pub(super) fn find_anywhere(key: &str) -> Option<Self> {
        Self::all().find(|field| field.name == key && !field.is_common_word())
    }

    /// Finds the field that an unknown key most likely stands for. The fields of `parent` are
    /// preferred.
    pub(super) fn guess(parent: Option<&str>, key: &str) -> Option<Self> {
        if key.len() > MAX_TYPO_BYTES {
            return None;
        }

        let key = to_plain_letters(key);
        let candidates = Self::all().filter_map(|field| {
            let is_local = parent.is_some_and(|parent| field.belongs_in(parent));
            let max_typos = match field.name.len() {
                _ if field.is_common_word() && !is_local => return None,
                12.. => 2,
                9.. => 1,
                _ => usize::from(is_local || field.name == "enabled"),
            };
            if field.name.len().abs_diff(key.len()) > max_typos {
                return None;
            }

            let typos = edit_distance(&key, &field.name.to_ascii_lowercase());
            (typos <= max_typos).then_some((typos, !is_local, field))
        });

        let best = candidates.min_by_key(|(typos, is_elsewhere, _)| (*typos, *is_elsewhere));
        best.map(|(_, _, field)| field)
    }

    /// Finds the field that takes an object of this class.
    pub(super) fn for_class(class: &str) -> Option<Self> {
        let (_, name) = CLASS_SUFFIXES
            .iter()
            .find(|(suffix, _)| class.ends_with(suffix))?;
        Self::find_anywhere(name)
    }

    fn all() -> impl Iterator<Item = Self> {
        GROUPS
            .iter()
            .flat_map(|group| group.names.iter().map(move |name| Self { name, group }))
    }

    pub(super) fn kind(self) -> FieldKind {
        self.group.kind
    }

    /// Completes the sentence "It belongs ...".
    pub(super) fn place(self) -> &'static str {
        self.group.place
    }

    pub(super) fn belongs_in(self, parent: &str) -> bool {
        self.group.parents.contains(&parent)
    }

    /// Returns whether an attribute could have the same name.
    pub(super) fn is_attribute_like(self) -> bool {
        ATTRIBUTE_LIKE.contains(&self.name)
    }

    fn is_common_word(self) -> bool {
        COMMON_WORDS.contains(&self.name)
    }
}

/// Removes what distinguishes camel case from snake case, kebab case and the like.
pub(super) fn to_plain_letters(key: &str) -> String {
    let letters = key.chars().filter(|c| c.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}

/// Panics if the reader reads a policy, or a field of a listed policy, that the list lacks.
#[cfg(test)]
pub(super) fn assert_listed(path: &str, key: &str) {
    const WITHOUT_EFFECT: [&str; 8] = [
        "@class",
        "acceptableUsagePolicy",
        "deleteWhenExpired",
        "notifyWhenDeleted",
        "notifyWhenExpired",
        "order",
        "surrogatePolicy",
        "webflowInterruptPolicy",
    ];

    // The author chooses the name of a property, so it says nothing about its fields.
    if path.starts_with("properties.") {
        return;
    }

    let parent = path.rsplit('.').next().unwrap_or_default();
    let is_policy = ["Policy", "Strategy", "Provider"]
        .iter()
        .any(|suffix| key.ends_with(suffix));
    let is_in_policy =
        parent != TOP_LEVEL && KnownField::all().any(|field| field.belongs_in(parent));
    assert!(
        !(is_policy || is_in_policy)
            || WITHOUT_EFFECT.contains(&key)
            || KnownField::find(parent, key).is_some(),
        "add `{key}` of `{parent}` to GROUPS in definition/fields.rs"
    );
}
