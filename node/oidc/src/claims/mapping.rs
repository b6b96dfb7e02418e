//! Maps a user's directory attributes to claims.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::Value;

use super::Claims;

/// The claim that many clients use as the name of the account.
pub const PREFERRED_USERNAME: &str = "preferred_username";

/// The standard scopes and the common `groups` scope, with their claims.
pub const STANDARD_SCOPES: [(&str, &[&str]); 5] = [
    (
        "profile",
        &[
            "name",
            "family_name",
            "given_name",
            "middle_name",
            "nickname",
            PREFERRED_USERNAME,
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

const ADDRESS_MEMBERS: [&str; 6] = [
    "formatted",
    "street_address",
    "locality",
    "region",
    "postal_code",
    "country",
];

/// The directory attributes that commonly hold each claim. Attributes whose values have a different
/// format are omitted.
const DEFAULT_ATTRIBUTES: [(&str, &[&str]); 11] = [
    ("name", &["displayName", "cn"]),
    ("family_name", &["sn", "surname"]),
    ("given_name", &["givenName"]),
    (PREFERRED_USERNAME, &["uid", "sAMAccountName"]),
    ("email", &["mail"]),
    ("phone_number", &["telephoneNumber"]),
    ("street_address", &["street"]),
    ("locality", &["l"]),
    ("region", &["st"]),
    ("postal_code", &["postalCode"]),
    ("groups", &["memberOf", "isMemberOf"]),
];

/// Claims that are an array even with a single value. The names are in lower case, without
/// underscores.
const ARRAY_CLAIMS: [&str; 8] = [
    "groups",
    "roles",
    "memberof",
    "ismemberof",
    "entitlements",
    "edupersonentitlement",
    "edupersonaffiliation",
    "edupersonscopedaffiliation",
];

/// The configured claim mappings and custom scopes.
#[derive(Clone, Debug, Default)]
pub struct ClaimMapping {
    /// Maps a claim name to the attribute that supplies its value.
    pub attributes: BTreeMap<String, String>,
    /// Maps a custom scope to its claims.
    pub scopes: BTreeMap<String, Vec<String>>,
    /// Whether users' email addresses are considered verified.
    pub is_email_verified: bool,
    /// Whether `preferred_username` has no default attributes, so that the user name takes their
    /// place.
    pub prefers_user_name: bool,
}

impl ClaimMapping {
    /// Returns the names of the claims in a scope.
    #[must_use]
    pub fn scope_claims(&self, scope: &str) -> Vec<&str> {
        if let Some(custom) = self.scopes.get(scope) {
            return custom.iter().map(String::as_str).collect();
        }
        let standard = STANDARD_SCOPES.iter().find(|(name, _)| *name == scope);
        standard
            .map(|(_, claims)| claims.to_vec())
            .unwrap_or_default()
    }

    /// Builds each claim in `claims` for which the user has an attribute. For a service that
    /// releases attributes without scopes, pass the attribute names.
    pub fn build_claims<'a>(
        &self,
        claims: impl IntoIterator<Item = &'a str>,
        attributes: &[(String, Vec<String>)],
    ) -> Claims {
        let claims = claims.into_iter();
        let entries = claims
            .filter_map(|claim| Some((claim.to_owned(), self.claim_value(claim, attributes)?)));
        entries.collect()
    }

    /// Returns whether one of `attributes` supplies the claim.
    #[must_use]
    pub fn has_attribute_for(&self, claim: &str, attributes: &[String]) -> bool {
        let with_value = |name: &String| (name.clone(), vec![String::new()]);
        let attributes: Vec<_> = attributes.iter().map(with_value).collect();
        let parts = ADDRESS_MEMBERS.iter().filter(|_| claim == "address");
        let mut claims = parts.copied().chain([claim]);
        claims.any(|claim| self.attribute_values(claim, &attributes).is_some())
    }

    fn claim_value(&self, claim: &str, attributes: &[(String, Vec<String>)]) -> Option<Value> {
        if claim == "address" {
            let formatted = self
                .attribute_values("address", attributes)
                .map(|values| to_json_value("formatted", values));
            let members = self.build_claims(ADDRESS_MEMBERS, attributes);
            let formatted = formatted
                .flatten()
                .map(|formatted| ("formatted".to_owned(), formatted));
            let address: Claims = formatted.into_iter().chain(members).collect();
            return (!address.is_empty()).then(|| address.into());
        }
        to_json_value(claim, self.attribute_values(claim, attributes)?)
    }

    /// Returns the values of the attribute that is mapped to the claim. Without a mapping, tries
    /// the claim's own name and then the default attributes.
    fn attribute_values<'a>(
        &self,
        claim: &str,
        attributes: &'a [(String, Vec<String>)],
    ) -> Option<&'a [String]> {
        let find = |name: &str| {
            let attribute = attributes
                .iter()
                .find(|(other, _)| other.eq_ignore_ascii_case(name));
            attribute
                .map(|(_, values)| values.as_slice())
                .filter(|values| !values.is_empty())
        };
        if let Some(name) = self.attributes.get(claim) {
            return find(name);
        }
        if claim == PREFERRED_USERNAME && self.prefers_user_name {
            return find(claim);
        }

        let defaults = DEFAULT_ATTRIBUTES.iter().find(|(name, _)| *name == claim);
        let defaults = defaults.map(|(_, names)| *names).unwrap_or_default();
        find(claim).or_else(|| defaults.iter().find_map(|name| find(name)))
    }
}

/// Converts values to the JSON type that clients expect. Strict clients reject a string in
/// `email_verified`.
fn to_json_value(claim: &str, values: &[String]) -> Option<Value> {
    let first = values.first()?;
    let normalized = claim.replace('_', "").to_ascii_lowercase();
    let is_standard = ADDRESS_MEMBERS.contains(&claim)
        || STANDARD_SCOPES
            .iter()
            .any(|(_, claims)| claims.contains(&claim));
    match claim {
        "email_verified" | "phone_number_verified" => first
            .to_ascii_lowercase()
            .parse::<bool>()
            .ok()
            .map(Value::from),
        "updated_at" => {
            let parse_date = || first.parse::<Timestamp>().map(Timestamp::as_second);
            first
                .parse()
                .or_else(|_| parse_date())
                .ok()
                .map(Value::from)
        }
        _ if ARRAY_CLAIMS.contains(&normalized.as_str()) => Some(values.into()),
        _ if is_standard || values.len() == 1 => Some(first.as_str().into()),
        _ => Some(values.into()),
    }
}
