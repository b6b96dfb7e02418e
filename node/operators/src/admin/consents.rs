//! Finds and removes the consents of deprovisioned users.
//!
//! Consents do not follow a user to a new name, and the next owner of a name does not inherit them.
//! A record is therefore useless as soon as its owner no longer has the name, for whatever reason.

use axum::Json;
use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};

use super::Admin;
use super::access::Actor;
use super::accounts::AccountLookup;
use super::documents::change_error_response;
use super::ownership::{
    OwnerLookupError, PAGE_SIZE, PageCursor, UserListRequest, check_name_ownership,
    lookup_error_response,
};
use castor_api::factors::{FactorsCleaned, OwnerStatus, OwnershipEntry, OwnershipReport};
use castor_audit::AuditAction;
use castor_cluster::documents::DocumentChangeError;
use castor_sso::consents::{ConsentRecord, ConsentStore};
use castor_sso::factors::account_source;
use castor_user::UserName;

/// Returns the consents, unless this node may still lack some of them.
fn consent_store(admin: &Admin) -> Option<ConsentStore> {
    let is_caught_up = admin.documents.is_caught_up();
    is_caught_up.then(|| admin.sso.consents.clone())
}

async fn is_consent_orphaned(
    accounts: &AccountLookup,
    record: &ConsentRecord,
) -> Result<bool, OwnerLookupError> {
    let lookup = check_name_ownership(accounts, &record.user, &record.owner);
    Ok(!matches!(
        lookup.await?.0,
        OwnerStatus::Same | OwnerStatus::SourceNotConfigured(_)
    ))
}

/// `GET /admin/v1/consents/owners`: consent records whose owner no longer has the user name.
pub(super) async fn list(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Query(PageCursor { after }): Query<PageCursor>,
) -> Response {
    let Some(consents) = consent_store(&admin) else {
        return change_error_response(&DocumentChangeError::NotReady);
    };
    if after.is_empty() {
        admin.audit_action(&actor, AuditAction::ConsentsListed, "owners".to_owned());
    }
    let (records, next) = match admin
        .scanner
        .run_scan(move |_| consents.list_page(&after, PAGE_SIZE))
        .await
    {
        Ok(page) => page,
        Err(error) => return error.to_response(),
    };
    let mut report = OwnershipReport {
        checked: records.len(),
        next,
        ..OwnershipReport::default()
    };
    for record in records {
        let source = account_source(&record.owner).to_owned();
        *report.sources.entry(source.clone()).or_default() += 1;
        match is_consent_orphaned(&admin.accounts, &record).await {
            Ok(true) => report.users.push(OwnershipEntry {
                user: record.user.into(),
                owner: OwnerStatus::Gone,
                source,
            }),
            Ok(false) => {}
            Err(error) => return lookup_error_response(&error),
        }
    }
    Json(report).into_response()
}

/// `POST /admin/v1/consents/clean`: removes the consent records of the given users if they are
/// orphaned.
pub(super) async fn clean(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Json(UserListRequest { users }): Json<UserListRequest>,
) -> Response {
    let Some(consents) = consent_store(&admin) else {
        return change_error_response(&DocumentChangeError::NotReady);
    };
    let mut removed = Vec::new();
    // The command sends back the names of stored documents.
    for record in users
        .iter()
        .filter_map(|user| consents.find_by_name(&UserName::from_stored(user)))
    {
        match is_consent_orphaned(&admin.accounts, &record).await {
            Ok(true) => {}
            Ok(false) => continue,
            Err(error) => return lookup_error_response(&error),
        }
        if let Err(error) = consents.delete_all(&record.user).await {
            return change_error_response(&error);
        }
        let resource = format!("of {}, who does not have this name any more", record.user);
        admin.audit_action(&actor, AuditAction::ConsentsRemoved, resource);
        removed.push(record.user.into());
    }
    Json(FactorsCleaned { removed }).into_response()
}
