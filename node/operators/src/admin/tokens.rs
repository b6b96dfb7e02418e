//! The list of hardware tokens: import, give, take back.

use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use castor_factors::token::Algorithm;
use http::StatusCode;
use serde::Deserialize;

use super::access::Actor;
use super::api::refusal;
use super::documents::refused;
use super::{Admin, Hindrance};
use castor_api::factors::{Doubt, Imported};
use castor_api::tokens::{Changed, ListedToken, NewToken, Tokens};
use castor_cluster::documents::ChangeRefusal;
use castor_ops::audit::Action;
use castor_services::factors::Factor;
use castor_sso::factors::tokens::{Listed, NotGiven, NotTaken};
use castor_sso::mail::{Notice, What};
use castor_user::{TypedName, UserName};
use castor_util::clock;

/// Tokens of a maker.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Import {
    tokens: Vec<NewToken>,
    trial: bool,
}

/// Selects a token.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Named {
    serial: String,
    /// Who gets it.
    user: Option<String>,
    /// Even if nobody is known by this name.
    #[serde(default)]
    force: bool,
}

/// What an operator wants with a token.
#[derive(Clone, Debug)]
pub(crate) enum Wish {
    /// This person gets it.
    Give(UserName),
    /// It comes back.
    Take,
    /// It leaves the list.
    Remove,
}

impl Admin {
    /// The list of tokens.
    pub(crate) async fn tokens(&self, actor: &Actor) -> Result<Vec<Listed>, Hindrance> {
        self.record(actor, Action::SecondFactorsListed, "tokens".to_owned());
        let factors = self.second_factors()?.clone();
        Ok(self.look(move |_| factors.tokens()).await??)
    }

    /// Does what an operator wants with a token. Returns the person who has it, or had it. Goes on to the end after the client
    /// has disconnected.
    pub(crate) async fn change_token(
        &self,
        actor: &Actor,
        serial: &str,
        wish: Wish,
    ) -> Result<Result<UserName, NotGiven>, ChangeRefusal> {
        let (admin, actor, serial) = (self.clone(), actor.clone(), serial.trim().to_owned());
        let changing =
            tokio::spawn(async move { admin.change_token_now(&actor, &serial, wish).await });
        let failed = |error: tokio::task::JoinError| ChangeRefusal::Wrong(error.to_string());
        changing.await.map_err(failed)?
    }

    async fn change_token_now(
        &self,
        actor: &Actor,
        serial: &str,
        wish: Wish,
    ) -> Result<Result<UserName, NotGiven>, ChangeRefusal> {
        let factors = self.second_factors().map_err(|_| ChangeRefusal::NotReady)?;
        let by = actor.person.as_str();
        let (done, action, what) = match wish {
            Wish::Give(person) => (
                factors.give_token(serial, &person, by).await?,
                Action::TokenGiven,
                Some(What::Added(Factor::Code)),
            ),
            Wish::Take => (
                factors.take_token(serial, by).await?,
                Action::TokenTaken,
                Some(What::Removed(Factor::Code)),
            ),
            Wish::Remove => {
                let removed = factors.forget_token(serial, by).await?;
                let removed = removed.map(|()| UserName::default());
                (removed, Action::TokensChanged, None)
            }
        };
        if let Ok(person) = &done {
            let whom = match what {
                Some(_) => format!("{serial}: {person}"),
                None => format!("{serial}: removed"),
            };
            self.record(actor, action, whom);
            if let Some(what) = what {
                let notice = Notice {
                    what,
                    person: person.clone(),
                    attributes: Vec::new(),
                    origin: None,
                };
                factors.tell(
                    notice,
                    &format!("token {serial} {}", self.handle.date_now()),
                );
            }
        }
        Ok(done)
    }
}

fn shown(token: Listed) -> ListedToken {
    let (digits, seconds) = token.shape;
    let algorithm = match token.algorithm {
        Algorithm::Sha1 => "SHA-1",
        Algorithm::Sha256 => "SHA-256",
        Algorithm::Sha512 => "SHA-512",
    };
    ListedToken {
        serial: token.serial,
        user: token.person,
        digits,
        seconds,
        algorithm: algorithm.to_owned(),
        ahead_seconds: token.ahead_seconds,
        used: (token.used_at > 0).then(|| clock::stamp(token.used_at)),
    }
}

/// `GET /admin/v1/factors/tokens`
pub(super) async fn list(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    match admin.tokens(&actor).await {
        Ok(tokens) => {
            let tokens: Vec<ListedToken> = tokens.into_iter().map(shown).collect();
            Json(Tokens { tokens }).into_response()
        }
        Err(hindrance) => hindrance.answer(),
    }
}

/// `POST /admin/v1/factors/tokens/import`: takes tokens into the list.
pub(super) async fn import(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(Import { tokens, trial }): Json<Import>,
) -> Response {
    if actor.client.is_some() {
        let says = "only the Unix socket ops.admin_socket accepts secrets";
        return refusal(StatusCode::FORBIDDEN, says);
    }
    let Ok(factors) = admin.second_factors().cloned() else {
        return refused(&ChangeRefusal::NotReady);
    };
    let asked = tokens.len();
    let importing = tokio::spawn(async move {
        let not_taken = factors.import_tokens(tokens, &actor.person, trial).await?;
        let left_out = not_taken.known.len() + not_taken.refused.len();
        let taken = asked.saturating_sub(left_out);
        if !trial && taken > 0 {
            let what = format!("{taken} tokens imported");
            admin.record(&actor, Action::TokensChanged, what);
        }
        Ok::<_, ChangeRefusal>((taken, not_taken))
    });
    match importing.await {
        Ok(Ok((taken, NotTaken { known, refused }))) => Json(Imported {
            taken,
            known,
            refused,
        })
        .into_response(),
        Ok(Err(error)) => refused(&error),
        Err(error) => refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

async fn change(admin: &Admin, actor: &Actor, serial: &str, wish: Wish) -> Response {
    answer(serial, admin.change_token(actor, serial, wish).await)
}

fn answer(serial: &str, done: Result<Result<UserName, NotGiven>, ChangeRefusal>) -> Response {
    match done {
        Ok(Ok(user)) => Json(Changed {
            serial: serial.trim().to_owned(),
            user: user.into(),
            needs_pass: None,
        })
        .into_response(),
        Ok(Err(why @ NotGiven::Unknown(_))) => refusal(StatusCode::NOT_FOUND, why.to_string()),
        Ok(Err(why)) => refusal(StatusCode::CONFLICT, why.to_string()),
        Err(error) => refused(&error),
    }
}

/// `POST /admin/v1/factors/tokens/give`
pub(super) async fn give(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(Named {
        serial,
        user,
        force,
    }): Form<Named>,
) -> Response {
    let user = TypedName::new(&user.unwrap_or_default());
    if user.is_empty() {
        return refusal(
            StatusCode::BAD_REQUEST,
            "specify the user who gets the token",
        );
    }
    let doubt = admin.doubt(user.as_str()).await;
    // Somebody without a factor is whom tokens are for.
    let doubt = doubt.filter(|doubt| !force && *doubt != Doubt::NoFactor);
    if let Some(doubt) = doubt {
        let says =
            format!("{user}: {doubt}. Check the spelling. If it is correct, repeat with --force");
        return refusal(StatusCode::NOT_FOUND, says);
    }
    match admin.find_factor_owner(&user).await {
        Ok(user) => change(&admin, &actor, &serial, Wish::Give(user)).await,
        Err(error) => refused(&error.into()),
    }
}

/// `POST /admin/v1/factors/tokens/take`
pub(super) async fn take_away(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(Named { serial, .. }): Form<Named>,
) -> Response {
    let person = match admin.change_token(&actor, &serial, Wish::Take).await {
        Ok(Ok(person)) => person,
        not_done => return answer(&serial, not_done),
    };
    let record = admin.second_factors().and_then(|all| all.of(&person));
    let needs_pass = record.is_ok_and(|one| one.lacks_pass(admin.handle.date_now()));
    Json(Changed {
        serial: serial.trim().to_owned(),
        user: person.into(),
        needs_pass: Some(needs_pass),
    })
    .into_response()
}

/// `POST /admin/v1/factors/tokens/remove`
pub(super) async fn remove(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(Named { serial, .. }): Form<Named>,
) -> Response {
    change(&admin, &actor, &serial, Wish::Remove).await
}
