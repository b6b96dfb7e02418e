//! Reads in which ways an application may get tokens.

use super::super::reader::Fields;
use crate::oidc::Grant;

const GRANTS: &str = "supportedGrantTypes";
const ANSWERS: &str = "supportedResponseTypes";
const REFRESH: &str = "generateRefreshToken";

const KNOWN: [(&str, Grant); 5] = [
    ("authorization_code", Grant::AuthorizationCode),
    ("refresh_token", Grant::RefreshToken),
    ("client_credentials", Grant::ClientCredentials),
    ("device_code", Grant::DeviceCode),
    (
        "urn:ietf:params:oauth:grant-type:device_code",
        Grant::DeviceCode,
    ),
];

/// Those of an application that names none. In Apereo CAS it could use all of them. But with a device's code strangers can trick
/// people, and a service may take an application's own token for that of a person, so these two have to be named.
const USUAL: [Grant; 2] = [Grant::AuthorizationCode, Grant::RefreshToken];

pub(super) fn read(fields: &mut Fields<'_, '_>, is_public: bool) -> Vec<Grant> {
    let listed = listed(fields, GRANTS);
    let find = |name: &String| KNOWN.iter().find(|(known, _)| known == name);
    let mut grants: Vec<Grant> = match listed.is_empty() {
        true => USUAL.to_vec(),
        false => listed
            .iter()
            .filter_map(find)
            .map(|(_, grant)| *grant)
            .collect(),
    };
    let others: Vec<&String> = listed.iter().filter(|name| find(name).is_none()).collect();
    tell(fields, GRANTS, &others, grants.is_empty());

    let answers = self::listed(fields, ANSWERS);
    let is_code = |name: &&String| ["code", "device_code"].contains(&name.as_str());
    let others: Vec<&String> = answers.iter().filter(|name| !is_code(name)).collect();
    tell(
        fields,
        ANSWERS,
        &others,
        !answers.is_empty() && others.len() == answers.len(),
    );
    if !answers.is_empty() && !answers.iter().any(|name| name == "code") {
        grants.retain(|grant| *grant != Grant::AuthorizationCode);
    }
    if listed.is_empty() && answers.iter().any(|name| name == "device_code") {
        grants.push(Grant::DeviceCode);
    }

    let refreshes = fields.flag(REFRESH, false);
    if refreshes && !grants.contains(&Grant::RefreshToken) {
        let says = "has no effect, because supportedGrantTypes lacks refresh_token";
        fields.warn_at(REFRESH, says);
    }
    // Without a proof it would be a grant for everybody.
    grants.retain(|grant| match grant {
        Grant::RefreshToken => refreshes,
        Grant::ClientCredentials => !is_public,
        Grant::AuthorizationCode | Grant::DeviceCode => true,
    });
    grants.dedup();
    grants
}

/// Names in lower case. Older definitions have them in capitals.
fn listed(fields: &mut Fields<'_, '_>, key: &str) -> Vec<String> {
    let names = fields.texts(key).unwrap_or_default();
    let names = names.iter().map(|name| name.trim().to_ascii_lowercase());
    names.filter(|name| !name.is_empty()).collect()
}

/// Tells which ways do not exist here: an error if no other is left.
fn tell(fields: &mut Fields<'_, '_>, key: &str, others: &[&String], are_all: bool) {
    let names: Vec<&str> = others.iter().map(|name| name.as_str()).collect();
    let names = names.join(", ");
    let instead = match key {
        GRANTS => "authorization_code",
        _ => "code",
    };
    if are_all {
        let says = format!(
            "{names}: not supported, because the password or the token could be exposed. Write \
             {instead}, and configure the client to use it"
        );
        fields.error_at(key, &says);
    } else if !others.is_empty() {
        let says = format!("{names}: has no effect; the client must use one of the others");
        fields.warn_at(key, &says);
    }
}
