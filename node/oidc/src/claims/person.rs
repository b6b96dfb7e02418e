//! Claims about a person, from the attributes of a directory.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::Value;

use super::Claims;

/// The scopes of the standard, and the usual `groups`, with their claims.
pub const SCOPES: [(&str, &[&str]); 5] = [
    (
        "profile",
        &[
            "name",
            "family_name",
            "given_name",
            "middle_name",
            "nickname",
            "preferred_username",
            "profile",
            "picture",
            "website",
            "gender",
            "birthdate",
            "zoneinfo",
            "locale",
            "updated_at",
        ],
    ),
    ("email", &["email", "email_verified"]),
    ("address", &["address"]),
    ("groups", &["groups"]),
    ("phone", &["phone_number", "phone_number_verified"]),
];

/// The members of `address`.
const ADDRESS: [&str; 6] = [
    "formatted",
    "street_address",
    "locality",
    "region",
    "postal_code",
    "country",
];

/// The attributes that directories usually have for a claim. Those that are written in another way are left out.
const USUAL: [(&str, &[&str]); 11] = [
    ("name", &["displayName", "cn"]),
    ("family_name", &["sn", "surname"]),
    ("given_name", &["givenName"]),
    ("preferred_username", &["uid", "sAMAccountName"]),
    ("email", &["mail"]),
    ("phone_number", &["telephoneNumber"]),
    ("street_address", &["street"]),
    ("locality", &["l"]),
    ("region", &["st"]),
    ("postal_code", &["postalCode"]),
    ("groups", &["memberOf", "isMemberOf"]),
];

/// Claims that are a list, also when it has one value. Written without underscores and in lower case.
const LISTS: [&str; 8] = [
    "groups",
    "roles",
    "memberof",
    "ismemberof",
    "entitlements",
    "edupersonentitlement",
    "edupersonaffiliation",
    "edupersonscopedaffiliation",
];

/// How the claims of this installation are named, beyond the standard.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// The attribute of a claim. The claim keeps its name.
    pub attributes: BTreeMap<String, String>,
    /// The claims of further scopes.
    pub scopes: BTreeMap<String, Vec<String>>,
    /// Whether the mail addresses of accounts are verified.
    pub is_email_verified: bool,
}

impl Names {
    /// The claims that a scope stands for.
    #[must_use]
    pub fn of_scope(&self, scope: &str) -> Vec<&str> {
        if let Some(own) = self.scopes.get(scope) {
            return own.iter().map(String::as_str).collect();
        }
        let standard = SCOPES.iter().find(|(name, _)| *name == scope);
        standard
            .map(|(_, claims)| claims.to_vec())
            .unwrap_or_default()
    }

    /// Those of the claims for which the person has an attribute. A definition that releases attributes without scopes
    /// gives their names.
    pub fn select<'a>(
        &self,
        claims: impl IntoIterator<Item = &'a str>,
        attributes: &[(String, Vec<String>)],
    ) -> Claims {
        let claims = claims.into_iter();
        let found =
            claims.filter_map(|claim| Some((claim.to_owned(), self.value(claim, attributes)?)));
        found.collect()
    }

    /// Whether one of these attributes stands for a claim.
    #[must_use]
    pub fn has(&self, claim: &str, attributes: &[String]) -> bool {
        let with_value = |name: &String| (name.clone(), vec![String::new()]);
        let attributes: Vec<_> = attributes.iter().map(with_value).collect();
        let parts = ADDRESS.iter().filter(|_| claim == "address");
        let mut claims = parts.copied().chain([claim]);
        claims.any(|claim| self.values(claim, &attributes).is_some())
    }

    fn value(&self, claim: &str, attributes: &[(String, Vec<String>)]) -> Option<Value> {
        if claim == "address" {
            let whole = self
                .values("address", attributes)
                .map(|values| json_value("formatted", values));
            let members = self.select(ADDRESS, attributes);
            let whole = whole.flatten().map(|whole| ("formatted".to_owned(), whole));
            let address: Claims = whole.into_iter().chain(members).collect();
            return (!address.is_empty()).then(|| address.into());
        }
        json_value(claim, self.values(claim, attributes)?)
    }

    /// The values of the attribute that is set for a claim, has its name, or usually stands for it.
    fn values<'a>(
        &self,
        claim: &str,
        attributes: &'a [(String, Vec<String>)],
    ) -> Option<&'a [String]> {
        let find = |name: &str| {
            let found = attributes
                .iter()
                .find(|(other, _)| other.eq_ignore_ascii_case(name));
            found
                .map(|(_, values)| values.as_slice())
                .filter(|values| !values.is_empty())
        };
        if let Some(name) = self.attributes.get(claim) {
            return find(name);
        }
        let usual = USUAL.iter().find(|(name, _)| *name == claim);
        let usual = usual.map(|(_, names)| *names).unwrap_or_default();
        find(claim).or_else(|| usual.iter().find_map(|name| find(name)))
    }
}

/// The value in the type that clients expect. Strict ones refuse a text as `email_verified`.
fn json_value(claim: &str, values: &[String]) -> Option<Value> {
    let first = values.first()?;
    let plain = claim.replace('_', "").to_ascii_lowercase();
    let is_standard =
        ADDRESS.contains(&claim) || SCOPES.iter().any(|(_, claims)| claims.contains(&claim));
    match claim {
        "email_verified" | "phone_number_verified" => first
            .to_ascii_lowercase()
            .parse::<bool>()
            .ok()
            .map(Value::from),
        "updated_at" => {
            let date = || first.parse::<Timestamp>().map(Timestamp::as_second);
            first.parse().or_else(|_| date()).ok().map(Value::from)
        }
        _ if LISTS.contains(&plain.as_str()) => Some(values.into()),
        _ if is_standard || values.len() == 1 => Some(first.as_str().into()),
        _ => Some(values.into()),
    }
}
