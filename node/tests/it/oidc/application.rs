//! Nodes with a signing key, and the applications that they know.

use std::collections::BTreeMap;

use aws_lc_rs::hmac;
use axum::Router;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use castor_cluster::documents::oidc_key::StoredKey;
use castor_cluster::documents::saml_key::KeyState;
use castor_cluster::documents::{Change, Documents, OIDC_KEY, Seen};
use castor_documents::Id;
use castor_oidc::jwk::{self, Jwk, PrivateJwk};
use castor_oidc::jws::{self, Kind};
use castor_replication::engine::Config;
use castor_web::form::{Form, encode};
use serde_json::{Map, Value, json};

use crate::factors::with_password;
use crate::util::cluster::eventually;
use crate::util::{Answer, Browser, Cluster, Options};

pub(super) const AUTHORIZE: &str = "/cas/oidc/oidcAuthorize";
pub(super) const TOKEN: &str = "/cas/oidc/oidcAccessToken";
pub(super) const USERINFO: &str = "/cas/oidc/oidcProfile";
pub(super) const ISSUER: &str = "https://sso.example.edu/cas/oidc";
/// The example of RFC 7636.
pub(super) const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
const CHALLENGE: &str = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";
/// What asks for [`VERIFIER`].
pub(super) const PKCE: [(&str, &str); 2] = [
    ("code_challenge", CHALLENGE),
    ("code_challenge_method", "S256"),
];

pub(super) const CASUSER: (&str, &str) = ("casuser", "Mellon");
/// Has an attribute for each scope of the standard.
pub(super) const JANE: (&str, &str) = ("jdoe7", "Mellon");

/// An application, as it introduces itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct App {
    pub(super) client_id: &'static str,
    pub(super) redirect_uri: &'static str,
    pub(super) secret: &'static str,
}

/// Has a secret.
pub(super) const NOTES: App = App {
    client_id: "notes",
    redirect_uri: "https://notes.example.edu/cb",
    secret: "Notes4711Secret",
};
/// Has another secret, and a pattern in place of an address.
pub(super) const WIKI: App = App {
    client_id: "wiki",
    redirect_uri: "https://wiki.example.edu/cb/1",
    secret: "Wiki4712Secret",
};
/// Runs on people's own devices, so it can keep no secret.
pub(super) const PHONE: App = App {
    client_id: "phone",
    redirect_uri: "org.example.phone:/cb",
    secret: "",
};
/// Signs with a key.
pub(super) const SIGNER: App = App {
    client_id: "signer",
    redirect_uri: "https://signer.example.edu/cb",
    secret: "",
};

/// Only for some people.
pub(super) const CLUB: App = App {
    client_id: "club",
    redirect_uri: "https://club.example.edu/cb",
    secret: "Club4713Secret",
};
/// Takes no session of another application.
pub(super) const SAFE: App = App {
    client_id: "safe",
    redirect_uri: "https://safe.example.edu/cb",
    secret: "Safe4714Secret",
};

/// Hears of logouts from the browser, at [`FRAMED_LOGOUT`].
pub(super) const FRAMED: App = App {
    client_id: "framed",
    redirect_uri: "https://framed.example.edu/cb",
    secret: "Framed4715Secret",
};
pub(super) const FRAMED_LOGOUT: &str = "https://framed.example.edu/out?from=castor";
/// Works for itself, without people.
pub(super) const ROBOT: App = App {
    client_id: "robot",
    redirect_uri: "",
    secret: "Robot4715Secret",
};

/// Runs where nobody can sign in.
pub(super) const SCREEN: App = App {
    client_id: "screen",
    redirect_uri: "",
    secret: "",
};

/// The keys of [`SIGNER`].
pub(super) fn client_keys() -> Vec<PrivateJwk> {
    jwk::read_keystore(include_str!("../../../oidc/testdata/keystore.jwks")).unwrap()
}

pub(super) fn definitions() -> Vec<&'static str> {
    let public = client_keys().into_iter().map(|key| Jwk {
        issuer: None,
        kid: Some(key.kid),
        key: key.key.public().clone(),
    });
    let keys = jwk::set(&public.collect::<Vec<_>>()).to_string();
    let one = |id: u32, app: App, service_id: &str, more: Value| {
        let mut definition = json!({
            "@class": "org.apereo.cas.services.OidcRegisteredService",
            "id": id, "name": app.client_id, "serviceId": service_id, "clientId": app.client_id,
            "scopes": ["openid", "profile", "email", "offline_access"],
            "generateRefreshToken": true, "bypassApprovalPrompt": true,
        });
        for (name, value) in more.as_object().unwrap() {
            definition[name] = value.clone();
        }
        &*definition.to_string().leak()
    };
    let exact = |app: App| format!("^{}$", app.redirect_uri.replace('.', "\\."));
    let secret = |app: App| json!({ "clientSecret": app.secret });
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
        one(98, FRAMED, &exact(FRAMED), framed),
        one(97, SCREEN, "screen", screen),
        one(96, ROBOT, "robot", robot),
        one(94, CLUB, &exact(CLUB), club),
        one(95, SAFE, &exact(SAFE), safe),
        one(90, NOTES, &exact(NOTES), secret(NOTES)),
        one(
            91,
            WIKI,
            "^https://wiki\\.example\\.edu/cb/.*",
            secret(WIKI),
        ),
        one(92, PHONE, &exact(PHONE), phone),
        one(93, SIGNER, &exact(SIGNER), signer),
    ]
}

/// Nodes that know the applications.
pub(super) struct Stage {
    pub(super) cluster: Cluster,
}

impl Stage {
    pub(super) async fn start(nodes: usize) -> Self {
        Self::tuned(nodes, |_| {}).await
    }

    /// The same with other settings of the engine.
    pub(super) async fn tuned(nodes: usize, tune: fn(&mut Config)) -> Self {
        Self::set(nodes, tune, &[]).await
    }

    /// The same with further keys of the configuration.
    pub(super) async fn set(
        nodes: usize,
        tune: fn(&mut Config),
        keys: &[(&'static str, &'static str)],
    ) -> Self {
        let options = Options {
            set: keys.to_vec(),
            services: definitions(),
            tune: Some(tune),
            ..Options::default()
        };
        Self::with(nodes, options).await
    }

    /// One node that knows only [`NOTES`], with further members in its definition.
    pub(super) async fn with_notes(more: Value) -> Self {
        let mut definition = json!({
         "@class": "org.apereo.cas.services.OidcRegisteredService", "id": 90, "name": "Notes", "serviceId": NOTES.redirect_uri,
         "clientId": NOTES.client_id, "clientSecret": NOTES.secret, "generateRefreshToken": true, "bypassApprovalPrompt": true,
         "scopes": ["openid", "profile", "email", "groups"],
        });
        let members = definition.as_object_mut().unwrap();
        members.extend(more.as_object().unwrap().clone());
        members.retain(|_, value| !value.is_null());
        Self::with(
            1,
            Options {
                services: vec![definition.to_string().leak()],
                ..Options::default()
            },
        )
        .await
    }

    /// The same with other applications.
    pub(super) async fn with(nodes: usize, mut options: Options) -> Self {
        let public_url = ("http.public_url", "https://sso.example.edu/cas");
        options.set.push(public_url);
        let cluster = Cluster::start(nodes, options).await;
        let key = StoredKey {
            state: KeyState::Active,
            kid: "test".to_owned(),
            private_key: include_str!("../../../saml/testdata/idp.key").to_owned(),
        };
        for node in &cluster.nodes {
            match &node.documents {
                Some(documents) => store(documents, &key).await,
                None => node.oidc.refresh(&[key.to_text().into()]),
            }
        }
        let stage = Self { cluster };
        for node in 0..nodes {
            stage.knows_key(node).await;
        }
        stage
    }

    /// Waits until a node signs.
    async fn knows_key(&self, node: usize) {
        let has_key = async || {
            let mut browser = Browser::new();
            let keys = browser.get(self.router(node), "/cas/oidc/jwks").await;
            keys.body.contains("\"test\"").then_some(())
        };
        eventually("the node has a key", has_key).await;
    }

    pub(super) fn router(&self, node: usize) -> &Router {
        &self.cluster.nodes[node].router
    }

    /// Brings a request of an application, and goes on to the login page if it leads there.
    pub(super) async fn ask(&self, browser: &mut Browser, path: &str) -> Answer {
        let answer = browser.get(self.router(0), path).await;
        match answer.header("location") {
            login if login.starts_with("/cas/login") => browser.get(self.router(0), login).await,
            _ => answer,
        }
    }

    /// Signs in with the password for this request, and returns what the application gets.
    pub(super) async fn sign_in(
        &self,
        browser: &mut Browser,
        app: App,
        more: &[(&str, &str)],
    ) -> Fields {
        let answer = browser.get(self.router(0), &request(app, more)).await;
        let login = answer.header("location").to_owned();
        assert!(login.starts_with("/cas/login"), "{answer:?}");
        let answer = browser.sign_in(self.router(0), &login).await;
        carried(&answer, app)
    }

    /// The same as somebody else than `casuser`, up to the tokens.
    pub(super) async fn tokens_of(
        &self,
        (browser, person): (&mut Browser, (&str, &str)),
        app: App,
        more: &[(&str, &str)],
    ) -> Value {
        let (node, path) = (&self.cluster.nodes[0], request(app, more));
        let (answer, _) = with_password(browser, node, &path, person).await;
        let code = &carried(&answer, app)["code"];
        granted(&self.redeem(0, app, code, &[]).await)
    }

    /// The code of somebody who signs in now.
    pub(super) async fn code(&self, app: App, more: &[(&str, &str)]) -> String {
        let mut fields = self.sign_in(&mut Browser::new(), app, more).await;
        fields.remove("code").unwrap()
    }

    /// Shows a code as the application does. `more` are further fields, in place of the usual ones.
    pub(super) async fn redeem(
        &self,
        node: usize,
        app: App,
        code: &str,
        more: &[(&str, &str)],
    ) -> Answer {
        let fields = redemption(app, code, more);
        self.post(node, &mut Browser::new(), TOKEN, &fields).await
    }

    /// Shows a refresh token.
    pub(super) async fn renew(
        &self,
        node: usize,
        app: App,
        token: &str,
        more: &[(&str, &str)],
    ) -> Answer {
        let usual = [
            ("grant_type", "refresh_token"),
            ("refresh_token", token),
            ("client_id", app.client_id),
            ("client_secret", app.secret),
        ];
        let fields = changed(&usual, more);
        self.post(node, &mut Browser::new(), TOKEN, &fields).await
    }

    pub(super) async fn post(
        &self,
        node: usize,
        program: &mut Browser,
        path: &str,
        fields: &[(&str, &str)],
    ) -> Answer {
        program.post(self.router(node), path, fields).await
    }

    /// The answer for an access token.
    pub(super) async fn userinfo(&self, node: usize, token: &str) -> Answer {
        let bearer = format!("Bearer {token}");
        let mut program = Browser::new().with("authorization", &bearer);
        program.get(self.router(node), USERINFO).await
    }

    /// The published keys.
    pub(super) async fn keys(&self, node: usize) -> Vec<Jwk> {
        let mut program = Browser::new();
        let set = program.get(self.router(node), "/cas/oidc/jwks").await;
        jwk::read_set(&set.body).unwrap()
    }

    /// What an `id_token` says, if a published key has signed it.
    pub(super) async fn verified(&self, node: usize, tokens: &Value) -> Map<String, Value> {
        let keys = self.keys(node).await;
        let token = tokens["id_token"].as_str().unwrap();
        let claims = jws::verify(token, Kind::IdToken, &keys).unwrap();
        claims.all().clone()
    }

    /// Waits until times in tokens would be others.
    pub(super) async fn next_second(&self) {
        let tickets = &self.cluster.nodes[0].tickets;
        let before = tickets.date_now() / 1000;
        let is_later = || tickets.date_now() / 1000 > before;
        self.cluster.until("the next second", is_later).await;
    }
}

/// Keeps a key where nodes look for it after every change.
async fn store(documents: &Documents, key: &StoredKey) {
    documents.caught_up().await;
    let change = Change {
        id: Id::new(OIDC_KEY, &*key.kid),
        content: Some(key.to_text()),
        seen: Seen::Nothing,
    };
    documents.change(vec![change], "ada").await.unwrap();
}

/// What the browser brings to an application.
pub(super) type Fields = BTreeMap<String, String>;

/// Reads it from a redirect.
pub(super) fn carried(answer: &Answer, app: App) -> Fields {
    assert!(answer.status.is_redirection(), "{answer:?}");
    assert_ne!(answer.status, StatusCode::TEMPORARY_REDIRECT);
    let query = answer.header("location").strip_prefix(app.redirect_uri);
    let query = query.and_then(|rest| rest.strip_prefix('?'));
    let form = Form::parse(query.unwrap_or_else(|| panic!("{answer:?}")).as_bytes()).unwrap();
    let pairs = form.iter().map(|(a, b)| (a.to_owned(), b.to_owned()));
    pairs.collect()
}

/// The address with which an application begins. `more` are further parameters, in place of the usual ones; an empty value
/// removes one.
pub(super) fn request(app: App, more: &[(&str, &str)]) -> String {
    let usual = [
        ("client_id", app.client_id),
        ("redirect_uri", app.redirect_uri),
        ("response_type", "code"),
        ("scope", "openid email"),
        ("state", "a b&c"),
        ("nonce", "n-0S6"),
    ];
    let pairs = changed(&usual, more).into_iter();
    let pairs: Vec<_> = pairs.map(|(a, b)| format!("{a}={}", encode(b))).collect();
    format!("{AUTHORIZE}?{}", pairs.join("&"))
}

/// The fields with which an application shows a code.
pub(super) fn redemption<'a>(
    app: App,
    code: &'a str,
    more: &[(&'a str, &'a str)],
) -> Vec<(&'a str, &'a str)> {
    let usual = [
        ("grant_type", "authorization_code"),
        ("code", code),
        ("redirect_uri", app.redirect_uri),
        ("client_id", app.client_id),
        ("client_secret", app.secret),
    ];
    changed(&usual, more)
}

fn changed<'a>(
    usual: &[(&'a str, &'a str)],
    more: &[(&'a str, &'a str)],
) -> Vec<(&'a str, &'a str)> {
    let is_changed = |name: &str| more.iter().any(|(other, _)| *other == name);
    let kept = usual.iter().filter(|(name, _)| !is_changed(name));
    let all = kept.chain(more).copied();
    all.filter(|(_, value)| !value.is_empty()).collect()
}

/// The members of a good answer.
pub(super) fn granted(answer: &Answer) -> Value {
    assert_eq!(answer.status, StatusCode::OK, "{answer:?}");
    assert_eq!(answer.header("access-control-allow-origin"), "*");
    serde_json::from_str(&answer.body).unwrap()
}

/// The same claims without a signature, with that of a stranger, and with one that anybody can make from the public key.
pub(super) fn forgeries(token: &str, kind: Kind, key: &Jwk) -> [String; 3] {
    let claims = token.split('.').nth(1).unwrap();
    let signed = |algorithm: &str| {
        let header = json!({ "alg": algorithm, "kid": key.kid });
        format!("{}.{claims}", URL_SAFE_NO_PAD.encode(header.to_string()))
    };
    let public = jwk::set(std::slice::from_ref(key)).to_string();
    let public = hmac::Key::new(hmac::HMAC_SHA256, public.as_bytes());
    let tag = URL_SAFE_NO_PAD.encode(hmac::sign(&public, signed("HS256").as_bytes()));
    let claims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap();
    let keys = client_keys();
    let stranger = keys.iter().find(|own| *own.key.public() != key.key);
    let kid = key.kid.as_deref().unwrap();
    [
        format!("{}.", signed("none")),
        format!("{}.{tag}", signed("HS256")),
        jws::sign(kind, &claims, kid, &stranger.unwrap().key).unwrap(),
    ]
}

/// One of these members.
pub(super) fn text<'a>(tokens: &'a Value, name: &str) -> &'a str {
    tokens[name].as_str().unwrap_or_else(|| panic!("no {name}"))
}

/// Asserts a refusal for a program.
#[track_caller]
pub(super) fn refused(answer: &Answer, status: u16, error: &str) {
    assert_eq!(answer.status.as_u16(), status, "{answer:?}");
    let body: Value = serde_json::from_str(&answer.body).unwrap();
    assert_eq!(body["error"], error, "{answer:?}");
    let asks = answer.header("www-authenticate");
    assert_eq!(!asks.is_empty(), status == 401, "{answer:?}");
}
