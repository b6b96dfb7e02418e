//! Finds where a valid definition behaves differently than in Apereo CAS, for `castor services check`.
//!
//! Unlike [mistakes](super::mistakes), these need no correction unless the service depends on the
//! behavior of Apereo CAS.

use castor_oidc::claims::PREFERRED_USERNAME;

use super::definition::{RegisteredService, ServiceProtocol};
use super::oidc::{AllowedGrant, OidcClientSettings, PROFILE, SubjectType};
use super::proxy::ProxyPolicy;
use super::release::AttributeSelection;

const PUBLIC_LOGOUT: &str = "serviceId matches more than one host, so Castor sends logout requests \
    to public IP addresses only: for a service at a private address, write a definition with the \
    whole host, such as ^https://app\\.example\\.edu/.*, or set logoutUrl, or add its network to \
    outbound.private_networks";
const PLAIN_PROXY_CALLBACK: &str = "proxyPolicy allows http callback URLs, but Castor sends \
    proxy-granting tickets only over https: with an http pgtUrl, the validation succeeds without one";
const QUERY_PARAMETERS: &str = "Castor does not read the access token, the client secret or other \
    OAuth parameters from the query of a URL, as Apereo CAS does: if the client sends them there, \
    set allowQueryParameters to true, and otherwise to false";
const UID_AS_USERNAME: &str = "the claim preferred_username is the attribute uid or sAMAccountName \
    if the user has one, unless the setting oidc.preferred_username is \"user_name\". With that \
    value it is the definition's user name, as in Apereo CAS. A client that finds accounts by this \
    claim must keep receiving the same value";
const PSEUDONYM_AS_USERNAME: &str = "the client knows users by a pseudonym, so the claim \
    preferred_username is that pseudonym and never uid or sAMAccountName: if the client has created \
    accounts under such an attribute, map it in claimMappings";
const BUILT_IN_CLAIMS: &str = "Castor fills standard claims from attributes such as mail and cn \
    without a mapping, adds email_verified and acr, and has no claims for authentication attributes \
    such as clientIpAddress. The claims amr and state, the field service of the profile, and the \
    fields of introspection and of JWT access tokens also differ from Apereo CAS: \
    see docs/reference/oidc.md";
const OAUTH_FIELDS: &str = "the profile has no authentication attributes, and its field service is \
    the definition's name. The fields of introspection and of JWT access tokens also differ: see \
    docs/reference/oidc.md";
const DEFAULT_GRANTS: &str = "supportedGrantTypes is empty, which allows all grant types in Apereo \
    CAS: Castor allows client_credentials and device_code only if they are listed, and password never";
const CLIENT_REFRESH_TOKEN: &str = "the grant type client_credentials yields no refresh token, \
    unlike in Apereo CAS: the client must request a new access token";
const MISSING_LOGIN_ATTRIBUTE: &str = "attributeReleasePolicy names an authentication attribute of \
    Apereo CAS, such as clientIpAddress or authenticationDate, that Castor does not offer to release \
    policies: the service does not receive it";

/// The authentication attributes of Apereo CAS that no service receives.
const UNSENT_ATTRIBUTES: [&str; 4] = [
    "clientIpAddress",
    "geoLocation",
    "serverIpAddress",
    "userAgent",
];
/// The authentication attributes that only CAS services receive after a login at Castor.
const CAS_ONLY_ATTRIBUTES: [&str; 6] = [
    "authenticationDate",
    "authenticationMethod",
    "credentialType",
    "isFromNewLogin",
    "longTermAuthenticationRequestTokenUsed",
    "successfulAuthenticationHandlers",
];

/// Returns a note for each difference.
pub fn find_differences(service: &RegisteredService) -> Vec<&'static str> {
    let mut notes = Vec::new();
    if service.has_unpinned_logout_host() {
        notes.push(PUBLIC_LOGOUT);
    }
    if allows_plain_callback(&service.proxy) {
        notes.push(PLAIN_PROXY_CALLBACK);
    }
    if names_missing_attribute(service) {
        notes.push(MISSING_LOGIN_ATTRIBUTE);
    }

    if let Some(client) = &service.oidc {
        notes.extend(check_preferred_username(service, client));
        // Apereo CAS has no stable subjects, so such a client was set up for Castor.
        if !matches!(client.subject, SubjectType::Stable) {
            notes.extend(find_client_differences(service, client));
        }
    }
    notes
}

fn allows_plain_callback(policy: &ProxyPolicy) -> bool {
    let source = match policy {
        ProxyPolicy::Refuse => return false,
        ProxyPolicy::Pattern(pattern) => pattern.as_str(),
        ProxyPolicy::Exact(url) => url,
    };
    let spellings = ["http:", "https?", "http|", "http)", "http(", "http["];

    spellings.iter().any(|spelling| source.contains(spelling))
        || policy.allows("http://app.example.org/")
}

fn names_missing_attribute(service: &RegisteredService) -> bool {
    let is_missing = |name: &String| {
        let is_in = |list: &[&str]| list.iter().any(|other| other.eq_ignore_ascii_case(name));
        is_in(&UNSENT_ATTRIBUTES)
            || (service.protocol != ServiceProtocol::Cas && is_in(&CAS_ONLY_ATTRIBUTES))
    };

    let mut policies = service.release.policies.iter();
    policies.any(|policy| match &policy.selection {
        AttributeSelection::Allowed(names) => names.iter().any(is_missing),
        AttributeSelection::Mapped(map) => map.iter().any(|(source, _)| is_missing(source)),
        AttributeSelection::Scope(scope) => {
            let sources = scope.attributes.iter().map(|(_, source)| source);
            scope.claims.iter().chain(sources).any(is_missing)
        }
        _ => false,
    })
}

/// Returns a note if the default attributes of `preferred_username` apply to the client.
fn check_preferred_username(
    service: &RegisteredService,
    client: &OidcClientSettings,
) -> Option<&'static str> {
    let is_in_policy = service.scope_policies().any(|policy| {
        policy.claims.iter().any(|name| name == PREFERRED_USERNAME)
            || (policy.claims.is_empty() && policy.scope.as_deref() == Some(PROFILE))
    });
    let is_released = is_in_policy || (client.releases_by_scope() && client.permits(PROFILE));

    if !is_released || service.maps_claim(PREFERRED_USERNAME) {
        None
    } else if service.is_pseudonymous_client() {
        Some(PSEUDONYM_AS_USERNAME)
    } else {
        Some(UID_AS_USERNAME)
    }
}

fn find_client_differences(
    service: &RegisteredService,
    client: &OidcClientSettings,
) -> impl Iterator<Item = &'static str> {
    let has_client_refresh = client.grants.contains(&AllowedGrant::ClientCredentials)
        && service.document["generateRefreshToken"] == true;

    let notes = [
        (client.allows_query_parameters.is_none(), QUERY_PARAMETERS),
        (client.has_default_grants, DEFAULT_GRANTS),
        (has_client_refresh, CLIENT_REFRESH_TOKEN),
        (client.allows_openid, BUILT_IN_CLAIMS),
        (!client.allows_openid, OAUTH_FIELDS),
    ];
    notes
        .into_iter()
        .filter_map(|(applies, note)| applies.then_some(note))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::connect::OIDC_SERVICE_CLASS;
    use crate::definition::DefinitionReport;

    fn notes_for_client(fields: &Value) -> Vec<&'static str> {
        let mut document = json!({
            "@class": OIDC_SERVICE_CLASS, "id": 1, "name": "n", "serviceId": "https://a.example/cb",
            "clientId": "a", "clientSecret": "s3cret", "supportedGrantTypes": ["authorization_code"],
        });
        let members = document.as_object_mut().unwrap();
        members.extend(fields.as_object().unwrap().clone());

        let mut report = DefinitionReport::default();
        let service = RegisteredService::parse(&document.to_string(), &mut report);
        find_differences(&service.unwrap_or_else(|| panic!("{report:?}")))
    }

    #[test]
    fn proxy_policy_with_http_gets_a_note() {
        for (pattern, expected) in [
            ("^http://localhost:8080/pgt", true),
            ("^https?://app", true),
            ("^.*", true),
            ("^https://app", false),
        ] {
            let service = crate::testing::valid_service(&format!(
                r#""proxyPolicy": {{"@class": "PRegexMatchingRegisteredServiceProxyPolicy", "pattern": "{pattern}"}}"#
            ));
            let has_note = find_differences(&service).contains(&PLAIN_PROXY_CALLBACK);
            assert_eq!(has_note, expected, "{pattern}");
        }
    }

    #[test]
    fn each_note_names_only_the_affected_clients() {
        let profile_policy = |mappings| json!({ "@class": "org.apereo.cas.oidc.claims.OidcProfileScopeAttributeReleasePolicy", "claimMappings": mappings });
        let allow = |name| json!({ "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy", "allowedAttributes": [name] });
        let pairwise = json!({
            "@class": "org.apereo.cas.services.PairwiseOidcRegisteredServiceUsernameAttributeProvider",
            "persistentIdGenerator": { "salt": "cpaOl1pwGZ439" },
        });

        for (note, affected, unaffected) in [
            (
                QUERY_PARAMETERS,
                json!({ "@class": "org.apereo.cas.support.oauth.services.OAuthRegisteredService" }),
                json!({ "allowQueryParameters": false }),
            ),
            (
                UID_AS_USERNAME,
                json!({ "scopes": ["profile"] }),
                json!({ "scopes": ["email"] }),
            ),
            (
                UID_AS_USERNAME,
                json!({ "attributeReleasePolicy": profile_policy(json!({})) }),
                json!({ "attributeReleasePolicy": profile_policy(json!({ "preferred_username": "uid" })) }),
            ),
            (
                PSEUDONYM_AS_USERNAME,
                json!({ "scopes": ["profile"], "subjectType": "pairwise", "usernameAttributeProvider": pairwise }),
                json!({ "scopes": ["profile"] }),
            ),
            (
                DEFAULT_GRANTS,
                json!({ "supportedGrantTypes": [] }),
                json!({}),
            ),
            (
                CLIENT_REFRESH_TOKEN,
                json!({ "supportedGrantTypes": ["client_credentials"], "generateRefreshToken": true }),
                json!({ "supportedGrantTypes": ["client_credentials"] }),
            ),
            (
                MISSING_LOGIN_ATTRIBUTE,
                json!({ "attributeReleasePolicy": allow("authenticationDate") }),
                json!({ "attributeReleasePolicy": allow("mail") }),
            ),
            (
                BUILT_IN_CLAIMS,
                json!({}),
                json!({ "subjectType": "stable" }),
            ),
        ] {
            assert!(notes_for_client(&affected).contains(&note), "{affected}");
            assert!(
                !notes_for_client(&unaffected).contains(&note),
                "{unaffected}"
            );
        }
    }
}
