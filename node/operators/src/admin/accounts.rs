//! Whether somebody can sign in with a name, for imports that name people.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::api::refusal;
use castor_api::accounts::Unknown;

/// Most names in one request: a directory is asked for each.
const NAMES_MAX: usize = 200;
/// Time for all of them.
const PATIENCE: Duration = Duration::from_secs(10);

/// Names to look up.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Named {
    people: Vec<String>,
}

/// `POST /admin/v1/accounts/unknown`: the names that no source of accounts has; `null` if that cannot be told.
pub(super) async fn unknown(State(admin): State<Admin>, Json(named): Json<Named>) -> Response {
    if named.people.len() > NAMES_MAX {
        let says = format!("more than {NAMES_MAX} at once");
        return refusal(StatusCode::BAD_REQUEST, says);
    }
    let asking = tokio::time::timeout(PATIENCE, admin.unknown(named.people));
    let unknown = asking.await.ok().flatten();
    Json(Unknown { unknown }).into_response()
}

impl Admin {
    /// `None` if a source cannot say without a password that nobody has a name, or does not answer.
    async fn unknown(&self, mut people: Vec<String>) -> Option<Vec<String>> {
        if !self.people.iter().all(|source| source.finds_names()) {
            return None;
        }
        people.retain(|name| !self.is_of_provider(name));
        for source in &self.people {
            let mut left = Vec::new();
            for name in people {
                if !source.knows(&name).await? {
                    left.push(name);
                }
            }
            people = left;
        }
        Some(people)
    }
}
