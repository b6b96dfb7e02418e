//! `/oauth2.0/device`: where people type the code that a device shows, and say whether they have started it.
//!
//! After the code comes the login page, as for every application. The page behind it names the application. Its form has the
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

use super::Oidc;
use super::client::posted;
use super::code::Code;
use super::device_authorization::{DeviceRequest, NOWHERE};
use super::disclosure::disclosed;
use super::sealed::Sealed;
use super::single_claims::SingleClaims;
use crate::sign_in::login::service_info;
use crate::sign_in::request::{HttpRequest, RequestContext, set_cookie};
use crate::sign_in::target::{Granted, LoginRefusal, NoTicket, Onward, Protocol, Target};
use castor_cluster::tickets::Said;
use castor_services::oidc::Grant;
use castor_web::flow::FlowState;
use castor_web::form::Form;
use castor_web::headers::Needs;
use castor_web::origin::Origin;
use castor_web::pages::{CodeFailure, DevicePage, DeviceQuestion, ErrorKind, Page};
use castor_web::paths::OIDC_DEVICE;
use castor_web::proof;

/// What stands before the sealed wish in `service`.
const SERVICE: &str = "castor://device?";
const CONTEXT: &[u8] = b"wish of a device";

/// Brings people from the login page to the question.
#[derive(Debug)]
pub(super) struct Devices;

/// The wish of a device whose code somebody has typed.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct TypedDevice {
    code: String,
    /// The right to answer.
    right: String,
    wanted: DeviceRequest,
}

/// What the answer needs.
#[derive(Serialize, Deserialize)]
struct Question {
    typed: TypedDevice,
    /// What the device gets.
    gives: String,
    /// Names this answer.
    ticket: String,
}

impl Sealed for Question {
    const PREFIX: &str = "ODQ-";
}

/// Answers `GET /oauth2.0/device`. The address that the device shows may have the code.
pub(crate) async fn get(_: Extension<Oidc>, received: HttpRequest) -> Response {
    let context = received.context();
    let query = received.query().unwrap_or_default();
    let typed = query.one("user_code").ok().flatten().unwrap_or_default();
    let code = UserCode::read(typed).map(|code| code.shown());
    context.ask_for_code(code.unwrap_or_default(), None)
}

/// Answers `POST /oauth2.0/device`: takes the code, or the answer.
pub(crate) async fn post(_: Extension<Oidc>, mut received: HttpRequest) -> Response {
    let form = posted(&mut received).await.unwrap_or_default();
    let context = received.context();
    match form.one("execution") {
        Ok(Some(execution)) => context.take_answer(&form, execution).await,
        _ => context.take_code(&form).await,
    }
}

impl RequestContext<'_> {
    fn device_page(&self, status: StatusCode, page: DevicePage, needs: &Needs) -> Response {
        self.page(status, &Page::Device(Box::new(page)), needs)
    }

    fn ask_for_code(&self, typed: String, failure: Option<CodeFailure>) -> Response {
        let status = failure.map_or(StatusCode::OK, CodeFailure::status);
        let page = DevicePage::Code { typed, failure };
        self.device_page(status, page, &Needs::default())
    }

    /// Finds the wish behind a typed code, and goes on to the login page.
    async fn take_code(&self, form: &Form) -> Response {
        let typed = form.one("user_code").ok().flatten().unwrap_or_default();
        let code = UserCode::read(typed);
        let again = |failure| {
            let shown = code.as_ref().map(UserCode::shown).unwrap_or_default();
            self.ask_for_code(shown, Some(failure))
        };
        let (throttle, address) = (&self.sso.throttle, self.client.client.address);
        // Whoever guesses must not make nodes search.
        if let Err(throttled) = throttle.typed_user_code(address, true).await {
            return again(CodeFailure::Throttled(throttled.seconds));
        }
        let found = match &code {
            Some(code) => self.sso.tickets.wish_of(code.as_str()).await,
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
        let wish = found.and_then(|(wish, code)| {
            let wanted = serde_json::from_str(&wish.about).ok()?;
            Some(TypedDevice {
                code: code.shown(),
                right: wish.right.as_str().to_owned(),
                wanted,
            })
        });
        match wish.and_then(|wish| wish.into_flow(self)) {
            Some(flow) => self.to_login_page(&flow, false),
            None => again(CodeFailure::Unknown),
        }
    }

    /// Takes the answer, if it comes from the page of Castor.
    async fn take_answer(&self, form: &Form, execution: &str) -> Response {
        let again = |failure| self.ask_for_code(String::new(), Some(failure));
        if self.origin_of(Some(execution)) == Origin::Foreign {
            return again(CodeFailure::Origin);
        }
        let asked = self.open::<Question>(execution);
        let now = self.sso.tickets.now();
        let Some(asked) = asked.filter(|asked| asked.typed.wanted.until > now) else {
            return again(CodeFailure::Used);
        };
        let Ok(right) = TicketId::parse(&asked.typed.right) else {
            return again(CodeFailure::Used);
        };
        let yes = form.one("_eventId") == Ok(Some("proceed"));
        let said = if yes {
            Said::Yes(asked.gives)
        } else {
            Said::No
        };
        let wanted = &asked.typed.wanted;
        let left = Duration::from_millis(wanted.until - now);
        let answer = (&right, asked.ticket.as_str());
        let tickets = &self.sso.tickets;
        match tickets
            .answer_wish(answer, &wanted.client, said, left)
            .await
        {
            Ok(true) => {
                let page = DevicePage::Answered { yes };
                self.device_page(StatusCode::OK, page, &Needs::default())
            }
            Ok(false) => again(CodeFailure::Used),
            Err(_) => again(CodeFailure::NotNow),
        }
    }
}

impl TypedDevice {
    fn into_flow(self, context: &RequestContext<'_>) -> Option<FlowState> {
        let text = serde_json::to_vec(&self).ok()?;
        let (ring, nonce) = (context.sso.tickets.keyring(), context.sso.nonce());
        let sealed = SealedValue::seal(&ring, Purpose::LoginFlow, CONTEXT, nonce, &text).ok()?;
        Some(FlowState {
            service: Some(format!("{SERVICE}{}", sealed.to_text())),
            ..FlowState::default()
        })
    }

    fn open(text: &str, context: &RequestContext<'_>) -> Option<Self> {
        let sealed = SealedValue::from_text(text).ok()?;
        let ring = context.sso.tickets.keyring();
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
        let typed = TypedDevice::open(text, context);
        let left = |typed: &TypedDevice| {
            let until = typed.wanted.until;
            until
                .checked_sub(context.sso.tickets.now())
                .filter(|left| *left > 0)
        };
        let Some((typed, left)) = typed.and_then(|typed| left(&typed).map(|left| (typed, left)))
        else {
            let says = "the code of the device is too old; start again there".to_owned();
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
            leads_to: None,
            renew: false,
            onward: Arc::new(typed),
        }))
    }
}

impl Onward for TypedDevice {
    fn send(&self, context: &RequestContext<'_>, granted: &Granted<'_>) -> Response {
        let ticket = granted.ticket.as_str().to_owned();
        let gives = context.seal(&Code {
            ticket: ticket.clone(),
            client: self.wanted.client.clone(),
            redirect_uri: NOWHERE.to_owned(),
            scopes: self.wanted.scopes.clone(),
            claims: SingleClaims::default(),
            acr: Vec::new(),
            nonce: None,
            challenge: None,
        });
        let question = gives.and_then(|gives| {
            context.seal(&Question {
                typed: self.clone(),
                gives: gives.to_string(),
                ticket,
            })
        });
        let Some(execution) = question else {
            return context.error(ErrorKind::Failed);
        };
        let service = service_info(&granted.target.registered);
        let needs = Needs {
            picture: service.logo.clone(),
            ..Needs::default()
        };
        let cookie = proof::may_need(context.headers, false).then(|| proof::cookie(&execution));
        let (registered, person) = (&granted.target.registered, &granted.session.tgt.principal);
        let learns = disclosed(context, registered, (&self.wanted.scopes, &[]), person);
        let page = DevicePage::Question(Box::new(DeviceQuestion {
            execution: execution.to_string(),
            service,
            code: self.code.clone(),
            username: person.id.clone(),
            facts: learns.map(|learns| learns.attributes).unwrap_or_default(),
        }));
        let mut response = context.device_page(StatusCode::OK, page, &needs);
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
