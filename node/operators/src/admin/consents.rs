//! Consents of people who have left.
//!
//! Answers do not follow a person to a new name, and the next owner of a name does not get them. So they are of no use once their
//! person does not have the name, whatever became of that one.

use axum::Json;
use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};

use super::Admin;
use super::access::Actor;
use super::documents::refused;
use super::owners::{Named, PEOPLE_MAX, Part, Silent, unavailable};
use castor_api::factors::{Cleaned, Owned, Owner, Owners};
use castor_cluster::documents::ChangeRefusal;
use castor_ops::audit::Action;
use castor_sso::consents::{Answers, Consents};
use castor_sso::factors::source_of;
use castor_user::UserName;

impl Admin {
    fn consents(&self) -> Option<Consents> {
        let documents = self.documents.clone();
        documents
            .filter(|all| all.is_caught_up())
            .map(Consents::new)
    }

    async fn has_left(&self, answers: &Answers) -> Result<bool, Silent> {
        let found = self.owner_of_name((answers.person.as_str(), &answers.owner));
        Ok(!matches!(found.await?.0, Owner::Same | Owner::Unasked(_)))
    }
}

/// `GET /admin/v1/consents/owners`: whose answers are under a name that is not theirs any more.
pub(super) async fn list(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Query(Part { after }): Query<Part>,
) -> Response {
    let Some(consents) = admin.consents() else {
        return refused(&ChangeRefusal::NotReady);
    };
    if after.is_empty() {
        admin.record(&actor, Action::ConsentsListed, "owners".to_owned());
    }
    let (some, next) = match admin.look(move |_| consents.some(&after, PEOPLE_MAX)).await {
        Ok(found) => found,
        Err(hindrance) => return hindrance.answer(),
    };
    let mut owners = Owners {
        looked_at: some.len(),
        next,
        ..Owners::default()
    };
    for answers in some {
        let source = source_of(&answers.owner).to_owned();
        *owners.sources.entry(source.clone()).or_default() += 1;
        match admin.has_left(&answers).await {
            Ok(true) => owners.people.push(Owned {
                user: answers.person.into(),
                owner: Owner::Gone,
                source,
            }),
            Ok(false) => {}
            Err(silent) => return unavailable(&silent),
        }
    }
    Json(owners).into_response()
}

/// `POST /admin/v1/consents/clean`: removes the answers of those of the named people who have left.
pub(super) async fn clean(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(Named { users }): Json<Named>,
) -> Response {
    let Some(consents) = admin.consents() else {
        return refused(&ChangeRefusal::NotReady);
    };
    let mut removed = Vec::new();
    // The command sends back the names of stored documents.
    for answers in users
        .iter()
        .filter_map(|user| consents.under(&UserName::from_stored(user)))
    {
        match admin.has_left(&answers).await {
            Ok(true) => {}
            Ok(false) => continue,
            Err(silent) => return unavailable(&silent),
        }
        if let Err(error) = consents.forget(&answers.person).await {
            return refused(&error);
        }
        let what = format!(
            "of {}, who does not have this name any more",
            answers.person
        );
        admin.record(&actor, Action::ConsentsRemoved, what);
        removed.push(answers.person.into());
    }
    Json(Cleaned { removed }).into_response()
}
