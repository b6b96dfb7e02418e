//! `/oidc/oidcAccessToken`: gives a client tokens for a code, for a refresh token, or for itself.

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

use crate::Oidc;
use crate::client::authenticate_client;
use crate::client::json_response;
use crate::client::{Client, read_form};
use crate::client_credentials::issue_client_token;
use crate::code::Code;
use crate::issuer::Issuer;
use crate::keys::signing;
use crate::offline::holder_now;
use crate::offline::session_for;
use crate::person::{acr_or_usual, amr};
use crate::sealed::seal;
use crate::sealed::unseal;
use crate::sealed::{AccessToken, RefreshToken};
use crate::single_claims::SingleClaims;
use crate::single_claims::told_with;
use castor_cluster::tickets::{
    ClaimRequest, Consumed, Grant, Holder, NextToken, Refusal, Session, TicketError,
};
use castor_config::clock;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::oidc::Grant as GrantType;
use castor_sso::consents::LASTING;
use castor_sso::sign_in::request::{HttpRequest, RequestContext, log_ticket};
use castor_sso::sign_in::service_ticket::Destination;
use castor_web::form::Form;
use castor_web::paths::OIDC_TOKEN;

/// The scope with which a client asks who a user is.
pub(crate) const OPENID: &str = "openid";

/// How long an id token is good, in seconds. The client reads it at once.
const ID_TOKEN_LIFE_S: u32 = 8 * 3_600;

/// What a client gets.
pub(crate) struct IssuedTokens {
    pub(crate) access: Secret,
    /// Seconds until the access token expires.
    pub(crate) expires_in: u64,
    pub(crate) refresh: Option<Secret>,
    pub(crate) id: Option<Secret>,
    pub(crate) scopes: Vec<String>,
}

/// A login for which tokens are made.
struct SignIn<'a> {
    client: &'a Client,
    session: &'a Session,
    grant: Grant,
    scopes: Vec<String>,
    /// What the next refresh token keeps, also when the client asks for less now.
    lasting: Vec<String>,
    claims: &'a SingleClaims,
    acr: &'a [String],
    nonce: Option<&'a str>,
    /// When the grant ends. Nobody remembers for longer that it was revoked.
    until: u64,
}

/// Answers `POST /oidc/oidcAccessToken`.
pub(crate) async fn post(Extension(oidc): Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = read_form(&mut received).await;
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
            json_response(&context, StatusCode::OK, &answer.to_json())
        }
        Err(error) => refuse_client(&context, &error),
    }
}

/// Whether a device begins here, as with Apereo CAS. Later it sends a code, too.
fn begins_device(form: &Form) -> bool {
    form.one("response_type") == Ok(Some(DEVICE_CODE))
        && !form.has("grant_type")
        && !form.has("code")
}

/// Tells a program why it gets nothing.
pub(crate) fn refuse_client(context: &RequestContext<'_>, error: &Error) -> Response {
    let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::BAD_REQUEST);
    let mut response = json_response(context, status, &error.to_json());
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
pub(crate) fn refresh_life(context: &RequestContext<'_>, client: &Client) -> u64 {
    let usual = context
        .sso
        .config
        .load()
        .oidc
        .refresh_token_life
        .as_millis();
    client.terms.lives.refresh.map_or(usual, millis)
}

/// Records why a client gets no tokens.
fn no_tokens(
    context: &RequestContext<'_>,
    client: &Client,
    who: Option<&str>,
    says: &str,
) -> Error {
    refuse_tokens(context, client, (who, Reason::WrongGrant), says);
    Error::Grant
}

fn refuse_tokens(
    context: &RequestContext<'_>,
    client: &Client,
    (who, reason): (Option<&str>, Reason),
    says: &str,
) {
    let id = &client.terms.client_id;
    let why = Why::new(reason, Some(id)).saying(says);
    context.audit_refusal(Action::TokensNotCreated, who, format!("{id}: {says}"), why);
}

impl Oidc {
    async fn grant(
        &self,
        context: &RequestContext<'_>,
        form: &Form,
    ) -> Result<IssuedTokens, Error> {
        let client = authenticate_client(context, form).await?;
        match TokenRequest::read(form.iter())? {
            TokenRequest::Code {
                code,
                redirect_uri,
                verifier,
            } => {
                let shown = (redirect_uri.as_deref(), verifier.as_deref());
                self.exchange_code(context, &client, &code, shown).await
            }
            TokenRequest::Refresh { token, scopes } => {
                self.refresh_tokens(context, &client, &token, scopes).await
            }
            TokenRequest::Client { scopes } => issue_client_token(context, &client, &scopes),
            TokenRequest::Device { code } => self.poll_device(context, &client, &code).await,
        }
    }

    /// Uses a code. What the code itself says is checked before that, so that nobody who has only seen it can use it up.
    pub(crate) async fn exchange_code(
        &self,
        context: &RequestContext<'_>,
        client: &Client,
        shown: &str,
        (redirect_uri, verifier): (Option<&str>, Option<&str>),
    ) -> Result<IssuedTokens, Error> {
        let refused = |says: &str| no_tokens(context, client, None, says);
        let Some(code) = unseal::<Code>(context, shown) else {
            return Err(refused(
                "the code is unknown, or from before a change of keys",
            ));
        };
        if code.client != client.terms.client_id {
            return Err(refused("the code belongs to another client"));
        }
        if redirect_uri != Some(&*code.redirect_uri) {
            let says = "redirect_uri is missing, or another one than in the request for the code";
            refuse_tokens(context, client, (None, Reason::WrongTokenRequest), says);
            return Err(Error::Grant);
        }
        if let Err(error) = check_verifier(code.challenge.as_deref(), verifier) {
            refuse_tokens(
                context,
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
        let session = session_for(context, client, &code, &ticket, session).await?;
        let grant = Grant {
            session: session.key(),
            ..grant
        };
        let given = self
            .first_tokens(context, client, (&ticket, &code), (&session, grant))
            .await;
        if given.is_err() && session.offline.is_some() {
            // The client will never use it.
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
    ) -> Result<IssuedTokens, Error> {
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
        let life = refresh_life(context, client);
        let id = &client.terms.client_id;
        let begun = tickets.begin_grant(ticket, session.key(), id, life).await;
        begun.map_err(|error| match error {
            TicketError::SessionEnded => no_tokens(context, client, None, "the session has ended"),
            _ => Error::TemporarilyUnavailable,
        })?;
        Ok(Some(session.hard_expiry.min(tickets.now() + life)))
    }

    /// Gives new tokens for a refresh token. The user and the client are judged as they are now.
    async fn refresh_tokens(
        &self,
        context: &RequestContext<'_>,
        client: &Client,
        shown: &str,
        scopes: Vec<String>,
    ) -> Result<IssuedTokens, Error> {
        let refused = |says: &str| no_tokens(context, client, None, says);
        let token = unseal::<RefreshToken>(context, shown);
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

    /// The session of a grant, if its user may still use the client.
    async fn holder(
        &self,
        context: &RequestContext<'_>,
        client: &Client,
        grant: Grant,
    ) -> Result<Session, Error> {
        let session = match holder_now(context, grant).await {
            Holder::Live(session) => session,
            Holder::Gone => return Err(no_tokens(context, client, None, "the session has ended")),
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
    ) -> Result<IssuedTokens, Error> {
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
        let access = seal(context, &access).ok_or(Error::TemporarilyUnavailable)?;
        let refresh = number.and_then(|number| {
            seal(
                context,
                &RefreshToken {
                    grant: sign_in.grant.into(),
                    client: terms.client_id.clone(),
                    scopes: sign_in.lasting.clone(),
                    claims: sign_in.claims.clone(),
                    number,
                },
            )
        });
        let is_openid = scopes.iter().any(|scope| scope == OPENID);
        let id = match is_openid && terms.has_openid {
            true => Some(self.id_token(context, &sign_in, &access)?),
            false => None,
        };
        let who = session.tgt.principal.id.as_str();
        let what = format!("tokens for {}", terms.client_id);
        context.audit(Action::TokensCreated, Some(who), what);
        Ok(IssuedTokens {
            access,
            expires_in: until.saturating_sub(now) / 1000,
            refresh,
            id,
            scopes,
        })
    }

    /// Says who logged in.
    fn id_token(
        &self,
        context: &RequestContext<'_>,
        sign_in: &SignIn<'_>,
        access: &Secret,
    ) -> Result<Secret, Error> {
        let (client, session) = (sign_in.client, sign_in.session);
        let principal = &session.tgt.principal;
        let wanted = (&*sign_in.scopes, &*sign_in.claims.id_token);
        let Some(told) = told_with(context, &client.registered, principal, wanted) else {
            let who = Some(principal.id.as_str());
            return Err(no_tokens(
                context,
                client,
                who,
                "the person has no user name here",
            ));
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
            session: &derive_sid(&session.in_browser(), &client.terms.client_id),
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

    /// Whether there is a key that signs for a client.
    pub(crate) fn signs(&self, kind: KeyKind) -> bool {
        signing(&self.keys.load(), kind).is_some()
    }
}

pub(crate) fn millis(seconds: u32) -> u64 {
    u64::from(seconds) * 1000
}

/// What a client calls a session: `sid`. It is no credential, and another one at each client.
pub(crate) fn derive_sid(session: &TicketKey, client: &str) -> String {
    let mut hasher = blake3::Hasher::new_derive_key("castor 2026 oidc sid v1");
    hasher.update(&session.0).update(client.as_bytes());
    let mut id = [0; 16];
    hasher.finalize_xof().fill(&mut id);
    format!("{:032x}", u128::from_be_bytes(id))
}
