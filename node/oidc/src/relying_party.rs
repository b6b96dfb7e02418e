//! The relying party role: parses a provider's discovery document and validates its tokens.

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::jwk::Jwk;
use crate::jws::{self, ClaimsSet, JwtKind};

/// The placeholder for the tenant in Entra ID's multi-tenant issuer.
pub const TENANT_PLACEHOLDER: &str = "{tenantid}";
/// Google's issuer, the only one that is also accepted without its scheme.
pub const GOOGLE_ISSUER: &str = "https://accounts.google.com";

const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// Not every provider sets `exp` in logout tokens.
const MAX_LOGOUT_TOKEN_AGE: SignedDuration = SignedDuration::from_mins(5);
const MAX_CLAIM_DEPTH: usize = 4;

/// The fields of a discovery document that a relying party needs.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ProviderMetadata {
    /// The `iss` of the provider's tokens.
    pub issuer: String,
    /// Receives authorization requests from browsers.
    pub authorization_endpoint: String,
    /// Exchanges codes for tokens.
    pub token_endpoint: String,
    /// Publishes the provider's public keys.
    pub jwks_uri: String,
    /// Returns additional claims about the user.
    pub userinfo_endpoint: Option<String>,
    /// Receives logout requests from browsers.
    pub end_session_endpoint: Option<String>,
    /// The supported client authentication methods. Empty if unspecified.
    #[serde(default)]
    pub token_endpoint_auth_methods_supported: Vec<String>,
    /// Whether authorization responses include the `iss` parameter (RFC 9207).
    #[serde(default)]
    pub authorization_response_iss_parameter_supported: bool,
}

impl ProviderMetadata {
    /// Returns whether the document names the issuer from which it was fetched. Without this check,
    /// one provider could impersonate another.
    #[must_use]
    pub fn matches_issuer(&self, issuer: &str) -> bool {
        let [actual, expected] = [&self.issuer, issuer].map(|url| url.trim_end_matches('/'));
        match actual.split_once(TENANT_PLACEHOLDER) {
            None => actual == expected,
            Some((prefix, suffix)) => {
                let tenant = expected.strip_prefix(prefix);
                let tenant = tenant.and_then(|rest| rest.strip_suffix(suffix));
                tenant.is_some_and(|tenant| !tenant.contains('/'))
            }
        }
    }

    /// Returns all endpoint URLs.
    pub fn endpoints(&self) -> impl Iterator<Item = &String> {
        let required = [
            &self.authorization_endpoint,
            &self.token_endpoint,
            &self.jwks_uri,
        ];
        let optional = [&self.userinfo_endpoint, &self.end_session_endpoint];
        required.into_iter().chain(optional.into_iter().flatten())
    }
}

/// Why a relying party rejects a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenValidationError {
    /// The token is malformed or not signed by the provider.
    #[error(transparent)]
    Token(#[from] jws::JwsError),
    /// `iss` is wrong.
    #[error("the token is from another issuer")]
    WrongIssuer,
    /// `tid` is wrong.
    #[error("the token is from a tenant that is not allowed")]
    WrongTenant,
    /// `aud` or `azp` is wrong.
    #[error("the token is for another client")]
    WrongAudience,
    /// The token expired this many seconds ago.
    #[error("the token expired {0} s ago; check the clocks")]
    Expired(i64),
    /// The token becomes valid in this many seconds.
    #[error("the token was issued {0} s in the future; check the clocks")]
    NotYetValid(i64),
    /// `nonce` is wrong.
    #[error("the token's nonce does not match the request")]
    WrongNonce,
    /// A logout token lacks the logout event, or has a nonce.
    #[error("the token is for another purpose")]
    NotLogoutToken,
}

/// Validates the tokens that one provider issues to one client.
#[derive(Clone, Copy, Debug)]
pub struct TokenValidator<'a> {
    /// The issuer from the discovery document.
    pub issuer: &'a str,
    /// The allowed tenants. Empty for a provider without tenants.
    pub tenants: &'a [String],
    /// Our client id at the provider.
    pub client_id: &'a str,
    /// The keys of the provider.
    pub keys: &'a [Jwk],
    /// The current time.
    pub now: Timestamp,
    /// The allowed clock skew.
    pub skew: SignedDuration,
}

impl TokenValidator<'_> {
    /// Verifies an ID token. `nonce` is `None` after a refresh.
    ///
    /// # Errors
    ///
    /// Fails if the signature or a claim is invalid.
    pub fn verify_id_token(
        &self,
        token: &str,
        nonce: Option<&str>,
    ) -> Result<ClaimsSet, TokenValidationError> {
        let claims = self.verify_signature(token, JwtKind::IdToken)?;
        let expires_at = claims
            .timestamp("exp")?
            .ok_or(jws::JwsError::InvalidClaim("exp"))?;
        self.check_claims(&claims, expires_at)?;
        if claims.string("nonce")? != nonce {
            return Err(TokenValidationError::WrongNonce);
        }
        match claims.string("sub")? {
            None | Some("") => Err(jws::JwsError::InvalidClaim("sub").into()),
            Some(_) => Ok(claims),
        }
    }

    /// Verifies a logout token. It ends the session `sid`, or all sessions of `sub` if there is no
    /// `sid`.
    ///
    /// # Errors
    ///
    /// Fails if the signature or a claim is invalid.
    pub fn verify_logout_token(&self, token: &str) -> Result<ClaimsSet, TokenValidationError> {
        // The standard recommends the type `logout+jwt`, but does not require it.
        let claims = match self.verify_signature(token, JwtKind::LogoutToken) {
            Err(jws::JwsError::WrongType) => self.verify_signature(token, JwtKind::IdToken),
            verified => verified,
        }?;
        let issued_at = claims
            .timestamp("iat")?
            .ok_or(jws::JwsError::InvalidClaim("iat"))?;
        let max_expiry = issued_at
            .checked_add(MAX_LOGOUT_TOKEN_AGE)
            .unwrap_or(issued_at);
        self.check_claims(
            &claims,
            claims
                .timestamp("exp")?
                .unwrap_or(max_expiry)
                .min(max_expiry),
        )?;
        let events = claims.as_map().get("events");
        let event = events.and_then(|events| events.get(LOGOUT_EVENT));
        if event.is_none() || claims.as_map().contains_key("nonce") {
            return Err(TokenValidationError::NotLogoutToken);
        }
        match claims.string("sid")?.or(claims.string("sub")?) {
            None => Err(jws::JwsError::InvalidClaim("sid").into()),
            Some(_) => Ok(claims),
        }
    }

    /// Verifies a signed userinfo response. The caller must compare `sub`.
    ///
    /// # Errors
    ///
    /// Fails if the signature is invalid, or the response is for another client.
    pub fn verify_userinfo(&self, token: &str) -> Result<ClaimsSet, TokenValidationError> {
        let claims = self.verify_signature(token, JwtKind::IdToken)?;
        match claims.audiences() {
            Ok(audiences) if !audiences.contains(&self.client_id) => {
                Err(TokenValidationError::WrongAudience)
            }
            _ => Ok(claims),
        }
    }

    /// Verifies the signature with a key that may sign for the issuer of the token.
    fn verify_signature(&self, token: &str, kind: JwtKind) -> Result<ClaimsSet, jws::JwsError> {
        let claims = jws::verify(token, kind, self.keys)?;
        let (issuer, tenant) = (
            claims.string("iss")?,
            claims.string("tid").ok().flatten().unwrap_or_default(),
        );
        let may_sign = |key: &&Jwk| {
            key.issuer.as_ref().is_none_or(|key_issuer| {
                Some(&*key_issuer.replace(TENANT_PLACEHOLDER, tenant)) == issuer
            })
        };
        let keys: Vec<Jwk> = self.keys.iter().filter(may_sign).cloned().collect();
        if keys.len() == self.keys.len() {
            Ok(claims)
        } else {
            jws::verify(token, kind, &keys)
        }
    }

    fn check_claims(
        &self,
        claims: &ClaimsSet,
        expires_at: Timestamp,
    ) -> Result<(), TokenValidationError> {
        let mut issuer = self.issuer.to_owned();
        if !self.tenants.is_empty() || issuer.contains(TENANT_PLACEHOLDER) {
            let tenant = claims.string("tid")?.unwrap_or_default();
            let mut tenants = self.tenants.iter();
            if !tenants.any(|allowed| allowed.eq_ignore_ascii_case(tenant)) {
                return Err(TokenValidationError::WrongTenant);
            }
            issuer = issuer.replace(TENANT_PLACEHOLDER, tenant);
        }
        let iss = claims.string("iss")?.unwrap_or_default();
        if iss != issuer
            && !(issuer == GOOGLE_ISSUER && issuer.strip_prefix("https://") == Some(iss))
        {
            return Err(TokenValidationError::WrongIssuer);
        }
        let audiences = claims.audiences()?;
        let is_authorized_party = match claims.string("azp")? {
            Some(party) => party == self.client_id,
            None => audiences.len() == 1,
        };
        if !is_authorized_party || !audiences.contains(&self.client_id) {
            return Err(TokenValidationError::WrongAudience);
        }
        let expired_for = self.now.duration_since(expires_at);
        if expired_for > self.skew {
            return Err(TokenValidationError::Expired(expired_for.as_secs()));
        }
        let issued_at = claims
            .timestamp("iat")?
            .ok_or(jws::JwsError::InvalidClaim("iat"))?;
        let valid_from = claims
            .timestamp("nbf")?
            .map_or(issued_at, |nbf| nbf.max(issued_at));
        match valid_from.duration_since(self.now) {
            starts_in if starts_in > self.skew => {
                Err(TokenValidationError::NotYetValid(starts_in.as_secs()))
            }
            _ => Ok(()),
        }
    }
}

/// Converts claims to string attributes. A member of an object is named `claim.member`, unless a
/// claim already has that name.
#[must_use]
pub fn flatten_claims(claims: &Map<String, Value>) -> Vec<(String, Vec<String>)> {
    let scalar_text = |value: &Value| match value {
        Value::String(scalar_text) => Some(scalar_text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    };
    let mut attributes = Vec::new();
    let mut names = std::collections::BTreeSet::new();
    let mut level = vec![(String::new(), claims)];
    for _ in 0..MAX_CLAIM_DEPTH {
        let mut next_level = Vec::new();
        for (path, members) in level {
            for (name, value) in members {
                let name = format!("{path}{name}");
                let values: Vec<String> = match value {
                    Value::Object(members) => {
                        next_level.push((format!("{name}."), members));
                        continue;
                    }
                    Value::Array(values) => values.iter().filter_map(scalar_text).collect(),
                    value => scalar_text(value).into_iter().collect(),
                };
                if !values.is_empty() && names.insert(name.clone()) {
                    attributes.push((name, values));
                }
            }
        }
        level = next_level;
    }
    attributes
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ISSUER: &str = "https://id.example.edu";
    const NOW: i64 = 1_900_000_000;

    /// Signs and validates a token with some claims overridden. `null` removes a claim.
    fn validate(
        (issuer, tenants): (&str, &[String]),
        kind: JwtKind,
        overrides: Value,
    ) -> Result<ClaimsSet, TokenValidationError> {
        validate_with_key_issuer(None, (issuer, tenants), kind, overrides)
    }

    fn validate_with_key_issuer(
        key_issuer: Option<&str>,
        (issuer, tenants): (&str, &[String]),
        kind: JwtKind,
        overrides: Value,
    ) -> Result<ClaimsSet, TokenValidationError> {
        let mut claims = json!({ "iss": ISSUER, "aud": "castor", "sub": "ada", "iat": NOW, "exp": NOW + 60, "nonce": "n" });
        let claims = claims.as_object_mut().unwrap();
        claims.extend(overrides.as_object().unwrap().clone());
        claims.retain(|_, value| !value.is_null());
        let key = &crate::testdata::private_keys()[0].key;
        let validator = TokenValidator {
            issuer,
            tenants,
            client_id: "castor",
            keys: &[Jwk {
                issuer: key_issuer.map(str::to_owned),
                kid: None,
                key: key.public_key().clone(),
            }],
            now: Timestamp::from_second(NOW).unwrap(),
            skew: SignedDuration::from_secs(60),
        };
        let token = jws::sign(kind, claims, "k", key).unwrap();
        if claims.contains_key("events") {
            validator.verify_logout_token(&token)
        } else {
            validator.verify_id_token(&token, Some("n"))
        }
    }

    #[test]
    fn id_token_must_match_client_nonce_and_time() {
        let invalid_claim = |name| Some(jws::JwsError::InvalidClaim(name).into());
        for (overrides, error) in [
            (json!({}), None),
            (json!({ "aud": ["castor", "b"], "azp": "castor" }), None),
            (json!({ "iat": NOW + 60 }), None),
            (json!({ "exp": NOW - 60 }), None),
            (
                json!({ "iss": "https://b.edu" }),
                Some(TokenValidationError::WrongIssuer),
            ),
            (
                json!({ "iss": "id.example.edu" }),
                Some(TokenValidationError::WrongIssuer),
            ),
            (
                json!({ "aud": "b" }),
                Some(TokenValidationError::WrongAudience),
            ),
            (
                json!({ "aud": ["castor", "b"] }),
                Some(TokenValidationError::WrongAudience),
            ),
            (
                json!({ "azp": "b" }),
                Some(TokenValidationError::WrongAudience),
            ),
            (
                json!({ "exp": NOW - 61 }),
                Some(TokenValidationError::Expired(61)),
            ),
            (
                json!({ "nbf": NOW + 61 }),
                Some(TokenValidationError::NotYetValid(61)),
            ),
            (
                json!({ "nonce": "other" }),
                Some(TokenValidationError::WrongNonce),
            ),
            (
                json!({ "nonce": null }),
                Some(TokenValidationError::WrongNonce),
            ),
            (json!({ "exp": null }), invalid_claim("exp")),
            (json!({ "sub": "" }), invalid_claim("sub")),
        ] {
            let result = validate((ISSUER, &[]), JwtKind::IdToken, overrides.clone());
            assert_eq!(result.err(), error, "{overrides}");
        }
        let schemeless = json!({ "iss": "accounts.google.com" });
        assert!(validate((GOOGLE_ISSUER, &[]), JwtKind::IdToken, schemeless).is_ok());
    }

    #[test]
    fn multi_tenant_issuer_accepts_only_listed_tenants() {
        let (issuer, allowed) = ("https://login.example/{tenantid}/v2.0", ["t1".to_owned()]);
        let error_for = |iss: &str, tid: &str, tenants: &[String]| {
            let claims = json!({ "iss": issuer.replace(TENANT_PLACEHOLDER, iss), "tid": tid });
            validate((issuer, tenants), JwtKind::IdToken, claims).err()
        };
        assert_eq!(error_for("t1", "t1", &allowed), None);
        assert_eq!(
            error_for("t2", "t2", &allowed),
            Some(TokenValidationError::WrongTenant)
        );
        assert_eq!(
            error_for("t2", "t1", &allowed),
            Some(TokenValidationError::WrongIssuer)
        );
        assert_eq!(
            error_for("t1", "t1", &[]),
            Some(TokenValidationError::WrongTenant)
        );
    }

    #[test]
    fn key_is_valid_only_for_its_issuer() {
        let is_valid = |key_issuer| {
            validate_with_key_issuer(
                Some(key_issuer),
                (ISSUER, &[]),
                JwtKind::IdToken,
                json!({ "tid": "example" }),
            )
            .is_ok()
        };
        assert!(is_valid(ISSUER));
        assert!(is_valid("https://id.{tenantid}.edu"));
        assert!(!is_valid("https://other.example.edu"));
    }

    #[test]
    fn logout_token_needs_event_recent_iat_and_no_nonce() {
        let events = json!({ LOGOUT_EVENT: {} });
        let valid = json!({ "events": events, "nonce": null, "exp": null });
        for kind in [JwtKind::LogoutToken, JwtKind::IdToken] {
            assert!(validate((ISSUER, &[]), kind, valid.clone()).is_ok());
        }
        for (overrides, error) in [
            (
                json!({ "events": events }),
                TokenValidationError::NotLogoutToken,
            ),
            (
                json!({ "events": {}, "nonce": null }),
                TokenValidationError::NotLogoutToken,
            ),
            (
                json!({ "events": events, "nonce": null, "iat": NOW - 400 }),
                TokenValidationError::Expired(100),
            ),
        ] {
            let result = validate((ISSUER, &[]), JwtKind::LogoutToken, overrides);
            assert_eq!(result.err(), Some(error));
        }
    }

    #[test]
    fn flattens_nested_claims() {
        let claims = json!({ "id": 7, "a": { "b": "inner", "c": [true, null] }, "a.b": "outer", "none": null });
        let actual = flatten_claims(claims.as_object().unwrap());
        let expected = [("id", "7"), ("a.b", "outer"), ("a.c", "true")];
        let expected = expected.map(|(name, value)| (name.to_owned(), vec![value.to_owned()]));
        assert_eq!(actual, expected);
    }
}
