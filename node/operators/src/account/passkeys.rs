//! Passkeys on the account page: who may create one, and which keys work without a password.

use axum::response::Response;
use minijinja::{Value, context};

use super::SignedInRequest;
use castor_audit::AuditAction;
use castor_sso::factors::MfaRecord;
use castor_sso::factors::kinds::key::signals;
use castor_sso::mail::AccountEvent;
use castor_sso::sign_in::login::{allows_passkey, bind_mfa_owner, is_on_shared_computer};
use castor_sso::sign_in::sites::ACCOUNT;
use castor_user::AccountId;
use castor_web::form::encode;
use castor_web::paths::LOGIN;

pub(super) const PASSWORDLESS_PATH: &str = "/alone";
/// The query string of the redirect that follows the removal of a key.
pub(super) const REMOVED_QUERY: &str = "removed";

impl SignedInRequest {
    pub(super) fn may_use_passkeys(&self) -> bool {
        allows_passkey(&self.site.sso, &self.session.tgt.principal)
    }

    /// Returns whether the user may create a passkey on this computer.
    pub(super) fn may_create_passkey(&self) -> bool {
        self.may_use_passkeys() && !is_on_shared_computer(&self.context())
    }

    /// Builds the template context for passkeys, or returns `None` if the user may not use them.
    pub(super) async fn passkey_context(&self, record: &MfaRecord) -> Option<Value> {
        if !self.may_use_passkeys() {
            return None;
        }

        let factors = self.factors();
        // Password managers delete passkeys that are missing from the list, so it must not come
        // from a lagging node.
        let quorum_record = match self.head.uri.query() {
            Some(REMOVED_QUERY) => factors.load_from_quorum(self.user_name()).await.ok(),
            _ => None,
        };
        Some(context! {
            can_make => self.may_create_passkey(),
            has_one => record.has_passkey(),
            signals => signals(&self.site.sso.config.load(), quorum_record.as_ref().unwrap_or(record), quorum_record.is_some()),
        })
    }
}

/// Binds an unowned record to the account. Returns false if the account id is unknown or the record
/// has another owner.
pub(super) fn bind_owner(record: &mut MfaRecord, account_id: &AccountId) -> bool {
    if record.owner.is_empty() {
        record.owner = account_id.id().unwrap_or_default().to_owned();
    }
    account_id.matches(&record.owner)
}

/// `POST /account/alone`: enables or disables passwordless login for a key.
pub(super) async fn set_passwordless(request: SignedInRequest) -> Response {
    let factors = request.factors();
    let (id, enable) = (
        request.form_field("factor"),
        request.form_field("alone") == "true",
    );
    let context = request.context();
    if enable && !request.may_create_passkey() {
        return request.flash_error("", "account_passkey_off", &[]);
    }
    // A second factor is useless without the password, so promoting it to a passkey requires the
    // password.
    if enable && request.session.tgt.principal.login.is_passkey() {
        let (prefix, service) = (context.sso.prefix(), encode(ACCOUNT.service));
        return context.redirect(&format!(
            "{prefix}{LOGIN}?service={service}&renew=true&choose=password"
        ));
    }
    let account_id = context.sso.authn.account_id(request.user_name()).await;
    let update = |record: &mut MfaRecord| {
        if enable && !bind_owner(record, &account_id) {
            return Err("account_passkey_owner");
        }
        let key = record.key_mut(id).ok_or("account_gone")?;
        let has_changed = std::mem::replace(&mut key.is_passkey, enable) != enable;
        Ok((key.name.clone(), has_changed))
    };
    let (name, has_changed) = match factors
        .try_update(request.user_name(), request.user_name().as_str(), update)
        .await
    {
        Ok(Ok(result)) => result,
        Ok(Err(error_key)) => return request.flash_error("", error_key, &[]),
        Err(error) => return request.save_failed(&error),
    };
    let (action, message_key) = if enable {
        (AuditAction::SecondFactorRegistered, "account_alone_done")
    } else {
        (AuditAction::SecondFactorRemoved, "account_not_alone_done")
    };
    if has_changed {
        context.audit(
            action,
            Some(request.user_name().as_str()),
            format!("sign-in without a password: {name}"),
        );
    }
    if has_changed && enable {
        request.notify_user(AccountEvent::PasskeyEnabled, &request.client.request_id);
        bind_mfa_owner(context.sso, &request.session.tgt.principal);
    }
    request.flash_success("", message_key, &[("name", name)])
}
