//! Handles `GET /login`: prompts for credentials, or continues to the service if the browser has a
//! session.

pub mod accept;
pub(super) mod attempt;
pub(super) mod challenge;
mod complete;
mod consent;
pub mod duo;
mod enrollment;
mod grant;
mod interrupt;
mod mfa_prompt;
mod mfa_verify;
mod new_login;
mod owner;
pub(super) mod passkey;
mod password;
mod trusted_browser;
pub mod upstream;
pub mod warn;

use std::sync::Arc;

use axum::response::Response;
use castor_proto::fields::Fields;
use http::StatusCode;

use super::gate::{self, accepts_session};
use super::request::{ClientInfo, HttpRequest, RequestContext, set_cookie};
use super::target::{LoginRefusal, LoginTarget, NoTicketReason};
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::{RetryMode, Session, SessionLookup};
use castor_services::RegisteredService;
use castor_user::{UserKey, UserName};
use castor_util::boxed;
use castor_web::cookies::{self, SessionCookie};
use castor_web::flow::FlowState;
use castor_web::form::{self, Form, FormError};
use castor_web::headers::CspOptions;
use castor_web::pages::{
    AccountProblem, ErrorPageKind, LoginFailure, LoginPage, Page, ServiceInfo,
};
use castor_web::proof;
use upstream::MethodSelection;
use warn::ConsentResponse;

/// Marks a redirect that also sets the session cookie.
const SIGNED_IN_PARAMETER: &str = "signed_in";

/// The validated parameters of a login request.
#[derive(Debug, Clone, Default)]
pub struct LoginRequest {
    /// The parameters as received, for the sealed state and the form action.
    flow: FlowState,
    gateway: bool,
    target: Option<LoginTarget>,
    /// Whether the session cookie was set by the previous response.
    expects_cookie: bool,
    selection: MethodSelection,
    /// The user of an existing session who has to authenticate again.
    user: Option<UserName>,
    /// The interrupt of the login hook from which the browser returns.
    interrupt: Option<String>,
}

impl LoginRequest {
    fn service_address(&self) -> Option<&str> {
        self.target.as_ref().map(|target| target.address.as_str())
    }
}

/// Handles `GET /login`.
pub async fn handle_get(http: HttpRequest) -> Response {
    if let Some(provider) = upstream::provider_from_query(&http) {
        return Box::pin(upstream::handle_callback(http, &provider, false)).await;
    }
    let context = http.context();
    if !context.sso.accepts_logins() {
        return context.error(ErrorPageKind::NotReady);
    }
    let request = match parse_login_query(&context, http.head.uri.query()) {
        Ok(request) => request,
        Err(refusal) => return context.refuse_login(&refusal),
    };
    match &request.interrupt {
        Some(state_id) => context.resume_interrupt(&request, state_id, false).await,
        None => {
            context
                .login_with_cookie(&request, ConsentResponse::NotPrompted)
                .await
        }
    }
}

/// Parses the query of a login request.
fn parse_login_query(
    context: &RequestContext<'_>,
    query: Option<&str>,
) -> Result<LoginRequest, LoginRefusal> {
    let query = Form::parse(query.unwrap_or_default().as_bytes())?;
    let (service, is_saml1) = service_parameter(&query)?;
    let flow = FlowState {
        service,
        is_saml1,
        renew: query.has("renew"),
        method: query.single("method")?.map(str::to_owned),
        fields: Fields::default(),
    };
    let gateway = query.has("gateway");
    Ok(LoginRequest {
        expects_cookie: query.has(SIGNED_IN_PARAMETER),
        selection: MethodSelection::from_query(&query),
        // Other values are ignored, like all unknown parameters.
        interrupt: query
            .single(interrupt::PARAMETER)
            .ok()
            .flatten()
            .filter(|state_id| state_id.starts_with("TST-"))
            .map(str::to_owned),
        ..context.resolve_login_request(flow, gateway)?
    })
}

/// Returns the service in a query or form, and whether it was given as `TARGET`, as in SAML 1.1.
fn service_parameter(form: &Form) -> Result<(Option<String>, bool), FormError> {
    if let Some(service) = form.single("service")? {
        return Ok((Some(service.to_owned()), false));
    }
    let target = form.single("TARGET")?;
    Ok((target.map(str::to_owned), target.is_some()))
}

impl RequestContext<'_> {
    /// Finds the requested service. `gateway` applies only with a service, and `renew` overrides
    /// it.
    pub fn resolve_login_request(
        &self,
        mut flow: FlowState,
        gateway: bool,
    ) -> Result<LoginRequest, LoginRefusal> {
        let mut protocols = self.sso.protocols.iter();
        let Some(result) = protocols.find_map(|protocol| protocol.find_target(self, &flow)) else {
            return Ok(LoginRequest {
                flow,
                ..LoginRequest::default()
            });
        };
        let mut target = result?;
        // Every step of a login passes here, so the theme needs no cookie.
        self.use_service_theme(&target.service);
        if let Some(id) = &self.client.authn_method {
            let requested = self.requested_factors(id);
            Arc::make_mut(&mut target.service).factors.requested = requested;
        }
        self.check_open(&target.address, &target.service)?;
        flow.renew |= target.renew;
        Ok(LoginRequest {
            gateway: gateway && !flow.renew,
            target: Some(target),
            flow,
            ..LoginRequest::default()
        })
    }

    pub fn refuse_login(&self, refusal: &LoginRefusal) -> Response {
        match refusal {
            LoginRefusal::Malformed(cause) => {
                // The value is untrusted, so it is not logged.
                let message = format!("malformed request: {cause}");
                let cause = RefusalDetails::new(RefusalReason::MalformedRequest, None);
                self.audit_refusal(
                    AuditAction::ServiceAccessEnforcementTriggered,
                    None,
                    message,
                    cause,
                );
                self.error(ErrorPageKind::BadRequest)
            }
            LoginRefusal::ServiceNotAllowed => self.error(ErrorPageKind::UnknownService),
            LoginRefusal::Untrusted => self.error(ErrorPageKind::BadRequest),
            LoginRefusal::Redirect(url) => self.redirect(url),
            // Not 503: a proxy would take the node out of service for the outage of another server.
            LoginRefusal::NotConfigured | LoginRefusal::Unavailable => {
                self.error(ErrorPageKind::Internal)
            }
        }
    }

    /// Looks up the session of a cookie. Returns `None` without a cookie, and for a live session
    /// that is pinned to another address or browser. Such a cookie is kept: it can still log out,
    /// and works again where it was set.
    async fn find_session(&self, cookie: &SessionCookie) -> Option<SessionLookup> {
        let tickets = &self.sso.tickets;
        match cookie {
            SessionCookie::None => None,
            SessionCookie::Unusable if tickets.is_fully_connected() => Some(SessionLookup::Ended),
            // Nodes behind a partition may have sealed it with a newer key.
            SessionCookie::Unusable => Some(SessionLookup::NotFound),
            SessionCookie::Session { id, .. } => Some(gate::look_up(self, id).await),
            SessionCookie::PinMismatch { id } => {
                Some(tickets.find_session(id).await).filter(|found| *found == SessionLookup::Ended)
            }
        }
    }

    /// Returns the live session of the browser's cookie.
    async fn live_session(&self) -> Option<Session> {
        match self.find_session(&self.read_session_cookie()).await? {
            SessionLookup::Live(session) => Some(*session),
            SessionLookup::Idle(_)
            | SessionLookup::Ended
            | SessionLookup::NotFound
            | SessionLookup::Undecided => None,
        }
    }

    /// Handles a login request, using the session in the browser's cookie if there is one.
    #[boxed]
    pub async fn login_with_cookie(
        &self,
        request: &LoginRequest,
        consent: ConsentResponse,
    ) -> Response {
        let cookie = self.read_session_cookie();
        let (found, remove_cookie) = match self.find_session(&cookie).await {
            Some(SessionLookup::Live(session)) => (Some(session), false),
            Some(SessionLookup::Ended) => (None, true),
            Some(SessionLookup::NotFound | SessionLookup::Undecided)
                if self.retry() == RetryMode::ByProxy =>
            {
                return self.error(ErrorPageKind::NotReady);
            }
            // A missing member may have seen a later use.
            Some(SessionLookup::Idle(_))
                if self.retry() == RetryMode::ByProxy && !self.sso.tickets.is_fully_connected() =>
            {
                return self.error(ErrorPageKind::NotReady);
            }
            Some(SessionLookup::Idle(_) | SessionLookup::NotFound | SessionLookup::Undecided)
            | None => (None, false),
        };
        // The confirmation pages are displayed only to users with a session.
        let had_session = request.expects_cookie || matches!(consent, ConsentResponse::Given(_));
        let expects_cookie = had_session && !request.gateway;
        let mut response = match found {
            Some(session) => {
                self.continue_with_session(request, &session, &cookie, consent)
                    .await
            }
            None if cookie == SessionCookie::None && expects_cookie => {
                self.render_login_form(request, Some(LoginFailure::Cookies), "")
            }
            None => self.continue_without_session(request).await,
        };
        if remove_cookie {
            set_cookie(&mut response, self.sso.cookies().remove());
        }
        response
    }

    async fn continue_with_session(
        &self,
        request: &LoginRequest,
        session: &Session,
        cookie: &SessionCookie,
        consent: ConsentResponse,
    ) -> Response {
        let is_owner_unclear = self
            .is_ownership_unresolved(request.target.as_ref(), session)
            .await;
        let mut response = match &request.target {
            _ if request.flow.renew => self.reauthenticate(request, session).await,
            None => {
                let username = session.tgt.principal.name.to_string();
                let page = Page::LoggedIn { username };
                self.page(StatusCode::OK, &page, &CspOptions::default())
            }
            Some(target)
                if !accepts_session(self, session, &target.service)
                    && !self.is_new_login(session, target) =>
            {
                self.reauthenticate(request, session).await
            }
            Some(target)
                if is_owner_unclear
                    || !self
                        .missing_factors(
                            Some(&target.service),
                            &self.principal_for_request(&session.tgt.principal),
                        )
                        .is_empty() =>
            {
                if request.gateway {
                    target
                        .responder
                        .send_without_ticket(self, NoTicketReason::InteractionRequired)
                } else {
                    match Box::pin(self.step_up_at_idp(request, session)).await {
                        Some(redirect) => redirect,
                        None => self.step_up(request, session).await,
                    }
                }
            }
            Some(target) => {
                self.confirm_or_grant(request, target, session, consent)
                    .await
            }
        };
        if let SessionCookie::Session {
            stale_key: true,
            fields,
            ..
        } = cookie
            && response.headers().get(http::header::SET_COOKIE).is_none()
        {
            set_cookie(&mut response, self.session_cookie(session, Some(fields)));
        }
        response
    }

    /// Continues with a session that was started in another window, if it belongs to the same user
    /// and the service accepts it.
    async fn reuse_concurrent_session(
        &self,
        request: &LoginRequest,
        username: &str,
    ) -> Option<Response> {
        let cookie = self.read_session_cookie();
        let session = self.live_session().await?;
        let entered = self.sso.config.load().authn.parse_typed_name(username);
        let owner = &session.tgt.principal.name;
        let is_same_user = entered.is_empty() || entered.key() == UserKey::new(owner.as_str());
        let target = request.target.as_ref();
        let is_accepted =
            target.is_none_or(|target| accepts_session(self, &session, &target.service));
        if !is_same_user || !is_accepted || request.flow.renew {
            return None;
        }
        let consent = ConsentResponse::NotPrompted;
        Some(
            self.continue_with_session(request, &session, &cookie, consent)
                .await,
        )
    }

    /// Prompts for credentials although the user has a session.
    #[boxed]
    async fn reauthenticate(&self, request: &LoginRequest, session: &Session) -> Response {
        let user_request = LoginRequest {
            user: Some(session.tgt.principal.name.clone()),
            ..request.clone()
        };
        self.continue_without_session(&user_request).await
    }

    async fn continue_without_session(&self, request: &LoginRequest) -> Response {
        match &request.target {
            Some(target) if request.gateway => target
                .responder
                .send_without_ticket(self, NoTicketReason::InteractionRequired),
            // Boxed to keep the future small for requests with a session.
            _ => Box::pin(self.prompt_for_login(request)).await,
        }
    }

    /// Returns the service details to display. A federation has one definition for all its SPs, so
    /// their details come from the protocol.
    fn target_info(&self, target: &LoginTarget) -> ServiceInfo {
        let is_federation = target.service.release.depends_on_sp();
        let recipient = is_federation.then(|| target.responder.recipient(self));
        recipient
            .flatten()
            .map_or_else(|| service_info(&target.service), |(service, _)| service)
    }

    fn render_login_form(
        &self,
        request: &LoginRequest,
        failure: Option<LoginFailure>,
        username: &str,
    ) -> Response {
        let Some(execution) = self.seal_flow(&request.flow) else {
            return self.error(ErrorPageKind::BadRequest);
        };
        let status = failure.map_or(StatusCode::OK, LoginFailure::status);
        let service = request
            .target
            .as_ref()
            .map(|target| self.target_info(target));
        let image = service.as_ref().and_then(|info| info.logo.clone());
        let hint = request
            .target
            .as_ref()
            .and_then(|target| target.responder.login_hint());
        let username = match username {
            "" => hint.unwrap_or_default(),
            entered => entered,
        };
        let providers = self.provider_links(request);
        // After a failed attempt, keep displaying the password form that the user has just used.
        let used_password = failure.is_some_and(|failure| failure != LoginFailure::Cookies)
            && request.accepts_login_method(None);
        let page = LoginPage {
            without_password: !used_password && !self.offers_password(request, providers.len()),
            providers,
            passkey: self.passkey_view(request, &execution, failure),
            execution,
            action: self.form_action(&request.flow),
            service,
            failure,
            help: self.help_link(failure),
            username: username.to_owned(),
            notice: self.login_notice(),
            renew: request.flow.renew,
            remember_me: self.sso.tickets.policy().remember_me.is_some(),
            warn: self.offers_warn(),
            warn_checked: cookies::has_warn_cookie(self.headers),
        };
        let needs = CspOptions {
            any_form_action: request.target.is_some(),
            image,
            script: page.passkey.is_some() || !page.without_password,
            image_urls: page
                .providers
                .iter()
                .filter_map(|provider| provider.logo.clone())
                .collect(),
            ..CspOptions::default()
        };
        let cookie = self.origin_proof_cookie(&page.execution, failure);
        let mut response = self.page(status, &Page::Login(Box::new(page)), &needs);
        set_cookie(&mut response, cookie);
        response
    }

    fn login_notice(&self) -> Vec<(String, String)> {
        let notice = &self.sso.config.load().web.notice;
        notice.active_texts(self.sso.tickets.date_now())
    }

    /// Returns the institution's help page for an account state.
    fn help_link(&self, failure: Option<LoginFailure>) -> Option<String> {
        let help = &self.sso.config.load().web.help;
        let link = match failure? {
            LoginFailure::Account(AccountProblem::PasswordExpired | AccountProblem::MustChange) => {
                &help.password
            }
            LoginFailure::Account(AccountProblem::Locked) => &help.locked,
            LoginFailure::Account(AccountProblem::Disabled | AccountProblem::Expired) => {
                &help.disabled
            }
            LoginFailure::Account(
                AccountProblem::OutsideHours | AccountProblem::WorkstationRestricted,
            ) => &help.restricted,
            _ => return None,
        };
        link.as_ref().map(|link| link.0.clone())
    }

    /// Returns the cookie that proves the origin of the form, if the browser may need it.
    fn origin_proof_cookie(
        &self,
        execution: &str,
        failure: Option<LoginFailure>,
    ) -> Option<http::HeaderValue> {
        let was_refused = failure == Some(LoginFailure::Origin);
        proof::may_need_cookie(self.headers, was_refused).then(|| proof::cookie(execution))?
    }

    /// Returns the URL to which the form is posted.
    fn form_action(&self, flow: &FlowState) -> String {
        let action = relative_form_action(flow, self.client);
        if self.client.is_path_rewritten {
            format!("{}/{action}", self.sso.prefix())
        } else {
            action
        }
    }

    /// Seals the flow state for the hidden field `execution`.
    fn seal_flow(&self, flow: &FlowState) -> Option<String> {
        let tickets = &self.sso.tickets;
        flow.seal(&tickets.keyring(), self.sso.nonce(), tickets.now())
            .ok()
    }

    /// Builds the session cookie. `fields` are the additional fields of the previous cookie.
    fn session_cookie(
        &self,
        session: &Session,
        fields: Option<&Fields>,
    ) -> Option<http::HeaderValue> {
        let no_fields = Fields::default();
        let ring = self.sso.tickets.keyring();
        let max_age = self.cookie_max_age(session);
        let pin = self.cookie_pin();
        self.sso.cookies().set(
            &session.id,
            &ring,
            self.sso.nonce(),
            max_age,
            pin.as_deref(),
            fields.unwrap_or(&no_fields),
        )
    }

    /// Returns the cookie lifetime of a remember-me session, in seconds. Other cookies last until
    /// the browser closes.
    fn cookie_max_age(&self, session: &Session) -> Option<u64> {
        let remaining = session.hard_expiry.saturating_sub(self.sso.tickets.now()) / 1000;
        session.tgt.remember_me.then_some(remaining)
    }
}

/// Returns `login` with the original parameters, so that the service and the language survive a
/// reload or an expired form.
fn relative_form_action(flow: &FlowState, client: &ClientInfo) -> String {
    let mut query = Vec::new();
    if let Some(service) = &flow.service {
        let name = if flow.is_saml1 { "TARGET" } else { "service" };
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

/// Returns the details of a service that pages display.
pub fn service_info(service: &RegisteredService) -> ServiceInfo {
    let logo = service.logo.as_ref().filter(|logo| {
        // An image must be loaded over HTTPS or from Castor itself.
        logo.starts_with("https://") || logo.starts_with('/')
    });
    ServiceInfo {
        name: service.name.clone(),
        description: service.description.clone(),
        logo: logo.cloned(),
        information_url: service.information_url.clone(),
        privacy_url: service.privacy_url.clone(),
    }
}
