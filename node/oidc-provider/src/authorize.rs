//! `/oidc/oidcAuthorize`: takes a request for a login, and goes on with the session or at the login page.
//!
//! While client and address are not known, every refusal is a page of Castor: a stranger must not be able to send users
//! anywhere. Everything else the client gets to know.

use axum::Extension;
use axum::response::Response;
use castor_oidc::authorization::{Error, Request, Sender, read};
use castor_oidc::jws::{Kind, verify};
use http::StatusCode;

use crate::Oidc;
use crate::client::find_client;
use crate::keys::published;
use crate::request::AuthorizationRequest;
use crate::request::redirect_to_login;
use crate::request::send_response;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::RegisteredService;
use castor_services::oidc::{ClientProof, Grant};
use castor_sso::sign_in::OPENID_CONNECT;
use castor_sso::sign_in::login::warn::Consent;
use castor_sso::sign_in::request::{ClientInfo, HttpRequest, RequestContext};
use castor_sso::sign_in::target::LoginRefusal;
use castor_web::cookies::Presented;
use castor_web::form::{self, Form};
use castor_web::language::Tag;
use castor_web::pages::ErrorKind;

/// Answers `GET /oidc/oidcAuthorize`.
pub(crate) async fn get(Extension(oidc): Extension<Oidc>, received: HttpRequest) -> Response {
    let context = received.context();
    match received.query() {
        Ok(query) => oidc.authorize(&context, &query).await,
        Err(error) => context.refuse(&error.into()),
    }
}

/// Answers `POST /oidc/oidcAuthorize`.
pub(crate) async fn post(Extension(oidc): Extension<Oidc>, mut received: HttpRequest) -> Response {
    let body = received.take_body();
    let context = received.context();
    let limit = context.sso.config.load().http.max_body.0;
    let Some(body) = form::read_body(body, limit).await else {
        return context.error_as(StatusCode::PAYLOAD_TOO_LARGE, ErrorKind::Request);
    };
    match Form::parse(&body) {
        Ok(form) => oidc.authorize(&context, &form).await,
        Err(error) => context.refuse(&error.into()),
    }
}

/// The client, with the first language of `ui_locales` that the pages have. The parameter `locale` counts more.
pub(crate) fn apply_ui_locales<'a>(
    context: &RequestContext<'_>,
    ui_locales: impl Iterator<Item = &'a str>,
) -> ClientInfo {
    let look = context.sso.web.look();
    let is_there = |wanted: &Tag| {
        let mut languages = look.messages.languages();
        languages.any(|tag| tag.language() == wanted.language())
    };
    let mut wanted = ui_locales.filter_map(Tag::parse);
    let locale = context.client.locale.clone();
    ClientInfo {
        locale: locale.or_else(|| wanted.find(is_there)),
        ..context.client.clone()
    }
}

impl Oidc {
    async fn authorize(&self, context: &RequestContext<'_>, asked: &Form) -> Response {
        let (sender, request) = match read(asked.iter()) {
            Ok(read) => read,
            Err(error) => {
                let says = format!("OpenID Connect: {error}");
                return context.refuse(&LoginRefusal::Malformed(says));
            }
        };
        let registered = match find_client(context, &sender) {
            Ok(registered) => registered,
            Err(refused) => return context.refuse(&refused),
        };
        context.use_theme_of(&registered);
        if let Err(refused) = context.check_open(&sender.redirect_uri, &registered) {
            return context.refuse(&refused);
        }
        if !context.sso.receives() {
            return context.error(ErrorKind::Unready);
        }
        let request = request.and_then(|request| self.check(context, &registered, request));
        match request {
            Ok(request) => {
                let client =
                    apply_ui_locales(context, request.ui_locales.iter().map(String::as_str));
                let context = RequestContext {
                    client: &client,
                    ..*context
                };
                self.continue_login(&context, sender, request).await
            }
            Err(error) => {
                let id = &sender.client_id;
                let says = match error {
                    Error::Server => {
                        "there is no signing key for it: run castor oidc keys init".to_owned()
                    }
                    error => error.to_string(),
                };
                tracing::warn!(client = id, "a login was refused: {says}");
                let why = Why::new(Reason::MalformedRequest, Some(id)).saying(&says);
                let action = Action::ServiceAccessEnforcementTriggered;
                context.audit_refusal(action, None, format!("{id}: {says}"), why);
                send_response(context, &sender, &registered.name, Err(error))
            }
        }
    }

    /// What the definition says about a request.
    fn check(
        &self,
        context: &RequestContext<'_>,
        registered: &RegisteredService,
        request: Request,
    ) -> Result<Request, Error> {
        // An older node has no endpoint for the code.
        if !context.sso.replica.is_read_by_all(OPENID_CONNECT) {
            return Err(Error::TemporarilyUnavailable);
        }
        let terms = registered.oidc.as_ref().ok_or(Error::UnauthorizedClient)?;
        if !terms.grants.contains(&Grant::AuthorizationCode) {
            return Err(Error::UnauthorizedClient);
        }
        if matches!(terms.proof, ClientProof::Public) && request.code_challenge.is_none() {
            return Err(Error::NoChallenge);
        }
        if terms.select_audiences(&[], &request.resources).is_none() {
            return Err(Error::Target);
        }
        // Nobody shall type a password for nothing.
        if request.is_openid() && terms.has_openid && !self.signs(terms.signing) {
            return Err(Error::Server);
        }
        Ok(request)
    }

    /// Answers with the session of the browser, or at the login page.
    async fn continue_login(
        &self,
        context: &RequestContext<'_>,
        sender: Sender,
        mut request: Request,
    ) -> Response {
        if let Some(hint) = request.id_token_hint.take() {
            let keys = published(&self.keys.load());
            let hint = verify(&hint, Kind::IdToken, &keys).ok();
            let subject = hint.as_ref().and_then(|claims| claims.text("sub").ok()?);
            request.claims.subject = subject.map(str::to_owned).or(request.claims.subject);
        }
        let passive = request.prompt.none;
        let pending = AuthorizationRequest {
            sender,
            force: request.prompt.login,
            request,
            received: context.sso.replica.now(),
        };
        let Some(flow) = pending.into_flow(context) else {
            let says = "OpenID Connect: the request is too long".to_owned();
            return context.refuse(&LoginRefusal::Malformed(says));
        };
        if matches!(context.presented(), Presented::Session { .. }) && !flow.renew {
            return match context.asked(flow, passive) {
                Ok(asked) => context.by_cookie(&asked, Consent::NotAsked).await,
                Err(refused) => context.refuse(&refused),
            };
        }
        // Browsers may keep the cookie back when another site posts a form. They send it to the login page.
        redirect_to_login(context, &flow, passive)
    }
}
