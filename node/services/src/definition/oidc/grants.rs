//! Parses a client's grant types and response types.

use super::super::reader::FieldReader;
use crate::oidc::AllowedGrant;

pub(super) const GRANT_TYPES_KEY: &str = "supportedGrantTypes";
const RESPONSE_TYPES_KEY: &str = "supportedResponseTypes";
const REFRESH_KEY: &str = "generateRefreshToken";

const SUPPORTED_GRANTS: [(&str, AllowedGrant); 5] = [
    ("authorization_code", AllowedGrant::AuthorizationCode),
    ("refresh_token", AllowedGrant::RefreshToken),
    ("client_credentials", AllowedGrant::ClientCredentials),
    ("device_code", AllowedGrant::DeviceCode),
    (
        "urn:ietf:params:oauth:grant-type:device_code",
        AllowedGrant::DeviceCode,
    ),
];

/// The grant types of a client that lists none. Apereo CAS allows all in that case. Castor requires
/// the other two to be listed explicitly: device codes can be used for phishing, and a resource
/// server may mistake a client's own token for a user's.
const DEFAULT_GRANTS: [AllowedGrant; 2] =
    [AllowedGrant::AuthorizationCode, AllowedGrant::RefreshToken];

pub(super) fn read(fields: &mut FieldReader<'_, '_>, is_public: bool) -> Vec<AllowedGrant> {
    let grant_names = read_lowercase_list(fields, GRANT_TYPES_KEY);
    let find = |name: &String| {
        SUPPORTED_GRANTS
            .iter()
            .find(|(supported, _)| supported == name)
    };
    let mut grants: Vec<AllowedGrant> = if grant_names.is_empty() {
        DEFAULT_GRANTS.to_vec()
    } else {
        grant_names
            .iter()
            .filter_map(find)
            .map(|(_, grant)| *grant)
            .collect()
    };
    let unsupported: Vec<&String> = grant_names
        .iter()
        .filter(|name| find(name).is_none())
        .collect();
    report_unsupported(fields, GRANT_TYPES_KEY, &unsupported, grants.is_empty());

    let response_types = read_lowercase_list(fields, RESPONSE_TYPES_KEY);
    let is_code = |name: &&String| ["code", "device_code"].contains(&name.as_str());
    let unsupported: Vec<&String> = response_types
        .iter()
        .filter(|name| !is_code(name))
        .collect();
    report_unsupported(
        fields,
        RESPONSE_TYPES_KEY,
        &unsupported,
        !response_types.is_empty() && unsupported.len() == response_types.len(),
    );
    if !response_types.is_empty() && !response_types.iter().any(|name| name == "code") {
        grants.retain(|grant| *grant != AllowedGrant::AuthorizationCode);
    }
    if grant_names.is_empty() && response_types.iter().any(|name| name == "device_code") {
        grants.push(AllowedGrant::DeviceCode);
    }

    let allows_refresh = fields.flag(REFRESH_KEY, false);
    if allows_refresh && !grants.contains(&AllowedGrant::RefreshToken) {
        let message = "has no effect, because supportedGrantTypes lacks refresh_token";
        fields.warn_at(REFRESH_KEY, message);
    }
    // A public client does not authenticate, so anyone could use `client_credentials` in its name.
    grants.retain(|grant| match grant {
        AllowedGrant::RefreshToken => allows_refresh,
        AllowedGrant::ClientCredentials => !is_public,
        AllowedGrant::AuthorizationCode | AllowedGrant::DeviceCode => true,
    });
    grants.dedup();
    grants
}

/// Reads a list of names in lowercase. Older definitions use uppercase.
fn read_lowercase_list(fields: &mut FieldReader<'_, '_>, key: &str) -> Vec<String> {
    let names = fields.text_list(key).unwrap_or_default();
    let names = names.iter().map(|name| name.trim().to_ascii_lowercase());
    names.filter(|name| !name.is_empty()).collect()
}

/// Warns of unsupported types, or reports an error if no supported type remains.
fn report_unsupported(
    fields: &mut FieldReader<'_, '_>,
    key: &str,
    unsupported: &[&String],
    none_supported: bool,
) {
    let names: Vec<&str> = unsupported.iter().map(|name| name.as_str()).collect();
    let names = names.join(", ");
    let replacement = match key {
        GRANT_TYPES_KEY => "authorization_code",
        _ => "code",
    };
    if none_supported {
        let message = format!(
            "{names}: not supported, because the password or the token could be exposed. Write \
             {replacement}, and configure the client to use it"
        );
        fields.error_at(key, &message);
    } else if !unsupported.is_empty() {
        let message = format!("{names}: has no effect; the client must use one of the others");
        fields.warn_at(key, &message);
    }
}
