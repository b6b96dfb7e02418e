//! The provider's OpenID Connect discovery document.

use serde_json::{Value, json};

/// The endpoints and capabilities of a provider.
///
/// Clients configure themselves from this document, so it must list only features that work.
#[derive(Clone, Debug, Default)]
pub struct DiscoveryDocument {
    /// Must equal the `iss` of all tokens and responses, byte for byte.
    pub issuer: String,
    /// Receives authorization requests from browsers.
    pub authorization_endpoint: String,
    /// Exchanges grants for tokens.
    pub token_endpoint: String,
    /// Returns claims about the user.
    pub userinfo_endpoint: String,
    /// Publishes the public keys.
    pub jwks_uri: String,
    /// Receives logout requests from browsers.
    pub end_session_endpoint: String,
    /// Returns the status and claims of a token.
    pub introspection_endpoint: String,
    /// Revokes tokens.
    pub revocation_endpoint: String,
    /// Starts the device authorization grant, if that is enabled.
    pub device_authorization_endpoint: Option<String>,
    /// The algorithms that the keys can sign with. RS256 must be one of them.
    pub algorithms: Vec<&'static str>,
    /// The supported scopes.
    pub scopes: Vec<String>,
    /// The supported claims.
    pub claims: Vec<String>,
    /// The supported authentication levels.
    pub acr_values: Vec<String>,
    /// Languages of the pages.
    pub ui_locales: Vec<String>,
}

impl DiscoveryDocument {
    /// Returns the document as JSON. An array may be empty, but is never `null`.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut grants = vec!["authorization_code", "refresh_token", "client_credentials"];
        let auth_methods = [
            "client_secret_basic",
            "client_secret_post",
            "private_key_jwt",
        ];
        let auth_methods_or_none = [auth_methods.as_slice(), &["none"]].concat();
        let mut document = json!({
            "issuer": self.issuer,
            "authorization_endpoint": self.authorization_endpoint,
            "token_endpoint": self.token_endpoint,
            "userinfo_endpoint": self.userinfo_endpoint,
            "jwks_uri": self.jwks_uri,
            "end_session_endpoint": self.end_session_endpoint,
            "introspection_endpoint": self.introspection_endpoint,
            "revocation_endpoint": self.revocation_endpoint,
            "scopes_supported": self.scopes,
            "claims_supported": self.claims,
            "acr_values_supported": self.acr_values,
            "ui_locales_supported": self.ui_locales,
            "response_types_supported": ["code"],
            "response_modes_supported": ["query", "fragment", "form_post"],
            "prompt_values_supported": ["none", "login", "consent", "select_account"],
            "subject_types_supported": ["public", "pairwise"],
            "claim_types_supported": ["normal"],
            "code_challenge_methods_supported": ["S256"],
            "id_token_signing_alg_values_supported": self.algorithms,
            "token_endpoint_auth_methods_supported": auth_methods_or_none,
            "introspection_endpoint_auth_methods_supported": auth_methods,
            "revocation_endpoint_auth_methods_supported": auth_methods_or_none,
            "claims_parameter_supported": true,
            "request_parameter_supported": false,
            "request_uri_parameter_supported": false,
            "authorization_response_iss_parameter_supported": true,
            "backchannel_logout_supported": true,
            "backchannel_logout_session_supported": true,
            "frontchannel_logout_supported": true,
            "frontchannel_logout_session_supported": true,
        });
        for endpoint in ["token", "introspection", "revocation"] {
            let name = format!("{endpoint}_endpoint_auth_signing_alg_values_supported");
            document[name] = json!(["RS256", "ES256"]);
        }
        if let Some(endpoint) = &self.device_authorization_endpoint {
            document["device_authorization_endpoint"] = endpoint.as_str().into();
            grants.push("urn:ietf:params:oauth:grant-type:device_code");
        }
        document["grant_types_supported"] = grants.into();
        document
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document_has_arrays_and_no_nulls() {
        let mut provider = DiscoveryDocument {
            issuer: "https://sso.example.org/cas/oidc".to_owned(),
            ..DiscoveryDocument::default()
        };
        let document = provider.to_json();
        assert_eq!(document["issuer"], *provider.issuer);
        let members = document.as_object().unwrap();
        assert!(members.values().all(|value| !value.is_null()));
        for (name, value) in members {
            let is_list = name.ends_with("_supported") && !value.is_boolean();
            assert_eq!(value.is_array(), is_list, "{name}");
        }
        assert!(!document.to_string().contains("device"));
        provider.device_authorization_endpoint = Some("https://sso.example.org/device".to_owned());
        let grants = &provider.to_json()["grant_types_supported"];
        assert_eq!(grants.as_array().unwrap().len(), 4);
    }
}
