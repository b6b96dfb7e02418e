//! The fixture of the upstream tests: nodes with external IdPs, and a mock server on loopback that
//! plays those IdPs.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{StatusCode, Uri};
use castor_oidc::jwk::{self, Jwk, PrivateJwk};
use castor_oidc::jws::{self, JwtKind};
use castor_util::clock::Clock;
use castor_web::form::{self, encode};
use serde_json::{Value, json};

use crate::util::cas_fixture::between;
use crate::util::{Browser, ClusterOptions, TestCluster, TestResponse};

pub(crate) const BASE_URL: &str = "https://sso.example.edu/cas";
/// A service that receives all attributes. `LOGIN` is its login path.
pub(crate) const SERVICE_URL: &str = "https://app.example.edu/";
pub(crate) const LOGIN: &str = "/cas/login?service=https%3A%2F%2Fapp.example.edu%2F";
pub(crate) const SECRET: &str = "0123456789abcdef0123456789abcdef";
/// The settings of an IdP whose users have local accounts. With `EXTERNAL_USERS` they have none.
pub(crate) const LOCAL_ACCOUNTS: &str =
    r#"user = "upn", user_pattern = '([a-z0-9]+)@example\.edu', account = "required""#;
pub(crate) const EXTERNAL_USERS: &str = r#"user = "sub", prefix = "{name}:", account = "none""#;

const DEFINITION: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 40, "name": "App",
    "serviceId": "^https://app\\.example\\.edu/.*",
    "attributeReleasePolicy": {"@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy"}}"#;

/// The response for each path, and the requests received. Requests to other paths hang.
#[derive(Default)]
struct MockIdpState {
    responses: HashMap<String, (u16, String)>,
    requests: Vec<(Uri, String)>,
}

pub(crate) struct UpstreamFixture {
    pub(crate) cluster: TestCluster,
    /// The URL of the mock server.
    pub(crate) url: String,
    mock: Arc<Mutex<MockIdpState>>,
    _folder: tempfile::TempDir,
}

/// Returns the `authn.upstream` table of an OIDC provider.
pub(crate) fn oidc_idp(name: &str, rules: &str) -> String {
    let connection = r#"oidc = { issuer = "{url}/{name}", client_id = "castor", client_secret_file = "{folder}/secret" }"#;
    format!(r#"name = "{name}", {connection}, {rules}"#).replace("{name}", name)
}

/// Returns a definition for `https://NAME.example.edu/` with additional members.
pub(crate) fn cas_definition(id: u32, name: &str, members: Value) -> &'static str {
    let mut definition = json!({
        "@class": "org.apereo.cas.services.CasRegisteredService", "id": id, "name": name,
        "serviceId": format!("^https://{name}\\.example\\.edu/.*"),
    });
    definition
        .as_object_mut()
        .unwrap()
        .extend(members.as_object().unwrap().clone());
    definition.to_string().leak()
}

pub(crate) fn login_for(name: &str) -> String {
    LOGIN.replace("app.", &format!("{name}."))
}

/// Returns a query parameter of the `Location` header.
pub(crate) fn redirect_param(response: &TestResponse, name: &str) -> Option<String> {
    let (_, query) = response.header("location").split_once('?')?;
    form::find_single(query.as_bytes(), name)
}

/// Returns the target of the link with this text.
pub(crate) fn find_link(page: &TestResponse, text: &str) -> String {
    let (before, _) = page
        .body
        .split_once(text)
        .unwrap_or_else(|| panic!("{text}: {page:?}"));
    let (_, rest) = before.rsplit_once("href=\"").unwrap();
    let url = rest.split('"').next().unwrap().replace("&amp;", "&");
    url.replace("https://sso.example.edu", "")
}

/// Asserts that no session was created and that the page contains `message`.
#[track_caller]
pub(crate) fn assert_refused(response: &TestResponse, message: &str) {
    assert!(
        response.tgc().is_none() && response.body.contains(message),
        "{message}: {response:?}"
    );
}

pub(crate) fn signing_keys() -> Vec<PrivateJwk> {
    jwk::parse_keystore(include_str!("../../../oidc/testdata/keystore.jwks")).unwrap()
}

impl UpstreamFixture {
    /// `tables` are the entries of `authn.upstream`. In them, `{url}` stands for the mock server
    /// and `{folder}` for the folder with the secret, key and metadata.
    pub(crate) async fn start(size: usize, tables: &[String], options: ClusterOptions) -> Self {
        Self::start_serving(size, tables, options, |_| None).await
    }

    /// Starts one node, which fetches metadata as soon as it runs. `document` gets the URL of the
    /// mock server, and returns what that serves at `path` from the beginning.
    pub(crate) async fn with_metadata(
        tables: &[String],
        path: &str,
        document: impl FnOnce(&str) -> String,
    ) -> Self {
        let response = |url: &str| Some((path.to_owned(), document(url)));
        Self::start_serving(1, tables, ClusterOptions::default(), response).await
    }

    async fn start_serving(
        size: usize,
        tables: &[String],
        mut options: ClusterOptions,
        response: impl FnOnce(&str) -> Option<(String, String)>,
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let key = concat!(
            include_str!("../../../saml/testdata/sp.key"),
            include_str!("../../../saml/testdata/sp.crt")
        );
        let metadata = super::saml::metadata();
        for (name, text) in [
            ("secret", SECRET),
            ("sp.pem", key),
            ("metadata.xml", &metadata),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let mock = Arc::<Mutex<MockIdpState>>::default();
        let url = serve(Arc::clone(&mock)).await;
        let tables: Vec<_> = tables.iter().map(|keys| format!("{{ {keys} }}")).collect();
        let tables = format!("[{}]", tables.join(", ")).replace("{url}", &url);
        let tables = tables.replace("{folder}", folder.path().to_str().unwrap());
        options.settings.extend([
            ("http.public_url", BASE_URL),
            ("authn.upstream", &*tables.leak()),
        ]);
        options.services.push(DEFINITION);
        for name in ["a", "b"] {
            add_oidc_endpoints(&mock, &url, name);
        }
        if let Some((path, body)) = response(&url) {
            mock.lock().unwrap().responses.insert(path, (200, body));
        }

        let cluster = TestCluster::start(size, options).await;
        Self {
            cluster,
            url,
            mock,
            _folder: folder,
        }
    }

    /// Starts one node.
    pub(crate) async fn with_idps(tables: &[String]) -> Self {
        Self::start(1, tables, ClusterOptions::default()).await
    }

    pub(crate) fn router(&self, index: usize) -> &Router {
        &self.cluster.nodes[index % self.cluster.nodes.len()].router
    }

    pub(crate) fn set_response(&self, path: &str, status: u16, body: impl ToString) {
        let response = (status, body.to_string());
        self.mock
            .lock()
            .unwrap()
            .responses
            .insert(path.to_owned(), response);
    }

    /// Returns the query and body of each request to `path`.
    pub(crate) fn requests_to(&self, path: &str) -> Vec<String> {
        let mock = self.mock.lock().unwrap();
        let requests = mock.requests.iter().filter(|(uri, _)| uri.path() == path);
        requests
            .map(|(uri, body)| format!("{}{body}", uri.query().unwrap_or_default()))
            .collect()
    }

    /// Selects the IdP `name` on the login page at `login`.
    pub(crate) async fn redirect_to_idp(
        &self,
        browser: &mut Browser,
        name: &str,
        login: &str,
    ) -> TestResponse {
        let rest = login.split_once('?').map_or("", |(_, query)| query);
        let path = format!("/cas/clientredirect?client_name={name}&{rest}");
        browser.get(self.router(0), &path).await
    }

    /// Signs a token of the IdP `name`. `claims` overrides the defaults, and `null` removes a
    /// claim.
    pub(crate) fn sign_token(&self, name: &str, kind: JwtKind, claims: &Value) -> String {
        let now = Clock::system().wall_ms().as_secs();
        let mut payload = json!({
            "iss": format!("{}/{name}", self.url), "aud": "castor", "iat": now, "exp": now + 60, "sub": "4711",
        });
        let payload = payload.as_object_mut().unwrap();
        payload.extend(claims.as_object().unwrap().clone());
        payload.retain(|_, value| !value.is_null());
        let key = &signing_keys()[1];
        jws::sign(kind, payload, &key.kid, &key.key).unwrap()
    }

    /// Makes the IdP approve the authorization request in `redirect`. Returns the callback path.
    pub(crate) fn approve_login(
        &self,
        name: &str,
        redirect: &TestResponse,
        claims: &Value,
    ) -> String {
        let mut claims = claims.clone();
        claims["nonce"] = redirect_param(redirect, "nonce")
            .unwrap_or_else(|| panic!("{redirect:?}"))
            .into();
        let tokens = json!({ "id_token": self.sign_token(name, JwtKind::IdToken, &claims), "access_token": "access" });
        self.set_response(&format!("/{name}/token"), 200, tokens);
        let (state, issuer) = (
            redirect_param(redirect, "state").unwrap(),
            encode(&format!("{}/{name}", self.url)),
        );
        format!("/cas/login/{name}?code=c0de&state={state}&iss={issuer}")
    }

    /// Runs the whole login. The callback goes to a second node if there is one.
    pub(crate) async fn log_in(
        &self,
        browser: &mut Browser,
        (name, login): (&str, &str),
        claims: Value,
    ) -> TestResponse {
        let redirect = self.redirect_to_idp(browser, name, login).await;
        browser
            .get(
                self.router(1),
                &self.approve_login(name, &redirect, &claims),
            )
            .await
    }

    /// Validates the ticket in `response` and returns the body of the validation response.
    pub(crate) async fn validate_ticket(&self, response: &TestResponse) -> String {
        let ticket = response
            .ticket()
            .unwrap_or_else(|| panic!("no ticket: {response:?}"));
        let service = encode(response.header("location").split('?').next().unwrap());
        let path = format!("/cas/p3/serviceValidate?service={service}&ticket={ticket}");
        Browser::new().get(self.router(1), &path).await.body
    }

    pub(crate) async fn validated_user(&self, response: &TestResponse) -> String {
        let validation = self.validate_ticket(response).await;
        between(&validation, "<cas:user>", "<")
            .unwrap_or(&validation)
            .to_owned()
    }

    pub(crate) async fn is_logged_in(&self, browser: &mut Browser, node: usize) -> bool {
        let path = format!("{LOGIN}&gateway=true");
        browser
            .get(self.router(node), &path)
            .await
            .ticket()
            .is_some()
    }

    /// Returns the detail of the last `AUTHENTICATION_FAILED` event, reading the nodes in order.
    pub(crate) fn last_refusal(&self) -> String {
        let events = (0..self.cluster.nodes.len()).flat_map(|node| self.cluster.audit_events(node));
        let mut failed = events.filter(|event| event["action"] == "AUTHENTICATION_FAILED");
        failed.next_back().unwrap()["what"]
            .as_str()
            .unwrap()
            .to_owned()
    }
}

async fn serve(mock: Arc<Mutex<MockIdpState>>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let response = move |uri: Uri, body: String| async move {
        let response = mock.lock().unwrap().responses.get(uri.path()).cloned();
        mock.lock().unwrap().requests.push((uri, body));
        match response.filter(|(status, _)| *status != 0) {
            Some((status, body)) => (StatusCode::from_u16(status).unwrap(), body),
            None => std::future::pending().await,
        }
    };
    tokio::spawn(axum::serve(listener, Router::new().fallback(response)).into_future());
    url
}

pub(crate) fn discovery(url: &str, name: &str) -> Value {
    let endpoint = |path: &str| format!("{url}/{name}{path}");
    json!({
        "issuer": endpoint(""), "authorization_endpoint": endpoint("/authorize"), "token_endpoint": endpoint("/token"),
        "jwks_uri": endpoint("/keys"), "userinfo_endpoint": endpoint("/userinfo"), "end_session_endpoint": endpoint("/logout"),
        "token_endpoint_auth_methods_supported": ["client_secret_post"],
        "authorization_response_iss_parameter_supported": true,
    })
}

fn add_oidc_endpoints(mock: &Mutex<MockIdpState>, url: &str, name: &str) {
    let public = |key: &PrivateJwk| Jwk {
        issuer: None,
        kid: Some(key.kid.clone()),
        key: key.key.public_key().clone(),
    };
    let keys: Vec<Jwk> = signing_keys().iter().map(public).collect();
    let responses = [
        ("/.well-known/openid-configuration", discovery(url, name)),
        ("/keys", jwk::to_jwks(&keys)),
        ("/userinfo", json!({ "sub": "4711" })),
    ];
    let responses =
        responses.map(|(path, body)| (format!("/{name}{path}"), (200, body.to_string())));
    mock.lock().unwrap().responses.extend(responses);
}
