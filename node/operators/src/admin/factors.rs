//! The second factors of people, for the help desk: who has which, and a way back for those who have lost theirs.

use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use castor_factors::SecretText;
use http::StatusCode;
use serde::Deserialize;

use super::access::{Actor, Helper};
use super::api::refusal;
use super::documents::refused;
use super::help_desk::NotHelped;
use super::sessions::{Filter, LIMIT_MAX, Pick};
use super::{Admin, Hindrance};
use castor_api::factors::{
    DayPass, Doubt, Imported, Pass, People, Person, Removed, Reset as Answer, Thing, Waits,
};
use castor_cluster::documents::ChangeRefusal;
use castor_ops::audit::Action;
use castor_services::factors::Factor;
use castor_sso::factors::kinds::{self, key::work_here};
use castor_sso::factors::operators::{LeftOut, Newcomer, Reset};
use castor_sso::factors::{Factors, Record, Unreadable};
use castor_sso::mail::{Notice, What};
use castor_user::{TypedName, UserName};
use castor_util::clock;
use castor_web::paths::ACCOUNT;

/// Most bytes of factors in one request.
pub(super) const BYTES_MAX: usize = 16 << 20;
/// People in one answer, unless the request says how many.
const LIMIT_DEFAULT: usize = 100;

/// Selects people.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Which {
    user: Option<String>,
    limit: Option<usize>,
}

/// Whose factors to remove.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Named {
    user: String,
    /// Even if the person has no second factor, or nobody is known by this name.
    #[serde(default)]
    force: bool,
}

/// Factors of another server.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Import {
    people: Vec<Newcomer>,
    trial: bool,
    /// The host that security keys were made for.
    #[serde(default)]
    key_host: Option<String>,
}

/// What a reset did.
pub(crate) enum ResetDone {
    /// A second operator has to ask for it, after this one.
    Waits(String),
    /// Nothing: something has happened to the factors since the operator saw them.
    Changed,
    /// The factors are gone.
    Done {
        person: UserName,
        pass: SecretText,
        until: u64,
        ended: usize,
        /// Whether some sessions could not be ended.
        partly: bool,
    },
}

impl Admin {
    pub(super) fn second_factors(&self) -> Result<&Factors, Unreadable> {
        self.factors.as_ref().ok_or(Unreadable::NotReady)
    }

    /// The factors of one person; an empty record for somebody without.
    pub(crate) async fn factors_of(&self, actor: &Actor, user: &str) -> Result<Record, Hindrance> {
        let shown = self.named(user).await;
        self.record(actor, Action::SecondFactorsListed, format!("user={shown}"));
        Ok(self.second_factors()?.find(&TypedName::new(user))?)
    }

    /// The factors of everybody, and how many records cannot be opened.
    pub(crate) async fn all_factors(
        &self,
        actor: &Actor,
    ) -> Result<(Vec<Record>, usize), Hindrance> {
        self.record(actor, Action::SecondFactorsListed, "everybody".to_owned());
        let factors = self.second_factors()?.clone();
        Ok(self.look(move |_| factors.all()).await??)
    }

    /// Where people see their second factors; `None` if no setting tells the address of Castor.
    pub(crate) fn account_address(&self) -> Option<String> {
        let config = self.config.load();
        let url = config.http.public_url.as_ref()?;
        Some(format!("{}{ACCOUNT}", url.0.trim_end_matches('/')))
    }

    /// Whether a name may be mistyped, so that a pass for it would help nobody.
    pub(crate) async fn doubt(&self, user: &str) -> Option<Doubt> {
        let record = self
            .second_factors()
            .ok()?
            .find(&TypedName::new(user))
            .ok()?;
        if record.is_guarded() || record.is_off() || record.wish.is_some() {
            return None;
        }
        Some(self.doubt_without_record(user).await)
    }

    /// The same for somebody who may have got a pass already: the name may have been mistyped then, too.
    pub(crate) async fn doubt_anew(&self, record: &Record) -> Option<Doubt> {
        match record.factors().is_empty() {
            true => Some(self.doubt_without_record(record.person.as_str()).await),
            false => None,
        }
    }

    pub(crate) async fn doubt_without_record(&self, user: &str) -> Doubt {
        let filter = Filter {
            user: Some(user.to_owned()),
            limit: Some(1),
            ..Filter::default()
        };
        let sessions = self.find_sessions(&filter, Pick::Any).await;
        if sessions.is_ok_and(|found| found.total > 0) {
            return Doubt::NoFactor;
        }
        let mut doubt = Doubt::Nobody;
        for source in &self.people {
            match source.knows(user).await {
                Some(true) => return Doubt::NoFactor,
                Some(false) if source.finds_names() => {}
                _ => doubt = Doubt::Unknown,
            }
        }
        doubt
    }

    /// Whether somebody has the name in a record; `None` if Castor cannot tell.
    async fn knows(&self, record: &Record) -> Option<bool> {
        match self.doubt_anew(record).await {
            None | Some(Doubt::NoFactor) => Some(true),
            Some(Doubt::Nobody) => Some(false),
            Some(Doubt::Unknown) => None,
        }
    }

    /// Removes the factors of a person, ends their sessions, and makes a pass for the next factor. Goes on to the end after the
    /// client has disconnected.
    pub(crate) async fn reset_factors(
        &self,
        helper: &Helper,
        user: &TypedName,
        seen: Option<&str>,
    ) -> Result<ResetDone, NotHelped> {
        let user = self.authorize_help(helper, user).await?;
        let (admin, actor) = (self.clone(), helper.actor.clone());
        let seen = seen.map(str::to_owned);
        let resetting =
            tokio::spawn(async move { admin.reset_now(&actor, &user, seen.as_deref()).await });
        let failed = |error: tokio::task::JoinError| ChangeRefusal::Wrong(error.to_string());
        Ok(resetting.await.map_err(failed)??)
    }

    async fn reset_now(
        &self,
        actor: &Actor,
        user: &UserName,
        seen: Option<&str>,
    ) -> Result<ResetDone, ChangeRefusal> {
        let factors = self.second_factors().map_err(|_| ChangeRefusal::NotReady)?;
        let needs_two = self.config.load().factors.reset_needs_two;
        let seen = self.keep_for_renamed(factors, (user, seen), &actor.person);
        let seen = seen.await?;
        let seen = seen.as_deref();
        let before = factors.of(user);
        let had_none = before.is_ok_and(|record| record.factors().is_empty());
        let (person, pass, until, asked_by) = match factors
            .reset(user, &actor.person, (needs_two, seen))
            .await?
        {
            Reset::Changed => return Ok(ResetDone::Changed),
            Reset::Waits { asked_by } => {
                let what = format!("{user}, wanted by {asked_by}");
                self.record(actor, Action::SecondFactorResetWanted, what);
                return Ok(ResetDone::Waits(asked_by));
            }
            Reset::Done {
                person,
                pass,
                until,
                asked_by,
            } => (person, pass, until, asked_by),
        };
        let first = asked_by.map(|first| format!(", wanted by {first}"));
        let what = format!("{person}{}", first.unwrap_or_default());
        self.record(actor, Action::SecondFactorReset, what);
        let notice = Notice {
            what: if had_none { What::Pass } else { What::Reset },
            person: person.clone(),
            attributes: Vec::new(),
            origin: None,
        };
        // Each pass is an event of its own.
        factors.tell(notice, &format!("reset {until}"));
        let filter = Filter {
            user: Some(person.to_string()),
            limit: Some(LIMIT_MAX),
            ..Filter::default()
        };
        let (ended, partly) = match self.end_sessions(actor, &filter).await {
            Ok(ended) => (
                ended.sessions.len(),
                ended.failure().is_some() || ended.more,
            ),
            Err(_) => (0, true),
        };
        Ok(ResetDone::Done {
            person,
            pass,
            until,
            ended,
            partly,
        })
    }
}

fn shown(record: &Record, now: u64, factors: Option<&Factors>) -> Person {
    let day_pass = factors.and_then(|factors| factors.day_pass(record));
    let day_pass = day_pass.map(|pass| DayPass {
        until: clock::stamp(pass.until),
        uses: pass.uses,
        given_by: pass.by,
    });
    // Whoever gave back their last token never had one.
    let pass = record.pass.as_ref().filter(|pass| pass.until > 0);
    let pass = pass.map(|pass| clock::stamp(pass.until));
    let things = |factor| {
        let things = kinds::of(factor).things(record).into_iter();
        let things = things.map(|one| Thing {
            name: one.name.to_owned(),
            since: clock::stamp(one.since),
            passkey: record.is_passkey(one.id),
        });
        things.collect()
    };
    Person {
        user: record.person.to_string(),
        recovery_codes: record.recovery.len(),
        remembered_browsers: record.browsers.iter().filter(|one| now < one.until).count(),
        codes_off: record.is_off(),
        pass_until: pass,
        needs_pass: record.lacks_pass(now),
        day_pass,
        reset_wanted_by: record.open_wish(now).map(|wish| wish.by.clone()),
        keys: things(Factor::Key),
        apps: things(Factor::Code),
        known: None,
    }
}

/// `GET /admin/v1/factors`
pub(super) async fn list(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Query(which): Query<Which>,
) -> Response {
    let found = match &which.user {
        Some(user) => admin
            .factors_of(&actor, user)
            .await
            .map(|one| (vec![one], 0)),
        None => admin.all_factors(&actor).await,
    };
    let (records, closed) = match found {
        Ok(found) => found,
        Err(hindrance) => return hindrance.answer(),
    };
    let now = admin.handle.date_now();
    let limit = which.limit.unwrap_or(LIMIT_DEFAULT);
    let mut people: Vec<Person> = records
        .iter()
        .take(limit)
        .map(|record| shown(record, now, admin.factors.as_ref()))
        .collect();
    if let (Some(_), [record], [person]) = (&which.user, &*records, &mut *people) {
        person.known = Some(admin.knows(record).await);
    }
    Json(People {
        people,
        total: records.len(),
        unreadable: closed,
    })
    .into_response()
}

/// `POST /admin/v1/factors/reset`
pub(super) async fn reset(
    State(admin): State<Admin>,
    Extension(helper): Extension<Helper>,
    Form(Named { user, force }): Form<Named>,
) -> Response {
    let user = &TypedName::new(&user);
    if user.is_empty() {
        return refusal(
            StatusCode::BAD_REQUEST,
            "specify the user whose factors to remove",
        );
    }

    if let Some(doubt) = admin.doubt(user.as_str()).await.filter(|_| !force) {
        let says = format!(
            "{user}: {doubt}. Check the spelling. To issue a bypass code for enrolling a first \
             factor, repeat with --force"
        );
        return refusal(StatusCode::NOT_FOUND, says);
    }
    match admin.reset_factors(&helper, user, None).await {
        Ok(ResetDone::Changed) => refusal(StatusCode::CONFLICT, "the factors have changed"),
        Ok(ResetDone::Waits(first)) => Json(Answer {
            waits: Some(Waits {
                wanted_by: first,
                you: helper.actor.person,
            }),
            ..Answer::default()
        })
        .into_response(),
        Ok(ResetDone::Done {
            person,
            pass,
            until,
            ended,
            partly,
        }) => Json(Answer {
            reset: true,
            waits: None,
            done: Some(Removed {
                pass: Pass {
                    user: person.into(),
                    pass: pass.to_string(),
                    until: clock::stamp(until),
                },
                account: admin.account_address(),
                ended,
                sessions_left: partly,
            }),
        })
        .into_response(),
        Err(error) => refused(&error.into()),
    }
}

/// `POST /admin/v1/factors/import`: registers apps and security keys that another server knew.
pub(super) async fn import(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(Import {
        people,
        trial,
        key_host,
    }): Json<Import>,
) -> Response {
    if actor.client.is_some() {
        let says = "only the Unix socket ops.admin_socket accepts secrets";
        return refusal(StatusCode::FORBIDDEN, says);
    }
    let Ok(factors) = admin.second_factors().cloned() else {
        return refused(&ChangeRefusal::NotReady);
    };
    let has_keys = people.iter().any(|one| !one.keys.is_empty());
    if has_keys || key_host.is_some() {
        let fit = work_here(&admin.config.load(), &key_host.unwrap_or_default());
        if let Err(says) = fit {
            return refusal(StatusCode::BAD_REQUEST, says);
        }
    }
    let asked = people.len();
    // In a task of its own: the record must have the change even if the client has gone.
    let importing = tokio::spawn(async move {
        let left_out = factors.import(people, &actor.name, trial).await?;
        let taken = asked.saturating_sub(left_out.count());
        if !trial && taken > 0 {
            let what = format!("second factors of {taken} people");
            admin.record(&actor, Action::SecondFactorsImported, what);
        }
        Ok::<_, ChangeRefusal>((taken, left_out))
    });
    match importing.await {
        Ok(Ok((taken, left_out))) => {
            let LeftOut { known, refused } = left_out;
            Json(Imported {
                taken,
                known,
                refused,
            })
            .into_response()
        }
        Ok(Err(error)) => refused(&error),
        Err(error) => refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}
