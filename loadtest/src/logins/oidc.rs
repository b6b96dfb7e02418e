//! OIDC clients, and the requests that they send.

use http::{HeaderValue, header};
use serde_json::{Value, json};

use crate::http::{Answer, HttpRequest, encode};

const REDIRECT_URI: &str = "http://127.0.0.1/castor-loadtest/tokens";
const SECRET: &str = "OnlyForThisMeasurement4711";

/// An application.
#[derive(Debug, Clone, Copy)]
pub(crate) struct App {
    pub(crate) client_id: &'static str,
    id: u32,
    /// How its tokens are signed.
    algorithm: &'static str,
    gets_refresh_tokens: bool,
}

impl App {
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

    /// What the browser asks for.
    pub(crate) fn request(self, base: &str) -> String {
        let (client_id, uri) = (self.client_id, encode(REDIRECT_URI));
        format!(
            "{base}/oidc/oidcAuthorize?client_id={client_id}&redirect_uri={uri}&response_type=code&scope=openid%20email"
        )
    }

    /// The code in the address to which the browser is sent.
    pub(crate) fn code_in(location: &str) -> Option<String> {
        let query = location.strip_prefix(REDIRECT_URI)?.strip_prefix('?')?;
        let code = query
            .split('&')
            .find_map(|field| field.strip_prefix("code="));
        code.map(str::to_owned)
    }

    fn post(self, url: String, fields: &[(&str, &str)]) -> HttpRequest {
        let own = [("client_id", self.client_id), ("client_secret", SECRET)];
        let fields = own.iter().chain(fields);
        let fields = fields.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        HttpRequest::post_form(url, &fields.collect::<Vec<_>>())
    }

    pub(crate) fn exchange(self, base: &str, code: &str) -> HttpRequest {
        let url = format!("{base}/oidc/oidcAccessToken");
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", REDIRECT_URI),
        ];
        self.post(url, &fields)
    }

    pub(crate) fn refresh(self, base: &str, token: &str) -> HttpRequest {
        let fields = [("grant_type", "refresh_token"), ("refresh_token", token)];
        self.post(format!("{base}/oidc/oidcAccessToken"), &fields)
    }

    pub(crate) fn introspection(self, base: &str, token: &str) -> HttpRequest {
        self.post(format!("{base}/oidc/introspect"), &[("token", token)])
    }

    pub(crate) fn userinfo(base: &str, token: &str) -> HttpRequest {
        let mut call = HttpRequest::get(format!("{base}/oidc/oidcProfile"));
        if let Ok(value) = HeaderValue::try_from(format!("Bearer {token}")) {
            call.headers.insert(header::AUTHORIZATION, value);
        }
        call
    }

    pub(crate) fn access_token(answer: &Answer) -> Option<String> {
        Self::field(answer, "access_token")
    }

    /// A text field of a JSON response.
    pub(crate) fn field(answer: &Answer, name: &str) -> Option<String> {
        let body: Value = serde_json::from_slice(&answer.body).ok()?;
        body.get(name)?.as_str().map(str::to_owned)
    }
}
