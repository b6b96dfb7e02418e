//! Nodes with providers, and a server on loopback that answers for these.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{StatusCode, Uri};
use castor_oidc::jwk::{self, Jwk, PrivateJwk};
use castor_oidc::jws::{self, Kind};
use castor_util::clock::Clock;
use castor_web::form::{self, encode};
use serde_json::{Value, json};

use crate::util::scene::between;
use crate::util::{Answer, Browser, Cluster, Options};

pub(crate) const BASE: &str = "https://sso.example.edu/cas";
/// Gets all attributes, and its login page.
pub(crate) const APP: &str = "https://app.example.edu/";
pub(crate) const LOGIN: &str = "/cas/login?service=https%3A%2F%2Fapp.example.edu%2F";
pub(crate) const SECRET: &str = "0123456789abcdef0123456789abcdef";
/// The rules of a provider whose people have accounts, and of one whose people have none.
pub(crate) const ACCOUNTS: &str =
    r#"user = "upn", user_pattern = '([a-z0-9]+)@example\.edu', account = "required""#;
pub(crate) const STRANGERS: &str = r#"user = "sub", prefix = "{name}:", account = "none""#;

const DEFINITION: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 40, "name": "App",
    "serviceId": "^https://app\\.example\\.edu/.*",
    "attributeReleasePolicy": {"@class": "org.apereo.cas.services.ReturnAllAttributeReleasePolicy"}}"#;

/// What the server answers at each path, and the requests so far. It is silent at other paths.
#[derive(Default)]
struct Script {
    answers: HashMap<String, (u16, String)>,
    asked: Vec<(Uri, String)>,
}

pub(crate) struct Stage {
    pub(crate) cluster: Cluster,
    /// The address of the server.
    pub(crate) url: String,
    script: Arc<Mutex<Script>>,
    _folder: tempfile::TempDir,
}

/// The table of a provider of OpenID Connect.
pub(crate) fn oidc(name: &str, rules: &str) -> String {
    let own = r#"oidc = { issuer = "{url}/{name}", client_id = "castor", client_secret_file = "{folder}/secret" }"#;
    format!(r#"name = "{name}", {own}, {rules}"#).replace("{name}", name)
}

/// A definition for `https://NAME.example.edu/` with further members.
pub(crate) fn definition(id: u32, name: &str, members: Value) -> &'static str {
    let mut all = json!({
        "@class": "org.apereo.cas.services.CasRegisteredService", "id": id, "name": name,
        "serviceId": format!("^https://{name}\\.example\\.edu/.*"),
    });
    all.as_object_mut()
        .unwrap()
        .extend(members.as_object().unwrap().clone());
    all.to_string().leak()
}

pub(crate) fn login_for(name: &str) -> String {
    LOGIN.replace("app.", &format!("{name}."))
}

/// A parameter of the address to which an answer leads.
pub(crate) fn parameter(answer: &Answer, name: &str) -> Option<String> {
    let (_, query) = answer.header("location").split_once('?')?;
    form::only(query.as_bytes(), name)
}

/// The address of the link with this text.
pub(crate) fn link(page: &Answer, text: &str) -> String {
    let (before, _) = page
        .body
        .split_once(text)
        .unwrap_or_else(|| panic!("{text}: {page:?}"));
    let (_, rest) = before.rsplit_once("href=\"").unwrap();
    let url = rest.split('"').next().unwrap().replace("&amp;", "&");
    url.replace("https://sso.example.edu", "")
}

/// Asserts that nobody is signed in, and that the page says this.
#[track_caller]
pub(crate) fn assert_refused(answer: &Answer, says: &str) {
    assert!(
        answer.tgc().is_none() && answer.body.contains(says),
        "{says}: {answer:?}"
    );
}

pub(crate) fn keys() -> Vec<PrivateJwk> {
    jwk::read_keystore(include_str!("../../../oidc/testdata/keystore.jwks")).unwrap()
}

impl Stage {
    /// `tables` are those of `authn.upstream`, in which `{url}` is the server and `{folder}` has the files.
    pub(crate) async fn start(size: usize, tables: &[String], mut options: Options) -> Self {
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
        let script = Arc::<Mutex<Script>>::default();
        let url = serve(Arc::clone(&script)).await;
        let tables: Vec<_> = tables.iter().map(|keys| format!("{{ {keys} }}")).collect();
        let tables = format!("[{}]", tables.join(", ")).replace("{url}", &url);
        let tables = tables.replace("{folder}", folder.path().to_str().unwrap());
        options.set.extend([
            ("http.public_url", BASE),
            ("authn.upstream", &*tables.leak()),
        ]);
        options.services.push(DEFINITION);
        for name in ["a", "b"] {
            publish(&script, &url, name);
        }
        let cluster = Cluster::start(size, options).await;
        if let Some(documents) = &cluster.nodes[0].documents {
            documents.caught_up().await;
        }
        Self {
            cluster,
            url,
            script,
            _folder: folder,
        }
    }

    /// One node.
    pub(crate) async fn with(tables: &[String]) -> Self {
        Self::start(1, tables, Options::default()).await
    }

    pub(crate) fn node(&self, index: usize) -> &Router {
        &self.cluster.nodes[index % self.cluster.nodes.len()].router
    }

    pub(crate) fn will_answer(&self, path: &str, status: u16, body: impl ToString) {
        let answer = (status, body.to_string());
        self.script
            .lock()
            .unwrap()
            .answers
            .insert(path.to_owned(), answer);
    }

    /// The query and the body of each request to a path.
    pub(crate) fn asked(&self, path: &str) -> Vec<String> {
        let script = self.script.lock().unwrap();
        let asked = script.asked.iter().filter(|(uri, _)| uri.path() == path);
        asked
            .map(|(uri, body)| format!("{}{body}", uri.query().unwrap_or_default()))
            .collect()
    }

    /// Follows the link to a provider on this login page.
    pub(crate) async fn leave(&self, browser: &mut Browser, name: &str, login: &str) -> Answer {
        let rest = login.split_once('?').map_or("", |(_, query)| query);
        let path = format!("/cas/clientredirect?client_name={name}&{rest}");
        browser.get(self.node(0), &path).await
    }

    /// A token of the provider `name` with these claims besides the usual ones; `null` removes one.
    pub(crate) fn token(&self, name: &str, kind: Kind, claims: &Value) -> String {
        let now = Clock::system().wall_ms() / 1000;
        let mut all = json!({
            "iss": format!("{}/{name}", self.url), "aud": "castor", "iat": now, "exp": now + 60, "sub": "4711",
        });
        let all = all.as_object_mut().unwrap();
        all.extend(claims.as_object().unwrap().clone());
        all.retain(|_, value| !value.is_null());
        let key = &keys()[1];
        jws::sign(kind, all, &key.kid, &key.key).unwrap()
    }

    /// Lets a provider sign in whom it was sent in `away`. Returns the address at which they come back.
    pub(crate) fn confirm(&self, name: &str, away: &Answer, claims: &Value) -> String {
        let mut claims = claims.clone();
        claims["nonce"] = parameter(away, "nonce")
            .unwrap_or_else(|| panic!("{away:?}"))
            .into();
        let tokens = json!({ "id_token": self.token(name, Kind::IdToken, &claims), "access_token": "access" });
        self.will_answer(&format!("/{name}/token"), 200, tokens);
        let (state, issuer) = (
            parameter(away, "state").unwrap(),
            encode(&format!("{}/{name}", self.url)),
        );
        format!("/cas/login/{name}?code=c0de&state={state}&iss={issuer}")
    }

    /// The whole way, with the return to another node if there is one.
    pub(crate) async fn sign_in(
        &self,
        browser: &mut Browser,
        (name, login): (&str, &str),
        claims: Value,
    ) -> Answer {
        let away = self.leave(browser, name, login).await;
        browser
            .get(self.node(1), &self.confirm(name, &away, &claims))
            .await
    }

    /// What the application learns by the ticket in this answer.
    pub(crate) async fn validated(&self, answer: &Answer) -> String {
        let ticket = answer
            .ticket()
            .unwrap_or_else(|| panic!("no ticket: {answer:?}"));
        let service = encode(answer.header("location").split('?').next().unwrap());
        let path = format!("/cas/p3/serviceValidate?service={service}&ticket={ticket}");
        Browser::new().get(self.node(1), &path).await.body
    }

    pub(crate) async fn user(&self, answer: &Answer) -> String {
        let learnt = self.validated(answer).await;
        between(&learnt, "<cas:user>", "<")
            .unwrap_or(&learnt)
            .to_owned()
    }

    pub(crate) async fn is_signed_in(&self, browser: &mut Browser, node: usize) -> bool {
        let path = format!("{LOGIN}&gateway=true");
        browser.get(self.node(node), &path).await.ticket().is_some()
    }

    /// The text of the newest refusal at any node.
    pub(crate) fn why(&self) -> String {
        let events = (0..self.cluster.nodes.len()).flat_map(|node| self.cluster.audit(node));
        let mut failed = events.filter(|event| event["action"] == "AUTHENTICATION_FAILED");
        failed.next_back().unwrap()["what"]
            .as_str()
            .unwrap()
            .to_owned()
    }
}

async fn serve(script: Arc<Mutex<Script>>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let answer = move |uri: Uri, body: String| async move {
        let answer = script.lock().unwrap().answers.get(uri.path()).cloned();
        script.lock().unwrap().asked.push((uri, body));
        match answer.filter(|(status, _)| *status != 0) {
            Some((status, body)) => (StatusCode::from_u16(status).unwrap(), body),
            None => std::future::pending().await,
        }
    };
    tokio::spawn(axum::serve(listener, Router::new().fallback(answer)).into_future());
    url
}

pub(crate) fn discovery(url: &str, name: &str) -> Value {
    let at = |path: &str| format!("{url}/{name}{path}");
    json!({
        "issuer": at(""), "authorization_endpoint": at("/authorize"), "token_endpoint": at("/token"),
        "jwks_uri": at("/keys"), "userinfo_endpoint": at("/userinfo"), "end_session_endpoint": at("/logout"),
        "token_endpoint_auth_methods_supported": ["client_secret_post"],
        "authorization_response_iss_parameter_supported": true,
    })
}

fn publish(script: &Mutex<Script>, url: &str, name: &str) {
    let public = |key: &PrivateJwk| Jwk {
        issuer: None,
        kid: Some(key.kid.clone()),
        key: key.key.public().clone(),
    };
    let keys: Vec<Jwk> = keys().iter().map(public).collect();
    let answers = [
        ("/.well-known/openid-configuration", discovery(url, name)),
        ("/keys", jwk::set(&keys)),
        ("/userinfo", json!({ "sub": "4711" })),
    ];
    let answers = answers.map(|(path, body)| (format!("/{name}{path}"), (200, body.to_string())));
    script.lock().unwrap().answers.extend(answers);
}
