//! The fixture of the OIDC tests: nodes with a signing key, and their registered clients.

use std::collections::BTreeMap;

use aws_lc_rs::hmac;
use axum::Router;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_cluster::documents::OIDC_KEY;
use castor_cluster::documents::oidc_key::StoredOidcKey;
use castor_cluster::documents::saml_key::SigningKeyState;
use castor_documents::DocumentId;
use castor_oidc::jwk::{self, Jwk, PrivateJwk};
use castor_oidc::jws::{self, JwtKind};
use castor_replication::engine::Config;
use castor_web::form::{Form, encode};
use serde_json::{Map, Value, json};

use crate::factors::submit_password;
use crate::util::{Browser, ClusterOptions, TestCluster, TestResponse};

pub(super) const AUTHORIZE: &str = "/cas/oidc/oidcAuthorize";
pub(super) const TOKEN_ENDPOINT: &str = "/cas/oidc/oidcAccessToken";
pub(super) const USERINFO: &str = "/cas/oidc/oidcProfile";
pub(super) const ISSUER: &str = "https://sso.example.edu/cas/oidc";
/// The example from RFC 7636.
pub(super) const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
const CHALLENGE: &str = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";
/// The authorization parameters that match [`VERIFIER`].
pub(super) const PKCE: [(&str, &str); 2] = [
    ("code_challenge", CHALLENGE),
    ("code_challenge_method", "S256"),
];

pub(super) const CASUSER: (&str, &str) = ("casuser", "Mellon");
/// A user with an attribute for each standard scope.
pub(super) const JANE: (&str, &str) = ("jdoe7", "Mellon");

/// The credentials and redirect URI that a client sends.
#[derive(Debug, Clone, Copy)]
pub(super) struct TestClient {
    pub(super) client_id: &'static str,
    pub(super) redirect_uri: &'static str,
    pub(super) secret: &'static str,
}

/// A confidential client.
pub(super) const NOTES: TestClient = TestClient {
    client_id: "notes",
    redirect_uri: "https://notes.example.edu/cb",
    secret: "Notes4711Secret",
};
/// A confidential client whose redirect URIs are registered as a pattern.
pub(super) const WIKI: TestClient = TestClient {
    client_id: "wiki",
    redirect_uri: "https://wiki.example.edu/cb/1",
    secret: "Wiki4712Secret",
};
/// A public client: a native app without a secret.
pub(super) const PHONE: TestClient = TestClient {
    client_id: "phone",
    redirect_uri: "org.example.phone:/cb",
    secret: "",
};
/// A client that authenticates with `private_key_jwt`.
pub(super) const SIGNER: TestClient = TestClient {
    client_id: "signer",
    redirect_uri: "https://signer.example.edu/cb",
    secret: "",
};

/// A client that admits only faculty members.
pub(super) const CLUB: TestClient = TestClient {
    client_id: "club",
    redirect_uri: "https://club.example.edu/cb",
    secret: "Club4713Secret",
};
/// A client with SSO disabled.
pub(super) const SAFE: TestClient = TestClient {
    client_id: "safe",
    redirect_uri: "https://safe.example.edu/cb",
    secret: "Safe4714Secret",
};

/// A client with front-channel logout at [`FRAMED_LOGOUT`].
pub(super) const FRAMED: TestClient = TestClient {
    client_id: "framed",
    redirect_uri: "https://framed.example.edu/cb",
    secret: "Framed4715Secret",
};
pub(super) const FRAMED_LOGOUT: &str = "https://framed.example.edu/out?from=castor";
/// A client that uses the client credentials grant.
pub(super) const ROBOT: TestClient = TestClient {
    client_id: "robot",
    redirect_uri: "",
    secret: "Robot4715Secret",
};

/// A client that uses the device authorization grant.
pub(super) const SCREEN: TestClient = TestClient {
    client_id: "screen",
    redirect_uri: "",
    secret: "",
};

/// The keys of [`SIGNER`].
pub(super) fn client_keys() -> Vec<PrivateJwk> {
    jwk::parse_keystore(include_str!("../../../oidc/testdata/keystore.jwks")).unwrap()
}

pub(super) fn client_definitions() -> Vec<&'static str> {
    let public = client_keys().into_iter().map(|key| Jwk {
        issuer: None,
        kid: Some(key.kid),
        key: key.key.public_key().clone(),
    });
    let keys = jwk::to_jwks(&public.collect::<Vec<_>>()).to_string();
    let define = |id: u32, client: TestClient, service_id: &str, overrides: Value| {
        let mut definition = json!({
            "@class": "org.apereo.cas.services.OidcRegisteredService",
            "id": id, "name": client.client_id, "serviceId": service_id, "clientId": client.client_id,
            "scopes": ["openid", "profile", "email", "offline_access"],
            "generateRefreshToken": true, "bypassApprovalPrompt": true,
        });
        for (name, value) in overrides.as_object().unwrap() {
            definition[name] = value.clone();
        }
        &*definition.to_string().leak()
    };
    let exact = |client: TestClient| format!("^{}$", client.redirect_uri.replace('.', "\\."));
    let secret = |client: TestClient| json!({ "clientSecret": client.secret });
    let phone =
        json!({ "tokenEndpointAuthenticationMethod": "none", "userProfileViewType": "FLAT" });
    let signer = json!({ "tokenEndpointAuthenticationMethod": "private_key_jwt", "jwks": keys });
    let strategy = "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy";
    let club = json!({ "clientSecret": CLUB.secret, "accessStrategy": {
        "@class": strategy, "requiredAttributes": { "memberOf": ["faculty"] },
    }});
    let safe = json!({ "clientSecret": SAFE.secret, "accessStrategy": {
        "@class": strategy, "ssoEnabled": false,
    }});
    let framed = json!({
        "clientSecret": FRAMED.secret, "logoutType": "FRONT_CHANNEL", "logoutUrl": FRAMED_LOGOUT,
    });
    let robot = json!({
        "clientSecret": ROBOT.secret, "scopes": ["openid", "read", "write"],
        "supportedGrantTypes": ["client_credentials"],
    });
    let screen = json!({
        "tokenEndpointAuthenticationMethod": "none",
        "supportedGrantTypes": ["device_code", "refresh_token"],
    });
    vec![
        define(98, FRAMED, &exact(FRAMED), framed),
        define(97, SCREEN, "screen", screen),
        define(96, ROBOT, "robot", robot),
        define(94, CLUB, &exact(CLUB), club),
        define(95, SAFE, &exact(SAFE), safe),
        define(90, NOTES, &exact(NOTES), secret(NOTES)),
        define(
            91,
            WIKI,
            "^https://wiki\\.example\\.edu/cb/.*",
            secret(WIKI),
        ),
        define(92, PHONE, &exact(PHONE), phone),
        define(93, SIGNER, &exact(SIGNER), signer),
    ]
}

pub(super) struct OidcFixture {
    pub(super) cluster: TestCluster,
}

impl OidcFixture {
    pub(super) async fn start(nodes: usize) -> Self {
        Self::start_tuned(nodes, |_| {}).await
    }

    /// Starts nodes with a modified engine configuration.
    pub(super) async fn start_tuned(nodes: usize, tune: fn(&mut Config)) -> Self {
        Self::start_with_settings(nodes, tune, &[]).await
    }

    pub(super) async fn start_with_settings(
        nodes: usize,
        tune: fn(&mut Config),
        settings: &[(&'static str, &'static str)],
    ) -> Self {
        let options = ClusterOptions {
            settings: settings.to_vec(),
            services: client_definitions(),
            tune: Some(tune),
            ..ClusterOptions::default()
        };
        Self::start_with(nodes, options).await
    }

    /// Starts one node with only [`NOTES`]. `overrides` is merged into its definition, where `null`
    /// removes a member.
    pub(super) async fn with_notes(overrides: Value) -> Self {
        let mut definition = json!({
         "@class": "org.apereo.cas.services.OidcRegisteredService", "id": 90, "name": "Notes", "serviceId": NOTES.redirect_uri,
         "clientId": NOTES.client_id, "clientSecret": NOTES.secret, "generateRefreshToken": true, "bypassApprovalPrompt": true,
         "scopes": ["openid", "profile", "email", "groups"],
        });
        let members = definition.as_object_mut().unwrap();
        members.extend(overrides.as_object().unwrap().clone());
        members.retain(|_, value| !value.is_null());
        Self::start_with(
            1,
            ClusterOptions {
                services: vec![definition.to_string().leak()],
                ..ClusterOptions::default()
            },
        )
        .await
    }

    /// Starts nodes with the clients in `options`.
    pub(super) async fn start_with(nodes: usize, mut options: ClusterOptions) -> Self {
        let public_url = ("http.public_url", "https://sso.example.edu/cas");
        options.settings.push(public_url);
        let cluster = TestCluster::start(nodes, options).await;
        let key = StoredOidcKey {
            state: SigningKeyState::Active,
            kid: "test".to_owned(),
            private_key: include_str!("../../../saml/testdata/idp.key").to_owned(),
        };
        let id = DocumentId::new(OIDC_KEY, &*key.kid);
        cluster.store_document(id, Some(key.to_text())).await;
        Self { cluster }
    }

    pub(super) fn router(&self, node: usize) -> &Router {
        &self.cluster.nodes[node].router
    }

    /// Sends an authorization request and follows a redirect to the login page.
    pub(super) async fn authorize(&self, browser: &mut Browser, path: &str) -> TestResponse {
        let response = browser.get(self.router(0), path).await;
        match response.header("location") {
            login if login.starts_with("/cas/login") => browser.get(self.router(0), login).await,
            _ => response,
        }
    }

    /// Sends an authorization request and logs in as `casuser`. Returns the parameters of the
    /// authorization response.
    pub(super) async fn log_in(
        &self,
        browser: &mut Browser,
        client: TestClient,
        overrides: &[(&str, &str)],
    ) -> Params {
        let response = browser
            .get(self.router(0), &authorize_url(client, overrides))
            .await;
        let login = response.header("location").to_owned();
        assert!(login.starts_with("/cas/login"), "{response:?}");
        let response = browser.log_in(self.router(0), &login).await;
        redirect_params(&response, client)
    }

    /// Runs the authorization code flow as `user` and returns the token response.
    pub(super) async fn obtain_tokens_as(
        &self,
        (browser, user): (&mut Browser, (&str, &str)),
        client: TestClient,
        overrides: &[(&str, &str)],
    ) -> Value {
        let (node, path) = (&self.cluster.nodes[0], authorize_url(client, overrides));
        let (response, _) = submit_password(browser, node, &path, user).await;
        let code = &redirect_params(&response, client)["code"];
        expect_success(&self.redeem(0, client, code, &[]).await)
    }

    /// Logs in with a new browser and returns the authorization code.
    pub(super) async fn obtain_code(
        &self,
        client: TestClient,
        overrides: &[(&str, &str)],
    ) -> String {
        let mut fields = self.log_in(&mut Browser::new(), client, overrides).await;
        fields.remove("code").unwrap()
    }

    /// Sends a token request for `code`. `overrides` adds or replaces parameters.
    pub(super) async fn redeem(
        &self,
        node: usize,
        client: TestClient,
        code: &str,
        overrides: &[(&str, &str)],
    ) -> TestResponse {
        let fields = code_grant_params(client, code, overrides);
        self.post(node, &mut Browser::new(), TOKEN_ENDPOINT, &fields)
            .await
    }

    /// Sends a token request for a refresh token.
    pub(super) async fn refresh(
        &self,
        node: usize,
        client: TestClient,
        token: &str,
        overrides: &[(&str, &str)],
    ) -> TestResponse {
        let defaults = [
            ("grant_type", "refresh_token"),
            ("refresh_token", token),
            ("client_id", client.client_id),
            ("client_secret", client.secret),
        ];
        let fields = apply_overrides(&defaults, overrides);
        self.post(node, &mut Browser::new(), TOKEN_ENDPOINT, &fields)
            .await
    }

    pub(super) async fn post(
        &self,
        node: usize,
        user_agent: &mut Browser,
        path: &str,
        fields: &[(&str, &str)],
    ) -> TestResponse {
        user_agent.post(self.router(node), path, fields).await
    }

    pub(super) async fn userinfo(&self, node: usize, token: &str) -> TestResponse {
        let bearer = format!("Bearer {token}");
        let mut user_agent = Browser::new().with_header("authorization", &bearer);
        user_agent.get(self.router(node), USERINFO).await
    }

    pub(super) async fn jwks(&self, node: usize) -> Vec<Jwk> {
        let mut user_agent = Browser::new();
        let response = user_agent.get(self.router(node), "/cas/oidc/jwks").await;
        jwk::parse_jwks(&response.body).unwrap()
    }

    /// Verifies the ID token in `tokens` against the published keys and returns its claims.
    pub(super) async fn verify_id_token(&self, node: usize, tokens: &Value) -> Map<String, Value> {
        let keys = self.jwks(node).await;
        let token = tokens["id_token"].as_str().unwrap();
        let claims = jws::verify(token, JwtKind::IdToken, &keys).unwrap();
        claims.as_map().clone()
    }

    /// Waits until new tokens have different timestamps.
    pub(super) async fn wait_for_next_second(&self) {
        let tickets = &self.cluster.nodes[0].tickets;
        let before = tickets.wall_now().as_secs();
        let is_later = || tickets.wall_now().as_secs() > before;
        self.cluster.wait_until("the next second", is_later).await;
    }
}

/// The parameters of an authorization response or a form.
pub(super) type Params = BTreeMap<String, String>;

/// Asserts that `response` redirects to the client, and returns the query parameters.
pub(super) fn redirect_params(response: &TestResponse, client: TestClient) -> Params {
    assert!(response.status.is_redirection(), "{response:?}");
    assert_ne!(response.status, StatusCode::TEMPORARY_REDIRECT);
    let query = response
        .header("location")
        .strip_prefix(client.redirect_uri);
    let query = query.and_then(|rest| rest.strip_prefix('?'));
    let form = Form::parse(query.unwrap_or_else(|| panic!("{response:?}")).as_bytes()).unwrap();
    let pairs = form
        .iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    pairs.collect()
}

/// Builds an authorization request. `overrides` adds or replaces parameters, and an empty value
/// removes one.
pub(super) fn authorize_url(client: TestClient, overrides: &[(&str, &str)]) -> String {
    let defaults = [
        ("client_id", client.client_id),
        ("redirect_uri", client.redirect_uri),
        ("response_type", "code"),
        ("scope", "openid email"),
        ("state", "a b&c"),
        ("nonce", "n-0S6"),
    ];
    let pairs = apply_overrides(&defaults, overrides).into_iter();
    let pairs: Vec<_> = pairs
        .map(|(name, value)| format!("{name}={}", encode(value)))
        .collect();
    format!("{AUTHORIZE}?{}", pairs.join("&"))
}

pub(super) fn code_grant_params<'a>(
    client: TestClient,
    code: &'a str,
    overrides: &[(&'a str, &'a str)],
) -> Vec<(&'a str, &'a str)> {
    let defaults = [
        ("grant_type", "authorization_code"),
        ("code", code),
        ("redirect_uri", client.redirect_uri),
        ("client_id", client.client_id),
        ("client_secret", client.secret),
    ];
    apply_overrides(&defaults, overrides)
}

fn apply_overrides<'a>(
    defaults: &[(&'a str, &'a str)],
    overrides: &[(&'a str, &'a str)],
) -> Vec<(&'a str, &'a str)> {
    let is_changed = |name: &str| overrides.iter().any(|(other, _)| *other == name);
    let kept = defaults.iter().filter(|(name, _)| !is_changed(name));
    let all = kept.chain(overrides).copied();
    all.filter(|(_, value)| !value.is_empty()).collect()
}

/// Asserts status 200 and the CORS header, and returns the JSON body.
pub(super) fn expect_success(response: &TestResponse) -> Value {
    assert_eq!(response.status, StatusCode::OK, "{response:?}");
    assert_eq!(response.header("access-control-allow-origin"), "*");
    serde_json::from_str(&response.body).unwrap()
}

/// Returns three forgeries of `token`: unsigned, signed by HMAC with the public key as the secret,
/// and signed with another key.
pub(super) fn forge_tokens(token: &str, kind: JwtKind, key: &Jwk) -> [String; 3] {
    let claims = token.split('.').nth(1).unwrap();
    let signing_input = |algorithm: &str| {
        let header = json!({ "alg": algorithm, "kid": key.kid });
        format!("{}.{claims}", URL_SAFE_NO_PAD.encode(header.to_string()))
    };
    let public = jwk::to_jwks(std::slice::from_ref(key)).to_string();
    let public = hmac::Key::new(hmac::HMAC_SHA256, public.as_bytes());
    let tag = URL_SAFE_NO_PAD.encode(hmac::sign(&public, signing_input("HS256").as_bytes()));
    let claims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap();
    let keys = client_keys();
    let wrong_key = keys
        .iter()
        .find(|candidate| *candidate.key.public_key() != key.key);
    let kid = key.kid.as_deref().unwrap();
    [
        format!("{}.", signing_input("none")),
        format!("{}.{tag}", signing_input("HS256")),
        jws::sign(kind, &claims, kid, &wrong_key.unwrap().key).unwrap(),
    ]
}

pub(super) fn json_str<'a>(tokens: &'a Value, name: &str) -> &'a str {
    tokens[name].as_str().unwrap_or_else(|| panic!("no {name}"))
}

#[track_caller]
pub(super) fn assert_oauth_error(response: &TestResponse, status: u16, error: &str) {
    assert_eq!(response.status.as_u16(), status, "{response:?}");
    let body: Value = serde_json::from_str(&response.body).unwrap();
    assert_eq!(body["error"], error, "{response:?}");
    let challenge = response.header("www-authenticate");
    assert_eq!(!challenge.is_empty(), status == 401, "{response:?}");
}
