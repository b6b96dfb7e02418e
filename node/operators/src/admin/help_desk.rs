//! What the help desk may do for whom, and the pass for a day for people whose phone is at home.

use std::time::Duration;

use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use http::StatusCode;
use serde::Deserialize;
use tokio::time::sleep;

use super::Admin;
use super::access::{Actor, Helper};
use super::api::refusal;
use super::documents::refused;
use super::sessions::{Filter, LIMIT_MAX, Pick};
use castor_api::factors::{Lent as Answer, Pass, PassEnded, Waits};
use castor_api::status::BriefStatus;
use castor_authn::conflicts::Namesake;
use castor_authn::{Admission, Rejection};
use castor_cluster::documents::ChangeRefusal;
use castor_config::Operator;
use castor_ops::audit::Action;
use castor_services::roles::Roles;
use castor_services::rules::Truth;
use castor_sso::factors::Record;
use castor_sso::factors::day_pass::Lent;
use castor_sso::gate::to_principal;
use castor_sso::mail::{Notice, What};
use castor_user::{TypedName, UserKey, UserName};
use castor_util::clock;

/// Who gets a pass.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Borrower {
    user: String,
    /// Ends the pass.
    #[serde(default)]
    end: bool,
}

/// Why an operator cannot help somebody.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotHelped {
    /// They are the person.
    #[error("you cannot do this for your own account: ask another operator")]
    Yourself,
    /// Only administrators can.
    #[error("{0} has more privileges than the help desk: an administrator has to do this")]
    Operator(String),
    /// The person may be an administrator.
    #[error(
        "Castor cannot find out now whether {0} is an administrator: try again later, or ask an administrator"
    )]
    Unclear(String),
    /// The name is that of another account than the one that has the factors.
    #[error(
        "the second factors under this name belong to {0}, which may be another account: give that exact name, or rename one of the users"
    )]
    Namesake(String),
    /// The change is not possible.
    #[error(transparent)]
    Refused(#[from] ChangeRefusal),
}

impl From<NotHelped> for ChangeRefusal {
    fn from(error: NotHelped) -> Self {
        match error {
            NotHelped::Refused(error) => error,
            error => Self::Wrong(error.to_string()),
        }
    }
}

/// What the socket of the help desk says to other commands.
const SERVED: &str = "the help desk can use castor factors list, show, reset and pass, castor throttle, and castor audit why";
/// Most sessions of a person that are looked at.
const SESSIONS: usize = 100;
/// Pause between the end of a pass and the last look for its sessions, and how often that look is tried.
const PAUSE: Duration = Duration::from_secs(5);
const LOOKS: usize = 12;

impl Admin {
    /// Returns the user whose factors an operator means, if the operator may reset or bypass them.
    ///
    /// *Security*: who has the role of the help desk could otherwise take over the account of an administrator.
    ///
    /// # Errors
    /// [`NotHelped`] says why not.
    pub(super) async fn authorize_help(
        &self,
        helper: &Helper,
        typed: &TypedName,
    ) -> Result<UserName, NotHelped> {
        if helper.is_help_desk {
            match self.is_operator(typed.as_str()).await {
                _ if typed.key() == UserKey::of(&helper.actor.person) => {
                    return Err(NotHelped::Yourself);
                }
                Some(false) => {}
                Some(true) => return Err(NotHelped::Operator(typed.to_string())),
                None => return Err(NotHelped::Unclear(typed.to_string())),
            }
        }
        self.find_factor_owner(typed).await
    }

    /// Returns the user whose factors an operator means.
    pub(crate) async fn find_factor_owner(&self, typed: &TypedName) -> Result<UserName, NotHelped> {
        let record = self
            .second_factors()
            .and_then(|factors| factors.find(typed))
            .map_err(ChangeRefusal::from)?;
        if self.is_namesake(typed, &record).await {
            if !record.is_in_use() {
                return Ok(castor_sso::factors::Factors::name_new_record(typed));
            }
            return Err(NotHelped::Namesake(record.person.into()));
        }
        Ok(record.person)
    }

    /// Whether a typed name may lead to another account than that of the record which it finds.
    async fn is_namesake(&self, typed: &TypedName, record: &Record) -> bool {
        let Some(chain) = self
            .chain
            .as_ref()
            .filter(|_| record.person.as_str() != typed.as_str())
        else {
            return false;
        };
        match chain.admit(typed.as_str()).await {
            Admission::Yes(account) => match chain
                .find_namesake(record.person.as_str(), &account.principal.name)
                .await
            {
                Namesake::SameAccount => return false,
                Namesake::OtherAccount | Namesake::Unavailable => return true,
                Namesake::NotFound => {}
            },
            Admission::No(Rejection::UnknownUser) => {}
            Admission::No(_) | Admission::NotNow => return true,
        }
        // Only a session shows that a source which cannot be searched has the name.
        record.is_self_enrolled && !self.handle.store().sessions_of(typed.as_str()).is_empty()
    }

    /// Whether a person is among `console.admins` or `console.viewers`; `None` if Castor cannot tell.
    pub(super) async fn is_operator(&self, user: &str) -> Option<bool> {
        let config = self.config.load_full();
        let operators = || config.console.admins.iter().chain(&config.console.viewers);
        let record = self
            .second_factors()
            .ok()?
            .find(&TypedName::new(user))
            .ok()?;
        let has_name = |name: &str| {
            [user, record.person.as_str()]
                .iter()
                .any(|one| UserKey::of(one) == UserKey::of(name))
        };
        if operators().any(|one| matches!(one, Operator::Named(name) if has_name(name))) {
            return Some(true);
        }
        if operators().all(|one| matches!(one, Operator::Named(_))) {
            return Some(false);
        }
        let remembered = self
            .second_factors()
            .ok()?
            .upstream_roles(&record.person)
            .ok()?;
        let is_configured = |idp: &String| {
            config
                .authn
                .upstream
                .0
                .iter()
                .any(|one| one.name == *idp && one.grants_rights)
        };
        let mut granted = remembered
            .iter()
            .filter(|(idp, _)| is_configured(idp))
            .flat_map(|(_, granted)| granted);
        if granted.any(|(attribute, value)| operators().any(|one| matches!(one, Operator::With { attribute: a, value: v } if a == attribute && v == value))) {
   return Some(true);
 }
        let filter = Filter {
            user: Some(record.person.to_string()),
            limit: Some(SESSIONS),
            ..Filter::default()
        };
        let found = self.find_sessions(&filter, Pick::LastUsed).await.ok()?;
        let in_sessions = found
            .sessions
            .iter()
            .map(|session| Roles::of(&session.tgt.principal, &config).exceeds_help_desk())
            .max();
        let is_operator = match self.chain.as_ref()?.admit(record.person.as_str()).await {
            _ if in_sessions == Some(Truth::True) => Truth::True,
            Admission::Yes(account) => {
                Roles::of(&to_principal(*account), &config).exceeds_help_desk()
            }
            // Some directories give attributes only at the login. Those of the sessions are from there.
            Admission::No(_) => in_sessions?,
            // *Security*: the user may have become an administrator since the last login.
            Admission::NotNow => Truth::Unknown,
        };
        (is_operator != Truth::Unknown).then(|| is_operator.is_certain())
    }

    /// Gives somebody a pass for a day. Goes on to the end after the client has disconnected.
    pub(crate) async fn lend(&self, helper: &Helper, user: &TypedName) -> Result<Lent, NotHelped> {
        let user = self.authorize_help(helper, user).await?;
        let (admin, actor) = (self.clone(), helper.actor.clone());
        let lending = tokio::spawn(async move { admin.lend_now(&actor, &user).await });
        let failed = |error: tokio::task::JoinError| ChangeRefusal::Wrong(error.to_string());
        Ok(lending.await.map_err(failed)??)
    }

    async fn lend_now(&self, actor: &Actor, user: &UserName) -> Result<Lent, ChangeRefusal> {
        let factors = self.second_factors().map_err(|_| ChangeRefusal::NotReady)?;
        // Like a reset, it opens an account without the factor.
        let needs_two = self.config.load().factors.reset_needs_two;
        let lent = factors.lend(user, &actor.person, needs_two).await?;
        match &lent {
            Lent::NoFactor => {}
            Lent::Waits { asked_by } => {
                let what = format!("{user}, wanted by {asked_by}");
                self.record(actor, Action::DayPassWanted, what);
            }
            Lent::Done {
                person,
                until,
                asked_by,
                ..
            } => {
                let first = asked_by.as_ref();
                let first = first.map(|first| format!(", wanted by {first}"));
                let what = format!("{person}{}", first.unwrap_or_default());
                self.record(actor, Action::DayPassGiven, what);
                let notice = Notice {
                    what: What::DayPass,
                    person: person.clone(),
                    attributes: Vec::new(),
                    origin: None,
                };
                factors.tell(notice, &format!("day pass {until}"));
            }
        }
        Ok(lent)
    }

    /// Ends the pass for a day of somebody, and the sessions that began with it. Goes on to the end after the client has
    /// disconnected.
    pub(crate) async fn end_day_pass(
        &self,
        helper: &Helper,
        user: &TypedName,
    ) -> Result<PassEnded, NotHelped> {
        let user = self.authorize_help(helper, user).await?;
        let (admin, actor) = (self.clone(), helper.actor.clone());
        let ending = tokio::spawn(async move { admin.end_day_pass_now(&actor, &user).await });
        let failed = |error: tokio::task::JoinError| ChangeRefusal::Wrong(error.to_string());
        Ok(ending.await.map_err(failed)??)
    }

    async fn end_day_pass_now(
        &self,
        actor: &Actor,
        user: &UserName,
    ) -> Result<PassEnded, ChangeRefusal> {
        let factors = self.second_factors().map_err(|_| ChangeRefusal::NotReady)?;
        let was_there = factors.end_day_pass(user, &actor.person).await?;
        if was_there {
            self.record(actor, Action::DayPassEnded, user.to_string());
        }
        // Also without a pass: the last attempt may have ended no session.
        let filter = Filter {
            user: Some(factors.of(user)?.person.into()),
            by_day_pass: true,
            limit: Some(LIMIT_MAX),
            ..Filter::default()
        };
        let ended = self.end_sessions(actor, &filter).await;
        // A sign-in whose pass was checked just before starts its session just after.
        let (admin, actor) = (self.clone(), actor.clone());
        tokio::spawn(async move {
            for _ in 0..LOOKS {
                sleep(PAUSE).await;
                if admin.end_sessions(&actor, &filter).await.is_ok() {
                    break;
                }
            }
        });
        Ok(PassEnded {
            ended: was_there,
            sessions_ended: Some(ended.as_ref().map_or(0, |ended| ended.sessions.len())),
            sessions_left: ended.map_or(true, |ended| ended.failure().is_some() || ended.more),
        })
    }
}

/// `GET /admin/v1/status` for the help desk: which node it is, which each command that changes something says first.
pub(super) async fn status(State(admin): State<Admin>) -> Json<BriefStatus> {
    Json(BriefStatus {
        node: Some(admin.handle.node().to_string()),
        only: Some(SERVED.to_owned()),
    })
}

/// Everything else at the socket of the help desk.
pub(super) async fn elsewhere() -> Response {
    refusal(StatusCode::NOT_FOUND, SERVED)
}

/// `POST /admin/v1/factors/pass`
pub(super) async fn pass(
    State(admin): State<Admin>,
    Extension(helper): Extension<Helper>,
    Form(Borrower { user, end }): Form<Borrower>,
) -> Response {
    let user = &TypedName::new(&user);
    if user.is_empty() {
        return refusal(
            StatusCode::BAD_REQUEST,
            "specify the user who needs a bypass code",
        );
    }
    if end {
        return match admin.end_day_pass(&helper, user).await {
            Ok(ended) => Json(ended).into_response(),
            Err(error) => refused(&error.into()),
        };
    }
    match admin.lend(&helper, user).await {
        Ok(Lent::NoFactor) => {
            let says = format!(
                "{user} has no second factor for a bypass code to replace. Check the spelling. If \
                 the user needs to enroll a first factor, use castor factors reset"
            );
            refusal(StatusCode::NOT_FOUND, says)
        }
        Ok(Lent::Waits { asked_by }) => {
            let waits = Waits {
                wanted_by: asked_by,
                you: helper.actor.person,
            };
            Json(Answer {
                given: Some(false),
                waits: Some(waits),
                ..Answer::default()
            })
            .into_response()
        }
        Ok(Lent::Done {
            pass,
            until,
            person,
            ..
        }) => Json(Answer {
            given: Some(true),
            pass: Some(Pass {
                user: person.into(),
                pass: pass.to_string(),
                until: clock::stamp(until),
            }),
            ..Answer::default()
        })
        .into_response(),
        Err(error) => refused(&error.into()),
    }
}
