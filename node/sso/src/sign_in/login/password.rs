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
use castor_authn::{NewPassword, Throttled, Weakness};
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
                let username = &session.tgt.principal.id;
                self.new_password_form(asked, username, wishes, (None, None))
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
        // *Security*: only a user with the right password learns of the revocation.
        if self.is_form_revoked(username, &wanted.execution)
            && matches!(
                self.judge_credentials(username, old, asked.address()).await,
                CredentialResult::Accepted { .. } | CredentialResult::Account { .. }
            )
        {
            return self.form(asked, Some(Failure::Expired), username);
        }
        let changed = match self.judge_new_password(username, old, &wanted.new).await {
            Ok(changed) => changed,
            Err(Throttled { seconds, .. }) => {
                let failure = Failure::Throttled { seconds };
                let mut response = self.form(asked, Some(failure), username);
                set_retry_after(&mut response, seconds);
                return response;
            }
        };
        match changed {
            NewPassword::Taken => {}
            NewPassword::Refused => return again(NotTaken::WrongOld),
            NewPassword::NotGood(weakness) => return again(not_taken(weakness)),
            NewPassword::NotHere => return again(NotTaken::NotHere),
            NewPassword::NotNow => return self.error(ErrorKind::Busy),
        }
        let at = asked.address();
        let judged = self.judge_credentials(username, &wanted.new, at).await;
        let typed = self.sso.config.load().authn.user_name(username);
        let (who, revocation) = match &judged {
            CredentialResult::Accepted { principal, .. } => {
                (principal.id.as_str(), Revocation::of_user(&principal.id))
            }
            _ => (typed, Revocation::of_typed_name(typed)),
        };
        let revoked = revocation.publish(&self.sso.replica).await;
        if let Some(factors) = &self.sso.factors {
            factors.forget_browsers(who).await;
        }
        if let Err(error) = revoked {
            // Log reference: tickets/session-end
            tracing::warn!(%error, "pending logins could not be ended after a password change");
        }
        match judged {
            CredentialResult::Accepted {
                principal,
                handler,
                start,
                ..
            } => {
                // This login has the new password, so its own revocation must not end it.
                let start = LoginStart::new(
                    &self.sso.replica,
                    &principal.id,
                    self.sso.tickets.now(),
                    start.password,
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
        let revoked = find_revocation(replica, self.sso.config.load().authn.user_name(username));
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

fn not_taken(weakness: Weakness) -> NotTaken {
    match weakness {
        Weakness::TooShort => NotTaken::TooShort,
        Weakness::TooLong => NotTaken::TooLong,
        Weakness::UsedBefore => NotTaken::UsedBefore,
        Weakness::TooYoung => NotTaken::TooYoung,
        Weakness::TooSimple => NotTaken::TooSimple,
    }
}
