//! Finds valid definitions that do not do what they seem to mean.
//!
//! The console, `castor doctor` and `castor services` all report these warnings. They never keep a
//! definition from loading, and a reload does not log them.

use super::access::AttributeRule;
use super::base_url::parse_literal;
use super::definition::{
    DefinitionDiagnostic, DefinitionStatus, RegisteredService, ServiceProtocol,
};
use super::oidc::{OFFLINE_ACCESS, OidcClientSettings};
use super::release::{AttributeSelection, ReleasePolicy};

const ACCESS_STRATEGY: &str = "accessStrategy";
const SERVICE_ID: &str = "serviceId";
const RELEASE_POLICY: &str = "attributeReleasePolicy";

/// Returns the mistakes that no author intends. This is cheap enough for thousands of definitions.
pub fn find_mistakes(service: &RegisteredService) -> Vec<DefinitionDiagnostic> {
    if service.status != DefinitionStatus::Valid {
        return Vec::new();
    }
    let scopes = service.oidc.as_deref().and_then(check_scopes);
    let found = [
        check_pattern(service).map(|text| to_warning(SERVICE_ID, &text)),
        scopes.map(|text| to_warning("scopes", &text)),
        check_attribute_names(service).map(|text| to_warning(RELEASE_POLICY, &text)),
    ];
    let found = found.into_iter().flatten();
    found.chain(service.name_warnings.iter().cloned()).collect()
}

/// Returns the mistakes, and also what is unusual but may be intended.
pub fn find_warnings(service: &RegisteredService) -> Vec<DefinitionDiagnostic> {
    let mut warnings = find_mistakes(service);
    if service.status != DefinitionStatus::Valid {
        return warnings;
    }
    if service.matches_single_url() && warnings.iter().all(|warning| warning.key != SERVICE_ID) {
        let text = "matches one URL only, but most services send the URL of the requested page: \
                    write the base URL followed by `/.*`, unless this one always sends the same URL";
        warnings.push(to_warning(SERVICE_ID, text));
    }
    let mut policies = service.release.policies.iter();
    if service
        .oidc
        .as_ref()
        .is_some_and(|client| client.releases_by_scope())
        && policies.any(|policy| {
            !matches!(
                policy.selection,
                AttributeSelection::None | AttributeSelection::Scope(_)
            )
        })
    {
        let text = "adds no claims, because `scopes` selects them: list further claims in an \
                    `OidcScopeFreeAttributeReleasePolicy`";
        warnings.push(to_warning(RELEASE_POLICY, text));
    }

    let required = service.access.required_rules().into_iter();
    let widened = required.filter_map(|rule| check_required_rule(service, rule));
    let rules = service.access.attribute_rules().into_iter();
    let limited = rules.filter_map(check_computed_rule);
    warnings.extend(
        widened
            .chain(limited)
            .map(|text| to_warning(ACCESS_STRATEGY, &text)),
    );
    warnings
}

/// Finds a required attribute that the release policy can supply to users who do not have it.
fn check_required_rule(service: &RegisteredService, rule: &AttributeRule) -> Option<String> {
    let derived = rule.derived.as_ref()?;
    let name = &rule.attribute;
    let is_match = |value: &String| {
        rule.patterns
            .iter()
            .any(|pattern| pattern.matches(value) == Ok(true))
    };
    let has_static_match = |policy: &ReleasePolicy| match &policy.selection {
        AttributeSelection::Static(map) => map.iter().any(|(target, values)| {
            target.eq_ignore_ascii_case(name) && values.iter().any(is_match)
        }),
        _ => false,
    };
    let adds_user_name = |policy: &ReleasePolicy| {
        let attribute = policy.principal_id_attribute.as_ref();
        attribute.is_some_and(|attribute| attribute.eq_ignore_ascii_case(name))
    };

    let policies = &service.release.policies;
    if derived.depends_on_recipient() {
        None
    } else if policies.iter().any(has_static_match) {
        Some(format!(
            "requires {name}, but `{RELEASE_POLICY}` gives every user a matching static value, so this \
             rule admits everybody; release the value under another name"
        ))
    } else if !derived.sources().is_empty() || policies.iter().any(adds_user_name) {
        Some(format!(
            "requires {name}, and the values that are released under this name also satisfy the rule, \
             even if the user's own do not; check that this admits only the intended users"
        ))
    } else {
        None
    }
}

/// Finds a rule that cannot be evaluated for users with very many values.
fn check_computed_rule(rule: &AttributeRule) -> Option<String> {
    let derived = rule.derived.as_ref()?;

    derived.needs_stored_sources().then(|| {
        format!(
            "tests {}, which `{RELEASE_POLICY}` computes from {}. Users with more of these values than \
             fit into a session can be denied access; test an attribute that the policy does not compute",
            rule.attribute,
            derived.sources().join(", ")
        )
    })
}

fn to_warning(key: &str, text: &str) -> DefinitionDiagnostic {
    DefinitionDiagnostic {
        line: 0,
        key: key.to_owned(),
        message: format!("`{key}` {text}"),
    }
}

fn check_pattern(service: &RegisteredService) -> Option<String> {
    if !service.is_pattern() {
        return None;
    }
    let pattern = service
        .service_id
        .trim_start_matches('^')
        .trim_end_matches('$');
    let pattern = pattern.replace("https?:", "https:").replace("\\/", "/");
    let wildcard = check_shell_wildcard(service, &pattern);
    if service.protocol != ServiceProtocol::Cas {
        return wildcard;
    }
    wildcard
        .or_else(|| check_scheme(service, &pattern))
        .or_else(|| check_query(&pattern))
        .or_else(|| check_host_end(service, &pattern))
}

/// Finds a `*` that is meant as in a shell, but repeats the character before it.
fn check_shell_wildcard(service: &RegisteredService, pattern: &str) -> Option<String> {
    let unescaped = pattern.replace("\\.", ".");
    let domain = unescaped.split_once("://*.");
    let (effect, correction) =
        if domain.is_some_and(|(_, rest)| rest.starts_with(char::is_alphanumeric)) {
            ("`*.` matches no subdomain", "[a-z0-9-]+\\.")
        } else {
            let base = parse_literal(pattern.strip_suffix('*')?)?;
            if base.ends_with('.') || service.matches(&format!("{base}/page")) != Ok(false) {
                return None;
            }
            ("the final `*` matches no page", "/.*")
        };
    let remedy = if service.protocol.has_clients() {
        "list the redirect URIs in full, separated by `|`".to_owned()
    } else {
        format!("did you mean `{correction}`?")
    };
    Some(format!("is a regular expression, so {effect}; {remedy}"))
}

fn check_scheme(service: &RegisteredService, pattern: &str) -> Option<String> {
    let host = parse_literal(pattern.split(['/', '(', '*']).next()?)?;
    let host = host.trim_end_matches('.');
    let is_host = host.contains('.') && !pattern.contains([':', '|']);
    (is_host && service.document["matchingStrategy"].is_null())
        .then(|| "matches no URL, because it has no scheme: begin it with `https://`".to_owned())
}

fn check_query(pattern: &str) -> Option<String> {
    let (page, query) = pattern.split_once('?')?;
    let (name, _) = query.split_once('=')?;
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
    (is_name && !parse_literal(page)?.ends_with('.')).then(|| {
        format!(
            "is a regular expression, so `?{name}=` matches no query; did you mean `[?]{name}=`?"
        )
    })
}

/// Finds a wildcard directly after the host, which lets other domains obtain tickets.
fn check_host_end(service: &RegisteredService, pattern: &str) -> Option<String> {
    let wildcards = ["/?.*", "/*.*", ".*", ".+", "(.*)"];
    let origin = parse_literal(wildcards.iter().find_map(|end| pattern.strip_suffix(end))?)?;
    let (_, host) = origin.split_once("://")?;
    if !host.contains('.') || host.contains(['/', ':']) || host.ends_with('.') {
        return None;
    }
    let other = format!("{origin}.other.example/");
    (service.matches(&other) == Ok(true)).then(|| {
        format!("also matches other hosts, such as `{other}`; did you mean `/.*` after the host?")
    })
}

fn check_scopes(client: &OidcClientSettings) -> Option<String> {
    let is_malformed = |scope: &&String| {
        scope.contains([' ', ','])
            || !scope.contains(char::is_alphabetic)
            || matches!(scope.as_str(), "true" | "false")
    };
    if let Some(scope) = client.scopes.iter().find(is_malformed) {
        return Some(format!(
            "permits a scope named `{scope}`; did you mean a list such as `[\"openid\", \"profile\"]`?"
        ));
    }
    let is_listed = client.scopes.iter().any(|scope| scope == OFFLINE_ACCESS);
    (is_listed && !client.permits(OFFLINE_ACCESS)).then(|| {
        "lists `offline_access`, but the client receives no refresh tokens: set \
         `generateRefreshToken`, and allow the grant type `refresh_token`"
            .to_owned()
    })
}

fn check_attribute_names(service: &RegisteredService) -> Option<String> {
    let mut names = service
        .release
        .policies
        .iter()
        .flat_map(|policy| match &policy.selection {
            AttributeSelection::Allowed(names) | AttributeSelection::AllExcept(names) => {
                names.as_slice()
            }
            AttributeSelection::Scope(scope) => scope.claims.as_slice(),
            _ => &[],
        });
    let name = names.find(|name| name.contains([',', '*']))?;
    Some(format!(
        "takes `{name}` as the name of one attribute: list each name in full, as in `[\"mail\", \"cn\"]`"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::connect::OIDC_SERVICE_CLASS;
    use crate::definition::DefinitionReport;

    /// Asserts that a definition with these fields loads, and has only this warning, or none.
    #[track_caller]
    fn assert_warning(fields: &Value, expected: &str) {
        let mut document = json!({ "@class": "org.apereo.cas.services.CasRegisteredService", "id": 1, "name": "n" });
        document
            .as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        let service =
            RegisteredService::parse(&document.to_string(), &mut DefinitionReport::default());
        let warnings = find_warnings(&service.unwrap());
        assert_eq!(
            warnings.len(),
            usize::from(!expected.is_empty()),
            "{fields}: {warnings:?}"
        );
        assert!(
            warnings
                .iter()
                .all(|warning| warning.message.contains(expected)),
            "{warnings:?}"
        );
    }

    #[test]
    fn only_misleading_patterns_get_a_warning() {
        for (pattern, expected) in [
            ("https://app.example.org/*", "did you mean `/.*`?"),
            (r"^https?://app\.example\.org*$", "matches no page"),
            ("https://*.example.org/.*", "matches no subdomain"),
            ("app.example.org/.*", "no scheme"),
            ("https://app.example.org/index.php?page=.*", "`[?]page=`"),
            (r"^https://app\.example\.org.*", "other hosts"),
            ("https://app.example.org", "one URL only"),
            (r"^https://app\.example\.org/.*", ""),
            (r"^https://app\.example\.org([/?#].*)?$", ""),
            (r"^https://app\.example\.org/wiki.*", ""),
            (r"^https://app\.example\.org/a\?b=\d*", ""),
            ("^(https|imaps)://.*", ""),
            ("^https.*", ""),
            (".*", ""),
        ] {
            assert_warning(&json!({ "serviceId": pattern }), expected);
        }
    }

    #[test]
    fn misleading_scopes_and_attributes_get_a_warning() {
        let allow = |names| json!({ "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy", "allowedAttributes": names });
        for (scopes, policy, expected) in [
            (json!(3), Value::Null, "named `3`"),
            (json!("openid email"), Value::Null, "named `openid email`"),
            (json!(["offline_access"]), Value::Null, "no refresh tokens"),
            (json!(["email"]), allow("cn"), "adds no claims"),
            (json!(["openid"]), allow("mail, cn"), "one attribute"),
            (json!(["openid"]), allow("cn"), ""),
            (json!(["openid", "api:read"]), Value::Null, ""),
        ] {
            let fields = json!({
                "@class": OIDC_SERVICE_CLASS, "serviceId": "https://a.example/cb", "clientId": "a",
                "scopes": scopes, "attributeReleasePolicy": policy,
            });
            assert_warning(&fields, expected);
        }
    }
}
