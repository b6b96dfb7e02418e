//! Logout: clients send users to `/oidc/oidcLogout`, and are told of the end of a session: by a signed token,
//! or by the browser, which loads an address of theirs.

use axum::Extension;
use axum::response::Response;
use castor_oidc::authorization::add_query;
use castor_oidc::claims::LogoutToken;
use castor_oidc::jws::{Kind, sign, verify};
use castor_oidc::redirect_uri;
use http::Method;
use jiff::SignedDuration;
use serde::{Deserialize, Serialize};

use crate::Oidc;
use crate::authorize::apply_ui_locales;
use crate::claims::release_claims;
use crate::client::read_form;
use crate::issuer::Issuer;
use crate::keys::{published, signing};
use crate::sealed::Sealed;
use crate::sealed::seal;
use crate::sealed::unseal;
use crate::token::derive_sid;
use castor_cluster::tickets::{Found, began_in};
use castor_config::Config;
use castor_ops::outbound::{Posted, Reach};
use castor_services::RegisteredService;
use castor_services::definition::LogoutType;
use castor_services::oidc::names;
use castor_sso::gate::{self, ActiveClient};
use castor_sso::sign_in::POSTED_LOGOUT;
use castor_sso::sign_in::front_logout::Last;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_sso::slo::{ApplicationVisit, Carrier, Letter, Letters, NoLetter};
use castor_web::form::{self, Form, FormError};
use castor_web::headers;
use castor_web::pages::ErrorKind;
use castor_web::purpose;

/// How long a client may take to read a logout token.
const TOKEN_LIFE: SignedDuration = SignedDuration::from_mins(2);

/// The parameter with a [`LogoutRequest`] that came as a form.
const CHECKED: &str = "checked";

/// A request to sign a user out, after it was checked. Nothing counts of one with a mistake.
#[derive(Default, Serialize, Deserialize)]
struct LogoutRequest {
    /// The client and the user that an id token of ours names.
    hint: Option<(String, String)>,
    /// Where the browser goes in the end: an address of the client, with its state.
    next: Option<String>,
}

/// Why a logout does not lead back to the client.
#[derive(Debug, thiserror::Error)]
enum LogoutError {
    #[error(transparent)]
    Form(#[from] FormError),
    #[error("id_token_hint is not an ID token signed with a published key")]
    Hint,
    #[error("client_id and id_token_hint refer to different clients")]
    OtherClient,
    #[error("the client must send id_token_hint or client_id")]
    NoClient,
    #[error("the client has no definition, or is disabled")]
    UnknownClient,
    #[error("the definition of {0} must match its post_logout_redirect_uri")]
    RedirectUri(String),
}

impl Sealed for LogoutRequest {
    const PREFIX: &str = "LO-";
}

/// Answers `GET` and `POST /oidc/oidcLogout`.
pub(crate) async fn end(Extension(oidc): Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = read_form(&mut received)
        .await
        .filter(|form| form.iter().next().is_some());
    let context = received.context();
    let asked = form.or_else(|| received.query().ok()).unwrap_or_default();
    let given = |name| asked.one(name).ok().flatten();
    let client = apply_ui_locales(&context, given("ui_locales").unwrap_or_default().split(' '));
    let context = RequestContext {
        client: &client,
        ..context
    };
    let checked = given(CHECKED).and_then(|text| unseal(&context, text));
    let request = checked.unwrap_or_else(|| {
        let request = oidc.read_logout(&context, &asked);
        let request = request.inspect_err(|why| tracing::warn!("no redirect after logout: {why}"));
        request.unwrap_or_default()
    });
    let head = &received.head;
    if head.method == Method::POST
        && context.presented().held().is_none()
        && context.sso.replica.is_read_by_all(POSTED_LOGOUT)
    {
        // Browsers may keep the cookie back when another site posts a form. They send it after a redirect.
        return match seal(&context, &request) {
            Some(request) => {
                context.redirect(&format!("{}?{CHECKED}={}", head.uri.path(), &*request))
            }
            None => context.error(ErrorKind::Failed),
        };
    }
    let last = request.next.clone().map(Last::Url);
    if purpose::is_meant(&head.method, &head.headers) && !must_confirm(&context, &request).await {
        return context.sign_out(None, last).await;
    }
    let page = match last {
        Some(last) => context.ask_for_application(None, Some(last)),
        None => Some(context.ask_whether_to_sign_out(None)),
    };
    page.unwrap_or_else(|| context.error(ErrorKind::Failed))
}

/// Whether there may be a session, and no client has proven that it means this user. Any site can send a browser here.
async fn must_confirm(context: &RequestContext<'_>, request: &LogoutRequest) -> bool {
    let session = match context.presented().held() {
        Some(id) => gate::find_session(context, id).await,
        None => Found::Gone,
    };
    let session = match session {
        Found::Live(session) | Found::Idle(session) => session,
        Found::Gone => return false,
        Found::Unplaced | Found::Undecided => return true,
    };
    // Not by `sid`: that changes when a user types the password again.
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

impl Oidc {
    /// Checks a request. The id token in it may have expired.
    fn read_logout(
        &self,
        context: &RequestContext<'_>,
        asked: &Form,
    ) -> Result<LogoutRequest, LogoutError> {
        let given = |name| asked.one(name);
        let hint = given("id_token_hint")?.map(|hint| {
            let hint = self.read_hint(hint);
            hint.ok_or(LogoutError::Hint)
        });
        let hint = hint.transpose()?;
        let proven = hint.as_ref().map(|(client, _)| client.as_str());
        let named = given("client_id")?;
        if proven.zip(named).is_some_and(|(one, other)| one != other) {
            return Err(LogoutError::OtherClient);
        }
        let Some(uri) = given("post_logout_redirect_uri")? else {
            return Ok(LogoutRequest { hint, next: None });
        };
        let id = proven.or(named);
        let id = id.ok_or(LogoutError::NoClient)?;
        let client = find_active_client(context, id).ok_or(LogoutError::UnknownClient)?;
        let client = client.service();
        let is_own = client.logout_urls.iter().any(|url| url == uri);
        if !(is_own && redirect_uri::check(uri).is_ok() || client.takes_redirect_uri(uri)) {
            return Err(LogoutError::RedirectUri(id.to_owned()));
        }
        let state = given("state")?.map(|state| ("state", state.to_owned()));
        let next = Some(add_query(uri, state.as_slice()));
        Ok(LogoutRequest { hint, next })
    }

    /// The client and the user in an id token of ours.
    fn read_hint(&self, hint: &str) -> Option<(String, String)> {
        let claims = verify(hint, Kind::IdToken, &published(&self.keys.load())).ok()?;
        let client = claims.audiences().ok()?.into_iter().next()?;
        Some((client.to_owned(), claims.text("sub").ok()??.to_owned()))
    }
}

impl Letters for Oidc {
    fn are_for(&self, service: &RegisteredService) -> bool {
        service.oidc.is_some()
    }

    fn write(&self, config: &Config, visit: &ApplicationVisit<'_>) -> Result<Letter, NoLetter> {
        let service = visit.service;
        let terms = service.oidc.as_ref().ok_or(NoLetter::NotNeeded)?;
        let url = service.logout_urls.first().ok_or(NoLetter::NotNeeded)?;
        let not_now = |why: &str| NoLetter::NotNow(why.to_owned());
        let issuer = Issuer::of(config).ok_or_else(|| not_now("http.public_url is not set"))?;
        let issuer = terms.issuer.as_deref().unwrap_or(&issuer.name);
        let session = began_in(visit.used, visit.session);
        let session = derive_sid(&session, &terms.client_id);
        if service.logout_type == LogoutType::FrontChannel {
            if !headers::is_fetchable(url) {
                return Err(NoLetter::NoAddress);
            }
            let about = [("iss", issuer.to_owned()), ("sid", session)];
            return Ok(Letter {
                url: add_query(url, &about),
                carrier: Carrier::Frame,
            });
        }
        let released = visit.user.claims(&[], &[], &names(&config.oidc));
        let token = LogoutToken {
            issuer,
            client_id: &terms.client_id,
            issued: visit.now,
            expires: visit.now + TOKEN_LIFE,
            jti: &visit.id,
            session: Some(&session),
            subject: released.as_ref().map(|released| released.subject.as_str()),
        };
        let keys = self.keys.load();
        let key =
            signing(&keys, terms.signing).ok_or_else(|| not_now("there is no signing key"))?;
        let token = sign(Kind::LogoutToken, &token.claims(), &key.kid, &key.private);
        let token = token.map_err(|error| not_now(&error.to_string()))?;
        Ok(Letter {
            url: url.clone(),
            carrier: Carrier::Node {
                // The definition names this URL itself, so it may lead into private networks.
                reach: Reach::Named,
                posted: Posted {
                    media_type: "application/x-www-form-urlencoded",
                    content: format!("logout_token={}", form::encode(&token)).into(),
                },
                instead: None,
            },
        })
    }
}
