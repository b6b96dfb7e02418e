//! Checks credentials, with the same throttle and the same audit events for the login form and for REST clients.

use zeroize::Zeroizing;

use super::gate::{self, LoginStart};
use super::hand_back::Dependency;
use super::request::RequestContext;
use castor_authn::attributes::IncompleteSource;
use castor_authn::credential::{CredentialError, PASSWORD_MAX};
use castor_authn::throttle::Attempt;
use castor_authn::{
    AccountDetails, Admitted, Credential, Decision, ExpiryWarning, NewPassword, PasswordViolation,
    Rejection, Throttled,
};
use castor_ops::audit::{Action, Reason, Why};
use castor_user::{Account, AccountId, User};
use castor_web::pages::AccountState;

/// The result of a check of credentials.
#[expect(
    clippy::large_enum_variant,
    reason = "it is returned once, and never stored"
)]
pub(crate) enum CredentialResult {
    /// The credentials are right.
    Accepted {
        principal: User,
        /// Name of the handler that accepted them.
        handler: &'static str,
        /// A notice about the person's password.
        notice: Option<ExpiryWarning>,
        start: LoginStart,
    },
    /// No handler accepts the credentials, or they are malformed.
    Rejected,
    /// The credentials are right, but something is wrong with the account.
    Account {
        /// The problem.
        rejection: Rejection,
        /// Whether a new password solves the problem, and can be set here.
        can_change: bool,
    },
    /// The user name or the password is missing.
    Missing,
    /// Too many sign-ins have failed, so the password was not checked.
    Throttled(Throttled),
    /// No decision is possible now.
    NotNow,
}

impl RequestContext<'_> {
    /// Checks a user name and a password for the application `at`, and records the result.
    pub(crate) async fn judge_credentials(
        &self,
        username: &str,
        password: &str,
        at: Option<&str>,
    ) -> CredentialResult {
        if self.has_failed(Dependency::Password) || self.has_failed(Dependency::Hook) {
            return CredentialResult::NotNow;
        }

        let began = self.sso.tickets.now();
        let typed = Credential::typed(username, password, &self.sso.config.load().authn);
        let credential = match typed {
            Ok(credential) => credential,
            Err(CredentialError::Missing) => return CredentialResult::Missing,
            Err(CredentialError::TooLong | CredentialError::Malformed) => {
                self.record_malformed(at);
                return CredentialResult::Rejected;
            }
        };
        let username = credential.username();
        let revoked = gate::find_revocation(&self.sso.replica, username);
        let attempt = match self.admitted(username, at).await {
            Ok(attempt) => attempt,
            Err(throttled) => return CredentialResult::Throttled(throttled),
        };
        self.audit(Action::AuthenticationEventTriggered, None, "password");
        match self.sso.authn.authenticate(&credential).await {
            Decision::Accepted {
                principal,
                handler,
                notice,
                without,
                identity,
                password,
            } => {
                let start = LoginStart::new(&self.sso.replica, &principal.name, began, password)
                    .revocable_after(began.max(revoked));
                self.sso.throttle.learn(username);
                attempt.accepted().await;
                let principal = self.accept_account(principal, identity, handler, without);
                CredentialResult::Accepted {
                    principal,
                    handler,
                    notice,
                    start,
                }
            }
            Decision::Rejected(rejection) => {
                // Counts before the answer, so that no client can try again before its failure counts.
                attempt.failed().await;
                self.record_refusal(username, rejection, at).await;
                CredentialResult::Rejected
            }
            Decision::Told {
                rejection,
                can_change,
            } => {
                // The lock can be reported before the password is checked, so it counts as a failure.
                if rejection == Rejection::Locked {
                    attempt.failed().await;
                } else {
                    attempt.accepted().await;
                }
                self.record_refusal(username, rejection, at).await;
                CredentialResult::Account {
                    rejection,
                    can_change,
                }
            }
            Decision::NotNow(cause) => {
                self.record_not_now(username, at, &cause).await;
                CredentialResult::NotNow
            }
        }
    }

    /// Records a right password, and returns the user for a session.
    fn accept_account(
        &self,
        principal: Account,
        identity: AccountId,
        handler: &'static str,
        without: Vec<IncompleteSource>,
    ) -> User {
        let details = AccountDetails {
            identity,
            ..AccountDetails::default()
        };
        let account = Admitted {
            principal,
            details,
            handler,
            without,
        };
        let mut what = format!("{}: accepted", account.handler);
        if !account.without.is_empty() {
            let names: Vec<&str> = account.without.iter().map(|source| source.name).collect();
            what.push_str(&format!(", without attributes of {}", names.join(", ")));
        }
        self.audit(
            Action::AuthenticationSuccess,
            Some(account.principal.name.as_str()),
            what,
        );
        let mut principal = gate::to_principal(account);
        gate::fit_into_session(self.sso, &mut principal);
        principal
    }

    fn record_malformed(&self, at: Option<&str>) {
        self.audit(Action::AuthenticationEventTriggered, None, "password");
        let what = "malformed user name or password";
        let why = Why::new(Reason::MalformedCredentials, at);
        self.audit_refusal(Action::AuthenticationFailed, None, what, why);
    }

    async fn record_not_now(&self, username: &str, at: Option<&str>, cause: &str) {
        self.record_failure(Dependency::Password).await;
        let why = Why::new(Reason::NotNow, at).saying(cause);
        let who = self.sso.throttle.shown(username).await;
        self.audit_refusal(
            Action::AuthenticationFailed,
            Some(&who),
            "not checked: a directory does not answer, or too many sign-ins are waiting",
            why,
        );
    }

    /// Records a refusal. A problem with the account also has an event of its own.
    async fn record_refusal(&self, username: &str, rejection: Rejection, at: Option<&str>) {
        if rejection != Rejection::UnknownUser {
            self.sso.throttle.learn(username);
        }
        let who = self.sso.throttle.shown(username).await;
        // *Security*: looked up for every name alike, so that the time does not tell who is known.
        let is_missing = self.sso.authn.misses(username);
        let reason = match rejection {
            Rejection::UnknownUser if is_missing => Reason::Missing,
            other => reason_of(other),
        };
        let (what, why) = (rejection.as_str(), Why::new(reason, at));
        self.audit_refusal(Action::AuthenticationFailed, Some(&who), what, why);
        let action = match rejection {
            Rejection::PasswordExpired => Action::PasswordExpired,
            Rejection::MustChange => Action::PasswordMustChange,
            Rejection::AccountEnded => Action::AccountEnded,
            Rejection::Disabled
            | Rejection::NoPassword
            | Rejection::UnreadableHash
            | Rejection::NotAllowed => Action::AccountDisabled,
            Rejection::Locked => Action::AccountLocked,
            Rejection::OutsideHours => Action::AccountOutsideHours,
            Rejection::NotHere => Action::AccountNotHere,
            Rejection::WrongPassword | Rejection::UnknownUser | Rejection::Ambiguous => return,
        };
        self.audit(action, Some(&who), "sign-in");
    }

    /// Changes a password, with the throttle and the audit events of a sign-in. An attacker therefore gets no
    /// additional guesses here.
    pub(crate) async fn judge_new_password(
        &self,
        username: &str,
        old: &str,
        new: &Zeroizing<String>,
    ) -> Result<NewPassword, Throttled> {
        let typed = Credential::typed(username, old, &self.sso.config.load().authn);
        let Ok(credential) = typed else {
            return Ok(NewPassword::Refused);
        };
        if let Some(weakness) = weakness_of(old, new) {
            return Ok(NewPassword::NotGood(weakness));
        }
        let username = credential.username();
        let attempt = self.admitted(username, None).await?;
        let changed = self.sso.authn.change_password(&credential, new).await;
        match changed {
            NewPassword::Taken => {
                self.sso.throttle.learn(username);
                attempt.accepted().await;
                self.audit(
                    Action::PasswordChanged,
                    Some(username),
                    "at the sign-in page",
                );
            }
            NewPassword::Refused => {
                attempt.failed().await;
                let who = self.sso.throttle.shown(username).await;
                self.audit(
                    Action::PasswordNotChanged,
                    Some(&who),
                    "the old password is refused",
                );
            }
            NewPassword::NotGood(weakness) => {
                let who = self.sso.throttle.shown(username).await;
                let what = format!("{weakness:?}");
                self.audit(Action::PasswordNotChanged, Some(&who), what);
            }
            // The old password was right.
            NewPassword::NotHere => attempt.accepted().await,
            NewPassword::NotNow => {}
        }
        Ok(changed)
    }

    /// Allows an attempt unless too many have failed.
    async fn admitted(&self, username: &str, at: Option<&str>) -> Result<Attempt, Throttled> {
        let admitted = self
            .sso
            .throttle
            .admit(username, self.client.client.address);
        if let Err(throttled) = &admitted {
            let who = self.sso.throttle.shown(username).await;
            let (by, seconds) = (throttled.by.as_str(), throttled.seconds);
            let what = format!("by {by}, for {seconds} s");
            let why = Why::new(Reason::Throttled, at);
            self.audit_refusal(Action::ThrottledLoginAttempt, Some(&who), what, why);
        }
        admitted
    }
}

/// What the page says about the state of an account.
pub(super) fn state_of(rejection: Rejection) -> AccountState {
    match rejection {
        Rejection::PasswordExpired => AccountState::PasswordExpired,
        Rejection::MustChange => AccountState::MustChange,
        Rejection::AccountEnded => AccountState::Ended,
        Rejection::Locked => AccountState::Locked,
        Rejection::OutsideHours => AccountState::OutsideHours,
        Rejection::NotHere => AccountState::NotHere,
        Rejection::Disabled
        | Rejection::NoPassword
        | Rejection::UnreadableHash
        | Rejection::NotAllowed
        | Rejection::WrongPassword
        | Rejection::UnknownUser
        | Rejection::Ambiguous => AccountState::Disabled,
    }
}

pub(super) fn reason_of(rejection: Rejection) -> Reason {
    match rejection {
        Rejection::WrongPassword => Reason::WrongPassword,
        Rejection::UnknownUser => Reason::UnknownUser,
        Rejection::Disabled => Reason::Disabled,
        Rejection::PasswordExpired => Reason::PasswordExpired,
        Rejection::MustChange => Reason::MustChange,
        Rejection::AccountEnded => Reason::AccountEnded,
        Rejection::Locked => Reason::Locked,
        Rejection::OutsideHours => Reason::OutsideHours,
        Rejection::NotHere => Reason::NotHere,
        Rejection::Ambiguous => Reason::Ambiguous,
        Rejection::NoPassword => Reason::NoPassword,
        Rejection::UnreadableHash => Reason::UnreadableHash,
        Rejection::NotAllowed => Reason::NotAllowed,
    }
}

/// Problems with a new password that can be found without a handler.
fn weakness_of(old: &str, new: &str) -> Option<PasswordViolation> {
    if new.is_empty() {
        Some(PasswordViolation::TooShort)
    } else if new.len() > PASSWORD_MAX {
        Some(PasswordViolation::TooLong)
    } else if new == old {
        Some(PasswordViolation::UsedBefore)
    } else if new.chars().any(char::is_control) {
        Some(PasswordViolation::TooSimple)
    } else {
        None
    }
}
