//! The side of a client: what it reads of a provider's discovery document, and when a token counts for it.

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::jwk::Jwk;
use crate::jws::{self, ClaimsSet, Kind};

/// Stands for the tenant in the issuer that Entra ID has for many tenants.
pub const ANY_TENANT: &str = "{tenantid}";
/// The one provider that writes its issuer in two ways.
pub const GOOGLE: &str = "https://accounts.google.com";

const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// How long a logout token counts. Not every provider gives it an end.
const LOGOUT_LIFE: SignedDuration = SignedDuration::from_mins(5);
/// How deep members of claims are followed.
const DEPTH_MAX: usize = 4;

/// What a client needs of a discovery document.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Discovered {
    /// The `iss` of its tokens.
    pub issuer: String,
    /// Where browsers bring requests.
    pub authorization_endpoint: String,
    /// Where codes become tokens.
    pub token_endpoint: String,
    /// Where its public keys are.
    pub jwks_uri: String,
    /// Where clients learn more about a person.
    pub userinfo_endpoint: Option<String>,
    /// Where browsers sign out.
    pub end_session_endpoint: Option<String>,
    /// How clients may prove who they are; empty if it does not say.
    #[serde(default)]
    pub token_endpoint_auth_methods_supported: Vec<String>,
    /// Whether each answer has the parameter `iss` (RFC 9207).
    #[serde(default)]
    pub authorization_response_iss_parameter_supported: bool,
}

impl Discovered {
    /// Whether the document belongs to the issuer below which it was found. Otherwise one provider could answer for another.
    #[must_use]
    pub fn is_of(&self, issuer: &str) -> bool {
        let [own, wanted] = [&self.issuer, issuer].map(|one| one.trim_end_matches('/'));
        match own.split_once(ANY_TENANT) {
            None => own == wanted,
            Some((before, after)) => {
                let tenant = wanted.strip_prefix(before);
                let tenant = tenant.and_then(|rest| rest.strip_suffix(after));
                tenant.is_some_and(|tenant| !tenant.contains('/'))
            }
        }
    }

    /// All of its addresses.
    pub fn addresses(&self) -> impl Iterator<Item = &String> {
        let needed = [
            &self.authorization_endpoint,
            &self.token_endpoint,
            &self.jwks_uri,
        ];
        let others = [&self.userinfo_endpoint, &self.end_session_endpoint];
        needed.into_iter().chain(others.into_iter().flatten())
    }
}

/// Why a token does not count for a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It is no token that the provider has signed.
    #[error(transparent)]
    Token(#[from] jws::Error),
    /// `iss` is wrong.
    #[error("the token is from another issuer")]
    Issuer,
    /// `tid` is wrong.
    #[error("the token is from a tenant that is not allowed")]
    Tenant,
    /// `aud` or `azp` is wrong.
    #[error("the token is for another client")]
    Audience,
    /// It ended so many seconds ago.
    #[error("the token expired {0} s ago; check the clocks")]
    Expired(i64),
    /// It begins in so many seconds.
    #[error("the token was issued {0} s in the future; check the clocks")]
    Early(i64),
    /// `nonce` is wrong.
    #[error("the token's nonce does not match the request")]
    Nonce,
    /// A token for a logout is none.
    #[error("the token is for another purpose")]
    Purpose,
}

/// What a token must fit.
#[derive(Clone, Copy, Debug)]
pub struct Expected<'a> {
    /// As the discovery document has it.
    pub issuer: &'a str,
    /// The tenants that count; empty for a provider without tenants.
    pub tenants: &'a [String],
    /// What the provider calls the client.
    pub client_id: &'a str,
    /// The keys of the provider.
    pub keys: &'a [Jwk],
    /// The present time.
    pub now: Timestamp,
    /// How far the clock of the provider may differ.
    pub skew: SignedDuration,
}

impl Expected<'_> {
    /// Verifies an id token. After a refresh it has no nonce.
    ///
    /// # Errors
    ///
    /// Nobody is signed in.
    pub fn id_token(&self, token: &str, nonce: Option<&str>) -> Result<ClaimsSet, Error> {
        let claims = self.verify(token, Kind::IdToken)?;
        let end = claims.time("exp")?.ok_or(jws::Error::Claim("exp"))?;
        self.check(&claims, end)?;
        if claims.text("nonce")? != nonce {
            return Err(Error::Nonce);
        }
        match claims.text("sub")? {
            None | Some("") => Err(jws::Error::Claim("sub").into()),
            Some(_) => Ok(claims),
        }
    }

    /// Verifies a token that ends sessions: that of `sid`, or without it all of `sub`.
    ///
    /// # Errors
    ///
    /// No session ends.
    pub fn logout_token(&self, token: &str) -> Result<ClaimsSet, Error> {
        // The standard only recommends a type of its own.
        let claims = match self.verify(token, Kind::LogoutToken) {
            Err(jws::Error::Type) => self.verify(token, Kind::IdToken),
            verified => verified,
        }?;
        let issued = claims.time("iat")?.ok_or(jws::Error::Claim("iat"))?;
        let latest = issued.checked_add(LOGOUT_LIFE).unwrap_or(issued);
        self.check(&claims, claims.time("exp")?.unwrap_or(latest).min(latest))?;
        let events = claims.all().get("events");
        let event = events.and_then(|events| events.get(LOGOUT_EVENT));
        if event.is_none() || claims.all().contains_key("nonce") {
            return Err(Error::Purpose);
        }
        match claims.text("sid")?.or(claims.text("sub")?) {
            None => Err(jws::Error::Claim("sid").into()),
            Some(_) => Ok(claims),
        }
    }

    /// Verifies a signed response of userinfo. The caller compares `sub`.
    ///
    /// # Errors
    /// The provider has not signed it, or for another client.
    pub fn userinfo(&self, token: &str) -> Result<ClaimsSet, Error> {
        let claims = self.verify(token, Kind::IdToken)?;
        match claims.audiences() {
            Ok(all) if !all.contains(&self.client_id) => Err(Error::Audience),
            _ => Ok(claims),
        }
    }

    /// Verifies the signature with a key that may sign for the issuer of the token.
    fn verify(&self, token: &str, kind: Kind) -> Result<ClaimsSet, jws::Error> {
        let claims = jws::verify(token, kind, self.keys)?;
        let (issuer, tenant) = (
            claims.text("iss")?,
            claims.text("tid").ok().flatten().unwrap_or_default(),
        );
        let may_sign = |key: &&Jwk| {
            key.issuer
                .as_ref()
                .is_none_or(|own| Some(&*own.replace(ANY_TENANT, tenant)) == issuer)
        };
        let keys: Vec<Jwk> = self.keys.iter().filter(may_sign).cloned().collect();
        if keys.len() == self.keys.len() {
            Ok(claims)
        } else {
            jws::verify(token, kind, &keys)
        }
    }

    fn check(&self, claims: &ClaimsSet, end: Timestamp) -> Result<(), Error> {
        let mut issuer = self.issuer.to_owned();
        if !self.tenants.is_empty() || issuer.contains(ANY_TENANT) {
            let tenant = claims.text("tid")?.unwrap_or_default();
            let mut tenants = self.tenants.iter();
            if !tenants.any(|one| one.eq_ignore_ascii_case(tenant)) {
                return Err(Error::Tenant);
            }
            issuer = issuer.replace(ANY_TENANT, tenant);
        }
        let said = claims.text("iss")?.unwrap_or_default();
        if said != issuer && !(issuer == GOOGLE && issuer.strip_prefix("https://") == Some(said)) {
            return Err(Error::Issuer);
        }
        let audiences = claims.audiences()?;
        let is_ours = match claims.text("azp")? {
            Some(party) => party == self.client_id,
            None => audiences.len() == 1,
        };
        if !is_ours || !audiences.contains(&self.client_id) {
            return Err(Error::Audience);
        }
        let late = self.now.duration_since(end);
        if late > self.skew {
            return Err(Error::Expired(late.as_secs()));
        }
        let issued = claims.time("iat")?.ok_or(jws::Error::Claim("iat"))?;
        let begin = claims.time("nbf")?.map_or(issued, |not| not.max(issued));
        match begin.duration_since(self.now) {
            early if early > self.skew => Err(Error::Early(early.as_secs())),
            _ => Ok(()),
        }
    }
}

/// Claims as names with texts. Members of an object are called `claim.member`, unless a claim has this very name.
#[must_use]
pub fn attributes(claims: &Map<String, Value>) -> Vec<(String, Vec<String>)> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    };
    let mut found = Vec::new();
    let mut names = std::collections::BTreeSet::new();
    let mut level = vec![(String::new(), claims)];
    for _ in 0..DEPTH_MAX {
        let mut below = Vec::new();
        for (path, members) in level {
            for (name, value) in members {
                let name = format!("{path}{name}");
                let values: Vec<String> = match value {
                    Value::Object(members) => {
                        below.push((format!("{name}."), members));
                        continue;
                    }
                    Value::Array(values) => values.iter().filter_map(text).collect(),
                    value => text(value).into_iter().collect(),
                };
                if !values.is_empty() && names.insert(name.clone()) {
                    found.push((name, values));
                }
            }
        }
        level = below;
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ISSUER: &str = "https://id.example.edu";
    const NOW: i64 = 1_900_000_000;

    /// What a provider with this issuer and these tenants makes of a token with some claims changed; `null` removes one.
    fn judged(
        (issuer, tenants): (&str, &[String]),
        kind: Kind,
        changes: Value,
    ) -> Result<ClaimsSet, Error> {
        judged_with_key_of(None, (issuer, tenants), kind, changes)
    }

    fn judged_with_key_of(
        key_issuer: Option<&str>,
        (issuer, tenants): (&str, &[String]),
        kind: Kind,
        changes: Value,
    ) -> Result<ClaimsSet, Error> {
        let mut claims = json!({ "iss": ISSUER, "aud": "castor", "sub": "ada", "iat": NOW, "exp": NOW + 60, "nonce": "n" });
        let claims = claims.as_object_mut().unwrap();
        claims.extend(changes.as_object().unwrap().clone());
        claims.retain(|_, value| !value.is_null());
        let key = &crate::testdata::private_keys()[0].key;
        let expected = Expected {
            issuer,
            tenants,
            client_id: "castor",
            keys: &[Jwk {
                issuer: key_issuer.map(str::to_owned),
                kid: None,
                key: key.public().clone(),
            }],
            now: Timestamp::from_second(NOW).unwrap(),
            skew: SignedDuration::from_secs(60),
        };
        let token = jws::sign(kind, claims, "k", key).unwrap();
        match claims.contains_key("events") {
            true => expected.logout_token(&token),
            false => expected.id_token(&token, Some("n")),
        }
    }

    #[test]
    fn an_id_token_counts_only_for_this_client_this_request_and_now() {
        let claim = |name| Some(jws::Error::Claim(name).into());
        for (changes, error) in [
            (json!({}), None),
            (json!({ "aud": ["castor", "b"], "azp": "castor" }), None),
            (json!({ "iat": NOW + 60 }), None),
            (json!({ "exp": NOW - 60 }), None),
            (json!({ "iss": "https://b.edu" }), Some(Error::Issuer)),
            (json!({ "iss": "id.example.edu" }), Some(Error::Issuer)),
            (json!({ "aud": "b" }), Some(Error::Audience)),
            (json!({ "aud": ["castor", "b"] }), Some(Error::Audience)),
            (json!({ "azp": "b" }), Some(Error::Audience)),
            (json!({ "exp": NOW - 61 }), Some(Error::Expired(61))),
            (json!({ "nbf": NOW + 61 }), Some(Error::Early(61))),
            (json!({ "nonce": "other" }), Some(Error::Nonce)),
            (json!({ "nonce": null }), Some(Error::Nonce)),
            (json!({ "exp": null }), claim("exp")),
            (json!({ "sub": "" }), claim("sub")),
        ] {
            let found = judged((ISSUER, &[]), Kind::IdToken, changes.clone());
            assert_eq!(found.err(), error, "{changes}");
        }
        let short = json!({ "iss": "accounts.google.com" });
        assert!(judged((GOOGLE, &[]), Kind::IdToken, short).is_ok());
    }

    #[test]
    fn an_issuer_of_many_tenants_counts_for_the_listed_ones() {
        let (issuer, ours) = ("https://login.example/{tenantid}/v2.0", ["t1".to_owned()]);
        let of = |iss: &str, tid: &str, tenants: &[String]| {
            let claims = json!({ "iss": issuer.replace(ANY_TENANT, iss), "tid": tid });
            judged((issuer, tenants), Kind::IdToken, claims).err()
        };
        assert_eq!(of("t1", "t1", &ours), None);
        assert_eq!(of("t2", "t2", &ours), Some(Error::Tenant));
        assert_eq!(of("t2", "t1", &ours), Some(Error::Issuer));
        assert_eq!(of("t1", "t1", &[]), Some(Error::Tenant));
    }

    #[test]
    fn a_key_counts_only_for_its_own_issuer() {
        let is_valid = |key_issuer| {
            judged_with_key_of(
                Some(key_issuer),
                (ISSUER, &[]),
                Kind::IdToken,
                json!({ "tid": "example" }),
            )
            .is_ok()
        };
        assert!(is_valid(ISSUER));
        assert!(is_valid("https://id.{tenantid}.edu"));
        assert!(!is_valid("https://other.example.edu"));
    }

    #[test]
    fn a_logout_token_is_young_and_no_id_token() {
        let events = json!({ LOGOUT_EVENT: {} });
        let good = json!({ "events": events, "nonce": null, "exp": null });
        for kind in [Kind::LogoutToken, Kind::IdToken] {
            assert!(judged((ISSUER, &[]), kind, good.clone()).is_ok());
        }
        for (changes, error) in [
            (json!({ "events": events }), Error::Purpose),
            (json!({ "events": {}, "nonce": null }), Error::Purpose),
            (
                json!({ "events": events, "nonce": null, "iat": NOW - 400 }),
                Error::Expired(100),
            ),
        ] {
            let found = judged((ISSUER, &[]), Kind::LogoutToken, changes);
            assert_eq!(found.err(), Some(error));
        }
    }

    #[test]
    fn claims_become_texts() {
        let claims = json!({ "id": 7, "a": { "b": "inner", "c": [true, null] }, "a.b": "outer", "none": null });
        let found = attributes(claims.as_object().unwrap());
        let wanted = [("id", "7"), ("a.b", "outer"), ("a.c", "true")];
        let wanted = wanted.map(|(name, value)| (name.to_owned(), vec![value.to_owned()]));
        assert_eq!(found, wanted);
    }
}
