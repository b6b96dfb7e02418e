//! The token endpoint, `/oidc/oidcAccessToken`.

use axum::Extension;
use axum::response::Response;
use castor_oidc::claims::IdToken;
use castor_oidc::jws::{JwtKind, sign};
use castor_oidc::token::{
    AccessTokenResponse, DEVICE_CODE_RESPONSE_TYPE, GrantRequest as TokenRequest, OAuthTokenError,
    check_verifier,
};
use castor_oidc::{ParameterError, Secret};
use castor_proto::ticket::{TicketId, TicketKey};
use castor_proto::time::TicketTime;
use castor_signing::KeyKind;
use http::{HeaderValue, StatusCode, header};
use jiff::SignedDuration;

use crate::OidcServer;
use crate::bearer::user_token_claims;
use crate::claims::{acr_or_default, amr, auth_time, release_claims};
use crate::client::{audit_refusal, authenticate_client, json_response};
use crate::client_credentials::issue_client_token;
use crate::code::AuthorizationCode;
use crate::individual_claims::IndividualClaims;
use crate::issuer::OidcIssuer;
use crate::keys::find_signing_key;
use crate::parameters::read_parameters;
use crate::sealed::{AccessToken, RefreshToken, seal, unseal};
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::ClaimRequest;
use castor_services::oidc::{OFFLINE_ACCESS, OPENID};
use castor_sso::gate::{self, ActiveClient, AuthorizedGrant, Denial, PresentedToken};
use castor_sso::sign_in::request::{HttpRequest, RequestContext, log_ticket};
use castor_util::clock;
use castor_web::form::Form;
use castor_web::paths::OIDC_TOKEN;

/// The result of a successful token request.
pub(crate) struct IssuedTokens {
    pub(crate) access_token: Secret,
    /// Seconds until the access token expires.
    pub(crate) expires_in: u64,
    pub(crate) refresh_token: Option<Secret>,
    pub(crate) id_token: Option<Secret>,
    pub(crate) scopes: Vec<String>,
}

/// The input for the tokens of one grant.
struct TokenContent<'a> {
    client: &'a ActiveClient,
    grant: &'a AuthorizedGrant,
    /// The scopes of the access token. The client may ask for fewer than the grant has.
    scopes: Vec<String>,
    claims: &'a IndividualClaims,
    acr: &'a [String],
    /// The resources of the grant.
    resources: &'a [String],
    audiences: Vec<String>,
    nonce: Option<&'a str>,
}

/// Handles `/oidc/oidcAccessToken`.
pub(crate) async fn handle(
    Extension(oidc): Extension<OidcServer>,
    mut request: HttpRequest,
) -> Response {
    let form = match read_parameters(&mut request, has_grant).await {
        Ok(form) => form,
        Err(response) => return *response,
    };
    let context = request.context();
    if is_device_authorization(&form) {
        return oidc.handle_device_authorization(&context, &form).await;
    }

    match oidc.handle_token_request(&context, &form).await {
        Ok(tokens) => {
            let response = AccessTokenResponse {
                access_token: &tokens.access_token,
                expires_in: tokens.expires_in,
                refresh_token: tokens.refresh_token.as_deref(),
                id_token: tokens.id_token.as_deref(),
                scopes: &tokens.scopes,
            };
            json_response(&context, StatusCode::OK, &response.to_json())
        }
        Err(error) => error_response(&context, &error),
    }
}

/// Returns whether a form has all parameters that its grant type requires.
fn has_grant(form: &Form) -> bool {
    match TokenRequest::parse(form.iter()) {
        Ok(TokenRequest::AuthorizationCode { redirect_uri, .. }) => redirect_uri.is_some(),
        Err(OAuthTokenError::Parameter(ParameterError::Missing(_))) => {
            is_device_authorization(form)
        }
        Ok(_) | Err(_) => true,
    }
}

/// Apereo CAS accepts device authorization requests at the token endpoint. Unlike polls, they have
/// no `code`.
fn is_device_authorization(form: &Form) -> bool {
    form.single("response_type") == Ok(Some(DEVICE_CODE_RESPONSE_TYPE))
        && !form.has("grant_type")
        && !form.has("code")
}

/// Builds the JSON error response for a client.
pub(crate) fn error_response(context: &RequestContext<'_>, error: &OAuthTokenError) -> Response {
    let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::BAD_REQUEST);
    let mut response = json_response(context, status, &error.to_json());
    if let OAuthTokenError::Throttled(seconds) = error {
        let headers = response.headers_mut();
        headers.insert(header::RETRY_AFTER, (*seconds).into());
    }
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Basic realm=\"Castor\"");
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

pub(crate) fn access_token_lifetime_ms(context: &RequestContext<'_>, client: &ActiveClient) -> u64 {
    let default = context.sso.config.load().oidc.access_token_life.as_millis();
    client
        .settings()
        .token_lifetimes
        .access
        .map_or(default, |seconds| u64::from(seconds) * 1000)
}

/// Selects the audiences of an access token, and audits a failure.
pub(crate) fn select_audiences(
    context: &RequestContext<'_>,
    client: &ActiveClient,
    granted: &[String],
    requested: &[String],
) -> Result<Vec<String>, OAuthTokenError> {
    let message =
        "it requests a resource that is not in its audience, or was not in the original request";
    client
        .settings()
        .select_audiences(granted, requested)
        .ok_or_else(|| {
            audit_refusal(
                context,
                client.id(),
                RefusalReason::WrongTokenRequest,
                message,
            );
            OAuthTokenError::InvalidTarget
        })
}

/// A client discards its grant after `invalid_grant`, so a temporary denial must use another error.
fn denial_to_error(denial: &Denial) -> OAuthTokenError {
    if denial.is_temporary() {
        OAuthTokenError::TemporarilyUnavailable
    } else {
        OAuthTokenError::InvalidGrant
    }
}

impl OidcServer {
    async fn handle_token_request(
        &self,
        context: &RequestContext<'_>,
        form: &Form,
    ) -> Result<IssuedTokens, OAuthTokenError> {
        let request = TokenRequest::parse(form.iter());
        let client = match (authenticate_client(context, form).await, &request) {
            // The grants of a disabled client have ended.
            (
                Err(OAuthTokenError::UnauthorizedClient),
                Ok(TokenRequest::AuthorizationCode { .. } | TokenRequest::RefreshToken { .. }),
            ) => return Err(OAuthTokenError::InvalidGrant),
            (client, _) => client?,
        };
        let resources = castor_oidc::parse_resources(form.iter())?;
        match request? {
            TokenRequest::AuthorizationCode {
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
            TokenRequest::RefreshToken { token, scopes } => {
                self.refresh_tokens(context, &client, &token, &scopes, &resources)
                    .await
            }
            TokenRequest::ClientCredentials { scopes } => {
                issue_client_token(self, context, &client, &scopes, &resources)
            }
            TokenRequest::DeviceCode { code } => {
                self.poll_device(context, &client, &code, &resources).await
            }
        }
    }

    /// Redeems an authorization code. The client, redirect URI and verifier are checked first, so
    /// that an attacker who has only seen the code cannot consume it.
    pub(crate) async fn exchange_code(
        &self,
        context: &RequestContext<'_>,
        client: &ActiveClient,
        sealed_code: &str,
        redirect_uri: Option<&str>,
        verifier: Option<&str>,
        resources: &[String],
    ) -> Result<IssuedTokens, OAuthTokenError> {
        let reject = |reason, message: &str| {
            audit_refusal(context, client.id(), reason, message);
            OAuthTokenError::InvalidGrant
        };
        let code = unseal::<AuthorizationCode>(context, sealed_code).ok_or_else(|| {
            reject(
                RefusalReason::WrongGrant,
                "the code is unknown, or was issued before a key rotation",
            )
        })?;
        if code.client != client.id() {
            return Err(reject(
                RefusalReason::WrongGrant,
                "the code belongs to another client",
            ));
        }
        if redirect_uri != Some(&*code.redirect_uri) {
            let message =
                "redirect_uri is missing, or differs from the one in the authorization request";
            return Err(reject(RefusalReason::WrongTokenRequest, message));
        }
        check_verifier(code.challenge.as_deref(), verifier).inspect_err(|error| {
            audit_refusal(
                context,
                client.id(),
                RefusalReason::WrongTokenRequest,
                &error.to_string(),
            )
        })?;
        let ticket = TicketId::parse(&code.ticket)
            .map_err(|_| reject(RefusalReason::WrongGrant, "the code is unknown"))?;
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
            .map_err(|denial| denial_to_error(&denial))?;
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
        let tokens = self.issue_tokens(context, content);
        if tokens.is_err() {
            grant.discard(context).await;
        }
        tokens
    }

    async fn refresh_tokens(
        &self,
        context: &RequestContext<'_>,
        client: &ActiveClient,
        sealed_token: &str,
        requested: &[String],
        resources: &[String],
    ) -> Result<IssuedTokens, OAuthTokenError> {
        let reject = |message: &str, error| {
            audit_refusal(context, client.id(), RefusalReason::WrongGrant, message);
            error
        };
        let token = unseal::<RefreshToken>(context, sealed_token).ok_or_else(|| {
            reject(
                "the refresh token is unknown",
                OAuthTokenError::InvalidGrant,
            )
        })?;
        if token.client != client.id() {
            return Err(reject(
                "the refresh token belongs to another client",
                OAuthTokenError::InvalidGrant,
            ));
        }
        // Many clients repeat the scopes of their first request, including those that were not
        // granted.
        let exceeds_grant = |scope: &String| {
            !token.scopes.contains(scope)
                && scope != OFFLINE_ACCESS
                && client.settings().permits(scope)
        };
        if requested.iter().any(exceeds_grant) {
            return Err(reject(
                "it asks for a scope that the refresh token does not have",
                OAuthTokenError::InvalidScope,
            ));
        }
        let audiences = select_audiences(context, client, &token.resources, resources)?;
        let presented = PresentedToken {
            grant: token.grant.decode().ok_or(OAuthTokenError::InvalidGrant)?,
            origin: token.origin,
            scopes: &token.scopes,
            expires_at: None,
        };
        let grant = gate::refresh(context, client, presented, token.number)
            .await
            .map_err(|denial| denial_to_error(&denial))?;
        let mut scopes = grant.scopes.clone();
        scopes.retain(|scope| requested.is_empty() || requested.contains(scope));
        self.issue_tokens(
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

    fn issue_tokens(
        &self,
        context: &RequestContext<'_>,
        content: TokenContent<'_>,
    ) -> Result<IssuedTokens, OAuthTokenError> {
        let TokenContent { client, grant, .. } = content;
        let now = context.sso.replica.now();
        let expires_at = grant
            .expires_at
            .min(now + access_token_lifetime_ms(context, client));
        let access = AccessToken {
            grant: grant.grant.into(),
            client: client.id().to_owned(),
            scopes: content.scopes.clone(),
            claims: content.claims.userinfo.clone(),
            audiences: content.audiences.clone(),
            issued_at: Some(now),
            expires_at,
            origin: Some(grant.origin),
        };
        let sealed = seal(context, &access).ok_or(OAuthTokenError::TemporarilyUnavailable)?;
        let claims = || user_token_claims(context, client, &sealed, &access, grant);
        let access_token = self.format_access_token(context, client, &sealed, claims)?;
        let refresh_token = grant.refresh_number.and_then(|number| {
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
            client.settings().allows_openid && content.scopes.iter().any(|scope| scope == OPENID);
        let id_token = is_openid
            .then(|| self.issue_id_token(context, &content, &access_token, expires_at))
            .transpose()?;
        context.audit(
            AuditAction::TokensCreated,
            Some(grant.authorized.user().name().as_str()),
            format!("tokens for {}", client.id()),
        );
        Ok(IssuedTokens {
            access_token,
            expires_in: expires_at.millis_since(now) / 1000,
            refresh_token,
            id_token,
            scopes: content.scopes,
        })
    }

    fn issue_id_token(
        &self,
        context: &RequestContext<'_>,
        content: &TokenContent<'_>,
        access_token: &Secret,
        access_expiry: TicketTime,
    ) -> Result<Secret, OAuthTokenError> {
        let (settings, authorized) = (content.client.settings(), &content.grant.authorized);
        let (id, user) = (&settings.client_id, authorized.user());
        let Some(released) =
            release_claims(context, user, &content.scopes, &content.claims.id_token)
        else {
            let message = format!("{id}: the user has no user name for this client");
            context.audit_refusal(
                AuditAction::TokensNotCreated,
                Some(user.name().as_str()),
                message,
                RefusalDetails::new(RefusalReason::NoUserName, Some(id)),
            );
            return Err(OAuthTokenError::InvalidGrant);
        };
        let issuer = OidcIssuer::from_config(&context.sso.config.load())
            .ok_or(OAuthTokenError::TemporarilyUnavailable)?;
        let issued_at = clock::timestamp(context.sso.replica.wall_now());
        let custom_expiry = settings
            .token_lifetimes
            .id
            .map(|seconds| issued_at + SignedDuration::from_secs(seconds.into()));
        let token = IdToken {
            issuer: settings.issuer.as_deref().unwrap_or(&issuer.identifier),
            subject: &released.subject,
            client_id: id,
            // *Security*: an API that verifies JWTs could accept an ID token with its audience as
            // an access token.
            audiences: if settings.has_jwt_access_tokens {
                &[]
            } else {
                &settings.audiences
            },
            issued_at,
            expires_at: custom_expiry.unwrap_or_else(|| {
                clock::timestamp(context.sso.replica.to_wall_time(access_expiry))
            }),
            auth_time: auth_time(context, authorized),
            nonce: content.nonce,
            acr: Some(acr_or_default(content.acr, user)),
            amr: amr(user),
            sid: &derive_sid(&authorized.session_key(), id),
            access_token: Some(access_token),
            jti: &format!("{:032x}", u128::from_be_bytes(context.sso.rng.bytes())),
            user_claims: &released.claims,
        };
        let keys = self.keys.load();
        let key = find_signing_key(&keys, settings.signing_key_kind)
            .ok_or(OAuthTokenError::TemporarilyUnavailable)?;
        let jwt = sign(JwtKind::IdToken, &token.claims(), &key.kid, &key.private);
        jwt.map(|token| token.as_str().into())
            .map_err(|_| OAuthTokenError::TemporarilyUnavailable)
    }

    /// Returns whether there is an active key of this type.
    pub(crate) fn can_sign(&self, kind: KeyKind) -> bool {
        find_signing_key(&self.keys.load(), kind).is_some()
    }
}

/// Derives the `sid` of a session. It differs for each client, and is not a credential.
pub(crate) fn derive_sid(session: &TicketKey, client: &str) -> String {
    let mut hasher = blake3::Hasher::new_derive_key("castor 2026 oidc sid v1");
    hasher.update(&session.0).update(client.as_bytes());
    let mut id = [0; 16];
    hasher.finalize_xof().fill(&mut id);
    format!("{:032x}", u128::from_be_bytes(id))
}
