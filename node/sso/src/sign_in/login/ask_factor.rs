//! Asks for a second factor, after the password and before there is a session.
//!
//! A user who has a session without the factor is asked for just that. The next session has it, and is otherwise as old as
//! the last one: nobody has typed the password again.

use axum::response::Response;
use http::StatusCode;

use super::LoginRequest;
use super::attempt::{Half, attempt_cookie};
use super::duo::Waiting;
use super::let_in::{Authenticated, PageBefore, Wishes};
use crate::factors::Record;
use crate::factors::kinds::{self, Asking};
use crate::factors::metrics::Met;
use crate::factors::record::FRESH_MS;
use crate::sign_in::gate::factor_time;
use crate::sign_in::request::{RequestContext, set_cookie};
use castor_cluster::tickets::Session;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::factors::Factor;
use castor_user::FactorProof;
use castor_util::boxed;
use castor_util::words::hexadecimal;
use castor_web::client_ip;
use castor_web::cookies;
use castor_web::headers::Needs;
use castor_web::pages::{
    ErrorKind, FactorFailure, FactorField, FactorNotice, FactorPage, NewCodes, Page, Part,
};

impl RequestContext<'_> {
    /// Goes on with a user whose credentials were accepted. One who needs a second factor is asked for it first, and not
    /// told that the password expires soon.
    pub(super) async fn signed_in(&self, asked: &LoginRequest, known: Authenticated) -> Response {
        match self.second_factor(asked, known).await {
            Ok(known) => self.let_in(asked, known).await,
            Err(page) => *page,
        }
    }

    /// Asks for a second factor if one is needed. Otherwise returns the person, who can go on.
    pub(super) async fn second_factor(
        &self,
        asked: &LoginRequest,
        mut known: Authenticated,
    ) -> Result<Authenticated, Box<Response>> {
        self.mark_exemption(&mut known.principal);
        let target = asked.target.as_ref();
        let registered = target.map(|target| &*target.registered);
        // They may have another name than when they set up their factor.
        let whose = self.whose(&known.principal, known.handler).await;
        let wanted = self.demanded(registered, &known.principal, whose);
        let who = &known.principal.name;
        if wanted.is_empty() {
            let soon = self.days_left(&known.principal).map(|days| {
                let can_set_up = self.may_set_up();
                PageBefore::Factor(FactorNotice::Soon { days, can_set_up })
            });
            known.told = known.told.or(soon.filter(|_| known.earlier.is_none()));
            return Ok(known);
        }
        self.own(asked, who.as_str(), whose)?;
        let (_, record) = self.record(who)?;
        let policy = registered.map(|registered| &registered.factors);
        if policy.is_none_or(|policy| !policy.no_remembered)
            && let Some(factor) = self.remembered(&record, &wanted)
        {
            known
                .principal
                .login
                .set_factor(&factor, FactorProof::TrustedBrowser);
            self.count(Met::Remembered);
            return Ok(known);
        }
        Err(Box::new(self.ask_for(asked, known, &record, wanted).await))
    }

    /// The same for a user who has a session without the factor.
    #[boxed]
    pub(super) async fn step_up(&self, asked: &LoginRequest, session: &Session) -> Response {
        match self.known_by(session) {
            // If the browser is remembered, no page is needed.
            Some(known) => self.signed_in(asked, known).await,
            None => self.form(asked, None, ""),
        }
    }

    /// Sets up a factor for a user who has just signed in without one.
    pub(super) async fn set_up(&self, asked: &LoginRequest) -> Response {
        let session = self.live_session().await;
        let Some(known) = session.and_then(|session| self.known_by(&session)) else {
            return self.form(asked, None, "");
        };
        let whose = self.whose(&known.principal, known.handler).await;
        if let Err(refusal) = self.own(asked, known.principal.name.as_str(), whose) {
            return *refusal;
        }
        match self.record(&known.principal.name) {
            Ok((_, record)) => {
                let wanted = Factor::OWN.to_vec();
                self.ask_for(asked, known, &record, wanted).await
            }
            Err(refusal) => *refusal,
        }
    }

    /// The owner of a session. `None` if the password is too old for a first factor: whoever sits at a browser that was left
    /// open must not set one up. Beside Duo nobody can do that at the login page.
    pub(super) fn known_by(&self, session: &Session) -> Option<Authenticated> {
        let tgt = &session.tgt;
        let age = self
            .sso
            .tickets
            .now()
            .saturating_sub(tgt.authentication_time().unwrap_or(0));
        if age > FRESH_MS && !self.has_duo() && !self.is_guarded(&tgt.principal.name) {
            return None;
        }
        let mut principal = self.principal_for_request(&tgt.principal).into_owned();
        principal.login.set_factor_time(factor_time(session));
        let wishes = Wishes {
            remember_me: tgt.remember_me,
            warn: cookies::warns(self.headers),
        };
        Some(Authenticated {
            is_account_checked: false,
            earlier: Some(session.handed_on()),
            ..self.start_login(principal, self.sso.authn.handler(&tgt.handler)?, wishes)
        })
    }

    /// Asks for one of these factors. Whoever has none sets one up.
    async fn ask_for(
        &self,
        asked: &LoginRequest,
        known: Authenticated,
        record: &Record,
        mut wanted: Vec<Factor>,
    ) -> Response {
        let config = self.sso.config.load_full();
        let is_only_duo = wanted == [Factor::Duo];
        wanted.retain(|factor| match factor {
            Factor::Duo => asked.duo_policy().is_served_by(&config.factors.duo),
            own => kinds::of(*own).is_possible(&config),
        });
        if wanted.is_empty() && is_only_duo {
            return self.no_duo(asked, known.principal.name.as_str());
        }
        if wanted.is_empty() {
            tracing::error!(
                "a service requires a second factor that cannot be used here; security keys need \
                 http.public_url"
            );
            return self.error(ErrorKind::Failed);
        }
        let browser = self.attempt_value();
        let earlier = known.earlier;
        let mut half = Half::new(known, &wanted, &browser, record);
        half.deadline = Some(self.sso.tickets.now() + half.life_ms(record));
        if half.wants(Factor::Duo) && !record.can_meet(&wanted) {
            self.count(Met::Asked);
            let waiting = Waiting {
                asked,
                half,
                record,
                earlier,
            };
            let mut response = Box::pin(self.send_to_duo(waiting)).await;
            set_cookie(&mut response, attempt_cookie(&browser));
            return response;
        }
        let present = record.factors();
        if !present.iter().any(|factor| wanted.contains(factor)) {
            // *Security*: the password must not get round Duo. The account page asks for Duo, and then sets one up.
            if !present.is_empty() || (self.has_duo() && record.pass.is_none()) {
                return self.no_factor(asked, half.user.name.as_str(), FactorNotice::OtherKind);
            }
            if record.pass.is_none() {
                if !self.may_set_up() {
                    return self.no_factor(asked, half.user.name.as_str(), FactorNotice::NotHere);
                }
                half.setup = Some(self.new_setup(&browser, &half.user.name, record));
            }
        }
        self.count(match half.setup {
            Some(_) => Met::SetUp,
            None => Met::Asked,
        });
        let mut response = self.ask_factor(asked, half, record, None).await;
        set_cookie(&mut response, attempt_cookie(&browser));
        response
    }

    fn count(&self, met: Met) {
        if let Some(factors) = &self.sso.factors {
            factors.count_met(met);
        }
    }

    /// Whether somebody who sets up a factor has a session that is good without it.
    fn can_wait(&self, asked: &LoginRequest, half: &Half) -> bool {
        let target = asked.target.as_ref();
        let person = half.user.clone();
        let lacking = || self.missing_factors(target.map(|target| &*target.registered), &person);
        half.steps_up && half.setup.is_some() && lacking().is_empty()
    }

    pub(super) fn no_factor(
        &self,
        asked: &LoginRequest,
        who: &str,
        notice: FactorNotice,
    ) -> Response {
        let why = Why::new(Reason::NoFactor, asked.address());
        let what = "has no second factor that counts here, and cannot set one up from here";
        self.audit_refusal(Action::SecondFactorFailed, Some(who), what, why);
        self.count(Met::Stuck);
        self.tell_of_factor(asked, notice)
    }

    /// Refuses somebody at an application that accepts only Duo, which is not set up.
    fn no_duo(&self, asked: &LoginRequest, who: &str) -> Response {
        let what = "a service accepts only Duo, and [factors.duo] is not set up, or has another id";
        tracing::error!("{what}; `castor doctor` names the service");
        let why = Why::new(Reason::DuoMissing, asked.address());
        self.audit_refusal(Action::SecondFactorFailed, Some(who), what, why);
        self.count(Met::Stuck);
        self.tell_of_factor(asked, FactorNotice::NoDuo)
    }

    /// For how many days a browser can be remembered; `None` where that would not count.
    fn remember_days(&self, asked: &LoginRequest) -> Option<u64> {
        let target = asked.target.as_ref();
        let counts = target.is_none_or(|target| !target.registered.factors.no_remembered);
        let life = self.sso.config.load().factors.remember.as_millis();
        let days = life / (24 * 3_600_000);
        (days > 0 && counts).then_some(days)
    }

    /// Keeps the attempt and shows its page.
    pub(super) async fn ask_factor(
        &self,
        asked: &LoginRequest,
        mut half: Half,
        record: &Record,
        failure: Option<(FactorFailure, FactorField)>,
    ) -> Response {
        let target = asked.target.as_ref();
        half.witness = if failure.is_none() && self.can_be_sealed(&half, record) {
            self.renew_witness().await
        } else {
            None
        };
        half.is_sealed = half.witness.is_some();
        half.challenge = hexadecimal(&self.sso.rng.bytes::<32>());
        if half.setup.is_some() {
            half.handle = hexadecimal(&self.sso.rng.bytes::<32>());
        }
        let parts = self.parts(&half, record);
        let can_wait = self.can_wait(asked, &half);
        let (username, setup) = (half.user.name.clone(), half.setup.clone());
        let attempt = match self.keep_attempt(&half).await {
            Ok(attempt) => attempt,
            Err(error) => return self.ticket_error(error),
        };
        let Some(execution) = self.sealed(&asked.flow) else {
            return self.error(ErrorKind::Request);
        };
        let page = FactorPage {
            execution,
            action: self.action(&asked.flow),
            attempt,
            username: username.into(),
            service: target.map(|target| target.registered.name.clone()),
            parts,
            // They stand for the codes of an app, so they help only where those do.
            recovery: half.wants(Factor::Code) && setup.is_none() && !record.recovery.is_empty(),
            day_pass: half.wants(Factor::Code) && setup.is_none() && self.has_day_pass(record),
            pass: setup.is_none() && record.pass.is_some(),
            lacks_pass: record.lacks_pass(self.sso.tickets.date_now()),
            remember_days: self.remember_days(asked),
            setup: setup.map(|(_, recovery)| NewCodes(recovery)),
            can_wait,
            help: self.factor_help(),
            failure: failure.map(|(failure, _)| failure),
            failed: failure.map(|(_, field)| field).unwrap_or_default(),
        };
        let status = match failure {
            None => StatusCode::OK,
            Some((FactorFailure::Duo(failure), _)) => failure.status(),
            Some((FactorFailure::Throttled(_), _)) => StatusCode::TOO_MANY_REQUESTS,
            Some(_) => StatusCode::UNAUTHORIZED,
        };
        let needs = Needs {
            leads_anywhere: asked.target.is_some(),
            script: true,
            ..Needs::default()
        };
        let cookie = self.proof(&page.execution, None);
        let mut response = self.page(status, &Page::Factor(Box::new(page)), &needs);
        set_cookie(&mut response, cookie);
        response
    }

    fn has_day_pass(&self, record: &Record) -> bool {
        let factors = self.sso.factors.as_ref();
        factors.is_some_and(|factors| factors.day_pass(record).is_some())
    }

    /// What the page needs for each factor that is wanted and that the person can show or set up; nothing for the others.
    fn parts(&self, half: &Half, record: &Record) -> Vec<(&'static str, Part)> {
        let config = self.sso.config.load();
        let host = client_ip::host(self.headers);
        let page = Asking {
            config: &config,
            host: host.as_deref(),
            person: &half.user.name,
            record,
            seed: &half.seed(),
        };
        let part = |factor: Factor| {
            let kind = kinds::of(factor);
            let part = match half.setup {
                _ if !half.wants(factor) => None,
                Some(_) => kind.offer(&page),
                None => kind.question(&page),
            };
            (factor.names().shown, part.map(Part).unwrap_or_default())
        };
        Factor::ALL.into_iter().map(part).collect()
    }
}
