//! Reads the release policies of `org.apereo.cas.oidc.claims`.

use super::super::is_script;
use super::super::reader::FieldReader;
use crate::oidc::ScopeClaims;

const SCOPE_POLICY_CLASSES: [(&str, &str); 6] = [
    ("OidcOpenIdScopeAttributeReleasePolicy", "openid"),
    ("OidcProfileScopeAttributeReleasePolicy", "profile"),
    ("OidcEmailScopeAttributeReleasePolicy", "email"),
    ("OidcAddressScopeAttributeReleasePolicy", "address"),
    ("OidcPhoneScopeAttributeReleasePolicy", "phone"),
    (
        "OidcOfflineAccessScopeAttributeReleasePolicy",
        "offline_access",
    ),
];

/// Reads the claims of a scope policy. Returns `None` if `class` is not such a policy.
pub(in super::super) fn read_scope_policy(
    policy: &mut FieldReader<'_, '_>,
    class: &str,
) -> Option<ScopeClaims> {
    const KEY: &str = "claimMappings";
    let scope = match class {
        "OidcScopeFreeAttributeReleasePolicy" => None,
        "OidcCustomScopeAttributeReleasePolicy" => {
            Some(policy.required_text("scopeName", 255).unwrap_or_default())
        }
        _ => {
            let (_, scope) = SCOPE_POLICY_CLASSES
                .iter()
                .find(|(name, _)| *name == class)?;
            Some((*scope).to_owned())
        }
    };
    let mut attributes = Vec::new();
    for (claim, mut names) in policy.text_map(KEY).unwrap_or_default() {
        match names.pop() {
            Some(name) if names.is_empty() && !is_script(&name) => attributes.push((claim, name)),
            _ => {
                let message =
                    format!("claim {claim}: needs the name of one attribute; scripts are not run");
                policy.error_at(KEY, &message);
            }
        }
    }
    policy.reject_if_set(
        "attributeFilter",
        "write a ReturnAllowedAttributeReleasePolicy with this filter",
    );
    Some(ScopeClaims {
        scope,
        claims: policy.text_list("allowedAttributes").unwrap_or_default(),
        attributes,
    })
}
