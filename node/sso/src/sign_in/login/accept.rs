//! `POST /login`: accepts credentials, or the consent to go on. Any node does this, even one that drains.
//!
//! The cheapest checks come first and the password last. A form that is damaged, too old, from another site or for an
//! unknown application never reaches the threads that check passwords. If the user has signed in meanwhile in another
//! window, a form that is too old leads on without a password.

use axum::response::Response;
use http::StatusCode;

use super::LoginRequest;
use super::factor::Proof;
use super::let_in::{Authenticated, PageBefore, Wishes};
use super::passkey::Signed;
use super::password::NewPasswordForm;
use crate::sign_in::credentials::{CredentialResult, state_of};
use crate::sign_in::request::{HttpRequest, RequestContext, set_retry_after};
use crate::sign_in::target::LoginRefusal;
use castor_authn::Throttled;
use castor_ops::audit::{self, Action, Why};
use castor_services::factors::Factor;
use castor_user::TypedName;
use castor_util::boxed;
use castor_web::client_ip;
use castor_web::flow::FlowState;
use castor_web::form::{self, Form, FormError};
use castor_web::origin::{self, Origin};
use castor_web::pages::{ConsentPage, ErrorKind, FactorField, Failure, NotTaken};

/// A parsed form.
struct Submitted {
    asked: LoginRequest,
    username: TypedName,
    password: zeroize::Zeroizing<String>,
    wishes: Wishes,
    /// The user does not want to be asked again.
    stop_asking: bool,
    /// What the page says that it has shown.
    shown: String,
    event: Event,
    wanted: NewPasswordForm,
    proof: Proof,
    passkey: Option<Signed>,
    /// Why the form has to be shown again; `None` if it is good.
    failure: Option<Failure>,
}

/// Which form of the login pages was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    /// Credentials.
    Submit,
    /// Consent to go on to an application with the existing session.
    Proceed,
    /// The opposite: the application shall learn nothing.
    Refuse,
    /// The request for the form that changes the password.
    Password,
    /// The form that changes the password.
    Change,
    /// A second factor.
    Factor,
    /// The request to set one up after the sign-in.
    SetUp,
    /// The form of an interrupt of the login hook.
    Interrupt,
}

/// Answers `POST /login`.
#[boxed]
pub async fn submit(mut request: HttpRequest) -> Response {
    if let Some(provider) = super::upstream::named_by_query(&request) {
        return Box::pin(super::upstream::received(request, &provider, false)).await;
    }
    let body = request.take_body();
    let context = request.context();
    if !context.sso.serves() {
        return context.error(ErrorKind::Unready);
    }
    let limit = context.sso.config.load().http.max_body.0;
    let Some(body) = form::read_body(body, limit).await else {
        return context.error_as(StatusCode::PAYLOAD_TOO_LARGE, ErrorKind::Request);
    };
    match context.read(request.head.uri.query(), &body) {
        Err(refused) => context.refuse(&refused),
        Ok(submitted) => context.accept(submitted).await,
    }
}

impl RequestContext<'_> {
    /// Parses the form. The query takes precedence over the body, and the body over the sealed state of the form,
    /// because the user may have followed another link meanwhile.
    fn read(&self, query: Option<&str>, body: &[u8]) -> Result<Submitted, LoginRefusal> {
        let query = Form::parse(query.unwrap_or_default().as_bytes())?;
        let form = match Form::parse(body) {
            Ok(form) => form,
            Err(error) => {
                let asked = self.asked(self.flow_of(&query, &Form::default(), None)?, false)?;
                return Ok(Submitted::damaged(asked, error));
            }
        };
        let (sealed, expired) = self.sealed_state(&form);
        let named = sealed.as_ref().and_then(|state| state.service.clone());
        let flow = self.flow_of(&query, &form, sealed)?;
        let is_named = flow.service == named;
        let asked = self.asked(flow, false)?;
        match fields(&form) {
            Err(error) => Ok(Submitted::damaged(asked, error)),
            Ok(fields) => Ok(Submitted {
                asked,
                username: TypedName::new(fields.username),
                password: fields.password.to_owned().into(),
                wishes: fields.wishes,
                stop_asking: fields.stop_asking,
                shown: fields.shown.to_owned(),
                event: fields.event.unwrap_or(Event::Submit),
                wanted: NewPasswordForm {
                    new: fields.new_password.to_owned().into(),
                    again: fields.confirmed_password.to_owned().into(),
                    execution: fields.execution.to_owned(),
                },
                proof: fields.proof,
                passkey: fields.passkey,
                failure: match self.origin_of(form.one("execution").ok().flatten()) {
                    Origin::Foreign => Some(Failure::Origin),
                    Origin::Own if fields.event.is_none() => Some(Failure::Form),
                    Origin::Own if expired => Some(Failure::Expired),
                    // The page that was confirmed does not name the application to which this request would lead.
                    Origin::Own
                        if matches!(fields.event, Some(Event::Proceed | Event::Refuse))
                            && !is_named =>
                    {
                        Some(Failure::Expired)
                    }
                    Origin::Own => None,
                },
            }),
        }
    }

    /// Shows the form again if it came from another site. The log names both hosts, for the administrator of the proxy.
    fn refuse_origin(&self, asked: &LoginRequest, username: &str) -> Response {
        let mut what = "a form from another site".to_owned();
        if let Some(from) = origin::from(self.headers) {
            let to = client_ip::host(self.headers).unwrap_or_default();
            what.push_str(&format!(": from {from}, sent to {to}"));
            // Log reference: logins/other-host | The reverse proxy does not forward `Host` | Forward it, or set
            // [`http.public_url`](proxies.md#public-paths)
            tracing::warn!(
                from,
                to,
                "a sign-in was refused because its form came from another host; if people do sign in at `from`, let \
                 the proxy pass on `Host`, or set http.public_url"
            );
        }
        let why = Why::new(audit::Reason::ForeignForm, asked.address());
        self.audit_refusal(Action::AuthenticationFailed, None, what, why);
        self.form(asked, Some(Failure::Origin), username)
    }

    /// The sealed state of the form, and whether it is missing, forged or too old.
    fn sealed_state(&self, form: &Form) -> (Option<FlowState>, bool) {
        let Ok(Some(execution)) = form.one("execution") else {
            return (None, true);
        };
        let lifetime = self.sso.config.load().web.login_flow_lifetime.as_millis();
        let tickets = &self.sso.tickets;
        match FlowState::open(execution, &tickets.keyring(), tickets.now(), lifetime) {
            Ok(state) => (Some(state), false),
            Err(error) => {
                tracing::debug!(%error, "login form refused");
                (None, true)
            }
        }
    }

    fn flow_of(
        &self,
        query: &Form,
        form: &Form,
        sealed: Option<FlowState>,
    ) -> Result<FlowState, LoginRefusal> {
        let sealed = sealed.unwrap_or_default();
        let first = |name: &'static str| -> Result<Option<String>, FormError> {
            Ok(match query.one(name)? {
                Some(value) => Some(value.to_owned()),
                None => form.one(name)?.map(str::to_owned),
            })
        };
        let (service, by_target) = match super::service_of(query)? {
            (None, _) => super::service_of(form)?,
            found => found,
        };
        let (service, by_target) = match service {
            None => (sealed.service, sealed.by_target),
            found => (found, by_target),
        };
        Ok(FlowState {
            service,
            by_target,
            renew: query.has("renew") || form.has("renew") || sealed.renew,
            method: first("method")?.or(sealed.method),
            fields: sealed.fields,
        })
    }

    async fn accept(&self, submitted: Submitted) -> Response {
        let Submitted {
            asked,
            username,
            password,
            wishes,
            stop_asking,
            shown,
            event,
            wanted,
            proof,
            passkey,
            failure,
        } = submitted;
        match event {
            Event::Proceed => {
                let given = (shown.as_str(), stop_asking);
                return self.proceed(&asked, failure, given).await;
            }
            Event::Refuse => return self.decline(&asked, failure).await,
            _ => {}
        }
        match failure {
            None => {}
            Some(Failure::Origin) => return self.refuse_origin(&asked, username.as_str()),
            Some(failure) => {
                if matches!(event, Event::Password | Event::Change) {
                    let why = (None, Some(NotTaken::Expired));
                    return self.new_password_form(&asked, username.as_str(), wishes, why);
                }
                let meanwhile = match failure {
                    Failure::Expired => self.signed_in_meanwhile(&asked, username.as_str()).await,
                    _ => None,
                };
                return meanwhile
                    .unwrap_or_else(|| self.form(&asked, Some(failure), username.as_str()));
            }
        }
        match event {
            Event::Submit | Event::Proceed | Event::Refuse => {}
            Event::Factor => return self.show_factor(&asked, proof).await,
            Event::Interrupt => return self.resume(&asked, &proof.attempt, true).await,
            Event::SetUp => return self.set_up(&asked).await,
            Event::Password => return self.wish_for_password(&asked).await,
            Event::Change => {
                let credentials = (username.as_str(), password.as_str());
                let changed = self.change_password(&asked, credentials, &wanted, wishes);
                return changed.await;
            }
        }
        match passkey {
            Some(signed) => Box::pin(self.accept_passkey(&asked, &signed, wishes)).await,
            None => {
                self.accept_password(&asked, &username, &password, wishes)
                    .await
            }
        }
    }

    async fn accept_password(
        &self,
        asked: &LoginRequest,
        username: &TypedName,
        password: &str,
        wishes: Wishes,
    ) -> Response {
        if !asked.takes_way(None) {
            return self.form(asked, None, "");
        }
        let at = asked.address();
        match self
            .judge_credentials(username.as_str(), password, at)
            .await
        {
            CredentialResult::Accepted {
                principal,
                handler,
                notice,
                start,
            } => {
                let known = Authenticated {
                    told: notice.map(PageBefore::Password),
                    ..Authenticated::new(principal, handler, wishes, start)
                };
                self.signed_in(asked, known).await
            }
            CredentialResult::Rejected => {
                self.form(asked, Some(Failure::Credentials), username.as_str())
            }
            CredentialResult::Account {
                rejection,
                can_change: true,
            } => {
                let why = (Some(state_of(rejection)), None);
                self.new_password_form(asked, username.as_str(), wishes, why)
            }
            CredentialResult::Account { rejection, .. } => {
                let failure = Failure::Account(state_of(rejection));
                self.form(asked, Some(failure), username.as_str())
            }
            CredentialResult::Missing => {
                self.form(asked, Some(Failure::Missing), username.as_str())
            }
            CredentialResult::Throttled(Throttled { seconds, .. }) => {
                let failure = Failure::Throttled { seconds };
                let mut response = self.form(asked, Some(failure), username.as_str());
                set_retry_after(&mut response, seconds);
                response
            }
            CredentialResult::NotNow => self.error(ErrorKind::Busy),
        }
    }
}

struct Fields<'a> {
    username: &'a str,
    password: &'a str,
    wishes: Wishes,
    stop_asking: bool,
    shown: &'a str,
    execution: &'a str,
    new_password: &'a str,
    confirmed_password: &'a str,
    proof: Proof,
    passkey: Option<Signed>,
    /// `None` if the value is unknown.
    event: Option<Event>,
}

fn fields(form: &Form) -> Result<Fields<'_>, FormError> {
    // Browsers leave out boxes that are not ticked, so a box is ticked if its field is present.
    let ticked = |name: &'static str| -> Result<bool, FormError> {
        let value = form.one(name)?;
        Ok(value.is_some_and(|value| !value.eq_ignore_ascii_case("false")))
    };
    // Some clients send `lt`, and some leave out `_eventId`. Fields that are sent must be well-formed.
    form.one("lt")?;
    let execution = form.one("execution")?.unwrap_or_default();
    let (mut factor, mut text) = (None, "");
    for one in Factor::ALL {
        match form.one(one.names().field)? {
            Some(given) if factor.is_none() && !given.is_empty() => {
                (factor, text) = (Some(one), given);
            }
            _ => {}
        }
    }
    Ok(Fields {
        execution,
        username: form.one("username")?.unwrap_or_default(),
        password: form.one("password")?.unwrap_or_default(),
        wishes: Wishes {
            remember_me: ticked("rememberMe")?,
            warn: ticked("warn")?,
        },
        stop_asking: ticked("ignorewarn")?,
        shown: form.one(ConsentPage::SHOWN)?.unwrap_or_default(),
        new_password: form.one("newPassword")?.unwrap_or_default(),
        confirmed_password: form.one("confirmedPassword")?.unwrap_or_default(),
        proof: Proof {
            attempt: form.one("attempt")?.unwrap_or_default().to_owned(),
            text: text.to_owned().into(),
            factor,
            field: FactorField::parse(form.one(FactorField::NAME)?.unwrap_or_default()),
            remember: ticked("rememberBrowser")?,
        },
        passkey: form.one("passkey")?.map(|text| Signed {
            text: text.to_owned(),
            execution: execution.to_owned(),
        }),
        event: match form.one("_eventId")? {
            None | Some("submit") => Some(Event::Submit),
            Some("proceed") => Some(Event::Proceed),
            Some("refuse") => Some(Event::Refuse),
            Some("password") => Some(Event::Password),
            Some("change") => Some(Event::Change),
            Some("factor") => Some(Event::Factor),
            Some("setup") => Some(Event::SetUp),
            Some("interrupt") => Some(Event::Interrupt),
            Some(_) => None,
        },
    })
}

impl Submitted {
    fn damaged(asked: LoginRequest, error: FormError) -> Self {
        tracing::debug!(%error, "login form refused");
        Self {
            asked,
            username: TypedName::new(""),
            password: String::new().into(),
            wishes: Wishes::default(),
            stop_asking: false,
            shown: String::new(),
            event: Event::Submit,
            wanted: NewPasswordForm::default(),
            proof: Proof::default(),
            passkey: None,
            failure: Some(Failure::Form),
        }
    }
}
