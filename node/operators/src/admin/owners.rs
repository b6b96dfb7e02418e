//! Second factors of people who have another name, or none any more.

use std::collections::BTreeMap;

use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json, Router};
use http::StatusCode;
use serde::Deserialize;

use super::access::Actor;
use super::api::refusal;
use super::documents::refused;
use super::{Admin, Hindrance, consents};
use castor_api::factors::{Cleaned, Moved, Owned, Owner, Owners, Rebound};
use castor_authn::{Rejection, Verdict};
use castor_cluster::documents::ChangeRefusal;
use castor_ops::audit::Action;
use castor_sso::consents::Consents;
use castor_sso::factors::{Factors, NotMoved, Record, source_of};
use castor_user::{TypedName, UserKey, UserName};
use castor_web::routing::{get, post};

/// Most people in one answer: each takes a question to every directory.
pub(super) const PEOPLE_MAX: usize = 200;

/// Which part of the people, sorted by name.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Part {
    /// Only those behind this name.
    #[serde(default)]
    pub(super) after: String,
}

/// People by their names.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Named {
    pub(super) users: Vec<String>,
}

/// An old name and the present one.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Renamed {
    from: String,
    to: String,
    /// Also if somebody can still sign in with the old name.
    #[serde(default)]
    force: bool,
}

/// A source that cannot say who has left.
#[derive(Debug, thiserror::Error)]
pub(super) enum Silent {
    #[error(
        "{0} does not respond, so Castor cannot tell which users have left; nothing has changed. \
         Try again later"
    )]
    Away(&'static str),
    #[error(
        "{0} can look up users only with their password, so Castor cannot tell which users have \
         left. Set bind_dn for it"
    )]
    Blind(&'static str),
}

impl Admin {
    /// What operators do for people with other names.
    pub(super) fn owner_routes() -> Router<Self> {
        Router::new()
            .route("/admin/v1/factors/owners", get(list))
            .route("/admin/v1/factors/clean", post(clean))
            .route("/admin/v1/factors/rebind", post(rebind))
            .route("/admin/v1/factors/move", post(relocate))
            .route("/admin/v1/consents/owners", get(consents::list))
            .route("/admin/v1/consents/clean", post(consents::clean))
    }

    /// Who has the name of a record, and their id.
    async fn owner_of(&self, record: &Record) -> Result<(Owner, Option<String>), Silent> {
        self.owner_of_name((record.person.as_str(), &record.owner))
            .await
    }

    /// Who has the name of a person whose id was `owner`, and their id.
    pub(super) async fn owner_of_name(
        &self,
        (person, owner): (&str, &str),
    ) -> Result<(Owner, Option<String>), Silent> {
        let (mut found, mut now) = (None, None);
        for source in &self.people {
            let away = || Silent::Away(source.name());
            if !source.finds_names() {
                return Err(Silent::Blind(source.name()));
            }
            match source.admit(person).await {
                Verdict::Accepted(one, known)
                    if found.is_none() && one.name.key() == UserKey::of(person) =>
                {
                    found = Some(known.identity.id().map(str::to_owned));
                }
                Verdict::Accepted(..) | Verdict::Rejected(Rejection::UnknownUser) => {}
                Verdict::Rejected(_) | Verdict::Told(_) => return Ok((Owner::Same, None)),
                Verdict::Busy | Verdict::Unavailable(_) => return Err(away()),
            }
            let trace = source.trace(person, owner).await;
            let trace = trace.ok_or_else(away)?;
            if trace.has_name && found.is_none() {
                // Such as somebody whom the filter leaves out for a while.
                return Ok((Owner::Same, None));
            }
            now = now.or(trace.now_called.map(String::from));
        }
        let is_elsewhere = |now: &String| UserKey::of(now) != UserKey::of(person);
        let is_same = match &found {
            None => false,
            Some(id) => owner.is_empty() || id.as_ref().is_none_or(|id| id == owner),
        };
        let source = source_of(owner);
        let is_asked = self.people.iter().any(|one| one.name() == source);
        let owner = match (now.filter(is_elsewhere), &found) {
            _ if is_same => Owner::Same,
            (Some(now), _) => Owner::Renamed(now),
            (None, Some(_)) => Owner::Other,
            // Only their provider knows whether they have left.
            (None, None) if source.is_empty() && self.is_of_provider(person) => Owner::Same,
            (None, None) if source.is_empty() => Owner::GoneWithoutId,
            (None, None) if is_asked => Owner::Gone,
            (None, None) => Owner::Unasked(source.to_owned()),
        };
        Ok((owner, found.flatten()))
    }

    /// Before the factors under a name are removed for its present owner: those of the person who had the name before follow that
    /// one to the new name. Returns the [mark](Record::mark) of the record that is left, if the operator has `seen` the last one.
    pub(super) async fn keep_for_renamed(
        &self,
        factors: &Factors,
        (user, seen): (&UserName, Option<&str>),
        by: &str,
    ) -> Result<Option<String>, ChangeRefusal> {
        let same = seen.map(str::to_owned);
        let Ok(record) = factors.of(user) else {
            return Ok(same);
        };
        let is_other = seen.is_some_and(|seen| seen != record.mark());
        if is_other || record.owner.is_empty() {
            return Ok(same);
        }
        let Ok((Owner::Renamed(now), Some(_))) = self.owner_of(&record).await else {
            return Ok(same);
        };
        let now = UserName::from_stored(now);
        let moved = factors.relocate((&record.person, &now), &record.owner, by);
        if let Err(error) = moved.await? {
            tracing::warn!(%error, "the second factors of a renamed user are lost");
            return Ok(same);
        }
        let left = factors.of(user)?;
        Ok(seen.map(|_| left.mark()))
    }

    /// The id of somebody who can sign in with this name; empty if it is not known.
    async fn id_of(&self, name: &str) -> Result<String, Box<Response>> {
        let refuse = |code, says| Err(Box::new(refusal(code, says)));
        for source in &self.people {
            match source.admit(name).await {
                Verdict::Accepted(person, known) if person.name.as_str() == name => {
                    return Ok(known.identity.id().unwrap_or_default().to_owned());
                }
                Verdict::Accepted(person, _) => {
                    let says = format!(
                        "{name}: this user's name in sessions is {}; use that name",
                        person.name
                    );
                    return refuse(StatusCode::BAD_REQUEST, says);
                }
                Verdict::Rejected(Rejection::UnknownUser) => {}
                Verdict::Rejected(why) | Verdict::Told(why) => {
                    let says = format!("{name} cannot log in: {}", why.as_str().replace('_', " "));
                    return refuse(StatusCode::CONFLICT, says);
                }
                Verdict::Busy | Verdict::Unavailable(_) => {
                    return Err(Box::new(unavailable(&Silent::Away(source.name()))));
                }
            }
        }
        match self.is_of_provider(name) || self.people.iter().any(|source| !source.finds_names()) {
            true => Ok(String::new()),
            false => refuse(StatusCode::NOT_FOUND, format!("{name}: no such user")),
        }
    }

    /// Whether nobody can sign in with the old name. The password alone would do for whoever has it.
    async fn is_free_to_move(
        &self,
        (from, to): (&str, &str),
        force: bool,
    ) -> Result<(), Box<Response>> {
        let needs_two = self.config.load().factors.reset_needs_two;
        if force && !needs_two {
            return Ok(());
        }
        for source in &self.people {
            match source.admit(from).await {
                Verdict::Accepted(..) => {
                    let remedy = match needs_two {
                        true => "With factors.reset_needs_two, use a reset instead",
                        false => "If both are the same user, repeat with --force",
                    };
                    let says = format!(
                        "{from} can still log in, and would no longer need a second factor after \
                         a move to {to}. {remedy}"
                    );
                    return Err(Box::new(refusal(StatusCode::CONFLICT, says)));
                }
                Verdict::Rejected(_) | Verdict::Told(_) => {}
                Verdict::Busy | Verdict::Unavailable(_) => {
                    return Err(Box::new(unavailable(&Silent::Away(source.name()))));
                }
            }
        }
        Ok(())
    }

    /// The records of these people for whom `is_meant` holds, with the ids that their sources tell.
    async fn meant(
        &self,
        users: &[String],
        is_meant: fn(&Owner) -> bool,
    ) -> Result<Vec<(Record, Option<String>)>, Box<Response>> {
        let factors = self
            .second_factors()
            .map_err(|_| Box::new(refused(&ChangeRefusal::NotReady)))?;
        let mut meant = Vec::new();
        for user in users {
            let record = factors.find(&TypedName::new(user));
            let record = record.map_err(|error| Box::new(refused(&error.into())))?;
            let owner = self.owner_of(&record).await;
            let (owner, id) = owner.map_err(|silent| Box::new(unavailable(&silent)))?;
            if is_meant(&owner) {
                meant.push((record, id));
            }
        }
        Ok(meant)
    }
}

pub(super) fn unavailable(silent: &Silent) -> Response {
    refusal(StatusCode::SERVICE_UNAVAILABLE, silent.to_string())
}

/// `GET /admin/v1/factors/owners`: whose factors are under a name that is not theirs.
pub(super) async fn list(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Query(part): Query<Part>,
) -> Response {
    let Ok(factors) = admin.second_factors().cloned() else {
        return refused(&ChangeRefusal::NotReady);
    };
    if part.after.is_empty() {
        admin.record(&actor, Action::SecondFactorsListed, "owners".to_owned());
    }
    let looked = admin.look(move |_| factors.everybody()).await;
    let mut records = match looked {
        Ok(Ok(records)) => records,
        Ok(Err(error)) => return Hindrance::from(error).answer(),
        Err(hindrance) => return hindrance.answer(),
    };
    records.retain(|record| record.person.as_str() > part.after.as_str());
    let is_last = records.len() <= PEOPLE_MAX;
    records.truncate(PEOPLE_MAX);
    let (mut people, mut sources) = (Vec::new(), BTreeMap::<String, usize>::new());
    for record in &records {
        let source = source_of(&record.owner);
        *sources.entry(source.to_owned()).or_default() += 1;
        match admin.owner_of(record).await {
            Ok((Owner::Same, _)) => {}
            Ok((owner, _)) => {
                people.push(Owned {
                    user: record.person.to_string(),
                    owner,
                    source: source.to_owned(),
                });
            }
            Err(silent) => return unavailable(&silent),
        }
    }
    let last = records.last().filter(|_| !is_last);
    Json(Owners {
        people,
        looked_at: records.len(),
        sources,
        next: last.map(|record| record.person.to_string()),
    })
    .into_response()
}

/// `POST /admin/v1/factors/clean`: removes what is left of people whom no source knows.
pub(super) async fn clean(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(Named { users }): Json<Named>,
) -> Response {
    let is_gone = |owner: &Owner| matches!(owner, Owner::Gone | Owner::GoneWithoutId);
    let gone = match admin.meant(&users, is_gone).await {
        Ok(gone) => gone,
        Err(refusal) => return *refusal,
    };
    let mut removed = Vec::new();
    for (record, _) in gone {
        let Ok(factors) = admin.second_factors() else {
            return refused(&ChangeRefusal::NotReady);
        };
        if let Err(error) = factors.forget(&record, &actor.person).await {
            return refused(&error);
        }
        if let Some(consents) = admin.documents.clone().map(Consents::new)
            && let Err(error) = consents.forget(&record.person).await
        {
            return refused(&error);
        }
        let what = format!("everything of {}, whom no source knows", record.person);
        admin.record(&actor, Action::SecondFactorRemoved, what);
        removed.push(record.person.into());
    }
    Json(Cleaned { removed }).into_response()
}

/// `POST /admin/v1/factors/rebind`: people with other ids are the same people.
pub(super) async fn rebind(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(Named { users }): Json<Named>,
) -> Response {
    let is_other = |owner: &Owner| *owner == Owner::Other;
    let others = match admin.meant(&users, is_other).await {
        Ok(others) => others,
        Err(refusal) => return *refusal,
    };
    let mut rebound = Vec::new();
    for (record, id) in others {
        let (Ok(factors), Some(id)) = (admin.second_factors(), id) else {
            continue;
        };
        if let Err(error) = factors.rebind(&record, &id, &actor.person).await {
            return refused(&error);
        }
        let what = format!("{}: the same person with another id", record.person);
        admin.record(&actor, Action::SecondFactorsMoved, what);
        rebound.push(record.person.into());
    }
    Json(Rebound { rebound }).into_response()
}

/// `POST /admin/v1/factors/move`: the factors under one name belong to the person who has another one.
pub(super) async fn relocate(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(Renamed { from, to, force }): Form<Renamed>,
) -> Response {
    let (from, to) = (&TypedName::new(&from), &TypedName::new(&to));
    if from.is_empty() || to.is_empty() || from.key() == to.key() {
        return refusal(StatusCode::BAD_REQUEST, "give the old name and the new one");
    }
    let Ok(factors) = admin.second_factors().cloned() else {
        return refused(&ChangeRefusal::NotReady);
    };
    let id = match admin.id_of(to.as_str()).await {
        Ok(id) => id,
        Err(refusal) => return *refusal,
    };
    if let Err(refusal) = admin
        .is_free_to_move((from.as_str(), to.as_str()), force)
        .await
    {
        return *refusal;
    }
    // `id_of` has confirmed the new name, if its source can be searched.
    let [from, to] = &[from, to].map(|name| UserName::from_stored(name.as_str()));
    match factors.relocate((from, to), &id, &actor.person).await {
        Ok(Ok(())) => {
            let what = format!("from {from} to {to}");
            admin.record(&actor, Action::SecondFactorsMoved, what);
            let (from, to) = (from.to_string(), to.to_string());
            Json(Moved { from, to }).into_response()
        }
        Ok(Err(NotMoved::Nothing)) => {
            let says = format!(
                "{from}: {}. castor factors list shows who has one",
                NotMoved::Nothing
            );
            refusal(StatusCode::CONFLICT, says)
        }
        Ok(Err(not_moved)) => refusal(StatusCode::CONFLICT, format!("{to}: {not_moved}")),
        Err(error) => refused(&error),
    }
}
