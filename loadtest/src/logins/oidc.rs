//! OIDC clients, and the requests that they send.

use http::{HeaderValue, header};
use serde_json::{Value, json};

use crate::http::{HttpRequest, HttpResponse, encode};

const REDIRECT_URI: &str = "http://127.0.0.1/castor-loadtest/tokens";
const SECRET: &str = "OnlyForThisMeasurement4711";

/// An OIDC client that the load tester registers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TestOidcClient {
    pub(crate) client_id: &'static str,
    id: u32,
    /// How its tokens are signed.
    algorithm: &'static str,
    gets_refresh_tokens: bool,
}

impl TestOidcClient {
    pub(crate) const RSA: Self = Self {
        client_id: "loadtest-rsa",
        id: 991_001,
        algorithm: "RS256",
        gets_refresh_tokens: false,
    };
    pub(crate) const P256: Self = Self {
        client_id: "loadtest-p256",
        id: 991_002,
        algorithm: "ES256",
        gets_refresh_tokens: false,
    };
    pub(crate) const REFRESHING: Self = Self {
        client_id: "loadtest-refresh",
        id: 991_003,
        algorithm: "RS256",
        gets_refresh_tokens: true,
    };

    pub(crate) fn definition(self) -> String {
        let definition = json!({
            "@class": "org.apereo.cas.services.OidcRegisteredService",
            "id": self.id,
            "name": self.client_id,
            "serviceId": format!("^{}$", REDIRECT_URI.replace('.', "\\.")),
            "clientId": self.client_id,
            "clientSecret": SECRET,
            "bypassApprovalPrompt": true,
            "idTokenSigningAlg": self.algorithm,
            "generateRefreshToken": self.gets_refresh_tokens,
        });
        definition.to_string()
    }

    pub(crate) fn authorization_url(self, base: &str) -> String {
        let (client_id, uri) = (self.client_id, encode(REDIRECT_URI));
        format!(
            "{base}/oidc/oidcAuthorize?client_id={client_id}&redirect_uri={uri}&response_type=code&scope=openid%20email"
        )
    }

    /// Extracts the authorization code from a redirect to the client.
    pub(crate) fn extract_code(location: &str) -> Option<String> {
        let query = location.strip_prefix(REDIRECT_URI)?.strip_prefix('?')?;
        let code = query
            .split('&')
            .find_map(|field| field.strip_prefix("code="));
        code.map(str::to_owned)
    }

    fn authenticated_post(self, url: String, fields: &[(&str, &str)]) -> HttpRequest {
        let credentials = [("client_id", self.client_id), ("client_secret", SECRET)];
        let fields = credentials.iter().chain(fields);
        let fields = fields.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        HttpRequest::post_form(url, &fields.collect::<Vec<_>>())
    }

    pub(crate) fn token_request(self, base: &str, code: &str) -> HttpRequest {
        let url = format!("{base}/oidc/oidcAccessToken");
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", REDIRECT_URI),
        ];
        self.authenticated_post(url, &fields)
    }

    pub(crate) fn refresh_request(self, base: &str, token: &str) -> HttpRequest {
        let fields = [("grant_type", "refresh_token"), ("refresh_token", token)];
        self.authenticated_post(format!("{base}/oidc/oidcAccessToken"), &fields)
    }

    pub(crate) fn introspection_request(self, base: &str, token: &str) -> HttpRequest {
        self.authenticated_post(format!("{base}/oidc/introspect"), &[("token", token)])
    }

    pub(crate) fn userinfo_request(base: &str, token: &str) -> HttpRequest {
        let mut request = HttpRequest::get(format!("{base}/oidc/oidcProfile"));
        if let Ok(value) = HeaderValue::try_from(format!("Bearer {token}")) {
            request.headers.insert(header::AUTHORIZATION, value);
        }
        request
    }

    pub(crate) fn access_token(response: &HttpResponse) -> Option<String> {
        Self::json_field(response, "access_token")
    }

    /// A text field of a JSON response.
    pub(crate) fn json_field(response: &HttpResponse, name: &str) -> Option<String> {
        let body: Value = serde_json::from_slice(&response.body).ok()?;
        body.get(name)?.as_str().map(str::to_owned)
    }
}
