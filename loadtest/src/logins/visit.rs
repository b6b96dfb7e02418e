//! One user's visit to a service, from the first request of the browser to the last one of the service.
//!
//! A visit ends at its first failed request, and retries nothing.

use super::oidc::App;
use super::saml::{self, Binding};
use crate::cas::validation::Validation;
use crate::cas::{self, form};
use crate::http::{Answer, HttpRequest};
use crate::impact::{Effect, Event, Exchange, Protocol, Reply, Step};
use crate::lab::Lab;
use crate::person::{Person, validate};
use crate::site::Site;
use crate::totp;

const REDIRECTS_MAX: usize = 5;

/// The kinds of login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    Oidc,
    Saml(Binding),
    /// CAS with a TOTP code, counted under this protocol.
    Totp(Protocol),
}

/// A user and their browser.
#[derive(Clone)]
pub(super) struct User {
    name: String,
    pub(super) browser: Person,
}

/// A visit under way.
pub(super) struct Visit<'a> {
    lab: &'a Lab,
    protocol: Protocol,
    user: &'a mut User,
    /// The last request of the browser or the service, and its URL.
    step: Step,
    exchange: Exchange,
    url: String,
    events: Vec<Event>,
}

/// Why a visit ends early.
enum Interruption {
    /// The last request got no usable answer.
    Failed,
    LoginAgain,
    AcceptedTwice,
}

impl User {
    /// A user without a session.
    pub(super) fn new(lab: &Lab, name: String) -> Self {
        Self {
            name,
            browser: Person::new(lab),
        }
    }
}

impl<'a> Visit<'a> {
    /// Makes visit `number` at the front of `lab`, and returns what the user noticed.
    pub(super) async fn run(
        lab: &'a Lab,
        flow: Flow,
        user: &'a mut User,
        number: u64,
    ) -> Vec<Event> {
        let mut visit = Self {
            lab,
            protocol: match flow {
                Flow::Oidc => Protocol::Oidc,
                Flow::Saml(_) => Protocol::Saml,
                Flow::Totp(protocol) => protocol,
            },
            user,
            step: Step::Authorization,
            exchange: Exchange::begin(false),
            url: String::new(),
            events: Vec::new(),
        };
        let result = match flow {
            Flow::Oidc => visit.use_oidc().await,
            Flow::Saml(binding) => visit.use_saml(binding, number).await,
            Flow::Totp(_) => visit.use_totp(number).await,
        };
        visit.record(match result {
            Ok(()) => Effect::Served,
            Err(Interruption::Failed) => Effect::Failed(visit.step),
            Err(Interruption::LoginAgain) => Effect::LoginAgain,
            Err(Interruption::AcceptedTwice) => Effect::AcceptedTwice,
        });
        visit.events
    }

    async fn use_oidc(&mut self) -> Result<(), Interruption> {
        let (app, base) = (App::REFRESHING, &self.lab.cluster.front);
        let redirect = self.log_in(HttpRequest::get(app.request(base))).await?;
        let code = require(redirect.location().and_then(App::code_in))?;
        let tokens = self.call(Step::Token, app.exchange(base, &code)).await?;
        require(App::field(&tokens, "id_token"))?;
        let access_token = require(App::access_token(&tokens))?;
        let refresh_token = require(App::field(&tokens, "refresh_token"))?;
        let claims = self
            .call(Step::Userinfo, App::userinfo(base, &access_token))
            .await?;
        require(App::field(&claims, "sub").filter(|subject| *subject == self.user.name))?;
        let tokens = self
            .call(Step::Refresh, app.refresh(base, &refresh_token))
            .await?;
        require(App::access_token(&tokens))?;
        // The replay comes last, because it revokes the tokens. No user waits for it, so any answer without tokens is right.
        let replay = self.lab.client.call(app.exchange(base, &code)).await;
        match replay.ok().as_ref().and_then(App::access_token) {
            Some(_) => Err(Interruption::AcceptedTwice),
            None => Ok(()),
        }
    }

    async fn use_saml(&mut self, binding: Binding, number: u64) -> Result<(), Interruption> {
        let id = format!("_visit{number}");
        let request = saml::request(&self.lab.cluster.front, binding, &id);
        let page = self.log_in(request).await?;
        require(saml::is_success(&page, &id).then_some(()))
    }

    async fn use_totp(&mut self, number: u64) -> Result<(), Interruption> {
        let (base, service) = (&self.lab.cluster.front, self.lab.service(number));
        let page = self
            .log_in(HttpRequest::get(cas::login_url(base, &service)))
            .await?;
        let form = require(form::find_code(&page.text()))?;
        let mut fields = form.hidden;
        fields.push((form.code_field, totp::current_code()));
        let redirect = self.submit(Step::Code, &form.action, &fields).await?;
        let location = require(redirect.location())?;
        let ticket = require(cas::ticket_in(location, &service))?;
        (self.step, self.exchange) = (Step::Validation, Exchange::begin(false));
        let answer = validate(self.lab, base, &service, ticket).await;
        self.exchange.reply = Reply::of_validation(&answer);
        match answer {
            Validation::Success { user, .. } if user == self.user.name => Ok(()),
            _ => Err(Interruption::Failed),
        }
    }

    /// Sends the request of a service, and the password if the user has no session. Returns the last answer.
    async fn log_in(&mut self, request: HttpRequest) -> Result<Answer, Interruption> {
        let had_session = self.user.browser.has_session_cookie();
        let page = self.browse(Step::Authorization, request).await;
        if had_session && !self.user.browser.has_session_cookie() {
            self.record(Effect::LostCookie);
        }
        let page = page?;
        let form = form::find(&page.text()).filter(|_| page.status == 200);
        match (form, had_session) {
            (None, true) => Ok(page),
            (Some(_), true) => Err(Interruption::LoginAgain),
            (None, false) => Err(Interruption::Failed),
            (Some(form), false) => {
                let mut fields = form.hidden;
                fields.push((form.username_field, self.user.name.clone()));
                fields.push((form.password_field, totp::PASSWORD.to_owned()));
                self.submit(Step::Password, &form.action, &fields).await
            }
        }
    }

    async fn submit(
        &mut self,
        step: Step,
        action: &str,
        fields: &[(String, String)],
    ) -> Result<Answer, Interruption> {
        let url = require(self.resolve(action))?;
        self.browse(step, HttpRequest::post_form(url, fields)).await
    }

    /// Sends a request of the browser, and follows redirects until one leaves the SSO server.
    async fn browse(
        &mut self,
        step: Step,
        mut request: HttpRequest,
    ) -> Result<Answer, Interruption> {
        self.step = step;
        for _ in 0..=REDIRECTS_MAX {
            self.url.clone_from(&request.url);
            let answer = self.user.browser.call(request).await;
            self.exchange = self.user.browser.last_exchange();
            let answer = require(answer.ok())?;
            let Some(next) = answer.location().and_then(|target| self.resolve(target)) else {
                return Ok(answer);
            };
            self.step = Step::Authorization;
            request = HttpRequest::get(next);
        }
        Err(Interruption::Failed)
    }

    /// The URL of `target`, if it is on the SSO server. The public URL leads to this user's proxy, as DNS would at each site.
    fn resolve(&self, target: &str) -> Option<String> {
        let target = target.replacen(&Site::front_url(Site::FRONT), &self.lab.cluster.front, 1);
        form::destination(&self.url, &target).ok()
    }

    /// Sends a request of the service.
    async fn call(&mut self, step: Step, request: HttpRequest) -> Result<Answer, Interruption> {
        let mut service = Person::new(self.lab);
        let answer = service.call(request).await;
        (self.step, self.exchange) = (step, service.last_exchange());
        require(answer.ok())
    }

    fn record(&mut self, effect: Effect) {
        self.events
            .push(Event::new(self.protocol, self.exchange, effect));
    }
}

fn require<T>(value: Option<T>) -> Result<T, Interruption> {
    value.ok_or(Interruption::Failed)
}
