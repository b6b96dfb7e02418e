//! Renames and removes TOTP authenticators and security keys.

use axum::response::Response;

use super::SignedInRequest;
use super::requirements::is_removal_blocked;
use castor_audit::AuditAction;
use castor_sso::factors::MfaRecord;
use castor_sso::mail::AccountEvent;

pub(super) const RENAME_PATH: &str = "/rename";
pub(super) const REMOVE_PATH: &str = "/remove";

/// `POST /account/rename`
pub(super) async fn rename(request: SignedInRequest) -> Response {
    let factors = request.factors();
    let (id, new_name) = (request.form_field("factor"), request.form_field("name"));
    let rename = |record: &mut MfaRecord| record.rename(id, new_name).ok_or(());
    match factors
        .try_update(request.user_name(), request.user_name().as_str(), rename)
        .await
    {
        Ok(Ok(name)) => request.flash_success("", "account_renamed", &[("name", name)]),
        Ok(Err(())) => request.flash_error("", "account_gone", &[]),
        Err(error) => request.save_failed(&error),
    }
}

enum RemoveAuthenticatorError {
    /// The user has no authenticator with this id. It may belong to another user.
    NotFound,
    /// An MFA requirement needs the authenticator with this name.
    Required(String),
}

/// `POST /account/remove`
pub(super) async fn remove(request: SignedInRequest) -> Response {
    let factors = request.factors();
    let (id, requirements) = (request.form_field("factor"), request.factor_requirements());
    let remove = |record: &mut MfaRecord| {
        let before = record.factors();
        let (factor, name) = record
            .remove(id)
            .ok_or(RemoveAuthenticatorError::NotFound)?;
        let after = record.factors();
        if is_removal_blocked(&requirements, &before, &after) {
            return Err(RemoveAuthenticatorError::Required(name));
        }
        if after.is_empty() {
            record.recovery.clear();
        }
        // A user who has lost a phone may also have lost a browser that was trusted with it.
        record.browsers.clear();
        Ok((factor, name))
    };
    match factors
        .try_update(request.user_name(), request.user_name().as_str(), remove)
        .await
    {
        Ok(Ok((factor, name))) => {
            let resource = format!("{}: {name}", factor.names().audit_name);
            let context = request.context();
            context.audit(
                AuditAction::SecondFactorRemoved,
                Some(request.user_name().as_str()),
                resource,
            );
            request.notify_user(AccountEvent::Removed(factor), &request.client.request_id);
            let query = if request.may_use_passkeys() {
                format!("?{}", super::passkeys::REMOVED_QUERY)
            } else {
                String::new()
            };
            request.flash_success(&query, "account_removed", &[("name", name)])
        }
        Ok(Err(RemoveAuthenticatorError::NotFound)) => request.flash_error("", "account_gone", &[]),
        Ok(Err(RemoveAuthenticatorError::Required(name))) => {
            request.flash_error("", "account_needed", &[("name", name)])
        }
        Err(error) => request.save_failed(&error),
    }
}
