//! The endpoint that takes over the persistent names which another identity provider has given out.

use axum::Json;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::access::Actor;
use super::api::refusal;
use super::documents::refused;
use castor_api::saml::Imported;
use castor_cluster::documents::name_ids::{KnownName, Wish};
use castor_cluster::documents::{ChangeRefusal, Documents};
use castor_ops::audit::Action;
use castor_user::UserKey;
use castor_user::name::to_nfc;

/// Most bytes of names in one request.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// Names to take over.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Import {
    names: Vec<KnownName>,
    /// Removes them instead.
    #[serde(default)]
    remove: bool,
    /// Changes nothing.
    #[serde(default)]
    trial: bool,
}

/// `POST /admin/v1/saml/name-ids`
pub(super) async fn post(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(wanted): Json<Import>,
) -> Response {
    let documents = match admin.documents() {
        Ok(documents) => documents.clone(),
        Err(refusal) => return *refusal,
    };
    // In a task of its own: the record must have the change even if the client has gone.
    let importing = tokio::spawn(async move { admin.import(&documents, &actor, wanted).await });
    match importing.await {
        Ok(Ok(changed)) => Json(Imported { changed }).into_response(),
        Ok(Err(error)) => refused(&error),
        Err(error) => refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

impl Admin {
    /// Returns how many names have changed.
    async fn import(
        &self,
        documents: &Documents,
        actor: &Actor,
        wanted: Import,
    ) -> Result<usize, ChangeRefusal> {
        let Import {
            mut names,
            remove,
            trial,
        } = wanted;
        for known in &mut names {
            let written = to_nfc(&known.person).into_owned();
            known.person = UserKey::of(&written).into();
            known.written = (written != known.person).then_some(written);
        }
        let wish = if remove { Wish::Remove } else { Wish::Take };
        let changed = documents.import_names((wish, names), trial, &actor.name);
        let changed = changed.await?;
        if !trial && changed > 0 {
            let verb = if remove { "removed" } else { "taken over" };
            self.record(
                actor,
                Action::SamlNamesImported,
                format!("{changed} {verb}"),
            );
        }
        Ok(changed)
    }
}
