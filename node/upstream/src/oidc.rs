//! A provider of OpenID Connect: the code flow with PKCE and a nonce, and logout in both directions.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_config::upstream::{self, ClientAuthentication, is_protected};
use castor_oidc::authorization::add_query;
use castor_oidc::jwk::{Jwk, read_set};
use castor_oidc::jws::{self, ClaimsSet};
use castor_oidc::relying_party::{ANY_TENANT, Discovered, Error, Expected, GOOGLE, attributes};
use castor_oidc::token::challenge;
use castor_util::clock;
use castor_util::percent::encode;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::calls::{Calls, Question};
use crate::exchange::VERIFIED;
use crate::exchange::{
    Cause, Claims, Failure, Hop, Logout, Message, RemoteSession, Request, invalid, is_cancel,
};
use crate::fetched::{Fetched, Need};
use crate::provider::{Provider, optional_call, secret};

/// Longest id token that a session keeps for its sign-out, in bytes. Each node has it in memory, and an address must hold it.
const HINT_MAX: usize = 3 << 10;

pub(crate) struct Oidc {
    settings: upstream::Oidc,
    secret: Zeroizing<String>,
    pub(crate) published: Fetched<Published>,
}

/// What the provider publishes.
pub(crate) struct Published {
    document: Discovered,
    keys: Vec<Jwk>,
}

/// The nonce of a request. It tells nothing about the verifier.
fn nonce(request: &Request) -> String {
    challenge(&format!("nonce {}", request.secret))
}

/// The code in an answer of OAuth 2.
pub(crate) fn code<'a>(message: &Message<'a>) -> Result<&'a str, Failure> {
    let Some(error) = message.one("error") else {
        return message
            .one("code")
            .ok_or_else(|| invalid("the response has no code"));
    };
    let words = message.one("error_description").unwrap_or(error);
    let cause = match error {
        "unmet_authentication_requirements" => Cause::Context,
        // Keycloak: the tab has waited too long, and a new request succeeds.
        "temporarily_unavailable" if words == "authentication_expired" => Cause::Lost,
        "temporarily_unavailable" | "server_error" => Cause::Silent,
        // Providers say the same of somebody whom they do not admit, but with a reason.
        "access_denied" if words == error => Cause::Cancelled,
        _ if [error, words]
            .into_iter()
            .chain(message.one("error_subcode"))
            .any(is_cancel) =>
        {
            Cause::Cancelled
        }
        _ => Cause::Refused,
    };
    let failure = cause.because(format!("the IdP returned {error}: {words}"));
    Err(failure.showing(words))
}

impl Oidc {
    pub(crate) fn open(settings: &upstream::Oidc) -> Result<Self, String> {
        Ok(Self {
            settings: settings.clone(),
            secret: secret("oidc.client_secret_file", &settings.client_secret_file)?,
            published: Fetched::default(),
        })
    }

    fn question<'a>(&'a self, url: &'a str) -> Question<'a> {
        Question {
            url,
            configured: &self.settings.issuer,
            ..Question::default()
        }
    }

    async fn published(&self, calls: &Calls<'_>, need: Need) -> Result<Arc<Published>, Failure> {
        self.published
            .get((need, calls.now), self.fetch(calls))
            .await
    }

    pub(crate) async fn refresh(&self, calls: &Calls<'_>) {
        // The failure is kept for operators.
        let _ = self.published(calls, Need::Current).await;
    }

    async fn fetch(&self, calls: &Calls<'_>) -> Result<Published, Failure> {
        let issuer = self.settings.issuer.trim_end_matches('/');
        let (key, url) = match &self.settings.discovery_url {
            Some(url) => ("discovery_url", url.clone()),
            None => (
                "issuer",
                format!("{issuer}/.well-known/openid-configuration"),
            ),
        };
        let question = Question {
            configured: &url,
            ..self.question(&url)
        };
        let document: Discovered = calls.json(&format!("oidc.{key}: {url}"), question).await?;
        if !document.is_of(issuer) {
            let says = format!(
                "oidc.issuer: the IdP reports the issuer {}; use that value if it is the right IdP",
                document.issuer
            );
            return Err(invalid(says));
        }
        if document.issuer.contains(ANY_TENANT) && self.settings.tenants.is_empty() {
            return Err(invalid(
                "oidc.tenants: anyone can create a tenant at this issuer; list the allowed tenant \
                 ids",
            ));
        }
        if let Some(url) = document.addresses().find(|url| !is_protected(url)) {
            let says = format!("the discovery document has a URL without https: {url}");
            return Err(invalid(says));
        }
        let keys = calls.text("its keys", self.question(&document.jwks_uri));
        let keys = read_set(&keys.await?).map_err(invalid)?;
        Ok(Published { document, keys })
    }

    pub(crate) async fn ask(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        request: &Request,
    ) -> Result<Hop, Failure> {
        let published = self.published(calls, Need::Any).await?;
        let mut fields = vec![
            ("response_type", "code".to_owned()),
            ("client_id", self.settings.client_id.clone()),
            ("redirect_uri", provider.return_url(calls.base)),
            ("scope", self.settings.scope.clone()),
            ("state", request.state.clone()),
            ("nonce", nonce(request)),
            ("code_challenge", challenge(&request.secret)),
            ("code_challenge_method", "S256".to_owned()),
        ];
        if request.force {
            fields.extend([("prompt", "login".to_owned()), ("max_age", "0".to_owned())]);
        } else if request.other_account {
            // Most others ignore `select_account`.
            let issuer = &published.document.issuer;
            let has_chooser =
                issuer == GOOGLE || issuer.starts_with("https://login.microsoftonline.com/");
            fields.push((
                "prompt",
                if has_chooser {
                    "select_account"
                } else {
                    "login"
                }
                .to_owned(),
            ));
        }
        if !request.contexts.is_empty() {
            fields.push(("acr_values", request.contexts.join(" ")));
        }
        let mut url = add_query(&published.document.authorization_endpoint, &fields);
        for (name, value) in &self.settings.parameters {
            if fields.iter().all(|(own, _)| own != name) {
                url.extend(["&", &encode(name), "=", &encode(value)]);
            }
        }
        Ok(url.into())
    }

    pub(crate) async fn accept(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        request: &Request,
        message: &Message<'_>,
    ) -> Result<Claims, Failure> {
        let began = clock::timer_now();
        let published = self.published(calls, Need::Any).await?;
        let document = &published.document;
        // Otherwise this provider would get the code of another one.
        let is_own = match message.one("iss") {
            Some(issuer) => issuer == document.issuer || document.issuer.contains(ANY_TENANT),
            None => {
                !message.has(&["iss"]) && !document.authorization_response_iss_parameter_supported
            }
        };
        let code = code(message)?;
        if !is_own {
            return Err(invalid("the response has a different issuer, or none"));
        }
        let redirect_uri = provider.return_url(calls.base);
        let tokens = self
            .redeem(calls, document, [code, &redirect_uri, &request.secret])
            .await?;
        let token = |name| tokens.get(name).and_then(Value::as_str);
        let id_token = token("id_token").ok_or_else(|| invalid("the IdP returned no ID token"))?;
        let nonce = nonce(request);
        let check = |expected: &Expected<'_>| expected.id_token(id_token, Some(&nonce));
        let signed = self.verified(provider, calls, check).await?;
        let text = |name| signed.text(name).map_err(invalid);
        let subject = text("sub")?.unwrap_or_default();
        let mut claims = Claims {
            attributes: attributes(signed.all()),
            context: text("acr")?.map(str::to_owned),
            proved_at: signed.time("auth_time").map_err(invalid)?,
            session: RemoteSession {
                hint: Some(id_token.to_owned()).filter(|token| token.len() <= HINT_MAX),
                ..RemoteSession::default()
            },
            aliases: vec![provider.alias(&["sub", subject])],
            ..Claims::default()
        };
        let session = text("sid")?.map(|sid| provider.alias(&["sid", sid]));
        claims.aliases.extend(session);
        if let Some((url, token)) = document
            .userinfo_endpoint
            .as_ref()
            .zip(token("access_token"))
            && lacks(provider, &claims)
        {
            match optional_call(began, self.fetch_userinfo(provider, calls, url, token)).await {
                Ok(more) => add_userinfo(&mut claims, &more, subject)?,
                Err(failure) => provider.do_without(&mut claims, failure)?,
            }
        }
        claims.is_mail_unverified = !is_mail_verified(&claims);
        // A private account at Google can have any verified address.
        let is_of_domain = || claims.values("hd").iter().any(|it| provider.has_domain(it));
        if document.issuer == GOOGLE && !provider.settings.domains.is_empty() && !is_of_domain() {
            return Err(Cause::NotAllowed.because("domains: the claim hd is not a listed domain"));
        }
        Ok(claims)
    }

    async fn redeem(
        &self,
        calls: &Calls<'_>,
        document: &Discovered,
        [code, redirect_uri, verifier]: [&str; 3],
    ) -> Result<Map<String, Value>, Failure> {
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", verifier),
        ];
        let id = self.settings.client_id.as_str();
        let methods = &document.token_endpoint_auth_methods_supported;
        // Providers decode the header in different ways, so the form is better wherever it is allowed.
        let is_posted = match self.settings.client_authentication {
            Some(method) => method == ClientAuthentication::Post,
            None => methods.iter().any(|one| one == "client_secret_post"),
        };
        let basic = if is_posted {
            form.extend([("client_id", id), ("client_secret", &self.secret)]);
            None
        } else {
            let pair = Zeroizing::new(format!("{}:{}", encode(id), encode(&self.secret)));
            Some(Zeroizing::new(format!("Basic {}", STANDARD.encode(&pair))))
        };
        let question = Question {
            form: &form,
            authorization: basic.as_ref().map(|text| text.as_str()),
            ..self.question(&document.token_endpoint)
        };
        calls.tokens(question).await
    }

    async fn fetch_userinfo(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        url: &str,
        token: &str,
    ) -> Result<Map<String, Value>, Failure> {
        let bearer = Zeroizing::new(format!("Bearer {token}"));
        let question = Question {
            authorization: Some(&bearer),
            accept: Some("application/json, application/jwt"),
            ..self.question(url)
        };
        let text = calls.text("userinfo", question).await?;
        if text.trim().starts_with("ey") {
            let signed = self
                .verified(provider, calls, |expected| expected.userinfo(text.trim()))
                .await?;
            return Ok(signed.all().clone());
        }
        // The parser's message could repeat a claim.
        serde_json::from_str(&text)
            .map_err(|_| invalid("userinfo: the response is not the expected JSON"))
    }

    /// Runs a check of a token, and once more with newer keys if it names an unknown one.
    async fn verified(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        check: impl Fn(&Expected<'_>) -> Result<ClaimsSet, Error>,
    ) -> Result<ClaimsSet, Failure> {
        let with = |published: Arc<Published>| {
            check(&Expected {
                issuer: &published.document.issuer,
                tenants: &self.settings.tenants,
                client_id: &self.settings.client_id,
                keys: &published.keys,
                now: calls.now,
                skew: provider.skew(),
            })
        };
        let checked = match with(self.published(calls, Need::Any).await?) {
            Err(Error::Token(jws::Error::UnknownKey | jws::Error::Signature)) => {
                with(self.published(calls, Need::Newer).await?)
            }
            checked => checked,
        };
        checked.map_err(|error| match error {
            Error::Tenant => Cause::NotAllowed.because(format!("oidc.tenants: {error}")),
            _ => invalid(error),
        })
    }

    pub(crate) async fn sign_out(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        session: &RemoteSession,
    ) -> Result<Option<Hop>, Failure> {
        let published = self.published(calls, Need::Any).await?;
        let mut fields = vec![
            ("client_id", self.settings.client_id.clone()),
            ("post_logout_redirect_uri", provider.logout_url(calls.base)),
        ];
        fields.extend(session.hint.clone().map(|token| ("id_token_hint", token)));
        let endpoint = published.document.end_session_endpoint.as_ref();
        Ok(endpoint.map(|url| add_query(url, &fields).into()))
    }

    pub(crate) async fn logout(
        &self,
        provider: &Provider,
        calls: &Calls<'_>,
        message: &Message<'_>,
    ) -> Result<Logout, Failure> {
        let alias = match (message.one("logout_token"), message.one("sid")) {
            (Some(token), _) => {
                let check = |expected: &Expected<'_>| expected.logout_token(token);
                let claims = self.verified(provider, calls, check).await?;
                let text = |name| claims.text(name).map_err(invalid);
                match text("sid")? {
                    Some(sid) => provider.alias(&["sid", sid]),
                    None => provider.alias(&["sub", text("sub")?.unwrap_or_default()]),
                }
            }
            // Nobody signs the front channel. Only those who took part in the session know its id.
            (None, Some(sid)) => provider.alias(&["sid", sid]),
            (None, None) => return Err(invalid("the request names no session")),
        };
        Ok(Logout {
            aliases: vec![alias],
            answer: None,
        })
    }
}

/// Adds the claims of userinfo that the ID token lacks.
fn add_userinfo(
    claims: &mut Claims,
    more: &Map<String, Value>,
    subject: &str,
) -> Result<(), Failure> {
    if more.get("sub").and_then(Value::as_str) != Some(subject) {
        return Err(invalid("userinfo is for another user"));
    }
    let mut more = attributes(more);
    // What it has verified is its own address, which may not be that of the token.
    let mail = more.iter().find(|(name, _)| name == "email");
    let own = claims.values("email");
    if !own.is_empty() && mail.is_none_or(|(_, values)| values != own) {
        more.retain(|(name, _)| !VERIFIED.contains(&name.as_str()));
    }
    more.retain(|(name, _)| claims.values(name).is_empty());
    claims.attributes.extend(more);
    Ok(())
}

fn is_mail_verified(claims: &Claims) -> bool {
    let mut flags = VERIFIED.iter().flat_map(|name| claims.values(name));
    !claims.denies_mail() && flags.any(|flag| flag == "true" || flag == "1")
}

/// Whether the table names a claim that is not there.
fn lacks(provider: &Provider, claims: &Claims) -> bool {
    let is_missing = |name: &&str| claims.values(name).is_empty();
    provider.named().iter().any(is_missing)
        || provider.has_hosted_domains() && is_missing(&"hd")
        || provider.settings.names_by_mail() && VERIFIED.iter().all(is_missing)
}
