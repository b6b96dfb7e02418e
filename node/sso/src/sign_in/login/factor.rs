//! Accepts a second factor.
//!
//! After the password there is only an [`attempt`](super::attempt), for some minutes, and only in the browser that gave the
//! password. A wrong code makes a new attempt. After five, the page asks for the password again. What keeps people from guessing
//! is the [count](crate::factors) of wrong codes, which is that of the person.

use axum::response::Response;

use super::LoginRequest;
use super::attempt::{Half, TRIES_MAX, attempt_cookie};
use super::duo::Waiting;
use super::let_in::{Authenticated, PageBefore, Wishes};
use crate::factors::kinds::NotProved;
use crate::factors::kinds::{self, Answer, Asking};
use crate::factors::{Factors, Record, Shown};
use crate::sign_in::gate::{accepts_session, recheck_account};
use crate::sign_in::refused_factor::{self, ShownFactor};
use crate::sign_in::request::{RequestContext, set_cookie};
use castor_cluster::tickets::Earlier;
use castor_ops::audit::{Action, Why};
use castor_services::factors::{BY_DAY_PASS, Factor};
use castor_user::{FactorProof, UserName};
use castor_web::pages::{ErrorKind, FactorField, FactorNotice, Failure};
use castor_web::paths::ACCOUNT;

/// The fields of the form.
#[derive(Default)]
pub(super) struct Proof {
    pub(super) attempt: String,
    /// What the user has typed, or the browser got from a device.
    pub(super) text: zeroize::Zeroizing<String>,
    /// The factor in whose field it was.
    pub(super) factor: Option<Factor>,
    /// Which field for codes it was.
    pub(super) field: FactorField,
    pub(super) remember: bool,
}

/// What a user has shown, and what follows from it.
struct Right<'a> {
    factor: Factor,
    /// Remembers the browser.
    remember: Option<&'a Factors>,
    earlier: Option<Earlier>,
    told: Option<PageBefore>,
    /// When the pass for a day ends that stood for the factor.
    lent_until: Option<u64>,
}

impl RequestContext<'_> {
    pub(super) fn record(&self, person: &UserName) -> Result<(Factors, Record), Box<Response>> {
        let factors = self.sso.factors.as_ref();
        let read = factors.map(|factors| (factors.clone(), factors.of(person)));
        match read {
            Some((factors, Ok(record))) => Ok((factors, record)),
            Some((_, Err(error))) => {
                tracing::warn!(%error, "a second factor cannot be checked");
                Err(Box::new(self.error(ErrorKind::Unready)))
            }
            None => Err(Box::new(self.error(ErrorKind::Unready))),
        }
    }

    /// Accepts the form.
    pub(super) async fn show_factor(&self, asked: &LoginRequest, proof: Proof) -> Response {
        let (browser, mut half) = match self.attempt(&proof.attempt).await {
            Ok(Some(attempt)) => attempt,
            Ok(None) => return self.without_attempt(asked).await,
            Err(error) => return self.ticket_error(error),
        };
        // An earlier way to Duo has ended with its ticket.
        half.at_duo = None;
        let earlier = self.stepped_up(asked, &half).await;
        if half.steps_up && earlier.is_none() {
            return self.form(asked, None, "");
        }
        if half.is_sealed && self.has_shown(asked, &half).await {
            // A ticket would have been taken. Somebody has pressed the button again.
            let meanwhile = self
                .signed_in_meanwhile(asked, half.user.name.as_str())
                .await;
            return meanwhile.unwrap_or_else(|| self.form(asked, Some(Failure::Expired), ""));
        }
        let (factors, record) = match self.record(&half.user.name) {
            Ok(found) => found,
            Err(refusal) => return *refusal,
        };
        let factor = proof.factor.unwrap_or(Factor::Code);
        if factor == Factor::Duo && half.wants(factor) && half.setup.is_none() {
            let waiting = Waiting {
                asked,
                half,
                record: &record,
                earlier,
            };
            return Box::pin(self.send_to_duo(waiting)).await;
        }
        // Before the answer registers a factor, or uses up a recovery code.
        let (user, start) = (half.user.clone(), self.start_of(&half));
        if let Err(denial) =
            recheck_account(self, &user, &half.handler, start, earlier.is_some()).await
        {
            return self.deny(asked, &denial);
        }
        let shown = self.judge_factor((&factors, &record), &half, factor, &proof);
        let shown = shown.await;
        let judged = (proof.text.as_str(), shown);
        self.tell_of_code((&record, &half.user.attributes), judged, &proof.attempt);
        match shown {
            Shown::Right | Shown::DayPass { .. } => {
                let lent_until = shown.bypass_code_end();
                let right = Right {
                    factor,
                    // *Security*: the browser would be let in after the pass has ended.
                    remember: (proof.remember && lent_until.is_none()).then_some(&factors),
                    earlier,
                    told: self.used_up(asked, &factors, &record, &proof),
                    lent_until,
                };
                return self.with_factor(asked, half, right).await;
            }
            Shown::Pass => {
                half.setup = Some(self.new_setup(&browser, &half.user.name, &record));
                half.pass.clone_from(&record.pass);
                return self.ask_factor(asked, half, &record, None).await;
            }
            _ => {}
        }
        self.not_shown(asked, half, (&factors, &record), (&proof, shown))
            .await
    }

    /// Says why an answer is refused, and asks again.
    async fn not_shown(
        &self,
        asked: &LoginRequest,
        mut half: Half,
        (factors, record): (&Factors, &Record),
        (proof, shown): (&Proof, Shown),
    ) -> Response {
        let typed = ShownFactor {
            text: &proof.text,
            factor: proof.factor.unwrap_or(Factor::Code),
            field: proof.field,
            is_new: half.setup.is_some(),
        };
        let why = refused_factor::failure(factors, record, typed, shown);
        let refused = Why::new(refused_factor::reason(why), asked.address());
        let what = format!("second factor: {why:?}");
        self.audit_refusal(
            Action::SecondFactorFailed,
            Some(half.user.name.as_str()),
            what,
            refused,
        );
        // The others say nothing about the code.
        if matches!(shown, Shown::Wrong | Shown::ClockOff(_)) {
            half.tries += 1;
        }
        if half.tries >= TRIES_MAX {
            return self.form(asked, Some(Failure::Factor), half.user.name.as_str());
        }
        self.ask_factor(asked, half, record, Some((why, proof.field)))
            .await
    }

    /// Whether the browser has a session of this person that needs no factor any more.
    pub(super) async fn has_shown(&self, asked: &LoginRequest, half: &Half) -> bool {
        let session = self.live_session().await;
        let target = asked.target.as_ref();
        let registered = target.map(|target| &*target.registered);
        session.is_some_and(|session| {
            let person = &session.tgt.principal;
            !asked.flow.renew
                && person.is_same_account(&half.user)
                && person.login.has_verified_factor()
                && registered.is_none_or(|registered| accepts_session(self, &session, registered))
                && self
                    .missing_factors(registered, &self.principal_for_request(person))
                    .is_empty()
        })
    }

    /// Answers a browser without an attempt. It may have sent the same twice, or the user has signed in in another window.
    pub(super) async fn without_attempt(&self, asked: &LoginRequest) -> Response {
        let failure = match self.headers.contains_key(http::header::COOKIE) {
            true => Failure::Expired,
            false => Failure::Cookies,
        };
        let meanwhile = self.signed_in_meanwhile(asked, "").await;
        meanwhile.unwrap_or_else(|| self.form(asked, Some(failure), ""))
    }

    /// The session to which an attempt adds a factor, if it is there and still good enough.
    pub(super) async fn stepped_up(&self, asked: &LoginRequest, half: &Half) -> Option<Earlier> {
        if !half.steps_up || asked.flow.renew {
            return None;
        }
        let session = self.live_session().await?;
        let target = asked.target.as_ref();
        let is_enough =
            target.is_none_or(|target| accepts_session(self, &session, &target.registered));
        (is_enough && session.tgt.principal.is_same_account(&half.user))
            .then(|| session.handed_on())
    }

    async fn judge_factor(
        &self,
        (factors, record): (&Factors, &Record),
        half: &Half,
        factor: Factor,
        proof: &Proof,
    ) -> Shown {
        let is_pass = half.setup.is_none() && record.pass.is_some();
        let kind = kinds::of(factor);
        // A recovery code would be used up for nothing.
        let is_wanted = half.wants(factor) || is_pass;
        // *Security*: nothing would keep somebody from sending this answer again.
        if !is_wanted || (half.is_sealed && !kind.counts_once()) {
            return Shown::Wrong;
        }
        let (config, seed) = (self.sso.config.load_full(), half.seed());
        let page = Asking {
            config: &config,
            host: None,
            person: &half.user.name,
            record,
            seed: &seed,
        };
        let answer = Answer {
            text: &proof.text,
            name: "",
            event: &proof.attempt,
        };
        if let Some((_, recovery)) = &half.setup {
            return match kind.prove(factors, &page, answer).await {
                Ok(add) => self.register(factors, half, recovery, (factor, add)).await,
                Err(NotProved::Answer(not_right)) => not_right,
                Err(NotProved::Key(error)) => {
                    tracing::info!(%error, "a new security key was refused");
                    Shown::Wrong
                }
            };
        }
        let judged = kind.judge(factors, &page, answer).await;
        if let Some((action, what)) = judged.noted {
            self.audit(action, Some(half.user.name.as_str()), what);
        }
        judged.shown
    }

    /// What to say to somebody who has just used up a recovery code, unless the browser goes to the right page anyway.
    fn used_up(
        &self,
        asked: &LoginRequest,
        factors: &Factors,
        record: &Record,
        proof: &Proof,
    ) -> Option<PageBefore> {
        let key = factors.recovery_key(record.hashed_for());
        record.recovery_code(&proof.text, &key)?;
        let account = format!("{}{ACCOUNT}", self.sso.prefix());
        let target = asked.target.as_ref();
        let target = target.and_then(|target| target.registered.redirect_url.as_ref());
        let left = record.recovery.len() - 1;
        (!target.is_some_and(|url| url.starts_with(&account)))
            .then_some(PageBefore::Factor(FactorNotice::Recovered { left }))
    }

    /// The person of an attempt that is over; `None` if the source of their password is gone.
    pub(super) fn known_after(
        &self,
        half: &Half,
        earlier: Option<Earlier>,
    ) -> Option<Authenticated> {
        let wishes = Wishes {
            remember_me: half.remember_me,
            warn: half.warn,
        };
        let handler = self.sso.authn.handler(&half.handler)?;
        Some(Authenticated {
            is_account_checked: false,
            earlier,
            authenticated_at: half.authenticated_at,
            ..Authenticated::new(half.user.clone(), handler, wishes, self.start_of(half))
        })
    }

    /// Goes on with both factors.
    async fn with_factor(&self, asked: &LoginRequest, half: Half, right: Right<'_>) -> Response {
        let Some(mut known) = self.known_after(&half, right.earlier) else {
            return self.form(asked, Some(Failure::Expired), "");
        };
        let shown = match right.lent_until {
            None => right.factor.id(),
            Some(_) => BY_DAY_PASS,
        };
        self.audit(
            Action::SecondFactorShown,
            Some(half.user.name.as_str()),
            shown,
        );
        let proof =
            right
                .lent_until
                .map_or(FactorProof::Presented, |until| FactorProof::BypassCode {
                    until,
                });
        known.principal.login.set_factor(right.factor.id(), proof);
        (known.told, known.is_account_checked) = (right.told, true);
        let mut response = self.let_in(asked, known).await;
        if half.setup.is_some() {
            // The next set-up has another secret.
            set_cookie(&mut response, attempt_cookie(""));
        }
        if let Some(factors) = right.remember {
            let cookie = self.remember(factors, &half.user.name, right.factor).await;
            set_cookie(&mut response, cookie);
        }
        response
    }
}
