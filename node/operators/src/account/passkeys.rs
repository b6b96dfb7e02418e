//! Passkeys on the account page: who can make one, and which keys work without a password.

use axum::response::Response;
use minijinja::{Value, context};

use super::SignedInRequest;
use castor_ops::audit::Action;
use castor_sso::factors::Record;
use castor_sso::factors::kinds::key::signals;
use castor_sso::mail::What;
use castor_sso::sign_in::sites::ACCOUNT;
use castor_user::AccountId;
use castor_web::form::encode;
use castor_web::paths::LOGIN;

pub(super) const ALONE: &str = "/alone";
/// The query of the page after a key was removed.
pub(super) const REMOVED: &str = "removed";

impl SignedInRequest {
    pub(super) fn has_passkeys(&self) -> bool {
        self.context().allows_passkey(&self.session.tgt.principal)
    }

    /// Whether the person can make a passkey at this computer.
    pub(super) fn can_make_passkey(&self) -> bool {
        self.has_passkeys() && !self.context().is_on_shared_computer()
    }

    /// What the page says about passkeys; `None` where the person may use none.
    pub(super) async fn passkeys(&self, record: &Record) -> Option<Value> {
        let factors = self.factors().ok().filter(|_| self.has_passkeys())?;
        // Password managers delete what the list lacks, so it must not be that of a node that lags.
        let left = match self.head.uri.query() {
            Some(REMOVED) => factors.of_most(self.person()).await.ok(),
            _ => None,
        };
        Some(context! {
            can_make => self.can_make_passkey(),
            has_one => record.has_passkey(),
            signals => signals(&self.site.sso.config.load(), left.as_ref().unwrap_or(record), left.is_some()),
        })
    }
}

/// Notes whose passkeys a record has; false if that cannot be known, or is somebody else.
pub(super) fn bind(record: &mut Record, identity: &AccountId) -> bool {
    if record.owner.is_empty() {
        record.owner = identity.id().unwrap_or_default().to_owned();
    }
    identity.matches(&record.owner)
}

/// `POST /account/alone`: lets a key sign in without a password, or takes that back.
pub(super) async fn set_alone(request: SignedInRequest) -> Response {
    let factors = match request.factors() {
        Ok(factors) => factors,
        Err(refusal) => return *refusal,
    };
    let (id, alone) = (request.given("factor"), request.given("alone") == "true");
    let context = request.context();
    if alone && !request.can_make_passkey() {
        return request.refused("", "account_passkey_off", &[]);
    }
    // A second factor is worth nothing without the password, so only that can make more of it.
    if alone && request.session.tgt.principal.login.is_passkey() {
        let (prefix, service) = (context.sso.prefix(), encode(ACCOUNT.service));
        return context.redirect(&format!(
            "{prefix}{LOGIN}?service={service}&renew=true&choose=password"
        ));
    }
    let identity = context.sso.authn.identify(request.person()).await;
    let set = |record: &mut Record| {
        if alone && !bind(record, &identity) {
            return Err("account_passkey_owner");
        }
        let key = record.key_mut(id).ok_or("account_gone")?;
        let is_new = std::mem::replace(&mut key.alone, alone) != alone;
        Ok((key.name.clone(), is_new))
    };
    let (name, is_new) = match factors
        .revise(request.person(), request.person().as_str(), set)
        .await
    {
        Ok(Ok(changed)) => changed,
        Ok(Err(why)) => return request.refused("", why, &[]),
        Err(error) => return request.not_saved(&error),
    };
    let (action, said) = match alone {
        true => (Action::SecondFactorRegistered, "account_alone_done"),
        false => (Action::SecondFactorRemoved, "account_not_alone_done"),
    };
    if is_new {
        context.audit(
            action,
            Some(request.person().as_str()),
            format!("sign-in without a password: {name}"),
        );
    }
    if is_new && alone {
        request.tell(What::Passkey, &request.client.request_id);
        context.bind(factors, &request.session.tgt.principal);
    }
    request.done("", said, &[("name", name)])
}
