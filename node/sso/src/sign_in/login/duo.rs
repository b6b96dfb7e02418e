//! Sends somebody who has given the password to Duo, and takes them back at `GET /duo`.
//!
//! Meanwhile the [`attempt`](super::attempt) is a ticket, whose id is Duo's `state`. So any node can take the answer, once, and
//! only from the browser that gave the password.

use axum::response::Response;
use castor_config::FactorsDuo;
use castor_oidc::duo::{Prompt, STATE_MAX, shortened};
use http::StatusCode;

use super::LoginRequest;
use super::attempt::{AtDuo, Half, TRIES_MAX};
use crate::factors::Record;
use crate::factors::kinds::duo::calls::{Calls, DuoError};
use crate::factors::metrics::DuoOutcome;
use crate::sign_in::refused_factor;
use crate::sign_in::request::{ClientInfo, HttpRequest, RequestContext, set_cookie};
use castor_cluster::tickets::Earlier;
use castor_ops::audit::{self, Action, Why};
use castor_services::RegisteredService;
use castor_services::duo::{DuoPolicy, FailureMode};
use castor_services::factors::Factor;
use castor_user::attributes;
use castor_util::boxed;
use castor_web::flow::FlowState;
use castor_web::form::Form;
use castor_web::headers::Needs;
use castor_web::language::Tag;
use castor_web::pages::{
    DuoFailure, DuoPage, DuoRetry, ErrorKind, FactorFailure, FactorField, Failure, Page,
};

/// Stands in `state` between the attempt and the sealed request, which has none.
const SEPARATOR: char = '.';

/// A sign-in that goes to Duo, or comes back.
pub(super) struct Waiting<'a> {
    pub(super) asked: &'a LoginRequest,
    pub(super) half: Half,
    pub(super) record: &'a Record,
    /// The session to which the factor is added.
    pub(super) earlier: Option<Earlier>,
}

/// Answers `GET /duo`.
#[boxed]
pub async fn answer(received: HttpRequest) -> Response {
    let context = received.context();
    if !context.sso.config.load().factors.duo.is_set_up() {
        return context.error(ErrorKind::Missing);
    }
    let query = received.query().unwrap_or_default();
    let state = field(&query, "state").unwrap_or_default();
    let (id, execution) = state.rsplit_once(SEPARATOR).unwrap_or_default();
    let attempt = match context.attempt(id).await {
        Ok(attempt) => attempt.and_then(|(_, mut half)| Some((half.at_duo.take()?, half))),
        Err(error) => return context.ticket_error(error),
    };
    let Some((at_duo, half)) = attempt else {
        return context.begin_again(execution).await;
    };
    // The return address is constant, so it lacks what the address of the login page had.
    let client = ClientInfo {
        authn_method: at_duo.authn_method.clone(),
        locale: at_duo.locale.as_deref().and_then(Tag::parse),
        ..context.client.clone()
    };
    let context = RequestContext {
        client: &client,
        ..context
    };
    context.back_from_duo(&query, &at_duo, half).await
}

fn field<'q>(query: &'q Form, name: &'static str) -> Option<&'q str> {
    query.one(name).ok().flatten()
}

/// Asks Duo about the code that the browser has brought, if there is one.
async fn judge(calls: &Calls<'_>, query: &Form, at_duo: &AtDuo) -> Result<String, DuoError> {
    if let Some(code) = field(query, "duo_code") {
        return calls.exchange(code, at_duo.prompt()).await;
    }
    let [error, more] = ["error", "error_description"]
        .map(|name| shortened(field(query, name).unwrap_or_default()));
    let says = format!("the browser brings error={error}, error_description={more}");
    Err(match error.as_str() {
        "access_denied" => DuoError::Denied(says),
        _ => DuoError::Broken(says),
    })
}

impl AtDuo {
    fn prompt(&self) -> Prompt<'_> {
        Prompt {
            user: &self.user,
            nonce: &self.nonce,
        }
    }
}

impl RequestContext<'_> {
    /// Sends the browser to Duo if that works. Otherwise the failure mode decides.
    pub(super) async fn send_to_duo(&self, mut waiting: Waiting<'_>) -> Response {
        let config = self.sso.config.load_full();
        let factors = self.sso.factors.as_ref();
        let Some(calls) = factors.and_then(|factors| factors.duo(&config, &self.sso.outbound))
        else {
            return self.error(ErrorKind::Unready);
        };
        let (asked, duo) = (waiting.asked, &config.factors.duo);
        let Some(user) = waiting.half.name_at_duo(duo.user_attribute.as_deref()) else {
            let why = (DuoFailure::Nameless, "the user has no Duo user name");
            return self.not_confirmed(waiting, why).await;
        };
        if asked.duo_policy().on_failure(duo) != FailureMode::Unchecked
            && let Err(error) = calls.health_check().await
        {
            tracing::warn!(%error, "the health check of Duo has failed; run `castor doctor`");
            if matches!(error, DuoError::Down(_)) && self.is_excusable(&waiting) {
                return self.without_duo(waiting, &error).await;
            }
            return self.duo_failed(waiting, &error).await;
        }
        let Some(execution) = self.sealed(&asked.flow) else {
            return self.error(ErrorKind::Request);
        };
        let at_duo = AtDuo {
            user,
            nonce: calls.random(),
            execution,
            authn_method: self.client.authn_method.clone(),
            locale: self.client.locale.as_ref().map(|tag| tag.as_str().into()),
        };
        waiting.half.is_sealed = false;
        waiting.half.at_duo = Some(at_duo.clone());
        let mut state = match self.keep_attempt(&waiting.half).await {
            Ok(id) => format!("{id}{SEPARATOR}"),
            Err(error) => return self.ticket_error(error),
        };
        // So the application is known even when the attempt is gone.
        if state.len() + at_duo.execution.len() <= STATE_MAX {
            state.push_str(&at_duo.execution);
        }
        self.count_duo(DuoOutcome::Sent);
        let page = DuoPage::Onward(calls.address(at_duo.prompt(), &state));
        self.page(
            StatusCode::OK,
            &Page::Duo(Box::new(page)),
            &Needs::default(),
        )
    }

    async fn back_from_duo(&self, query: &Form, at_duo: &AtDuo, half: Half) -> Response {
        let asked = match self.asked_before(&at_duo.execution) {
            Ok(asked) => asked,
            Err(refusal) => return *refusal,
        };
        if self.has_shown(&asked, &half).await
            && let Some(onward) = self
                .signed_in_meanwhile(&asked, half.user.name.as_str())
                .await
        {
            return onward;
        }
        let earlier = self.stepped_up(&asked, &half).await;
        if half.steps_up && earlier.is_none() {
            return self.form(&asked, None, "");
        }
        let (factors, record) = match self.record(&half.user.name) {
            Ok(found) => found,
            Err(refusal) => return *refusal,
        };
        let config = self.sso.config.load_full();
        let Some(calls) = factors.duo(&config, &self.sso.outbound) else {
            return self.error(ErrorKind::Missing);
        };
        let waiting = Waiting {
            asked: &asked,
            half,
            record: &record,
            earlier,
        };
        let how = match judge(&calls, query, at_duo).await {
            Ok(how) => how,
            Err(error) => return self.duo_failed(waiting, &error).await,
        };
        let Some(mut known) = self.known_after(&waiting.half, earlier) else {
            return self.form(&asked, Some(Failure::Expired), "");
        };
        let what = format!("{} as {}: {how}", Factor::Duo.id(), at_duo.user);
        self.audit(
            Action::SecondFactorShown,
            Some(waiting.half.user.name.as_str()),
            what,
        );
        self.count_duo(DuoOutcome::Allowed);
        known
            .principal
            .login
            .set_duo(&config.factors.duo.id, FactorsDuo::ID);
        self.let_in(&asked, known).await
    }

    /// The request with which the person came to the login page. One that is lost names no application.
    pub(super) fn asked_before(&self, execution: &str) -> Result<LoginRequest, Box<Response>> {
        let tickets = &self.sso.tickets;
        // The attempt has a limit of its own, and a request is no credential.
        let flow = FlowState::open(execution, &tickets.keyring(), tickets.now(), u64::MAX);
        let asked = self.asked(flow.unwrap_or_default(), false);
        asked.map_err(|refused| Box::new(self.refuse(&refused)))
    }

    /// Answers a browser without an attempt. After the back button it has a session; otherwise it starts with the password.
    async fn begin_again(&self, execution: &str) -> Response {
        match self.asked_before(execution) {
            Ok(asked) => self.without_attempt(&asked).await,
            Err(refusal) => *refusal,
        }
    }

    /// Whether somebody may go on with the password alone while Duo is down.
    ///
    /// *Security*: not a user who has a factor that counts here. The attempt may be
    /// one for another application, and anybody can narrow a demand to Duo with `authn_method`, so neither is believed.
    fn is_excusable(&self, waiting: &Waiting<'_>) -> bool {
        let registered = waiting.asked.definition_in_force();
        let lacking = self.missing_factors(registered, &waiting.half.user.clone());
        let has_other = self.client.authn_method.is_some() || waiting.record.can_meet(&lacking);
        self.opens_without_duo(registered)
            && lacking.contains(&Factor::Duo)
            && !(waiting.record.is_guarded() && has_other)
    }

    /// Goes on as the failure mode allows.
    async fn without_duo(&self, waiting: Waiting<'_>, error: &DuoError) -> Response {
        let asked = waiting.asked;
        let Some(mut known) = self.known_after(&waiting.half, waiting.earlier) else {
            return self.form(asked, Some(Failure::Expired), "");
        };
        let principal = &mut known.principal;
        if let Some(registered) = asked.definition_in_force() {
            principal
                .login
                .add_duo_waiver(registered.id, self.sso.tickets.now());
        }
        let what = format!(
            "without Duo for {}: {error}",
            asked.address().unwrap_or("-")
        );
        self.audit(
            Action::SecondFactorBypassed,
            Some(principal.name.as_str()),
            what,
        );
        self.count_duo(DuoOutcome::Bypassed);
        self.let_in(asked, known).await
    }

    async fn duo_failed(&self, waiting: Waiting<'_>, error: &DuoError) -> Response {
        let (failure, says) = match error {
            DuoError::Down(says) => (DuoFailure::Down, says),
            DuoError::Broken(says) => (DuoFailure::Broken, says),
            DuoError::Denied(says) => (DuoFailure::Denied, says),
        };
        self.not_confirmed(waiting, (failure, says)).await
    }

    /// Says why, on a page from which the person can try again, or choose another factor.
    async fn not_confirmed(&self, waiting: Waiting<'_>, why: (DuoFailure, &str)) -> Response {
        let (asked, mut half, (failure, says)) = (waiting.asked, waiting.half, why);
        let reason = refused_factor::reason(FactorFailure::Duo(failure));
        let what = format!("{}: {says}", Factor::Duo.id());
        let why = Why::new(reason, asked.address()).saying(says);
        self.audit_refusal(
            Action::SecondFactorFailed,
            Some(half.user.name.as_str()),
            what,
            why,
        );
        self.count_duo(match failure {
            DuoFailure::Denied => DuoOutcome::Denied,
            DuoFailure::Down => DuoOutcome::Down,
            DuoFailure::Broken | DuoFailure::Nameless => DuoOutcome::Failed,
        });
        half.tries += 1;
        if half.tries >= TRIES_MAX {
            return self.form(asked, Some(Failure::Expired), half.user.name.as_str());
        }
        if waiting.record.can_meet(&half.factors()) {
            let failure = (FactorFailure::Duo(failure), FactorField::Code);
            return self
                .ask_factor(asked, half, waiting.record, Some(failure))
                .await;
        }
        half.is_sealed = false;
        let attempt = match self.keep_attempt(&half).await {
            Ok(attempt) => attempt,
            Err(error) => return self.ticket_error(error),
        };
        let Some(execution) = self.sealed(&asked.flow) else {
            return self.error(ErrorKind::Request);
        };
        let cookie = self.proof(&execution, None);
        let page = DuoPage::Failed(DuoRetry {
            execution,
            action: self.action(&asked.flow),
            attempt,
            failure,
            reference: audit::reference(&self.client.request_id),
            help: self.factor_help(),
        });
        let needs = Needs {
            leads_anywhere: asked.target.is_some(),
            ..Needs::default()
        };
        let mut response = self.page(failure.status(), &Page::Duo(Box::new(page)), &needs);
        set_cookie(&mut response, cookie);
        response
    }

    fn count_duo(&self, outcome: DuoOutcome) {
        if let Some(factors) = &self.sso.factors {
            factors.count_duo(outcome);
        }
    }
}

impl LoginRequest {
    fn definition_in_force(&self) -> Option<&RegisteredService> {
        self.target.as_ref().map(|target| &*target.registered)
    }

    /// What the application says about Duo.
    pub(super) fn duo_policy(&self) -> DuoPolicy {
        let policy = self
            .definition_in_force()
            .map(|one| one.factors.duo.clone());
        policy.unwrap_or_default()
    }
}

impl Half {
    /// The name of the person at Duo: the first value of this attribute, or without one the user name.
    fn name_at_duo(&self, attribute: Option<&str>) -> Option<String> {
        let name = match attribute {
            Some(attribute) => attributes::get(&self.user.attributes, attribute)?
                .first()?
                .as_str(),
            None => self.user.name.as_str(),
        };
        (!name.is_empty()).then(|| name.to_owned())
    }
}
