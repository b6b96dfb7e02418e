//! Logins of programs (REST, ECP). The password and a TOTP code come in one request.

use std::borrow::Cow;
use std::sync::Arc;

use castor_proto::ticket::TicketId;

use super::authorize::{Purpose, authorize, check_access};
use super::hook::{HookCall, HookStop, has_missed_hook, next_hook_event, pass_hook};
use super::{
    Authorized, Denial, Destination, LoginStart, NewSession, create_session, take_first_ticket,
};
use crate::factors::{Shown, Whose};
use crate::sign_in::credentials::CredentialResult;
use crate::sign_in::refused_factor;
use crate::sign_in::request::RequestContext;
use castor_ops::audit::{Action, Why};
use castor_services::definition::Lifetimes;
use castor_services::factors::{BY_DAY_PASS, Factor};
use castor_upstream::hook::Event;
use castor_user::attributes::Attributes;
use castor_user::{FactorProof, User};
use castor_util::boxed;

/// What a program has sent.
#[derive(Clone, Copy)]
pub struct ProgramCredentials<'a> {
    /// The user name.
    pub username: &'a str,
    /// The password.
    pub password: &'a str,
    /// A TOTP, recovery or bypass code.
    pub code: Option<&'a str>,
    /// The service that it names, for the audit log.
    pub service: Option<&'a str>,
}

/// Why a program is not logged in. It is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProgramLoginError {
    /// The user name or the password is missing.
    Missing,
    /// The password or the code is wrong, or the account cannot be used.
    Rejected,
    /// The rate limit for passwords applies for so many seconds.
    PasswordThrottled(u64),
    /// The same for codes.
    CodeThrottled(u64),
    /// No decision is possible now.
    Unavailable,
}

/// A program whose credentials are right.
pub struct ProgramLogin {
    pub(super) principal: User,
    handler: &'static str,
    whose: Whose,
    start: LoginStart,
}

/// A user, as `/v1/users` returns them.
#[non_exhaustive]
pub struct RevealedUser {
    /// The user name.
    pub name: String,
    /// All attributes.
    pub attributes: Attributes,
    /// The source that accepted the password.
    pub handler: &'static str,
}

/// Checks the credentials of a program.
///
/// # Errors
/// [`ProgramLoginError`]
#[boxed]
pub async fn log_in_program<'a>(
    context: &'a RequestContext<'_>,
    credentials: ProgramCredentials<'a>,
) -> Result<ProgramLogin, ProgramLoginError> {
    let ProgramCredentials {
        username,
        password,
        code,
        service,
    } = credentials;
    // Before the password is checked, so that it is checked once.
    if context.defer_for_hook().await {
        return Err(ProgramLoginError::Unavailable);
    }
    let (mut principal, handler, start) =
        match context.judge_credentials(username, password, service).await {
            CredentialResult::Accepted {
                principal,
                handler,
                start,
                ..
            } => (principal, handler, start),
            CredentialResult::Rejected | CredentialResult::Account { .. } => {
                return Err(ProgramLoginError::Rejected);
            }
            CredentialResult::Missing => return Err(ProgramLoginError::Missing),
            CredentialResult::Throttled(throttled) => {
                return Err(ProgramLoginError::PasswordThrottled(throttled.seconds));
            }
            CredentialResult::NotNow => return Err(ProgramLoginError::Unavailable),
        };
    let whose = context.whose(&principal, handler).await;
    match (whose, code) {
        // The factors are still under an earlier user name, so the rules would not see them.
        (Whose::Elsewhere, _) | (Whose::NotNow, Some(_)) => {
            return Err(ProgramLoginError::Unavailable);
        }
        (Whose::Others, Some(_)) => return Err(ProgramLoginError::Rejected),
        (Whose::Own, Some(code)) => {
            let proof = verify_code(context, &principal, code, service).await?;
            principal.login.set_factor(Factor::Code.id(), proof);
        }
        (_, None) => {}
    }
    pass_login_hook(context, &mut principal, handler, service).await?;
    context.mark_exemption(&mut principal);
    Ok(ProgramLogin {
        principal,
        handler,
        whose,
        start,
    })
}

/// A denial looks like a wrong password, and an interrupt denies.
async fn pass_login_hook(
    context: &RequestContext<'_>,
    user: &mut User,
    handler: &str,
    service_url: Option<&str>,
) -> Result<(), ProgramLoginError> {
    if !has_missed_hook(context, user) {
        return Ok(());
    }
    let call = HookCall {
        service_url,
        ..HookCall::new(Event::Login, handler, None)
    };
    pass_hook(context, user, call)
        .await
        .map_err(|stop| match stop {
            HookStop::Failed(_) => ProgramLoginError::Unavailable,
            _ => ProgramLoginError::Rejected,
        })
}

async fn verify_code(
    context: &RequestContext<'_>,
    user: &User,
    code: &str,
    service: Option<&str>,
) -> Result<FactorProof, ProgramLoginError> {
    let (who, request) = (Some(user.name.as_str()), &context.client.request_id);
    let factors = context
        .sso
        .factors
        .as_ref()
        .ok_or(ProgramLoginError::Unavailable)?;
    let record = factors.of(&user.name).map_err(|error| {
        tracing::warn!(%error, "a second factor cannot be checked");
        ProgramLoginError::Unavailable
    })?;
    let judged = factors.check(&record, code, request).await;
    if let Some((action, what)) = judged.noted {
        context.audit(action, who, what);
    }
    let shown = judged.shown;
    context.tell_of_code((&record, &user.attributes), (code, shown), request);
    let error = match shown {
        Shown::Right => {
            context.audit(Action::SecondFactorShown, who, Factor::Code.id());
            return Ok(FactorProof::Presented);
        }
        Shown::DayPass { until } => {
            context.audit(Action::SecondFactorShown, who, BY_DAY_PASS);
            return Ok(FactorProof::BypassCode { until });
        }
        Shown::Throttled(seconds) => ProgramLoginError::CodeThrottled(seconds),
        Shown::NotNow => ProgramLoginError::Unavailable,
        _ => ProgramLoginError::Rejected,
    };
    let why = Why::new(
        refused_factor::reason_for_program(factors, &record, code, shown),
        service,
    );
    context.audit_refusal(
        Action::SecondFactorFailed,
        who,
        format!("second factor: {shown:?}"),
        why,
    );
    Err(error)
}

impl ProgramLogin {
    /// As in Apereo CAS there is no remember-me, because a program can log in again.
    fn into_new_session(self, lifetimes: Lifetimes) -> NewSession {
        NewSession {
            principal: self.principal,
            handler: self.handler,
            start: self.start,
            is_account_checked: true,
            remember_me: false,
            lifetimes,
            earlier: None,
        }
    }

    /// Creates a session, and returns its ticket id.
    ///
    /// # Errors
    /// Why there is none. It is recorded.
    #[boxed]
    pub async fn create_session(self, context: &RequestContext<'_>) -> Result<TicketId, Denial> {
        Ok(create_session(
            context,
            self.into_new_session(Lifetimes::default()),
            None,
            None,
        )
        .await?
        .session
        .id)
    }

    /// Creates a session for one service, if the user may use it.
    ///
    /// # Errors
    /// Why there is none. It is recorded.
    #[boxed]
    pub async fn create_session_for<'a>(
        self,
        context: &'a RequestContext<'_>,
        to: Destination<'a>,
    ) -> Result<Authorized<'static>, Denial> {
        let mut login = self;
        if let Some(event) = next_hook_event(context, &login.principal, Some(to.service)) {
            let call = HookCall::new(event, login.handler, Some(to));
            pass_hook(context, &mut login.principal, call).await?;
        }
        let access = check_access(context, to.service, &login.principal, login.handler);
        access.map_err(|denial| to.audit_denial(context, login.principal.name.as_str(), denial))?;
        let created = create_session(
            context,
            login.into_new_session(to.service.lifetimes),
            None,
            Some(to),
        )
        .await?;
        take_first_ticket(
            context,
            &created.session,
            to,
            created.ticket.ok_or(Denial::UNDECIDED)?,
        )?;
        authorize(
            context,
            Cow::Owned(created.session),
            Arc::clone(to.service),
            Purpose::User,
        )
    }

    /// Returns the user without a session. A password alone reveals nothing about a user who has or needs a second factor.
    ///
    /// # Errors
    /// [`Denial::FactorMissing`]. It is recorded.
    pub fn reveal(self, context: &RequestContext<'_>) -> Result<RevealedUser, Denial> {
        let mut user = self.principal;
        let has_unused_factor = self.whose != Whose::Others
            && context.is_guarded(&user.name)
            && !user.login.has_verified_factor();
        if has_unused_factor && !context.is_exempt()
            || !context.missing_factors(None, &user).is_empty()
        {
            let denial = Denial::FactorMissing(vec![Factor::Code]);
            context.audit_refusal(
                Action::SecondFactorFailed,
                Some(user.name.as_str()),
                format!("{denial}: /v1/users"),
                denial
                    .why(None)
                    .saying("a request to /v1/users needs the code in `gauthotp`"),
            );
            return Err(denial);
        }
        user.login.is_exempt = false;

        Ok(RevealedUser {
            name: user.name.to_string(),
            attributes: user.releasable_attributes().into_owned(),
            handler: self.handler,
        })
    }
}
