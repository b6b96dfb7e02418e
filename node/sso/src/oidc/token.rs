//! `/oidc/oidcAccessToken`: gives an application tokens for a code, for a refresh token, or for itself.

use axum::Extension;
use axum::response::Response;
use castor_oidc::Secret;
use castor_oidc::claims::IdToken;
use castor_oidc::jws::{Kind, sign};
use castor_oidc::token::{Answer, DEVICE_CODE, Error, Grant as TokenRequest, check_verifier};
use castor_proto::ticket::{Payload, TicketId, TicketKey};
use castor_signing::KeyKind;
use http::{HeaderValue, StatusCode, header};
use jiff::SignedDuration;

use super::Oidc;
use super::client::{Client, posted};
use super::code::Code;
use super::issuer::Issuer;
use super::keys::signing;
use super::person::{acr_or_usual, amr};
use super::sealed::{AccessToken, RefreshToken};
use super::single_claims::SingleClaims;
use crate::consents::LASTING;
use crate::sign_in::request::{HttpRequest, RequestContext, log_ticket};
use crate::sign_in::service_ticket::Destination;
use castor_cluster::tickets::{
    ClaimRequest, Consumed, Grant, Holder, NextToken, Refusal, Session, TicketError,
};
use castor_config::clock;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::oidc::Grant as GrantType;
use castor_web::form::Form;
use castor_web::paths::OIDC_TOKEN;

/// The scope with which an application asks who somebody is.
pub(super) const OPENID: &str = "openid";

/// How long an id token is good, in seconds. The application reads it at once.
const ID_TOKEN_LIFE_S: u32 = 8 * 3_600;

/// What an application gets.
pub(super) struct Granted {
    pub(super) access: Secret,
    /// Seconds until the access token expires.
    pub(super) expires_in: u64,
    pub(super) refresh: Option<Secret>,
    pub(super) id: Option<Secret>,
    pub(super) scopes: Vec<String>,
}

/// A sign-in for which tokens are made.
struct SignIn<'a> {
    client: &'a Client,
    session: &'a Session,
    grant: Grant,
    scopes: Vec<String>,
    /// What the next refresh token keeps, also when the application asks for less now.
    lasting: Vec<String>,
    claims: &'a SingleClaims,
    acr: &'a [String],
    nonce: Option<&'a str>,
    /// When the grant ends. Nobody remembers for longer that it was revoked.
    until: u64,
}

/// Answers `POST /oidc/oidcAccessToken`.
pub(crate) async fn post(Extension(oidc): Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = posted(&mut received).await;
    let context = received.context();
    let given = match &form {
        Some(form) if begins_device(form) => return oidc.begin_device(&context, form).await,
        Some(form) => oidc.grant(&context, form).await,
        None => Err(Error::GrantType),
    };
    match given {
        Ok(granted) => {
            let answer = Answer {
                access_token: &granted.access,
                expires_in: granted.expires_in,
                refresh_token: granted.refresh.as_deref(),
                id_token: granted.id.as_deref(),
                scopes: &granted.scopes,
            };
            context.json(StatusCode::OK, &answer.to_json())
        }
        Err(error) => context.refuse_client(&error),
    }
}

/// Whether a device begins here, as with Apereo CAS. Later it sends a code, too.
fn begins_device(form: &Form) -> bool {
    form.one("response_type") == Ok(Some(DEVICE_CODE))
        && !form.has("grant_type")
        && !form.has("code")
}

impl RequestContext<'_> {
    /// Tells a program why it gets nothing.
    pub(super) fn refuse_client(&self, error: &Error) -> Response {
        let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::BAD_REQUEST);
        let mut response = self.json(status, &error.to_json());
        if let Error::Throttled(seconds) = error {
            let headers = response.headers_mut();
            headers.insert(header::RETRY_AFTER, (*seconds).into());
        }
        if status == StatusCode::UNAUTHORIZED {
            let basic = HeaderValue::from_static("Basic realm=\"Castor\"");
            response
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, basic);
        }
        response
    }

    /// How long a refresh token is good, in milliseconds.
    pub(super) fn refresh_life(&self, client: &Client) -> u64 {
        let usual = self.sso.config.load().oidc.refresh_token_life.as_millis();
        client.terms.lives.refresh.map_or(usual, millis)
    }

    /// Records why an application gets no tokens.
    fn no_tokens(&self, client: &Client, who: Option<&str>, says: &str) -> Error {
        self.refuse_tokens(client, (who, Reason::WrongGrant), says);
        Error::Grant
    }

    fn refuse_tokens(&self, client: &Client, (who, reason): (Option<&str>, Reason), says: &str) {
        let id = &client.terms.client_id;
        let why = Why::new(reason, Some(id)).saying(says);
        self.audit_refusal(Action::TokensNotCreated, who, format!("{id}: {says}"), why);
    }
}

impl Oidc {
    async fn grant(&self, context: &RequestContext<'_>, form: &Form) -> Result<Granted, Error> {
        let client = context.client(form).await?;
        match TokenRequest::read(form.iter())? {
            TokenRequest::Code {
                code,
                redirect_uri,
                verifier,
            } => {
                let shown = (redirect_uri.as_deref(), verifier.as_deref());
                self.for_code(context, &client, &code, shown).await
            }
            TokenRequest::Refresh { token, scopes } => {
                self.for_refresh(context, &client, &token, scopes).await
            }
            TokenRequest::Client { scopes } => context.for_itself(&client, &scopes),
            TokenRequest::Device { code } => self.for_device(context, &client, &code).await,
        }
    }

    /// Uses a code. What the code itself says is checked before that, so that nobody who has only seen it can use it up.
    pub(super) async fn for_code(
        &self,
        context: &RequestContext<'_>,
        client: &Client,
        shown: &str,
        (redirect_uri, verifier): (Option<&str>, Option<&str>),
    ) -> Result<Granted, Error> {
        let refused = |says: &str| context.no_tokens(client, None, says);
        let Some(code) = context.open::<Code>(shown) else {
            return Err(refused(
                "the code is unknown, or from before a change of keys",
            ));
        };
        if code.client != client.terms.client_id {
            return Err(refused("the code belongs to another client"));
        }
        if redirect_uri != Some(&*code.redirect_uri) {
            let says = "redirect_uri is missing, or another one than in the request for the code";
            context.refuse_tokens(client, (None, Reason::WrongTokenRequest), says);
            return Err(Error::Grant);
        }
        if let Err(error) = check_verifier(code.challenge.as_deref(), verifier) {
            context.refuse_tokens(
                client,
                (None, Reason::WrongTokenRequest),
                &error.to_string(),
            );
            return Err(error);
        }
        let Ok(ticket) = TicketId::parse(&code.ticket) else {
            return Err(refused("the code is unknown"));
        };
        log_ticket(&ticket.masked());
        let tickets = &context.sso.tickets;
        let claim = ClaimRequest {
            request_id: &context.client.request_id,
            endpoint: OIDC_TOKEN.first().copied().unwrap_or_default(),
            ticket: &ticket,
            service: redirect_uri.unwrap_or_default(),
            pgt_url: None,
            renew: false,
            format: verifier,
        };
        let granted = match tickets.consume(&claim).await {
            Consumed::Granted(granted) => granted,
            Consumed::Undecided => return Err(Error::TemporarilyUnavailable),
            Consumed::Refused(refusal) => {
                // Somebody has a copy of the code, so its tokens end, too (RFC 6749, 4.1.2).
                if refusal == Refusal::Used
                    && let Err(error) = tickets.end_grants_of(&ticket).await
                {
                    tracing::warn!(%error, "tokens of a code that was used twice go on");
                }
                return Err(refused(&format!("the code: {}", refusal.as_str())));
            }
        };
        let (Payload::St(_), Some(root)) = (&granted.payload, granted.ancestors.first()) else {
            return Err(refused("the code is unknown"));
        };
        let grant = tickets.grant(&ticket, *root).ok_or(Error::Grant)?;
        let session = self.holder(context, client, grant).await?;
        let session = context.session_for(client, &code, &ticket, session).await?;
        let grant = Grant {
            session: session.key(),
            ..grant
        };
        let given = self
            .first_tokens(context, client, (&ticket, &code), (&session, grant))
            .await;
        if given.is_err() && session.offline.is_some() {
            // The application will never use it.
            let _ = tickets.end_offline(session.key()).await;
        }
        given
    }

    /// Makes the tokens for a code.
    async fn first_tokens(
        &self,
        context: &RequestContext<'_>,
        client: &Client,
        (ticket, code): (&TicketId, &Code),
        (session, grant): (&Session, Grant),
    ) -> Result<Granted, Error> {
        let first = self.begin(context, client, ticket, session).await?;
        let sign_in = SignIn {
            client,
            session,
            grant,
            scopes: code.scopes.clone(),
            lasting: code.scopes.clone(),
            claims: &code.claims,
            acr: &code.acr,
            nonce: code.nonce.as_deref(),
            until: first.unwrap_or(session.hard_expiry),
        };
        self.tokens(context, sign_in, first.map(|_| 1))
    }

    /// Lets the grant of a code have refresh tokens, if the definition wants that. Returns when it ends.
    async fn begin(
        &self,
        context: &RequestContext<'_>,
        client: &Client,
        ticket: &TicketId,
        session: &Session,
    ) -> Result<Option<u64>, Error> {
        if !client.terms.grants.contains(&GrantType::RefreshToken) {
            return Ok(None);
        }
        let tickets = &context.sso.tickets;
        let life = context.refresh_life(client);
        let id = &client.terms.client_id;
        let begun = tickets.begin_grant(ticket, session.key(), id, life).await;
        begun.map_err(|error| match error {
            TicketError::SessionEnded => context.no_tokens(client, None, "the session has ended"),
            _ => Error::TemporarilyUnavailable,
        })?;
        Ok(Some(session.hard_expiry.min(tickets.now() + life)))
    }

    /// Gives new tokens for a refresh token. The person and the application are judged as they are now.
    async fn for_refresh(
        &self,
        context: &RequestContext<'_>,
        client: &Client,
        shown: &str,
        scopes: Vec<String>,
    ) -> Result<Granted, Error> {
        let refused = |says: &str| context.no_tokens(client, None, says);
        let token = context.open::<RefreshToken>(shown);
        let token = token.ok_or_else(|| refused("the refresh token is unknown"))?;
        if token.client != client.terms.client_id {
            return Err(refused("the refresh token belongs to another client"));
        }
        if !scopes.iter().all(|scope| token.scopes.contains(scope)) {
            return Err(Error::Scope);
        }
        let grant = token.grant.grant().ok_or(Error::Grant)?;
        let session = self.holder(context, client, grant).await?;
        if !client.terms.grants.contains(&GrantType::RefreshToken) {
            return Err(refused("its definition gives no refresh tokens any more"));
        }
        let until = match context.sso.tickets.grant_ends(grant, context.retry()).await {
            Ok(Some(until)) => until,
            Ok(None) => return Err(refused("its grant has ended")),
            Err(_) => return Err(Error::TemporarilyUnavailable),
        };
        let number = if client.terms.renews_refresh_tokens {
            match context.sso.tickets.refresh(grant, token.number).await {
                Ok(NextToken::Number(number)) => number,
                Ok(NextToken::Ended) => return Err(refused("its grant has ended")),
                Ok(NextToken::Copied) => {
                    let says = "the refresh token was replaced before, so two have it: all its tokens have ended";
                    return Err(refused(says));
                }
                Err(_) => return Err(Error::TemporarilyUnavailable),
            }
        } else {
            token.number
        };
        let sign_in = SignIn {
            client,
            session: &session,
            grant,
            scopes: if scopes.is_empty() {
                token.scopes.clone()
            } else {
                scopes
            },
            lasting: token.scopes,
            claims: &token.claims,
            acr: &[],
            nonce: None,
            until,
        };
        self.tokens(context, sign_in, Some(number))
    }

    /// The session of a grant, if its person may still use the application.
    async fn holder(
        &self,
        context: &RequestContext<'_>,
        client: &Client,
        grant: Grant,
    ) -> Result<Session, Error> {
        let session = match context.holder_now(grant).await {
            Holder::Live(session) => session,
            Holder::Gone => return Err(context.no_tokens(client, None, "the session has ended")),
            Holder::Undecided => return Err(Error::TemporarilyUnavailable),
        };
        let principal = &session.tgt.principal;
        let to = Destination {
            address: &client.terms.client_id,
            registered: &client.registered,
        };
        let admitted = context.admit(to, principal, &session.tgt.handler);
        admitted.map_err(|_| Error::Grant)?;
        Ok(*session)
    }

    /// Makes the tokens. `number` is that of the refresh token, if there is one.
    fn tokens(
        &self,
        context: &RequestContext<'_>,
        sign_in: SignIn<'_>,
        number: Option<u64>,
    ) -> Result<Granted, Error> {
        let (client, session) = (sign_in.client, sign_in.session);
        let terms = &client.terms;
        let now = context.sso.tickets.now();
        let usual = context.sso.config.load().oidc.access_token_life.as_millis();
        let life_ms = terms.lives.access.map_or(usual, millis);
        let until = sign_in.until.min(now + life_ms);
        let is_given = |scope: &&str| *scope != LASTING || session.offline.is_some();
        let scopes = terms.allowed(&sign_in.scopes).into_iter();
        let scopes: Vec<String> = scopes.filter(is_given).map(str::to_owned).collect();
        let access = AccessToken {
            grant: sign_in.grant.into(),
            client: terms.client_id.clone(),
            scopes: scopes.clone(),
            claims: sign_in.claims.userinfo.clone(),
            until,
        };
        let access = context.seal(&access).ok_or(Error::TemporarilyUnavailable)?;
        let refresh = number.and_then(|number| {
            context.seal(&RefreshToken {
                grant: sign_in.grant.into(),
                client: terms.client_id.clone(),
                scopes: sign_in.lasting.clone(),
                claims: sign_in.claims.clone(),
                number,
            })
        });
        let is_openid = scopes.iter().any(|scope| scope == OPENID);
        let id = match is_openid && terms.has_openid {
            true => Some(self.id_token(context, &sign_in, &access)?),
            false => None,
        };
        let who = session.tgt.principal.id.as_str();
        let what = format!("tokens for {}", terms.client_id);
        context.audit(Action::TokensCreated, Some(who), what);
        Ok(Granted {
            access,
            expires_in: until.saturating_sub(now) / 1000,
            refresh,
            id,
            scopes,
        })
    }

    /// Says who signed in.
    fn id_token(
        &self,
        context: &RequestContext<'_>,
        sign_in: &SignIn<'_>,
        access: &Secret,
    ) -> Result<Secret, Error> {
        let (client, session) = (sign_in.client, sign_in.session);
        let principal = &session.tgt.principal;
        let wanted = (&*sign_in.scopes, &*sign_in.claims.id_token);
        let Some(told) = context.told_with(&client.registered, principal, wanted) else {
            let who = Some(principal.id.as_str());
            return Err(context.no_tokens(client, who, "the person has no user name here"));
        };
        let issuer = Issuer::of(&context.sso.config.load()).ok_or(Error::TemporarilyUnavailable)?;
        let tickets = &context.sso.tickets;
        let issued = clock::timestamp(tickets.date_now());
        let life = client.terms.lives.id.unwrap_or(ID_TOKEN_LIFE_S);
        let life = SignedDuration::from_secs(i64::from(life));
        let jti: [u8; 16] = context.sso.rng.bytes();
        let token = IdToken {
            issuer: client.terms.issuer.as_deref().unwrap_or(&issuer.name),
            subject: &told.subject,
            client_id: &client.terms.client_id,
            audiences: &client.terms.audiences,
            issued,
            expires: issued + life,
            auth_time: clock::timestamp(tickets.date(session.tgt.authenticated_at)),
            nonce: sign_in.nonce,
            acr: Some(acr_or_usual(sign_in.acr, principal)),
            amr: amr(principal),
            session: &session_name(&session.in_browser(), &client.terms.client_id),
            access_token: Some(access),
            jti: &format!("{:032x}", u128::from_be_bytes(jti)),
            person: &told.claims,
        };
        let keys = self.keys.load();
        let key = signing(&keys, client.terms.signing).ok_or(Error::TemporarilyUnavailable)?;
        let signed = sign(Kind::IdToken, &token.claims(), &key.kid, &key.private);
        signed
            .map(|token| token.as_str().into())
            .map_err(|_| Error::TemporarilyUnavailable)
    }

    /// Whether there is a key that signs for an application.
    pub(super) fn signs(&self, kind: KeyKind) -> bool {
        signing(&self.keys.load(), kind).is_some()
    }
}

pub(super) fn millis(seconds: u32) -> u64 {
    u64::from(seconds) * 1000
}

/// What an application calls a session: `sid`. It is no credential, and another one at each application.
pub(super) fn session_name(session: &TicketKey, client: &str) -> String {
    let mut hasher = blake3::Hasher::new_derive_key("castor 2026 oidc sid v1");
    hasher.update(&session.0).update(client.as_bytes());
    let mut id = [0; 16];
    hasher.finalize_xof().fill(&mut id);
    format!("{:032x}", u128::from_be_bytes(id))
}
