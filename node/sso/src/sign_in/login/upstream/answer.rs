//! Takes the answer of a provider, and lets the person in.
//!
//! An answer counts only for an open attempt of this browser at this provider. Any other one may be somebody else's, so it begins
//! a new sign-in instead, once. That costs the owner of the browser nothing but a redirect.

use axum::response::Response;
use castor_api::upstream::UpstreamTrial;
use castor_upstream::{Cause, Claims, Failure, Message, Person, Provider, Request};

use super::super::LoginRequest;
use super::super::let_in::{AskedOfIdp, Authenticated, Wishes};
use super::super::warn::Consent;
use super::attempt::Attempt;
use crate::factors::record::FRESH_MS;
use crate::sign_in::gate::{fit_into_session, to_principal};
use crate::sign_in::request::{RequestContext, set_cookie};
use castor_config::upstream::HANDLER;
use castor_ops::audit::Action;
use castor_services::roles::find_upstream_roles;
use castor_user::{AttributeOrigin, FactorProof, LoginMethod, UpstreamLogin, User};
use castor_web::cookies;

/// For what a provider is asked once more.
enum Need {
    Nothing,
    /// One of these ways of signing in.
    Contexts(Vec<String>),
    /// A new sign-in.
    Force,
}

impl RequestContext<'_> {
    /// Answers the return from a provider, or from the discovery service of a federation.
    pub(super) async fn answer_of(&self, provider: &Provider, message: &Message<'_>) -> Response {
        let (state, entity) = provider.named_in(message);
        let taken = match &state {
            Some(state) => self.take_attempt(state).await,
            None => Ok(None),
        };
        let (attempt, is_own) = match taken {
            Ok(Some(taken)) => taken,
            Ok(None) => {
                return self.unasked(provider, state.as_deref(), entity).await;
            }
            Err(error) => return self.ticket_error(error),
        };
        let client = attempt.client(self.client);
        let context = RequestContext {
            client: &client,
            ..*self
        };
        let asked = match context.asked(self.flow_of_attempt(&attempt), false) {
            Ok(asked) => asked,
            Err(refused) => return context.refuse(&refused),
        };
        let failure = if attempt.provider != provider.name() {
            Cause::Invalid.because("the response has the state of a login at another IdP")
        } else if !context.is_offered(&asked, provider) {
            return context.form(&asked, None, "");
        } else if !is_own {
            Cause::Lost.because("the browser has not sent the cookie of the attempt")
        } else if provider.settings.is_federation() && attempt.request.entity.is_none() {
            match entity {
                Some(entity) => {
                    let mut chosen = attempt;
                    chosen.request.entity = Some(entity);
                    return context.send_to(provider, &asked, chosen).await;
                }
                None => Cause::Cancelled.because("no IdP was chosen at the discovery service"),
            }
        } else {
            let config = self.sso.config.load_full();
            let calls = self.calls(&config);
            match provider.accept(&calls, &attempt.request, message).await {
                Ok(claims) => {
                    return context
                        .with_claims(provider, (&asked, attempt), claims)
                        .await;
                }
                Err(failure) => failure,
            }
        };
        context
            .again_or_fail(provider, (&asked, attempt), failure)
            .await
    }

    /// Nobody has asked for this answer, or it comes late or for the second time.
    async fn unasked(
        &self,
        provider: &Provider,
        state: Option<&str>,
        entity: Option<String>,
    ) -> Response {
        let flow = state.and_then(|state| self.spare_flow(state));
        let was_ours = flow.is_some();
        let asked = flow
            .and_then(|flow| self.asked(flow, false).ok())
            .unwrap_or_default();
        if !asked.flow.renew && self.live_session().await.is_some() {
            return self.by_cookie(&asked, Consent::NotAsked).await;
        }
        if let Some(state) = state.filter(|_| was_ours)
            && let Some(session) = self.await_first_click(provider, state).await
        {
            let mut response = self.redirect(&self.login_page(&asked.flow));
            set_cookie(&mut response, self.session_cookie(&session, None));
            return response;
        }
        let mut attempt = Attempt::lost(state);
        attempt.request.entity = entity;
        let failure = Cause::Lost.because("the response matches no pending login");
        self.again_or_fail(provider, (&asked, attempt), failure)
            .await
    }

    async fn again_or_fail(
        &self,
        provider: &Provider,
        (asked, mut attempt): (&LoginRequest, Attempt),
        failure: Failure,
    ) -> Response {
        match failure.cause {
            Cause::Lost if !attempt.is_again => attempt.is_again = true,
            Cause::Refused if failure.may_be_timeout && !attempt.is_again => {
                attempt.is_again = true
            }
            // Castor asks for its own factor then.
            Cause::Context if !attempt.request.contexts.is_empty() => {
                attempt.request.contexts.clear()
            }
            _ => return self.failed_at(provider, (asked, &attempt), failure, None),
        }
        let (name, why) = (provider.name(), &failure.detail);
        tracing::info!(
            provider = name,
            why,
            "restarting a login at an external IdP"
        );
        self.send_to(provider, asked, attempt).await
    }

    async fn with_claims(
        &self,
        provider: &Provider,
        (asked, mut attempt): (&LoginRequest, Attempt),
        claims: Claims,
    ) -> Response {
        let config = self.sso.config.load_full();
        let found = provider.identify(&claims, &self.sso.authn, &config).await;
        if let Some(id) = attempt.trial.take() {
            return self.end_trial(provider, id, trial(claims, found));
        }
        let mut person = match found {
            Ok(person) => person,
            Err(failure) => {
                return self.failed_at(provider, (asked, &attempt), failure, claims.help);
            }
        };
        let what = describe_login(provider, &attempt, &claims, &person);
        let age = claims
            .proved_at
            .map(|date| self.date().duration_since(date).as_millis());
        let age = age.map(|age| u64::try_from(age).unwrap_or(0));
        // The provider repeats what was shown at its sign-in, however long ago that was.
        let is_old = |_: &mut String| age.is_some_and(|age| config.factors.are_old(age));
        let had_factor = person.factor.take_if(is_old).is_some();
        let factor = person.factor.clone();
        let known = self.authenticated(provider, &attempt, &claims, person);
        let need = self.need(provider, (asked, &attempt), &known, (age, had_factor));
        if let Some(response) = self.meet_need(provider, (asked, &attempt), need).await {
            return response;
        }
        // The way over a discovery service has begun twice.
        for _ in 0..=usize::from(attempt.request.entity.is_some()) {
            self.sso.upstreams.starts().end(self.own_address());
        }
        let who = Some(known.principal.name.as_str());
        self.sso.upstreams.count_end(provider, None, self.date());
        self.audit(Action::AuthenticationEventTriggered, None, provider.name());
        self.audit(Action::AuthenticationSuccess, who, what);
        if let Some(factor) = factor {
            let what = format!("{factor}, at {}", provider.name());
            self.audit(Action::SecondFactorShown, who, what);
        }
        self.remember_roles(provider, &known.principal).await;
        let mut response = self.signed_in(asked, known).await;
        set_cookie(&mut response, self.forget_spare_flow());
        response
    }

    /// Sends the browser back to the provider, or refuses. `None` if nothing is needed.
    async fn meet_need(
        &self,
        provider: &Provider,
        (asked, attempt): (&LoginRequest, &Attempt),
        need: Need,
    ) -> Option<Response> {
        let mut next = attempt.clone();
        match need {
            Need::Nothing => return None,
            Need::Contexts(contexts) => {
                (next.request.contexts, next.has_demanded) = (contexts, true);
            }
            Need::Force if provider.can_force() => next.request.force = true,
            Need::Force => {
                let says = "enrolling a first second factor needs a fresh login, which this IdP cannot \
                     prove; give the user a bypass code, or see counts_as_fresh";
                let failure = Cause::NotFresh.because(says);
                return Some(self.failed_at(provider, (asked, attempt), failure, None));
            }
        }
        Some(self.send_to(provider, asked, next).await)
    }

    /// Judges a login at an IdP once more, because the login hook can make a factor necessary. `None` if it can go on.
    pub(in crate::sign_in::login) async fn back_to_idp(
        &self,
        asked: &LoginRequest,
        known: &Authenticated,
    ) -> Option<Response> {
        let login = known.principal.login.upstream()?;
        let Some(provider) = self.sso.upstreams.find(&login.provider) else {
            return Some(self.form(asked, None, ""));
        };
        let request = Request {
            contexts: self
                .demand(&provider, asked, &known.principal)
                .unwrap_or_default(),
            entity: self.remote_session(&login.logout).and_then(|it| it.entity),
            force: known.asked_of_idp.fresh_login,
            ..Request::default()
        };
        let attempt = Attempt::with_request(request, known.asked_of_idp.factor);
        let now = self.sso.tickets.date_now();
        let age = login.proved_at.map(|date| now.saturating_sub(date));
        let need = self.need(&provider, (asked, &attempt), known, (age, false));
        self.meet_need(&provider, (asked, &attempt), need).await
    }

    /// The person with all that their session keeps of this sign-in.
    fn authenticated(
        &self,
        provider: &Provider,
        attempt: &Attempt,
        claims: &Claims,
        person: Person,
    ) -> Authenticated {
        let handler = person.account.handler;
        let mut principal = to_principal(person.account);
        let proved_at = claims
            .proved_at
            .map(|date| u64::try_from(date.as_millisecond()).unwrap_or(0));
        let is_fresh = provider.is_fresh(&attempt.request, claims);
        let aliases = claims
            .aliases
            .iter()
            .cloned()
            .chain(self.alias_of_attempt(provider, &attempt.request.state));
        principal.login.method = LoginMethod::Upstream(Box::new(UpstreamLogin {
            provider: provider.name().to_owned(),
            proved_at,
            is_fresh,
            has_account: handler != HANDLER,
            has_factor: person.factor.is_some(),
            logout: self.seal_remote_session(&claims.session),
            aliases: aliases.collect(),
        }));
        // An attribute that several claims feed can be both unknown and present.
        for (name, cause) in person.unknown {
            principal
                .attributes
                .add(AttributeOrigin::Idp, &name, Err(cause));
        }
        for (name, values) in person.added {
            principal
                .attributes
                .add(AttributeOrigin::Idp, &name, Ok(values));
        }
        if let Some(factor) = &person.factor {
            principal.login.set_factor(factor, FactorProof::Presented);
            if let Some(date) = proved_at.filter(|_| !is_fresh) {
                let tickets = &self.sso.tickets;
                principal.login.set_factor_time(
                    tickets
                        .now()
                        .saturating_sub(tickets.date_now().saturating_sub(date)),
                );
            }
        }
        fit_into_session(self.sso, &mut principal);
        if handler != HANDLER {
            self.sso.throttle.learn(principal.name.as_str());
        }
        let wishes = Wishes {
            remember_me: false,
            warn: cookies::warns(self.headers),
        };
        Authenticated {
            asked_of_idp: AskedOfIdp {
                factor: attempt.has_demanded,
                fresh_login: attempt.request.force,
            },
            ..self.start_login(principal, handler, wishes)
        }
    }

    /// Lets the help desk know that this user is an operator, also while they are not logged in.
    async fn remember_roles(&self, provider: &Provider, user: &User) {
        let granted = find_upstream_roles(user, &self.sso.config.load());
        if let Some(factors) = &self.sso.factors
            && let Err(error) = factors
                .remember_upstream_roles(&user.name, provider.name(), &granted)
                .await
        {
            tracing::warn!(%error, "the roles that an IdP has granted were not stored; the next login tries again");
        }
    }

    /// What is missing now that Castor knows who it is. `age` is that of the sign-in at the provider, in milliseconds, and
    /// `had_factor` says that its factor is too old.
    fn need(
        &self,
        provider: &Provider,
        (asked, attempt): (&LoginRequest, &Attempt),
        known: &Authenticated,
        (age, had_factor): (Option<u64>, bool),
    ) -> Need {
        let mut person = known.principal.clone();
        self.mark_exemption(&mut person);
        let registered = asked.target.as_ref().map(|target| &*target.registered);
        if self.missing_factors(registered, &person).is_empty() || self.is_guarded(&person.name) {
            return Need::Nothing;
        }
        // Whoever sits at a browser that was left open must not set up a first factor.
        let may_not_set_up = !self.has_duo() && age.is_none_or(|age| age > FRESH_MS);
        match self.demand(provider, asked, &person) {
            Some(contexts) if !attempt.has_demanded => Need::Contexts(contexts),
            _ if (had_factor || may_not_set_up) && !attempt.request.force => Need::Force,
            _ => Need::Nothing,
        }
    }
}

/// The text of the audit event of a login. It says which attributes are missing, and why.
fn describe_login(
    provider: &Provider,
    attempt: &Attempt,
    claims: &Claims,
    person: &Person,
) -> String {
    let entity = attempt
        .request
        .entity
        .as_ref()
        .map(|entity| format!(" ({entity})"));
    let missing: Vec<&str> = person
        .unknown
        .iter()
        .map(|(name, _)| name.as_str())
        .collect();
    let without = claims
        .incomplete
        .as_ref()
        .filter(|_| !missing.is_empty())
        .map(|why| format!(", without {}: {why}", missing.join(", ")));
    format!(
        "{}{}: accepted{}",
        provider.name(),
        entity.unwrap_or_default(),
        without.unwrap_or_default()
    )
}

fn trial(claims: Claims, found: Result<Person, Failure>) -> UpstreamTrial {
    let sent = UpstreamTrial {
        sent: claims.attributes,
        context: claims.context,
        ..UpstreamTrial::default()
    };
    match found {
        Ok(person) => UpstreamTrial {
            user: Some(person.account.principal.name.into()),
            account: (person.account.handler != HANDLER).then(|| person.account.handler.to_owned()),
            attributes: [person.account.principal.attributes.into(), person.added].concat(),
            factor: person.factor,
            ..sent
        },
        Err(Failure { detail, user, .. }) => UpstreamTrial {
            failure: Some(match user {
                Some(user) => format!("{user}: {detail}"),
                None => detail,
            }),
            ..sent
        },
    }
}
