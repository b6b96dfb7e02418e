//! Checks whether user names exist, for imports that refer to users.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde::Deserialize;

use super::Admin;
use super::api::error_response;
use castor_api::accounts::UnknownAccounts;

/// The limit per request, because each name costs a directory query.
const MAX_NAMES: usize = 200;
/// The time limit for all names together.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AccountLookupRequest {
    #[serde(rename = "people")]
    users: Vec<String>,
}

/// `POST /admin/v1/accounts/unknown`: the names that exist in no account source, or `null` if that
/// cannot be determined.
pub(super) async fn list_unknown(
    State(admin): State<Admin>,
    Json(request): Json<AccountLookupRequest>,
) -> Response {
    if request.users.len() > MAX_NAMES {
        let message = format!("more than {MAX_NAMES} at once");
        return error_response(StatusCode::BAD_REQUEST, message);
    }
    let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, admin.find_unknown_users(request.users));
    let unknown = lookup.await.ok().flatten();
    Json(UnknownAccounts { unknown }).into_response()
}

impl Admin {
    /// Returns `None` if a source does not respond, or cannot look up names without a password.
    async fn find_unknown_users(&self, mut names: Vec<String>) -> Option<Vec<String>> {
        if !self
            .account_sources
            .iter()
            .all(|source| source.supports_lookup())
        {
            return None;
        }
        names.retain(|name| !self.is_upstream_user(name));
        for source in &self.account_sources {
            let mut remaining = Vec::new();
            for name in names {
                if !source.has_user(&name).await? {
                    remaining.push(name);
                }
            }
            names = remaining;
        }
        Some(names)
    }
}
