//! `/oauth2.0/device`: where users type the code that a device shows, and say whether they have started it.
//!
//! After the code comes the login page, as for every client. The page behind it names the client. Its form has the
//! authorization code for the device, sealed, so any node takes the answer. A code counts for the first who answers.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::response::Response;
use castor_oidc::device::UserCode;
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::SealedValue;
use castor_proto::ticket::TicketId;
use http::StatusCode;
use serde::{Deserialize, Serialize};

use crate::Oidc;
use crate::client::read_form;
use crate::code::Code;
use crate::device_authorization::{DeviceRequest, NOWHERE};
use crate::disclosure::describe_release;
use crate::request::redirect_to_login;
use crate::sealed::Sealed;
use crate::sealed::seal;
use crate::sealed::unseal;
use crate::single_claims::SingleClaims;
use castor_cluster::tickets::DeviceAnswer;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::oidc::Grant;
use castor_sso::gate::IssuedTicket;
use castor_sso::sign_in::login::service_info;
use castor_sso::sign_in::request::{HttpRequest, RequestContext, set_cookie};
use castor_sso::sign_in::target::{LoginRefusal, NoTicket, Onward, Protocol, Target};
use castor_web::flow::FlowState;
use castor_web::form::Form;
use castor_web::headers::Needs;
use castor_web::origin::Origin;
use castor_web::pages::{CodeFailure, DevicePage, DeviceQuestion, ErrorKind, Page};
use castor_web::paths::OIDC_DEVICE;
use castor_web::proof;

/// What stands before the sealed request in `service`.
const SERVICE: &str = "castor://device?";
const CONTEXT: &[u8] = b"wish of a device";

/// Brings users from the login page to the question.
#[derive(Debug)]
pub(crate) struct Devices;

/// The request of a device whose code a user has typed.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct DeviceLogin {
    code: String,
    /// The right to answer.
    right: String,
    wanted: DeviceRequest,
}

/// What the answer needs.
#[derive(Serialize, Deserialize)]
struct DeviceConsent {
    typed: DeviceLogin,
    /// What the device gets.
    gives: String,
    /// Names this answer.
    ticket: String,
    /// For the audit log. `None` on a page of release 0.1.
    #[serde(default)]
    user: Option<String>,
}

impl Sealed for DeviceConsent {
    const PREFIX: &str = "ODQ-";
}

/// Answers `GET /oauth2.0/device`. The address that the device shows may have the code.
pub(crate) async fn get(_: Extension<Oidc>, received: HttpRequest) -> Response {
    let context = received.context();
    let query = received.query().unwrap_or_default();
    let typed = query.one("user_code").ok().flatten().unwrap_or_default();
    let code = UserCode::read(typed).map(|code| code.shown());
    ask_for_code(&context, code.unwrap_or_default(), None)
}

/// Answers `POST /oauth2.0/device`: takes the code, or the answer.
pub(crate) async fn post(_: Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = read_form(&mut received).await.unwrap_or_default();
    let context = received.context();
    match form.one("execution") {
        Ok(Some(execution)) => accept_consent(&context, &form, execution).await,
        _ => accept_user_code(&context, &form).await,
    }
}

fn render_page(
    context: &RequestContext<'_>,
    status: StatusCode,
    page: DevicePage,
    needs: &Needs,
) -> Response {
    context.page(status, &Page::Device(Box::new(page)), needs)
}

fn ask_for_code(
    context: &RequestContext<'_>,
    typed: String,
    failure: Option<CodeFailure>,
) -> Response {
    let status = failure.map_or(StatusCode::OK, CodeFailure::status);
    let page = DevicePage::Code { typed, failure };
    // The login page may redirect to an IdP.
    let needs = Needs {
        leads_anywhere: true,
        ..Needs::default()
    };
    render_page(context, status, page, &needs)
}

/// Finds the request behind a typed code, and goes on to the login page.
async fn accept_user_code(context: &RequestContext<'_>, form: &Form) -> Response {
    let typed = form.one("user_code").ok().flatten().unwrap_or_default();
    let code = UserCode::read(typed);
    let again = |failure| {
        let shown = code.as_ref().map(UserCode::shown).unwrap_or_default();
        ask_for_code(context, shown, Some(failure))
    };
    let (throttle, address) = (&context.sso.throttle, context.client.client.address);
    // Whoever guesses must not make nodes search.
    if let Err(throttled) = throttle.typed_user_code(address, true).await {
        return again(CodeFailure::Throttled(throttled.seconds));
    }
    let found = match &code {
        Some(code) => context.sso.replica.find_device_request(code.as_str()).await,
        None => Ok(None),
    };
    let Ok(found) = found else {
        return again(CodeFailure::NotNow);
    };
    if found.is_none()
        && let Err(throttled) = throttle.typed_user_code(address, false).await
    {
        return again(CodeFailure::Throttled(throttled.seconds));
    }
    let found = found.zip(code.as_ref());
    let request = found.and_then(|(request, code)| {
        let wanted = serde_json::from_str(&request.about).ok()?;
        Some(DeviceLogin {
            code: code.shown(),
            right: request.right.as_str().to_owned(),
            wanted,
        })
    });
    match request.and_then(|request| request.into_flow(context)) {
        Some(flow) => redirect_to_login(context, &flow, false),
        None => again(CodeFailure::Unknown),
    }
}

/// Takes the answer, if it comes from the page of Castor.
async fn accept_consent(context: &RequestContext<'_>, form: &Form, execution: &str) -> Response {
    let again = |failure| ask_for_code(context, String::new(), Some(failure));
    if context.origin_of(Some(execution)) == Origin::Foreign {
        return again(CodeFailure::Origin);
    }
    let asked = unseal::<DeviceConsent>(context, execution);
    let now = context.sso.replica.now();
    let Some(asked) = asked.filter(|asked| asked.typed.wanted.until > now) else {
        return again(CodeFailure::Used);
    };
    let Ok(right) = TicketId::parse(&asked.typed.right) else {
        return again(CodeFailure::Used);
    };
    let yes = form.one("_eventId") == Ok(Some("proceed"));
    let said = if yes {
        DeviceAnswer::Yes(asked.gives)
    } else {
        DeviceAnswer::No
    };
    let wanted = &asked.typed.wanted;
    if let Some(registered) = context.sso.services.client(&wanted.client) {
        context.use_theme_of(&registered);
    }
    let left = Duration::from_millis(wanted.until - now);
    let tickets = &context.sso.replica;
    match tickets
        .answer_device_request(&right, &asked.ticket, &wanted.client, said, left)
        .await
    {
        Ok(true) => {
            let (who, what) = (
                asked.user.as_deref(),
                format!("{}: a device", wanted.client),
            );
            if yes {
                context.audit(Action::ConsentGiven, who, what);
            } else {
                context.audit_refusal(
                    Action::ConsentDeclined,
                    who,
                    what,
                    Why::new(Reason::ConsentDeclined, Some(&wanted.client)),
                );
            }
            let page = DevicePage::Answered { yes };
            render_page(context, StatusCode::OK, page, &Needs::default())
        }
        Ok(false) => again(CodeFailure::Used),
        Err(_) => again(CodeFailure::NotNow),
    }
}

impl DeviceLogin {
    fn into_flow(self, context: &RequestContext<'_>) -> Option<FlowState> {
        let text = serde_json::to_vec(&self).ok()?;
        let (ring, nonce) = (context.sso.replica.keyring(), context.sso.nonce());
        let sealed = SealedValue::seal(&ring, Purpose::LoginFlow, CONTEXT, nonce, &text).ok()?;
        Some(FlowState {
            service: Some(format!("{SERVICE}{}", sealed.to_text())),
            ..FlowState::default()
        })
    }

    fn open(text: &str, context: &RequestContext<'_>) -> Option<Self> {
        let sealed = SealedValue::from_text(text).ok()?;
        let ring = context.sso.replica.keyring();
        let opened = sealed.open(&ring, Purpose::LoginFlow, CONTEXT).ok()?;
        serde_json::from_slice(&opened.plaintext).ok()
    }
}

impl Protocol for Devices {
    fn target(
        &self,
        context: &RequestContext<'_>,
        flow: &FlowState,
    ) -> Option<Result<Target, LoginRefusal>> {
        let text = flow.service.as_deref()?.strip_prefix(SERVICE)?;
        let typed = DeviceLogin::open(text, context);
        let left = |typed: &DeviceLogin| {
            let until = typed.wanted.until;
            until
                .checked_sub(context.sso.replica.now())
                .filter(|left| *left > 0)
        };
        let Some((typed, left)) = typed.and_then(|typed| left(&typed).map(|left| (typed, left)))
        else {
            let says = "the device code has expired; start again on the device".to_owned();
            return Some(Err(LoginRefusal::Malformed(says)));
        };
        let client = &typed.wanted.client;
        let registered = context.sso.services.client(client);
        let is_allowed = registered.filter(|registered| {
            let terms = registered.oidc.as_ref();
            terms.is_some_and(|terms| terms.grants.contains(&Grant::DeviceCode))
        });
        let Some(mut registered) = is_allowed else {
            return Some(Err(context.not_registered(client)));
        };
        let life = u32::try_from(left.div_ceil(1000)).ok();
        Arc::make_mut(&mut registered).lifetimes.service_ticket = life;
        Some(Ok(Target {
            address: client.clone(),
            registered,
            renew: false,
            onward: Arc::new(typed),
        }))
    }
}

impl Onward for DeviceLogin {
    fn send(&self, context: &RequestContext<'_>, issued: &IssuedTicket<'_>) -> Response {
        let (ticket, user) = (issued.id.as_str().to_owned(), issued.authorized.user());
        let disclosure = describe_release(context, user, &self.wanted.scopes, &[]);
        let gives = seal(
            context,
            &Code {
                ticket: ticket.clone(),
                client: self.wanted.client.clone(),
                redirect_uri: NOWHERE.to_owned(),
                scopes: user
                    .service()
                    .oidc
                    .as_ref()
                    .map(|terms| terms.permitted(&self.wanted.scopes))
                    .unwrap_or_default(),
                claims: SingleClaims::default(),
                acr: Vec::new(),
                nonce: None,
                challenge: None,
                resources: self.wanted.resources.clone(),
            },
        );
        let question = gives.and_then(|gives| {
            seal(
                context,
                &DeviceConsent {
                    typed: self.clone(),
                    gives: gives.to_string(),
                    ticket,
                    user: Some(user.name().to_string()),
                },
            )
        });
        let Some(execution) = question else {
            return context.error(ErrorKind::Failed);
        };
        let service = service_info(user.service());
        let needs = Needs {
            picture: service.logo.clone(),
            ..Needs::default()
        };
        let cookie = proof::may_need(context.headers, false).then(|| proof::cookie(&execution));
        let page = DevicePage::Question(Box::new(DeviceQuestion {
            execution: execution.to_string(),
            service,
            code: self.code.clone(),
            username: user.name().to_string(),
            facts: disclosure.map(|shown| shown.attributes).unwrap_or_default(),
        }));
        let mut response = render_page(context, StatusCode::OK, page, &needs);
        set_cookie(&mut response, cookie.flatten());
        response
    }

    fn send_back(&self, context: &RequestContext<'_>, _: NoTicket) -> Response {
        context.redirect(&format!(
            "{}{}",
            context.sso.prefix(),
            OIDC_DEVICE.first().copied().unwrap_or_default()
        ))
    }
}
