//! Lets people choose a new password, also when theirs has expired.
//!
//! The server keeps no state between the pages. The user types the old password again with the new one, so any node can
//! accept the form.

use axum::response::Response;
use http::StatusCode;
use zeroize::Zeroizing;

use super::LoginRequest;
use super::let_in::{Authenticated, Wishes};
use crate::sign_in::credentials::CredentialResult;
use crate::sign_in::gate::{LoginStart, Revocation, find_revocation};
use crate::sign_in::request::{RequestContext, set_cookie, set_retry_after};
use castor_authn::{NewPassword, PasswordViolation, Throttled};
use castor_web::cookies;
use castor_web::flow::FlowState;
use castor_web::headers::Needs;
use castor_web::pages::{AccountState, ErrorKind, Failure, NewPasswordPage, NotTaken, Page};

/// Fields of the form for a new password, apart from the old one.
#[derive(Default)]
pub(super) struct NewPasswordForm {
    pub(super) new: Zeroizing<String>,
    pub(super) again: Zeroizing<String>,
    /// The sealed state, which has the age of the form.
    pub(super) execution: String,
}

impl RequestContext<'_> {
    /// The form for a new password. It says why one is needed and why the last one was refused.
    pub(super) fn new_password_form(
        &self,
        asked: &LoginRequest,
        username: &str,
        wishes: Wishes,
        (state, not_taken): (Option<AccountState>, Option<NotTaken>),
    ) -> Response {
        let Some(execution) = self.sealed(&asked.flow) else {
            return self.error(ErrorKind::Request);
        };
        let page = NewPasswordPage {
            execution,
            action: self.action(&asked.flow),
            username: username.to_owned(),
            remember_me: wishes.remember_me,
            warn: wishes.warn,
            help: self.help_with(Some(Failure::Account(AccountState::PasswordExpired))),
            state,
            not_taken,
        };
        let needs = Needs {
            leads_anywhere: asked.target.is_some(),
            script: true,
            ..Needs::default()
        };
        let status = if state.is_some() || not_taken.is_some() {
            StatusCode::UNAUTHORIZED
        } else {
            StatusCode::OK
        };
        let cookie = self.proof(&page.execution, None);
        let mut response = self.page(status, &Page::NewPassword(Box::new(page)), &needs);
        set_cookie(&mut response, cookie);
        response
    }

    /// Shows the form for a new password to a signed-in user who asked for it.
    pub(super) async fn wish_for_password(&self, asked: &LoginRequest) -> Response {
        let session = self.live_session().await;
        match session {
            Some(session) => {
                let wishes = Wishes {
                    remember_me: session.tgt.remember_me,
                    warn: cookies::warns(self.headers),
                };
                let username = &session.tgt.principal.name;
                self.new_password_form(asked, username.as_str(), wishes, (None, None))
            }
            None => self.form(asked, None, ""),
        }
    }

    /// Accepts the form. A successful change also signs in.
    pub(super) async fn change_password(
        &self,
        asked: &LoginRequest,
        (username, old): (&str, &str),
        wanted: &NewPasswordForm,
        wishes: Wishes,
    ) -> Response {
        let again = |why| self.new_password_form(asked, username, wishes, (None, Some(why)));
        if wanted.new != wanted.again {
            return again(NotTaken::Differ);
        }
        if self.is_form_revoked(username, &wanted.execution) {
            // *Security*: only a user with the right password finds out about the revocation.
            return match self.judge_credentials(username, old, asked.address()).await {
                CredentialResult::Accepted { .. } | CredentialResult::Account { .. } => {
                    self.form(asked, Some(Failure::Expired), username)
                }
                CredentialResult::Rejected | CredentialResult::Missing => again(NotTaken::WrongOld),
                CredentialResult::Throttled(throttled) => {
                    self.refuse_throttled(asked, username, &throttled)
                }
                CredentialResult::NotNow => self.error(ErrorKind::Busy),
            };
        }
        let changed = match self.judge_new_password(username, old, &wanted.new).await {
            Ok(changed) => changed,
            Err(throttled) => return self.refuse_throttled(asked, username, &throttled),
        };
        match changed {
            NewPassword::Taken => {}
            NewPassword::Refused => return again(NotTaken::WrongOld),
            NewPassword::NotGood(weakness) => return again(not_taken(weakness)),
            NewPassword::NotHere => return again(NotTaken::NotHere),
            NewPassword::NotNow => return self.error(ErrorKind::Busy),
        }
        self.log_in_after_change(asked, username, &wanted.new, wishes)
            .await
    }

    fn refuse_throttled(
        &self,
        asked: &LoginRequest,
        username: &str,
        throttled: &Throttled,
    ) -> Response {
        let seconds = throttled.seconds;
        let mut response = self.form(asked, Some(Failure::Throttled { seconds }), username);
        set_retry_after(&mut response, seconds);
        response
    }

    /// Ends what the old password has begun, and logs in with the new one.
    async fn log_in_after_change(
        &self,
        asked: &LoginRequest,
        username: &str,
        password: &str,
        wishes: Wishes,
    ) -> Response {
        let judged = self
            .judge_credentials(username, password, asked.address())
            .await;
        let typed = self.sso.config.load().authn.parse_typed_name(username);
        let (user, revocation) = match &judged {
            CredentialResult::Accepted { principal, .. } => (
                Some(principal.name.clone()),
                Revocation::of_user(principal.name.as_str()),
            ),
            _ => (None, Revocation::of_typed_name(typed.as_str())),
        };
        let revoked = revocation.publish(&self.sso.replica).await;
        if let Some(factors) = &self.sso.factors
            && let Some(user) = user.or_else(|| Some(factors.find(&typed).ok()?.person))
        {
            factors.forget_browsers(&user).await;
        }
        if let Err(error) = revoked {
            // Log reference: tickets/session-end
            tracing::warn!(%error, "pending logins could not be ended after a password change");
        }
        match judged {
            CredentialResult::Accepted {
                principal, handler, ..
            } => {
                // This login has the new password, so its own revocation must not end it. Nor must a directory
                // replica that still has the old change time.
                let start = LoginStart::new(
                    &self.sso.replica,
                    &principal.name,
                    self.sso.tickets.now(),
                    None,
                );
                self.signed_in(asked, Authenticated::new(principal, handler, wishes, start))
                    .await
            }
            // Another server of the directory may not have the new password yet.
            CredentialResult::Rejected
            | CredentialResult::Account { .. }
            | CredentialResult::Missing
            | CredentialResult::Throttled(_)
            | CredentialResult::NotNow => self.form(asked, Some(Failure::Changed), username),
        }
    }

    /// Whether the user's pending logins were revoked after the form was shown.
    fn is_form_revoked(&self, username: &str, execution: &str) -> bool {
        let replica = &self.sso.replica;
        let revoked = find_revocation(
            replica,
            self.sso
                .config
                .load()
                .authn
                .parse_typed_name(username)
                .as_str(),
        );
        let now = replica.now();
        FlowState::open(
            execution,
            &replica.keyring(),
            now,
            now.saturating_sub(revoked),
        )
        .is_err()
    }
}

fn not_taken(weakness: PasswordViolation) -> NotTaken {
    match weakness {
        PasswordViolation::TooShort => NotTaken::TooShort,
        PasswordViolation::TooLong => NotTaken::TooLong,
        PasswordViolation::UsedBefore => NotTaken::UsedBefore,
        PasswordViolation::TooYoung => NotTaken::TooYoung,
        PasswordViolation::TooSimple => NotTaken::TooSimple,
    }
}
