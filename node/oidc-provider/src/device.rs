//! The device verification page, `/oauth2.0/device`, where a user enters the code that a device
//! displays.
//!
//! After entering the code, the user logs in as for any client, and then approves or denies the
//! request on a page that names the client. That page's form carries the device's authorization
//! code, sealed, so any node can process the decision. Only the first decision on a user code takes
//! effect.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::response::Response;
use castor_oidc::device::UserCode;
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use castor_proto::ticket::TicketId;
use http::StatusCode;
use serde::{Deserialize, Serialize};

use crate::OidcServer;
use crate::client::read_form;
use crate::code::AuthorizationCode;
use crate::device_authorization::{DEVICE_REDIRECT_URI, DeviceAuthorizationRequest};
use crate::disclosure::describe_release;
use crate::individual_claims::IndividualClaims;
use crate::request::redirect_to_login;
use crate::sealed::SealedToken;
use crate::sealed::seal;
use crate::sealed::unseal;
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::DeviceDecision;
use castor_services::oidc::AllowedGrant;
use castor_sso::gate::IssuedTicket;
use castor_sso::sign_in::login::service_info;
use castor_sso::sign_in::request::{HttpRequest, RequestContext, set_cookie};
use castor_sso::sign_in::target::{
    LoginRefusal, LoginTarget, NoTicketReason, ProtocolAdapter, ServiceResponder,
    refuse_unregistered,
};
use castor_web::flow::FlowState;
use castor_web::form::Form;
use castor_web::headers::CspOptions;
use castor_web::origin::FormOrigin;
use castor_web::pages::{DeviceConfirmation, DevicePage, ErrorPageKind, Page, UserCodeFailure};
use castor_web::paths::OIDC_DEVICE;
use castor_web::proof;

/// Precedes the sealed request in the `service` parameter.
const SERVICE_PREFIX: &str = "castor://device?";
const SEAL_CONTEXT: &[u8] = b"wish of a device";

/// Connects the login page to the device approval page.
#[derive(Debug)]
pub(crate) struct DeviceFlow;

/// A device authorization request whose user code has been entered.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct DeviceLogin {
    code: String,
    /// The ticket that allows one decision on the request.
    #[serde(rename = "right")]
    decision_ticket: String,
    #[serde(rename = "wanted")]
    request: DeviceAuthorizationRequest,
}

/// The state that the approval form carries.
#[derive(Serialize, Deserialize)]
struct DeviceConsent {
    #[serde(rename = "typed")]
    login: DeviceLogin,
    /// Passed to the device on approval.
    #[serde(rename = "gives")]
    authorization_code: String,
    /// The service ticket, which identifies this decision.
    ticket: String,
    /// For the audit log. `None` if release 0.1 rendered the form.
    #[serde(default)]
    user: Option<String>,
}

impl SealedToken for DeviceConsent {
    const PREFIX: &str = "ODQ-";
}

/// Handles `GET /oauth2.0/device`. The query may prefill the user code.
pub(crate) async fn get(_: Extension<OidcServer>, request: HttpRequest) -> Response {
    let context = request.context();
    let query = request.query().unwrap_or_default();
    let input = query.single("user_code").ok().flatten().unwrap_or_default();
    let code = UserCode::parse(input).map(|code| code.to_hyphenated());
    render_code_form(&context, code.unwrap_or_default(), None)
}

/// Handles `POST /oauth2.0/device`, with either a user code or a decision.
pub(crate) async fn post(_: Extension<OidcServer>, mut request: HttpRequest) -> Response {
    let form = read_form(&mut request).await.unwrap_or_default();
    let context = request.context();
    match form.single("execution") {
        Ok(Some(execution)) => handle_consent(&context, &form, execution).await,
        _ => handle_user_code(&context, &form).await,
    }
}

fn render_page(
    context: &RequestContext<'_>,
    status: StatusCode,
    page: DevicePage,
    csp: &CspOptions,
) -> Response {
    context.page(status, &Page::Device(Box::new(page)), csp)
}

fn render_code_form(
    context: &RequestContext<'_>,
    input: String,
    failure: Option<UserCodeFailure>,
) -> Response {
    let status = failure.map_or(StatusCode::OK, UserCodeFailure::status);
    let page = DevicePage::Code { input, failure };
    // The login page may redirect to an IdP.
    let csp = CspOptions {
        any_form_action: true,
        ..CspOptions::default()
    };
    render_page(context, status, page, &csp)
}

/// Looks up the request for a user code, and redirects to the login page.
async fn handle_user_code(context: &RequestContext<'_>, form: &Form) -> Response {
    let input = form.single("user_code").ok().flatten().unwrap_or_default();
    let code = UserCode::parse(input);
    let retry = |failure| {
        let input = code
            .as_ref()
            .map(UserCode::to_hyphenated)
            .unwrap_or_default();
        render_code_form(context, input, Some(failure))
    };
    let (throttle, address) = (&context.sso.throttle, context.client.remote.address);
    // Check the rate limit first, so that guessing does not cause lookups on other nodes.
    if let Err(throttled) = throttle.record_user_code(address, true).await {
        return retry(UserCodeFailure::Throttled(throttled.seconds));
    }
    let stored = match &code {
        Some(code) => context.sso.replica.find_device_request(code.as_str()).await,
        None => Ok(None),
    };
    let Ok(stored) = stored else {
        return retry(UserCodeFailure::Unavailable);
    };
    if stored.is_none()
        && let Err(throttled) = throttle.record_user_code(address, false).await
    {
        return retry(UserCodeFailure::Throttled(throttled.seconds));
    }
    let stored = stored.zip(code.as_ref());
    let pending = stored.and_then(|(pending, code)| {
        let request = serde_json::from_str(&pending.payload).ok()?;
        Some(DeviceLogin {
            code: code.to_hyphenated(),
            decision_ticket: pending.decision_ticket.as_str().to_owned(),
            request,
        })
    });
    match pending.and_then(|pending| pending.into_flow(context)) {
        Some(flow) => redirect_to_login(context, &flow, false),
        None => retry(UserCodeFailure::Unknown),
    }
}

/// Records the user's decision, if the form came from Castor's own page.
async fn handle_consent(context: &RequestContext<'_>, form: &Form, execution: &str) -> Response {
    let retry = |failure| render_code_form(context, String::new(), Some(failure));
    if context.check_origin(Some(execution)) == FormOrigin::Foreign {
        return retry(UserCodeFailure::Origin);
    }
    let consent = unseal::<DeviceConsent>(context, execution);
    let now = context.sso.replica.now();
    let Some(consent) = consent.filter(|consent| consent.login.request.expires_at > now) else {
        return retry(UserCodeFailure::Used);
    };
    let Ok(ticket) = TicketId::parse(&consent.login.decision_ticket) else {
        return retry(UserCodeFailure::Used);
    };
    let approved = form.single("_eventId") == Ok(Some("proceed"));
    let decision = if approved {
        DeviceDecision::Approved(consent.authorization_code)
    } else {
        DeviceDecision::Denied
    };
    let request = &consent.login.request;
    if let Some(service) = context.sso.services.client(&request.client) {
        context.use_service_theme(&service);
    }
    let remaining = Duration::from_millis(request.expires_at.millis_since(now));
    let replica = &context.sso.replica;
    match replica
        .decide_device_request(
            &ticket,
            &consent.ticket,
            &request.client,
            decision,
            remaining,
        )
        .await
    {
        Ok(true) => {
            let (user, message) = (
                consent.user.as_deref(),
                format!("{}: a device", request.client),
            );
            if approved {
                context.audit(AuditAction::ConsentGiven, user, message);
            } else {
                context.audit_refusal(
                    AuditAction::ConsentDeclined,
                    user,
                    message,
                    RefusalDetails::new(RefusalReason::ConsentDeclined, Some(&request.client)),
                );
            }
            let page = DevicePage::Done { yes: approved };
            render_page(context, StatusCode::OK, page, &CspOptions::default())
        }
        Ok(false) => retry(UserCodeFailure::Used),
        Err(_) => retry(UserCodeFailure::Unavailable),
    }
}

impl DeviceLogin {
    fn into_flow(self, context: &RequestContext<'_>) -> Option<FlowState> {
        let json = serde_json::to_vec(&self).ok()?;
        let (keyring, nonce) = (context.sso.replica.keyring(), context.sso.nonce());
        let sealed =
            SealedValue::seal(&keyring, KeyPurpose::LoginFlow, SEAL_CONTEXT, nonce, &json).ok()?;
        Some(FlowState {
            service: Some(format!("{SERVICE_PREFIX}{}", sealed.to_text())),
            ..FlowState::default()
        })
    }

    fn unseal(text: &str, context: &RequestContext<'_>) -> Option<Self> {
        let sealed = SealedValue::from_text(text).ok()?;
        let keyring = context.sso.replica.keyring();
        let opened = sealed
            .open(&keyring, KeyPurpose::LoginFlow, SEAL_CONTEXT)
            .ok()?;
        serde_json::from_slice(&opened.plaintext).ok()
    }
}

impl ProtocolAdapter for DeviceFlow {
    fn find_target(
        &self,
        context: &RequestContext<'_>,
        flow: &FlowState,
    ) -> Option<Result<LoginTarget, LoginRefusal>> {
        let text = flow.service.as_deref()?.strip_prefix(SERVICE_PREFIX)?;
        let login = DeviceLogin::unseal(text, context);
        let remaining = |login: &DeviceLogin| {
            let expires_at = login.request.expires_at;
            expires_at
                .checked_millis_since(context.sso.replica.now())
                .filter(|remaining| *remaining > 0)
        };
        let Some((login, remaining)) =
            login.and_then(|login| remaining(&login).map(|remaining| (login, remaining)))
        else {
            let message = "the device code has expired; start again on the device".to_owned();
            return Some(Err(LoginRefusal::Malformed(message)));
        };
        let client = &login.request.client;
        let registered = context.sso.services.client(client);
        let allowed = registered.filter(|registered| {
            let settings = registered.oidc.as_ref();
            settings.is_some_and(|settings| settings.grants.contains(&AllowedGrant::DeviceCode))
        });
        let Some(mut service) = allowed else {
            return Some(Err(refuse_unregistered(context, client)));
        };
        let lifetime_secs = u32::try_from(remaining.div_ceil(1000)).ok();
        Arc::make_mut(&mut service).lifetimes.service_ticket = lifetime_secs;
        Some(Ok(LoginTarget {
            address: client.clone(),
            service,
            renew: false,
            responder: Arc::new(login),
        }))
    }
}

impl ServiceResponder for DeviceLogin {
    fn send_ticket(&self, context: &RequestContext<'_>, issued: &IssuedTicket<'_>) -> Response {
        let (ticket, user) = (issued.id.as_str().to_owned(), issued.authorized.user());
        let disclosure = describe_release(context, user, &self.request.scopes, &[]);
        let code = seal(
            context,
            &AuthorizationCode {
                ticket: ticket.clone(),
                client: self.request.client.clone(),
                redirect_uri: DEVICE_REDIRECT_URI.to_owned(),
                scopes: user
                    .service()
                    .oidc
                    .as_ref()
                    .map(|settings| settings.permitted_scopes(&self.request.scopes))
                    .unwrap_or_default(),
                claims: IndividualClaims::default(),
                acr: Vec::new(),
                nonce: None,
                challenge: None,
                resources: self.request.resources.clone(),
            },
        );
        let consent = code.and_then(|code| {
            seal(
                context,
                &DeviceConsent {
                    login: self.clone(),
                    authorization_code: code.to_string(),
                    ticket,
                    user: Some(user.name().to_string()),
                },
            )
        });
        let Some(execution) = consent else {
            return context.error(ErrorPageKind::Internal);
        };
        let service = service_info(user.service());
        let csp = CspOptions {
            image: service.logo.clone(),
            ..CspOptions::default()
        };
        let cookie =
            proof::may_need_cookie(context.headers, false).then(|| proof::cookie(&execution));
        let page = DevicePage::Confirm(Box::new(DeviceConfirmation {
            execution: execution.to_string(),
            service,
            code: self.code.clone(),
            username: user.name().to_string(),
            attributes: disclosure
                .map(|disclosure| disclosure.attributes)
                .unwrap_or_default(),
        }));
        let mut response = render_page(context, StatusCode::OK, page, &csp);
        set_cookie(&mut response, cookie.flatten());
        response
    }

    fn send_without_ticket(&self, context: &RequestContext<'_>, _: NoTicketReason) -> Response {
        context.redirect(&format!(
            "{}{}",
            context.sso.prefix(),
            OIDC_DEVICE.first().copied().unwrap_or_default()
        ))
    }
}
