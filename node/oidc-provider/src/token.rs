//! `/oidc/oidcAccessToken`: gives a client tokens for a code, for a refresh token, or for itself.

use axum::Extension;
use axum::response::Response;
use castor_oidc::Secret;
use castor_oidc::claims::IdToken;
use castor_oidc::jws::{Kind, sign};
use castor_oidc::token::{Answer, DEVICE_CODE, Error, Grant as TokenRequest, check_verifier};
use castor_proto::ticket::{TicketId, TicketKey};
use castor_signing::KeyKind;
use http::{HeaderValue, StatusCode, header};
use jiff::SignedDuration;

use crate::Oidc;
use crate::bearer::describe_user_token;
use crate::claims::{acr_or_usual, amr, auth_time, release_claims};
use crate::client::{audit_refusal, authenticate_client, json_response, read_form};
use crate::client_credentials::issue_client_token;
use crate::code::Code;
use crate::issuer::Issuer;
use crate::keys::signing;
use crate::sealed::{AccessToken, RefreshToken, seal, unseal};
use crate::single_claims::SingleClaims;
use castor_cluster::tickets::ClaimRequest;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::oidc::{OFFLINE_ACCESS, OPENID};
use castor_sso::gate::{self, ActiveClient, AuthorizedGrant, Denial, PresentedToken};
use castor_sso::sign_in::request::{HttpRequest, RequestContext, log_ticket};
use castor_util::clock;
use castor_web::form::Form;
use castor_web::paths::OIDC_TOKEN;

/// What a client gets.
pub(crate) struct IssuedTokens {
    pub(crate) access: Secret,
    /// Seconds until the access token expires.
    pub(crate) expires_in: u64,
    pub(crate) refresh: Option<Secret>,
    pub(crate) id: Option<Secret>,
    pub(crate) scopes: Vec<String>,
}

/// What goes into the tokens of a grant.
struct TokenContent<'a> {
    client: &'a ActiveClient,
    grant: &'a AuthorizedGrant,
    /// The scopes of the access token. The client may ask for fewer than the grant has.
    scopes: Vec<String>,
    claims: &'a SingleClaims,
    acr: &'a [String],
    /// The resources of the grant.
    resources: &'a [String],
    audiences: Vec<String>,
    nonce: Option<&'a str>,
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

/// How long an access token is valid, in milliseconds.
pub(crate) fn access_token_life(context: &RequestContext<'_>, client: &ActiveClient) -> u64 {
    let usual = context.sso.config.load().oidc.access_token_life.as_millis();
    client
        .terms()
        .lives
        .access
        .map_or(usual, |seconds| u64::from(seconds) * 1000)
}

/// The audiences of an access token. A refusal is recorded.
pub(crate) fn select_audiences(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    granted: &[String],
    requested: &[String],
) -> Result<Vec<String>, Error> {
    let cause =
        "it requests a resource that is not in its audience, or was not in the original request";
    client
        .terms()
        .select_audiences(granted, requested)
        .ok_or_else(|| {
            audit_refusal(context, client.id(), Reason::WrongTokenRequest, cause);
            Error::Target
        })
}

/// A client discards its grant after `invalid_grant`, so a temporary denial must not say that.
fn to_error(denial: &Denial) -> Error {
    if denial.is_temporary() {
        Error::TemporarilyUnavailable
    } else {
        Error::Grant
    }
}

impl Oidc {
    async fn grant(
        &self,
        context: &RequestContext<'_>,
        form: &Form,
    ) -> Result<IssuedTokens, Error> {
        let request = TokenRequest::read(form.iter());
        let client = match (authenticate_client(context, form).await, &request) {
            // The grants of a disabled client have ended.
            (
                Err(Error::UnauthorizedClient),
                Ok(TokenRequest::Code { .. } | TokenRequest::Refresh { .. }),
            ) => return Err(Error::Grant),
            (client, _) => client?,
        };
        let resources = castor_oidc::resources(form.iter())?;
        match request? {
            TokenRequest::Code {
                code,
                redirect_uri,
                verifier,
            } => {
                self.exchange_code(
                    context,
                    &client,
                    &code,
                    redirect_uri.as_deref(),
                    verifier.as_deref(),
                    &resources,
                )
                .await
            }
            TokenRequest::Refresh { token, scopes } => {
                self.refresh_tokens(context, &client, &token, &scopes, &resources)
                    .await
            }
            TokenRequest::Client { scopes } => {
                issue_client_token(self, context, &client, &scopes, &resources)
            }
            TokenRequest::Device { code } => {
                self.poll_device(context, &client, &code, &resources).await
            }
        }
    }

    /// Redeems a code. What the code itself says is checked first, so that nobody who has only seen it can use it up.
    pub(crate) async fn exchange_code(
        &self,
        context: &RequestContext<'_>,
        client: &ActiveClient,
        text: &str,
        redirect_uri: Option<&str>,
        verifier: Option<&str>,
        resources: &[String],
    ) -> Result<IssuedTokens, Error> {
        let refuse = |reason, cause: &str| {
            audit_refusal(context, client.id(), reason, cause);
            Error::Grant
        };
        let code = unseal::<Code>(context, text).ok_or_else(|| {
            refuse(
                Reason::WrongGrant,
                "the code is unknown, or was issued before a key rotation",
            )
        })?;
        if code.client != client.id() {
            return Err(refuse(
                Reason::WrongGrant,
                "the code belongs to another client",
            ));
        }
        if redirect_uri != Some(&*code.redirect_uri) {
            let cause =
                "redirect_uri is missing, or differs from the one in the authorization request";
            return Err(refuse(Reason::WrongTokenRequest, cause));
        }
        check_verifier(code.challenge.as_deref(), verifier).inspect_err(|error| {
            audit_refusal(
                context,
                client.id(),
                Reason::WrongTokenRequest,
                &error.to_string(),
            )
        })?;
        let ticket = TicketId::parse(&code.ticket)
            .map_err(|_| refuse(Reason::WrongGrant, "the code is unknown"))?;
        let audiences = select_audiences(context, client, &code.resources, resources)?;
        log_ticket(&ticket.masked());
        let claim = ClaimRequest {
            request_id: &context.client.request_id,
            endpoint: OIDC_TOKEN.first().copied().unwrap_or_default(),
            ticket: &ticket,
            service: &code.redirect_uri,
            pgt_url: None,
            renew: false,
            format: verifier,
        };
        let grant = gate::redeem_code(context, client, &claim, &code.scopes)
            .await
            .map_err(|denial| to_error(&denial))?;
        let content = TokenContent {
            client,
            grant: &grant,
            scopes: grant.scopes.clone(),
            claims: &code.claims,
            acr: &code.acr,
            resources: &code.resources,
            audiences,
            nonce: code.nonce.as_deref(),
        };
        let tokens = self.write_tokens(context, content);
        if tokens.is_err() {
            grant.discard(context).await;
        }
        tokens
    }

    async fn refresh_tokens(
        &self,
        context: &RequestContext<'_>,
        client: &ActiveClient,
        text: &str,
        requested: &[String],
        resources: &[String],
    ) -> Result<IssuedTokens, Error> {
        let refuse = |cause: &str, error| {
            audit_refusal(context, client.id(), Reason::WrongGrant, cause);
            error
        };
        let token = unseal::<RefreshToken>(context, text)
            .ok_or_else(|| refuse("the refresh token is unknown", Error::Grant))?;
        if token.client != client.id() {
            return Err(refuse(
                "the refresh token belongs to another client",
                Error::Grant,
            ));
        }
        // Many clients repeat the scopes of their first request, also those that they never got.
        let is_excess = |scope: &String| {
            !token.scopes.contains(scope)
                && scope != OFFLINE_ACCESS
                && client.terms().permits(scope)
        };
        if requested.iter().any(is_excess) {
            return Err(refuse(
                "it asks for a scope that the refresh token does not have",
                Error::Scope,
            ));
        }
        let audiences = select_audiences(context, client, &token.resources, resources)?;
        let presented = PresentedToken {
            grant: token.grant.grant().ok_or(Error::Grant)?,
            origin: token.origin,
            scopes: &token.scopes,
            expires_at: None,
        };
        let grant = gate::refresh(context, client, presented, token.number)
            .await
            .map_err(|denial| to_error(&denial))?;
        let mut scopes = grant.scopes.clone();
        scopes.retain(|scope| requested.is_empty() || requested.contains(scope));
        self.write_tokens(
            context,
            TokenContent {
                client,
                grant: &grant,
                scopes,
                claims: &token.claims,
                acr: &[],
                resources: &token.resources,
                audiences,
                nonce: None,
            },
        )
    }

    fn write_tokens(
        &self,
        context: &RequestContext<'_>,
        content: TokenContent<'_>,
    ) -> Result<IssuedTokens, Error> {
        let TokenContent { client, grant, .. } = content;
        let now = context.sso.replica.now();
        let until = grant
            .expires_at
            .min(now + access_token_life(context, client));
        let access = AccessToken {
            grant: grant.grant.into(),
            client: client.id().to_owned(),
            scopes: content.scopes.clone(),
            claims: content.claims.userinfo.clone(),
            audiences: content.audiences.clone(),
            since: Some(now),
            until,
            origin: Some(grant.origin),
        };
        let sealed = seal(context, &access).ok_or(Error::TemporarilyUnavailable)?;
        let claims = || describe_user_token(context, client, &sealed, &access, grant);
        let access = self.to_jwt(context, client, &sealed, claims)?;
        let refresh = grant.refresh_number.and_then(|number| {
            let token = RefreshToken {
                grant: grant.grant.into(),
                client: client.id().to_owned(),
                scopes: grant.scopes.clone(),
                claims: content.claims.clone(),
                resources: content.resources.to_vec(),
                number,
                origin: Some(grant.origin),
            };
            seal(context, &token)
        });
        let is_openid =
            client.terms().has_openid && content.scopes.iter().any(|scope| scope == OPENID);
        let id = is_openid
            .then(|| self.write_id_token(context, &content, &access, until))
            .transpose()?;
        context.audit(
            Action::TokensCreated,
            Some(grant.authorized.user().name().as_str()),
            format!("tokens for {}", client.id()),
        );
        Ok(IssuedTokens {
            access,
            expires_in: until.saturating_sub(now) / 1000,
            refresh,
            id,
            scopes: content.scopes,
        })
    }

    fn write_id_token(
        &self,
        context: &RequestContext<'_>,
        content: &TokenContent<'_>,
        access: &Secret,
        access_ends: u64,
    ) -> Result<Secret, Error> {
        let (terms, authorized) = (content.client.terms(), &content.grant.authorized);
        let (id, user) = (&terms.client_id, authorized.user());
        let Some(released) =
            release_claims(context, user, &content.scopes, &content.claims.id_token)
        else {
            let what = format!("{id}: the user has no user name for this client");
            context.audit_refusal(
                Action::TokensNotCreated,
                Some(user.name().as_str()),
                what,
                Why::new(Reason::NoUserName, Some(id)),
            );
            return Err(Error::Grant);
        };
        let issuer = Issuer::of(&context.sso.config.load()).ok_or(Error::TemporarilyUnavailable)?;
        let issued = clock::timestamp(context.sso.replica.date_now());
        let own_end = terms
            .lives
            .id
            .map(|life| issued + SignedDuration::from_secs(life.into()));
        let token = IdToken {
            issuer: terms.issuer.as_deref().unwrap_or(&issuer.name),
            subject: &released.subject,
            client_id: id,
            // *Security*: an API that verifies JWTs could take an ID token with its name for an access token.
            audiences: if terms.has_jwt_access_tokens {
                &[]
            } else {
                &terms.audiences
            },
            issued,
            expires: own_end
                .unwrap_or_else(|| clock::timestamp(context.sso.replica.date(access_ends))),
            auth_time: auth_time(context, authorized),
            nonce: content.nonce,
            acr: Some(acr_or_usual(content.acr, user)),
            amr: amr(user),
            session: &derive_sid(&authorized.session_key(), id),
            access_token: Some(access),
            jti: &format!("{:032x}", u128::from_be_bytes(context.sso.rng.bytes())),
            person: &released.claims,
        };
        let keys = self.keys.load();
        let key = signing(&keys, terms.signing).ok_or(Error::TemporarilyUnavailable)?;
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

/// What a client calls a session: `sid`. It is no credential, and another one at each client.
pub(crate) fn derive_sid(session: &TicketKey, client: &str) -> String {
    let mut hasher = blake3::Hasher::new_derive_key("castor 2026 oidc sid v1");
    hasher.update(&session.0).update(client.as_bytes());
    let mut id = [0; 16];
    hasher.finalize_xof().fill(&mut id);
    format!("{:032x}", u128::from_be_bytes(id))
}
