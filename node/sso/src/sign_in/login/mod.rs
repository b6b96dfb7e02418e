//! `GET /login`: asks for credentials, or goes on to the application if the browser has a session.

pub mod accept;
mod ask_factor;
pub(super) mod attempt;
pub(super) mod challenge;
mod consent;
pub mod duo;
mod factor;
mod first_factor;
mod grant;
mod interrupt;
mod known_browser;
mod let_in;
mod new_login;
mod owner;
pub(super) mod passkey;
mod password;
pub mod upstream;
pub mod warn;

use std::sync::Arc;

use axum::response::Response;
use castor_proto::fields::Fields;
use http::StatusCode;

use super::gate::{self, accepts_session};
use super::request::{ClientInfo, HttpRequest, RequestContext, set_cookie};
use super::target::{LoginRefusal, NoTicket, Target};
use castor_cluster::tickets::{Found, Retry, Session};
use castor_ops::audit::{Action, Reason, Why};
use castor_services::RegisteredService;
use castor_user::{UserKey, UserName};
use castor_util::boxed;
use castor_web::cookies::{self, Presented};
use castor_web::flow::FlowState;
use castor_web::form::{self, Form, FormError};
use castor_web::headers::Needs;
use castor_web::pages::{AccountState, ErrorKind, Failure, LoginPage, Page, ServiceInfo};
use castor_web::proof;
use upstream::Choose;
use warn::Consent;

/// Parameter of the address to which a browser is sent together with the cookie of its session.
const SIGNED_IN: &str = "signed_in";

/// The checked parameters of a login request.
#[derive(Debug, Clone, Default)]
pub struct LoginRequest {
    /// The parameters as received, for the sealed state and the address of the form.
    flow: FlowState,
    gateway: bool,
    target: Option<Target>,
    /// Whether the browser got the cookie of a session a moment ago.
    was_signed_in: bool,
    choose: Choose,
    /// The person of a session who is asked to sign in again.
    person: Option<UserName>,
    /// The interrupt of the login hook from which the browser returns.
    interrupt: Option<String>,
}

impl LoginRequest {
    /// The application that the user wants to use.
    fn address(&self) -> Option<&str> {
        self.target.as_ref().map(|target| target.address.as_str())
    }
}

/// Answers `GET /login`.
pub async fn request(received: HttpRequest) -> Response {
    if let Some(provider) = upstream::named_by_query(&received) {
        return Box::pin(upstream::received(received, &provider, false)).await;
    }
    let context = received.context();
    if !context.sso.receives() {
        return context.error(ErrorKind::Unready);
    }
    let asked = match asked_by_query(&context, received.head.uri.query()) {
        Ok(asked) => asked,
        Err(refused) => return context.refuse(&refused),
    };
    match &asked.interrupt {
        Some(sent) => context.resume(&asked, sent, false).await,
        None => context.by_cookie(&asked, Consent::NotAsked).await,
    }
}

/// Parses the query of a login request.
fn asked_by_query(
    context: &RequestContext<'_>,
    query: Option<&str>,
) -> Result<LoginRequest, LoginRefusal> {
    let query = Form::parse(query.unwrap_or_default().as_bytes())?;
    let (service, by_target) = service_of(&query)?;
    let flow = FlowState {
        service,
        by_target,
        renew: query.has("renew"),
        method: query.one("method")?.map(str::to_owned),
        fields: Fields::default(),
    };
    let gateway = query.has("gateway");
    Ok(LoginRequest {
        was_signed_in: query.has(SIGNED_IN),
        choose: Choose::of(&query),
        // Other values are ignored, like all unknown parameters.
        interrupt: query
            .one(interrupt::PARAMETER)
            .ok()
            .flatten()
            .filter(|sent| sent.starts_with("TST-"))
            .map(str::to_owned),
        ..context.asked(flow, gateway)?
    })
}

/// The service in a query or form, and whether it came as `TARGET`, the name in SAML 1.1.
fn service_of(form: &Form) -> Result<(Option<String>, bool), FormError> {
    if let Some(service) = form.one("service")? {
        return Ok((Some(service.to_owned()), false));
    }
    let target = form.one("TARGET")?;
    Ok((target.map(str::to_owned), target.is_some()))
}

impl RequestContext<'_> {
    /// Finds the application. `gateway` needs an application, and `renew` overrides it.
    pub fn asked(&self, mut flow: FlowState, gateway: bool) -> Result<LoginRequest, LoginRefusal> {
        let mut protocols = self.sso.protocols.iter();
        let Some(found) = protocols.find_map(|protocol| protocol.target(self, &flow)) else {
            return Ok(LoginRequest {
                flow,
                ..LoginRequest::default()
            });
        };
        let mut target = found?;
        // Every step of a login passes here, so the theme needs no cookie.
        self.use_theme_of(&target.registered);
        if let Some(id) = &self.client.authn_method {
            let requested = self.requested(id);
            Arc::make_mut(&mut target.registered).factors.requested = requested;
        }
        self.check_open(&target.address, &target.registered)?;
        flow.renew |= target.renew;
        Ok(LoginRequest {
            gateway: gateway && !flow.renew,
            target: Some(target),
            flow,
            ..LoginRequest::default()
        })
    }

    pub fn refuse(&self, refused: &LoginRefusal) -> Response {
        match refused {
            LoginRefusal::Malformed(why) => {
                // The log does not get the value, because it can be anything.
                let what = format!("malformed request: {why}");
                let why = Why::new(Reason::MalformedRequest, None);
                self.audit_refusal(Action::ServiceAccessEnforcementTriggered, None, what, why);
                self.error(ErrorKind::Request)
            }
            LoginRefusal::Service => self.error(ErrorKind::Service),
            LoginRefusal::Untrusted => self.error(ErrorKind::Request),
            LoginRefusal::Elsewhere(url) => self.redirect(url),
            // Not 503: a proxy would take the node out of service for the outage of another server.
            LoginRefusal::NotSetUp | LoginRefusal::Unavailable => self.error(ErrorKind::Failed),
        }
    }

    /// Looks up the session of a cookie. `None` without a cookie, and for a live session that is bound to another
    /// address or browser: its cookie can still log out, and works again where it was set.
    async fn find_session(&self, presented: &Presented) -> Option<Found> {
        let tickets = &self.sso.tickets;
        match presented {
            Presented::None => None,
            Presented::Unusable if tickets.reaches_all() => Some(Found::Gone),
            // Nodes behind a partition may have sealed it with a newer key.
            Presented::Unusable => Some(Found::Unplaced),
            Presented::Session { id, .. } => Some(gate::look_up(self, id).await),
            Presented::Elsewhere { id } => {
                Some(tickets.session(id).await).filter(|it| *it == Found::Gone)
            }
        }
    }

    /// The live session of the browser's cookie.
    async fn live_session(&self) -> Option<Session> {
        match self.find_session(&self.presented()).await? {
            Found::Live(session) => Some(*session),
            Found::Idle(_) | Found::Gone | Found::Unplaced | Found::Undecided => None,
        }
    }

    /// Answers with the session of the browser's cookie, if it has one.
    #[boxed]
    pub async fn by_cookie(&self, asked: &LoginRequest, consent: Consent) -> Response {
        let presented = self.presented();
        let (found, remove_cookie) = match self.find_session(&presented).await {
            Some(Found::Live(session)) => (Some(session), false),
            Some(Found::Gone) => (None, true),
            Some(Found::Unplaced | Found::Undecided) if self.retry() == Retry::ByProxy => {
                return self.error(ErrorKind::Unready);
            }
            // A missing member may have seen a later use.
            Some(Found::Idle(_))
                if self.retry() == Retry::ByProxy && !self.sso.tickets.reaches_all() =>
            {
                return self.error(ErrorKind::Unready);
            }
            Some(Found::Idle(_) | Found::Unplaced | Found::Undecided) | None => (None, false),
        };
        // Only people with a session see the pages that lead on.
        let was_signed_in = asked.was_signed_in || matches!(consent, Consent::Given(_));
        let expects_cookie = was_signed_in && !asked.gateway;
        let mut response = match found {
            Some(session) => {
                self.with_session(asked, &session, &presented, consent)
                    .await
            }
            None if presented == Presented::None && expects_cookie => {
                self.form(asked, Some(Failure::Cookies), "")
            }
            None => self.without_session(asked).await,
        };
        if remove_cookie {
            set_cookie(&mut response, self.sso.cookies().remove());
        }
        response
    }

    async fn with_session(
        &self,
        asked: &LoginRequest,
        session: &Session,
        presented: &Presented,
        consent: Consent,
    ) -> Response {
        let is_unclear = self.is_unclear(asked.target.as_ref(), session).await;
        let mut response = match &asked.target {
            _ if asked.flow.renew => self.sign_in_again(asked, session).await,
            None => {
                let username = session.tgt.principal.name.to_string();
                let page = Page::SignedIn { username };
                self.page(StatusCode::OK, &page, &Needs::default())
            }
            Some(target)
                if !accepts_session(self, session, &target.registered)
                    && !self.is_new_login(session, target) =>
            {
                self.sign_in_again(asked, session).await
            }
            Some(target)
                if is_unclear
                    || !self
                        .missing_factors(
                            Some(&target.registered),
                            &self.principal_for_request(&session.tgt.principal),
                        )
                        .is_empty() =>
            {
                match asked.gateway {
                    true => target.onward.send_back(self, NoTicket::Page),
                    false => match Box::pin(self.step_up_there(asked, session)).await {
                        Some(away) => away,
                        None => self.step_up(asked, session).await,
                    },
                }
            }
            Some(target) => self.ask_or_grant(asked, target, session, consent).await,
        };
        if let Presented::Session {
            stale_key: true,
            fields,
            ..
        } = presented
            && response.headers().get(http::header::SET_COOKIE).is_none()
        {
            set_cookie(&mut response, self.session_cookie(session, Some(fields)));
        }
        response
    }

    /// Goes on with a session that was started in another window, if it belongs to the same user and satisfies the
    /// application.
    async fn signed_in_meanwhile(&self, asked: &LoginRequest, username: &str) -> Option<Response> {
        let presented = self.presented();
        let session = self.live_session().await?;
        let typed = self.sso.config.load().authn.parse_typed_name(username);
        let owner = &session.tgt.principal.name;
        let is_same = typed.is_empty() || typed.key() == UserKey::of(owner.as_str());
        let target = asked.target.as_ref();
        let is_enough =
            target.is_none_or(|target| accepts_session(self, &session, &target.registered));
        if !is_same || !is_enough || asked.flow.renew {
            return None;
        }
        let consent = Consent::NotAsked;
        Some(
            self.with_session(asked, &session, &presented, consent)
                .await,
        )
    }

    /// Asks somebody whose session is not enough.
    #[boxed]
    async fn sign_in_again(&self, asked: &LoginRequest, session: &Session) -> Response {
        let again = LoginRequest {
            person: Some(session.tgt.principal.name.clone()),
            ..asked.clone()
        };
        self.without_session(&again).await
    }

    async fn without_session(&self, asked: &LoginRequest) -> Response {
        match &asked.target {
            Some(target) if asked.gateway => target.onward.send_back(self, NoTicket::Page),
            // Boxed, so that requests with a session do not carry it.
            _ => Box::pin(self.ask_to_sign_in(asked)).await,
        }
    }

    /// What people read about an application. The definition of a federation cannot say that of each service.
    fn shown(&self, target: &Target) -> ServiceInfo {
        let is_federation = target.registered.release.reads_provider();
        let own = is_federation.then(|| target.onward.recipient(self));
        own.flatten()
            .map_or_else(|| service_info(&target.registered), |(service, _)| service)
    }

    /// The login form.
    fn form(&self, asked: &LoginRequest, failure: Option<Failure>, username: &str) -> Response {
        let Some(execution) = self.sealed(&asked.flow) else {
            return self.error(ErrorKind::Request);
        };
        let status = failure.map_or(StatusCode::OK, Failure::status);
        let service = asked.target.as_ref().map(|target| self.shown(target));
        let picture = service.as_ref().and_then(|info| info.logo.clone());
        let hint = asked.target.as_ref().and_then(|t| t.onward.login_hint());
        let username = match username {
            "" => hint.unwrap_or_default(),
            typed => typed,
        };
        let ways = self.ways(asked);
        // Whoever has got as far as a failure has found the password form.
        let is_typing = failure.is_some_and(|it| it != Failure::Cookies) && asked.takes_way(None);
        let page = LoginPage {
            without_password: !is_typing && !self.offers_password(asked, ways.len()),
            ways,
            passkey: self.passkey_part(asked, &execution, failure),
            execution,
            action: self.action(&asked.flow),
            service,
            failure,
            help: self.help_with(failure),
            username: username.to_owned(),
            notice: self.notice(),
            renew: asked.flow.renew,
            remember_me: self.sso.tickets.policy().remembered.is_some(),
            warn: self.offers_warn(),
            warn_checked: cookies::warns(self.headers),
        };
        let needs = Needs {
            leads_anywhere: asked.target.is_some(),
            picture,
            script: page.passkey.is_some() || !page.without_password,
            fetched: page
                .ways
                .iter()
                .filter_map(|way| way.logo.clone())
                .collect(),
            ..Needs::default()
        };
        let cookie = self.proof(&page.execution, failure);
        let mut response = self.page(status, &Page::Login(Box::new(page)), &needs);
        set_cookie(&mut response, cookie);
        response
    }

    fn notice(&self) -> Vec<(String, String)> {
        let notice = &self.sso.config.load().web.notice;
        notice.at(self.sso.tickets.date_now())
    }

    /// The page on which the institution helps with this state of an account.
    fn help_with(&self, failure: Option<Failure>) -> Option<String> {
        let help = &self.sso.config.load().web.help;
        let link = match failure? {
            Failure::Account(AccountState::PasswordExpired | AccountState::MustChange) => {
                &help.password
            }
            Failure::Account(AccountState::Locked) => &help.locked,
            Failure::Account(AccountState::Disabled | AccountState::Ended) => &help.disabled,
            Failure::Account(AccountState::OutsideHours | AccountState::NotHere) => {
                &help.restricted
            }
            _ => return None,
        };
        link.as_ref().map(|link| link.0.clone())
    }

    /// The cookie that proves that a form is Castor's own, for a browser that may need it.
    fn proof(&self, execution: &str, failure: Option<Failure>) -> Option<http::HeaderValue> {
        let refused = failure == Some(Failure::Origin);
        proof::may_need(self.headers, refused).then(|| proof::cookie(execution))?
    }

    /// The address to which a form is sent.
    fn action(&self, flow: &FlowState) -> String {
        let action = action(flow, self.client);
        if self.client.respelt {
            format!("{}/{action}", self.sso.prefix())
        } else {
            action
        }
    }

    /// The sealed state of a form, for its hidden field `execution`.
    fn sealed(&self, flow: &FlowState) -> Option<String> {
        let tickets = &self.sso.tickets;
        flow.seal(&tickets.keyring(), self.sso.nonce(), tickets.now())
            .ok()
    }

    /// The cookie of a session; `fields` are the additional fields of the previous cookie.
    fn session_cookie(
        &self,
        session: &Session,
        fields: Option<&Fields>,
    ) -> Option<http::HeaderValue> {
        let none = Fields::default();
        let ring = self.sso.tickets.keyring();
        let max_age = self.max_age(session);
        let pin = self.pin();
        self.sso.cookies().set(
            &session.id,
            &ring,
            self.sso.nonce(),
            max_age,
            pin.as_deref(),
            fields.unwrap_or(&none),
        )
    }

    /// How long the browser keeps the cookies of a session, in seconds. `None` means until the browser closes, unless
    /// the session is a remembered one.
    fn max_age(&self, session: &Session) -> Option<u64> {
        let left = session.hard_expiry.saturating_sub(self.sso.tickets.now()) / 1000;
        session.tgt.remember_me.then_some(left)
    }
}

/// The address of the form: `login` with the original parameters. After a reload, or if the form has become too old,
/// Castor still knows the application and the language.
fn action(flow: &FlowState, client: &ClientInfo) -> String {
    let mut query = Vec::new();
    if let Some(service) = &flow.service {
        let name = if flow.by_target { "TARGET" } else { "service" };
        query.push(format!("{name}={}", form::encode(service)));
    }
    if flow.renew {
        query.push("renew=true".to_owned());
    }
    if let Some(method) = &flow.method {
        query.push(format!("method={}", form::encode(method)));
    }
    if let Some(factor) = &client.authn_method {
        query.push(format!("authn_method={}", form::encode(factor)));
    }
    if let Some(locale) = &client.locale {
        query.push(format!("locale={}", locale.as_str()));
    }
    if query.is_empty() {
        "login".to_owned()
    } else {
        format!("login?{}", query.join("&"))
    }
}

/// What people see about an application.
pub fn service_info(registered: &RegisteredService) -> ServiceInfo {
    let logo = registered.logo.as_ref().filter(|logo| {
        // A picture must come over HTTPS or from Castor itself.
        logo.starts_with("https://") || logo.starts_with('/')
    });
    ServiceInfo {
        name: registered.name.clone(),
        description: registered.description.clone(),
        logo: logo.cloned(),
        information_url: registered.information_url.clone(),
        privacy_url: registered.privacy_url.clone(),
    }
}
