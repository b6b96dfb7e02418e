//! The OAuth clients of the journal tests.

use std::path::Path;

use serde_json::{Value, json};

use super::fixture::JournalCluster;
use crate::support::client::{UserAgent, encode};
use crate::support::demo::READY_TIMEOUT;
use crate::support::response::BufferedResponse;
use crate::support::wait;

pub(super) const MOBILE: OAuthClient = OAuthClient {
    id: 2,
    name: "mobile",
    grant_types: &["authorization_code", "refresh_token", DEVICE_GRANT],
};
/// Its grants are not stored, because it gets no refresh tokens.
pub(super) const WEB: OAuthClient = OAuthClient {
    id: 3,
    name: "web",
    grant_types: &["authorization_code"],
};
pub(super) const CLIENTS: [OAuthClient; 2] = [MOBILE, WEB];

const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
const SECRET: &str = "OnlyForTheTestsOfTheJournal";

pub(super) struct OAuthClient {
    id: u32,
    name: &'static str,
    grant_types: &'static [&'static str],
}

#[derive(Clone, Debug, serde::Deserialize)]
pub(super) struct Tokens {
    pub(super) access_token: String,
    #[serde(default)]
    pub(super) refresh_token: String,
    #[serde(default)]
    pub(super) id_token: String,
}

impl OAuthClient {
    pub(super) fn write_definition(&self, folder: &Path, is_enabled: bool) {
        let has_refresh_tokens = self.grant_types.contains(&"refresh_token");
        let definition = json!({
            "@class": "org.apereo.cas.services.OidcRegisteredService",
            "id": self.id, "name": self.name, "serviceId": self.redirect_uri(), "evaluationOrder": 0,
            "clientId": self.name, "clientSecret": SECRET, "logoutType": "NONE",
            "generateRefreshToken": has_refresh_tokens, "renewRefreshToken": has_refresh_tokens,
            "supportedGrantTypes": ["java.util.HashSet", self.grant_types],
            "scopes": ["java.util.HashSet", ["openid", "offline_access"]],
            "codeExpirationPolicy": {"numberOfUses": 1, "timeToLive": "PT120S"},
            "accessStrategy": {
                "@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
                "enabled": is_enabled,
            },
        });
        let path = folder.join(format!("{}-{}.json", self.name, self.id));
        std::fs::write(path, definition.to_string()).expect("write a definition");
    }

    pub(super) fn obtain_tokens(&self, cluster: &JournalCluster, browser: &UserAgent) -> Tokens {
        let code = self.authorize(cluster, browser);
        self.redeem(cluster, &code).expect("a valid code")
    }

    /// Asks for offline access, consents if necessary, and returns the authorization code.
    pub(super) fn authorize(&self, cluster: &JournalCluster, browser: &UserAgent) -> String {
        let path = format!(
            "/oidc/authorize?response_type=code&scope=openid+offline_access&client_id={}&redirect_uri={}",
            self.name,
            encode(&self.redirect_uri())
        );
        let mut browser = browser.clone();
        let mut response = cluster.open(&mut browser, &path);
        if response.status == 200 {
            response = cluster.submit(&mut browser, &response, "submit");
        }
        let mut parameters = response.header("location").split(['?', '&']);
        let code = parameters.find_map(|parameter| parameter.strip_prefix("code="));
        code.unwrap_or_else(|| panic!("no code: {response:?}"))
            .to_owned()
    }

    /// Lets the user approve a device, and returns the device code.
    pub(super) fn authorize_device(&self, cluster: &JournalCluster, browser: &UserAgent) -> String {
        let response = self.post(cluster, "deviceAuthorization", &[("scope", "openid")]);
        let codes: Value = serde_json::from_str(&response.body).expect("JSON");
        let code = |name: &str| codes[name].as_str().expect(&response.body).to_owned();
        let mut browser = browser.clone();
        let url = format!("{}/oidc/device", cluster.url(0));
        let redirect = browser.post(&url, &[("user_code".to_owned(), code("user_code"))]);
        let page = cluster.follow(&mut browser, redirect);
        cluster.submit(&mut browser, &page, "submit");
        code("device_code")
    }

    #[track_caller]
    pub(super) fn redeem(&self, cluster: &JournalCluster, code: &str) -> Option<Tokens> {
        let uri = self.redirect_uri();
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &uri),
        ];
        self.request_tokens(cluster, &fields)
    }

    #[track_caller]
    pub(super) fn poll(&self, cluster: &JournalCluster, code: &str) -> Option<Tokens> {
        self.request_tokens(
            cluster,
            &[("grant_type", DEVICE_GRANT), ("device_code", code)],
        )
    }

    #[track_caller]
    pub(super) fn refresh(&self, cluster: &JournalCluster, tokens: &Tokens) -> Option<Tokens> {
        let fields = [
            ("grant_type", "refresh_token"),
            ("refresh_token", &tokens.refresh_token),
        ];
        self.request_tokens(cluster, &fields)
    }

    /// Returns whether the client is told to try its refresh token again later.
    pub(super) fn must_retry(&self, cluster: &JournalCluster, tokens: &Tokens) -> bool {
        let fields = [
            ("grant_type", "refresh_token"),
            ("refresh_token", &tokens.refresh_token),
        ];
        is_temporary_error(&self.post(cluster, "token", &fields))
    }

    /// Retries as a client would, because a slow disk may delay the confirmation.
    pub(super) fn revoke(&self, cluster: &JournalCluster, token: &str) {
        let response = wait::until("the revocation is answered", READY_TIMEOUT, || {
            let response = self.post(cluster, "revoke", &[("token", token)]);
            (!is_temporary_error(&response)).then_some(response)
        });
        assert_eq!(response.status, 200, "{}", response.body);
    }

    /// Returns whether the client and the access token are both valid.
    pub(super) fn is_active(&self, cluster: &JournalCluster, tokens: &Tokens) -> bool {
        let response = self.post(cluster, "introspect", &[("token", &tokens.access_token)]);
        assert!(!response.status.is_server_error(), "{response:?}");
        serde_json::from_str::<Value>(&response.body).expect("JSON")["active"] == true
    }

    pub(super) fn is_enabled(&self, cluster: &JournalCluster) -> bool {
        self.post(cluster, "introspect", &[("token", "none")])
            .status
            == 200
    }

    /// Returns `None` only if the grant is invalid.
    #[track_caller]
    fn request_tokens(&self, cluster: &JournalCluster, fields: &[(&str, &str)]) -> Option<Tokens> {
        let response = self.post(cluster, "token", fields);
        let tokens = serde_json::from_str(&response.body).ok();
        assert!(
            tokens.is_some() || response.body.contains("invalid_grant"),
            "{response:?}"
        );
        tokens
    }

    /// Posts to the last node, while browsers use the first.
    pub(super) fn post(
        &self,
        cluster: &JournalCluster,
        endpoint: &str,
        fields: &[(&str, &str)],
    ) -> BufferedResponse {
        let fields = [
            fields,
            &[("client_id", self.name), ("client_secret", SECRET)],
        ]
        .concat();
        let fields = fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let url = format!("{}/oidc/{endpoint}", cluster.url(cluster.nodes().end - 1));
        cluster
            .demo
            .client()
            .post(&url, &fields.collect::<Vec<_>>())
    }

    fn redirect_uri(&self) -> String {
        format!("http://127.0.0.1:8001/{}", self.name)
    }
}

pub(super) fn is_temporary_error(response: &BufferedResponse) -> bool {
    response.status == 503
        && response.body.contains("temporarily_unavailable")
        && !response.header("retry-after").is_empty()
}
