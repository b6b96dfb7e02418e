//! The application that signs people in by OpenID Connect, with the code flow and PKCE.
//!
//! | path | what it takes |
//! |---|---|
//! | `/callback` | the browser that comes back with a code |
//! | `/logout` | a token by which Castor says that a session has ended |
//! | `/signed-out` | the browser after signing out |
//!
//! Promises: an `id_token` counts only if Castor signed it for this application, now, and as the answer to the request of this
//! browser. Does not: keep addresses or keys. It asks anew each time, so a changed key counts at once.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Form, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use castor_api::oidc::OidcAddresses;
use castor_oidc::authorization::add_query;
use castor_oidc::jwk::read_set;
use castor_oidc::jws::ClaimsSet;
use castor_oidc::relying_party::{self, Expected};
use castor_oidc::token::{at_hash, challenge};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use jiff::{SignedDuration, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::super::fetch::Target;
use super::client::SignInFailure;
use super::sessions::Sessions;
use super::{Application, encode, found};
use castor_web::paths::{LOGOUT, OIDC_DISCOVERY};

/// By which name and secret Castor knows the application. Its definition has them, too.
pub(super) const CLIENT_ID: &str = "observatory";
pub(super) const CLIENT_SECRET: &str = "OnlyForTheDemoOnThisMachine";
const SCOPES: &str = "openid profile email";
const ANSWER_TIME: Duration = Duration::from_secs(12);
/// How far the clocks of Castor and the application may be apart.
const AHEAD: SignedDuration = SignedDuration::from_secs(60);

/// What is known of a person who came in.
#[derive(Clone, Serialize)]
pub(super) struct Member {
    pub(super) name: String,
    id_token: Vec<(String, String)>,
    userinfo: Vec<(String, String)>,
    since: String,
    /// How often the application got other tokens.
    refreshed: u32,
    #[serde(skip)]
    subject: String,
    #[serde(skip)]
    session: Option<String>,
    #[serde(skip)]
    tokens: Tokens,
}

/// What Castor gives for a code, or for a refresh token.
#[derive(Clone, Deserialize)]
struct Tokens {
    access_token: String,
    refresh_token: Option<String>,
    id_token: String,
}

/// A request for a sign-in that has no answer yet.
#[derive(Clone)]
struct PendingSignIn {
    state: String,
    nonce: String,
    verifier: String,
}

/// The application, as a client of the provider.
pub(super) struct Client {
    app: Application<Member>,
    /// Each browser has its own, so that nobody can bring a code of somebody else.
    asked: Sessions<PendingSignIn>,
}

type App = State<Arc<Client>>;

fn refused(says: impl Display) -> SignInFailure {
    SignInFailure::Message(says.to_string())
}

/// The claims as text.
fn shown(claims: &Map<String, Value>) -> Vec<(String, String)> {
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let claims = claims.iter();
    claims
        .map(|(name, value)| (name.clone(), text(value)))
        .collect()
}

impl Client {
    pub(super) fn new(app: Application<Member>) -> Self {
        let asked = Sessions::new("observatory_request", app.setup.rng.clone());
        Self { app, asked }
    }

    pub(super) fn router(self) -> Router {
        Router::new()
            .route("/", get(home))
            .route("/again", get(again))
            .route("/callback", get(callback))
            .route("/refresh", get(refresh))
            .route("/signout", get(sign_out))
            .route("/signed-out", get(signed_out))
            .route("/logout", post(logout))
            .with_state(Arc::new(self))
    }

    fn now(&self) -> Timestamp {
        self.app.setup.clock.timestamp()
    }

    fn random(&self) -> String {
        let bytes = self.app.setup.rng.bytes::<32>();
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Asks Castor, over verified HTTPS. With `fields` it sends a form.
    async fn ask<T: DeserializeOwned>(
        &self,
        url: &str,
        bearer: Option<&str>,
        fields: Option<&[(&str, &str)]>,
    ) -> Result<T, SignInFailure> {
        let mut headers = HeaderMap::new();
        if let Some(token) = bearer {
            let value = HeaderValue::try_from(format!("Bearer {token}")).map_err(refused)?;
            headers.insert(header::AUTHORIZATION, value);
        }
        let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
        headers.insert(header::CONTENT_TYPE, kind);
        let pairs = fields.unwrap_or_default().iter();
        let pairs = pairs.map(|(name, value)| format!("{name}={}", encode(value)));
        let body = Bytes::from(pairs.collect::<Vec<_>>().join("&"));
        let method = if fields.is_some() {
            Method::POST
        } else {
            Method::GET
        };
        let target = Target::Url(url.to_owned());
        let fetch = &self.app.setup.fetch;
        let answer = fetch
            .call(method, &target, headers, body, ANSWER_TIME)
            .await;
        let answer = answer.map_err(|error| SignInFailure::NoAnswer(format!("{error:#}")))?;
        if answer.status.is_client_error() {
            let error: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            let code = error["error"].as_str().unwrap_or("no reason given");
            return Err(refused(format!("Castor says {code}")));
        }
        serde_json::from_slice(&answer.body).map_err(|_| {
            // The parser's message could have a part of a token.
            SignInFailure::NoAnswer(format!("{url} says {}", answer.status))
        })
    }

    /// What Castor says about itself.
    async fn provider(&self) -> Result<OidcAddresses, SignInFailure> {
        let front = &self.app.setup.front;
        let [discovery, ..] = OIDC_DISCOVERY;
        let url = format!("{front}{discovery}");
        let provider: OidcAddresses = self.ask(&url, None, None).await?;
        // Otherwise another provider could answer for this one.
        match url.strip_suffix("/.well-known/openid-configuration") {
            Some(issuer) if issuer == provider.issuer => Ok(provider),
            _ => Err(refused("the issuer does not match its URL")),
        }
    }

    /// Sends the browser to Castor.
    async fn ask_to_sign_in(&self) -> Result<Response, SignInFailure> {
        let provider = self.provider().await?;
        let asked = PendingSignIn {
            state: self.random(),
            nonce: self.random(),
            verifier: self.random(),
        };
        let fields = [
            ("response_type", "code".to_owned()),
            ("client_id", CLIENT_ID.to_owned()),
            ("redirect_uri", format!("{}callback", self.app.url)),
            ("scope", SCOPES.to_owned()),
            ("state", asked.state.clone()),
            ("nonce", asked.nonce.clone()),
            ("code_challenge", challenge(&asked.verifier)),
            ("code_challenge_method", "S256".to_owned()),
        ];
        let mut response = found(&add_query(&provider.authorization_endpoint, &fields));
        let cookie = self.asked.create(&asked.state.clone(), asked);
        response.headers_mut().insert(header::SET_COOKIE, cookie);
        Ok(response)
    }

    /// The person behind the code that a browser brings.
    async fn accept(
        &self,
        came: &Came,
        asked: Option<PendingSignIn>,
    ) -> Result<Member, SignInFailure> {
        let asked = asked.filter(|asked| came.state.as_ref() == Some(&asked.state));
        let asked = asked.ok_or_else(|| refused("this browser did not request it"))?;
        let provider = self.provider().await?;
        if came.iss.as_ref() != Some(&provider.issuer) {
            return Err(refused("it is from another IdP"));
        }
        let code = match (&came.code, &came.error) {
            (Some(code), None) => code,
            (_, error) => {
                let error = error.as_deref().unwrap_or("no code");
                return Err(refused(format!("Castor says {error}")));
            }
        };
        let redirect_uri = format!("{}callback", self.app.url);
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &redirect_uri),
            ("code_verifier", &asked.verifier),
        ];
        let tokens = self.redeem(&provider, &grant).await?;
        self.learn(&provider, tokens, Some(&asked.nonce)).await
    }

    async fn redeem(
        &self,
        provider: &OidcAddresses,
        grant: &[(&str, &str)],
    ) -> Result<Tokens, SignInFailure> {
        let own = [("client_id", CLIENT_ID), ("client_secret", CLIENT_SECRET)];
        let fields = [grant, &own].concat();
        self.ask(&provider.token_endpoint, None, Some(&fields))
            .await
    }

    /// Checks a token of Castor for this application.
    async fn verify(
        &self,
        provider: &OidcAddresses,
        check: impl FnOnce(&Expected<'_>) -> Result<ClaimsSet, relying_party::Error>,
    ) -> Result<ClaimsSet, SignInFailure> {
        let keys: Value = self.ask(&provider.jwks_uri, None, None).await?;
        let expected = Expected {
            issuer: &provider.issuer,
            tenants: &[],
            client_id: CLIENT_ID,
            keys: &read_set(&keys.to_string()).map_err(refused)?,
            now: self.now(),
            skew: AHEAD,
        };
        check(&expected).map_err(refused)
    }

    /// What tokens say about a person. After a refresh there is no nonce.
    async fn learn(
        &self,
        provider: &OidcAddresses,
        tokens: Tokens,
        nonce: Option<&str>,
    ) -> Result<Member, SignInFailure> {
        let check = |expected: &Expected<'_>| expected.id_token(&tokens.id_token, nonce);
        let claims = self.verify(provider, check).await?;
        let text = |name| claims.text(name).map_err(refused);
        if text("at_hash")?.is_some_and(|hash| hash != at_hash(&tokens.access_token)) {
            return Err(refused("the two tokens do not belong together"));
        }
        let subject = text("sub")?.ok_or_else(|| refused("the token has no subject"))?;
        let access = Some(tokens.access_token.as_str());
        let userinfo: Map<String, Value> =
            self.ask(&provider.userinfo_endpoint, access, None).await?;
        if userinfo.get("sub").and_then(Value::as_str) != Some(subject) {
            return Err(refused("userinfo is for another user"));
        }
        let name = userinfo.get("name").and_then(Value::as_str);
        Ok(Member {
            name: name.unwrap_or(subject).to_owned(),
            id_token: shown(claims.all()),
            userinfo: shown(&userinfo),
            since: self.now().strftime("%H:%M:%S UTC").to_string(),
            refreshed: 0,
            subject: subject.to_owned(),
            session: text("sid")?.map(str::to_owned),
            tokens,
        })
    }

    /// The same person with other tokens.
    async fn renew(&self, member: &Member) -> Result<Member, SignInFailure> {
        let token = member.tokens.refresh_token.as_deref();
        let token = token.ok_or_else(|| refused("there is no refresh token"))?;
        let provider = self.provider().await?;
        let grant = [("grant_type", "refresh_token"), ("refresh_token", token)];
        let mut tokens = self.redeem(&provider, &grant).await?;
        // Castor may let the old one go on.
        tokens.refresh_token = tokens.refresh_token.or(Some(token.to_owned()));
        let renewed = self.learn(&provider, tokens, None).await?;
        if renewed.subject != member.subject {
            return Err(refused("the tokens are for another user"));
        }
        Ok(Member {
            refreshed: member.refreshed + 1,
            ..renewed
        })
    }

    /// Ends the sessions that a logout token means.
    async fn end(&self, token: &str) -> Result<(), SignInFailure> {
        let provider = self.provider().await?;
        let check = |expected: &Expected<'_>| expected.logout_token(token);
        let claims = self.verify(&provider, check).await?;
        let (session, subject) = (claims.text("sid"), claims.text("sub"));
        let (session, subject) = (session.map_err(refused)?, subject.map_err(refused)?);
        self.app.sessions.remove_if(|member| match session {
            Some(session) => member.session.as_deref() == Some(session),
            None => Some(&*member.subject) == subject,
        });
        Ok(())
    }

    fn let_in(&self, member: Result<Member, SignInFailure>) -> Response {
        match member {
            Ok(member) => {
                let session = member.session.clone().unwrap_or_default();
                self.app.let_in(&session, member, &self.app.url)
            }
            Err(refused) => self.app.problem(&refused),
        }
    }
}

async fn home(State(client): App, headers: HeaderMap) -> Response {
    let app = &client.app;
    match app.sessions.find(&headers) {
        Some(member) => app.pages.member(&app.identity, &app.others, &member),
        None => again(State(client)).await,
    }
}

async fn again(State(client): App) -> Response {
    let asked = client.ask_to_sign_in().await;
    asked.unwrap_or_else(|refused| client.app.problem(&refused))
}

/// What a browser brings back.
#[derive(Deserialize)]
struct Came {
    code: Option<String>,
    state: Option<String>,
    iss: Option<String>,
    error: Option<String>,
}

async fn callback(State(client): App, Query(came): Query<Came>, headers: HeaderMap) -> Response {
    let asked = client.asked.find(&headers);
    // Each request has one answer.
    client.asked.remove(&headers);
    client.let_in(client.accept(&came, asked).await)
}

async fn refresh(State(client): App, headers: HeaderMap) -> Response {
    let Some(member) = client.app.sessions.find(&headers) else {
        return again(State(client)).await;
    };
    client.app.sessions.remove(&headers);
    client.let_in(client.renew(&member).await)
}

async fn sign_out(State(client): App, headers: HeaderMap) -> Response {
    let app = &client.app;
    let member = app.sessions.find(&headers);
    app.sessions.remove(&headers);
    let to = match (member, client.provider().await) {
        (Some(member), Ok(provider)) => {
            let fields = [
                ("id_token_hint", member.tokens.id_token),
                ("post_logout_redirect_uri", format!("{}signed-out", app.url)),
            ];
            add_query(&provider.end_session_endpoint, &fields)
        }
        _ => format!("{}{LOGOUT}", app.setup.front),
    };
    let mut response = found(&to);
    let cookie = app.sessions.removal();
    response.headers_mut().insert(header::SET_COOKIE, cookie);
    response
}

async fn signed_out(State(client): App) -> Response {
    let app = &client.app;
    app.pages.signed_out(&app.identity, &app.others, true)
}

#[derive(Deserialize)]
struct Posted {
    #[serde(default)]
    logout_token: String,
}

/// Back-channel logout.
async fn logout(State(client): App, Form(form): Form<Posted>) -> Response {
    match client.end(&form.logout_token).await {
        Ok(()) => StatusCode::OK.into_response(),
        Err(_) => (StatusCode::BAD_REQUEST, "this token ends no session\n").into_response(),
    }
}
