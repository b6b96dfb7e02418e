//! RP-initiated logout at `/oidc/oidcLogout`, and back-channel and front-channel logout
//! notifications for clients.

use axum::Extension;
use axum::response::Response;
use castor_oidc::authorization::add_query;
use castor_oidc::claims::LogoutToken;
use castor_oidc::jws::{JwtKind, sign, verify};
use castor_oidc::redirect_uri;
use http::Method;
use jiff::SignedDuration;
use serde::{Deserialize, Serialize};

use crate::OidcServer;
use crate::authorize::apply_ui_locales;
use crate::claims::release_claims;
use crate::client::read_form;
use crate::issuer::OidcIssuer;
use crate::keys::{find_signing_key, public_jwks};
use crate::sealed::SealedToken;
use crate::sealed::seal;
use crate::sealed::unseal;
use crate::token::derive_sid;
use castor_cluster::tickets::{SessionLookup, original_session};
use castor_config::Config;
use castor_outbound::{NetworkScope, PostBody};
use castor_services::RegisteredService;
use castor_services::definition::LogoutType;
use castor_services::oidc::claim_mapping;
use castor_sso::gate::{self, ActiveClient};
use castor_sso::sign_in::POSTED_LOGOUT_FEATURE;
use castor_sso::sign_in::front_logout::LogoutDestination;
use castor_sso::sign_in::logout::{confirm_logout, confirm_service_logout, log_out};
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_sso::slo::{
    LogoutChannel, LogoutMessage, LogoutMessageBuilder, LogoutVisit, NoLogoutMessage,
};
use castor_web::form::{self, Form, FormError};
use castor_web::headers;
use castor_web::pages::ErrorPageKind;
use castor_web::prefetch;

const LOGOUT_TOKEN_LIFETIME: SignedDuration = SignedDuration::from_mins(2);

/// Carries a posted [`EndSessionRequest`] across a redirect.
const SEALED_REQUEST_PARAM: &str = "checked";

/// A validated logout request. If a request is invalid, all its parameters are ignored.
#[derive(Default, Serialize, Deserialize)]
struct EndSessionRequest {
    /// The client id and the subject from a verified `id_token_hint`.
    hint: Option<(String, String)>,
    /// The `sid` of that hint.
    #[serde(default)]
    sid: Option<String>,
    /// The client's `post_logout_redirect_uri`, with `state` appended.
    next: Option<String>,
}

/// The claims of a verified `id_token_hint`.
struct IdTokenHint {
    client: String,
    subject: String,
    sid: Option<String>,
}

/// Why the browser is not redirected to the client after logout.
#[derive(Debug, thiserror::Error)]
enum EndSessionError {
    #[error(transparent)]
    Form(#[from] FormError),
    #[error("id_token_hint is not an ID token signed with a published key")]
    InvalidHint,
    #[error("client_id and id_token_hint refer to different clients")]
    ClientMismatch,
    #[error("the client must send id_token_hint or client_id")]
    MissingClient,
    #[error("the client has no definition, or is disabled")]
    UnknownClient,
    #[error("the definition of {0} must match its post_logout_redirect_uri")]
    UnregisteredRedirectUri(String),
}

impl SealedToken for EndSessionRequest {
    const PREFIX: &str = "LO-";
}

/// Handles `GET` and `POST /oidc/oidcLogout`.
pub(crate) async fn end_session(
    Extension(oidc): Extension<OidcServer>,
    mut http_request: HttpRequest,
) -> Response {
    let form = read_form(&mut http_request)
        .await
        .filter(|form| form.iter().next().is_some());
    let context = http_request.context();
    let params = form
        .or_else(|| http_request.query().ok())
        .unwrap_or_default();
    let param = |name| params.single(name).ok().flatten();
    let client = apply_ui_locales(&context, param("ui_locales").unwrap_or_default().split(' '));
    let context = RequestContext {
        client: &client,
        ..context
    };
    let unsealed = param(SEALED_REQUEST_PARAM).and_then(|text| unseal(&context, text));
    let request = unsealed.unwrap_or_else(|| {
        let request = oidc.parse_end_session(&context, &params);
        let request =
            request.inspect_err(|error| tracing::warn!("no redirect after logout: {error}"));
        request.unwrap_or_default()
    });
    let head = &http_request.head;
    if head.method == Method::POST
        && context.read_session_cookie().id_for_logout().is_none()
        && context
            .sso
            .replica
            .all_support_format(POSTED_LOGOUT_FEATURE)
    {
        // Browsers may withhold the cookie from a cross-site POST, but they send it after a
        // redirect.
        return match seal(&context, &request) {
            Some(request) => context.redirect(&format!(
                "{}?{SEALED_REQUEST_PARAM}={}",
                head.uri.path(),
                &*request
            )),
            None => context.error(ErrorPageKind::Internal),
        };
    }
    let destination = request.next.clone().map(LogoutDestination::Url);
    if prefetch::is_intentional(&head.method, &head.headers)
        && !needs_confirmation(&context, &request).await
    {
        return log_out(&context, None, destination).await;
    }
    let page = match destination {
        Some(destination) => confirm_service_logout(&context, None, Some(destination)),
        None => Some(confirm_logout(&context, None)),
    };
    page.unwrap_or_else(|| context.error(ErrorPageKind::Internal))
}

/// Returns true if there may be a session, and no verified hint names its user. Any site can send a
/// browser to this endpoint.
async fn needs_confirmation(context: &RequestContext<'_>, request: &EndSessionRequest) -> bool {
    let cookie = context.read_session_cookie();
    let Some(id) = cookie.id_for_logout() else {
        return false;
    };
    let session = match gate::find_session(context, id).await {
        SessionLookup::Live(session) | SessionLookup::Idle(session) => session,
        SessionLookup::Ended => return false,
        // The user of a missing session is unknown, but `sid` can be compared with the cookie.
        SessionLookup::NotFound => {
            let sid = request
                .hint
                .as_ref()
                .map(|(client, _)| derive_sid(&id.key(), client));
            return sid.is_none() || sid != request.sid;
        }
        SessionLookup::Undecided => return true,
    };

    // Compare `sub` rather than `sid`, which changes when the user authenticates again.
    !request.hint.as_ref().is_some_and(|(client, subject)| {
        let released = find_active_client(context, client).and_then(|client| {
            release_claims(context, session.name_at(client.service()), &[], &[])
        });
        released.is_some_and(|released| released.subject == *subject)
    })
}

fn find_active_client(context: &RequestContext<'_>, id: &str) -> Option<ActiveClient> {
    ActiveClient::new(context, context.sso.services.client(id)?).ok()
}

impl OidcServer {
    /// Validates a logout request. An expired ID token is acceptable as a hint.
    fn parse_end_session(
        &self,
        context: &RequestContext<'_>,
        params: &Form,
    ) -> Result<EndSessionRequest, EndSessionError> {
        let param = |name| params.single(name);
        let hint = param("id_token_hint")?.map(|hint| {
            let hint = self.verify_id_token_hint(hint);
            hint.ok_or(EndSessionError::InvalidHint)
        });
        let hint = hint.transpose()?;
        let sid = hint.as_ref().and_then(|hint| hint.sid.clone());
        let hint = hint.map(|hint| (hint.client, hint.subject));

        let hinted_id = hint.as_ref().map(|(client, _)| client.as_str());
        let client_id = param("client_id")?;
        if hinted_id.zip(client_id).is_some_and(|(a, b)| a != b) {
            return Err(EndSessionError::ClientMismatch);
        }
        let Some(uri) = param("post_logout_redirect_uri")? else {
            return Ok(EndSessionRequest {
                hint,
                sid,
                next: None,
            });
        };
        let id = hinted_id.or(client_id);
        let id = id.ok_or(EndSessionError::MissingClient)?;
        let client = find_active_client(context, id).ok_or(EndSessionError::UnknownClient)?;
        let client = client.service();
        let is_logout_url = client.logout_urls.iter().any(|url| url == uri);
        if !(is_logout_url && redirect_uri::validate(uri).is_ok()
            || client.allows_redirect_uri(uri))
        {
            return Err(EndSessionError::UnregisteredRedirectUri(id.to_owned()));
        }
        let state = param("state")?.map(|state| ("state", state.to_owned()));
        let next = Some(add_query(uri, state.as_slice()));
        Ok(EndSessionRequest { hint, sid, next })
    }

    /// Returns `None` unless the hint is one of our ID tokens.
    fn verify_id_token_hint(&self, hint: &str) -> Option<IdTokenHint> {
        let claims = verify(hint, JwtKind::IdToken, &public_jwks(&self.keys.load())).ok()?;
        let client = claims.audiences().ok()?.into_iter().next()?;
        Some(IdTokenHint {
            client: client.to_owned(),
            subject: claims.string("sub").ok()??.to_owned(),
            sid: claims.string("sid").ok()?.map(str::to_owned),
        })
    }
}

impl LogoutMessageBuilder for OidcServer {
    fn supports(&self, service: &RegisteredService) -> bool {
        service.oidc.is_some()
    }

    fn build(
        &self,
        config: &Config,
        visit: &LogoutVisit<'_>,
    ) -> Result<LogoutMessage, NoLogoutMessage> {
        let service = visit.service;
        let settings = service.oidc.as_ref().ok_or(NoLogoutMessage::NotNeeded)?;
        let url = service
            .logout_urls
            .first()
            .ok_or(NoLogoutMessage::NotNeeded)?;
        let unavailable = |reason: &str| NoLogoutMessage::Unavailable(reason.to_owned());
        let issuer = OidcIssuer::from_config(config)
            .ok_or_else(|| unavailable("http.public_url is not set"))?;
        let issuer = settings.issuer.as_deref().unwrap_or(&issuer.identifier);
        let session = original_session(visit.service_use, visit.session);
        let session = derive_sid(&session, &settings.client_id);
        if service.logout_type == LogoutType::FrontChannel {
            if !headers::is_fetchable(url) {
                return Err(NoLogoutMessage::NoEndpoint);
            }
            let params = [("iss", issuer.to_owned()), ("sid", session)];
            return Ok(LogoutMessage {
                url: add_query(url, &params),
                channel: LogoutChannel::Frame,
            });
        }
        let released = visit.user.claims(&[], &[], &claim_mapping(&config.oidc));
        let token = LogoutToken {
            issuer,
            client_id: &settings.client_id,
            issued_at: visit.now,
            expires_at: visit.now + LOGOUT_TOKEN_LIFETIME,
            jti: &visit.id,
            sid: Some(&session),
            subject: released.as_ref().map(|released| released.subject.as_str()),
        };
        let keys = self.keys.load();
        let key = find_signing_key(&keys, settings.signing_key_kind)
            .ok_or_else(|| unavailable("there is no signing key"))?;
        let token = sign(
            JwtKind::LogoutToken,
            &token.claims(),
            &key.kid,
            &key.private,
        );
        let token = token.map_err(|error| unavailable(&error.to_string()))?;
        Ok(LogoutMessage {
            url: url.clone(),
            channel: LogoutChannel::Back {
                // The URL comes from the service definition, so it may point to a private network.
                scope: NetworkScope::AllowPrivate,
                body: PostBody {
                    media_type: "application/x-www-form-urlencoded",
                    content: format!("logout_token={}", form::encode(&token)).into(),
                },
                fallback: None,
            },
        })
    }
}
