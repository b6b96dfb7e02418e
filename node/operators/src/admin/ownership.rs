//! Finds and repairs the MFA records of renamed and deprovisioned users.

use std::collections::BTreeMap;

use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json, Router};
use http::StatusCode;
use serde::Deserialize;

use super::access::Actor;
use super::accounts::AccountLookup;
use super::api::error_response;
use super::documents::change_error_response;
use super::{Admin, AdminError, consents};
use castor_api::factors::{
    FactorsCleaned, FactorsMoved, FactorsRebound, OwnerStatus, OwnershipEntry, OwnershipReport,
};
use castor_audit::AuditAction;
use castor_authn::{AuthnRejection, HandlerOutcome};
use castor_cluster::documents::DocumentChangeError;
use castor_config::LiveConfig;
use castor_sso::factors::{MfaManager, MfaRecord, MoveFactorsError, account_source};
use castor_user::{TypedName, UserKey, UserName};
use castor_web::routing::{get, post};

/// Small, because each user costs a query to every directory.
pub(super) const PAGE_SIZE: usize = 200;

/// Selects a page of the users, which are sorted by name.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PageCursor {
    /// The page starts after this name.
    #[serde(default)]
    pub(super) after: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UserListRequest {
    pub(super) users: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MoveFactorsRequest {
    from: String,
    to: String,
    /// Moves the factors even if the old name can still log in.
    #[serde(default)]
    force: bool,
}

/// An account source cannot determine which users still exist.
#[derive(Debug, thiserror::Error)]
pub(super) enum OwnerLookupError {
    #[error(
        "{0} does not respond, so Castor cannot tell which users have left; nothing has changed. \
         Try again later"
    )]
    Unavailable(&'static str),
    #[error(
        "{0} can look up users only with their password, so Castor cannot tell which users have \
         left. Set bind_dn for it"
    )]
    Unsearchable(&'static str),
}

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route("/admin/v1/factors/owners", get(list))
        .route("/admin/v1/factors/clean", post(clean))
        .route("/admin/v1/factors/rebind", post(rebind))
        .route("/admin/v1/factors/move", post(move_factors))
        .route("/admin/v1/consents/owners", get(consents::list))
        .route("/admin/v1/consents/clean", post(consents::clean))
}

/// Returns the ownership of a record, and the account id of the current holder of its name.
async fn check_ownership(
    accounts: &AccountLookup,
    record: &MfaRecord,
) -> Result<(OwnerStatus, Option<String>), OwnerLookupError> {
    check_name_ownership(accounts, &record.user, &record.owner).await
}

/// Checks whether a name still belongs to the account `owner`. Also returns the account id of
/// its current holder.
pub(super) async fn check_name_ownership(
    accounts: &AccountLookup,
    user: &UserName,
    owner: &str,
) -> Result<(OwnerStatus, Option<String>), OwnerLookupError> {
    let user = user.as_str();
    let (mut holder_id, mut current_name) = (None, None);
    for source in &accounts.sources {
        let unavailable_error = || OwnerLookupError::Unavailable(source.name());
        if !source.supports_lookup() {
            return Err(OwnerLookupError::Unsearchable(source.name()));
        }
        match source.check_account(user).await {
            HandlerOutcome::Accepted(candidate, details)
                if holder_id.is_none() && candidate.name.key() == UserKey::new(user) =>
            {
                holder_id = Some(details.account_id.id().map(str::to_owned));
            }
            HandlerOutcome::Accepted(..)
            | HandlerOutcome::Rejected(AuthnRejection::UnknownUser) => {}
            HandlerOutcome::Rejected(_) | HandlerOutcome::Restricted(_) => {
                return Ok((OwnerStatus::Same, None));
            }
            HandlerOutcome::Busy | HandlerOutcome::Unavailable(_) => {
                return Err(unavailable_error());
            }
        }
        let trace = source.trace_account(user, owner).await;
        let trace = trace.ok_or_else(unavailable_error)?;
        if trace.has_name && holder_id.is_none() {
            // For example, a user whom the directory filter temporarily excludes.
            return Ok((OwnerStatus::Same, None));
        }
        current_name = current_name.or(trace.current_name.map(String::from));
    }
    let is_renamed = |current_name: &String| UserKey::new(current_name) != UserKey::new(user);
    let is_same_owner = match &holder_id {
        None => false,
        Some(id) => owner.is_empty() || id.as_ref().is_none_or(|id| id == owner),
    };
    let source = account_source(owner);
    let is_configured = accounts
        .sources
        .iter()
        .any(|candidate| candidate.name() == source);
    let owner = match (current_name.filter(is_renamed), &holder_id) {
        _ if is_same_owner => OwnerStatus::Same,
        (Some(current_name), _) => OwnerStatus::Renamed(current_name),
        (None, Some(_)) => OwnerStatus::Other,
        // Only the external IdP knows whether such a user still exists.
        (None, None) if source.is_empty() && accounts.is_upstream_user(user) => OwnerStatus::Same,
        (None, None) if source.is_empty() => OwnerStatus::GoneWithoutId,
        (None, None) if is_configured => OwnerStatus::Gone,
        (None, None) => OwnerStatus::SourceNotConfigured(source.to_owned()),
    };
    Ok((owner, holder_id.flatten()))
}

/// Prepares a reset. If the factors under the name belong to a previous holder who was renamed,
/// they are moved to that user's new name.
///
/// Returns the record version that the reset should expect: that of the remaining record after
/// a move, otherwise `expected_version`.
pub(super) async fn move_factors_of_renamed_owner(
    accounts: &AccountLookup,
    factors: &MfaManager,
    user: &UserName,
    expected_version: Option<&str>,
    author: &str,
) -> Result<Option<String>, DocumentChangeError> {
    let unchanged = expected_version.map(str::to_owned);
    let Ok(record) = factors.load_record(user) else {
        return Ok(unchanged);
    };
    let is_stale =
        expected_version.is_some_and(|expected_version| expected_version != record.fingerprint());
    if is_stale || record.owner.is_empty() {
        return Ok(unchanged);
    }
    let Ok((OwnerStatus::Renamed(current_name), Some(_))) =
        check_ownership(accounts, &record).await
    else {
        return Ok(unchanged);
    };
    let current_name = UserName::from_stored(current_name);
    let moved = factors.move_record(&record.user, &current_name, &record.owner, author);
    if let Err(error) = moved.await? {
        tracing::warn!(%error, "the second factors of a renamed user are lost");
        return Ok(unchanged);
    }
    let remaining = factors.load_record(user)?;
    Ok(expected_version.map(|_| remaining.fingerprint()))
}

/// Returns the account id of a user who can log in with this name, or an empty string if the id
/// is unknown.
async fn find_account_id(accounts: &AccountLookup, name: &str) -> Result<String, Box<Response>> {
    let refuse = |code, message| Err(Box::new(error_response(code, message)));
    for source in &accounts.sources {
        match source.check_account(name).await {
            HandlerOutcome::Accepted(user, details) if user.name.as_str() == name => {
                return Ok(details.account_id.id().unwrap_or_default().to_owned());
            }
            HandlerOutcome::Accepted(user, _) => {
                let message = format!(
                    "{name}: this user's name in sessions is {}; use that name",
                    user.name
                );
                return refuse(StatusCode::BAD_REQUEST, message);
            }
            HandlerOutcome::Rejected(AuthnRejection::UnknownUser) => {}
            HandlerOutcome::Rejected(rejection) | HandlerOutcome::Restricted(rejection) => {
                let message = format!(
                    "{name} cannot log in: {}",
                    rejection.as_str().replace('_', " ")
                );
                return refuse(StatusCode::CONFLICT, message);
            }
            HandlerOutcome::Busy | HandlerOutcome::Unavailable(_) => {
                return Err(Box::new(lookup_error_response(
                    &OwnerLookupError::Unavailable(source.name()),
                )));
            }
        }
    }
    if accounts.is_upstream_user(name)
        || accounts
            .sources
            .iter()
            .any(|source| !source.supports_lookup())
    {
        Ok(String::new())
    } else {
        refuse(StatusCode::NOT_FOUND, format!("{name}: no such user"))
    }
}

/// Checks that the old name can no longer log in. After the move, that login would need only
/// the password.
async fn check_old_name_unused(
    config: &LiveConfig,
    accounts: &AccountLookup,
    from: &str,
    to: &str,
    force: bool,
) -> Result<(), Box<Response>> {
    let needs_approval = config.load().factors.reset_needs_two;
    if force && !needs_approval {
        return Ok(());
    }
    for source in &accounts.sources {
        match source.check_account(from).await {
            HandlerOutcome::Accepted(..) => {
                let remedy = if needs_approval {
                    "With factors.reset_needs_two, use a reset instead"
                } else {
                    "If both are the same user, repeat with --force"
                };
                let message = format!(
                    "{from} can still log in, and would no longer need a second factor after \
                     a move to {to}. {remedy}"
                );
                return Err(Box::new(error_response(StatusCode::CONFLICT, message)));
            }
            HandlerOutcome::Rejected(_) | HandlerOutcome::Restricted(_) => {}
            HandlerOutcome::Busy | HandlerOutcome::Unavailable(_) => {
                return Err(Box::new(lookup_error_response(
                    &OwnerLookupError::Unavailable(source.name()),
                )));
            }
        }
    }
    Ok(())
}

/// Returns the records of `users` whose ownership matches `predicate`, each with the current
/// account id.
async fn select_records(
    admin: &Admin,
    users: &[String],
    predicate: fn(&OwnerStatus) -> bool,
) -> Result<Vec<(MfaRecord, Option<String>)>, Box<Response>> {
    let mut selected = Vec::new();
    for user in users {
        let record = admin.factors.find(&TypedName::new(user));
        let record = record.map_err(|error| Box::new(change_error_response(&error.into())))?;
        let status = check_ownership(&admin.accounts, &record).await;
        let (status, id) = status.map_err(|error| Box::new(lookup_error_response(&error)))?;
        if predicate(&status) {
            selected.push((record, id));
        }
    }
    Ok(selected)
}

pub(super) fn lookup_error_response(error: &OwnerLookupError) -> Response {
    error_response(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// `GET /admin/v1/factors/owners`: MFA records whose user name no longer belongs to their owner.
pub(super) async fn list(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Query(cursor): Query<PageCursor>,
) -> Response {
    let factors = admin.factors.clone();
    if cursor.after.is_empty() {
        admin.audit_action(
            &actor,
            AuditAction::SecondFactorsListed,
            "owners".to_owned(),
        );
    }
    let result = admin
        .scanner
        .run_scan(move |_| factors.list_protected_records())
        .await;
    let mut records = match result {
        Ok(Ok(records)) => records,
        Ok(Err(error)) => return AdminError::from(error).to_response(),
        Err(error) => return error.to_response(),
    };
    records.retain(|record| record.user.as_str() > cursor.after.as_str());
    let is_last = records.len() <= PAGE_SIZE;
    records.truncate(PAGE_SIZE);
    let (mut users, mut sources) = (Vec::new(), BTreeMap::<String, usize>::new());
    for record in &records {
        let source = account_source(&record.owner);
        *sources.entry(source.to_owned()).or_default() += 1;
        match check_ownership(&admin.accounts, record).await {
            Ok((OwnerStatus::Same, _)) => {}
            Ok((owner, _)) => {
                users.push(OwnershipEntry {
                    user: record.user.to_string(),
                    owner,
                    source: source.to_owned(),
                });
            }
            Err(error) => return lookup_error_response(&error),
        }
    }
    let last = records.last().filter(|_| !is_last);
    Json(OwnershipReport {
        users,
        checked: records.len(),
        sources,
        next: last.map(|record| record.user.to_string()),
    })
    .into_response()
}

/// `POST /admin/v1/factors/clean`: removes the factors and consents of users who exist in no
/// account source.
pub(super) async fn clean(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(UserListRequest { users }): Json<UserListRequest>,
) -> Response {
    let is_gone =
        |owner: &OwnerStatus| matches!(owner, OwnerStatus::Gone | OwnerStatus::GoneWithoutId);
    let orphans = match select_records(&admin, &users, is_gone).await {
        Ok(orphans) => orphans,
        Err(response) => return *response,
    };
    let mut removed = Vec::new();
    for (record, _) in orphans {
        if let Err(error) = admin.factors.delete_user(&record, &actor.identity).await {
            return change_error_response(&error);
        }
        if let Err(error) = admin.sso.consents.delete_all(&record.user).await {
            return change_error_response(&error);
        }
        let resource = format!("everything of {}, whom no source knows", record.user);
        admin.audit_action(&actor, AuditAction::SecondFactorRemoved, resource);
        removed.push(record.user.into());
    }
    Json(FactorsCleaned { removed }).into_response()
}

/// `POST /admin/v1/factors/rebind`: confirms that users with changed account ids still own their
/// factors.
pub(super) async fn rebind(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(UserListRequest { users }): Json<UserListRequest>,
) -> Response {
    let is_other = |owner: &OwnerStatus| *owner == OwnerStatus::Other;
    let records = match select_records(&admin, &users, is_other).await {
        Ok(records) => records,
        Err(response) => return *response,
    };
    let mut rebound = Vec::new();
    for (record, id) in records {
        let Some(id) = id else {
            continue;
        };
        if let Err(error) = admin
            .factors
            .rebind_owner(&record, &id, &actor.identity)
            .await
        {
            return change_error_response(&error);
        }
        let resource = format!("{}: the same person with another id", record.user);
        admin.audit_action(&actor, AuditAction::SecondFactorsMoved, resource);
        rebound.push(record.user.into());
    }
    Json(FactorsRebound { rebound }).into_response()
}

/// `POST /admin/v1/factors/move`: moves factors from a user's old name to the new one.
pub(super) async fn move_factors(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(MoveFactorsRequest { from, to, force }): Form<MoveFactorsRequest>,
) -> Response {
    let (from, to) = (&TypedName::new(&from), &TypedName::new(&to));
    if from.is_empty() || to.is_empty() || from.key() == to.key() {
        return error_response(StatusCode::BAD_REQUEST, "give the old name and the new one");
    }
    let factors = admin.factors.clone();
    let id = match find_account_id(&admin.accounts, to.as_str()).await {
        Ok(id) => id,
        Err(response) => return *response,
    };
    if let Err(response) = check_old_name_unused(
        &admin.config,
        &admin.accounts,
        from.as_str(),
        to.as_str(),
        force,
    )
    .await
    {
        return *response;
    }
    // `find_account_id` has confirmed the new name, if its source can be searched.
    let [from, to] = &[from, to].map(|name| UserName::from_stored(name.as_str()));
    match factors.move_record(from, to, &id, &actor.identity).await {
        Ok(Ok(())) => {
            let resource = format!("from {from} to {to}");
            admin.audit_action(&actor, AuditAction::SecondFactorsMoved, resource);
            let (from, to) = (from.to_string(), to.to_string());
            Json(FactorsMoved { from, to }).into_response()
        }
        Ok(Err(MoveFactorsError::NoFactors)) => {
            let message = format!(
                "{from}: {}. castor factors list shows who has one",
                MoveFactorsError::NoFactors
            );
            error_response(StatusCode::CONFLICT, message)
        }
        Ok(Err(error)) => error_response(StatusCode::CONFLICT, format!("{to}: {error}")),
        Err(error) => change_error_response(&error),
    }
}
