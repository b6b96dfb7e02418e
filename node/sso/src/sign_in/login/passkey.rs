//! Signs somebody in with a passkey, which counts as password and second factor.
//!
//! No node keeps anything for a page: its challenge follows from its sealed state and its date. An answer uses the challenge up in
//! the whole cluster. Nothing asks the other nodes or a directory before the signature is verified.

use axum::response::Response;
use castor_factors::webauthn::{Assertion, Challenge, Proof, Purpose};
use castor_services::factors::Factor;
use http::HeaderValue;

use super::LoginRequest;
use super::challenge::Issued;
use super::let_in::{Authenticated, PageBefore, Wishes};
use super::upstream::Choose;
use crate::factors::kinds::key::relying_party;
use crate::factors::{Factors, Record, Shown, without_quorum};
use crate::sign_in::credentials::{reason_of, state_of};
use crate::sign_in::gate::{fit_into_session, is_site, to_principal};
use crate::sign_in::request::{RequestContext, set_retry_after};
use castor_authn::{Admission, Admitted, Rejection, Throttled};
use castor_cluster::tickets::{Deciders, UsedOnce, VALUE_LIFE_MAX_MS};
use castor_ops::audit::{Action, Reason, Why};
use castor_services::rules::is_selected;
use castor_user::{FactorProof, LoginMethod, User, UserName};
use castor_web::cookies;
use castor_web::pages::{Failure, PasskeyFailure, PasskeyPart};

/// What nodes tell each other that know passkeys.
pub(in crate::sign_in) const KNOWN_AS: &str = "passkeys";
/// How far the clock of the node that made a page may be ahead.
const AHEAD_MS: u64 = 60_000;
/// The cookie of a browser that was offered a passkey, which lasts until the next offer.
const OFFERED: &str = "__Host-CASOFFERED";
const OFFERED_COOKIE: HeaderValue = HeaderValue::from_static(
    "__Host-CASOFFERED=true; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age=2592000",
);

/// The fields of a form that a passkey has answered.
pub(super) struct Signed {
    /// The page's [`Issued`], a dot, and what the browser got from the key.
    pub(super) text: String,
    pub(super) execution: String,
}

/// Why a passkey signs nobody in.
struct Denial {
    failure: Failure,
    reason: Reason,
    what: String,
    /// Known only after a good signature.
    who: Option<String>,
}

impl Denial {
    fn new(failure: Failure, reason: Reason, what: impl ToString) -> Self {
        Self {
            failure,
            reason,
            what: format!("passkey: {}", what.to_string()),
            who: None,
        }
    }

    /// One text for a key that is unknown, removed, or of somebody who is gone.
    fn unknown(what: &str) -> Self {
        Self::new(
            Failure::Passkey(PasskeyFailure::Unknown),
            Reason::WrongPasskey,
            what,
        )
    }

    fn not_now(what: impl ToString) -> Self {
        Self::new(
            Failure::Passkey(PasskeyFailure::NotNow),
            Reason::NotNow,
            what,
        )
    }

    fn wants_password(reason: Reason, what: &str) -> Self {
        Self::new(Failure::Passkey(PasskeyFailure::Password), reason, what)
    }
}

impl RequestContext<'_> {
    /// Whether anybody can use a passkey. An older node would forget which keys are some.
    fn has_passkeys(&self) -> bool {
        self.sso.config.load().passkeys.is_on()
            && self.sso.factors.is_some()
            && self.sso.tickets.is_read_by_all(KNOWN_AS)
    }

    /// Whether this person may sign in with a passkey. Somebody without an account here signs in at their provider.
    pub fn allows_passkey(&self, person: &User) -> bool {
        let has_account = person
            .login
            .upstream()
            .is_none_or(|noted| noted.has_account);
        self.has_passkeys()
            && has_account
            && is_selected(&self.sso.config.load().passkeys.allowed, person).is_certain()
    }

    /// Whether the request comes from a computer that many people use.
    pub fn is_on_shared_computer(&self) -> bool {
        self.is_within(&self.sso.config.load().passkeys.shared_networks)
    }

    fn takes_passkey(&self, asked: &LoginRequest) -> bool {
        let mut registered = asked.target.iter().map(|target| &target.registered);
        self.has_passkeys()
            && asked.takes_way(None)
            && registered.all(|one| !one.handlers.wants_password)
    }

    /// What the login page needs to ask for a passkey.
    pub(super) fn passkey_part(
        &self,
        asked: &LoginRequest,
        execution: &str,
        failure: Option<Failure>,
    ) -> Option<PasskeyPart> {
        if !self.takes_passkey(asked) || asked.choose == Choose::WithPassword {
            return None;
        }
        // Somebody who signs in again is asked for their own keys. Another person uses the password.
        let mut own = Vec::new();
        if let Some((person, factors)) = asked.person.as_ref().zip(self.sso.factors.as_ref()) {
            let keys = factors.of(person).ok()?.keys.into_iter();
            own.extend(keys.filter(|key| key.alone).map(|key| key.credential));
            own.first()?;
        }
        let party = relying_party(&self.sso.config.load())?;
        let issued = Issued::now(&self.sso.tickets);
        Some(PasskeyPart {
            options: party.request_options(&own, Purpose::Passkey, &issued.challenge(execution)),
            date: issued.encode(),
            autofills: own.is_empty() && !matches!(failure, Some(Failure::Passkey(_))),
        })
    }

    /// Accepts the form.
    pub(super) async fn accept_passkey(
        &self,
        asked: &LoginRequest,
        signed: &Signed,
        wishes: Wishes,
    ) -> Response {
        let factors = self.sso.factors.as_ref();
        let Some(factors) = factors.filter(|_| self.takes_passkey(asked)) else {
            return self.form(asked, Some(Failure::Passkey(PasskeyFailure::Password)), "");
        };
        self.audit(Action::AuthenticationEventTriggered, None, "passkey");
        let denial = match self.judge_passkey(factors, signed).await {
            Ok(admitted) => {
                factors.count_passkey(Shown::Right);
                return self.with_passkey(asked, admitted, wishes).await;
            }
            Err(denial) => denial,
        };
        factors.count_passkey(match denial.failure {
            Failure::Passkey(PasskeyFailure::NotNow) => Shown::NotNow,
            Failure::Throttled { seconds } => Shown::Throttled(seconds),
            _ => Shown::Wrong,
        });
        let why = Why::new(denial.reason, asked.address()).saying(&denial.what);
        self.audit_refusal(
            Action::AuthenticationFailed,
            denial.who.as_deref(),
            denial.what,
            why,
        );
        if denial.failure == Failure::Expired
            && let Some(meanwhile) = self
                .signed_in_meanwhile(asked, denial.who.as_deref().unwrap_or_default())
                .await
        {
            return meanwhile;
        }
        let mut response = self.form(asked, Some(denial.failure), "");
        if let Failure::Throttled { seconds } = denial.failure {
            set_retry_after(&mut response, seconds);
        }
        response
    }

    async fn judge_passkey(&self, factors: &Factors, signed: &Signed) -> Result<Admitted, Denial> {
        let parts = signed.text.split_once('.');
        let read = parts.and_then(|(issued, text)| {
            Some((Issued::decode(issued)?, Assertion::read(text).ok()?))
        });
        let (issued, answer) =
            read.ok_or_else(|| Denial::unknown("the WebAuthn response cannot be read"))?;
        let date = issued.date;
        let until = date.saturating_add(VALUE_LIFE_MAX_MS);
        // The sender chooses the date. A later one would keep its claim in memory for longer.
        let now = self.sso.tickets.date_now();
        if now >= until || date > now + AHEAD_MS {
            return Err(Denial::new(
                Failure::Expired,
                Reason::WrongPasskey,
                "the page is more than an hour old",
            ));
        }
        let challenge = issued.challenge(&signed.execution);
        let (record, proof) = self.verified(factors, &answer, &challenge).await?;
        let person = record.person;
        let judged = async {
            let (record, is_without_quorum) = self
                .use_challenge(factors, &person, issued, &challenge)
                .await?;
            let admitted = self.owner_of_passkey(factors, record, proof).await?;
            if is_without_quorum {
                factors.without_quorum().count_accepted(&person);
                self.audit(
                    Action::AcceptedWithoutQuorum,
                    Some(person.as_str()),
                    without_quorum::NOTE,
                );
            }
            Ok(admitted)
        };
        judged.await.map_err(|denial| Denial {
            who: Some(person.to_string()),
            ..denial
        })
    }

    /// Uses up the challenge. Returns the user's record as the quorum has it, and whether this node did without the quorum.
    async fn use_challenge(
        &self,
        factors: &Factors,
        user: &UserName,
        issued: Issued,
        challenge: &Challenge,
    ) -> Result<(Record, bool), Denial> {
        let now = factors.without_quorum().deciders_of_challenge(issued.date);
        let (deciders, is_on_one_side) = match (issued.deciders, now) {
            // The quorum was lost after the page was shown.
            (Deciders::Voters, side @ Deciders::Members(_)) => (side, true),
            (chosen, _) => (chosen, false),
        };
        let span = (issued.date, issued.date.saturating_add(VALUE_LIFE_MAX_MS));
        let used =
            self.sso
                .tickets
                .use_value_once(challenge, span, &self.client.request_id, &deciders);
        let (used, record) = tokio::join!(used, factors.of_most(user));
        match (used, record) {
            (UsedOnce::Lost, _) => Err(Denial::new(
                Failure::Expired,
                Reason::WrongPasskey,
                "the page was used before",
            )),
            (UsedOnce::Undecided, _) => Err(Denial::not_now(
                "no quorum: most of the nodes do not respond, or started after the page was \
                 loaded",
            )),
            (UsedOnce::Won, Ok(record)) => Ok((record, is_on_one_side)),
            (UsedOnce::Won, Err(_)) if factors.without_quorum().is_allowed() => {
                Ok((factors.of(user).map_err(Denial::not_now)?, true))
            }
            (UsedOnce::Won, Err(error)) => Err(Denial::not_now(error)),
        }
    }

    /// The record whose key has made this answer. Failures count for the address, and never for a name: nothing can be guessed.
    async fn verified(
        &self,
        factors: &Factors,
        answer: &Assertion,
        challenge: &Challenge,
    ) -> Result<(Record, Proof), Denial> {
        let key = format!("passkey {}", blake3::hash(answer.id().as_bytes()));
        let attempt = self.sso.throttle.admit(&key, self.client.client.address);
        let attempt = attempt.map_err(|Throttled { seconds, .. }| {
            Denial::new(
                Failure::Throttled { seconds },
                Reason::Throttled,
                "too many failures from this address",
            )
        })?;
        let record = match answer.user_handle() {
            Some(handle) => factors.of_handle(handle).await,
            // A key that the page has named need not say whose it is.
            None => match self.live_session().await {
                Some(session) => factors.of(&session.tgt.principal.name).map(Some),
                None => Ok(None),
            },
        };
        let known = record
            .map_err(Denial::not_now)?
            .zip(relying_party(&self.sso.config.load()));
        let verified = known.and_then(|(record, party)| {
            let proof = record.verify_passkey(&party, answer, challenge)?;
            Some((record, proof))
        });
        match verified {
            Some(verified) => Ok(verified),
            None => {
                attempt.failed().await;
                Err(Denial::unknown(
                    "the key is unknown, or its response is invalid",
                ))
            }
        }
    }

    /// The person who has registered this key, if they may sign in with it now.
    async fn owner_of_passkey(
        &self,
        factors: &Factors,
        record: Record,
        proof: Proof,
    ) -> Result<Admitted, Denial> {
        let mut keys = record.keys.iter();
        let key = keys.find(|key| key.credential.id == proof.credential.id);
        let key = key.ok_or_else(|| Denial::unknown("the key was removed"))?;
        if !key.alone {
            let failure = Failure::Passkey(PasskeyFailure::SecondFactor);
            let what = "the key is only a second factor";
            return Err(Denial::new(failure, Reason::PasswordWanted, what));
        }
        let admission = self.sso.authn.admit_owner(&record.person, &record.owner);
        let admitted = match admission.await {
            Admission::Yes(admitted) => *admitted,
            Admission::No(Rejection::UnknownUser) => {
                return Err(Denial::unknown("its owner is gone, or has another id"));
            }
            Admission::No(rejection) => {
                let failure = Failure::Account(state_of(rejection));
                let (reason, what) = (reason_of(rejection), rejection.as_str());
                return Err(Denial::new(failure, reason, what));
            }
            Admission::NotNow => return Err(Denial::not_now("a directory does not answer")),
        };
        if !self.allows_passkey(&to_principal(admitted.clone())) {
            return Err(Denial::wants_password(
                Reason::PasswordWanted,
                "passkeys.allowed does not include this user",
            ));
        }
        // The help desk may have just reset a stolen account.
        if admitted.details.must_change {
            return Err(Denial::wants_password(
                Reason::MustChange,
                "the password must be changed",
            ));
        }
        let is_renamed = admitted.principal.name != record.person;
        if is_renamed {
            Self::is_in_force(factors, &record, &admitted.principal.name).await?;
        }
        if proof.may_be_copied {
            let what = "its signature counter has not increased";
            let who = Some(admitted.principal.name.as_str());
            self.audit(Action::SecurityKeyCopied, who, what);
        }
        // The record of somebody with a new name is about to move.
        if !is_renamed {
            factors.note_passkey(record, proof);
        }
        Ok(admitted)
    }

    /// The help desk resets the name that somebody has now. That ends the record under their last name, too.
    async fn is_in_force(factors: &Factors, old: &Record, name: &UserName) -> Result<(), Denial> {
        let new = factors.of_most(name).await.map_err(Denial::not_now)?;
        let is_own = new.owner.is_empty() || new.owner == old.owner;
        match new.pass.is_some() || is_own && new.is_guarded() {
            true => Err(Denial::unknown(
                "its owner has other factors under a new name",
            )),
            false => Ok(()),
        }
    }

    async fn with_passkey(
        &self,
        asked: &LoginRequest,
        admitted: Admitted,
        wishes: Wishes,
    ) -> Response {
        let (handler, notice) = (admitted.handler, admitted.details.notice);
        let mut principal = to_principal(admitted);
        fit_into_session(self.sso, &mut principal);
        self.sso.throttle.learn(principal.name.as_str());
        let what = format!("{handler}: accepted, by passkey");
        self.audit(
            Action::AuthenticationSuccess,
            Some(principal.name.as_str()),
            what,
        );
        principal.login.method = LoginMethod::Passkey { is_expired: false };
        principal
            .login
            .set_factor(Factor::Key.id(), FactorProof::Presented);
        let known = Authenticated {
            told: notice.map(PageBefore::Password),
            ..self.start_login(principal, handler, wishes)
        };
        self.signed_in(asked, known).await
    }

    /// Whether somebody who has just typed their password is offered a passkey.
    pub(super) fn offers_passkey(&self, asked: &LoginRequest, person: &User) -> bool {
        // A script could not answer.
        let accepted = self.headers.get(http::header::ACCEPT);
        let is_read = accepted.is_some_and(|kinds| kinds.as_bytes().starts_with(b"text/html"));
        let can_make =
            |record: Record| !record.has_passkey() && (record.is_guarded() || self.may_set_up());
        is_read
            && self.allows_passkey(person)
            && self.sso.config.load().passkeys.offer
            && person.login.provider().is_none()
            && asked
                .target
                .as_ref()
                .is_none_or(|target| !is_site(&target.registered))
            && cookies::values(self.headers, OFFERED).next().is_none()
            && !self.is_on_shared_computer()
            && self
                .sso
                .factors
                .as_ref()
                .is_some_and(|all| all.of(&person.name).is_ok_and(can_make))
    }

    /// The cookie that goes with the offer.
    pub(super) fn note_offer() -> Option<HeaderValue> {
        Some(OFFERED_COOKIE)
    }
}
